//! Tips for common mistakes on the command line, for which clap's suggestion by spelling would mislead.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

const CHECK: &str = "to test the installation, run 'coffer check'";
const OVERVIEWS: &str =
    "for the state of all Secrets, run 'coffer trace -A'; of rotations, 'coffer rotate --status -A'";
const KEYS: &str = "to test the encryption keys, run 'coffer keys doctor'";
const TRACE_ALL: &str = "to trace every Secret, add --all for one namespace, or -A for all namespaces";
const REFRESH: &str =
    "'coffer sync' replicates etcd; to sync an ExternalSecret now, run 'coffer refresh es/NAME'";

/// Replaces the suggestions of `error`, which go by spelling, if the intention behind `arguments` is known.
pub(crate) fn add(mut error: Error, root: &Command, arguments: &[OsString]) -> Error {
    let command = arguments.iter().skip(1).find_map(|argument| root.find_subcommand(argument));
    let tips = tips(&error, command.map(Command::get_name));
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(tips.iter().map(|&tip| tip.into()).collect()),
        );
    }
    error
}

/// Returns the tips for a parsing `error`. `command` is the top-level subcommand on the command line, if there is one.
fn tips(error: &Error, command: Option<&str>) -> &'static [&'static str] {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand)
    {
        let is_like_subcommand =
            error.get(ContextKind::SuggestedSubcommand).is_some() && !unknown.contains('/');
        return match (command, unknown.as_str()) {
            (Some("sync"), _) if !is_like_subcommand => &[REFRESH],
            (None, "status") => &[CHECK, OVERVIEWS],
            (None, "doctor" | "diagnose" | "health") => &[CHECK, KEYS],
            _ => &[],
        };
    }

    match (command, error.kind(), error.get(ContextKind::InvalidArg)) {
        (Some("trace"), ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing)))
            if missing.iter().any(|argument| argument.starts_with("<secret/NAME>")) =>
        {
            &[TRACE_ALL]
        }
        _ => &[],
    }
}
