//! Writes YAML in the style of Go's library. It uses block style, sorts keys naturally, does not indent a list
//! under its key, folds lines after column 80, and quotes only where needed.

use std::cmp::Ordering;

use super::scalar::{Scalar, float_as_text, is_base_60, is_timestamp, resolve};
use crate::codec::{DecodeError, json, text};
use crate::schema::Message;
use crate::{Map, Value};

/// Appends an object of a built-in kind.
pub fn encode(message: &'static Message, object: &Value, out: &mut Vec<u8>) {
    let mut compact = Vec::new();
    json::encode(message, object, &mut compact);
    // Our own JSON is always well formed.
    let _ = from_json(&compact, out);
}

/// Converts a JSON document to YAML, and appends it.
pub fn from_json(compact: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
    encode_untyped(&json::decode_untyped(compact)?.object, out);
    Ok(())
}

/// Appends any value as a YAML document.
pub fn encode_untyped(value: &Value, out: &mut Vec<u8>) {
    let start = out.len();
    let mut writer = Writer {
        out,
        start,
        indentation_bytes: 0,
        column: 0,
        indent: None,
        after_whitespace: true,
        only_indentation: true,
    };
    writer.node(value, Position::Root);
    writer.start_line();
}

/// The bytes of indentation that any document may have, and the further allowance per byte of other output. A
/// million items below five hundred levels would take a gigabyte of spaces, so a collection that exceeds the
/// allowance is written in flow style, like JSON. Real objects have less indentation than text.
const MAX_INDENTATION: usize = 1 << 20;
const INDENTATION_PER_BYTE: usize = 4;
/// The shortest line apart from its indentation: `- ` or a key, and the newline.
const MIN_LINE_LEN: usize = 3;

/// The column after which a string is folded at its next space.
const WIDTH: usize = 80;

/// A key longer than this is written in the explicit form, after `?`.
const SIMPLE_KEY: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root,
    Item,
    Key,
    LongKey,
    Value,
}

/// The ways in which YAML's punctuation is spaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Spacing {
    /// It directly follows the previous character, like a comma or a closing quote.
    Attached,
    /// It starts a value, and needs white space before it.
    Separated,
    /// It opens a flow collection: it needs white space before it, but its first item does not.
    OpensFlow,
    /// It starts a block entry, like `-`, and counts as part of the line's indentation.
    OpensBlockEntry,
}

/// The state of the emitter: the current column, and what the current line ends with.
struct Writer<'o> {
    out: &'o mut Vec<u8>,
    /// The offset in `out` at which the document begins.
    start: usize,
    /// The bytes of indentation that the document has so far.
    indentation_bytes: usize,
    column: usize,
    indent: Option<usize>,
    /// The last character was white space.
    after_whitespace: bool,
    /// There is nothing but indentation and indicators on the line.
    only_indentation: bool,
}

