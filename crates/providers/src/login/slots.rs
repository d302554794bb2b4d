//! Limits the connections of this process to one database server, to leave them for the applications.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(super) const MAX_CONNECTIONS: usize = 4;

/// What a database connection is for. Each purpose has its own limit on connections, so that watching sessions cannot
/// delay an emergency rotation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// A short connection that issues, checks, lists or revokes logins.
    Work,
    /// The login that is made before a database's sessions are watched.
    Admission,
    /// The lasting connection that lists a database's sessions, which all watches with the same administrator share.
    Feed,
}

impl Purpose {
    fn slots(self) -> usize {
        match self {
            Self::Work => MAX_CONNECTIONS,
            Self::Admission => 1,
            Self::Feed => 8,
        }
    }
}

/// Returns the semaphore that limits this process's connections to one database server for `purpose`, across all
/// namespaces. It exists while a caller has or awaits a permit.
pub(super) fn of(host: &str, port: u16, purpose: Purpose) -> Arc<Semaphore> {
    type Key = (String, u16, Purpose);
    static SERVERS: Mutex<BTreeMap<Key, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

    let mut servers = SERVERS.lock();
    servers.retain(|_, slots| 0 < slots.strong_count());
    let known = servers.entry((host.to_ascii_lowercase(), port, purpose)).or_default();
    let slots = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(purpose.slots())));
    *known = Arc::downgrade(&slots);
    slots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fifth_connection_to_one_server_waits() {
        let take = |host, port| of(host, port, Purpose::Work).try_acquire_owned().ok();
        let mut taken = Vec::from_iter((0..5).filter_map(|_| take("slots.example", 1)));
        assert_eq!(taken.len(), 4);
        assert!(take("SLOTS.example", 1).is_none() && take("slots.example", 2).is_some());

        taken.pop();
        assert!(take("slots.example", 1).is_some());
    }
}
