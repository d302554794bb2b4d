//! The format string of `printf`: flags, widths and argument indexes.

use super::{Printer, Spec, mistake};
use crate::context::Context;
use crate::error::Fallible;
use crate::text::{runes, utf8};
use crate::value::Value;

/// Go's bound on a width or precision.
const MAX_WIDTH: usize = 1_000_000;

/// Implements the template function `printf`, as Go's `fmt.Sprintf`. A mistake in the format is an error.
pub(crate) fn printf<'a>(context: &Context<'a>, format: &[u8], arguments: &[Value<'a>]) -> Fallible<Vec<u8>> {
    let mut out = Vec::with_capacity(format.len() + 64);
    let printer = Printer { context, out: &mut out };
    Scanner { printer, rest: format, arguments, next: 0, reordered: false, bad_index: false }.run()?;
    Ok(out)
}

/// Reads a format string from left to right and prints its directives.
struct Scanner<'p, 'a> {
    printer: Printer<'p, 'a>,
    rest: &'p [u8],
    arguments: &'p [Value<'a>],
    /// The index of the argument that the next directive prints.
    next: usize,
    /// Whether any directive has used `[n]`, after which unused arguments are not reported.
    reordered: bool,
    /// Whether the current directive has an invalid or misplaced `[n]`.
    bad_index: bool,
}

impl<'a> Scanner<'_, 'a> {
    fn run(mut self) -> Fallible {
        while let Some(percent) = memchr::memchr(b'%', self.rest) {
            self.printer.context.append(self.printer.out, &self.rest[..percent])?;
            self.rest = &self.rest[percent + 1..];
            self.directive()?;
        }
        self.printer.out.extend_from_slice(self.rest);

        if !self.reordered && self.next < self.arguments.len() {
            return Err(mistake("there are more arguments than verbs"));
        }
        Ok(())
    }

    fn directive(&mut self) -> Fallible {
        self.bad_index = false;
        let mut spec = self.flags();
        self.width_and_precision(&mut spec)?;
        let (verb, raw) =
            runes(self.rest).next().ok_or_else(|| mistake("a % has no verb; write %% for a percent sign"))?;
        self.rest = &self.rest[raw.len()..];

        spec.verb = verb;
        spec.zero &= !spec.minus;
        if verb == 'v' {
            spec = Spec { go_syntax: spec.sharp, sharp: false, plus: false, ..spec };
        }

        if verb == '%' {
            self.printer.push("%");
        } else if self.bad_index {
            return Err(mistake("an argument index is invalid"));
        } else if let Some(value) = self.argument() {
            self.printer.value(value, spec, 0)?;
        } else {
            return Err(mistake("there are more verbs than arguments"));
        }
        Ok(())
    }

    fn flags(&mut self) -> Spec {
        let mut spec = Spec::default();
        loop {
            match self.rest.first() {
                Some(b'+') => spec.plus = true,
                Some(b'-') => spec.minus = true,
                Some(b'#') => spec.sharp = true,
                Some(b' ') => spec.space = true,
                Some(b'0') => spec.zero = true,
                _ => return spec,
            }
            self.rest = &self.rest[1..];
        }
    }

    /// Parses the width, the precision and any `[n]` between a directive's flags and its verb.
    fn width_and_precision(&mut self, spec: &mut Spec) -> Fallible {
        // This says whether the last thing that was read is an `[n]`, which only `*` or the verb may follow.
        let mut indexed = self.index()?;
        if self.accept(b'*') {
            indexed = false;
            let width = self.size_argument().ok_or_else(|| mistake("a width is invalid"))?;
            spec.minus |= width.is_negative();
            spec.width = width.unsigned_abs() as usize;
        } else if let Some(width) = self.number() {
            spec.width = width;
            self.bad_index |= indexed;
        }

        if 1 < self.rest.len() && self.accept(b'.') {
            self.bad_index |= indexed;
            indexed = self.index()?;
            if self.accept(b'*') {
                indexed = false;
                let precision = self.size_argument().and_then(|precision| precision.try_into().ok());
                spec.precision = Some(precision.ok_or_else(|| mistake("a precision is invalid"))?);
            } else {
                spec.precision = self.number().or(Some(0));
            }
        }

        if !indexed {
            self.index()?;
        }
        Ok(())
    }

    fn accept(&mut self, byte: u8) -> bool {
        self.rest.first() == Some(&byte) && self.rest.split_off_first().is_some()
    }

    fn argument(&mut self) -> Option<Value<'a>> {
        let value = *self.arguments.get(self.next)?;
        self.next += 1;
        Some(value)
    }

    /// Takes the next argument as the value of a `*` width or precision.
    fn size_argument(&mut self) -> Option<i64> {
        match self.argument()? {
            Value::Int(size, _) if size.unsigned_abs() <= MAX_WIDTH as u64 => Some(size),
            _ => None,
        }
    }

    /// Consumes a decimal number. As in Go, an excessive one discards the rest of the format.
    fn number(&mut self) -> Option<usize> {
        let mut number = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            if Some(MAX_WIDTH) < number {
                self.rest = &[];
                return None;
            }
            number = Some(number.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            self.rest = rest;
        }
        number
    }

    /// Consumes an explicit argument index of a `printf` directive, such as `[2]`, and returns whether it was well
    /// formed.
    fn index(&mut self) -> Fallible<bool> {
        if !self.accept(b'[') {
            return Ok(false);
        }
        self.reordered = true;
        let close = memchr::memchr(b']', self.rest);
        self.printer.context.scan(&self.rest[..close.unwrap_or(self.rest.len())])?;
        let index = close.and_then(|close| utf8(&self.rest[..close]).parse::<usize>().ok());
        self.rest = &self.rest[close.map_or(0, |close| close + 1)..];

        match index {
            Some(index) if (1..=self.arguments.len()).contains(&index) => self.next = index - 1,
            _ => self.bad_index = true,
        }
        Ok(index.is_some())
    }
}
