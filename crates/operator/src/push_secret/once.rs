//! What asks for another write under an interval of 0. Any other would revert a value that was rotated in its store.

use std::time::Duration;

use coffer_model::eso::push_secret::{Entry, Spec};
use coffer_model::hash::json_hash;
use coffer_providers::contract::{Found, SourceSecret};
use serde_json::{Value as Json, json};

use super::ledger::Record;
use super::ownership::differs;
use super::remote::Remote;
use super::survey::Survey;
use super::{PushSecret, interval, seed};
use crate::object::{Meta, is_bookkeeping};

/// Digests that leave out labels, the annotations of deployment tools and the deletion policy.
#[derive(Clone)]
pub(super) struct Once {
    request: String,
    /// Also leaves out the entries and the stores. `None` if a text in another object affects the values.
    recipe: Option<String>,
}

impl Once {
    /// `None` unless the interval is 0. `spec` was decoded from `json`.
    pub(super) fn of(meta: &Meta, spec: &Spec, json: &Json) -> Option<Self> {
        interval(spec).ok().filter(Duration::is_zero)?;
        let (mut annotations, mut fields) = (meta.annotations.clone(), json.as_object()?.clone());
        annotations.retain(|name, _| !is_bookkeeping(name));
        let mut digest_without = |names: &[&str]| {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            json_hash(&json!([annotations, fields]))[..8].to_owned()
        };
        let (request, recipe) =
            (digest_without(&["deletionPolicy"]), digest_without(&["data", "secretStoreRefs"]));
        let is_complete = spec.template.as_ref().is_none_or(|template| template.sources().next().is_none());
        Some(Self { request, recipe: is_complete.then_some(recipe) })
    }
}

impl PushSecret {
    /// Changes with each edit that asks for a push.
    pub(super) fn request(&self) -> Option<&String> {
        Some(&self.once.as_ref()?.request)
    }

    /// Changes with each edit that asks for the write of an unchanged entry.
    pub(super) fn recipe(&self) -> Option<&String> {
        self.once.as_ref()?.recipe.as_ref()
    }

    /// Whether no edit since the last complete push asks for another.
    pub(super) fn has_pushed_request(&self) -> bool {
        let mut current = self.ledger.records().filter(|it| !it.stale).peekable();
        self.request().is_some()
            && !self.status.synced_resource_version.is_empty()
            && current.peek().is_some()
            && current.all(|it| it.request.as_ref() == self.request())
    }
}

impl Survey<'_> {
    /// Whether a repeated write would change nothing, or could revert a rotation of the value that was `found`. An edit
    /// of the source is no proof against that, because it may be of a label or another key.
    pub(super) async fn would_revert(
        &self,
        remote: &Remote,
        record: &Record,
        (source, found): (&SourceSecret, Found),
    ) -> Result<bool, String> {
        Ok(found != Found::Absent
            && (self.has_read(record, source)
                || !differs(found)
                || !seed::is_unchanged(self, remote, record).await?))
    }

    /// Whether `record` is the receipt of a write of `entry` from this source, with the present settings.
    pub(super) fn would_repeat(&self, record: &Record, entry: &Entry, source: &SourceSecret) -> bool {
        record.recipe.is_some()
            && record.recipe.as_ref() == self.object.recipe()
            && record.standing.is_receipt()
            && record.entry == *entry
            && record.restated.is_none()
            && record.input.as_ref().is_some_and(|it| it.secret == source.name)
    }
}
