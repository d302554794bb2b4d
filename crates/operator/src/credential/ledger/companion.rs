//! The content of a companion Secret: the record of a rotation, and the values of each generation.
//!
//! It has the current values too, so that they are still known after the target was overwritten or deleted.
//!
//! The Secret has the type `coffer.dev/previous-values`. Its annotation `coffer.dev/rotation` has the record, and its
//! keys `generation-N.KEY` have the values that are not retired. After a value without a login check, the replaced
//! passwords stay until the next rotation, for an undo. It also keeps a hand-made login that still works, and up to 16
//! KiB of revoked secrets while a copy may have them.
//!
//! It keeps eight generations and 1 MiB, so a target can have about 300 KiB. Above 250 KiB, it may drop the oldest good
//! value of an unfinished rotation.
//!
//! Only the ExternalSecret that owns a companion overwrites or deletes it. It is deleted only once `coffer.dev/retire`
//! is gone, no rotation or undo is under way, and no credential needs the values.

use std::collections::BTreeMap;

use coffer_model::annotations::login::Checked;
use coffer_model::annotations::names::requests_value;
use coffer_model::annotations::rotation::{
    self, COMPANION_TYPE, Fate, Generation, RECORD, Rotation, Stage, UNDO, Unaccepted, Undone,
};
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::budget;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, SECRETS};
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;

use super::owner::Owner;
use crate::api::denial::{is_denial, without_rendered_text};
use crate::api::object::controller_reference;
use crate::api::requests;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::{internal, upgrade};

/// The API server's limit for the data of a Secret.
const MAX_BYTES: usize = 1 << 20;
/// A companion with more generations than this drops the oldest ones that have no credential to revoke.
const MAX_GENERATIONS: usize = 8;
/// If a generation has more keys than this, the record does not say which of them its successor has changed.
const MAX_COMPARED: usize = 64;
/// The prefix of the companion's keys that hold the secrets of revoked credentials.
pub(super) const REVOKED_PREFIX: &str = "generation-revoked.";
/// The prefix of the companion's keys that hold the hand-made login.
const HAND_MADE_PREFIX: &str = "generation-hand-made.";

/// The key of the companion Secret of `owner`.
pub(crate) fn key(owner: &ExternalSecret) -> ObjectKey {
    ObjectKey::new(&owner.key.namespace, rotation::companion(&owner.key.name))
}

/// A digest of the spec's generation and the annotations that request new values. When it changes, undone values may be
/// delivered again. A label or any other annotation does not change it.
fn request_digest(owner: &ExternalSecret) -> String {
    digest_with(owner, requests_value)
}

/// Whether `owner` has had no edit since the undo that requests the `undone` values again. An earlier release may have
/// recorded the undo, so the digest is compared by the rules of each release.
pub(crate) fn stays_undone(owner: &ExternalSecret, undone: &Undone) -> bool {
    let rules_of_releases: [fn(&str) -> bool; 4] =
        [requests_value, upgrade::was_request_in_0_1_2, upgrade::was_request_in_0_1_1, |name| {
            upgrade::was_request_in_0_1_1(name) || upgrade::is_of_tool_unknown_in_0_1_0(name)
        }];
    rules_of_releases
        .into_iter()
        .any(|counts| requests::is_served(&digest_with(owner, counts), &undone.request))
}

/// Converts the digest of an undo that an earlier release has recorded. It covers annotations that request nothing any
/// more, and an edit of one would end the undo.
fn convert_request(owner: &ExternalSecret, undone: &mut Undone) {
    let present = request_digest(owner);
    if !requests::is_served(&present, &undone.request) && stays_undone(owner, undone) {
        undone.request = present;
    }
}

fn digest_with(owner: &ExternalSecret, counts: fn(&str) -> bool) -> String {
    let mut annotations = owner.annotations.clone();
    annotations.retain(|name, _| counts(name));
    requests::stamp(annotations, |it| hash::synced_version(owner.generation, &BTreeMap::new(), it))
}

/// The last `coffer rotate --undo`, if refreshes must still keep the values that it took back out of `target`. That
/// ends when an edit of `owner` requests new values.
pub(crate) fn undo_in_force(owner: &ExternalSecret, companion: &Secret, target: &Secret) -> Option<Undone> {
    let undone = Companion::read(companion).ok()?.undone(target).cloned();
    undone.filter(|it| stays_undone(owner, it))
}

/// The undo that a companion requests, also if its record cannot be read.
pub(crate) fn undo_request(companion: &Secret) -> Option<String> {
    companion.annotation(UNDO).map(str::to_owned)
}

/// Deletes the companion, unless it has changed since it was read as `existing`.
pub(crate) async fn delete(owner: Owner<'_>, existing: Option<&Secret>) -> Result<(), ApiError> {
    let resource_version = existing.map(Secret::resource_version).unwrap_or_default();
    owner
        .shared
        .api
        .delete(&SECRETS, &key(owner.object), Preconditions { uid: "", resource_version })
        .await
        .map(drop)
}

