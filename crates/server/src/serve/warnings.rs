//! Builds the `Warning` headers of a response, without duplicates and with a bounded total length.

use std::collections::BTreeSet;

use http::HeaderValue;

/// The limit on the characters of all warnings of one response. Above it, each is truncated to
/// [`TRUNCATED_CHARACTERS`].
const MAX_TOTAL_CHARACTERS: usize = 4096;

/// The number of characters to which each warning is truncated when together they are too long.
const TRUNCATED_CHARACTERS: usize = 256;

/// Builds the `Warning` headers of a response, in order and without duplicates.
///
/// As upstream, all warnings are truncated if together they exceed the limit. Those after the first that exceeded it
/// are sent only while the total is below the limit.
pub(super) fn headers(warnings: Vec<String>) -> Vec<HeaderValue> {
    let mut seen = BTreeSet::new();
    let distinct: Vec<&str> =
        warnings.iter().map(String::as_str).filter(|text| !text.is_empty() && seen.insert(*text)).collect();

    let mut total = 0;
    let first_over_limit = distinct.iter().position(|text| {
        total += if header(text).is_some() { text.chars().count() } else { 0 };
        total > MAX_TOTAL_CHARACTERS
    });
    let Some(first_over_limit) = first_over_limit else {
        return distinct.into_iter().filter_map(header).collect();
    };

    let mut headers = Vec::new();
    let mut written = 0;
    for (index, text) in distinct.into_iter().enumerate() {
        if index > first_over_limit && written >= MAX_TOTAL_CHARACTERS {
            break;
        }
        let cut = text.char_indices().nth(TRUNCATED_CHARACTERS).map_or(text, |(end, _)| &text[..end]);
        if let Some(header) = header(cut) {
            written += cut.chars().count();
            headers.push(header);
        }
    }
    headers
}

/// Formats a warning as `299 - "text"`. Returns `None` if it has control characters.
fn header(text: &str) -> Option<HeaderValue> {
    if text.chars().any(char::is_control) {
        return None;
    }
    let mut quoted = String::with_capacity(text.len() + 10);
    quoted.push_str("299 - \"");
    for character in text.chars() {
        if matches!(character, '"' | '\\') {
            quoted.push('\\');
        }
        quoted.push(character);
    }
    quoted.push('"');
    HeaderValue::from_bytes(quoted.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(warnings: &[&str]) -> Vec<String> {
        let headers = headers(warnings.iter().map(|text| (*text).to_owned()).collect());
        headers.iter().map(|header| String::from_utf8_lossy(header.as_bytes()).into_owned()).collect()
    }

    #[test]
    fn warnings_are_quoted_and_each_is_sent_once() {
        assert_eq!(
            texts(&["unknown field \"a\"", "", "b\\", "b\\"]),
            ["299 - \"unknown field \\\"a\\\"\"", "299 - \"b\\\\\""]
        );
        assert_eq!(texts(&["größer"]), ["299 - \"größer\""]);
        assert_eq!(texts(&["two\nlines", "a"]), ["299 - \"a\""]);
    }

    /// Upstream's Test_recorder_AddWarning: cut when all together are too long.
    #[test]
    fn warnings_are_cut_when_they_are_too_long_together() {
        let sizes = |warnings: &[&str]| -> Vec<usize> {
            texts(warnings).iter().map(|text| text.chars().count() - "299 - \"\"".len()).collect()
        };
        let long = "x".repeat(MAX_TOTAL_CHARACTERS);
        assert_eq!(sizes(&[&long]), [MAX_TOTAL_CHARACTERS]);
        assert_eq!(sizes(&[&long, "y"]), [TRUNCATED_CHARACTERS, 1]);
        assert_eq!(sizes(&[&format!("{long}x"), "y"]), [TRUNCATED_CHARACTERS, 1]);
        let many: Vec<String> = (0..40).map(|number| format!("{number:03}{}", "x".repeat(1000))).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        // The fifth exceeds the limit. All five are truncated, and more follow until the limit is reached.
        assert_eq!(sizes(&many), vec![TRUNCATED_CHARACTERS; MAX_TOTAL_CHARACTERS / TRUNCATED_CHARACTERS]);
    }
}
