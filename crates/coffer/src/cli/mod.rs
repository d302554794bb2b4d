//! The commands, with one module for the flags of each. Help and manual pages are generated from them;
//! [`shared`] decides which of the flags in [`Global`] a command has.

pub(crate) mod dispatch;
mod examples;
mod generate;
mod help;
pub(crate) mod shared;
mod tips;

use clap::{Parser, Subcommand};

use crate::cmd::apiserver::flags::Apiserver;
use crate::cmd::audit::flags::Audit;
use crate::cmd::config::flags::ConfigCommand;
use crate::cmd::demo::flags::Demo;
use crate::cmd::inspect::flags::Inspect;
use crate::cmd::keys::flags::KeysCommand;
use crate::cmd::kms_plugin::flags::KmsPlugin;
use crate::cmd::node::flags::Node;
use crate::cmd::restart::flags::Restart;
use crate::cmd::restarter::flags::Restarter;
use crate::cmd::trace::flags::Trace;
use crate::cmd::up::flags::Up;
use crate::cmd::watch::flags::Watch;
use crate::flags::Global;
use crate::logging::Json;
use crate::process::flags::ProcessFlags;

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
    Operator(Box<crate::cmd::operator::flags::Operator>),
    /// Run the admission webhook that validates ExternalSecrets and stores
    Webhook(crate::cmd::operator::flags::Webhook),
    /// Issue and renew the webhook's certificate
    Certcontroller(crate::cmd::operator::flags::Certcontroller),
    /// List the providers and generators, what they can do and how they were tested
    Providers,
    /// Test SecretStores and ClusterSecretStores
    #[command(subcommand)]
    Store(crate::cmd::store::flags::StoreCommand),
    /// Run the node agent, with the kubelet's flags
    Node(Node),
    /// Run a command with Secrets as environment variables or files
    Run(crate::cmd::run::flags::Run),
    /// Create or update a Secret from a .env file
    Import(crate::cmd::import::flags::Import),
    /// Test an installation or manifests, and say why Secrets do not arrive
    Check(crate::cmd::check::flags::Check),
    /// Trace a Secret from its source to its consumers and report problems
    Trace(Box<Trace>),
    /// List every credential with its age, expiry, holders and rotation
    Credentials(crate::cmd::credentials::flags::Credentials),
    /// Restart the workloads that hold an old value, one at a time
    Restart(Restart),
    /// Print the manifests that rotate the login or access key in an existing Secret
    Setup(Box<crate::cmd::setup::flags::Setup>),
    /// Deliver a new credential, restart its holders, and revoke the old one if possible
    Rotate(crate::cmd::rotate::flags::Rotate),
    /// Sync an ExternalSecret now
    Refresh(crate::cmd::rotate::flags::Refresh),
    /// Restart annotated workloads when a value changes, without the sync controllers
    Restarter(Box<Restarter>),
    /// Watch Secrets and their consumers, and export the verdicts as Prometheus metrics
    Monitor(Box<crate::cmd::monitor::flags::Monitor>),
    /// Serve a read-only console for Secrets, rotations and keys on this machine
    Ui(Box<crate::cmd::ui::flags::Ui>),
    /// Rotate, derive and recover the keys that encrypt stored objects
    Keys(KeysCommand),
    /// Replicate etcd to a disaster-recovery Standby, and compare the two sites
    #[command(subcommand)]
    Sync(crate::cmd::sync::flags::SyncCommand),
    /// Report which provider and key encrypt each stored object, and any problems
    Audit(Audit),
    /// Describe one stored value: its provider, key, layout and object
    Inspect(Inspect),
    /// Back up and restore the embedded store
    #[command(subcommand)]
    Snapshot(crate::cmd::backup::flags::Snapshot),
    /// Rewrite the embedded store to free space and purge old values
    Defrag(crate::cmd::backup::flags::Target),
    /// Run a KMS v2 plugin on a Unix socket, for Coffer or kube-apiserver
    KmsPlugin(KmsPlugin),
    /// Run a command, or print the path, each time a mounted Secret changes
    Watch(Watch),
    /// Render an ExternalSecret, a PushSecret or a Go template offline
    Template(crate::cmd::template::flags::Template),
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

impl Command {
    /// The value of `--loglevel`, for the commands that have it.
    pub(crate) fn log_level(&self) -> Option<&'static str> {
        match self {
            Self::Apiserver(flags) => flags.log_level(),
            _ => self.process()?.loglevel,
        }
    }

    /// The JSON format, if the command logs in it.
    pub(crate) fn log_json(&self) -> Option<Json> {
        let flags = self.process()?;
        let times = flags.zap_time_encoding.as_deref();
        let is_json = flags.log_format.as_ref().map_or(times.is_some(), |format| format == "json");
        is_json.then(|| Json::with_times(times.unwrap_or_default()))
    }

    fn process(&self) -> Option<&ProcessFlags> {
        match self {
            Self::Operator(flags) => Some(&flags.process),
            Self::Webhook(flags) => Some(&flags.process),
            Self::Certcontroller(flags) => Some(&flags.process),
            Self::Restarter(flags) => Some(&flags.process),
            Self::Monitor(flags) => Some(&flags.process),
            _ => None,
        }
    }
}
