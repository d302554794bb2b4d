//! The flags that several commands share.

pub(crate) mod feature_gates;
pub(crate) mod go;
pub(crate) mod storage;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use coffer_runtime::clock::SystemClock;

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

impl Global {
    /// The default options of a trace, with the connection flags for suggested commands.
    pub(crate) fn trace_options(&self) -> coffer_trace::Options {
        let mut options = coffer_trace::Options::new(Arc::new(SystemClock::new()));
        let kubeconfig = self.kubeconfig.as_ref().map(|path| path.display().to_string());
        let single = [
            ("--kubeconfig", kubeconfig),
            ("--context", self.context.clone()),
            ("--as", self.as_user.clone()),
        ];
        let groups = self.as_group.iter().map(|group| ("--as-group", Some(group.clone())));
        for (flag, value) in single.into_iter().chain(groups) {
            options.connection_flags.extend(value.into_iter().flat_map(|value| [flag.to_owned(), value]));
        }
        options
    }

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
    /// Comma-separated values, for `coffer credentials`
    #[value(hide = true)]
    Csv,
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

/// Parses a duration in Go's syntax, such as `1h30m`. Days, as in `7d`, are accepted too.
pub(crate) fn go_duration(text: &str) -> Result<Duration, String> {
    let with_days = coffer_model::duration::parse(text).filter(|_| text.contains('d'));
    with_days.map_or_else(|| coffer_providers::duration::parse(text), Ok)
}

/// Parses a duration, or a bare number of seconds as kubectl does.
pub(crate) fn seconds_or_duration(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| go_duration(text))
}
