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
    "its login would send the operator's identity to {server}, and no generator of its owner does that; restore {generator}"
)]
pub(super) struct UnknownServer {
    server: String,
    generator: String,
}

/// `None` if `issuer` may log in. That result is remembered, because a generator is often deleted before its states.
pub(super) async fn unknown_server(
    case: &Case<'_>,
    issuer: &Resolved,
) -> Result<Option<UnknownServer>, ApiError> {
    let recipient = |it: &Resolved| it.generator().identity_recipient(it.spec(), &case.spec.state);
    let Some(server) = recipient(issuer) else { return Ok(None) };
    if case.shared.identity_recipients.lock().get(&case.state.uid) == Some(&server) {
        return Ok(None);
    }

    let noted = Note::of(case.object).and_then(|it| it.generator).map(GeneratorRef::from);
    for reference in noted.iter().chain(&case.generators().await) {
        match generator::resolve(case.shared, &case.key.namespace, reference).await {
            Ok(present) if present.is_ours(case.shared) && recipient(&present).as_ref() == Some(&server) => {
                case.shared.identity_recipients.lock().insert(case.state.uid.clone(), server);
                return Ok(None);
            }
            Err(Unresolved::Api(error)) => return Err(error),
            _ => {}
        }
    }

    let generator = match noted {
        Some(it) => format!("{} {}", it.kind, it.name),
        None => format!("its ExternalSecret and its {}", issuer.kind()),
    };
    Ok(Some(UnknownServer { server: coffer_http::redact_url(&server), generator }))
}
