//! Recognizes a pushed value after its source has changed, in a store without versions.
//!
//! Readers of a status need not be able to read Secrets, so a fingerprint is keyed with the operator's signing key. It
//! is valid for one PushSecret only, so that no other can be used to test guesses.

use coffer_model::hash;
use coffer_model::secret::SecretMap;
use coffer_providers::contract::{Push, PushRef};
use coffer_types::SecretBytes;

use super::observed::Target;
use crate::context::shared::Shared;

/// The hexadecimal digits that identify the key and the PushSecret.
const SIGNER_DIGITS: usize = 8;
/// The hexadecimal digits that identify the value.
const VALUE_DIGITS: usize = 16;

/// The fingerprint of `value` for the PushSecret `uid`. `None` while the key cannot be read.
pub(super) async fn of(shared: &Shared, uid: &str, value: SecretBytes) -> Option<String> {
    let sign = |digest: &str| shared.signer.sign(&shared.api, format!("pushed value {uid} {digest}"));
    let signer = sign("").await.ok()?;
    let value = sign(&hash::data_hash(&SecretMap::from([(String::new(), value)]))).await.ok()?;
    Some(format!("{signer:.SIGNER_DIGITS$}{value:.VALUE_DIGITS$}"))
}

/// The fingerprint of the value that a push sends to `target`.
pub(super) async fn of_source(shared: &Shared, uid: &str, target: &Target) -> Option<String> {
    let secret_key = target.next.source_key();
    let push = Push { secret: &target.secret, secret_key, remote: &PushRef::default(), metadata: None };
    of(shared, uid, push.value().ok()?).await
}

/// Whether two fingerprints are of the same value. `None` if they have different keys or PushSecrets.
pub(super) fn compare(one: &str, other: &str) -> Option<bool> {
    (one.get(..SIGNER_DIGITS)? == other.get(..SIGNER_DIGITS)?).then_some(one == other)
}