/// Why the target's values could not be recorded in the companion.
pub(crate) enum Failure {
    /// The next attempt may succeed.
    Transient(ApiError),
    /// The failure lasts until a person acts, as with a denial or a damaged companion.
    Permanent(String),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        if is_denial(&error) {
            Self::Permanent(without_rendered_text(&error.message))
        } else {
            Self::Transient(error)
        }
    }
}

/// The values that the target has now, with what it records about them.
pub(crate) struct Delivered {
    pub(crate) values: SecretMap,
    /// The names of the GeneratorStates of the credentials among the values.
    pub(crate) states: Vec<String>,
    /// The target's provenance and credentials annotations, which an undo puts back.
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) checked: Option<Checked>,
}

/// The parsed content of a companion Secret.
#[derive(Default)]
pub(crate) struct Companion {
    pub(crate) record: Rotation,
    /// The values of each generation, by its number.
    values: BTreeMap<u64, SecretMap>,
    /// The secrets that were revoked while somebody may have held them, under their keys in the companion.
    pub(crate) revoked: SecretMap,
    /// The login of [`Rotation::hand_made`], under the generator's keys. It is empty if it is not known.
    pub(crate) hand_made: SecretMap,
    /// The generation that `coffer rotate --undo` has requested, until the request is carried out or rejected.
    pub(crate) undo: Option<String>,
}

