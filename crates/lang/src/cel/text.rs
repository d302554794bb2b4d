//! The contents of string and bytes values, which are borrowed from the object or program where possible.

use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// The content of a CEL string, which is borrowed or reference-counted.
#[derive(Clone)]
pub enum Text<'v> {
    /// A string borrowed from an input object, from the program's constants or from a variable.
    Borrowed(&'v str),
    /// A string that the evaluation created.
    Shared(Arc<str>),
}

impl<'v> Text<'v> {
    /// The part at the byte range `range`, without a copy where the whole is borrowed.
    ///
    /// # Panics
    /// When the range is not at characters' boundaries.
    pub fn slice(&self, range: Range<usize>) -> Text<'v> {
        match self {
            Self::Borrowed(text) => Self::Borrowed(&text[range]),
            Self::Shared(text) if range.start == 0 && range.end == text.len() => self.clone(),
            Self::Shared(text) => Self::Shared(Arc::from(&text[range])),
        }
    }

    /// How many characters (not bytes) the text has: what `size()` returns.
    pub fn characters(&self) -> usize {
        characters(self)
    }
}

/// How many characters `text` has.
pub(crate) fn characters(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.chars().count() }
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

/// Prints only the length, because any string may be secret.
impl fmt::Debug for Text<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "string of {} bytes", self.len())
    }
}

/// The content of a CEL `bytes` value, which is borrowed or reference-counted.
#[derive(Clone)]
pub enum Blob<'v> {
    /// Bytes borrowed from an input object, from the program's constants or from a variable.
    Borrowed(&'v [u8]),
    /// Bytes that the evaluation created.
    Shared(Arc<[u8]>),
}

impl Deref for Blob<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// Prints only the length, because any bytes may be secret.
impl fmt::Debug for Blob<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.len())
    }
}
