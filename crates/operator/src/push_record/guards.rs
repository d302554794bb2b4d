//! What a provider declares about its addresses.

use std::sync::Arc;

use coffer_providers::contract::Provider;
use coffer_providers::registry;

/// Yields `provider` and the built-in provider with the same key, because a wrapper may not forward the guards of
/// the provider that it wraps.
pub(crate) fn with_built_in(provider: &Arc<dyn Provider>) -> impl Iterator<Item = Arc<dyn Provider>> + use<> {
    [provider.clone()].into_iter().chain(registry::store(provider.key()))
}
