//! Turns the typed reports into the states that the pages draw, so that their scripts classify nothing. Pure.

mod changes;
pub(crate) mod credentials;
mod diagram;
pub(crate) mod row;
pub(crate) mod secret;

use coffer_inventory::verdict::Verdict;
use coffer_trace::Standing;
use serde::Serialize;

/// The colour and the icon of a state, from least to most urgent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Tone {
    /// There is nothing to compare.
    #[default]
    Neutral,
    /// All is well.
    Current,
    /// A change is under way, and needs no help.
    InProgress,
    /// It works, but a person should know something.
    Warning,
    /// The evidence does not decide.
    Unknown,
    /// It may have an old value.
    PossiblyStale,
    /// It works, and has an old value.
    Behind,
    /// It is broken.
    Stale,
}

/// A state as the pages show it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Badge {
    /// Its colour and icon.
    pub tone: Tone,
    /// Its name.
    pub label: &'static str,
}

impl Tone {
    /// Returns a badge in this tone.
    pub const fn badge(self, label: &'static str) -> Badge {
        Badge { tone: self, label }
    }
}

impl From<Verdict> for Tone {
    fn from(verdict: Verdict) -> Self {
        Standing::of(verdict, true).into()
    }
}

impl From<Standing> for Tone {
    fn from(standing: Standing) -> Self {
        match standing {
            Standing::Current => Self::Current,
            Standing::InProgress => Self::InProgress,
            Standing::Unknown => Self::Unknown,
            Standing::PossiblyStale => Self::PossiblyStale,
            Standing::Stale => Self::Stale,
        }
    }
}

impl From<Standing> for Badge {
    fn from(standing: Standing) -> Self {
        Tone::from(standing).badge(if standing == Standing::Stale {
            "stale or broken"
        } else {
            standing.label()
        })
    }
}
