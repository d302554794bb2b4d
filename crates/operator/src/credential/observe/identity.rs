//! Finds the author with whose authority a GeneratorState is renewed, surveyed and revoked.
//!
//! A tenant can write a GeneratorState, so the generator that it records proves nothing. It uses the operator's identity
//! only as a real generator does, and has that generator's author. A policy on generators then covers their states.
//! A generator is often deleted or edited before its states end, so the operator signs each state that matches one.
//!
//! The key is in the Secret `coffer-signing-key` of the operator's namespace. With `--namespace`, it is only in memory.

use std::time::Duration;

use coffer_model::Object;
use coffer_model::eso::generator::GeneratorRef;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::SecretBytes;
use serde_json::json;

use crate::context::shared::Shared;
use crate::credential::ledger::Edit;
use crate::credential::ledger::record::Note;
use crate::credential::ledger::stored::StoredState;
use crate::generator::{self, CLUSTER_GENERATORS, Resolved, Unresolved};

/// The most signatures of its generator that a GeneratorState keeps. It keeps several, so that operators with different
/// keys do not keep replacing each other's.
const MAX_SIGNATURES: usize = 8;
/// The pause after a failure to sign the generator that a GeneratorState records.
pub(crate) const RETRY: Duration = Duration::from_secs(30);

/// Why the generator that a GeneratorState records may not log in: nothing proves that it may send the operator's
/// identity to its server.
#[derive(Debug, thiserror::Error)]
#[error(
    "its login would send the operator's identity to {server}, and no generator of its owner may do that; restore {generator} with that server{condition}"
)]
pub(crate) struct UnknownServer {
    server: String,
    generator: String,
    condition: &'static str,
}

/// Whether the generator that a state records may log in, and as which generator.
enum Authority {
    /// This generator may log in for the state.
    Granted(Resolved),
    /// This existing generator has the recorded spec and may log in, but the state has no signature for it yet.
    Unsigned(Resolved),
    Denied(UnknownServer),
}

/// Signs the generator that a GeneratorState records, so that it may still revoke the credential after the generator
/// object is deleted. Returns whether it wrote a signature, which it does only if one is needed and none is valid.
pub(crate) async fn sign(stored: &StoredState<'_>) -> Result<bool, ApiError> {
    let Some(issuer) = stored.issuer().filter(|it| it.is_ours(stored.shared)) else { return Ok(false) };
    let Authority::Unsigned(resolved) = authority(stored, issuer).await? else { return Ok(false) };
    let new = signature(stored, resolved.is_cluster_wide()).await?;
    let all = Vec::from_iter([new].into_iter().chain(stored.signatures()).take(MAX_SIGNATURES));
    stored.edit(&[Edit::Signatures(all)]).await.map(|()| true)
}

/// The generator that may log in to renew or revoke the credential. That is normally `issuer`, the one that the
/// GeneratorState records, but a tenant could have forged that.
pub(crate) async fn permitted_login(
    stored: &StoredState<'_>,
    issuer: Resolved,
) -> Result<Result<Resolved, UnknownServer>, ApiError> {
    Ok(match authority(stored, issuer).await? {
        Authority::Granted(resolved) | Authority::Unsigned(resolved) => {
            Ok(resolved.with_administrator(stored.shared).await?)
        }
        Authority::Denied(why) => Err(why),
    })
}

/// The generator that may log in for the credential of the GeneratorState `object`. `None` if its kind is unknown or it
/// may not log in.
pub(crate) async fn generator_of(
    shared: &Shared,
    key: &ObjectKey,
    object: &Object,
) -> Result<Option<Resolved>, ApiError> {
    let stored = StoredState::new(shared, key, object);
    let Some(issuer) = stored.issuer() else { return Ok(None) };
    Ok(permitted_login(&stored, issuer).await?.ok())
}

