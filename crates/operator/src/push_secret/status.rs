//! Writes the status of a PushSecret without losing a receipt to an outdated cache or to another writer.

use std::sync::Arc;

use coffer_model::Object;
use coffer_runtime::api::ApiError;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::observed::Want;
use super::queue::PushSecrets;
use crate::context::shared::FIELD_MANAGER;
use crate::credential::observe::pushed;
use crate::push_record::generation::GenerationStamp;
use crate::push_record::ledger::{Input, Ledger, Ownership, Receipt};
use crate::push_record::object::{FINALIZER, PUSH_SECRETS, PushSecret};

/// How often a write of the status is repeated after a conflict, before the whole reconcile is retried instead.
const MAX_CONFLICTS: usize = 5;

/// A merge patch of a PushSecret's status.
#[derive(Serialize)]
struct Patch<L> {
    metadata: Json,
    status: StatusPatch<L>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusPatch<L> {
    #[serde(flatten)]
    fields: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    synced_push_secrets: Option<L>,
}

pub(super) struct StatusWriter<'a> {
    pub(super) all: &'a PushSecrets,
    /// The newest version that the API server returned.
    pub(super) current: Arc<PushSecret>,
    /// The working copy of the receipts, which stays accurate when a step fails or is cancelled.
    pub(super) ledger: Ledger,
    /// The working copy as it was last saved. A save applies only the changes since then.
    base: Ledger,
}

impl<'a> StatusWriter<'a> {
    pub(super) fn new(all: &'a PushSecrets, current: Arc<PushSecret>) -> Self {
        Self { all, ledger: current.ledger.clone(), base: current.ledger.clone(), current }
    }

    /// Patches the status with `fields` and with the changes to the receipts. After a conflict, it merges those into
    /// the newer object.
    pub(super) async fn save(&mut self, fields: Json) -> Result<(), ApiError> {
        let mut conflicts = 0;
        loop {
            let mut merged = self.current.ledger.clone();
            merged.merge(&self.base, &self.ledger);
            match self.write(&merged, fields.clone()).await {
                Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => self.reload().await?,
                result => return result.map(|()| self.base = self.ledger.clone()),
            }
            conflicts += 1;
        }
    }

    /// Reads the object from the API server instead of the cache. Fails if it is gone or was recreated.
    pub(super) async fn reload(&mut self) -> Result<(), ApiError> {
        let meta = &self.current.meta;
        let found = self.all.shared.look_up(&PUSH_SECRETS, &meta.key()).await?;
        let found = found.map(Object::into_json);
        let found = found.filter(|found| found["metadata"]["uid"] == meta.uid.as_str()).ok_or_else(gone)?;
        self.accept(&found);
        Ok(())
    }

    /// Adds or removes the finalizer, which is needed to delete values or to keep copied credentials valid.
    ///
    /// `has_tokens` says whether a source Secret has credentials, which need the finalizer before any receipt names
    /// them. With `None` that is not known yet, so a finalizer that may be there for them stays.
    pub(super) async fn keep_finalizer(&mut self, has_tokens: Option<bool>) -> Result<(), ApiError> {
        let object = &self.current;
        let may_have_tokens = || {
            object.meta.has_finalizer(FINALIZER)
                && object.spec.as_ref().is_ok_and(|spec| spec.selector.secret.is_some())
        };
        let is_needed = object.deletes() || object.ledger.receipts().any(pushed::is_copy);
        self.set_finalizer(is_needed || has_tokens.unwrap_or_else(may_have_tokens)).await
    }

    async fn set_finalizer(&mut self, wanted: bool) -> Result<(), ApiError> {
        let api = &self.all.shared.api;
        if let Some(written) = self.current.meta.set_finalizer(api, &PUSH_SECRETS, FINALIZER, wanted).await? {
            self.accept(&written);
        }
        Ok(())
    }

