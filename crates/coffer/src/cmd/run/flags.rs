//! The flags of `coffer run`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use coffer_inventory::input::{Input, InputKind};

/// `coffer run`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("objects").required(true).multiple(true))]
#[command(after_help = "Signals are forwarded, and the exit code is the command's.\n\n\
    Example: coffer run --env-from secret/db --restart-on-change -- ./server")]
pub(crate) struct Run {
    /// Set a variable for each key of secret/NAME or configmap/NAME; later ones override earlier ones
    #[arg(long, value_name = "secret/NAME", value_parser = object, group = "objects")]
    pub(crate) env_from: Vec<Input>,

    /// Set one variable to one key; without VARIABLE, it is named after the key. Overrides --env-from
    #[arg(long, value_name = "[VARIABLE=]secret/NAME/KEY", value_parser = variable, group = "objects")]
    pub(crate) env: Vec<Variable>,

    /// Keep each key current in the file $COFFER_SECRETS_DIR/NAME/KEY, on a tmpfs
    #[arg(long, value_name = "secret/NAME", value_parser = object, group = "objects")]
    pub(crate) mount: Vec<Input>,

    /// Restart the command when a variable or file changes
    #[arg(long)]
    pub(crate) restart_on_change: bool,

    /// Time between SIGTERM and SIGKILL in a restart
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = crate::flags::go_duration)]
    pub(crate) grace_period: Duration,

    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// The value of `--env`.
#[derive(Debug, Clone)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) object: Input,
    pub(crate) key: String,
}

fn variable(text: &str) -> Result<Variable, String> {
    let (name, source) = text.split_once('=').map_or((None, text), |(name, source)| (Some(name), source));
    match source.rsplit_once('/') {
        Some((from, key)) if from.contains('/') && !key.is_empty() && name != Some("") => {
            Ok(Variable { name: name.unwrap_or(key).to_owned(), object: object(from)?, key: key.to_owned() })
        }
        _ => Err("expected [VARIABLE=]secret/NAME/KEY or [VARIABLE=]configmap/NAME/KEY".to_owned()),
    }
}

fn object(text: &str) -> Result<Input, String> {
    let (kind, name) = text.split_once('/').unwrap_or(("secret", text));
    let kind = match kind.to_lowercase().as_str() {
        "secret" | "secrets" => InputKind::Secret,
        "configmap" | "configmaps" | "cm" => InputKind::ConfigMap,
        _ => return Err("expected secret/NAME or configmap/NAME; select the namespace with -n".to_owned()),
    };
    if !coffer_types::names::is_dns1123_subdomain(name).is_empty() {
        return Err("a name consists of lowercase letters, digits, '-' and '.'".to_owned());
    }
    Ok(Input::new(kind, name))
}
