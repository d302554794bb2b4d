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
use serde::Serialize;

use crate::cli::{Color, Output};
use crate::exit::Failure;

/// Adds terminal colours to text, or leaves it plain if colours are off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Paint(bool);

impl Paint {
    /// Follows `--color`. With `auto`, colours are on if standard output is a terminal and `NO_COLOR` is unset
    /// or empty.
    pub(crate) fn new(color: Color) -> Self {
        Self(match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => {
                std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
                    && std::io::stdout().is_terminal()
            }
        })
    }

    /// Makes `text` bold, for headings and warnings.
    pub(crate) fn bold(self, text: &str) -> String {
        self.wrap("1", text)
    }

    /// Makes `text` green, for a good result.
    pub(crate) fn green(self, text: &str) -> String {
        self.wrap("32", text)
    }

    /// Makes `text` red, for a problem.
    pub(crate) fn red(self, text: &str) -> String {
        self.wrap("31", text)
    }

    fn wrap(self, code: &str, text: &str) -> String {
        if self.0 { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }
}

/// Serializes `shown` as YAML if `output` selects that, and otherwise as JSON. The result is safe for a terminal.
pub(crate) fn document(shown: &impl Serialize, output: Output) -> Result<String, Failure> {
    let cannot = |error: &dyn std::fmt::Display| Failure::problem(format!("cannot print: {error}"));
    if output != Output::Yaml {
        let text = serde_json::to_string_pretty(shown).map_err(|error| cannot(&error))?;
        return Ok(replace_unsafe(&text, |character| character != '\n') + "\n");
    }

    let text = serde_json::to_vec(shown).map_err(|error| cannot(&error))?;
    let value = json::decode_untyped(&text).map_err(|error| cannot(&error))?.object;
    let mut out = Vec::new();
    yaml::encode_untyped(&value, &mut out);
    let text = String::from_utf8_lossy(&out).into_owned();

    // The YAML encoder leaves direction characters as they are. JSON escapes them, and is valid YAML.
    let is_safe = replace_unsafe(&text, |character| character != '\n') == text;
    if is_safe { Ok(text) } else { document(shown, Output::Json) }
}

/// Escapes an untrusted name or message, so that it cannot move a terminal's cursor, start a line or reorder text.
pub(crate) fn escaped(text: &str) -> String {
    replace_unsafe(text, |_| true)
}

/// Replaces the control and direction characters that `selected` accepts with escapes that are valid in JSON too.
fn replace_unsafe(text: &str, selected: fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        let reorders = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (character.is_control() || reorders) && selected(character) {
            out.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            out.push(character);
        }
    }
    out
}

/// Formats rows in aligned columns, three spaces apart, as kubectl prints them.
pub(crate) fn columns(rows: &[Vec<String>], indent: &str) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count)
        .map(|column| {
            rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
        })
        .collect();

    let mut out = String::new();
    for row in rows {
        let mut line = String::from(indent);
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', width - cell.chars().count() + 3));
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_end_without_spaces() {
        let rows = vec![vec!["A".to_owned(), "LONG".to_owned()], vec!["bcd".to_owned(), "e".to_owned()]];
        assert_eq!(columns(&rows, " "), " A     LONG\n bcd   e\n");
    }

    #[test]
    fn colours_can_be_off() {
        assert_eq!(Paint(false).red("x"), "x");
        assert_eq!(Paint(true).red("x"), "\u{1b}[31mx\u{1b}[0m");
    }
}
