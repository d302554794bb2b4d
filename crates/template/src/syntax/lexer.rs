//! Splits the source into text and the tokens of actions.

use crate::context::Context;
use crate::error::{Error, Phase};
use crate::text::{describe, quote, runes};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The delimiter that ends an action, `}}` by default.
    Close,
    Word,
    Field,
    Variable,
    Number,
    Char,
    Str,
    Punctuation,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    pub(super) text: &'a [u8],
    pub(super) start: usize,
    pub(super) after_space: bool,
}

impl Token<'_> {
    pub(super) fn is(&self, text: &str) -> bool {
        self.kind != Kind::Close && self.text == text.as_bytes()
    }

    pub(super) fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

/// A position in the source. The parser looks ahead by advancing a copy.
#[derive(Clone, Copy)]
pub(super) struct Lexer<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) offset: usize,
    parentheses: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(context: &'a Context<'a>) -> Self {
        Self { context, offset: 0, parentheses: 0 }
    }

    pub(super) fn error(&self, offset: usize, message: impl Into<String>) -> Error {
        Error::new(self.context, Phase::Parse, offset, message.into())
    }

    /// Consumes text and the left delimiter after it. Returns the text and the delimiter's offset, if any.
    pub(super) fn text(&mut self) -> (&'a [u8], Option<usize>) {
        let rest = self.rest();
        let left = self.context.engine.left.as_bytes();
        let Some(length) = memchr::memchr_iter(left[0], rest).find(|at| begins(&rest[*at..], left)) else {
            self.offset += rest.len();
            return (rest, None);
        };

        let open = self.offset + length;
        self.offset = open + left.len();
        let mut text = &rest[..length];
        if matches!(self.rest(), [b'-', space, ..] if is_space(*space)) {
            self.offset += 2;
            text = &text[..length - text.iter().rev().take_while(|byte| is_space(**byte)).count()];
        }
        (text, Some(open))
    }

    /// Consumes the current action if it is a comment, and returns whether it was.
    pub(super) fn comment(&mut self) -> Result<bool, Error> {
        let start = self.offset;
        let Some(rest) = self.rest().strip_prefix(b"/*") else { return Ok(false) };
        self.offset +=
            4 + memchr::memmem::find(rest, b"*/").ok_or_else(|| self.error(start, "unclosed comment"))?;
        self.close().map(|_| true).ok_or_else(|| self.error(start, "comment ends before closing delimiter"))
    }

    /// The next token inside an action.
    pub(super) fn token(&mut self) -> Result<Token<'a>, Error> {
        let mut after_space = false;
        loop {
            if let Some(start) = self.close() {
                if self.parentheses != 0 {
                    return Err(self.error(start, "unclosed left paren"));
                }
                return Ok(Token {
                    kind: Kind::Close,
                    text: self.context.engine.right.as_bytes(),
                    start,
                    after_space,
                });
            }
            if !self.rest().first().is_some_and(|byte| is_space(*byte)) {
                break;
            }
            self.offset += 1;
            after_space = true;
        }

        let start = self.offset;
        let kind = self.scan().map_err(|message| self.error(start, message))?;
        Ok(Token { kind, text: &self.context.source[start..self.offset], start, after_space })
    }

    fn rest(&self) -> &'a [u8] {
        &self.context.source[self.offset..]
    }

    /// Consumes a right delimiter and the space that it trims, and returns the delimiter's offset.
    fn close(&mut self) -> Option<usize> {
        let right = self.context.engine.right.as_bytes();
        let trims = match self.rest() {
            [space, b'-', rest @ ..] if is_space(*space) && begins(rest, right) => true,
            rest if begins(rest, right) => false,
            _ => return None,
        };
        let start = self.offset + if trims { 2 } else { 0 };
        self.offset = start + right.len();
        if trims {
            self.skip(is_space);
        }
        Some(start)
    }

    fn scan(&mut self) -> Result<Kind, String> {
        match self.rest() {
            [] => return Err("unclosed action".into()),
            [b'"', ..] => return self.quoted(Kind::Str, "unterminated quoted string"),
            [b'`', ..] => return self.quoted(Kind::Str, "unterminated raw quoted string"),
            [b'\'', ..] => return self.quoted(Kind::Char, "unterminated character constant"),
            [b'.', b'0'..=b'9', ..] | [b'+' | b'-' | b'0'..=b'9', ..] => return self.number(),
            [b'.', ..] => return self.word(1, Kind::Field),
            [b'$', ..] => return self.word(1, Kind::Variable),
            [b':', b'=', ..] => self.offset += 1,
            [b':', ..] => return Err("expected :=".into()),
            [b'(', ..] => self.parentheses += 1,
            [b')', ..] => {
                self.parentheses = self.parentheses.checked_sub(1).ok_or("unexpected right paren")?
            }
            _ if is_word(self.rune()) => return self.word(0, Kind::Word),
            [b'!'..=b'~', ..] => {}
            _ => return Err(format!("unrecognized character in action: {}", describe(self.rune()))),
        }
        self.offset += 1;
        Ok(Kind::Punctuation)
    }

    /// Returns the next rune without consuming it, or a space at the end of the source.
    fn rune(&self) -> char {
        runes(self.rest()).next().map_or(' ', |(rune, _)| rune)
    }

    fn skip(&mut self, wanted: impl Fn(u8) -> bool) {
        self.offset += self.rest().iter().take_while(|byte| wanted(**byte)).count();
    }

    fn accept(&mut self, any_of: &[u8]) -> bool {
        let found = self.rest().first().is_some_and(|byte| any_of.contains(byte));
        self.offset += usize::from(found);
        found
    }

    fn word(&mut self, prefix: usize, kind: Kind) -> Result<Kind, String> {
        self.offset += prefix;
        loop {
            self.skip(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            match self.rune() {
                ' ' | '\t' | '\r' | '\n' | '.' | ',' | '|' | ':' | '(' | ')' => return Ok(kind),
                rune if is_word(rune) => self.offset += rune.len_utf8(),
                _ if begins(self.rest(), self.context.engine.right.as_bytes()) => return Ok(kind),
                rune => return Err(format!("bad character {}", describe(rune))),
            }
        }
    }

    fn quoted(&mut self, kind: Kind, unterminated: &str) -> Result<Kind, String> {
        let rest = self.rest();
        let raw = rest[0] == b'`';
        let mut escaped = false;
        for (at, byte) in rest.iter().enumerate().skip(1).take_while(|(_, byte)| raw || **byte != b'\n') {
            if *byte == rest[0] && !escaped {
                self.offset += at + 1;
                return Ok(kind);
            }
            escaped = !raw && !escaped && *byte == b'\\';
        }
        Err(unterminated.into())
    }

    fn number(&mut self) -> Result<Kind, String> {
        let start = self.offset;
        self.accept(b"+-");
        let (radix, exponent): (u32, &[u8]) = match self.accept(b"0") {
            true if self.accept(b"xX") => (16, b"pP"),
            true if self.accept(b"oO") => (8, b""),
            true if self.accept(b"bB") => (2, b""),
            _ => (10, b"eE"),
        };
        let digits = |radix| move |byte| byte == b'_' || char::from(byte).is_digit(radix);
        self.skip(digits(radix));
        if self.accept(b".") {
            self.skip(digits(radix));
        }
        if self.accept(exponent) {
            self.accept(b"+-");
            self.skip(digits(10));
        }

        let next = self.rune();
        if is_word(next) || matches!(next, '+' | '-') {
            let text = &self.context.source[start..self.offset + next.len_utf8()];
            return Err(format!("bad number syntax: {}", quote(text)));
        }
        Ok(Kind::Number)
    }
}

/// `starts_with` without a call to `memcmp`, for delimiters of a few bytes.
fn begins(text: &[u8], prefix: &[u8]) -> bool {
    prefix.len() <= text.len() && text.iter().zip(prefix).all(|(a, b)| a == b)
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn is_word(rune: char) -> bool {
    rune == '_' || rune.is_alphanumeric()
}
