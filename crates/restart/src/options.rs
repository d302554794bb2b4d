//! The settings that the command, the controller and the status share.

use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::consumers::caches::NodeCaches;
use coffer_inventory::consumers::settings::{ContentObserver, FileReads, KUBELET_SYNC_PERIOD, Settings};
use coffer_runtime::events::Reference;
use coffer_types::time::Clock;

use crate::shared::SharedReadings;

/// The default time for which the first pod with a value has to stay ready.
pub(crate) const PROBATION: Duration = Duration::from_secs(30);

/// Receives a workload whose restart has begun, and the reason.
pub type RestartListener = Arc<dyn Fn(&Reference, &str) + Send + Sync>;

/// How restarts evaluate consumers, and how they report.
#[derive(Clone)]
pub struct Options {
    /// The clock for timeouts. The current time is taken from the API server where possible.
    pub clock: Arc<dyn Clock>,
    /// Whether a command reads variables and files in the containers, through exec.
    pub verify: bool,
    /// When programs are assumed to read their mounted files.
    pub file_reads: FileReads,
    /// The kubelets' `syncFrequency`. Files are presumed current after twice this time.
    pub kubelet_sync_period: Duration,
    /// The names of the Secrets that are known to have existed. If one is absent, pods may still have its values.
    pub awaited: Vec<String>,
    /// Whether a rotation has requested the restarts. If so, the failure of a workload that was already broken before
    /// the rotation holds back no other.
    pub is_rotation: bool,
    /// Flags that suggested commands need to reach the same cluster, such as `--context`.
    pub connection_flags: Vec<String>,
    /// A listener that is called for each restart that a command begins.
    pub on_restart: Option<RestartListener>,
    /// The nodes that earlier traces have found may still cache a deleted, immutable version of a Secret or ConfigMap.
    pub node_caches: Arc<NodeCaches>,
    /// What the concurrent rollouts of one process share.
    pub readings: SharedReadings,
    /// Receives every file and environment that is read from a container.
    pub observer: Option<Arc<dyn ContentObserver>>,
}

impl Options {
    /// The defaults, with which no container is read.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            verify: false,
            file_reads: FileReads::Repeated,
            kubelet_sync_period: KUBELET_SYNC_PERIOD,
            awaited: Vec::new(),
            is_rotation: false,
            connection_flags: Vec::new(),
            on_restart: None,
            node_caches: Arc::default(),
            readings: SharedReadings::default(),
            observer: None,
        }
    }

    pub(crate) fn for_consumers(&self) -> Settings<'_> {
        Settings {
            clock: &*self.clock,
            verify: self.verify,
            file_reads: self.file_reads,
            kubelet_sync_period: self.kubelet_sync_period,
            awaited: &self.awaited,
            node_caches: &self.node_caches,
            observer: self.observer.as_deref(),
        }
    }
}
