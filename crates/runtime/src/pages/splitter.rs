//! Cuts the items out of a list while its JSON arrives, because one page of Secrets can have 700 MB. Pure.
//!
//! It only follows strings and brackets. The caller decodes each item and the rest, which checks them.

use std::io::BufRead as _;

use coffer_types::SecretBytes;

/// The brackets that are open where an item of a Kubernetes list begins, as in `{"items": [`.
const ITEMS: &[u8] = b"{[";

#[derive(Default)]
pub(super) struct Splitter {
    /// The list's JSON that has arrived so far. A `0` replaces each item that has been returned.
    text: Vec<u8>,
    /// Where the last item starts in `text`.
    start: usize,
    open: Vec<u8>,
    is_in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// Consumes the next bytes of a list's JSON, and returns an item as soon as one is complete. The rest stays in
    /// `input`.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Option<SecretBytes> {
        let mut at = 0;
        let mut is_complete = false;
        while at < input.len() && !is_complete {
            match input[at] {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {
                    let text = before_quote(&input[at..]);
                    self.is_escaped = text.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
                    at += text.len();
                    continue;
                }
                bracket @ (b'{' | b'[') => {
                    if self.open == ITEMS {
                        self.start = self.text.len() + at;
                    }
                    self.open.push(bracket);
                }
                b'}' | b']' => is_complete = self.open.pop().is_some() && self.open == ITEMS,
                _ => {}
            }
            at += 1;
        }

        self.text.extend_from_slice(&input[..at]);
        *input = &input[at..];
        is_complete.then(|| {
            let item = self.text.split_off(self.start);
            self.text.push(b'0');
            item.into()
        })
    }

    /// Returns the list's JSON with a `0` in place of each item, from which the caller reads the list's metadata.
    pub(super) fn finish(self) -> SecretBytes {
        self.text.into()
    }
}

/// Returns `input` up to its first `"`, or all of it. It uses `skip_until`, which searches a word at a time.
fn before_quote(input: &[u8]) -> &[u8] {
    let text = &input[..{ input }.skip_until(b'"').unwrap_or(input.len())];
    text.strip_suffix(b"\"").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_do_not_depend_on_the_chunks() {
        let items = [r#"{"a":"}]\"\\","b":[{"c":[]}]}"#, "{}", r#"{"\\\"{":"é"}"#];
        let list = |items: &str| format!(r#"{{"kind":"[{{","items":[{items}],"metadata":{{"a":[{{}}]}}}}"#);
        let whole = list(&items.join(", "));
        for size in 1..=whole.len() {
            let mut splitter = Splitter::default();
            let mut found = Vec::new();
            for mut chunk in whole.as_bytes().chunks(size) {
                found.extend(std::iter::from_fn(|| splitter.next(&mut chunk)).map(|it| it.expose().to_vec()));
            }
            assert_eq!(found, items.map(str::as_bytes), "{size}");
            assert_eq!(splitter.finish().expose(), list("0, 0, 0").as_bytes());
        }
    }
}
