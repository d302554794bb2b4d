//! Translates Go's regular expressions (RE2 syntax) for the `regex` crate, with Go's errors and size limits.

mod alphabet;
mod pattern;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::iter::Peekable;
use std::str::CharIndices;
use std::sync::Arc;

use regex_automata::meta;
use regex_syntax::hir::Hir;

use self::alphabet::Alphabet;

pub use pattern::Pattern;

/// The limits on a compiled pattern's size, which are tried in turn. The first that fits counts as its size.
const SIZE_LIMITS: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
/// The maximum size of the state cache for matching one pattern.
const CACHE_SIZE: usize = 1 << 20;
/// The maximum count in a repetition such as `a{1000}`.
const MAX_REPETITIONS: u32 = 1000;
/// The maximum nesting of groups.
const MAX_NESTING: usize = 250;
/// The names that `[[:name:]]` accepts.
const ASCII_CLASSES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Regex {
    engine: meta::Regex,
    /// The characters to which a large pattern was reduced.
    alphabet: Option<Arc<Alphabet>>,
}

impl Regex {
    /// Whether the pattern matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.engine.is_match(&*self.searchable(text))
    }

    /// Returns the engine, which must search only the result of [`Self::searchable`].
    pub(crate) fn engine(&self) -> &meta::Regex {
        &self.engine
    }

    /// Returns the form of `text` that the engine searches. Every character keeps its offset.
    pub(crate) fn searchable<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.alphabet.as_ref().map_or(Cow::Borrowed(text), |alphabet| alphabet.reduce_text(text))
    }
}

/// Compiles a pattern in Go's dialect; the error is Go's message.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    compile_measured(pattern).0
}

/// Compiles a pattern in Go's dialect, and also returns the bytes to count against a memory limit for it, even if it is
/// invalid.
pub(crate) fn compile_measured(pattern: &str) -> (Result<Regex, String>, usize) {
    match translate(pattern) {
        Ok(translated) => build(pattern, &translated.out),
        Err(error) => (Err(error), SIZE_LIMITS[0]),
    }
}

fn translate(pattern: &str) -> Result<Translator<'_>, String> {
    Translator::new(pattern).run().map_err(|error| format!("error parsing regexp: {error}"))
}

fn build(pattern: &str, translated: &str) -> (Result<Regex, String>, usize) {
    let [small, larger @ ..] = SIZE_LIMITS;
    let Ok(tree) = regex_syntax::parse(translated) else {
        return (Err(format!("error parsing regexp: invalid character class: `{pattern}`")), small);
    };
    if let Some(engine) = build_within(&tree, small) {
        return (Ok(Regex { engine, alphabet: None }), small);
    }

    let alphabet = Alphabet::of(&tree).map(Arc::new);
    let tree = match &alphabet {
        Some(alphabet) => alphabet.reduce_pattern(&tree),
        None => tree,
    };
    for size in larger {
        if let Some(engine) = build_within(&tree, size) {
            return (Ok(Regex { engine, alphabet }), size);
        }
    }
    (Err("error parsing regexp: expression too large".to_owned()), SIZE_LIMITS[SIZE_LIMITS.len() - 1])
}

/// Compiles a parsed pattern, unless the result would exceed `size` bytes.
fn build_within(tree: &Hir, size: usize) -> Option<meta::Regex> {
    let config = meta::Config::new().nfa_size_limit(Some(size)).hybrid_cache_capacity(CACHE_SIZE);
    meta::Builder::new().configure(config).build_from_hir(tree).ok()
}

/// Rewrites a pattern from Go's syntax to that of the `regex` crate.
struct Translator<'p> {
    pattern: &'p str,
    characters: Peekable<CharIndices<'p>>,
    out: String,
    /// The number of groups that are currently open.
    groups: usize,
    /// The name of each capturing group, or the empty string.
    names: Vec<&'p str>,
    /// The start of the preceding token, if that was a repetition operator.
    repeated: Option<usize>,
    /// Whether the preceding token can be repeated.
    repeatable: bool,
}

impl<'p> Translator<'p> {
    fn new(pattern: &'p str) -> Self {
        Self {
            pattern,
            characters: pattern.char_indices().peekable(),
            out: String::with_capacity(pattern.len() + 16),
            groups: 0,
            names: Vec::new(),
            repeated: None,
            repeatable: false,
        }
    }

