//! Counts the steps and bytes of a computation, which may span many renders.
//!
//! Expensive work is charged before it starts, so a small allowance also bounds the time until the first error.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use crate::limits;

/// The number of copied bytes that costs one step, the unit of the limit on computation.
const COPIED_PER_STEP: usize = 64;
/// A bound on the bytes that a decoder's tree needs for one byte of input.
const TREE_GROWTH: usize = 32;
/// The most bytes that the YAML decoder holds for anchors and aliases together.
const ALIASES: usize = 2 * coffer_types::codec::limits::MAX_ALIAS_COST;

/// The resource limit, such as that on computation or memory, that a render or a refresh has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    /// The computation took more than [`limits::STEPS`] steps.
    #[error("exceeded the limit of {} steps", limits::STEPS)]
    Steps,
    /// The intermediate values exceeded [`limits::MEMORY`].
    #[error("exceeded the memory limit of {} MiB", limits::MEMORY >> 20)]
    Memory,
    /// The fetched and rendered values exceeded [`limits::DATA`].
    #[error("exceeded the limit of {} MiB of fetched and rendered data", limits::DATA >> 20)]
    Data,
    /// The target's values exceeded [`limits::TARGET`].
    #[error("exceeded the limit of {} MiB for the target", limits::TARGET >> 20)]
    Target,
    /// Other computations held the memory that this one needs for too long. A later attempt can succeed.
    #[error(
        "timed out waiting for memory that other large objects hold; look for one whose store does not respond"
    )]
    Wait,
    /// The requests to stores and their responses exceeded [`limits::TRAFFIC`].
    #[error("exceeded the limit of {} MiB of requests and responses", limits::TRAFFIC >> 20)]
    Traffic,
}

impl From<Limit> for String {
    fn from(limit: Limit) -> Self {
        limit.to_string()
    }
}

/// The remaining budget of steps and bytes for one computation.
///
/// Clones share the budget. Only one thread may compute with it, but any other may cancel it.
#[derive(Clone)]
pub struct Meter(Arc<Counts>);

struct Counts {
    /// The steps that remain. It is negative once the limit is exceeded or the computation is cancelled.
    steps: AtomicI64,
    memory: AtomicUsize,
    data: AtomicUsize,
    exceeded: OnceLock<Limit>,
}

impl Default for Meter {
    /// Creates a meter with the full [`limits`].
    fn default() -> Self {
        Self::new(limits::STEPS, limits::MEMORY, limits::DATA)
    }
}

impl Meter {
    /// Creates a meter that allows `steps` steps, `memory` bytes of intermediate values at a time, and `data` bytes of
    /// results.
    pub fn new(steps: usize, memory: usize, data: usize) -> Self {
        let steps = AtomicI64::new(steps.min(limits::STEPS) as i64);
        Self(Arc::new(Counts { steps, memory: memory.into(), data: data.into(), exceeded: OnceLock::new() }))
    }

    /// Deducts `steps` for work that is about to start, and fails if fewer remain.
    pub fn spend(&self, steps: usize) -> Result<(), Limit> {
        let steps = if limits::STEPS < steps { limits::STEPS + 1 } else { steps } as i64;
        if self.0.steps.fetch_sub(steps, Relaxed) < steps { Err(self.exceed(Limit::Steps)) } else { Ok(()) }
    }

    /// Deducts the steps for copying `bytes` bytes.
    pub fn copy(&self, bytes: usize) -> Result<(), Limit> {
        self.spend(bytes / COPIED_PER_STEP)
    }

    /// Fails if an intermediate value of `bytes` bytes would exceed the remaining memory. It deducts nothing.
    pub fn fits(&self, bytes: usize) -> Result<(), Limit> {
        if self.memory_left() < bytes { Err(self.exceed(Limit::Memory)) } else { Ok(()) }
    }

    /// Deducts a result of `bytes` bytes, which outlives the computation, from the data budget.
    pub fn keep(&self, bytes: usize) -> Result<(), Limit> {
        let left = self.data_left().checked_sub(bytes).ok_or_else(|| self.exceed(Limit::Data))?;
        self.0.data.store(left, Relaxed);
        Ok(())
    }

    /// Checks the memory and deducts the steps for decoding a JSON document, before it is decoded.
    pub(crate) fn decode_json(&self, document: &[u8]) -> Result<(), Limit> {
        self.decode(document.len().saturating_mul(TREE_GROWTH))
    }

    /// Checks the memory and deducts the steps for decoding a YAML document, before it is decoded. Each anchor can copy
    /// the document once, and each alias can double it.
    pub fn decode_yaml(&self, document: &[u8]) -> Result<(), Limit> {
        let starts_node =
            |at: &usize| document[..*at].last().is_none_or(|byte| !byte.is_ascii_alphanumeric());
        let count = |sign| memchr::memchr_iter(sign, document).filter(starts_node).count();
        let tree = document.len().saturating_mul(TREE_GROWTH);
        let copies = count(b'&').saturating_mul(1 << count(b'*').min(30));
        self.decode(tree.saturating_add(tree.saturating_mul(copies).min(ALIASES)))
    }

    /// Checks the memory and deducts the steps for building a tree of `tree` bytes.
    fn decode(&self, tree: usize) -> Result<(), Limit> {
        self.fits(tree)?;
        self.spend(tree / (8 * TREE_GROWTH))
    }

    /// Records that `limit` was exceeded. Returns the first limit that was, which may be an earlier one.
    #[cold]
    pub fn exceed(&self, limit: Limit) -> Limit {
        *self.0.exceeded.get_or_init(|| limit)
    }

    /// The first limit that was exceeded, even if the computation ignored the error.
    pub fn exceeded(&self) -> Option<Limit> {
        self.0.exceeded.get().copied()
    }

    /// Cancels the computation by making its next step fail.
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

    /// Deducts the memory for an intermediate value, and the steps for filling it.
    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), Limit> {
        self.fits(bytes)?;
        self.0.memory.store(self.memory_left() - bytes, Relaxed);
        self.copy(bytes)
    }

    /// Runs `render`, and then returns the memory that it has allocated to the budget.
    pub(crate) fn freeing<T>(&self, render: impl FnOnce() -> T) -> T {
        let before = self.memory_left();
        let result = render();
        self.0.memory.store(before, Relaxed);
        result
    }
}