    /// Passes `receipt` on to the PushSecret that still wants its address, so that the last one deletes the value.
    ///
    /// That PushSecret is the heir. `want` names it, and has its own receipt for the address, which may only overlap
    /// this one.
    pub(super) async fn hand_over(&self, receipt: &Receipt, want: &Want) -> Result<(), ApiError> {
        let heir = self.all.cache.get(&want.owner.meta.key());
        let heir = heir
            .filter(|it| it.meta.uid == want.owner.meta.uid && !it.meta.is_deleting())
            .ok_or_else(gone)?;

        let is_local = heir.meta.namespace == self.current.meta.namespace;
        let mut passed = self.adapt_to_heir(receipt, want, &heir, is_local);

        // Add it to the heir's receipts, unless the heir has written the address itself or has a claim that is as
        // strong.
        let mut ledger = heir.ledger.clone();
        match ledger.get(&passed.key()) {
            Some(known) if known.ownership.is_written() || passed.ownership <= known.ownership => {}
            // Since the decision, another tenant has begun to wait for the address, which entitles it to nothing.
            Some(known) if !is_local && known.ownership == Ownership::Skipped && !heir.seeds() => {
                return Err(ApiError {
                    code: 409,
                    reason: "Conflict".to_owned(),
                    message: "it has changed".to_owned(),
                });
            }
            known => {
                passed.request = known.and_then(|it| it.request.clone());
                passed.stale &= known.is_none_or(|it| it.stale);
                ledger.put(passed);
            }
        }

        // Write the heir's status, and queue it. It first gets the finalizer if it deletes its values, or this one
        // contains a revocable credential.
        let mut writer = Self::new(self.all, heir.clone());
        if heir.deletes() || pushed::is_copy(receipt) {
            writer.set_finalizer(true).await?;
        }
        // A conflict is not retried here, because the heir may no longer want the address.
        writer.write(&ledger, json!({})).await?;
        self.all.push_again(&heir);
        Ok(())
    }

    /// Adapts `receipt` to the store and entry with which `heir` wants its address. What it says about the source holds
    /// only if the heir `is_local`, that is, in the same namespace.
    fn adapt_to_heir(&self, receipt: &Receipt, want: &Want, heir: &PushSecret, is_local: bool) -> Receipt {
        let is_exact = receipt.location == want.receipt.location;
        let fresh = heir.fresh_generation(self.all.shared.clock.now());
        let mut passed = Receipt { store: want.receipt.store.clone(), stale: !is_exact, ..receipt.clone() };
        if is_exact {
            passed.entry.route.remote_ref = want.receipt.entry.route.remote_ref.clone();
        }
        passed.input = passed.input.filter(|_| is_local).map(|input| Input { generation: 0, ..input });
        passed.tokens = passed.tokens.filter(|_| is_local);
        // A rename must not cause new values, even if the generator is renamed too. Nor may it outdate the heir's
        // values.
        let mut own =
            heir.ledger.current().filter(|it| it.input.as_ref().is_some_and(|input| input.generation != 0));
        let own = own.find_map(|it| it.generation.clone());
        passed.generation = passed.generation.map(|stamp| {
            own.unwrap_or(GenerationStamp { template: fresh.template.clone(), ..stamp.under(&fresh) })
        });
        if heir.writes_once() && !self.current.writes_once() {
            // The heir has no periodic push that would revert an edit, so the value no longer counts as unchanged
            // without evidence.
            passed.version.get_or_insert_default();
        }
        passed
    }

    /// Sends one patch with the status's `fields` and the difference to `ledger`, unless it would be empty.
    async fn write(&mut self, ledger: &Ledger, fields: Json) -> Result<(), ApiError> {
        let current = self.current.clone();
        let meta = &current.meta;
        let old = &current.status.synced_push_secrets;
        let new = ledger.encode();
        if *old == new && fields == json!({}) {
            return Ok(());
        }

        let patch = Patch {
            metadata: json!({"uid": meta.uid, "resourceVersion": meta.resource_version}),
            status: StatusPatch { fields, synced_push_secrets: (*old != new).then(|| old.patch_to(&new)) },
        };
        let api = &self.all.shared.api;
        let written: Object =
            api.merge_patch(&PUSH_SECRETS, &meta.key(), "status", &patch, FIELD_MANAGER).await?;
        self.accept(&written.into_json());
        Ok(())
    }

    fn accept(&mut self, object: &Json) {
        if let Some(newer) = self.all.write_through(&self.current, object) {
            self.current = newer;
        }
    }
}

fn gone() -> ApiError {
    ApiError { code: 404, reason: "NotFound".to_owned(), message: "the PushSecret was deleted".to_owned() }
}
