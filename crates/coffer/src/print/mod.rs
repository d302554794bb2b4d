//! Writes to standard output and standard error.

pub(crate) mod progress;

use std::io::{IsTerminal, Write as _};

use coffer_types::codec::{json, yaml};
use coffer_types::terminal::{Paint, escaped_lines};
use serde::Serialize;

use crate::exit::Failure;
use crate::flags::{Color, Output};
use crate::logging;

/// Follows `--color`. With `auto`, colours are on if standard output is a terminal and `NO_COLOR` is unset or empty.
pub(crate) fn paint(color: Color) -> Paint {
    let is_wanted = || std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    Paint::new(
        color == Color::Always || color == Color::Auto && is_wanted() && std::io::stdout().is_terminal(),
    )
}

/// Serializes `shown` as YAML if `output` selects that, and otherwise as JSON. The result is safe for a terminal.
pub(crate) fn document(shown: &impl Serialize, output: Output) -> Result<String, Failure> {
    let cannot = |error: &dyn std::fmt::Display| Failure::problem(format!("cannot print: {error}"));
    if output != Output::Yaml {
        let text = serde_json::to_string_pretty(shown).map_err(|error| cannot(&error))?;
        return Ok(escaped_lines(&text) + "\n");
    }

    let text = serde_json::to_vec(shown).map_err(|error| cannot(&error))?;
    let value = json::decode_untyped(&text).map_err(|error| cannot(&error))?.object;
    let mut out = Vec::new();
    yaml::encode_untyped(&value, &mut out);
    let text = String::from_utf8_lossy(&out).into_owned();

    // The YAML encoder leaves direction characters as they are. JSON escapes them, and is valid YAML.
    let is_safe = escaped_lines(&text) == text;
    if is_safe { Ok(text) } else { document(shown, Output::Json) }
}

/// Writes the command's output to standard output. A closed pipe is not an error.
pub(crate) fn put(text: &str) -> Result<(), Failure> {
    put_bytes(text.as_bytes())
}

/// Writes a secret to standard output. This is only for a command whose user has requested the value.
pub(crate) fn put_secret(secret: &coffer_types::SecretBytes) -> Result<(), Failure> {
    put_bytes(secret.expose())
}

fn put_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::problem(format!("cannot write the output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Writes a line for the user to standard error, at any log level.
pub(crate) fn say(text: &str) {
    logging::message(tracing::Level::INFO, text);
}
