//! What an emergency asks for, and what it leaves valid. The request has both, so that it outlasts the command. Pure.

use std::fmt;

use crate::Labels;
use crate::annotations::rotation::{REVOKE, ROTATE};

/// The holders that a request names.
const MAX_UNREVOCABLE: usize = 20;
/// The start of an item that names a generation. No GeneratorState has such a name, so earlier operators ignore it.
const GENERATION: &str = "generation/";

/// The request for an emergency. An ordinary rotation has the default.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Emergency {
    /// The GeneratorStates to revoke.
    pub states: Vec<String>,
    /// The leaked generations, if Coffer can revoke none of their values. Their holders are still restarted at once.
    pub generations: Vec<u64>,
    /// The holders that may have a lease which nothing records, and the restored credentials.
    pub unrevocable: Vec<String>,
}

impl Emergency {
    /// The one that waits for the operator or was accepted last, unless a later request has removed it.
    pub fn of(annotations: &Labels) -> Option<Self> {
        let text = [ROTATE, REVOKE]
            .into_iter()
            .find_map(|name| annotations.get(name).filter(|it| !it.is_empty()))?;

        let mut emergency = Self::default();
        for item in text.split(',').map(str::trim) {
            if let Some(name) = item.strip_prefix('?') {
                emergency.unrevocable.push(name.to_owned());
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
        let doubts =
            self.unrevocable.iter().take(MAX_UNREVOCABLE).map(|it| format!("?{}", it.replace(',', " ")));
        let generations = self.generations.iter().map(|number| format!("{GENERATION}{number}"));
        formatter.write_str(
            &Vec::from_iter(self.states.iter().cloned().chain(generations).chain(doubts)).join(","),
        )
    }
}

/// What an emergency has left valid.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shortfall {
    /// A store delivers a leaked credential, so no refresh replaces it.
    StillDelivered,
    /// These holders may have had a credential that nothing records.
    Unrecorded(Vec<String>),
    /// Coffer cannot revoke the values of these sources.
    Unrevocable(Vec<String>),
}
