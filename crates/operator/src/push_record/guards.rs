//! What a provider declares about its addresses.

use std::sync::Arc;

use coffer_providers::contract::Provider;
use coffer_providers::registry;

/// Yields `provider` and the built-in provider with the same key. A safety question, such as whether a write needs the
/// marker, goes to both, because a wrapper may not forward it to the provider that it wraps.
pub(crate) fn with_built_in(provider: &Arc<dyn Provider>) -> impl Iterator<Item = Arc<dyn Provider>> + use<> {
    [provider.clone()].into_iter().chain(registry::store(provider.key()))
}
