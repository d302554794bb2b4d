//! Connections that have not finished their TLS handshake.
//!
//! A silent client holds a socket until its handshake times out. The number of such connections is limited, and at
//! the limit the oldest is cut off for the newest. A real client finishes its handshake within milliseconds, and so
//! never waits behind silent ones.
//!
//! The limit is 1,024 connections, for 10 s each. kube-apiserver is limited only by its file descriptors.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The connections that are in their TLS handshake. At the limit, the oldest is cut off, so that silent clients cannot
/// block others.
#[derive(Clone)]
pub(super) struct HalfOpen(Arc<Mutex<Table>>);

struct Table {
    capacity: usize,
    next: u64,
    /// The connections, oldest first. Cancelling a token cuts its connection off.
    waiting: BTreeMap<u64, CancellationToken>,
}

/// A connection's entry among those in their TLS handshake. Dropping it removes the entry.
pub(super) struct Registration {
    table: HalfOpen,
    number: u64,
    /// Cancelled when the entry is evicted for a newer connection.
    pub(super) evicted: CancellationToken,
}

impl HalfOpen {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(Table { capacity, next: 0, waiting: BTreeMap::new() })))
    }

    /// Adds a new connection, and evicts the oldest if the table is full.
    pub(super) fn enter(&self) -> Registration {
        let mut table = self.0.lock();
        while table.capacity <= table.waiting.len() {
            match table.waiting.pop_first() {
                Some((_, oldest)) => oldest.cancel(),
                None => break,
            }
        }

        let number = table.next;
        table.next += 1;
        let evicted = CancellationToken::new();
        table.waiting.insert(number, evicted.clone());
        Registration { table: self.clone(), number, evicted }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.table.0.lock().waiting.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_is_evicted_for_the_newest() {
        let table = HalfOpen::with_capacity(2);
        let (first, second) = (table.enter(), table.enter());
        assert!(!first.evicted.is_cancelled());
        let third = table.enter();
        assert!(first.evicted.is_cancelled());
        assert!(!second.evicted.is_cancelled() && !third.evicted.is_cancelled());
        // A connection that finishes its handshake frees its entry.
        drop(second);
        let fourth = table.enter();
        assert!(!third.evicted.is_cancelled() && !fourth.evicted.is_cancelled());
        assert_eq!(table.0.lock().waiting.len(), 2);
    }
}