    fn rest(&mut self) -> &'p str {
        self.characters.peek().map_or("", |(position, _)| &self.pattern[*position..])
    }

    fn skip(&mut self, bytes: usize) {
        let end = self.characters.peek().map_or(self.pattern.len(), |(position, _)| position + bytes);
        while self.characters.next_if(|(position, _)| *position < end).is_some() {}
    }

    fn run(mut self) -> Result<Self, String> {
        while let Some((position, character)) = self.characters.next() {
            match character {
                '*' | '+' | '?' => self.repetition(position, position + 1)?,
                '{' => match self.counted(position)? {
                    Some(end) => self.repetition(position, end)?,
                    None => self.atom("\\{"),
                },
                '(' => self.group(position)?,
                ')' => {
                    if self.groups == 0 {
                        return Err(format!("unexpected ): `{}`", self.pattern));
                    }
                    self.groups -= 1;
                    self.atom(")");
                }
                '|' => {
                    self.out.push('|');
                    self.repeatable = false;
                    self.repeated = None;
                }
                '[' => self.class(position)?,
                '\\' => self.escape(position)?,
                '}' => self.atom("\\}"),
                other => {
                    self.out.push(other);
                    self.end_atom();
                }
            }
        }
        if self.groups > 0 {
            return Err(format!("missing closing ): `{}`", self.pattern));
        }
        Ok(self)
    }

    fn atom(&mut self, text: &str) {
        self.out.push_str(text);
        self.end_atom();
    }

    /// Records that the output ends with something that a repetition operator may follow.
    fn end_atom(&mut self) {
        self.repeatable = true;
        self.repeated = None;
    }

    /// Copies the repetition operator at `start..end`, with the `?` that makes it lazy if one follows.
    fn repetition(&mut self, start: usize, mut end: usize) -> Result<(), String> {
        if self.characters.next_if(|(_, character)| *character == '?').is_some() {
            end += 1;
        }
        if let Some(before) = self.repeated {
            return Err(format!("invalid nested repetition operator: `{}`", &self.pattern[before..end]));
        }
        if !self.repeatable {
            return Err(format!("missing argument to repetition operator: `{}`", &self.pattern[start..end]));
        }
        self.out.push_str(&self.pattern[start..end]);
        self.repeated = Some(start);
        Ok(())
    }

    /// Consumes a count such as `{2}`, `{2,}` or `{2,3}`, and returns its end. Other braces are literal text.
    fn counted(&mut self, start: usize) -> Result<Option<usize>, String> {
        let rest = self.rest();
        let Some(length) = rest.find('}') else { return Ok(None) };
        let inner = &rest[..length];
        let (min, max) = inner.split_once(',').unwrap_or((inner, inner));
        let number = |text: &str| {
            let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            (plain && (text == "0" || !text.starts_with('0')))
                .then(|| text.parse::<u32>().unwrap_or(u32::MAX))
        };
        let Some(min) = number(min) else { return Ok(None) };
        let max = if max.is_empty() { Some(min) } else { number(max) };
        let Some(max) = max else { return Ok(None) };

        let end = start + 1 + length + 1;
        if min > MAX_REPETITIONS || max > MAX_REPETITIONS || max < min {
            return Err(format!("invalid repeat count: `{}`", &self.pattern[start..end]));
        }
        self.skip(length + 1);
        Ok(Some(end))
    }

    /// Translates what follows the opening parenthesis at `start` in a Go pattern: a plain or named group, or flags.
    /// The result, in the syntax of the `regex` crate, is appended to `out`.
    fn group(&mut self, start: usize) -> Result<(), String> {
        self.groups += 1;
        if self.groups > MAX_NESTING {
            return Err(format!("expression nests too deeply: `{}`", self.pattern));
        }

        // At the start of a group, there is nothing that an operator such as `*` could repeat.
        self.repeatable = false;
        self.repeated = None;
        self.out.push('(');

        // A capturing group: `(…)`, `(?P<name>…)` or `(?<name>…)`.
        let rest = self.rest();
        let Some(flags) = rest.strip_prefix('?') else {
            self.names.push("");
            return Ok(());
        };
        if let Some(named) = flags.strip_prefix("P<").or_else(|| flags.strip_prefix('<')) {
            let Some(length) = named.find('>') else {
                return Err(format!("invalid named capture: `{}`", &self.pattern[start..]));
            };
            let name = &named[..length];
            let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            if name.is_empty() || !name.bytes().all(word) {
                let prefix = rest.len() - named.len();
                return Err(format!("invalid named capture: `({}>`", &rest[..prefix + length]));
            }
            // Names are stored separately, because Go allows them to repeat or to begin with a digit.
            self.names.push(name);
            self.skip(rest.len() - named.len() + length + 1);
            return Ok(());
        }

        // Otherwise these are flags, as in `(?i-s)` or `(?i-s:…)`. Those after the `-` are cleared.
        let length = flags.find([':', ')']).unwrap_or(flags.len());
        let valid = flags[..length].bytes().all(|byte| matches!(byte, b'i' | b'm' | b's' | b'U' | b'-'));
        let (set, cleared) = flags[..length].split_once('-').unwrap_or((&flags[..length], ""));
        if !valid || cleared.contains('-') || length == flags.len() || flags[..length].ends_with('-') {
            let bad = flags.find(|character: char| !matches!(character, 'i' | 'm' | 's' | 'U' | '-'));
            let end =
                bad.map_or(flags.len(), |bad| bad + flags[bad..].chars().next().map_or(0, char::len_utf8));
            return Err(format!("invalid or unsupported Perl syntax: `(?{}`", &flags[..end]));
        }

        // Write each flag once. Go accepts repeated flags and none at all. `u` is on anyway and keeps the list
        // non-empty.
        self.out.push_str("?u");
        self.out.extend("imsU".chars().filter(|flag| set.contains(*flag) && !cleared.contains(*flag)));
        if !cleared.is_empty() {
            self.out.push('-');
            self.out.extend("imsU".chars().filter(|flag| cleared.contains(*flag)));
        }

        // A `)` ends the group here, and a `:` begins its content.
        self.skip(length + 1);
        if flags[length..].starts_with(')') {
            self.out.push(')');
            self.skip(1);
            self.groups -= 1;
        } else {
            self.out.push(':');
            self.skip(1);
        }
        Ok(())
    }

    /// Translates an escape outside a character class. `start` is the position of its backslash.
    fn escape(&mut self, start: usize) -> Result<(), String> {
        let Some((position, escaped)) = self.characters.next() else {
            return Err("trailing backslash at end of expression: ``".to_owned());
        };
        match escaped {
            'Q' => {
                let rest = self.rest();
                let literal = rest.find("\\E").map_or(rest, |end| &rest[..end]);
                self.out.push_str(&regex_syntax::escape(literal));
                self.repeatable |= !literal.is_empty();
                self.repeated = None;
                self.skip(literal.len() + if literal.len() < rest.len() { 2 } else { 0 });
                Ok(())
            }
            'b' | 'B' => {
                let _ = write!(self.out, "(?-u:\\{escaped})");
                self.end_atom();
                Ok(())
            }
            'A' | 'z' => {
                self.atom(&self.pattern[start..position + 1]);
                Ok(())
            }
            _ => {
                let item = self.class_escape(start, position, escaped)?;
                match item {
                    Item::Set(set, negated) => {
                        let _ = write!(self.out, "[{}{set}]", if negated { "^" } else { "" });
                    }
                    Item::One(text) => self.out.push_str(&text),
                }
                self.end_atom();
                Ok(())
            }
        }
    }

    /// Translates an escape that has the same meaning inside and outside a character class. `start` is the position
    /// of the backslash, and `position` that of the `escaped` character after it.
    fn class_escape(&mut self, start: usize, position: usize, escaped: char) -> Result<Item, String> {
        // One of Perl's classes, which are ASCII only in Go. The upper-case letter negates it.
        let perl = match escaped {
            'd' | 'D' => Some("0-9"),
            'w' | 'W' => Some("0-9A-Za-z_"),
            's' | 'S' => Some("\\t\\n\\x0c\\r "),
            _ => None,
        };
        if let Some(set) = perl {
            return Ok(Item::Set(set.to_owned(), escaped.is_ascii_uppercase()));
        }

        let invalid = |end: usize| format!("invalid escape sequence: `{}`", &self.pattern[start..end]);
        let after = position + escaped.len_utf8();
        Ok(Item::One(match escaped {
            'a' | 'f' | 'n' | 'r' | 't' | 'v' => self.pattern[start..after].to_owned(),
            // A Unicode class: `\pL` or `\p{Greek}`. `\P` and a leading `^` each negate it.
            'p' | 'P' => {
                let rest = &self.pattern[after..];
                let length = match rest.strip_prefix('{') {
                    Some(named) => named.find('}').map(|end| end + 2).ok_or_else(|| {
                        format!("invalid character class range: `{}`", &self.pattern[start..])
                    })?,
                    None => rest.chars().next().map(char::len_utf8).ok_or_else(|| {
                        format!("invalid character class range: `{}`", &self.pattern[start..])
                    })?,
                };
                self.skip(length);
                let text = &self.pattern[start..after + length];
                let name =
                    rest[..length].strip_prefix('{').map_or(&rest[..length], |name| &name[..length - 2]);
                let set = format!("\\p{{{}}}", name.strip_prefix('^').unwrap_or(name));
                if name.contains(['=', ':', '}']) || regex_syntax::parse(&set).is_err() {
                    return Err(format!("invalid character class range: `{text}`"));
                }
                return Ok(Item::Set(set, (escaped == 'P') != name.starts_with('^')));
            }
            // A character in hexadecimal: `\x41` or `\x{41}`.
            'x' => {
                let rest = &self.pattern[after..];
                let (digits, length) = match rest.strip_prefix('{') {
                    Some(braced) => match braced.find('}') {
                        Some(end) => (&braced[..end], end + 2),
                        None => return Err(invalid(self.pattern.len())),
                    },
                    None => (rest.get(..2).unwrap_or_default(), 2),
                };
                let character = u32::from_str_radix(digits, 16).ok().and_then(char::from_u32);
                let Some(character) = character.filter(|_| !digits.starts_with('+')) else {
                    return Err(invalid(after));
                };
                self.skip(length);
                format!("\\x{{{:x}}}", u32::from(character))
            }
            // A single digit would be a backreference, which Go does not support.
            '1'..='7' if !self.pattern[after..].starts_with(['0', '1', '2', '3', '4', '5', '6', '7']) => {
                return Err(invalid(after));
            }
            // A character in octal, with up to three digits.
            '0'..='7' => {
                let digits: String =
                    self.pattern[position..].chars().take(3).take_while(|digit| digit.is_digit(8)).collect();
                self.skip(digits.len() - 1);
                format!("\\x{{{:x}}}", u32::from_str_radix(&digits, 8).unwrap_or(0))
            }
            other if other.is_ascii() && !other.is_ascii_alphanumeric() => {
                regex_syntax::escape(&other.to_string())
            }
            _ => return Err(invalid(after)),
        }))
    }

    /// Translates the character class whose `[` is at `start`: its named classes such as `[:alpha:]`, its ranges and
    /// its single items.
    fn class(&mut self, start: usize) -> Result<(), String> {
        let missing = |pattern: &str| format!("missing closing ]: `{}`", &pattern[start..]);
        self.out.push('[');
        if self.characters.next_if(|(_, character)| *character == '^').is_some() {
            self.out.push('^');
        }

        let mut first = true;
        loop {
            let Some((position, character)) = self.characters.next() else {
                return Err(missing(self.pattern));
            };
            match character {
                // A `]` at the very start of a class is a literal.
                ']' if !first => break,
                '[' if self.pattern[position..].starts_with("[:") => {
                    let rest = &self.pattern[position..];
                    match rest[2..].find(":]").map(|length| length + 2) {
                        Some(length) => {
                            let name = &rest[..length + 2];
                            let bare = rest[2..length].strip_prefix('^').unwrap_or(&rest[2..length]);
                            if !ASCII_CLASSES.split(' ').any(|class| class == bare) {
                                return Err(format!("invalid character class range: `{name}`"));
                            }
                            self.out.push_str(name);
                            self.skip(length + 1);
                        }
                        None => self.out.push_str("\\["),
                    }
                }
                _ => {
                    // `low` is one character or a set such as `\d`. Only a character can start a range such as `a-z`.
                    let low = self.class_item(position, character)?;
                    let mut ahead = self.rest().chars();
                    let ranged = ahead.next() == Some('-') && !matches!(ahead.next(), Some(']') | None);
                    match low {
                        Item::One(low) if ranged => {
                            self.skip(1);
                            let Some((high_at, high)) = self.characters.next() else {
                                return Err(missing(self.pattern));
                            };
                            let high_item = self.class_item(high_at, high)?;
                            let end = self.characters.peek().map_or(self.pattern.len(), |(end, _)| *end);
                            let range =
                                format!("invalid character class range: `{}`", &self.pattern[position..end]);
                            let Item::One(high) = high_item else { return Err(range) };
                            if !in_order(&low, &high) {
                                return Err(range);
                            }
                            let _ = write!(self.out, "{low}-{high}");
                        }
                        Item::One(low) => self.out.push_str(&low),
                        Item::Set(set, false) => self.out.push_str(&set),
                        Item::Set(set, true) => {
                            let _ = write!(self.out, "[^{set}]");
                        }
                    }
                }
            }
            first = false;
        }

        self.out.push(']');
        self.end_atom();
        Ok(())
    }

    fn class_item(&mut self, position: usize, character: char) -> Result<Item, String> {
        match character {
            '\\' => {
                let Some((at, escaped)) = self.characters.next() else {
                    return Err("trailing backslash at end of expression: ``".to_owned());
                };
                self.class_escape(position, at, escaped)
            }
            // These characters are literal in Go's classes, but can be operators in the `regex` crate's.
            '[' | ']' | '&' | '~' | '-' | '^' => Ok(Item::One(format!("\\{character}"))),
            other => Ok(Item::One(other.to_string())),
        }
    }
}