impl Writer<'_> {
    fn node(&mut self, value: &Value, position: Position) {
        match value {
            Value::Null => self.plain("null", position),
            Value::Bool(flag) => self.plain(if *flag { "true" } else { "false" }, position),
            Value::Int(int) => self.plain(&int.to_string(), position),
            Value::Float(float) => self.plain(&number(*float), position),
            Value::String(content) => self.string(content, position),
            Value::Bytes(bytes) => {
                self.string(&base64_simd::STANDARD.encode_to_string(bytes.expose()), position);
            }
            Value::Array(items) if items.is_empty() => self.indicator("[]", Spacing::Separated),
            Value::Object(members) if members.is_empty() => self.indicator("{}", Spacing::Separated),
            Value::Array(items) if self.is_too_wide(items.len()) => self.flow(value),
            Value::Object(members) if self.is_too_wide(members.len()) => self.flow(value),
            Value::Array(items) => self.sequence(items, position),
            Value::Object(members) => self.mapping(members),
        }
    }

    fn sequence(&mut self, items: &[Value], position: Position) {
        let outer = self.indent;
        let in_mapping = matches!(position, Position::Value | Position::LongKey);
        self.increase_indent(in_mapping && !self.only_indentation);
        for item in items {
            self.start_line();
            self.indicator("-", Spacing::OpensBlockEntry);
            self.node(item, Position::Item);
        }
        self.indent = outer;
    }

    fn mapping(&mut self, members: &Map) {
        let outer = self.indent;
        self.increase_indent(false);
        let mut sorted: Vec<_> = members.iter().collect();
        sorted.sort_by(|left, right| natural(left.0, right.0));
        for (key, value) in sorted {
            self.start_line();
            if key.len() <= SIMPLE_KEY && !key.contains(is_break) {
                self.string(key, Position::Key);
                self.indicator(":", Spacing::Attached);
            } else {
                self.indicator("?", Spacing::OpensBlockEntry);
                self.string(key, Position::LongKey);
                self.start_line();
                self.indicator(":", Spacing::OpensBlockEntry);
            }
            self.node(value, Position::Value);
        }
        self.indent = outer;
    }

    /// Whether `lines` more lines, one level deeper, would exceed the document's allowance of indentation.
    fn is_too_wide(&self, lines: usize) -> bool {
        let deeper = self.indent.map_or(0, |indent| indent + 2);
        let text = (self.out.len() - self.start).saturating_sub(self.indentation_bytes);
        let text = text.saturating_add(lines.saturating_mul(MIN_LINE_LEN));
        let most = MAX_INDENTATION.saturating_add(text.saturating_mul(INDENTATION_PER_BYTE));
        most < self.indentation_bytes.saturating_add(lines.saturating_mul(deeper))
    }

    /// Writes a value in flow style on the current line, like JSON.
    fn flow(&mut self, value: &Value) {
        match value {
            Value::Array(items) if !items.is_empty() => {
                self.indicator("[", Spacing::OpensFlow);
                for (at, item) in items.iter().enumerate() {
                    if at != 0 {
                        self.indicator(",", Spacing::Attached);
                    }
                    self.flow(item);
                }
                self.indicator("]", Spacing::Attached);
            }
            Value::Object(members) if !members.is_empty() => {
                self.indicator("{", Spacing::OpensFlow);
                for (at, (key, value)) in members.iter().enumerate() {
                    if at != 0 {
                        self.indicator(",", Spacing::Attached);
                    }
                    if SIMPLE_KEY < key.len() {
                        self.indicator("?", Spacing::Separated);
                    }
                    self.double_quoted(key, Position::Key);
                    self.indicator(":", Spacing::Attached);
                    self.flow(value);
                }
                self.indicator("}", Spacing::Attached);
            }
            Value::String(content) => self.double_quoted(content, Position::Key),
            _ => self.node(value, Position::Key),
        }
    }

    fn increase_indent(&mut self, same: bool) {
        self.indent = Some(self.indent.map_or(0, |indent| if same { indent } else { indent + 2 }));
    }

    fn string(&mut self, content: &str, position: Position) {
        let allowed = AllowedStyles::of(content);
        let looks_like_another_type =
            !matches!(resolve(content), Scalar::Text) || is_base_60(content) || is_timestamp(content);
        if content.contains('\n') {
            if position != Position::Key && allowed.block {
                self.nested(|writer| writer.literal(content));
            } else {
                self.nested(|writer| writer.double_quoted(content, position));
            }
        } else if looks_like_another_type {
            self.nested(|writer| writer.double_quoted(content, position));
        } else if allowed.plain {
            self.plain(content, position);
        } else if allowed.single_quoted {
            self.nested(|writer| writer.single_quoted(content, position));
        } else {
            self.nested(|writer| writer.double_quoted(content, position));
        }
    }

    /// Calls `write` with the indentation of a scalar's continuation lines.
    fn nested(&mut self, write: impl FnOnce(&mut Self)) {
        let outer = self.indent;
        self.indent = Some(self.indent.map_or(2, |indent| indent + 2));
        write(self);
        self.indent = outer;
    }

    fn plain(&mut self, content: &str, position: Position) {
        if !self.after_whitespace {
            self.put(' ');
        }
        self.nested(|writer| writer.folded(content, position, |at| at + 1 < content.len(), None));
        self.after_whitespace = false;
        self.only_indentation = false;
    }

    fn single_quoted(&mut self, content: &str, position: Position) {
        self.indicator("'", Spacing::Separated);
        self.folded(content, position, |at| at > 0 && at + 1 < content.len(), Some('\''));
        self.indicator("'", Spacing::Attached);
        self.after_whitespace = false;
        self.only_indentation = false;
    }

    /// Writes a string, and replaces a single space with a line break once the line is long enough. `may_break`
    /// gets the offset of the space. The character `doubled` is escaped by writing it twice.
    fn folded(
        &mut self,
        content: &str,
        position: Position,
        may_break: impl Fn(usize) -> bool,
        doubled: Option<char>,
    ) {
        let mut after_space = false;
        for (at, char) in content.char_indices() {
            if char == ' ' {
                let next_is_space = content[at + 1..].starts_with(' ');
                if position != Position::Key
                    && !after_space
                    && self.column > WIDTH
                    && may_break(at)
                    && !next_is_space
                {
                    self.start_line();
                } else {
                    self.put(char);
                }
                after_space = true;
                continue;
            }
            if Some(char) == doubled {
                self.put(char);
            }
            self.put(char);
            self.only_indentation = false;
            after_space = false;
        }
    }

    fn double_quoted(&mut self, content: &str, position: Position) {
        self.indicator("\"", Spacing::Separated);
        let mut after_space = false;
        for (at, char) in content.char_indices() {
            if !is_printable(char) || is_break(char) || matches!(char, '\u{feff}' | '"' | '\\') {
                self.escape(char);
                after_space = false;
            } else if char == ' ' {
                let inside = at > 0 && at + 1 < content.len();
                if position != Position::Key && !after_space && self.column > WIDTH && inside {
                    self.start_line();
                    if content[at + 1..].starts_with(' ') {
                        self.put('\\');
                    }
                } else {
                    self.put(char);
                }
                after_space = true;
            } else {
                self.put(char);
                after_space = false;
            }
        }
        self.indicator("\"", Spacing::Attached);
        self.after_whitespace = false;
        self.only_indentation = false;
    }

    fn escape(&mut self, char: char) {
        let short = match char {
            '\0' => "0",
            '\x07' => "a",
            '\x08' => "b",
            '\t' => "t",
            '\n' => "n",
            '\x0b' => "v",
            '\x0c' => "f",
            '\r' => "r",
            '\x1b' => "e",
            '"' => "\"",
            '\\' => "\\",
            '\u{85}' => "N",
            '\u{a0}' => "_",
            '\u{2028}' => "L",
            '\u{2029}' => "P",
            _ => "",
        };
        let code = u32::from(char);
        let escaped = match code {
            _ if !short.is_empty() => format!("\\{short}"),
            0..=0xff => format!("\\x{code:02X}"),
            0x100..=0xffff => format!("\\u{code:04X}"),
            _ => format!("\\U{code:08X}"),
        };
        escaped.chars().for_each(|char| self.put(char));
    }

    /// Writes a string with line breaks as a block scalar.
    fn literal(&mut self, content: &str) {
        self.indicator("|", Spacing::Separated);
        // Leading white space would be taken for indentation, so the indentation is stated.
        if content.starts_with([' ', '\n']) || content.starts_with(is_break) {
            self.indicator("2", Spacing::Attached);
        }
        // `-` means that the string has no final line break, and `+` that empty lines at its end are kept.
        let mut backwards = content.chars().rev();
        match (backwards.next(), backwards.next()) {
            (Some(last), _) if !is_break(last) => self.indicator("-", Spacing::Attached),
            (Some(_), None) => self.indicator("+", Spacing::Attached),
            (Some(_), Some(before)) if is_break(before) => self.indicator("+", Spacing::Attached),
            _ => {}
        }

        self.line_break();
        self.only_indentation = true;
        self.after_whitespace = true;
        let mut at_line_start = true;
        for char in content.chars() {
            if is_break(char) {
                if char == '\n' {
                    self.line_break();
                } else {
                    self.put(char);
                    self.column = 0;
                }
                self.only_indentation = true;
                at_line_start = true;
            } else {
                if at_line_start {
                    self.start_line();
                }
                self.put(char);
                self.only_indentation = false;
                at_line_start = false;
            }
        }
    }

    /// Begins a new line unless the current one is still empty, and indents it.
    fn start_line(&mut self) {
        let indent = self.indent.unwrap_or(0);
        if !self.only_indentation || self.column > indent || (self.column == indent && !self.after_whitespace)
        {
            self.line_break();
        }
        let spaces = indent.saturating_sub(self.column);
        self.out.resize(self.out.len() + spaces, b' ');
        self.indentation_bytes += spaces;
        self.column += spaces;
        self.after_whitespace = true;
        self.only_indentation = true;
    }

    /// Writes punctuation, which YAML calls an indicator.
    fn indicator(&mut self, indicator: &str, spacing: Spacing) {
        if spacing != Spacing::Attached && !self.after_whitespace {
            self.put(' ');
        }
        indicator.chars().for_each(|char| self.put(char));
        self.after_whitespace = spacing == Spacing::OpensFlow;
        self.only_indentation &= spacing == Spacing::OpensBlockEntry;
    }

    fn line_break(&mut self) {
        self.out.push(b'\n');
        self.column = 0;
    }

    fn put(&mut self, char: char) {
        self.out.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
        self.column += 1;
    }
}

