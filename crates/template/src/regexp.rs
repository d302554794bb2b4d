//! Regular expressions in Go's dialect that pay for their work before they do it.

use std::ops::Range;

use coffer_lang::regex::Pattern;

use crate::meter::{Limit, Meter};

/// The size of the smallest compiled pattern, to which prices are relative.
const SMALL: usize = 16 << 10;
/// Bytes of syntax tree for one byte of source.
const SYNTAX_GROWTH: usize = 1024;
/// The prices of a Unicode class, and of folding the case of any class, which may span all of Unicode.
const UNICODE_STEPS: usize = 500;
const FOLDING_STEPS: usize = 5000;
/// Below this length of a subject, a small pattern need not count its matches.
const SHORT: usize = 512;
/// The most that a replacement builds before it fails.
const REPLACED: usize = 32 << 20;

/// A compiled pattern. A clone has its own cache of search states, which can grow to megabytes.
#[derive(Clone)]
pub struct Regexp {
    pattern: Pattern,
    groups: usize,
}

impl Regexp {
    /// Compiles `source`. The error is Go's message, which quotes the pattern, or names a limit.
    pub fn new(meter: &Meter, source: &str) -> Result<Self, String> {
        let count = |signs: &[&str]| signs.iter().map(|sign| source.matches(sign).count()).sum::<usize>();
        let flags = |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
        let folds = source.split("(?").skip(1).any(flags);
        let folded = if folds { count(&["[", r"\p", r"\P", r"\D", r"\S", r"\W"]) } else { 0 };
        meter.fits(source.len().saturating_mul(SYNTAX_GROWTH))?;
        meter.spend(4 * source.len() + UNICODE_STEPS * count(&[r"\p", r"\P"]) + FOLDING_STEPS * folded)?;
        let pattern = Pattern::new(source)?;
        meter.spend(pattern.size() / 32)?;
        Ok(Self { pattern, groups: count(&["("]) })
    }

    /// An upper bound of the compiled size, in bytes.
    pub fn size(&self) -> usize {
        self.pattern.size()
    }

    /// The pattern itself, for subjects of a known small size.
    pub fn into_pattern(self) -> Pattern {
        self.pattern
    }

    /// Go's `MatchString`.
    pub fn is_match(&self, meter: &Meter, text: &str) -> Result<bool, Limit> {
        self.search(meter, text.as_bytes())?;
        Ok(self.pattern.is_match(text))
    }

    /// Go's `ReplaceAll`. `None` if the result is longer than 16 MiB.
    pub fn replace_all(&self, meter: &Meter, text: &[u8], with: &[u8]) -> Result<Option<Vec<u8>>, Limit> {
        let matches = match self.weight().saturating_mul(text.len()) {
            ..SHORT => text.len() + 1,
            _ => self.find_all(meter, text, usize::MAX)?.len(),
        };
        self.search(meter, text)?;
        let references = memchr::memchr_iter(b'$', with).count();
        let most =
            matches.saturating_mul(with.len()).saturating_add(text.len().saturating_mul(references + 1));
        meter.fits(most.min(REPLACED))?;
        meter.copy(most.min(REPLACED))?;
        Ok(self.pattern.replace_all_bytes(text, with))
    }

    /// The first `most` matches.
    pub(crate) fn find_all(
        &self,
        meter: &Meter,
        text: &[u8],
        most: usize,
    ) -> Result<Vec<Range<usize>>, Limit> {
        self.search(meter, text)?;
        // Each search can read to the end of the subject, so finding all matches can be quadratic.
        let price = 2 + self.weight() * text.len() / SHORT;
        let found = self.pattern.find_all(text, most.min(meter.steps_left() / price + 1));
        meter.spend(price * found.len())?;
        Ok(found)
    }

    /// Pays for one search. The slowest engine keeps the position of every group for every state.
    fn search(&self, meter: &Meter, text: &[u8]) -> Result<(), Limit> {
        meter.fits(self.size() / 2 * self.groups)?;
        meter.spend(32 + self.weight() * text.len() / 2)
    }

    /// Large patterns pay more than their share, because they are the ones that need the slowest engine.
    fn weight(&self) -> usize {
        if self.size() <= SMALL { 1 } else { 4 * self.size() / SMALL }
    }
}
