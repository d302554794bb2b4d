//! A site's role, which comes from the marker ConfigMap `kube-public/etcd-sync`.
//!
//! | Observation | Effect on the timer |
//! |---|---|
//! | the role at start | reset |
//! | the other role | runs; the process exits when it reaches the delay |
//! | unknown | paused |

use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, NAMESPACES, ObjectKey};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::pair::{MARKER, NAMESPACE};

/// A site's role. A cluster without a pair is Active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The site serves the workloads, and creates the encryption keys.
    Active,
    /// The site receives the Active's data, and derives the same keys.
    Standby,
}

/// Detects that a site has lastingly changed between Active and Standby, after which its key manager must restart.
#[derive(Debug, Clone)]
pub struct Monitor {
    role: Role,
    delay: Duration,
    /// The time for which the other role has been observed since the original role was last seen.
    flipped_for: Duration,
    /// The time of the previous observation, if it showed the other role.
    previous: Option<Duration>,
}

impl Monitor {
    /// Creates a monitor for a process that started with `role`. Another role counts once it has lasted for `delay`.
    pub fn new(role: Role, delay: Duration) -> Self {
        Self { role, delay, flipped_for: Duration::ZERO, previous: None }
    }

    /// Records an observation at a monotonic time. Returns the new role once it has lasted for the delay.
    pub fn observe(&mut self, seen: Option<Role>, now: Duration) -> Option<Role> {
        let previous = self.previous.take();
        if seen? == self.role {
            self.flipped_for = Duration::ZERO;
            return None;
        }
        self.flipped_for += now.saturating_sub(previous.unwrap_or(now));
        self.previous = Some(now);
        seen.filter(|_| self.delay <= self.flipped_for)
    }
}

/// Reads the site's role, and the marker ConfigMap that makes it a Standby, which is null on an Active. A missing
/// marker means Active only if its namespace exists.
pub(super) async fn read(api: &Api) -> Result<(Role, Json), ApiError> {
    if let Some(marker) = api.get(&CONFIG_MAPS, &ObjectKey::new(NAMESPACE, MARKER)).await? {
        return Ok((Role::Standby, marker));
    }
    match api.get::<Json>(&NAMESPACES, &ObjectKey::new("", NAMESPACE)).await? {
        Some(_) => Ok((Role::Active, Json::Null)),
        None => Err(ApiError::unreachable("the namespace kube-public does not exist")),
    }
}
