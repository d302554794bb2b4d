//! The built-in stores and generators. The operator, the CRDs and the reference pages all use these lists.

use std::sync::{Arc, LazyLock};

use schemars::Schema;
use serde_json::Value as Json;

use crate::contract::{
    Evidence, GeneratorKind, Operation, OwnIdentity, Provider, Selectors, StoreBackend, Tested, schema,
};

/// A store or generator that Coffer implements.
pub(crate) struct Listed<T> {
    /// Its key in `spec.provider`, or its kind.
    pub(crate) name: &'static str,
    pub(crate) feature: &'static str,
    /// `None` if this build lacks the feature.
    pub(crate) built: Option<T>,
}

/// Lists implementations as `NAME if FEATURE => VALUE`, and passes the values of the enabled features to `$entry`.
macro_rules! listed {
    ($entry:path; $($name:literal if $feature:literal => $value:expr,)*) => {
        vec![$({
            #[cfg(feature = $feature)]
            let built = Some($entry($value));
            #[cfg(not(feature = $feature))]
            let built = None;
            $crate::registry::Listed { name: $name, feature: $feature, built }
        },)*]
    };
}
pub(crate) use listed;

pub(crate) static STORES: LazyLock<Vec<Listed<StoreEntry>>> = LazyLock::new(crate::stores::all);
pub(crate) static GENERATORS: LazyLock<Vec<Listed<GeneratorKind>>> = LazyLock::new(crate::generators::all);

/// The built-in stores, sorted by key.
pub fn stores() -> Vec<&'static StoreEntry> {
    STORES.iter().filter_map(|it| it.built.as_ref()).collect()
}

/// The built-in generators, sorted by kind.
pub fn generators() -> Vec<GeneratorKind> {
    GENERATORS.iter().filter_map(|it| it.built.clone()).collect()
}

fn find<T>(all: &'static [Listed<T>], name: &str) -> Option<&'static T> {
    all.iter().find(|it| it.name == name)?.built.as_ref()
}

/// The built-in store with this key in `spec.provider`.
pub fn store(key: &str) -> Option<Arc<dyn Provider>> {
    Some(find(&STORES, key)?.provider.clone())
}

/// The built-in generator of this kind.
pub fn generator(kind: &str) -> Option<GeneratorKind> {
    find(&GENERATORS, kind).cloned()
}

/// How the built-in store with this key proves that a secret does not exist. `None` if it cannot be read.
pub fn absence(key: &str) -> Option<Evidence> {
    find(&STORES, key).filter(|it| it.operations.contains(&Operation::Read)).map(|it| it.absence)
}

/// The part of `spec` that may log in with the operator's own identity. `kind` is a store's key or a generator's kind.
pub(crate) fn own_identity(kind: &str, spec: &Json) -> Option<OwnIdentity> {
    match find(&STORES, kind) {
        Some(store) => (store.own_identity)(spec),
        None => (find(&GENERATORS, kind)?.own_identity)(spec),
    }
}

/// The address of a store for display, without a user name, password or query. It opens no connection.
///
/// `spec` is the value of `key` in `spec.provider`. The result is `None` if the provider is not built in, or if
/// the spec is invalid or does not determine an address.
pub fn address(key: &str, spec: &Json) -> Option<String> {
    store(key)?.address(spec).filter(|address| !address.is_empty())
}

/// Returns a name for the secret at `remote_key` that is the same for every spelling of the store and the key, so that
/// two references can be compared. `key` selects the provider, which may have no such names.
pub fn locate(key: &str, spec: &Json, remote_key: &str) -> Option<String> {
    store(key)?.locate(spec, remote_key)
}

/// A store, and what it declares about itself.
pub struct StoreEntry {
    /// The implementation.
    pub provider: Arc<dyn Provider>,
    /// The fields that each kind of its stores applies.
    pub selectors: &'static [Selectors],
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
    pub(crate) operations: &'static [Operation],
    pub(crate) tested: Tested,
    absence: Evidence,
    own_identity: fn(&Json) -> Option<OwnIdentity>,
}

impl StoreEntry {
    pub(crate) fn new<B: StoreBackend>(backend: B) -> Self {
        Self {
            provider: Arc::new(backend),
            selectors: B::SELECTORS,
            schema: schema::<B::Spec>,
            operations: B::OPERATIONS,
            tested: B::TESTED,
            absence: B::ABSENCE,
            own_identity: B::own_identity,
        }
    }
}
