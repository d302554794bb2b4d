//! Whether a replaced value has moved to another key of its Secret on purpose, or was left behind there. Pure.
//!
//! A replaced credential that another key of the same Secret still has is an old value there, so the Secret itself
//! holds a rotation. That does not apply if it has taken the place of another value, or if the name of that key has the
//! word `previous`, `prev` or `old`.

use coffer_inventory::words::{self, names_credential};
use coffer_providers::contract::SecretMap;

use super::{MAX_REMEMBERED, Needle, Needles, PART, key_of};

/// The words with which a name says that its value is an earlier one.
const EARLIER: [&str; 3] = ["previous", "prev", "old"];

/// For each replaced value that the Secret still has, with its former name, whether it has taken another value's place.
#[derive(Default, Clone)]
pub(super) struct Moves(Vec<((String, Needle), bool)>);

impl Moves {
    /// Notes the replaced ones among the `values` of the earlier version `data`. The first version that is noted with a
    /// value decides.
    pub(super) fn note(&mut self, needles: &Needles, data: &SecretMap, values: &[(String, Needle)]) {
        let replaced = values.iter().filter(|(name, value)| needles.current.get(name) != Some(value));
        for pair in replaced.take(MAX_REMEMBERED) {
            let places = Vec::from_iter(needles.places_of(&pair.1));
            if places.is_empty() || MAX_REMEMBERED <= self.0.len() || self.0.iter().any(|(it, _)| it == pair)
            {
                continue;
            }
            // A rotation's record has only the keys of its ExternalSecret, so an absent key may have had the value.
            let has_arrived = |place: &&str| {
                data.contains_key(key_of(place))
                    && !values.iter().any(|(name, it)| name == place && *it == pair.1)
            };
            self.0.push((pair.clone(), places.iter().all(has_arrived)));
        }
    }
}

impl Needles {
    /// Whether the old `value` of `name` is meant to be where the Secret has it now. A credential that a second key
    /// has merely kept is not, because the readers of that key have received no new one.
    pub(super) fn has_moved(&self, name: &str, value: &Needle) -> bool {
        // A name with `PART` is that of a credential inside a value, such as the password in a URL. A whole value that
        // is left inside another one has not moved there.
        let is_part = name.contains(PART);
        let places = Vec::from_iter(self.places_of(value).filter(|it| is_part || !it.contains(PART)));

        let is_renamed = !self.current.contains_key(name);
        let has_arrived =
            self.moves.0.iter().any(|(it, has_arrived)| *has_arrived && it.0 == name && it.1 == *value);
        let is_left_behind = |place: &&str| {
            let is_credential = is_part || names_credential(name) || names_credential(place);
            is_credential && !words::split(place).iter().any(|word| EARLIER.contains(&word.as_str()))
        };
        !places.is_empty() && (is_renamed || has_arrived || !places.iter().any(is_left_behind))
    }
}