impl Companion {
    /// Parses a companion. Fails for a Secret that must not be overwritten, because it is foreign or has lost its
    /// record.
    pub(crate) fn read(secret: &Secret) -> Result<Self, &'static str> {
        if secret.secret_type.as_deref() != Some(COMPANION_TYPE) {
            return Err("it belongs to somebody else; rename it, or the ExternalSecret");
        }
        let record =
            Rotation::of(&secret.metadata).or_else(|| secret.data.is_empty().then(Rotation::default));
        let record =
            record.ok_or("it has lost its annotation coffer.dev/rotation; restore that, or delete it")?;
        let values = record.generations.iter().map(|it| (it.number, it.values(&secret.data))).collect();
        let mut revoked = secret.data.clone();
        revoked.retain(|key, _| key.starts_with(REVOKED_PREFIX));
        let hand_made = secret
            .data
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(HAND_MADE_PREFIX)?.to_owned(), value.clone())));
        Ok(Self { record, values, revoked, hand_made: hand_made.collect(), undo: undo_request(secret) })
    }

    pub(crate) fn values(&self, generation: &Generation) -> Option<&SecretMap> {
        self.values.get(&generation.number)
    }

    /// Adds keys to the values of the generation `number`.
    pub(crate) fn extend(&mut self, number: u64, added: SecretMap) {
        self.values.entry(number).or_default().extend(added);
    }

    pub(crate) fn current_values(&self) -> Option<&SecretMap> {
        self.values(self.record.current()?)
    }

    /// The values that the last undo has taken back. `None` if `target` has lost the restored values, because any
    /// values are then better than none.
    pub(crate) fn undone(&self, target: &Secret) -> Option<&Undone> {
        self.record.previous().last()?.undone.as_ref().filter(|_| self.is_current_in(target))
    }

    /// Whether an undo has taken back the credential of the GeneratorState `state`, and `target` still has the current
    /// values. Generations can share a credential, so the current one must not have it.
    pub(crate) fn has_undone(&self, state: &str, target: &Secret) -> bool {
        let has_state = |generation: &Generation| generation.states.iter().any(|it| it == state);
        self.is_current_in(target)
            && !self.record.current().is_some_and(has_state)
            && self.record.previous().iter().any(|it| it.undone.is_some() && has_state(it))
    }

    fn is_current_in(&self, target: &Secret) -> bool {
        self.current_values()
            .is_some_and(|it| it.iter().all(|(key, value)| target.data.get(key) == Some(value)))
    }

    /// Makes the delivered values the current generation. If they are new, the one before them becomes `Kept`:
    /// replaced, but possibly still held. `states` names the GeneratorStates of their credentials, and `checked` is the
    /// result of their login check.
    pub(crate) fn follow(
        &mut self,
        Delivered { values, states, annotations, checked }: Delivered,
        now: Timestamp,
    ) {
        let Self { record, values: values_by_number, .. } = self;
        // Searches have proven that nobody holds a generation before this one.
        let verified = record.verified;

        // If the current generation has these values already, only its annotations are updated.
        let is_same =
            |it: &Generation| it.states == states && values_by_number.get(&it.number) == Some(&values);
        if let Some(current) = record.generations.last_mut().filter(|it| is_same(it)) {
            current.annotations = annotations;
            return;
        }

        // Give the values the next number, also if an undo has restored them from a `Kept` generation or from a `spare`
        // one, which is stored only for an undo.
        let mut new = Generation::new(record.current().map_or(1, |it| it.number.saturating_add(1)), now);
        let restored =
            record.generations.iter().rfind(|it| (it.fate == Fate::Kept || it.spare) && is_same(it));
        new.restores = restored.map(|it| it.number);
        new.restored_from = restored.and_then(Generation::created);

        // Note their login check. Without one, they inherit that of a generation with which they share a credential.
        new.logged_in = matches!(checked, Some(Checked::Accepted | Checked::CutOver));
        new.unaccepted = (checked == Some(Checked::Pending)).then_some(Unaccepted::Awaited);
        new.cut_over = checked == Some(Checked::CutOver);
        let mut sharing =
            record.generations.iter().filter(|it| it.states.iter().any(|name| states.contains(name)));
        new.inherits_check = !new.logged_in && sharing.any(|it| it.logged_in || it.inherits_check);

        // Update the generation that is being replaced, and note which of its keys have changed. It is `interrupted` if
        // workloads were still restarting for it, and `failed` if this is an undo.
        record.generations.iter_mut().for_each(|it| it.spare = false);
        let was_rolling =
            record.stage == Stage::Rolling && record.previous().iter().any(|it| it.fate == Fate::Kept);
        if let Some(replaced) = record.generations.last_mut() {
            replaced.replaces.clear();
            let replaced_values = values_by_number
                .get(&replaced.number)
                .filter(|it| it.len() <= MAX_COMPARED)
                .into_iter()
                .flatten();
            new.replaces = replaced_values
                .filter_map(|(key, old)| Some((key.clone(), values.get(key)? != old)))
                .collect();
            replaced.replaced = Some(new.delivered);
            replaced.interrupted = was_rolling;
            replaced.fate = Fate::Kept;
            replaced.rejected = new.cut_over;
            replaced.failed |= new.restores.is_some();
        }

        // Drop the generations that nobody needs any more, and one that has just been restored under the new number.
        record.generations.retain(|it| !is_settled(it, verified) && Some(it.number) != new.restores);
        new.states = states;
        new.annotations = annotations;
        values_by_number.insert(new.number, values);
        record.generations.push(new);

        // Forget the last rotation's troubles: a failed workload, unconfirmed revocations and copies of revoked values.
        record.halt.clear();
        record.unconfirmed.clear();
        record.revoked_copies.clear();
    }

    /// Records which values an undo has taken back, so that no refresh delivers them again. This does nothing unless
    /// the current generation restores the one that `request` names.
    pub(crate) fn note_undo(&mut self, owner: &ExternalSecret, request: &str) {
        if let [.., replaced, current] = self.record.generations.as_mut_slice()
            && current.restores.is_some_and(|number| request.parse() == Ok(number))
            && let Some((undone, restored)) =
                self.values.get(&replaced.number).zip(self.values.get(&current.number))
        {
            replaced.undone = Undone::new(undone, restored, request_digest(owner));
        }
    }

    /// Writes the companion Secret if it differs from `existing`. If the last step `was_blocked`, this writes in any
    /// case, because only a write shows whether the denial has ended.
    pub(crate) async fn store(
        &mut self,
        shared: &Shared,
        owner: &ExternalSecret,
        existing: Option<&Secret>,
        was_blocked: bool,
    ) -> Result<(), Failure> {
        let undos = self.record.generations.iter_mut().filter_map(|it| it.undone.as_mut());
        undos.for_each(|undone| convert_request(owner, undone));
        let mut wanted = self.write(owner, existing).map_err(|why| Failure::Permanent(why.to_owned()))?;
        internal::label(&mut wanted, &shared.own_labels_for(owner));
        if self.undo.is_none() {
            wanted.metadata.annotations.get_or_insert_default().remove(UNDO);
        }
        let _: IgnoredAny = match existing {
            Some(existing) if *existing == wanted && !was_blocked => return Ok(()),
            Some(_) => shared.api.update(&SECRETS, &key(owner), &wanted, FIELD_MANAGER).await?,
            None => shared.api.create(&SECRETS, &key(owner), "", &wanted, FIELD_MANAGER).await?,
        };
        Ok(())
    }

    /// Builds the Secret with this content, from `existing` if there is one. Old generations without a credential to
    /// revoke are dropped until it fits.
    fn write(&mut self, owner: &ExternalSecret, existing: Option<&Secret>) -> Result<Secret, &'static str> {
        let mut data = self.data();
        while MAX_BYTES < budget::size(&data) || MAX_GENERATIONS < self.record.generations.len() {
            let is_dispensable = |it: &Generation| it.states.is_empty() || it.fate == Fate::Revoked;
            // The latest predecessor always stays, because it is the one that somebody is about to revoke.
            let older = self.record.previous().split_last().map_or(&[][..], |(_, older)| older);
            // The fallback is dropped last, because its holders may have worked with no other generation.
            let fallback = fallback(&self.record);
            let dispensable = older.iter().enumerate().filter(|(_, it)| is_dispensable(it));
            match dispensable.min_by_key(|(_, it)| Some(it.number) == fallback) {
                Some((index, _)) => drop(self.record.generations.remove(index)),
                None if MAX_BYTES < budget::size(&data) => return Err("its values would exceed 1 MiB"),
                None => break,
            }
            data = self.data();
        }

        let key = key(owner);
        let mut secret = existing.cloned().unwrap_or_else(|| Secret::new(&key.namespace, &key.name));
        secret.data = data;
        secret.secret_type = Some(COMPANION_TYPE.to_owned());
        secret.metadata.owner_references = Some(vec![controller_reference(owner)]);
        let record = serde_json::to_string(&self.record).unwrap_or_default();
        secret.metadata.annotations.get_or_insert_default().insert(RECORD.to_owned(), record);
        Ok(secret)
    }

    /// The data of the Secret: each generation's values under its prefix. The latest good predecessor's values also
    /// appear under their plain keys, for programs that accept two passwords.
    fn data(&self) -> SecretMap {
        let held = self.record.generations.iter().filter(|it| !is_settled(it, self.record.verified));
        let held = Vec::from_iter(held.filter_map(|it| Some((it, self.values(it)?))));
        let kept = held.iter().filter(|(it, _)| it.fate == Fate::Kept);
        let previous = kept.max_by_key(|(it, _)| (!it.failed, !it.interrupted));
        let mut data = previous.map(|(_, values)| SecretMap::clone(values)).unwrap_or_default();
        data.retain(|key, _| !key.starts_with("generation-"));

        for (generation, values) in held {
            data.extend(values.iter().map(|(key, value)| (generation.prefix() + key, value.clone())));
        }
        data.extend(
            self.hand_made.iter().map(|(key, value)| (format!("{HAND_MADE_PREFIX}{key}"), value.clone())),
        );
        // Revoked secrets stay while a search may meet their copies. The target's history can lead the next rotation's
        // search to the same copy.
        if !self.record.is_verified() || !self.record.revoked_copies.is_empty() {
            data.extend(self.revoked.clone());
        }
        data
    }
}

