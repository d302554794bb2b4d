//! Writes the status of a PushSecret without losing a record to an outdated cache or to another writer.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::Object;
use coffer_runtime::api::ApiError;
use serde_json::{Value as Json, json};

use super::controller::{Controller, FINALIZER};
use super::ledger::{Input, Key, Ledger, Record};
use super::once::UNKNOWN_SETTINGS;
use super::ownership::Standing;
use super::review::Want;
use super::{PUSH_SECRETS, PushSecret, copies};
use crate::object::merge_diff;
use crate::shared::FIELD_MANAGER;

/// Each conflict means another write to the object. After so many, the reconcile is retried instead.
const CONFLICTS: usize = 5;

pub(super) struct Journal<'a> {
    controller: &'a Controller,
    /// The newest version that the API server returned.
    pub(super) current: Arc<PushSecret>,
    /// The reconcile's own ledger at its last write.
    base: Ledger,
}

impl<'a> Journal<'a> {
    pub(super) fn new(controller: &'a Controller, current: Arc<PushSecret>) -> Self {
        Self { controller, base: current.ledger.clone(), current }
    }

    /// Writes the changes to `ledger` since the last call, its records at `confirmed`, and `fields`.
    pub(super) async fn save(
        &mut self,
        ledger: &Ledger,
        confirmed: &BTreeSet<Key>,
        fields: Json,
    ) -> Result<(), ApiError> {
        let mut conflicts = 0;
        loop {
            let mut merged = self.current.ledger.clone();
            merged.merge(&self.base, ledger, confirmed);
            match self.write(&merged, fields.clone()).await {
                Err(error) if error.is_conflict() && conflicts < CONFLICTS => self.reload().await?,
                result => return result.map(|()| self.base = ledger.clone()),
            }
            conflicts += 1;
        }
    }

    /// Reads the object past the cache. Fails if it is gone or was recreated.
    pub(super) async fn reload(&mut self) -> Result<(), ApiError> {
        let meta = &self.current.meta;
        let found = self.controller.shared.look_up(&PUSH_SECRETS, &meta.key()).await?;
        let found = found.map(Object::into_json);
        let found = found.filter(|found| found["metadata"]["uid"] == meta.uid.as_str()).ok_or_else(gone)?;
        self.accept(&found);
        Ok(())
    }

    /// The finalizer is needed to delete values, or to keep copied credentials valid. It stays until a push has
    /// shown whether a source Secret `has_tokens`, because those need it before any record names them.
    pub(super) async fn keep_finalizer(&mut self, has_tokens: Option<bool>) -> Result<(), ApiError> {
        let object = &self.current;
        let may_have_tokens = || {
            object.meta.has_finalizer(FINALIZER)
                && object.spec.as_ref().is_ok_and(|spec| spec.selector.secret.is_some())
        };
        let is_needed = object.deletes() || object.ledger.records().any(copies::is_copy);
        self.set_finalizer(is_needed || has_tokens.unwrap_or_else(may_have_tokens)).await
    }

    async fn set_finalizer(&mut self, wanted: bool) -> Result<(), ApiError> {
        let api = &self.controller.shared.api;
        if let Some(written) = self.current.meta.set_finalizer(api, &PUSH_SECRETS, FINALIZER, wanted).await? {
            self.accept(&written);
        }
        Ok(())
    }

