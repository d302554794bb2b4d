//! Searching and replacing with the semantics of Go's `regexp` package.

use std::borrow::Cow;
use std::ops::Range;

use coffer_types::codec::text::lossy;

use super::Regex;

/// The longest result of a replacement, which can be quadratic in its inputs.
const REPLACED_LIMIT: usize = 16 << 20;

/// A compiled pattern in Go's dialect, with its group names.
#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    names: Vec<String>,
    size: usize,
}

impl Pattern {
    /// Compiles a pattern. The error is Go's message, which quotes the pattern.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let translated = super::translate(pattern)?;
        let (regex, size) = super::build(pattern, &translated.out);
        Ok(Self { regex: regex?, names: translated.names.into_iter().map(str::to_owned).collect(), size })
    }

    /// An upper bound of the compiled size, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Whether the pattern matches anywhere in `text`, as Go's `MatchString` decides.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// Returns the byte ranges of up to `most` matches. Each invalid byte matches as U+FFFD.
    pub fn find_all(&self, text: &[u8], most: usize) -> Vec<Range<usize>> {
        let subject = Subject::new(text);
        let searchable = self.regex.searchable(&subject.text);
        let found = self.regex.engine().find_iter(&*searchable);
        found.take(most).map(|found| subject.original(found.range())).collect()
    }

    /// Go's `ReplaceAllString`: expands `$1`, `$name`, `${name}` and `$$`. `None` above 16 MiB.
    pub fn replace_all(&self, text: &str, replacement: &str) -> Option<String> {
        String::from_utf8(self.replace_all_bytes(text.as_bytes(), replacement.as_bytes())?).ok()
    }

    /// Replaces every match in bytes that need not be UTF-8, and expands `$1` and `$name` in `replacement`. Returns
    /// `None` if the result exceeds 16 MiB.
    pub fn replace_all_bytes(&self, text: &[u8], replacement: &[u8]) -> Option<Vec<u8>> {
        let subject = Subject::new(text);
        let mut out = Vec::with_capacity(text.len());
        let mut copied = 0;
        // References count towards the limit even when they expand to nothing.
        let mut scanned = 0;
        for captures in self.regex.engine().captures_iter(&*self.regex.searchable(&subject.text)) {
            let group = |index: usize| captures.get_group(index).map(|found| subject.original(found.range()));
            let whole = group(0)?;
            out.extend_from_slice(&text[copied..whole.start]);
            copied = whole.end;
            self.expand(&mut out, replacement, &|index| group(index).map(|range| &text[range]));
            scanned += replacement.len();
            if REPLACED_LIMIT < out.len().max(scanned) {
                return None;
            }
        }
        out.extend_from_slice(&text[copied..]);
        Some(out)
    }

    fn expand<'t>(&self, out: &mut Vec<u8>, mut rest: &[u8], group: &dyn Fn(usize) -> Option<&'t [u8]>) {
        while let Some(dollar) = rest.iter().position(|byte| *byte == b'$')
            && out.len() <= REPLACED_LIMIT
        {
            out.extend_from_slice(&rest[..dollar]);
            rest = &rest[dollar + 1..];
            let Some((name, length)) = reference(rest) else {
                out.push(b'$');
                rest = rest.strip_prefix(b"$").unwrap_or(rest);
                continue;
            };
            rest = &rest[length..];
            let found = match name.parse() {
                Ok(index) if name == "0" || (!name.starts_with('0') && name.len() < 10) => group(index),
                _ => {
                    (1..).zip(&self.names).filter(|(_, own)| *own == name).find_map(|(index, _)| group(index))
                }
            };
            out.extend_from_slice(found.unwrap_or_default());
        }
        out.extend_from_slice(rest);
    }
}

/// Parses the group name after a dollar sign, and also returns its length including any braces.
fn reference(rest: &[u8]) -> Option<(&str, usize)> {
    let text = rest.split(|byte| *byte == b'$').next()?.utf8_chunks().next()?.valid();
    let inner = text.strip_prefix('{').unwrap_or(text);
    let name =
        inner.split(|c: char| !c.is_alphanumeric() && c != '_').next().filter(|name| !name.is_empty())?;
    if text.starts_with('{') {
        return inner[name.len()..].starts_with('}').then_some((name, name.len() + 2));
    }
    Some((name, name.len()))
}

/// The bytes to search, converted to valid UTF-8.
struct Subject<'t> {
    text: Cow<'t, str>,
    /// The offsets in `text` at which a three-byte U+FFFD replaces one invalid byte.
    replaced: Vec<usize>,
}

impl<'t> Subject<'t> {
    fn new(bytes: &'t [u8]) -> Self {
        let mut replaced = Vec::new();
        if let Ok(text) = std::str::from_utf8(bytes) {
            return Self { text: text.into(), replaced };
        }
        let mut offset = 0;
        for chunk in bytes.utf8_chunks() {
            offset += chunk.valid().len();
            for _ in chunk.invalid() {
                replaced.push(offset);
                offset += 3;
            }
        }
        Self { text: lossy(bytes).into(), replaced }
    }

    /// Maps a range of `text` back to the original bytes.
    fn original(&self, range: Range<usize>) -> Range<usize> {
        let back = |offset: usize| offset - 2 * self.replaced.partition_point(|start| *start < offset);
        back(range.start)..back(range.end)
    }
}
