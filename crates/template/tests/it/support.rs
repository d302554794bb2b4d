//! A deterministic engine. The benchmark and the fuzzer share it, so that they need not build `coffer-sim`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coffer_template::Engine;
use coffer_types::SecretBytes;
use coffer_types::random::{Random, RandomError};
use coffer_types::time::{Clock, Sleep};
use jiff::Timestamp;

/// The password in this data starts with `CANARY`.
pub(crate) const VALUES: &str = include_str!("../golden/data.json");

pub(crate) fn engine() -> Engine {
    let world = Arc::new(World(AtomicU64::new(0)));
    Engine::new(world.clone(), world)
}

pub(crate) fn data(json: &str) -> BTreeMap<String, SecretBytes> {
    let strings: BTreeMap<String, String> = serde_json::from_str(json).expect("a map of strings");
    strings.into_iter().map(|(key, value)| (key, value.into())).collect()
}

struct World(AtomicU64);

impl Random for World {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), RandomError> {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        buffer.fill_with(|| hasher.hash_one(self.0.fetch_add(1, Ordering::Relaxed)) as u8);
        Ok(())
    }
}

impl Clock for World {
    fn now(&self) -> Timestamp {
        Timestamp::constant(1_700_000_000, 0)
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, _: Duration) -> Sleep {
        Box::pin(std::future::pending())
    }
}
