//! What an emergency asks for, and what it leaves valid. The request has both, so that it outlasts the command. Pure.

use std::fmt;

use crate::Labels;
use crate::annotations::rotation::{REVOKE, ROTATE};

/// The holders that a request names.
const MAX_UNREVOCABLE: usize = 20;

/// The request for an emergency. An ordinary rotation has the default.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Emergency {
    /// The GeneratorStates to revoke.
    pub states: Vec<String>,
    /// The holders that may have a lease which nothing records, and the restored credentials.
    pub unrevocable: Vec<String>,
}

impl Emergency {
    /// The one that waits for the operator or was accepted last, unless a later request has removed it.
    pub fn of(annotations: &Labels) -> Option<Self> {
        let text = [ROTATE, REVOKE]
            .into_iter()
            .find_map(|name| annotations.get(name).filter(|it| !it.is_empty()))?;
        let items = || text.split(',').map(str::trim);
        let states = Vec::from_iter(items().filter(|it| !it.starts_with('?')).map(str::to_owned));
        let unrevocable = items().filter_map(|it| it.strip_prefix('?')).map(str::to_owned).collect();
        (!states.is_empty()).then_some(Self { states, unrevocable })
    }
}

impl fmt::Display for Emergency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doubts =
            self.unrevocable.iter().take(MAX_UNREVOCABLE).map(|it| format!("?{}", it.replace(',', " ")));
        formatter.write_str(&Vec::from_iter(self.states.iter().cloned().chain(doubts)).join(","))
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