/// Formats a float as Go's YAML library does after reading it from Go's JSON.
fn number(float: f64) -> String {
    let mut json = Vec::new();
    text::float(&mut json, float);
    let json = String::from_utf8(json).unwrap_or_default();
    if json.parse::<i64>().is_ok() || json.parse::<u64>().is_ok() { json } else { float_as_text(float) }
}

/// The scalar styles in which a string can be written without changing it.
struct AllowedStyles {
    plain: bool,
    single_quoted: bool,
    block: bool,
}

impl AllowedStyles {
    /// Finds the YAML styles (unquoted, single-quoted or block) in which `content` would be read back unchanged.
    fn of(content: &str) -> Self {
        if content.is_empty() {
            return Self { plain: true, single_quoted: true, block: false };
        }

        // Indicators are characters that YAML would read as syntax in an unquoted string, and breaks are line breaks.
        let mut indicators = content.starts_with("---") || content.starts_with("...");
        let mut unprintable = false;
        let mut space_after_break = false;
        let mut break_after_space = false;
        let mut breaks = false;
        let mut previous = '\0';
        let mut chars = content.char_indices().peekable();
        while let Some((at, char)) = chars.next() {
            let before_blank = chars.peek().is_none_or(|(_, next)| is_blank(*next));
            let after_blank = at == 0 || is_blank(previous) || is_break(previous);
            indicators |= match char {
                '#' if at > 0 => after_blank,
                '?' if at > 0 => false,
                '-' if at > 0 => false,
                ':' | '?' | '-' => before_blank,
                '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@'
                | '`' => at == 0,
                _ => false,
            };
            unprintable |= !is_printable(char);
            space_after_break |= char == ' ' && is_break(previous);
            break_after_space |= is_break(char) && previous == ' ';
            breaks |= is_break(char);
            previous = char;
        }

        let edge = |char: Option<char>| char.is_some_and(|char| char == ' ' || is_break(char));
        let edges = edge(content.chars().next()) || edge(content.chars().last());
        let needs_escapes = break_after_space || unprintable;
        Self {
            plain: !(indicators || edges || space_after_break || breaks || needs_escapes),
            single_quoted: !(space_after_break || needs_escapes),
            block: !(content.ends_with(' ') || needs_escapes),
        }
    }
}

