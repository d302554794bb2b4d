//! What an emergency asks for, and what it leaves valid. The request has both, so that it outlasts the command. Pure.

use std::fmt;

use coffer_model::annotations::rotation::{REVOKE, ROTATE};
use coffer_resolver::spec::ExternalSecret;

/// The holders that a request names.
const MAX_UNREVOCABLE: usize = 20;

/// An ordinary rotation has the default.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Emergency {
    /// The GeneratorStates to revoke.
    pub(super) states: Vec<String>,
    /// The holders that may have a lease which nothing records, and the restored credentials.
    pub(super) unrevocable: Vec<String>,
}

impl Emergency {
    /// The one that waits for the operator or was accepted last, unless a later request has removed it.
    pub(super) fn of(object: &ExternalSecret) -> Option<Self> {
        let text = [ROTATE, REVOKE]
            .into_iter()
            .find_map(|name| object.annotations.get(name).filter(|it| !it.is_empty()))?;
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