    /// Passes `record` on to the PushSecret that still wants its address, so that the last one deletes the value.
    /// A copy that stayed behind would outlive that value, and could then delete a foreign one.
    /// `is_unreadable` means that the store never returns its values.
    pub(super) async fn hand_over(
        &self,
        record: &Record,
        want: &Want,
        is_unreadable: bool,
    ) -> Result<(), ApiError> {
        let heir = self.controller.cache.get(&want.owner.meta.key());
        let heir = heir.filter(|heir| heir.meta.uid == want.owner.meta.uid && !heir.meta.is_deleting());
        let mut journal = Journal::new(self.controller, heir.ok_or_else(gone)?);
        let is_exact = record.location == want.record.location;
        let entry = if is_exact { &want.record.entry } else { &record.entry };
        let mut passed = Record::new(&want.record.store, entry, record.location.clone(), record.standing);
        let mut ledger = journal.current.ledger.clone();
        let known = ledger.get(&passed.key());
        passed.stale = !is_exact && known.is_none_or(|known| known.stale);
        (passed.replica, passed.read_back) = (record.replica, record.read_back.clone());
        passed.version.clone_from(&record.version);
        if journal.current.writes_once() && record.origin.is_none() && !is_unreadable {
            // No push of the heir reverts an edit, so only an equal source shows that the value is still ours.
            passed.version.get_or_insert_default();
        }
        let has_value =
            |known: &&Record| known.standing == Standing::Equal || Standing::Legacy <= known.standing;
        if let Some((known, recipe)) = known.filter(has_value).zip(journal.current.recipe()) {
            // The heir has nothing to write, so no receipt will keep it from reverting a later rotation.
            let is_pushed = known.request.as_ref() == journal.current.request();
            let pushed = if is_pushed { recipe } else { UNKNOWN_SETTINGS };
            passed.recipe = Some(known.recipe.as_deref().unwrap_or(pushed).to_owned());
            // Without versions in the store, only its source shows that the value is unchanged.
            let is_local = journal.current.meta.namespace == self.current.meta.namespace;
            let input = record.input.clone().filter(|_| is_local).or_else(|| known.input.clone());
            passed.input = input.map(|input| Input { generation: 0, ..input });
        }
        passed.identity.clone_from(&record.identity);
        let origin = known.and_then(|known| known.origin.clone()).or_else(|| journal.current.origin.clone());
        // Unless the heir has replaced the value or may do so, its rotation has to be requested.
        let heir = &journal.current;
        let waits = !heir.adopts() && known.is_none_or(|known| !known.standing.is_receipt());
        let once = record.origin.as_ref().filter(|old| waits && old.is_once());
        let origin = heir.rotation.clone().zip(once).map(|(new, old)| new.inheriting(old)).or(origin);
        let run = record.origin.as_ref().map(|origin| origin.run.clone()).unwrap_or_default();
        passed.origin = origin.map(|origin| origin.in_run(run));
        let writer = known.filter(|known| known.standing.is_receipt()).unwrap_or(record);
        passed.origin.iter_mut().for_each(|it| it.expires = writer.origin.as_ref().and_then(|it| it.expires));
        // With the same source, the heir keeps the copied credentials valid until it has replaced the value.
        let has_source = heir.meta.namespace == self.current.meta.namespace
            && known.and_then(Record::source).or(heir.source_name()) == record.source();
        if copies::is_copy(record) && has_source && known.is_none_or(|it| it.standing <= Standing::Equal) {
            passed.tokens.clone_from(&record.tokens);
            passed.input = record.input.clone().map(|input| Input { generation: 0, ..input });
        }
        if heir.deletes() || copies::is_copy(&passed) {
            journal.set_finalizer(true).await?;
        }
        // With another identity, the heir has written another secret, as in another account.
        let is_other = |known: &Record| {
            known.identity.as_ref().zip(passed.identity.as_ref()).is_some_and(|(a, b)| a != b)
        };
        if known.is_none_or(|known| known.standing < passed.standing && !is_other(known)) {
            ledger.put(passed);
        }
        // A conflict is not retried here, because the heir may no longer be one.
        journal.write(&ledger, json!({})).await?;
        self.controller.enqueue(&journal.current);
        Ok(())
    }

    async fn write(&mut self, ledger: &Ledger, mut status: Json) -> Result<(), ApiError> {
        let (meta, old, new) =
            (&self.current.meta, &self.current.status.synced_push_secrets, ledger.encode());
        if *old != new {
            status["syncedPushSecrets"] =
                if new.is_empty() { Json::Null } else { merge_diff(&json!(old), &json!(new)) };
        }
        if status == json!({}) {
            return Ok(());
        }
        let patch = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": status});
        let api = &self.controller.shared.api;
        let written: Object =
            api.merge_patch(&PUSH_SECRETS, &meta.key(), "status", &patch, FIELD_MANAGER).await?;
        self.accept(&written.into_json());
        Ok(())
    }

    fn accept(&mut self, object: &Json) {
        if let Some(newer) = self.controller.write_through(&self.current, object) {
            self.current = newer;
        }
    }
}

fn gone() -> ApiError {
    ApiError { code: 404, reason: "NotFound".to_owned(), message: "the PushSecret was deleted".to_owned() }
}
