//! The commands, with one module for the flags of each. Help and manual pages are generated from them;
//! [`shared`] decides which of the flags in [`Global`] a command has.

pub(crate) mod apiserver;
pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod config;
pub(crate) mod demo;
mod examples;
pub(crate) mod go_flags;
mod help;
pub(crate) mod import;
pub(crate) mod keys;
pub(crate) mod kms_plugin;
pub(crate) mod kube_flags;
pub(crate) mod monitor;
pub(crate) mod node;
pub(crate) mod operator;
mod restart;
pub(crate) mod rotate;
pub(crate) mod rotation;
pub(crate) mod run;
pub(crate) mod serving;
pub(crate) mod setup;
pub(crate) mod shared;
pub(crate) mod storage;
pub(crate) mod store;
pub(crate) mod sync;
pub(crate) mod template;
mod tips;
pub(crate) mod trace;
pub(crate) mod ui;
pub(crate) mod up;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};

pub(crate) use self::apiserver::*;
pub(crate) use self::audit::*;
pub(crate) use self::config::*;
pub(crate) use self::demo::*;
pub(crate) use self::keys::*;
pub(crate) use self::kms_plugin::*;
pub(crate) use self::node::*;
pub(crate) use self::restart::*;
pub(crate) use self::rotation::RotationFlags;
pub(crate) use self::storage::*;
pub(crate) use self::trace::*;
pub(crate) use self::up::*;

/// Rotate, sync, trace and encrypt Kubernetes Secrets, from the store to the process that reads them.
#[derive(Debug, Parser)]
#[command(name = "coffer", bin_name = "coffer", version, max_term_width = 100)]
#[command(after_help = "Start with: coffer demo, or on a cluster: coffer trace -A\n\
    For the flags of a command: coffer help COMMAND\n\n\
    Exit codes: 0 success, 1 a problem was found or the operation failed, 2 invalid usage,\n\
    3 a server or file could not be reached or read, 4 the result is undetermined, 124 timed out.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,

    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Global {
    /// Returns a copy without the flags that select an API server or configure the connection to it.
    pub(crate) fn unconnected(&self) -> Self {
        Self {
            kubeconfig: None,
            context: None,
            as_user: None,
            as_group: Vec::new(),
            request_timeout: None,
            ..self.clone()
        }
    }
}

/// What several commands understand, before or after the command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Shared options")]
pub(crate) struct Global {
    /// Namespace; defaults to that of the kubeconfig context
    #[arg(short, long, global = true, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,

    /// Path to the kubeconfig; defaults to $KUBECONFIG or ~/.kube/config
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,

    /// Kubeconfig context; defaults to the current context
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,

    /// User to impersonate
    #[arg(long = "as", global = true, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) as_user: Option<String>,

    /// Group to impersonate, with --as; can be repeated
    #[arg(long, global = true, value_name = "GROUP")]
    pub(crate) as_group: Vec<String>,

    /// How long the API server may be silent during a request; 0 is no limit [default: 40s]
    #[arg(long, global = true, value_name = "DURATION", value_parser = seconds_or_duration)]
    pub(crate) request_timeout: Option<Duration>,

    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Output,

    /// When to use color
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub(crate) color: Color,

    /// Increase log verbosity; repeat for more (-vv, -vvv)
    #[arg(short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table; wide is the same
    #[value(alias = "wide")]
    Table,
    /// JSON document
    Json,
    /// YAML document
    Yaml,
    /// Only names
    Name,
}

/// When to use colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Demonstrate delivering and rotating a credential, in a temporary directory
    Demo(Demo),
    /// Run the API server, operator and node in one process, with encryption at rest
    Up(Up),
    /// Run the API server, with kube-apiserver's flags
    Apiserver(Box<Apiserver>),
    /// Sync Secrets from external stores, with the External Secrets Operator's flags
    Operator(Box<operator::Operator>),
    /// Run the admission webhook that validates ExternalSecrets and stores
    Webhook(operator::Webhook),
    /// Issue and renew the webhook's certificate
    Certcontroller(operator::Certcontroller),
    /// List the providers and generators, what they can do and how they were tested
    Providers,
    /// Test SecretStores and ClusterSecretStores
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Run the node agent, with the kubelet's flags
    Node(Node),
    /// Run a command with Secrets as environment variables or files
    Run(run::Run),
    /// Create or update a Secret from a .env file
    Import(import::Import),
    /// Test an installation or manifests, and say why Secrets do not arrive
    Check(check::Check),
    /// Trace a Secret from its source to its consumers and report problems
    Trace(Box<Trace>),
    /// Restart the workloads that hold an old value, one at a time
    Restart(Restart),
    /// Print the manifests that give an existing Secret a rotating database login
    Setup(Box<setup::Setup>),
    /// Deliver a new credential, restart its holders, and revoke the old one if possible
    Rotate(rotate::Rotate),
    /// Sync an ExternalSecret now
    Refresh(rotate::Refresh),
    /// Restart annotated workloads when a value changes, without the sync controllers
    Restarter(Box<Restarter>),
    /// Watch Secrets and their consumers, and export the verdicts as Prometheus metrics
    Monitor(Box<monitor::Monitor>),
    /// Serve a read-only console for Secrets, rotations and keys on this machine
    Ui(Box<ui::Ui>),
    /// Rotate, derive and recover the keys that encrypt stored objects
    Keys(KeysCommand),
    /// Replicate etcd to a disaster-recovery Standby, and compare the two sites
    #[command(subcommand)]
    Sync(sync::SyncCommand),
    /// Report which provider and key encrypt each stored object, and any problems
    Audit(Audit),
    /// Describe one stored value: its provider, key, layout and object
    Inspect(Inspect),
    /// Back up and restore the embedded store
    #[command(subcommand)]
    Snapshot(backup::Snapshot),
    /// Rewrite the embedded store to free space and purge old values
    Defrag(backup::Target),
    /// Run a KMS v2 plugin on a Unix socket, for Coffer or kube-apiserver
    KmsPlugin(KmsPlugin),
    /// Run a command, or print the path, each time a mounted Secret changes
    Watch(Watch),
    /// Render an ExternalSecret, a PushSecret or a Go template offline
    Template(template::Template),
    /// Validate configuration files
    Config(ConfigCommand),
    /// Print the version of this program
    Version {
        /// Accepted as by kubectl; no server is asked in any case
        #[arg(long, hide = true)]
        client: bool,
    },
    /// Print a completion script for a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print a manual page
    Man {
        /// Command to document; defaults to coffer itself
        command: Vec<String>,
    },
}

/// `coffer watch`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Compares the content behind the path, as an application reads it. A volume is\n\
    updated by swapping a symlink, which a watch on the file itself would miss.\n\n\
    Reload nginx: coffer watch /etc/tls -- nginx -s reload\n\
    In a script:  coffer watch /etc/db/password | while read -r path; do reload; done")]
pub(crate) struct Watch {
    /// A mounted volume, or a file in one
    #[arg(required = true, value_name = "PATH")]
    pub(crate) paths: Vec<PathBuf>,

    /// Command to run after each change; by default the path is printed
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// Parses a duration in Go's syntax, such as `1h30m`. Days, as in `7d`, are accepted too.
fn go_duration(text: &str) -> Result<Duration, String> {
    let with_days = coffer_model::duration::parse(text).filter(|_| text.contains('d'));
    with_days.map_or_else(|| coffer_providers::duration::parse(text), Ok)
}

/// Parses a duration, or a bare number of seconds as kubectl does.
fn seconds_or_duration(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| go_duration(text))
}
