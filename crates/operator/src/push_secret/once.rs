//! What asks for another write under an interval of 0. Any other would revert a value that was rotated in its store.

use std::time::Duration;

use coffer_model::eso::push_secret::Spec;
use coffer_model::hash::json_hash;
use coffer_providers::contract::{Found, ProviderError, SourceSecret};
use coffer_runtime::events::Severity;
use serde_json::{Value as Json, json};

use super::ledger::Record;
use super::ownership::differs;
use super::remote::{Remote, RemoteError};
use super::seed::Seed;
use super::survey::Survey;
use super::sync::{Attempt, Item};
use super::{PushSecret, interval, seed};
use crate::object::{ADOPT, FORCE_SYNC, Meta, is_bookkeeping};

/// Digests that leave out labels, the annotations of deployment tools and the deletion policy.
#[derive(Clone)]
pub(super) struct Once {
    request: String,
    /// That of the settings that shape all values, followed by one for each annotation that asks for an overwrite.
    recipe: String,
    /// Whether a text in another object affects the values.
    reads_texts: bool,
}

/// What has been edited since a value was written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    None,
    /// The entry's metadata, or the name of its source. The value may be the same.
    Surroundings,
    /// The template or the source key, so that an earlier source no longer shows what was written.
    Value,
}

impl Once {
    /// `None` unless the interval is 0. `spec` was decoded from `json`.
    pub(super) fn of(meta: &Meta, spec: &Spec, json: &Json) -> Option<Self> {
        interval(spec).ok().filter(Duration::is_zero)?;
        let (mut annotations, mut fields) = (meta.annotations.clone(), json.as_object()?.clone());
        annotations.retain(|name, _| !is_bookkeeping(name));
        let digest = |json: Json| json_hash(&json)[..8].to_owned();
        fields.remove("deletionPolicy");
        let request = digest(json!([annotations, fields]));
        fields.retain(|name, _| !["data", "secretStoreRefs", "selector"].contains(&name.as_str()));
        let forcing = annotations.iter().filter(|it| FORCE_SYNC.contains(&it.0.as_str()) || it.0 == ADOPT);
        let parts = [json!(fields)].into_iter().chain(forcing.map(|it| json!(it)));
        let reads_texts = spec.template.as_ref().is_some_and(|template| template.sources().next().is_some());
        Some(Self { request, recipe: Vec::from_iter(parts.map(digest)).join(" "), reads_texts })
    }
}

impl PushSecret {
    /// Changes with each edit that asks for a push.
    pub(super) fn request(&self) -> Option<&String> {
        Some(&self.once.as_ref()?.request)
    }

    /// What a receipt keeps for [`Survey::edit_since`].
    pub(super) fn recipe(&self) -> Option<&String> {
        Some(&self.once.as_ref().filter(|_| self.origin.is_none())?.recipe)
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
    /// Whether a write after this `edit` would change nothing, or could revert a rotation of the value that was `found`.
    /// An edit of the source is no proof against that, because it may be of a label or another key.
    pub(super) async fn would_revert(
        &self,
        remote: &Remote,
        (record, edit): (&Record, Edit),
        (source, found): (&SourceSecret, Found),
    ) -> Result<bool, String> {
        Ok(match (edit, &record.version) {
            _ if !differs(found) => edit == Edit::None && found != Found::Absent,
            (Edit::None, _) if self.has_read(record, source) => true,
            (Edit::None | Edit::Surroundings, _) => !seed::is_unchanged(self, remote, record).await?,
            (Edit::Value, Some(version)) if remote.has_versions() && !version.is_empty() => {
                remote.compare(&record.entry, version).await? != Seed::Ours
            }
            (Edit::Value, _) => false,
        })
    }

    /// `None` unless `record` is the receipt for the address of `wanted`, and nobody has asked to overwrite it since.
    pub(super) fn edit_since(&self, record: &Record, wanted: &Record, source: &SourceSecret) -> Option<Edit> {
        let (mut then, mut now) = (record.recipe.as_ref()?.split(' '), self.object.recipe()?.split(' '));
        let has_settings = then.next() == now.next() && !self.object.once.as_ref()?.reads_texts;
        let is_forced = now.any(|part| then.clone().all(|it| it != part));
        let (entry, has_source) = (&wanted.entry, record.source() == Some(&source.name));
        if is_forced || !record.standing.is_receipt() || record.location != wanted.location {
            return None;
        }
        Some(match has_settings && record.entry.route.secret_key == entry.route.secret_key {
            true if record.entry == *entry && record.restated.is_none() && has_source => Edit::None,
            true => Edit::Surroundings,
            false => Edit::Value,
        })
    }
}

impl Attempt<'_> {
    /// Whether the value that is `known` at the address of `wanted` stays under an interval of 0.
    pub(super) async fn keeps(
        &mut self,
        remote: &Remote,
        Item { source, write, location }: &Item<'_>,
        known: &Record,
        wanted: &Record,
    ) -> Result<bool, String> {
        let Some(edit) = self.survey.edit_since(known, wanted, source) else { return Ok(false) };
        let found = match remote.inspect(source, write).await {
            // A login may be allowed only to write, and nothing shows that the value has gone.
            Err(RemoteError::Inspect(ProviderError::Auth(_))) => None,
            found => Some(found?),
        };
        let is_kept = match found {
            Some(found) => self.survey.would_revert(remote, (known, edit), (source, found)).await?,
            None => edit != Edit::Value,
        };
        if !is_kept {
            return Ok(false);
        }
        let is_equal = matches!(found, Some(Found::Equal | Found::Marked { equal: true }));
        // Another store may have another account.
        let is_doubtful = edit != Edit::None || found.is_none() && known.store != remote.id;
        if !is_equal && (is_doubtful || !self.survey.has_read(known, source)) {
            let message = format!(
                "did not write {}, which may have been rotated in the store; to overwrite it, change the annotation force-sync",
                location.address
            );
            self.controller.event(&self.survey.object.meta, Severity::Warning, "ValueKept", &message);
            self.has_kept = true;
        }
        let mut kept = Record { stale: false, ..known.clone() };
        // Another store or spelling leads to the same address.
        if known.key() != wanted.key() {
            (kept.store, kept.store_version) = (remote.id.clone(), Some(remote.store_version.clone()));
            kept.entry.route.remote_ref = write.entry.route.remote_ref.clone();
        }
        // This may be the retry of a push that has failed to read the identity.
        if is_equal && kept.identity.is_none() {
            kept.identity = remote.written_identity(&write.entry).await?;
        }
        self.survey.ledger.put(kept);
        Ok(true)
    }
}
