//! The request for an emergency rotation, and the credentials that such a rotation leaves valid. Pure.
//!
//! The request is stored in an annotation. It also lists what cannot be revoked, so that this is still known after the
//! command has exited.

use std::fmt;

use crate::Labels;
use crate::annotations::rotation::{REVOKE, ROTATE};

/// The limit on the entries of [`Emergency::unrevocable`] that are written to the annotation.
const MAX_UNREVOCABLE: usize = 20;
/// The prefix of an annotation's item that names a generation. No GeneratorState has such a name, so earlier operators
/// ignore the item.
const GENERATION: &str = "generation/";
/// The item that names the Secret's hand-made credential.
const HAND_MADE: &str = "generation/hand-made";

/// A request to replace leaked credentials and revoke them at once. The default value requests an ordinary rotation.
///
/// It is displayed as the value of the annotation [`ROTATE`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Emergency {
    /// The names of the GeneratorStates whose credentials are to be revoked.
    pub states: Vec<String>,
    /// The leaked generations, if Coffer can revoke none of their values. Their holders are still restarted at once.
    pub generations: Vec<u64>,
    /// Whether the credential that the Secret had before Coffer's has leaked too.
    pub has_hand_made: bool,
    /// Descriptions of what the request cannot revoke: holders that may have an unrecorded lease, and credentials that
    /// were restored from a backup.
    pub unrevocable: Vec<String>,
}

impl Emergency {
    /// Parses the request in an ExternalSecret's annotations: the one that waits for the operator, or else the last
    /// accepted one. Returns `None` if there is none, or if it names nothing that has leaked.
    pub fn of(annotations: &Labels) -> Option<Self> {
        let text = [ROTATE, REVOKE]
            .into_iter()
            .find_map(|name| annotations.get(name).filter(|it| !it.is_empty()))?;

        let mut emergency = Self::default();
        for item in text.split(',').map(str::trim) {
            if let Some(name) = item.strip_prefix('?') {
                emergency.unrevocable.push(name.to_owned());
            } else if item == HAND_MADE {
                emergency.has_hand_made = true;
            } else if let Some(number) = item.strip_prefix(GENERATION) {
                emergency.generations.extend(number.parse::<u64>());
            } else {
                emergency.states.push(item.to_owned());
            }
        }
        (!emergency.states.is_empty() || !emergency.generations.is_empty()).then_some(emergency)
    }
}

impl fmt::Display for Emergency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unrevocable =
            self.unrevocable.iter().take(MAX_UNREVOCABLE).map(|it| format!("?{}", it.replace(',', " ")));
        let generations = self.generations.iter().map(|number| format!("{GENERATION}{number}"));
        let hand_made = self.has_hand_made.then(|| HAND_MADE.to_owned());
        let items = Vec::from_iter(
            self.states.iter().cloned().chain(generations).chain(hand_made).chain(unrevocable),
        );
        formatter.write_str(&items.join(","))
    }
}

/// Why a leaked credential may still be valid after an emergency rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortfall {
    /// A store delivers a leaked credential, so no refresh replaces it.
    StillDelivered,
    /// These holders may have had a credential that nothing records.
    Unrecorded(Vec<String>),
    /// Coffer cannot revoke the values of these sources.
    Unrevocable(Vec<String>),
}