/// Decides whether `issuer`, the generator that the GeneratorState records, may log in. A tenant can write a
/// GeneratorState, so a login with the operator's identity or a ClusterGenerator's rights needs proof.
///
/// The operator's identity is its own credential, such as its token. In an isolated namespace, only a ClusterGenerator
/// may use it.
async fn authority(stored: &StoredState<'_>, issuer: Resolved) -> Result<Authority, ApiError> {
    let namespace = &stored.key.namespace;
    // `server` is where the login would send the operator's identity. It is `None` if the spec names no such server.
    let identity_server_of = |it: &Resolved| it.identity_recipient(&stored.spec.state);
    let server = identity_server_of(&issuer);
    let is_isolated = stored.shared.is_isolated(namespace);

    // No proof is needed without the operator's identity or a ClusterGenerator's rights. Those rights matter only in an
    // isolated namespace, for a generator that calls a service. Coffer's annotation on the state names the generator.
    let named_generator = Note::of(stored.object).and_then(|it| it.generator).map(GeneratorRef::from);
    let may_be_cluster_generator =
        named_generator.as_ref().is_none_or(|it| it.kind == CLUSTER_GENERATORS.kind);
    let needs_cluster_rights = is_isolated && may_be_cluster_generator && !generator::is_local(issuer.kind());
    if server.is_none() && !needs_cluster_rights {
        return Ok(Authority::Granted(issuer));
    }

    // The operator's signature on the state is proof. It says whether the generator was a ClusterGenerator.
    let is_signed_cluster_wide = is_signed(stored, true).await;
    if matches!(is_signed_cluster_wide, Ok(true)) {
        return Ok(Authority::Granted(issuer.cluster_wide()));
    }
    if !is_isolated && is_signed_cluster_wide.is_ok() && is_signed(stored, false).await? {
        return Ok(Authority::Granted(issuer));
    }

    // An existing generator with the same spec is proof too, and an edited one may log in as a substitute.
    let mut substitute = None;
    for reference in named_generator.iter().chain(&candidates(stored).await) {
        let present = match generator::resolve(stored.shared, namespace, reference).await {
            Ok(present) if present.is_ours(stored.shared) && present.kind() == issuer.kind() => present,
            Err(Unresolved::Api(error)) => return Err(error),
            _ => continue,
        };
        let may_use_identity = !is_isolated || present.is_cluster_wide();
        if may_use_identity && present.spec() == issuer.spec() {
            return Ok(Authority::Unsigned(present));
        }
        // A substitute logs in with its own spec, because a forged path or header could expose the identity too.
        let can_substitute = match identity_server_of(&present) {
            Some(its_server) => may_use_identity && Some(its_server) == server,
            // It now has a login of its own instead of the identity, and rejects the lease of another server.
            None => named_generator.as_ref().is_some_and(|it| it.name == reference.name),
        };
        substitute = substitute.or(can_substitute.then_some(present));
    }

    // An error in reading the signing key matters only now that no generator has matched.
    is_signed_cluster_wide?;

    // There is no proof. A login without the operator's identity may still try with the namespace's own rights.
    let Some(server) = server else { return Ok(Authority::Granted(issuer)) };

    // Any other needs the substitute, or is denied with a message that says what to restore.
    let generator = match named_generator {
        Some(it) => format!("{} {}", it.kind, it.name),
        None => format!("its ExternalSecret and its {}", issuer.kind()),
    };
    let needs_login = is_isolated && !may_be_cluster_generator;
    let condition = if needs_login { " and a login of the namespace" } else { "" };
    let unknown = UnknownServer { server: coffer_http::redact_url(&server), generator, condition };
    Ok(substitute.map_or(Authority::Denied(unknown), Authority::Granted))
}

/// The existing generators that may prove the one in a GeneratorState genuine, which are those of its owner. A state
/// that revokes a leftover has no owner, so any ClusterGenerator that its namespace uses may.
async fn candidates(stored: &StoredState<'_>) -> Vec<GeneratorRef> {
    let mut references = stored.generators().await;
    if references.is_empty() {
        let specs = stored
            .shared
            .caches
            .external_secrets
            .select(&stored.key.namespace, |_, it| it.spec.as_ref().ok().cloned());
        let all = specs.iter().flat_map(|it| it.generators()).map(|(_, it)| it);
        references.extend(all.filter(|it| it.kind == CLUSTER_GENERATORS.kind).cloned());
        references.sort_by(|one, other| one.name.cmp(&other.name));
        references.dedup_by(|one, other| one.name == other.name);
    }
    references
}

/// Signs the recorded generator and identifier. The signature covers the state's UID, so it is invalid on another state
/// or in another namespace.
async fn signature(stored: &StoredState<'_>, is_cluster_wide: bool) -> Result<String, ApiError> {
    let mut message = json!([stored.record.uid, is_cluster_wide, stored.spec.resource, stored.spec.state]);
    message.sort_all_objects();
    stored.shared.signer.sign(&stored.shared.api, message.to_string()).await
}

/// Whether the operator has signed the generator in the GeneratorState, as a ClusterGenerator or as a namespaced one.
async fn is_signed(stored: &StoredState<'_>, is_cluster_wide: bool) -> Result<bool, ApiError> {
    if stored.signatures().is_empty() {
        return Ok(false);
    }
    let expected = SecretBytes::from(signature(stored, is_cluster_wide).await?);
    Ok(stored.signatures().into_iter().map(SecretBytes::from).any(|it| it == expected))
}
