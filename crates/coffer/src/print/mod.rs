//! Output for people: columns and colours.

pub(crate) mod audit;
pub(crate) mod doctor;
pub(crate) mod escrow;
pub(crate) mod export;
pub(crate) mod inspect;
pub(crate) mod keys;
pub(crate) mod progress;
pub(crate) mod restart;
pub(crate) mod rotate;
pub(crate) mod rotations;
pub(crate) mod trace;

use std::io::IsTerminal;

use coffer_types::codec::{json, yaml};
use coffer_types::terminal::{Paint, escaped_lines};
use serde::Serialize;

use crate::cli::{Color, Output};
use crate::exit::Failure;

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
