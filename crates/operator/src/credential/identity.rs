//! Keeps a GeneratorState from sending the operator's identity to a server of its author's choice.
//!
//! A tenant can write a GeneratorState, so the generator that it records proves nothing. Its server gets the operator's
//! identity only if a real generator sends it there too. A policy on generators then covers their states.

use coffer_model::eso::generator::GeneratorRef;
use coffer_runtime::api::ApiError;

use super::case::Case;
use crate::generator::{self, Resolved, Unresolved};
use crate::generator_state::Note;

/// Why the recorded generator may not log in.
#[derive(Debug, thiserror::Error)]
#[error(
    "its login would send the operator's identity to {server}, and no generator of its owner does that; restore {generator} with that server"
)]
pub(super) struct UnknownServer {
    server: String,
    generator: String,
}

/// Looks for the generator while it exists, because it is often deleted before its states.
pub(super) async fn remember_recipient(case: &Case<'_>) -> Result<(), ApiError> {
    let Some(issuer) = case.issuer() else { return Ok(()) };
    permitted_login(case, issuer).await.map(drop)
}

/// The generator that may log in to renew or revoke the credential of `issuer`. That is normally `issuer` itself.
pub(super) async fn permitted_login(
    case: &Case<'_>,
    issuer: Resolved,
) -> Result<Result<Resolved, UnknownServer>, ApiError> {
    let recipient = |it: &Resolved| it.generator().identity_recipient(it.spec(), &case.spec.state);
    let Some(server) = recipient(&issuer) else { return Ok(Ok(issuer)) };
    if case.shared.identity_recipients.lock().get(&case.state.uid) == Some(&server) {
        return Ok(Ok(issuer));
    }

    let noted = Note::of(case.object).and_then(|it| it.generator).map(GeneratorRef::from);
    for reference in noted.iter().chain(&case.generators().await) {
        let present = match generator::resolve(case.shared, &case.key.namespace, reference).await {
            Ok(present) if present.is_ours(case.shared) && present.kind() == issuer.kind() => present,
            Err(Unresolved::Api(error)) => return Err(error),
            _ => continue,
        };
        match recipient(&present) {
            Some(named) if named == server => {
                case.shared.identity_recipients.lock().insert(case.state.uid.clone(), server);
                return Ok(Ok(issuer));
            }
            // The team has given the generator a login of its own. It rejects the lease of another server.
            None if noted.as_ref().is_some_and(|it| it.name == reference.name) => return Ok(Ok(present)),
            _ => {}
        }
    }

    let generator = match noted {
        Some(it) => format!("{} {}", it.kind, it.name),
        None => format!("its ExternalSecret and its {}", issuer.kind()),
    };
    Ok(Err(UnknownServer { server: coffer_http::redact_url(&server), generator }))
}
