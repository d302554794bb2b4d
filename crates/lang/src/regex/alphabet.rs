//! Shrinks the Unicode classes of a pattern.
//!
//! The engine matches bytes, so each copy of a class such as `\pL` takes thousands of states, where Go needs one. But a
//! pattern tells few sets of characters apart. Each set gets one representative for each length in UTF-8, and both the
//! pattern and the searched text are reduced to those. Matches and their offsets stay the same. ASCII is unchanged.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

/// The first characters that take two, three and four bytes in UTF-8.
const LENGTH_STARTS: [char; 3] = ['\u{80}', '\u{800}', '\u{10000}'];
/// The limit on the number of distinct classes times the number of their bounds, which is the work to compare them.
const MAX_COMPARISONS: usize = 1 << 17;
/// The limit on the representatives. With more, a reduced class is not much smaller.
const MAX_REPRESENTATIVES: usize = 128;

/// The sorted, inclusive ranges of a set of characters.
type Ranges = Vec<(char, char)>;

/// Maps each character beyond ASCII to a representative that one pattern cannot tell from it.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// The first character of each range, in order, with the representative of that range.
    ranges: Vec<(char, char)>,
    representatives: Vec<char>,
}

impl Alphabet {
    /// Returns the alphabet of a pattern, or `None` if the pattern has only ASCII or tells too many sets apart.
    pub(super) fn of(pattern: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect_sets(pattern, &mut sets);

        let bounds =
            sets.iter().flatten().flat_map(|(first, last)| [Some(*first), (*last..=char::MAX).nth(1)]);
        let mut starts =
            Vec::from_iter(bounds.flatten().filter(|start| !start.is_ascii()).chain(LENGTH_STARTS));
        starts.sort_unstable();
        starts.dedup();
        if sets.is_empty() || MAX_COMPARISONS < sets.len() * starts.len() {
            return None;
        }

        // The first character of each length that is in exactly the same sets represents the later ones.
        let mut first_alike = BTreeMap::new();
        let mut ranges = Vec::with_capacity(starts.len());
        for start in starts {
            let memberships = Vec::from_iter(sets.iter().map(|set| contains(set, start)));
            ranges.push((start, *first_alike.entry((start.len_utf8(), memberships)).or_insert(start)));
        }
        let representatives = Vec::from_iter(first_alike.into_values());
        (representatives.len() <= MAX_REPRESENTATIVES).then_some(Self { ranges, representatives })
    }

    /// Replaces each character of `text` with its representative.
    pub(super) fn reduce_text<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if text.is_ascii() {
            return text.into();
        }
        let representative = |character: char| {
            let after = self.ranges.partition_point(|(start, _)| *start <= character);
            self.ranges[..after].last().map_or(character, |(_, representative)| *representative)
        };
        text.chars().map(representative).collect()
    }

    /// Leaves only ASCII and the representatives in each class of `pattern`. A literal represents itself.
    pub(super) fn reduce_pattern(&self, pattern: &Hir) -> Hir {
        let reduce_all = |parts: &[Hir]| parts.iter().map(|part| self.reduce_pattern(part)).collect();
        match pattern.kind() {
            HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => {
                let set = ranges_of(class);
                let ascii = set.iter().take_while(|(first, _)| first.is_ascii());
                let ascii = ascii.map(|(first, last)| ClassUnicodeRange::new(*first, '\x7f'.min(*last)));
                let others = self.representatives.iter().filter(|character| contains(&set, **character));
                let others = others.map(|character| ClassUnicodeRange::new(*character, *character));
                Hir::class(Class::Unicode(ClassUnicode::new(ascii.chain(others))))
            }
            HirKind::Repetition(repetition) => {
                Hir::repetition(repetition.with(self.reduce_pattern(&repetition.sub)))
            }
            HirKind::Capture(Capture { index, name, sub }) => Hir::capture(Capture {
                index: *index,
                name: name.clone(),
                sub: self.reduce_pattern(sub).into(),
            }),
            HirKind::Concat(parts) => Hir::concat(reduce_all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(reduce_all(parts)),
            HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => pattern.clone(),
        }
    }
}

/// Adds each class and each literal character of `pattern` that is not within ASCII to `sets`.
fn collect_sets(pattern: &Hir, sets: &mut BTreeSet<Ranges>) {
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => drop(sets.insert(ranges_of(class))),
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(text.chars().filter(|one| !one.is_ascii()).map(|one| vec![(one, one)]));
        }
        other => other.subs().iter().for_each(|part| collect_sets(part, sets)),
    }
}

fn ranges_of(class: &ClassUnicode) -> Ranges {
    class.iter().map(|range| (range.start(), range.end())).collect()
}

fn contains(set: &Ranges, character: char) -> bool {
    let index = set.partition_point(|(_, last)| *last < character);
    set.get(index).is_some_and(|(first, _)| *first <= character)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex_automata::meta;

    use super::*;

    fn groups(pattern: &Hir, text: &str) -> Vec<Vec<Option<regex_automata::Span>>> {
        let engine = meta::Builder::new().build_from_hir(pattern).expect("a small pattern");
        engine.captures_iter(text).map(|captures| captures.iter().collect()).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_reduced_pattern_matches_at_the_same_offsets(
            atoms in prop::collection::vec(prop::sample::select(vec![
                r"\p{Lu}", r"(\p{Greek}+)", r"[^\pN]?", ".", "\u{e9}", "(?i:k)", "(\u{4e16}|a)", r"(?-u:\b)", "|",
                r"[\x{d7ff}-\x{e000}]",
            ]), 1..5),
            text in "[aK1 \u{80}\u{e8}\u{e9}\u{3a3}\u{3c3}\u{661}\u{212a}\u{4e16}\u{4e17}\u{d7ff}\u{e000}\u{e001}\u{10400}\u{10ffff}]{0,40}",
        ) {
            let pattern = regex_syntax::parse(&atoms.concat()).expect("a valid pattern");
            if let Some(alphabet) = Alphabet::of(&pattern) {
                let reduced = groups(&alphabet.reduce_pattern(&pattern), &alphabet.reduce_text(&text));
                prop_assert_eq!(reduced, groups(&pattern, &text));
            }
        }
    }
}
