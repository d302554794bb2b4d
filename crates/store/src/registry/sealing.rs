//! The transformers that encrypt each resource, which a reload replaces for all resources at once.
//!
//! One pointer holds the current configuration, and a resource checks it on every read and write. Once any
//! resource has used a new configuration, no resource can use the old one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use coffer_crypto::transformer::Transformer;

use crate::key_writes::{KeyWrites, Writes};

/// A function that returns the transformer, which encrypts and decrypts stored values, for a resource's group and
/// plural name.
pub type Transformers = Box<dyn Fn(&str, &str) -> Arc<dyn Transformer> + Send + Sync>;

/// A server's current encryption configuration, and the number of encryptions under each of its AES-GCM keys.
pub(crate) struct InUse {
    current: ArcSwap<Generation>,
    next_generation: AtomicU64,
    key_writes: KeyWrites,
}

/// One encryption configuration, numbered so that a resource can detect its replacement.
struct Generation {
    number: u64,
    transformers: Transformers,
}

impl InUse {
    pub(crate) fn new(transformers: Transformers) -> Arc<Self> {
        Arc::new(Self {
            current: ArcSwap::from_pointee(Generation { number: 0, transformers }),
            next_generation: AtomicU64::new(1),
            key_writes: KeyWrites::default(),
        })
    }

    /// Makes every resource read and write with `transformers` from now on.
    pub(crate) fn replace(&self, transformers: Transformers) {
        let number = self.next_generation.fetch_add(1, Ordering::Relaxed);
        self.current.store(Arc::new(Generation { number, transformers }));
    }

    /// The number of encryptions under each AES-GCM key.
    pub(crate) fn key_writes(&self) -> &KeyWrites {
        &self.key_writes
    }

    fn resolve(&self, generation: &Generation, group: &str, resource: &str) -> Resolved {
        let transformer = (generation.transformers)(group, resource);
        let writes = self.key_writes.of(&transformer.writes_under());
        Resolved { generation: generation.number, transformer, writes }
    }
}

/// Provides the transformer that encrypts and decrypts one resource, and follows reloads of the configuration.
pub(crate) struct Encryption {
    in_use: Arc<InUse>,
    group: String,
    resource: String,
    /// The resource's transformer under the encryption configuration that was current at the last call.
    cached: ArcSwap<Resolved>,
}

/// What encrypts one resource under one configuration, with the write counter of its key if that is an AES-GCM key.
pub(crate) struct Resolved {
    generation: u64,
    pub(crate) transformer: Arc<dyn Transformer>,
    pub(crate) writes: Option<Arc<Writes>>,
}

impl Encryption {
    pub(crate) fn new(in_use: Arc<InUse>, group: &str, resource: &str) -> Self {
        let cached = in_use.resolve(&in_use.current.load(), group, resource);
        let group = group.to_owned();
        let resource = resource.to_owned();
        Self { in_use, group, resource, cached: ArcSwap::from_pointee(cached) }
    }

    /// Returns what encrypts and decrypts the resource under the current configuration.
    pub(crate) fn current(&self) -> Guard<Arc<Resolved>> {
        let current = self.in_use.current.load();
        let cached = self.cached.load();
        if cached.generation == current.number {
            return cached;
        }

        let fresh = Arc::new(self.in_use.resolve(&current, &self.group, &self.resource));
        // Another thread may overwrite this with an older generation, which the next call detects.
        self.cached.store(Arc::clone(&fresh));
        Guard::from_inner(fresh)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;
    use std::sync::atomic::AtomicBool;

    use coffer_crypto::transformer::{Plain, TransformError};
    use parking_lot::Mutex;

    use super::*;

    struct Named(&'static str);

    impl Transformer for Named {
        fn from_storage(&self, _: &[u8], _: &[u8]) -> Result<Plain, TransformError> {
            Err(TransformError::new(String::new()))
        }

        fn to_storage(&self, _: &[u8], _: &[u8]) -> Result<Vec<u8>, TransformError> {
            Err(TransformError::new(String::new()))
        }

        fn writes_under(&self) -> String {
            self.0.to_owned()
        }
    }

    fn named(name: &'static str) -> Transformers {
        Box::new(move |_, _| Arc::new(Named(name)))
    }

    /// Returns the name of the transformer that each resource currently writes with.
    fn all(resources: &[Encryption]) -> Vec<String> {
        resources.iter().map(|one| one.current().transformer.writes_under()).collect()
    }

    fn resources(in_use: &Arc<InUse>) -> Vec<Encryption> {
        ["secrets", "configmaps", "pods"].map(|name| Encryption::new(in_use.clone(), "", name)).into()
    }

    /// While one resource is still looking up its new transformer, no other resource may use its old one.
    #[test]
    fn no_resource_sees_the_old_transformers_once_one_has_seen_the_new() {
        let in_use = InUse::new(named("old"));
        let resources = Arc::new(resources(&in_use));
        assert_eq!(all(&resources), ["old"; 3]);

        let inside = AtomicBool::new(false);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let known: Weak<Vec<Encryption>> = Arc::downgrade(&resources);
        let recorder = seen.clone();
        in_use.replace(Box::new(move |_, _| {
            if let Some(known) = known.upgrade()
                && !inside.swap(true, Ordering::SeqCst)
            {
                recorder.lock().push(all(&known));
            }
            Arc::new(Named("new"))
        }));

        assert_eq!(all(&resources), ["new"; 3]);
        assert_eq!(*seen.lock(), [["new"; 3]]);
    }

    /// A thread that uses several resources in turn never sees an older generation after a newer one.
    #[test]
    fn no_thread_sees_the_transformers_go_back() {
        const NAMES: [&str; 8] = ["0", "1", "2", "3", "4", "5", "6", "7"];
        let in_use = InUse::new(named(NAMES[0]));
        let resources = resources(&in_use);

        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut last = String::new();
                    while last != NAMES[7] {
                        for now in all(&resources) {
                            assert!(last <= now, "{now} after {last}");
                            last = now;
                        }
                    }
                });
            }
            for name in &NAMES[1..] {
                std::thread::yield_now();
                in_use.replace(named(name));
            }
        });
    }

    /// A replaced transformer, with its keys, is dropped once every resource has switched.
    #[test]
    fn replaced_transformers_are_dropped() {
        let old: Arc<dyn Transformer> = Arc::new(Named("old"));
        let given = old.clone();
        let gone = Arc::downgrade(&old);
        let in_use = InUse::new(Box::new(move |_, _| given.clone()));
        let resources = resources(&in_use);
        drop(old);
        in_use.replace(named("new"));
        assert!(gone.upgrade().is_some());
        all(&resources);
        assert!(gone.upgrade().is_none());
    }
}
