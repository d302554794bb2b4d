//! The assumptions under which consumers are evaluated.

use std::time::Duration;

use coffer_types::time::Clock;

use super::caches::NodeCaches;

/// The kubelet's default `syncFrequency`.
pub const KUBELET_SYNC_PERIOD: Duration = Duration::from_secs(60);

/// What a trace or a restart assumes about consumers, and whether it reads their containers.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    /// The clock that times out an exec.
    pub clock: &'a dyn Clock,
    /// Whether variables and files are read in the containers, through exec.
    pub verify: bool,
    /// Whether processes are assumed to read mounted files only when they start.
    pub files_read_once: bool,
    /// The kubelets' `syncFrequency`. Files are presumed current after twice this time.
    pub kubelet_sync_period: Duration,
    /// The names of the Secrets that are known to have existed. If one is absent, pods may still have its values.
    pub awaited: &'a [String],
    /// The nodes that earlier traces have found may still cache a deleted, immutable version of a Secret or ConfigMap.
    pub node_caches: &'a NodeCaches,
    /// Receives every file and environment that is read from a container.
    pub observer: Option<&'a dyn ContentObserver>,
}

/// Lets a search for old values use what the verification of a container reads anyway.
pub trait ContentObserver: Send + Sync {
    /// Receives a file or the environment of a container. It must not keep or report the bytes.
    fn observe(&self, content: &[u8]);
}
