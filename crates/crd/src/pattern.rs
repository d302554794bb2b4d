//! The `pattern` expressions of a schema, in Go's syntax. Each distinct one is compiled at most once.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use coffer_lang::regex::{Regex, compile};

/// The regular expression of a schema's `pattern`, which is compiled when it is first used.
///
/// The SecretStore CRD has about 1,800 patterns, but only a few distinct ones, and most are never used.
#[derive(Debug)]
pub(crate) struct Pattern {
    text: String,
    compiled: OnceLock<Result<Regex, String>>,
}

impl Pattern {
    /// The expression as it was written.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the compiled expression, or the compiler's error.
    pub(crate) fn regex(&self) -> Result<&Regex, &str> {
        self.compiled.get_or_init(|| compile(&self.text)).as_ref().map_err(String::as_str)
    }
}

/// Interns patterns, so that equal expressions share one [`Pattern`].
#[derive(Debug, Default)]
pub(crate) struct Patterns(HashMap<String, Arc<Pattern>>);

impl Patterns {
    pub(crate) fn intern(&mut self, text: &str) -> Arc<Pattern> {
        let make = || Arc::new(Pattern { text: text.to_owned(), compiled: OnceLock::new() });
        Arc::clone(self.0.entry(text.to_owned()).or_insert_with(make))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_what_they_mean_in_go() {
        let check = |pattern: &str, text: &str, expected: bool| {
            let pattern = Patterns::default().intern(pattern);
            assert_eq!(
                pattern.regex().expect("compiles").is_match(text),
                expected,
                "{} {text}",
                pattern.text()
            );
        };
        check("^[-._a-zA-Z0-9]+$", "a.b-c_D", true);
        check("^[-._a-zA-Z0-9]+$", "a b", false);
        check(r"^\d+$", "12", true);
        check(r"^\d+$", "\u{661}", false);
        check(r"^[\w.]+$", "a_1.b", true);
        check(r"^\w$", "\u{e9}", false);
        check(r"^[^\s]+$", "a\u{a0}b", true);
        check(r"^[\W]$", "-", true);
        check("^[[a]+$", "[a", true);
        check("^[[:alpha:]]+$", "abc", true);
        check("^[a&&b]+$", "&", true);
        check("^[]a]+$", "]a", true);
        check("^[a-c--]+$", "-", true);
        check(r"\bfoo\b", "a foo b", true);
        check("a", "bab", true);
    }

    #[test]
    fn invalid_expressions_are_reported_when_they_are_used() {
        assert!(Patterns::default().intern("(").regex().is_err());
        assert!(Patterns::default().intern("(?=a)").regex().is_err());
        assert!(Patterns::default().intern("a{1000}{1000}{10}").regex().is_err());
    }

    #[test]
    fn equal_texts_share_one_pattern() {
        let mut patterns = Patterns::default();
        assert!(Arc::ptr_eq(&patterns.intern("a"), &patterns.intern("a")));
    }
}
