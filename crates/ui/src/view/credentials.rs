//! The page of credentials.

use coffer_trace::{CredentialState, Credentials};
use serde_json::{Value as Json, json};

use super::Tone;

/// The report of `coffer credentials`, with the tone and the label of each state.
pub(crate) fn of(report: &Credentials) -> Json {
    let groups = CredentialState::ALL.map(|state| {
        let tone = match state {
            CredentialState::Expired | CredentialState::Stalled => Tone::Stale,
            CredentialState::Expiring => Tone::Behind,
            CredentialState::Unknown => Tone::Unknown,
            CredentialState::Paused | CredentialState::NeverRotated => Tone::Warning,
            CredentialState::Ok => Tone::Current,
        };
        json!({"id": state, "tone": tone, "label": state.label()})
    });
    let mut document = json!(report);
    document["groups"] = json!(groups);
    document
}
