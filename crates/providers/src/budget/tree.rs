//! What decoding a JSON document costs, which its length does not show. Pure.

use coffer_template::{Limit, Meter};

/// The estimated memory of a decoded JSON object, and of each member or item, in bytes.
const OBJECT: usize = 640;
const VALUE: usize = 64;
/// How deeply a JSON document may nest before its depth adds to its estimated cost. Encoding a document as Go does
/// reads each byte once for each level around it.
const FREE_LEVELS: usize = 16;

/// Counts the work and memory of reading `document`, and of decoding it if it is JSON, against the limits in `meter`.
pub fn pay_for_decoding(meter: &Meter, document: &[u8]) -> Result<(), Limit> {
    meter.copy(document.len())?;
    let tree = tree_size(document);
    meter.fits(tree)?;
    meter.copy(tree)
}

/// The estimated bytes that a decoded object or list needs besides its strings. Zero for any other document.
pub(super) fn tree_size(document: &[u8]) -> usize {
    if !matches!(document.trim_ascii_start(), [b'{' | b'[', ..]) {
        return 0;
    }

    let mut size = 0;
    let mut depth = 0_usize;
    let mut rest = document;
    while let [byte, after @ ..] = rest {
        let skipped = if *byte == b'"' { string_length(after) } else { 0 };
        rest = &after[skipped..];
        size += (1 + skipped) * depth.saturating_sub(FREE_LEVELS);
        match byte {
            b'{' | b'[' => {
                depth += 1;
                size += if *byte == b'{' { OBJECT } else { VALUE };
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => size += VALUE,
            _ => {}
        }
    }
    size
}

/// Returns the length of `text` up to and including the quote that ends a string, or its whole length if there is
/// none.
fn string_length(text: &[u8]) -> usize {
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_structure_of_a_document_counts() {
        let deep = "[".repeat(FREE_LEVELS + 1) + "\"abc\"";
        let cases = [
            ("plain, {text}", 0),
            (r#" {"a": "{[,\"{", "b": [1, 2]}"#, OBJECT + 3 * VALUE),
            (r#"["unterminated\"#, VALUE),
            (&deep, (FREE_LEVELS + 1) * VALUE + 5),
        ];
        for (document, expected) in cases {
            assert_eq!(tree_size(document.as_bytes()), expected, "{document}");
        }
    }
}