/// The number of the generation to return to if the current one fails: the oldest kept one that has not failed,
/// counting from the last one whose rotation was verified. If there is none, it is the latest such generation before
/// that.
pub(crate) fn fallback(record: &Rotation) -> Option<u64> {
    let good = record.previous().iter().filter(|it| it.fate == Fate::Kept && !it.failed).map(|it| it.number);
    good.min_by_key(|number| (*number < record.verified, number.abs_diff(record.verified)))
}

/// Whether the credentials that have replaced those of `earlier` have passed a login check.
///
/// An edit of the template starts a generation that keeps its predecessor's credentials, so no check runs for it.
pub(crate) fn has_checked_successor(record: &Rotation, earlier: &Generation) -> bool {
    let Some(current) = record.current() else { return false };
    let has_current_credentials = |it: &Generation| !it.states.is_empty() && it.states == current.states;

    let was_checked_before = |it: &Generation| it.logged_in && !it.failed && has_current_credentials(it);
    current.logged_in || !has_current_credentials(earlier) && record.previous().iter().any(was_checked_before)
}

/// Whether a generation has the credential of the GeneratorState `state`.
pub(crate) fn is_listed(record: &Rotation, state: &String) -> bool {
    record.generations.iter().any(|it| it.states.contains(state))
}

/// Whether nobody holds `generation`, and nothing of it is left to revoke or to restore.
fn is_settled(generation: &Generation, verified: u64) -> bool {
    generation.fate.has_ended() && generation.number < verified && !generation.spare
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn passwords_that_never_worked_do_not_displace_the_one_in_use() {
        let owner = ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": {}})).unwrap();
        let mut companion = Companion::default();
        let mut secret = None;
        for number in 1..=20 {
            let values = SecretMap::from([("password".to_owned(), number.to_string().into())]);
            let delivered =
                Delivered { values, states: Vec::new(), annotations: BTreeMap::new(), checked: None };
            companion.follow(delivered, Timestamp::UNIX_EPOCH);
            companion.record.stage = Stage::Rolling;
            secret = Some(companion.write(&owner, None).unwrap());
        }
        let numbers = Vec::from_iter(companion.record.generations.iter().map(|it| it.number));
        assert_eq!(numbers, [1, 14, 15, 16, 17, 18, 19, 20]);
        let data = secret.unwrap().data;
        assert!(["generation-1.password", "password"].iter().all(|key| data[*key] == "1".to_owned().into()));
    }
}
