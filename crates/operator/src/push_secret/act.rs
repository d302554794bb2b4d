//! Performs a decision, and keeps the receipts in step with the stores.

use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::{Leftover, SecretMap};
use coffer_runtime::events::Severity;
use serde_json::json;

use super::decide::{Decision, Step};
use super::deletion::{Proof, Reason, Removal};
use super::fingerprint;
use super::observed::{Content, Fingerprinted, Marker, Target, Want, WayBack};
use super::remote::Remote;
use super::status::StatusWriter;
use super::stores::Stores;
use super::values::{GENERATOR_STATE_KEY, subject};
use crate::credential::act::issue::Run;
use crate::credential::act::notes;
use crate::credential::observe::pushed;
use crate::internal::replaced::{self, Displaced};
use crate::internal::retention::{Note, Origin};
use crate::push_record::address::grouped;
use crate::push_record::error::{Error, Refusal};
use crate::push_record::generation::GenerationStamp;
use crate::push_record::ledger::{Ownership, Receipt, Tokens};

/// The reason of the event for a value that is not deleted from its store.
const LEFT_IN_STORE: &str = "LeftInStore";
/// The reason of the event for a remote value that a write displaces.
const VALUE_REPLACED: &str = "ValueReplaced";

/// Carries out a [`Decision`] against the stores, and updates the receipts in the status.
pub(super) struct Actor<'r, 'a> {
    pub(super) stores: &'r mut Stores<'a>,
    pub(super) status: &'r mut StatusWriter<'a>,
    pub(super) run: &'r Run,
}

/// One planned write of a PushSecret: its address and value, the ownership that it gives, and how the old value is
/// backed up.
#[derive(Clone, Copy)]
struct Write<'d> {
    target: &'d Target,
    ownership: Ownership,
    keep: Option<WayBack>,
}

impl Actor<'_, '_> {
    /// Performs the step of `decision` for each wanted address, and returns their errors together. A step that fails
    /// holds up no other remote secret.
    ///
    /// A `target` is one such address with the value for it.
    pub(super) async fn push(&mut self, decision: &Decision<'_>) -> Result<(), Error> {
        // Collect the writes, and handle the steps that write nothing.
        let mut errors = decision.errors.clone();
        let mut writes = Vec::new();
        // The addresses whose receipts still need the store's version and identity of the remote secret.
        let mut unconfirmed = Vec::new();
        for (target, step) in &decision.steps {
            let known = self.status.ledger.get(&target.next.key()).cloned();
            // Clear `stale`, which marks a receipt as unwanted: an address that is wanted again must not be handed to
            // another PushSecret.
            if let Some(known) = &known {
                self.status.ledger.put(Receipt { stale: false, ..known.clone() });
            }

            match *step {
                Step::Write { ownership, keep } => writes.push(Write { target, ownership, keep }),
                Step::Skip(ownership) => {
                    if self.record_skip(target, ownership) {
                        unconfirmed.push(*target);
                    }
                }
                Step::Withhold => {}
                Step::Fail(ref error) => {
                    if known.is_none() {
                        self.claim_from_rival(target, error);
                    }
                    errors.push(error.clone());
                }
            }
        }

        // Nothing is written before the displaced values are backed up, and the status says which writes are intended.
        self.keep_displaced(&mut writes, &mut errors).await?;
        self.record_intents(&writes).await?;

        // Write each remote secret.
        for writes in grouped(writes, |it| Some((it.target.next.store.clone(), it.target.location.whole()))) {
            let remote = self.stores.open(&writes[0].target.next.store).await?;
            // Its properties go in one request if the store can do that. If one of the entries is for the whole secret,
            // the order of the writes matters, so they stay separate.
            let joins =
                remote.joins_properties() && writes.iter().all(|it| it.target.location.parent().is_some());
            for request in writes.chunks(if joins { writes.len() } else { 1 }) {
                match self.write(&remote, request).await {
                    Ok(()) => unconfirmed.extend(request.iter().map(|it| it.target)),
                    Err(error) => errors.push(remote.write_failed(&request[0].target.next.entry, error)),
                }
            }
        }

        // Read the versions and identities last, because each write of a property changes the version of the others.
        for target in unconfirmed {
            errors.extend(self.confirm(target).await.err());
        }
        if errors.is_empty() { Ok(()) } else { Err(Error::Push(errors)) }
    }