/// Whether `low-high` is a valid range of a character class.
fn in_order(low: &str, high: &str) -> bool {
    let single = |text: &str| {
        let mut characters = text.chars();
        characters.next().filter(|_| characters.next().is_none())
    };
    match (single(low), single(high)) {
        (Some(low), Some(high)) => low <= high,
        // At least one bound is an escape, so the `regex` crate decides.
        _ => regex_syntax::parse(&format!("[{low}-{high}]")).is_ok(),
    }
}

/// A translated part of a character class.
enum Item {
    /// One character, as the `regex` crate spells it.
    One(String),
    /// The contents of a class, and whether it is negated.
    Set(String, bool),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        let cases = [
            (r"^\d+$", "12", true),
            (r"^\d+$", "\u{661}", false),
            (r"^[\w-]+$", "a-b_1", true),
            (r"^[^\s]$", "\u{a0}", true),
            (r"^[a&&b]+$", "a&b", true),
            (r"^[[]$", "[", true),
            (r"^[]a]+$", "]a", true),
            (r"\Qa.b\E", "a.b", true),
            (r"\Qa.b\E", "axb", false),
            (r"(?i)abc", "ABC", true),
            (r"^(?P<n>a)b$", "ab", true),
            (r"^a{,2}$", "a{,2}", true),
            (r"\bfoo\b", "a foo b", true),
            (r"^\pL+$", "\u{e9}", true),
            (r"^\pL{1,1000}$", "a\u{e9}\u{4e16}\u{20000}", true),
            (r"^\pL{1,1000}$", "a\u{d7}", false),
            (r"^(\p{Lu}\p{Ll}{0,62}\x{e9}){1,8}$", "\u{416}\u{436}\u{e9}", true),
            (r"^(\p{Lu}\p{Ll}{0,62}\x{e9}){1,8}$", "\u{416}\u{436}\u{e8}", false),
            (r"^.{0,1000}$", "\u{1f511}", true),
            (r"^\x41\101$", "AA", true),
            (r"^\_\ $", "_ ", true),
            (r"^[a-]$", "-", true),
        ];
        for (pattern, text, expected) in cases {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert_eq!(regex.is_match(text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn wrong_patterns_are_refused_with_gos_texts() {
        let cases = [
            ("(", "missing closing ): `(`"),
            (")", "unexpected ): `)`"),
            ("[a", "missing closing ]: `[a`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("a{2,1}", "invalid repeat count: `{2,1}`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            (r"\", "trailing backslash at end of expression: ``"),
            (r"\q", r"invalid escape sequence: `\q`"),
            (r"\8", r"invalid escape sequence: `\8`"),
            ("(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ];
        for (pattern, expected) in cases {
            let found = compile(pattern).expect_err(pattern);
            assert_eq!(found, format!("error parsing regexp: {expected}"), "{pattern}");
        }
        let large = compile("((a{100}){100}){100}").expect_err("too large");
        assert!(large.starts_with("error parsing regexp: "), "{large}");
    }
}
