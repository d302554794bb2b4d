//! What a provider declares about its addresses. If the provider is not configured, every guard applies.

use std::sync::Arc;

use coffer_providers::contract::Provider;
use coffer_providers::registry;

use super::ledger::Location;
use crate::view::View;

/// Whether the provider rejects a write to an unmarked secret at `location`, whatever the PushSecret permits.
pub(super) fn requires_marker(view: &View, location: &Location) -> bool {
    applies(view, location, |provider| provider.requires_marker(&location.address))
}

/// Whether `location` may be a Kubernetes Secret, and so a source.
pub(super) fn may_be_kubernetes_secret(view: &View, location: &Location) -> bool {
    applies(view, location, |provider| provider.writes_kubernetes_secrets())
}

/// `provider` and the built-in one of its key, because a wrapper of that one may not pass its guards on.
pub(crate) fn with_built_in(provider: &Arc<dyn Provider>) -> impl Iterator<Item = Arc<dyn Provider>> + use<> {
    [provider.clone()].into_iter().chain(registry::store(provider.key()))
}

fn applies(view: &View, location: &Location, guard: impl FnMut(Arc<dyn Provider>) -> bool) -> bool {
    let configured = view.resolver.connections.provider_by_key(&location.provider);
    configured.is_none_or(|provider| with_built_in(provider).any(guard))
}
