//! Why a generator has returned no values.

use coffer_providers::contract::ProviderError;
use coffer_runtime::api::ApiError;

use crate::internal;

/// A failed issue. Its message goes into the owner's condition.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Secret(#[from] internal::Error),
    #[error(transparent)]
    Generator(#[from] ProviderError),
    #[error("this generator needs GeneratorStates, which are disabled")]
    Unrecordable,
    #[error("error committing generator state: {0}")]
    Unrecorded(ApiError),
    #[error("{0}. No other is issued until you edit the generator or request a refresh")]
    Lost(ProviderError),
    #[error("the new credential has not logged in: {0}")]
    Untried(String),
    #[error(
        "no credential is free until that of GeneratorState {0} is retired. A rotation does that once nobody holds it \
         and coffer.dev/keep-for has passed, which you can shorten. To revoke it now, whoever holds it, set its \
         spec.garbageCollectionDeadline to a past time"
    )]
    Held(String),
    #[error("no credential is free, because {0}")]
    InUse(String),
    #[error("no credential is free while GeneratorState {0} is being revoked")]
    Revoking(String),
    #[error("no credential is free, because GeneratorState {0} cannot be revoked: {1}")]
    Unrevoked(String, String),
    #[error(
        "no credential is free, and one of them has no GeneratorState here. If nothing uses that one, end it on its \
         server, or with the command that coffer rotate --status shows"
    )]
    Foreign,
    #[error("no credential is free, because each is in a target. Give each ExternalSecret a user of its own")]
    Shared,
    #[error("{owner} rotates the user {account} already. Read its Secret, or use another user")]
    Taken { owner: String, account: String },
    #[error(
        "a new password ends this account's present one, so it needs an ExternalSecret with the annotation coffer.dev/retire, which restarts the holders"
    )]
    InPlaceWithoutRotation,
    #[error(
        "the target has the administrator's only password, so no deletion may take it along. Set target.creationPolicy to Merge, and target.deletionPolicy to Retain"
    )]
    OnlyCopy,
}