    /// Gives `target` a receipt if `error` says that a rival has written its address, which shows the rival that the
    /// address is wanted. Across namespaces, that counts only if the store has let this PushSecret see the address.
    fn claim_from_rival(&mut self, target: &Target, error: &Error) {
        let may_claim = match error {
            Error::Refused(Refusal::Rival(_, rival)) => {
                rival.is_in_own_namespace() || !target.has(Content::Unknown)
            }
            _ => false,
        };
        if may_claim {
            let Receipt { store, entry, location, .. } = &target.next;
            self.status.ledger.put(Receipt::new(store, entry, location.clone(), Ownership::Skipped));
        }
    }

    /// Updates the receipt of an address that this push does not write. Returns whether it still needs the store's
    /// version and identity: the address has the source's value, and the receipt has changed or the last push has
    /// failed.
    fn record_skip(&mut self, target: &Target, ownership: Ownership) -> bool {
        let mut receipt = self.skipped(target, ownership);
        let is_new = target.prior.as_ref().is_none_or(|prior| {
            (prior.ownership, &prior.input, &prior.version) != (ownership, &receipt.input, &receipt.version)
        });
        // An equal value of a changed source may be another than the one that was pushed.
        let keeps_value = !is_new || !target.has(Content::Equal);
        receipt.fingerprint =
            target.prior.as_ref().filter(|_| keeps_value).and_then(|it| it.fingerprint.clone());
        let needs_confirmation = target.has_source_value()
            && Ownership::Equal <= ownership
            && (is_new || self.stores.object.has_failed() || lacks_fingerprint(target, &receipt));
        self.status.ledger.put(receipt);
        needs_confirmation
    }

    /// The receipt for an address that this push does not write. Unless the store has the source's value, the receipt
    /// continues to describe the value that was pushed earlier.
    fn skipped(&self, target: &Target, ownership: Ownership) -> Receipt {
        let next = &target.next;
        let prior = target.prior.as_ref();
        let mut receipt = next_receipt(target, ownership);
        if !target.has_source_value() {
            receipt.input = prior.and_then(|it| it.input.clone());
            // Without a time, unknown credentials would include all later ones.
            let unknown = || Tokens::unknown(&self.stores.object, self.stores.view.clock.now());
            receipt.tokens = match prior {
                Some(prior) => prior.tokens.clone().or_else(|| pushed::is_copy(next).then(unknown)),
                None => Some(Tokens::default()),
            };
            receipt.generation =
                next.generation.as_ref().map(|new| match prior.and_then(|it| it.generation.as_ref()) {
                    Some(old) => old.under(new),
                    None => GenerationStamp { due: None, expires: None, ..new.clone() },
                });
            if let Some(prior) = prior.filter(|it| it.location == next.location) {
                prior.source_key().clone_into(&mut receipt.entry.route.secret_key);
            }
        }
        receipt
    }

