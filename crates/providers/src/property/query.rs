//! Queries such as `#(name=="x")`, and wildcards.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::scan::{self, Kind};
use super::{Budget, Limited, path, select};

#[derive(Default)]
pub(super) struct Query<'p> {
    path: &'p str,
    operator: &'static str,
    operand: Cow<'p, str>,
}

impl<'p> Query<'p> {
    /// Parses the query at the start of `text`, which is `#(` or `#[`. Also returns the text after the query.
    pub(super) fn parse(text: &'p str) -> Option<(Self, &'p str)> {
        let mut depth = 1;
        let mut comparison = None;
        let (end, _) = path::syntax(text).skip(2).find(|(at, byte)| {
            match byte {
                b'!' | b'=' | b'<' | b'>' | b'%' if depth == 1 => comparison = comparison.or(Some(*at)),
                b'(' | b'[' => depth += 1,
                b')' | b']' => depth -= 1,
                _ => {}
            }
            depth == 0
        })?;

        let (path, test) = text[2..end].split_at(comparison.unwrap_or(end) - 2);
        let operator = ["==", "!=", "!%", "<=", ">=", "=", "<", ">", "%", ""]
            .into_iter()
            .find(|operator| test.starts_with(operator))?;
        let operand = test[operator.len()..].trim_ascii();
        let operand = if matches!(operand.as_bytes(), [b'"', .., b'"']) {
            scan::display(operand)
        } else {
            operand.into()
        };
        Some((Self { path: path.trim_ascii(), operator, operand }, &text[end + 1..]))
    }

    pub(super) fn accepts(&self, budget: Budget<'_>, item: &str) -> Limited<bool> {
        budget.enter(self.operand.len())?;
        let value = match item {
            _ if scan::is_container(item) => &select::get(budget, item, self.path)?,
            _ if self.path.is_empty() => item,
            _ => return Ok(false),
        };
        let converted = match self.operand.strip_prefix('~') {
            None => return self.compare(budget, value, &self.operand),
            Some("*") => !value.is_empty(),
            Some("null") => matches!(scan::kind(value), Kind::Absent | Kind::Null),
            Some("true") => scan::truth(value) == Some(true),
            Some("false") => scan::truth(value) == Some(false),
            Some(_) => return Ok(false),
        };
        self.compare(budget, if converted { "true" } else { "false" }, "true")
    }

    fn compare(&self, budget: Budget<'_>, value: &str, operand: &str) -> Limited<bool> {
        let order = match (scan::kind(value), self.operator) {
            (Kind::Absent, _) => return Ok(false),
            (_, "") | (Kind::Bool(true), ">=") | (Kind::Bool(false), "<=") => return Ok(true),
            (Kind::String, "%" | "!%") => {
                return Ok(is_like(budget, &scan::display(value), operand)? == (self.operator == "%"));
            }
            (Kind::Null | Kind::Array | Kind::Object, _) | (Kind::Bool(_), ">=" | "<=") => return Ok(false),
            (Kind::String, _) => Some((*scan::display(value)).cmp(operand)),
            (Kind::Number, _) => scan::number(value).partial_cmp(&scan::number(operand)),
            (Kind::Bool(flag), _) => operand.parse().ok().map(|other: bool| flag.cmp(&other)),
        };
        Ok(match order {
            Some(Ordering::Less) => matches!(self.operator, "<" | "<=" | "!="),
            Some(Ordering::Equal) => matches!(self.operator, "=" | "==" | "<=" | ">="),
            Some(Ordering::Greater) => matches!(self.operator, ">" | ">=" | "!="),
            None => self.operator == "!=",
        })
    }
}

/// Whether `text` matches `pattern`, in which `*` matches any text, `?` any character, and `\` escapes the
/// next character.
pub(super) fn is_like(budget: Budget<'_>, text: &str, pattern: &str) -> Limited<bool> {
    let mut text = text.chars();
    let mut pattern = pattern.chars();
    let mut after_star = None;
    loop {
        budget.spend(4)?;
        let matched = match pattern.next() {
            Some('*') => {
                after_star = Some((text.clone(), pattern.clone()));
                true
            }
            Some('?') => text.next().is_some(),
            Some('\\') => pattern.next().is_some_and(|escaped| text.next() == Some(escaped)),
            Some(literal) => text.next() == Some(literal),
            None if text.as_str().is_empty() => return Ok(true),
            None => false,
        };
        if !matched {
            // The last star takes one more character.
            let Some(retry) = after_star.as_mut().and_then(|retry| retry.0.next().map(|_| retry.clone()))
            else {
                return Ok(false);
            };
            (text, pattern) = retry;
        }
    }
}
