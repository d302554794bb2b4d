//! Makes text safe for terminals and shells, and lays it out.

use anstyle::{AnsiColor, Style};
use unicode_width::UnicodeWidthStr as _;

/// Replaces each control character of `text` with a space, so that it is one line and safe for a terminal.
pub fn printable(text: &str) -> String {
    text.replace(is_unsafe, " ")
}

/// Makes `word` printable, and quotes it as one argument for a shell.
pub fn quote(word: &str) -> String {
    // Quoting fails only for NUL, which is not printable.
    shlex::try_quote(&printable(word)).unwrap_or_default().into_owned()
}

/// A number with its noun, such as `1 pod` or `2 pods`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Escapes an untrusted name or message, so that it cannot move a terminal's cursor, start a line or reorder text. The
/// escapes are valid in JSON too.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            out.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            out.push(character);
        }
    }
    out
}

/// Escapes each line of `text`, and keeps its line feeds.
pub fn escaped_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(escaped)).join("\n")
}

/// Formats rows in aligned columns, three spaces apart, as kubectl prints them.
pub fn columns(rows: &[Vec<String>], indent: &str) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count)
        .map(|column| {
            rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width()).max().unwrap_or(0)
        })
        .collect();

    let mut out = String::new();
    for row in rows {
        let mut line = String::from(indent);
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', width - cell.width() + 3));
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// Colours text, if colours are on.
#[derive(Debug, Clone, Copy)]
pub struct Paint {
    has_colours: bool,
}

impl Paint {
    /// Without `has_colours`, text stays as it is.
    pub fn new(has_colours: bool) -> Self {
        Self { has_colours }
    }

    /// Makes `text` bold, for headings and warnings.
    pub fn bold(self, text: &str) -> String {
        self.styled(Style::new().bold(), text)
    }

    /// Makes `text` green, for a good result.
    pub fn green(self, text: &str) -> String {
        self.styled(AnsiColor::Green.on_default(), text)
    }

    /// Makes `text` red, for a problem.
    pub fn red(self, text: &str) -> String {
        self.styled(AnsiColor::Red.on_default(), text)
    }

    fn styled(self, style: Style, text: &str) -> String {
        if self.has_colours { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}

/// Whether a character can move the cursor, start an escape sequence, or hide or reorder text.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_on_the_screen_and_end_without_spaces() {
        let rows = [["A", "LONG"], ["bcd", "e"], ["鍵", "f"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(columns(&rows, " "), " A     LONG\n bcd   e\n 鍵    f\n");
    }

    #[test]
    fn colours_are_written_only_if_they_are_on() {
        assert_eq!([true, false].map(|it| Paint::new(it).red("x")), ["\u{1b}[31mx\u{1b}[0m", "x"]);
    }
}
