//! The fields in which two versions of a file differ, whatever its format. Pure.

use std::collections::BTreeSet;

/// What ends a field even if that has punctuation.
const STRONG: &[u8] = b" \t\r\n\"'<>";
/// What can end a field or be a part of a password.
const WEAK: &[u8] = b"=:,;@&";

fn split<'a>(text: &'a [u8], separators: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    text.split(|byte| separators.contains(byte)).filter(|field| !field.is_empty())
}

/// What follows the first separator of each word, and the pieces of the word.
fn fields(text: &[u8]) -> BTreeSet<&[u8]> {
    let assigned = split(text, STRONG).filter_map(|word| word.splitn(2, |byte| WEAK.contains(byte)).last());
    assigned.chain(split(text, STRONG).flat_map(|word| split(word, WEAK))).collect()
}

/// The fields of `old` that no `current` text has. None if no such text resembles it, or if it is a PEM file.
pub(super) fn replaced<'a>(old: &'a [u8], current: &[&[u8]]) -> Vec<&'a [u8]> {
    let (before, after) = (fields(old), BTreeSet::from_iter(current.iter().flat_map(|text| fields(text))));
    let is_related = !old.ends_with(b"-----") && before.iter().any(|field| after.contains(field));
    before.into_iter().filter(|field| is_related && !after.contains(field)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changed_fields_of_a_related_text_are_returned() {
        for (old, new, expected) in [
            ("HOST=db\nDB_PW=one\nDEBUG=no", "HOST=db\nDB_PW=two\nDEBUG=no", &["one"][..]),
            ("\"a\" \"one\"\n\"b\" \"same\"", "\"a\" \"two\"\n\"b\" \"same\"", &["one"]),
            ("PW=o;ne", "PW=two", &["ne", "o", "o;ne"]),
            ("PW=one", "two", &[]),
            ("-----BEGIN X-----\none\n-----END X-----", "-----BEGIN X-----\ntwo\n-----END X-----", &[]),
        ] {
            let expected = Vec::from_iter(expected.iter().map(|it| it.as_bytes()));
            assert_eq!(replaced(old.as_bytes(), &[new.as_bytes()]), expected, "{old}");
        }
    }
}