fn is_blank(char: char) -> bool {
    matches!(char, ' ' | '\t')
}

fn is_break(char: char) -> bool {
    matches!(char, '\r' | '\n' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn is_printable(char: char) -> bool {
    matches!(char, '\n' | ' '..='~' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fefe}' | '\u{ff00}'..='\u{fffd}')
}

/// Compares keys in natural order: letters by code point, numbers by value, and other characters before letters.
fn natural(left: &str, right: &str) -> Ordering {
    let left: Vec<char> = left.chars().collect();
    let right: Vec<char> = right.chars().collect();
    let Some(at) = left.iter().zip(&right).position(|(left, right)| left != right) else {
        return left.len().cmp(&right.len());
    };
    let one = left[at];
    let other = right[at];
    match (one.is_alphabetic(), other.is_alphabetic()) {
        (true, true) => return one.cmp(&other),
        (false, true) => return Ordering::Less,
        (true, false) => return Ordering::Greater,
        (false, false) => {}
    }

    // A zero inside a number counts as a digit, one that leads does not.
    let in_number = (one == '0' || other == '0')
        && left[..at].iter().rev().take_while(|char| char.is_ascii_digit()).any(|char| *char != '0');
    let run = |chars: &[char]| {
        let digits = chars[at..].iter().take_while(|char| char.is_ascii_digit());
        digits.fold((i64::from(in_number), 0_usize), |(number, count), digit| {
            let digit = i64::from(digit.to_digit(10).unwrap_or(0));
            (number.wrapping_mul(10).wrapping_add(digit), count + 1)
        })
    };
    run(&left).cmp(&run(&right)).then(one.cmp(&other))
}
