//! `coffer version`, `coffer completion` and `coffer man`.

use std::env::consts::{ARCH, OS};

use serde_json::json;

use super::shared;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put};

pub(crate) fn version(global: &Global) -> Result<Exit, Failure> {
    const VERSION: &str = env!("CARGO_PKG_VERSION");
    let commit = option_env!("COFFER_COMMIT");
    put(&match (global.output, commit) {
        (Output::Table, Some(commit)) => format!("coffer {VERSION} (commit {commit})\n"),
        (Output::Table | Output::Name, _) => format!("coffer {VERSION}\n"),
        (format, _) => {
            document(&json!({"version": VERSION, "commit": commit, "os": OS, "architecture": ARCH}), format)?
        }
    })?;
    Ok(Exit::Done)
}

/// Prints the completion script for `shell`.
pub(crate) fn completion(shell: clap_complete::Shell) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut shared::shown(), "coffer", &mut script);
    put(&String::from_utf8_lossy(&script))?;
    Ok(Exit::Done)
}

/// Prints the manual page of the command that `words` name, such as `keys rotate`.
pub(crate) fn man(words: &[String]) -> Result<Exit, Failure> {
    let mut root = shared::shown();
    // Building gives each subcommand its full name, with those of its parents.
    root.build();
    let mut command = root;
    for word in words {
        let names: Vec<String> = command.get_subcommands().map(|found| found.get_name().to_owned()).collect();
        let found = command.find_subcommand(word).cloned();
        command = found.ok_or_else(|| {
            let failure = Failure::usage(format!("there is no command {:?}", words.join(" ")));
            match names.as_slice() {
                [] => failure.next(format!("{} has no subcommands", command.get_name())),
                names => failure.next(format!("there are: {}", names.join(", "))),
            }
        })?;
    }

    let mut page = Vec::new();
    clap_mangen::Man::new(command.clone())
        // Without the quotes, the source would take the place of the empty date.
        .date(r#""""#)
        .source(concat!("coffer ", env!("CARGO_PKG_VERSION")))
        .render(&mut page)
        .map_err(|error| Failure::problem(format!("cannot generate the manual page: {error}")))?;
    let mut page = String::from_utf8_lossy(&page).replace("\n.SH EXTRA\n", "\n.SH NOTES\n");

    // clap_mangen omits the values in the synopsis, which is where each flag first appears.
    for argument in command.get_arguments().filter(|argument| argument.get_action().takes_values()) {
        if let (Some(long), Some([value, ..])) = (argument.get_long(), argument.get_value_names()) {
            let flag = format!(r"\fB--{long}\fR").replace('-', r"\-");
            let separator = if argument.is_require_equals_set() { '=' } else { ' ' };
            page = page.replacen(&flag, &format!(r"{flag}{separator}\fI{value}\fR"), 1);
        }
    }
    put(&page)?;
    Ok(Exit::Done)
}