    /// Backs up the remote values that `writes` will displace, and says in events where. If that fails for a value,
    /// all writes to its remote secret are removed from `writes`, and the cause is added to `errors`.
    ///
    /// The `keep` of a write says how: as a version in the store, or as a copy in a Secret. `CopyIfOwn` copies only a
    /// value that this PushSecret has pushed itself.
    async fn keep_displaced(
        &mut self,
        writes: &mut Vec<Write<'_>>,
        errors: &mut Vec<Error>,
    ) -> Result<(), Error> {
        let mut backup = SecretMap::new();
        let mut backup_keys = Vec::new();
        let mut not_backed_up = Vec::new();
        for &Write { target, keep, ownership } in writes.iter() {
            let Some(keep) = keep else { continue };
            let remote = self.stores.open(&target.next.store).await?;
            let address = &target.location.address;
            // Some stores replace the whole secret, whatever the property. Their address has no `part`, and the whole
            // secret is backed up.
            let mut entry = target.next.entry.clone();
            entry.route.remote_ref.property.retain(|_| !address.part.is_empty());

            // A store that keeps old versions is its own backup.
            let version = if keep == WayBack::Version { remote.version(&entry).await } else { String::new() };
            if !version.is_empty() {
                self.warn(
                    VALUE_REPLACED,
                    &format!("replacing the value of {address}; the store keeps it as version {version}"),
                );
                continue;
            }

            // Otherwise the value is copied. One that cannot be read may be replaced only by a PushSecret that is
            // entitled to it. For someone else's value (`Adopted`), that takes the adopt annotation or the store's
            // marker of a pushed value.
            let is_entitled = ownership != Ownership::Adopted
                || self.stores.object.adopts()
                || target.stored.as_ref().is_ok_and(|it| it.marker == Marker::Present);
            let is_own = target.stored.as_ref().is_ok_and(|it| it.content == Content::Unchanged);
            let value =
                if keep == WayBack::CopyIfOwn && !is_own { Ok(None) } else { remote.value(&entry).await };
            match value {
                Ok(Some(value)) => {
                    let key = copy_key(&entry.id(), backup.len());
                    backup.insert(key.clone(), value);
                    backup_keys.push((target, key));
                }
                Ok(None) if is_entitled => self.warn(
                    VALUE_REPLACED,
                    &format!("replacing the value of {address}, which the store does not return"),
                ),
                unread => {
                    errors.push(
                        unread.err().unwrap_or_else(|| Refusal::NoWayBack(address.clone().into()).into()),
                    );
                    not_backed_up.push(target.location.whole());
                }
            }
        }

        // Save all copied values in one Secret, and name it in an event for each.
        if !backup.is_empty() {
            let view = self.stores.view;
            let labels = view.own_labels(&self.stores.object.meta.labels);
            let meta = &self.stores.object.meta;
            let displaced = Displaced {
                subject: &subject(&self.stores.object),
                data: &backup,
                labels: &labels,
                note: Note { origin: Origin::ADOPTED, writer_uid: meta.uid.clone(), ..Note::default() },
                end: Some(replaced::end_after(view.clock.now())),
            };
            match replaced::keep(view, displaced).await {
                Ok(name) => {
                    for (target, key) in backup_keys {
                        let way_back = match &name {
                            Some(name) => format!("Secret {name} keeps it as {key} for seven days"),
                            None => "there is no copy, because the API server has denied it".to_owned(),
                        };
                        self.warn(
                            VALUE_REPLACED,
                            &format!("replacing the value of {}; {way_back}", target.location.address),
                        );
                    }
                }
                Err(error) => {
                    errors.push(Arc::new(error).into());
                    not_backed_up.extend(backup_keys.iter().map(|(target, _)| target.location.whole()));
                }
            }
        }

        writes.retain(|it| !not_backed_up.contains(&it.target.location.whole()));
        Ok(())
    }

