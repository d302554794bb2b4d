//! Records in the companions how a credential has ended, before its GeneratorState goes.

use coffer_model::annotations::rotation::{self, Fate, RECORD, Rotation};
use coffer_model::secret::Secret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use serde::de::IgnoredAny;
use serde_json::json;

use super::stored::StoredState;
use crate::context::shared::FIELD_MANAGER;

const MAX_ATTEMPTS: usize = 5;

pub(crate) async fn note_revoked(stored: &StoredState<'_>) -> Result<(), ApiError> {
    let name = &stored.key.name;
    edit(stored, |record| {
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

/// A rotation notices that by itself only for a state that one of its generations lists.
pub(crate) async fn note_unconfirmed(stored: &StoredState<'_>) -> Result<(), ApiError> {
    edit(stored, |record| record.unconfirmed.extend([stored.key.name.clone()])).await
}

async fn edit(stored: &StoredState<'_>, change: impl Fn(&mut Rotation)) -> Result<(), ApiError> {
    for writer in stored.writers().await {
        let key = stored.beside(&rotation::companion(&writer.key.name));
        // The rotation writes it too, and a later pass could no longer see the credential pass its check.
        let mut attempts = 1;
        while let Err(error) = try_edit(&stored.shared.api, &key, &change).await {
            if !error.is_conflict() || MAX_ATTEMPTS <= attempts {
                return Err(error);
            }
            attempts += 1;
        }
    }
    Ok(())
}

async fn try_edit(api: &Api, key: &ObjectKey, change: impl Fn(&mut Rotation)) -> Result<(), ApiError> {
    let Some(mut companion) = api.get::<Secret>(&SECRETS, key).await? else { return Ok(()) };
    let Some(before) = Rotation::of(&companion.metadata) else { return Ok(()) };

    let mut record = before.clone();
    change(&mut record);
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
