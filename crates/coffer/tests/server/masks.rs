//! Masks the parts of an output that differ from run to run.

use regex::Regex;

/// Patterns, and what is written in their place.
pub(crate) struct Masks(Vec<(Regex, &'static str)>);

impl Masks {
    /// Masks for UIDs, times and loopback addresses, followed by the patterns and replacements in `more`.
    pub(crate) fn new(more: &[(&str, &'static str)]) -> Self {
        let common = [
            (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "UID"),
            (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", "TIME"),
            (r"127\.0\.0\.1:\d+", "SERVER"),
        ];
        let all = common.iter().chain(more);
        Self(
            all.map(|(pattern, replacement)| (Regex::new(pattern).expect("a pattern"), *replacement))
                .collect(),
        )
    }

    /// Replaces every match of each pattern in `text`.
    pub(crate) fn apply(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (pattern, replacement)| {
            pattern.replace_all(&text, *replacement).into_owned()
        })
    }
}
