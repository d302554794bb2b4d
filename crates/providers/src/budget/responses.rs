//! What the responses of stores cost a reconcile.
//!
//! Memory is reserved for a response before it is buffered, under the same rules as for fetched data. The reconcile
//! keeps that memory until its reads end, so it also covers the value that is taken from the response. A response
//! for which no memory is available is dropped, and requested again after the wait.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

use coffer_http::BodyGate;
use coffer_template::{Limit, limits};
use futures::FutureExt as _;

use super::Budget;
use super::tree::tree_size;

/// The bytes that each request to a store counts for against a reconcile's limit on traffic, besides its response.
const REQUEST: usize = 8 << 10;
/// Only the estimated size of a decoded response divided by this number is reserved in memory, because it is
/// short-lived.
const TREE_DISCOUNT: usize = 4;

tokio::task_local! {
    /// Set while a read runs inside [`Budget::read`], where a lack of memory fails at once instead of waiting.
    static READING: ();
}

impl Budget {
    /// Runs a read from a store within this reconcile's limits. If it fails because other reconciles hold the memory,
    /// waits for that and runs it again.
    ///
    /// Nothing inside `read` waits for memory, so it may hold a lock that other reconciles need.
    pub async fn read<T, E: From<Limit>, F: Future<Output = Result<T, E>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, E> {
        loop {
            self.0.lacks_room.store(false, Relaxed);
            let result = self.clone().scope(READING.scope((), read())).await;
            if result.is_ok() || !self.0.lacks_room.load(Relaxed) {
                return result;
            }
            self.wait_for_room().await?;
        }
    }

    /// Called when a reconcile has finished reading from stores. If it needed one of the few permits for much memory
    /// only for the responses, this returns the permit. The caller must hold nothing but counted data.
    pub fn end_reads(&self) {
        let seat = &self.0.seat;
        // A budget from `for_rehearsal` shares the permit, with data that this budget does not count.
        let is_alone = Arc::strong_count(seat) == 1;
        if is_alone && seat.admission().initialized() && self.0.cover(self.0.data.load(Relaxed)) {
            *seat.admission.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();
        }
    }

    /// Whether a failure may be due to this reconcile's own limits on memory and computation. Other reconciles must not
    /// share such a failure.
    pub fn is_exhausted(&self) -> bool {
        self.exceeded().is_some() || self.0.lacks_room.load(Relaxed)
    }

    /// Reserves memory for `bytes` if that needs no wait, and returns whether the reconcile has it.
    pub fn try_hold(&self, bytes: usize) -> bool {
        let seat = &self.0.seat;
        let admission = seat.admission();
        if admission.initialized() || self.0.cover(bytes) {
            return true;
        }
        // tokio would otherwise report a free permit as pending when the task has run for long.
        let admit = tokio::task::unconstrained(admission.get_or_init(|| seat.pool.admit(&seat.namespace)));
        let is_admitted = admit.now_or_never().is_some();
        if is_admitted {
            self.0.repay();
        }
        is_admitted
    }

    /// Reserves memory for `bytes` without waiting, for a caller that cannot continue without it. A failure is
    /// recorded, so that an enclosing [`Self::read`] waits and tries again.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), Limit> {
        if self.try_hold(bytes) {
            return Ok(());
        }
        self.0.lacks_room.store(true, Relaxed);
        Err(Limit::Wait)
    }

    /// Waits for one of the few permits that let a reconcile hold much memory. Inside [`Self::read`], it fails at once,
    /// and `read` does the waiting.
    pub(crate) async fn wait_for_room(&self) -> Result<(), Limit> {
        if READING.try_with(|()| ()).is_ok() {
            return Err(Limit::Wait);
        }
        if !self.wait(self.0.admit()).await {
            return Err(self.exceed(Limit::Wait));
        }
        self.0.repay();
        self.0.lacks_room.store(false, Relaxed);
        Ok(())
    }

    /// Counts a request against the reconcile's limit on traffic, and returns the callback that reserves memory for its
    /// response before that is buffered.
    ///
    /// Only this checks [`limits::TRAFFIC`], so the response to an executed request is never lost to that limit.
    pub(crate) fn start_request(&self) -> Result<BodyGate, Limit> {
        if limits::TRAFFIC < self.0.traffic.fetch_add(REQUEST, Relaxed) {
            return Err(self.exceed(Limit::Traffic));
        }
        let budget = self.clone();
        Ok(BodyGate::new(move |size| budget.hold(size).is_ok()))
    }

    /// Whether memory for a response or other data could not be reserved, because other reconciles hold it.
    pub(crate) fn lacks_room(&self) -> bool {
        self.0.lacks_room.load(Relaxed)
    }

    /// Counts a response before any provider decodes it, and returns the bytes that are reserved for it.
    pub(crate) fn receive(&self, body: &[u8]) -> Result<usize, Limit> {
        let tree = tree_size(body);
        self.0.traffic.fetch_add(body.len() + tree, Relaxed);
        if limits::MEMORY < tree {
            return Err(self.exceed(Limit::Memory));
        }
        let room = body.len().max(tree / TREE_DISCOUNT);
        self.hold(room).map(|()| room)
    }
}
