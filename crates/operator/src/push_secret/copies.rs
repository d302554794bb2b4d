//! Which generated credentials of a Secret the stores of its PushSecrets may still have.

use coffer_runtime::api::ApiError;

use super::ledger::Record;
use super::ownership::Standing;
use super::{PUSH_SECRETS, PushSecret};
use crate::generator_state::State;
use crate::object::kept;
use crate::view::View;

/// The PushSecrets of one namespace.
pub(crate) struct Copies(Vec<PushSecret>);

impl Copies {
    /// Reads past the cache, because a revocation depends on the result.
    pub(crate) async fn read(view: &View, namespace: &str) -> Result<Self, ApiError> {
        if !view.settings.push_secrets {
            return Ok(Self(Vec::new()));
        }
        let objects = view.list(PUSH_SECRETS.path(namespace, "", "")).await?;
        let parsed = objects.into_iter().filter_map(|object| kept(&object.into_json(), PushSecret::parse));
        Ok(Self(parsed.map(|kept| kept.object).collect()))
    }

    /// The name of a PushSecret that has a record of any value of `secret`.
    pub(crate) fn of(&self, secret: &str) -> Option<&str> {
        let found = self.0.iter().find(|object| records(object, secret).next().is_some());
        found.map(|object| object.meta.name.as_str())
    }

    /// Whether a store may have the credential of `state`, which was delivered to `secret`.
    pub(crate) fn hold(&self, secret: &str, state: &State) -> bool {
        self.0.iter().any(|object| records(object, secret).any(|record| may_have(object, record, state)))
    }
}

/// The records whose values may come from `secret`. One from upstream does not name its source.
fn records<'a>(object: &'a PushSecret, secret: &'a str) -> impl Iterator<Item = &'a Record> {
    let is_selected = object.spec.as_ref().map_or(true, |spec| {
        spec.selector.secret.as_ref().is_some_and(|it| it.name.as_ref().is_none_or(|name| name.0 == secret))
    });
    object.ledger.records().filter(move |record| match &record.input {
        Some(input) => input.secret == secret,
        None => is_selected && Standing::Equal < record.standing,
    })
}

fn may_have(object: &PushSecret, record: &Record, state: &State) -> bool {
    let is_written = !record.stale && Standing::Skipped < record.standing;
    // A write can take effect although it fails, or before its record is saved.
    let may_be_later = is_written && (object.has_failed() || !object.writes_once());
    match record.input.as_ref().and_then(|input| input.issued).zip(state.issued) {
        Some(([first, last], issued)) => {
            first <= issued.as_second() && (issued.as_second() <= last || may_be_later)
        }
        // Upstream and earlier releases note neither the holder of a credential nor the credentials of a Secret.
        None => state.holder.is_none() || is_written && object.has_failed(),
    }
}
