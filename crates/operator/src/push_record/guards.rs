//! What a provider declares about its addresses.

use std::sync::Arc;

use coffer_providers::contract::Provider;
use coffer_providers::registry;

/// `provider` and the built-in one of its key, because a wrapper of that one may not pass its guards on.
pub(crate) fn with_built_in(provider: &Arc<dyn Provider>) -> impl Iterator<Item = Arc<dyn Provider>> + use<> {
    [provider.clone()].into_iter().chain(registry::store(provider.key()))
}
