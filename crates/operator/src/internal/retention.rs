//! Which copies of a target's replaced values stay. Pure.
//!
//! | The copy has | It stays |
//! |---|---|
//! | the first adopted or generated values, with which a volume may have been created | while the target exists |
//! | one of the latest four sets of values | while the target exists, unless four later ones follow |
//! | values that a running container has started with | while that container runs |
//!
//! It then lasts seven more days, with two exceptions that bound the number of copies: a renewed password goes as soon
//! as four later ones exist, and any other copy as soon as 24 do. The two kinds do not push each other out.
//!
//! A target counts as existing while an ExternalSecret names it. An ExternalSecret that is created again has a first
//! value of its own, which stays alongside the very first. The containers are those of the target's own pods, and are
//! checked daily. While the operator cannot list pods and Leases, the latest 24 copies stay.
//!
//! A command of `coffer run` holds its values as a container does.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// How many of the latest copies stay.
const LATEST: usize = 4;
/// How many of the latest copies get their seven days, or stay while the operator cannot list pods.
const RECENT: usize = 24;

/// Where the values that a write displaces have come from. Both are false for those of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Origin {
    /// Whether one was in the target before the writer, or was put there by somebody else.
    pub(crate) is_adopted: bool,
    /// Whether one is a generated password.
    pub(crate) is_generated: bool,
}

impl Origin {
    pub(crate) const ADOPTED: Self = Self { is_adopted: true, is_generated: false };
    pub(crate) const GENERATED: Self = Self { is_adopted: false, is_generated: true };

    pub(crate) fn with(self, other: Self) -> Self {
        Self {
            is_adopted: self.is_adopted || other.is_adopted,
            is_generated: self.is_generated || other.is_generated,
        }
    }
}

/// What a copy records about its values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Note {
    /// What the copy is named after: the target, `TARGET.KIND` or `NAME.pushsecret`.
    pub(crate) subject: String,
    /// Its position among the copies of that subject. A later one has a higher number.
    pub(crate) number: u64,
    pub(crate) origin: Origin,
    /// Whether the only displaced values are passwords with an interval, which were due or requested.
    pub(crate) is_renewed: bool,
    /// The name of the object that has displaced the values.
    pub(crate) writer: String,
    /// The UID of that object, or "" if the values are those of its predecessor.
    pub(crate) writer_uid: String,
    /// The Unix time of the previous copy, which has what the target had until then.
    pub(crate) since: Option<i64>,
    /// The Unix time at which the values were displaced.
    pub(crate) until: i64,
    /// Whether a running container has been found that may have started with the values.
    pub(crate) was_held: bool,
}

impl Note {
    /// Whether the copy stays while its target exists. `all` has the notes of all copies of that target.
    pub(crate) fn is_reserved(&self, all: &[Self]) -> bool {
        self.later(all) < LATEST
            || self.is_first(all, |it| it.origin.is_adopted)
            || self.is_first(all, |it| it.origin.is_generated)
    }

    /// Whether the copy lasts seven days beyond the last reason to keep it.
    pub(crate) fn gets_grace(&self, all: &[Self]) -> bool {
        self.is_reserved(all) || self.was_held || !self.is_renewed && self.later(all) < RECENT
    }

    /// Whether the copy stays while its target exists and the containers cannot be listed.
    pub(crate) fn is_presumed_held(&self, all: &[Self]) -> bool {
        self.was_held || self.later(all) < RECENT
    }

    /// The Unix times in which the target has had the values, as far as no earlier copy has them.
    pub(crate) fn times(&self) -> RangeInclusive<i64> {
        self.since.unwrap_or(i64::MIN)..=self.until
    }

    /// The number of later copies of its kind. One that is being moved to another name counts once.
    fn later(&self, all: &[Self]) -> usize {
        let alike = all.iter().filter(|it| it.is_renewed == self.is_renewed);
        BTreeSet::from_iter(alike.map(|it| it.number).filter(|it| self.number < *it)).len()
    }

    /// Whether this is its writer's first copy that `counts`, or the first since that writer was last created. A new
    /// installation may have created another volume, and may also have kept the old one.
    fn is_first(&self, all: &[Self], counts: fn(&Self) -> bool) -> bool {
        let alike = || all.iter().filter(|it| it.writer == self.writer && counts(it));
        let mut earlier = alike().filter(|it| it.number < self.number).peekable();
        let is_of_latest_writer =
            alike().all(|it| it.number <= self.number || it.writer_uid == self.writer_uid);
        counts(self)
            && (earlier.peek().is_none()
                || is_of_latest_writer && earlier.all(|it| it.writer_uid != self.writer_uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one note for each letter of `origins`: adopted, generated or stored. `uids` has a letter for each too.
    fn notes(origins: &str, uids: &str) -> Vec<Note> {
        let note = |((origin, uid), number): ((char, char), u64)| Note {
            number,
            origin: Origin { is_adopted: origin == 'a', is_generated: origin == 'g' },
            writer_uid: uid.to_string(),
            ..Note::default()
        };
        origins.chars().zip(uids.chars()).zip(1..).map(note).collect()
    }

    #[test]
    fn the_first_adopted_and_generated_values_and_the_latest_four_are_reserved() {
        for (origins, uids, expected) in [
            ("ssssss", "111111", &[3, 4, 5, 6][..]),
            ("saagggssss", "1111111111", &[2, 4, 7, 8, 9, 10]),
            ("gggggggggg", "1122333333", &[1, 5, 7, 8, 9, 10]),
        ] {
            let all = notes(origins, uids);
            let reserved = all.iter().filter(|it| it.is_reserved(&all)).map(|it| it.number);
            assert_eq!(Vec::from_iter(reserved), expected, "{origins} {uids}");
        }
    }

    #[test]
    fn without_the_list_of_pods_more_copies_stay_but_not_all() {
        let all = notes(&"g".repeat(40), &"1".repeat(40));
        assert_eq!(all.iter().filter(|it| it.is_presumed_held(&all)).count(), RECENT);
    }
}
