//! Regular expressions in Go's dialect, which charge a meter for their work before they do it.

use std::ops::Range;

use coffer_lang::regex::Pattern;

use crate::meter::{Limit, Meter};

/// The size in bytes of the smallest compiled pattern. The cost of a search is relative to it.
const SMALL_PATTERN_BYTES: usize = 16 << 10;
/// The estimated bytes of syntax tree for each byte of a pattern's source.
const SYNTAX_GROWTH: usize = 1024;
/// The cost of compiling one Unicode class, such as `\pL`, in steps of a render's limit on computation.
const UNICODE_STEPS: usize = 500;
/// The cost of case-folding one character class, which may span all of Unicode.
const FOLDING_STEPS: usize = 5000;
/// The length of text below which a replacement with a small pattern estimates its number of matches, instead of
/// searching for them first.
const SHORT_SUBJECT_BYTES: usize = 512;
/// The most bytes that a replacement builds before it fails.
const MAX_REPLACED_BYTES: usize = 32 << 20;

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
        let ignores_case =
            |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
        let folds_case = source.split("(?").skip(1).any(ignores_case);
        let folded_classes = if folds_case { count(&["[", r"\p", r"\P", r"\D", r"\S", r"\W"]) } else { 0 };

        meter.fits(source.len().saturating_mul(SYNTAX_GROWTH))?;
        meter.spend(
            4 * source.len() + UNICODE_STEPS * count(&[r"\p", r"\P"]) + FOLDING_STEPS * folded_classes,
        )?;
        let pattern = Pattern::new(source)?;
        meter.spend(pattern.size() / 32)?;
        Ok(Self { pattern, groups: count(&["("]) })
    }

    /// An upper bound of the compiled size, in bytes.
    pub fn size(&self) -> usize {
        self.pattern.size()
    }

    /// Returns the pattern without the accounting of its work, for searching text that is known to be small.
    pub fn into_pattern(self) -> Pattern {
        self.pattern
    }

    /// Whether the pattern matches anywhere in `text`. The search is charged to `meter`.
    pub fn is_match(&self, meter: &Meter, text: &str) -> Result<bool, Limit> {
        self.charge_search(meter, text.as_bytes())?;
        Ok(self.pattern.is_match(text))
    }

    /// Replaces every match in `text` as Go's `ReplaceAll` does, and charges the work to `meter`. Returns `None` if the
    /// result is longer than 16 MiB.
    pub fn replace_all(&self, meter: &Meter, text: &[u8], with: &[u8]) -> Result<Option<Vec<u8>>, Limit> {
        let matches = match self.weight().saturating_mul(text.len()) {
            ..SHORT_SUBJECT_BYTES => text.len() + 1,
            _ => self.find_all(meter, text, usize::MAX)?.len(),
        };

        self.charge_search(meter, text)?;
        let references = memchr::memchr_iter(b'$', with).count();
        let max_len =
            matches.saturating_mul(with.len()).saturating_add(text.len().saturating_mul(references + 1));
        meter.fits(max_len.min(MAX_REPLACED_BYTES))?;
        meter.copy(max_len.min(MAX_REPLACED_BYTES))?;
        Ok(self.pattern.replace_all_bytes(text, with))
    }

    /// Returns the positions of up to `most` matches.
    pub(crate) fn find_all(
        &self,
        meter: &Meter,
        text: &[u8],
        most: usize,
    ) -> Result<Vec<Range<usize>>, Limit> {
        self.charge_search(meter, text)?;
        // Each search can read to the end of the subject, so finding all matches can be quadratic.
        let cost_per_match = 2 + self.weight() * text.len() / SHORT_SUBJECT_BYTES;
        let found = self.pattern.find_all(text, most.min(meter.steps_left() / cost_per_match + 1));
        meter.spend(cost_per_match * found.len())?;
        Ok(found)
    }

    /// Charges one search of `text`. The slowest engine stores the position of every group for every state.
    fn charge_search(&self, meter: &Meter, text: &[u8]) -> Result<(), Limit> {
        meter.fits(self.size() / 2 * self.groups)?;
        meter.spend(32 + self.weight() * text.len() / 2)
    }

    /// Returns the cost factor of this pattern. Large ones cost extra, because they need the slowest engine.
    fn weight(&self) -> usize {
        if self.size() <= SMALL_PATTERN_BYTES { 1 } else { 4 * self.size() / SMALL_PATTERN_BYTES }
    }
}