    /// Saves a provisional receipt for each of `writes` in the status, so that a crash after a write does not lose
    /// track of it. The receipts in memory get one only when its write starts, so the next save withdraws the others.
    async fn record_intents(&mut self, writes: &[Write<'_>]) -> Result<(), Error> {
        let intents = Vec::from_iter(writes.iter().filter_map(intent));
        if intents.is_empty() {
            return Ok(());
        }
        let before = self.status.ledger.clone();
        intents.into_iter().for_each(|intent| self.status.ledger.put(intent));
        let saved = self.status.save(json!({})).await;
        self.status.ledger = before;
        saved.map_err(Error::api("record the entries before writing them"))
    }

    /// Sends `writes` to their store in one request, and updates their receipts with the result.
    async fn write(&mut self, remote: &Remote, writes: &[Write<'_>]) -> Result<(), Error> {
        remote.check()?;
        let ledger = &mut self.status.ledger;
        writes.iter().filter_map(intent).for_each(|intent| ledger.put(intent));
        let delivered = remote.deliver(&Vec::from_iter(writes.iter().map(|it| it.target))).await;

        for &Write { target, ownership, .. } in writes {
            let Target { next, location, .. } = target;
            if delivered.is_ok() {
                let receipt = next_receipt(target, ownership);
                ledger.put(if target.has(Content::Equal) {
                    receipt
                } else {
                    Receipt { version: next.version.clone(), ..receipt }
                });
            } else if ledger.get(&next.key()).is_some_and(|it| it.ownership == Ownership::Intended)
                && remote
                    .inspect(&next.entry, location, None)
                    .await
                    .is_ok_and(|it| it.content == Content::Absent)
            {
                // An intent that outlived its write would claim whatever someone else creates there later.
                ledger.remove(next);
            }
        }
        delivered
    }

    /// Adds to the receipt of `target` the remote identity and version, which show later that its value is
    /// unchanged. Also removes from the store the settings that its entry no longer has.
    async fn confirm(&mut self, target: &Target) -> Result<(), Error> {
        let remote = self.stores.open(&target.next.store).await?;
        let entry = &target.next.entry;
        let Some(mut receipt) = self.status.ledger.get(&target.next.key()).cloned() else { return Ok(()) };
        let mut result =
            remote.identity(entry).await.map(|it| receipt.identity = it.or(receipt.identity.take()));

        let version = if receipt.version.is_some() { remote.version(entry).await } else { String::new() };
        let is_new = !version.is_empty() && receipt.version.as_ref() != Some(&version);
        let is_unsure = receipt.vouches() && remote.compares() && !remote.shows_changes();
        // A value that this push has skipped without seeing it may be someone's edit.
        let reads_back = is_unsure && target.way_back == Some(WayBack::Copy) && !target.has(Content::Sent);
        let returned = if reads_back { Box::pin(self.returned(&remote, target)).await } else { None };
        if is_new || is_unsure {
            // Someone else may have written that version.
            let is_equal = is_new && !remote.recognizes(target)
                || remote
                    .inspect(entry, &target.location, Some(&target.secret))
                    .await
                    .is_ok_and(|it| it.content == Content::Equal);
            if reads_back {
                // A store that recognizes the value as it was sent needs no second proof.
                let is_other_form = returned != target.next.fingerprint;
                receipt.returned =
                    returned.filter(|_| if is_equal { is_other_form } else { !receipt.recognized });
            }
            receipt.recognized = is_unsure && is_equal;
            receipt.version = (is_new && is_equal).then_some(version).or(receipt.version);
        }

        if lacks_fingerprint(target, &receipt) {
            receipt.fingerprint = Box::pin(self.fingerprint(&remote, target)).await;
        }

        if receipt.restated.is_some() && self.stores.object.replaces() {
            let withdrawn =
                remote.withdraw_settings(&entry.with_metadata(receipt.restated.clone()), entry).await;
            result = result.and(withdrawn.map(|()| receipt.restated = None));
        }
        self.status.ledger.put(receipt);
        result.map_err(|error| remote.write_failed(entry, error))
    }

    /// The fingerprint of what a read returns for `target`. `None` if that fails.
    async fn returned(&self, remote: &Remote, target: &Target) -> Option<String> {
        let value = remote.value(&target.next.entry).await.ok()??;
        fingerprint::of(&self.status.all.shared, &self.stores.object.meta.uid, value).await
    }

    /// The fingerprint of the value that `target` has just got. `None` if reading it back fails, or somebody else may
    /// have written in between.
    async fn fingerprint(&self, remote: &Remote, target: &Target) -> Option<String> {
        if target.fingerprinted == Some(Fingerprinted::Sent) {
            return target.next.fingerprint.clone();
        }
        let entry = &target.next.entry;
        let Some(value) = remote.value(entry).await.ok()? else { return Some(String::new()) };
        let is_pushed = target.secret.data.get(target.next.source_key()) == Some(&value)
            || !remote.recognizes(target)
            || remote.inspect(entry, &target.location, Some(&target.secret)).await.ok()?.content
                == Content::Equal;
        fingerprint::of(&self.status.all.shared, &self.stores.object.meta.uid, is_pushed.then_some(value)?)
            .await
    }

    /// Deletes, leaves or hands over each pushed value that the spec no longer wants, as `decision` says. Returns
    /// whether none of them stays in a store.
    pub(super) async fn remove(&mut self, decision: &Decision<'_>) -> Result<bool, Error> {
        if decision.removals.is_empty() {
            return Ok(true);
        }
        // Mark the receipts as unwanted in the status before anything is deleted.
        self.give_up(&Vec::from_iter(decision.removals.iter().map(|(receipt, _)| *receipt))).await?;

        // Collect the values to delete, and those that stay in their stores for good. Handle the rest at once: `Forget`
        // only drops the receipt, and `Postpone` keeps it for the next push.
        let mut errors = Vec::new();
        let mut deletions = Vec::new();
        let mut left_in_store = Vec::new();
        let mut is_complete = true;
        for (receipt, removal) in &decision.removals {
            is_complete &= matches!(removal, Ok(Removal::Delete(_) | Removal::Forget));
            match removal {
                Err(error) => errors.push(Error::At(receipt.describe(), Box::new(error.clone()))),
                Ok(Removal::Delete(proof)) => deletions.push(proof),
                Ok(Removal::Forget) => self.status.ledger.remove(receipt),
                Ok(Removal::Retain) => left_in_store.push(*receipt),
                Ok(Removal::Postpone(reason)) => self.postpone(receipt, reason),
                Ok(Removal::Leave(reason)) => {
                    self.warn(LEFT_IN_STORE, &format!("did not delete {}: {reason}", receipt.describe()));
                    left_in_store.push(*receipt);
                }
                Ok(Removal::HandOver(want, reason)) => self.hand_over(receipt, want, reason).await?,
            }
        }

        // Delete the values, one remote secret at a time. Spare those that may be in the same remote secret as one
        // whose removal could not be decided, because they share its earlier versions.
        let undecided = decision.removals.iter().filter(|(_, removal)| removal.is_err());
        let undecided_addresses =
            Vec::from_iter(undecided.filter_map(|(receipt, _)| receipt.location.as_ref()));
        deletions.retain(|proof| !undecided_addresses.iter().any(|at| at.shares_history(proof.location())));
        for deletions in by_secret(deletions) {
            match self.delete(&deletions, &mut left_in_store).await {
                Ok(is_gone) => is_complete &= is_gone,
                Err(error) => {
                    errors.push(Error::At(deletions[0].unwanted().receipt.describe(), Box::new(error)))
                }
            }
        }

        // Drop the receipts of the values that stay for good.
        self.leave(&left_in_store).await?;
        if errors.is_empty() { Ok(is_complete) } else { Err(Error::Deletion(errors)) }
    }

    /// Passes `receipt` to the other PushSecret that wants its address, instead of deleting the value, and says so in
    /// an event. The credentials in the value are marked to stay valid.
    async fn hand_over(&mut self, receipt: &Receipt, want: &Want, reason: &Reason) -> Result<(), Error> {
        self.keep_generated_tokens(&[receipt]).await?;
        self.status
            .hand_over(receipt, want)
            .await
            .map_err(Error::api("pass a receipt to another PushSecret"))?;
        self.keep_copied_tokens(&[receipt]).await?;
        self.status.ledger.remove(receipt);
        let message = format!("did not delete {}: {reason}", receipt.describe());
        self.status.all.event(&self.stores.object.meta, Severity::Normal, "HandedOver", &message);
        Ok(())
    }

    /// Marks `receipts` as stale in the status, which shows other PushSecrets that they are unwanted. Before a
    /// deletion, it also makes sure that the spec has not changed since, and records the readers of generated
    /// credentials.
    async fn give_up(&mut self, receipts: &[&Receipt]) -> Result<(), Error> {
        let object = &self.stores.object;
        receipts.iter().for_each(|it| self.status.ledger.put(Receipt { stale: true, ..Receipt::clone(it) }));
        self.status.save(json!({})).await.map_err(Error::api("update the status"))?;
        if !object.deletes() {
            return Ok(());
        }

        self.status.reload().await.map_err(Error::api("read the PushSecret"))?;
        if self.status.current.meta.generation != object.meta.generation {
            return Err(Error::Edited);
        }
        notes::note_readers(self.stores.view, object, receipts)
            .await
            .map_err(Error::api("record the readers of a generated credential"))
    }

    /// Deletes one value, or several properties of one remote secret. Returns whether all are gone, and adds to
    /// `left` the receipts of those that stay for good.
    async fn delete<'d>(
        &mut self,
        proofs: &[&Proof<'d>],
        left: &mut Vec<&'d Receipt>,
    ) -> Result<bool, Error> {
        let remote = self.stores.open(proofs[0].store()).await?;
        let stay_together = remote.keeps_last_of(proofs).await?;
        let mut is_gone = true;
        for request in proofs.chunks(if remote.joins_properties() { proofs.len() } else { 1 }) {
            let leftover = match stay_together {
                true => Some(Leftover::Irrecoverable),
                false => tokio::select! {
                    biased;
                    () = self.edited() => return Err(Error::Edited),
                    leftover = remote.retract(request) => leftover?,
                },
            };

            is_gone &= leftover.is_none();
            for proof in request {
                let receipt = &proof.unwanted().receipt;
                match leftover {
                    Some(why @ Leftover::Irrecoverable) if proof.unwanted().can_wait => {
                        self.postpone(receipt, why)
                    }
                    Some(why) => {
                        self.warn(LEFT_IN_STORE, &format!("did not delete {}: {why}", receipt.describe()));
                        left.push(receipt);
                    }
                    None => {
                        tracing::info!(push_secret = %self.stores.object.meta.key(), value = receipt.describe(), "deleted a pushed value");
                        self.status.ledger.remove(receipt);
                    }
                }
            }
        }
        Ok(is_gone)
    }

    /// Completes once the cached spec has changed. A person may set the policy None while a deletion waits for its
    /// store.
    async fn edited(&self) {
        let meta = &self.stores.object.meta;
        while self.status.all.cache.get(&meta.key()).is_none_or(|now| now.meta.generation <= meta.generation)
        {
            self.stores.view.clock.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Drops `receipts`, whose values stay in their stores. Nothing tracks those copies afterwards, so the
    /// credentials in them are marked to stay valid.
    pub(super) async fn leave(&mut self, receipts: &[&Receipt]) -> Result<(), Error> {
        self.keep_copied_tokens(receipts).await?;
        self.keep_generated_tokens(receipts).await?;
        receipts.iter().for_each(|it| self.status.ledger.leave(it, self.stores.view.clock.now()));
        Ok(())
    }

    async fn keep_copied_tokens(&self, receipts: &[&Receipt]) -> Result<(), Error> {
        notes::leave(self.stores.view, &self.stores.object, receipts)
            .await
            .map_err(Error::api("update the generator states of its source"))
    }

    async fn keep_generated_tokens(&self, receipts: &[&Receipt]) -> Result<(), Error> {
        if receipts.iter().all(|it| !it.ownership.may_be_pushed()) {
            return Ok(());
        }
        self.run.leave(GENERATOR_STATE_KEY).await.map_err(Error::api("update its generator states"))
    }

    fn postpone(&self, receipt: &Receipt, why: impl std::fmt::Display) {
        self.warn(LEFT_IN_STORE, &format!("did not delete {} for now: {why}", receipt.describe()));
    }

    fn warn(&self, reason: &str, message: &str) {
        let meta = &self.stores.object.meta;
        // A namespace that is being deleted accepts no event.
        tracing::info!(push_secret = %meta.key(), reason, detail = message, "a PushSecret has a warning");
        self.status.all.event(meta, Severity::Warning, reason, message);
    }
}

/// Groups `proofs` by remote secret. The properties of one secret are deleted together, so that no reader gets only
/// some.
pub(super) fn by_secret<'p, 'd>(proofs: Vec<&'p Proof<'d>>) -> Vec<Vec<&'p Proof<'d>>> {
    grouped(proofs, |it| Some((it.store(), it.location().parent()?)))
}

/// The next receipt of `target`. It keeps the remote version and identity of the prior one, unless the remote
/// secret is absent or was recreated.
fn next_receipt(target: &Target, ownership: Ownership) -> Receipt {
    let mut receipt = Receipt { ownership, ..target.next.clone() };
    if let Some(prior) =
        target.prior.as_ref().filter(|_| !target.has(Content::Absent) && !target.has(Content::Recreated))
    {
        receipt.version = receipt.version.map(|unknown| prior.version.clone().unwrap_or(unknown));
        receipt.identity = prior.identity.clone();
        receipt.recognized = prior.recognized;
        receipt.returned = prior.returned.clone();
    }
    receipt
}

fn lacks_fingerprint(target: &Target, receipt: &Receipt) -> bool {
    target.fingerprinted.is_some() && receipt.vouches() && receipt.fingerprint.is_none()
}

/// The receipt that the status has to hold while the result of a write is unknown, or `None` if it needs no change.
fn intent(&Write { target, ownership, .. }: &Write<'_>) -> Option<Receipt> {
    match target.prior.as_ref().filter(|it| it.key() == target.next.key() && it.ownership.is_pushed()) {
        // The request and the fingerprint of another sent value are cleared, so that undoing the edit causes a write.
        Some(prior) => {
            let is_outdated = target.fingerprinted == Some(Fingerprinted::Sent)
                && prior.fingerprint.is_some()
                && prior.fingerprint != target.next.fingerprint;
            let fingerprint = prior.fingerprint.clone().filter(|_| !is_outdated);
            (prior.request.is_some() || is_outdated).then(|| Receipt {
                request: None,
                fingerprint,
                stale: false,
                ..prior.clone()
            })
        }
        None => (ownership == Ownership::Created).then(|| Receipt { request: None, ..target.next.clone() }),
    }
}

/// A valid and unique key of a Secret for the entry `id`.
fn copy_key(id: &str, position: usize) -> String {
    let valid = id.chars().map(|it| if it.is_ascii_alphanumeric() || it == '-' { it } else { '_' });
    format!("{}.{position}", String::from_iter(valid.take(200)))
}
