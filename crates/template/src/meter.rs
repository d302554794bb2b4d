//! Counts the steps and bytes of a computation, which may span many renders.
//!
//! Expensive work is charged before it starts, so a small allowance also bounds the time until the first error.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use crate::limits;

/// The bytes that one step copies.
const COPIED_PER_STEP: usize = 64;
/// A bound on the bytes that a decoder's tree needs for one byte of input.
const TREE_GROWTH: usize = 32;
/// The most that the YAML decoder holds for anchors and aliases together.
const ALIASES: usize = 2 * coffer_types::codec::limits::MAX_ALIAS_COST;

/// A limit that was exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Limit {
    /// [`limits::STEPS`].
    #[error("exceeded the limit of {} steps", limits::STEPS)]
    Steps,
    /// [`limits::MEMORY`].
    #[error("exceeded the memory limit of {} MiB", limits::MEMORY >> 20)]
    Memory,
    /// [`limits::DATA`].
    #[error("exceeded the limit of {} MiB of fetched and rendered data", limits::DATA >> 20)]
    Data,
    /// [`limits::TARGET`].
    #[error("exceeded the limit of {} MiB for the target", limits::TARGET >> 20)]
    Target,
    /// Other computations held the memory that this one needs for too long. A later attempt can succeed.
    #[error(
        "timed out waiting for memory that other large objects hold; look for one whose store does not respond"
    )]
    Wait,
    /// [`limits::TRAFFIC`].
    #[error("exceeded the limit of {} MiB of requests and responses", limits::TRAFFIC >> 20)]
    Traffic,
}

impl From<Limit> for String {
    fn from(limit: Limit) -> Self {
        limit.to_string()
    }
}

/// What a computation may still use. Clones share the counts. One thread computes, and any other may cancel.
#[derive(Clone)]
pub struct Meter(Arc<Counts>);

struct Counts {
    /// Negative once it is exceeded or cancelled.
    steps: AtomicI64,
    memory: AtomicUsize,
    data: AtomicUsize,
    exceeded: OnceLock<Limit>,
}

impl Default for Meter {
    /// The full [`limits`].
    fn default() -> Self {
        Self::new(limits::STEPS, limits::MEMORY, limits::DATA)
    }
}

impl Meter {
    /// Allows `steps`, `memory` bytes of intermediate values at a time, and `data` bytes of results.
    pub fn new(steps: usize, memory: usize, data: usize) -> Self {
        let steps = AtomicI64::new(steps.min(limits::STEPS) as i64);
        Self(Arc::new(Counts { steps, memory: memory.into(), data: data.into(), exceeded: OnceLock::new() }))
    }

    /// Pays for work that is about to start.
    pub fn spend(&self, steps: usize) -> Result<(), Limit> {
        let steps = if limits::STEPS < steps { limits::STEPS + 1 } else { steps } as i64;
        if self.0.steps.fetch_sub(steps, Relaxed) < steps { Err(self.exceed(Limit::Steps)) } else { Ok(()) }
    }

    /// Pays for copying `bytes`.
    pub fn copy(&self, bytes: usize) -> Result<(), Limit> {
        self.spend(bytes / COPIED_PER_STEP)
    }

    /// Checks the size of an intermediate value before it is allocated.
    pub fn fits(&self, bytes: usize) -> Result<(), Limit> {
        if self.memory_left() < bytes { Err(self.exceed(Limit::Memory)) } else { Ok(()) }
    }

    /// Counts a result that outlives the computation.
    pub fn keep(&self, bytes: usize) -> Result<(), Limit> {
        let left = self.data_left().checked_sub(bytes).ok_or_else(|| self.exceed(Limit::Data))?;
        self.0.data.store(left, Relaxed);
        Ok(())
    }

    /// Pays for decoding a JSON document.
    pub fn decode_json(&self, document: &[u8]) -> Result<(), Limit> {
        self.decode(document.len().saturating_mul(TREE_GROWTH))
    }

    /// Pays for decoding a YAML document. Each anchor can copy it once, and each alias can double it.
    pub fn decode_yaml(&self, document: &[u8]) -> Result<(), Limit> {
        let starts_node =
            |at: &usize| document[..*at].last().is_none_or(|byte| !byte.is_ascii_alphanumeric());
        let count = |sign| memchr::memchr_iter(sign, document).filter(starts_node).count();
        let tree = document.len().saturating_mul(TREE_GROWTH);
        let copies = count(b'&').saturating_mul(1 << count(b'*').min(30));
        self.decode(tree.saturating_add(tree.saturating_mul(copies).min(ALIASES)))
    }

    fn decode(&self, tree: usize) -> Result<(), Limit> {
        self.fits(tree)?;
        self.spend(tree / (8 * TREE_GROWTH))
    }

    /// Records that `limit` was exceeded, and returns it.
    #[cold]
    pub fn exceed(&self, limit: Limit) -> Limit {
        *self.0.exceeded.get_or_init(|| limit)
    }

    /// The first limit that was exceeded, even if the computation ignored the error.
    pub fn exceeded(&self) -> Option<Limit> {
        self.0.exceeded.get().copied()
    }

    /// Makes the next step fail.
    pub fn cancel(&self) {
        self.0.steps.store(-1, Relaxed);
    }

    /// The steps that remain.
    pub fn steps_left(&self) -> usize {
        usize::try_from(self.0.steps.load(Relaxed)).unwrap_or(0)
    }

    /// The bytes of results that remain.
    pub fn data_left(&self) -> usize {
        self.0.data.load(Relaxed)
    }

    pub(crate) fn memory_left(&self) -> usize {
        self.0.memory.load(Relaxed)
    }

    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), Limit> {
        self.fits(bytes)?;
        self.0.memory.store(self.memory_left() - bytes, Relaxed);
        self.copy(bytes)
    }

    /// Runs `render`, which frees all that it allocates.
    pub(crate) fn freeing<T>(&self, render: impl FnOnce() -> T) -> T {
        let before = self.memory_left();
        let result = render();
        self.0.memory.store(before, Relaxed);
        result
    }
}
