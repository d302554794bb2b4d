//! Records in the companions how a credential has ended, before its GeneratorState goes.

use coffer_model::annotations::rotation::{self, Fate, RECORD, Rotation};
use coffer_model::annotations::server::Revocation;
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use serde::de::IgnoredAny;
use serde_json::json;

use super::companion::REVOKED_PREFIX;
use super::saved::Saved;
use super::stored::StoredState;
use crate::context::shared::FIELD_MANAGER;
use crate::credential::ledger;

/// How often a write to the companion is tried after conflicts.
const MAX_ATTEMPTS: usize = 5;
/// The most revocations that a companion records.
const MAX_REVOCATIONS: usize = 20;
/// The largest identifier of a revoked credential that a companion records, in bytes. The servers that can list their
/// credentials have shorter ones.
const MAX_MARK: usize = 1024;
/// The most bytes of revoked secrets that a companion keeps.
const MAX_REVOKED_BYTES: usize = 16 << 10;

/// Records that the server has confirmed the credential's revocation, in the companion of each ExternalSecret that has
/// issued it or writes its destination.
pub(crate) async fn note_revoked(stored: &StoredState<'_>, saved: Option<&Saved>) -> Result<(), ApiError> {
    let name = &stored.key.name;
    edit(stored, |owner, record, data| {
        remember(stored, owner, record);
        if let Some(saved) = saved.filter(|it| !it.is_rendered && !record.is_verified()) {
            keep_secrets(name, saved, data);
        }
        for generation in record.generations.iter_mut().filter(|it| it.states.contains(name)) {
            generation.revoked.insert(name.clone());
        }
        // No generation names an original credential. It was in the last one before the generator's first.
        let mut replaced = record.generations.iter_mut().filter(|it| it.fate != Fate::Current);
        if let Some(original) = replaced.rfind(|it| stored.record.is_original && it.states.is_empty()) {
            original.fate = Fate::Revoked;
            original.spare = false;
        }
    })
    .await
}

/// Records the revoked credential's identifier, so that Coffer notices if a restore of the server enables it again.
/// Leases are left out, because no server lists them. So is a hand-made password, whose identifier is that of any
/// password which a person sets.
fn remember(stored: &StoredState<'_>, owner: &ExternalSecret, record: &mut Rotation) {
    let mark = &stored.spec.state;
    let can_return =
        stored.record.term.is_none() && !stored.record.is_original && mark.to_string().len() <= MAX_MARK;
    if !can_return || record.revocations.iter().any(|it| it.mark == *mark && it.owner == owner.uid) {
        return;
    }

    let mut revocation = Revocation { mark: mark.clone(), ..Revocation::default() };
    revocation.owner.clone_from(&owner.uid);
    revocation.leaked = ledger::is_leaked(stored.shared, stored.key, &stored.record);
    record.revocations.push(revocation);
    record.revocations.drain(..record.revocations.len().saturating_sub(MAX_REVOCATIONS));
}

/// Adds the secrets of the GeneratorState `name` to the companion's `data`, so that their copies can be ignored.
fn keep_secrets(name: &str, saved: &Saved, data: &mut SecretMap) {
    let kept = data.iter().filter(|(key, _)| key.starts_with(REVOKED_PREFIX)).map(|(_, value)| value);
    if MAX_REVOKED_BYTES < kept.chain(saved.recognized_secrets()).map(|it| it.len()).sum() {
        return;
    }
    for (index, secret) in saved.recognized_secrets().enumerate() {
        data.insert(format!("{REVOKED_PREFIX}{:.12}-{index}", hash::text_hash(name)), secret.clone());
    }
}

/// Records in the companions that the credential has ended without its server's confirmation. A rotation notices that
/// by itself only for a state that one of its generations lists.
pub(crate) async fn note_unconfirmed(stored: &StoredState<'_>) -> Result<(), ApiError> {
    edit(stored, |_, record, _| record.unconfirmed.extend([stored.key.name.clone()])).await
}

/// Whether a companion records that the server has rejected the credential's generation at a cut-over.
pub(crate) async fn was_rejected(stored: &StoredState<'_>) -> Result<bool, ApiError> {
    for writer in stored.writers().await {
        let key = stored.sibling_key(&rotation::companion(&writer.key.name));
        let companion = stored.shared.api.get::<Secret>(&SECRETS, &key).await?;
        let record = companion.and_then(|it| Rotation::of(&it.metadata)).unwrap_or_default();
        if record.previous().iter().any(|it| it.rejected && it.states.contains(&stored.key.name)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Applies `change` to the companion of each ExternalSecret that has issued the credential or writes its destination.
async fn edit(
    stored: &StoredState<'_>,
    change: impl Fn(&ExternalSecret, &mut Rotation, &mut SecretMap),
) -> Result<(), ApiError> {
    for writer in stored.writers().await {
        let key = stored.sibling_key(&rotation::companion(&writer.key.name));
        // The rotation writes the companion too. A conflict is retried here, because a later pass could no longer see
        // the credential pass its check.
        let mut attempts = 1;
        while let Err(error) =
            try_edit(&stored.shared.api, &key, |record, data| change(&writer, record, data)).await
        {
            if !error.is_conflict() || MAX_ATTEMPTS <= attempts {
                return Err(error);
            }
            attempts += 1;
        }
    }
    Ok(())
}

async fn try_edit(
    api: &Api,
    key: &ObjectKey,
    change: impl Fn(&mut Rotation, &mut SecretMap),
) -> Result<(), ApiError> {
    let Some(mut companion) = api.get::<Secret>(&SECRETS, key).await? else { return Ok(()) };
    let Some(before) = Rotation::of(&companion.metadata) else { return Ok(()) };

    let mut record = before.clone();
    change(&mut record, &mut companion.data);
    if record == before {
        return Ok(());
    }
    companion
        .metadata
        .annotations
        .get_or_insert_default()
        .insert(RECORD.to_owned(), json!(record).to_string());
    api.update::<IgnoredAny>(&SECRETS, key, &companion, FIELD_MANAGER).await.map(drop)
}
