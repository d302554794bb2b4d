//! The assumptions under which consumers are evaluated.

use std::time::Duration;

use coffer_types::time::Clock;

use super::caches::NodeCaches;

/// The kubelet's default `syncFrequency`.
pub const KUBELET_SYNC_PERIOD: Duration = Duration::from_secs(60);

/// When programs are assumed to read their mounted files.
///
/// The annotation `coffer.dev/files-reread` declares that they read them again. It counts on the Secret or ConfigMap,
/// on all the ExternalSecrets that write it, on a workload and on a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileReads {
    /// They read a file again after the kubelet has updated it.
    Repeated,
    /// Only the annotation tells. Without it, a file that has changed since the program's start is a warning.
    Unknown,
    /// They read a file only when they start, unless the annotation says otherwise.
    Once,
    /// They read a file only when they start.
    OnceDespiteAnnotations,
}

impl FileReads {
    /// The assumption about programs of which the annotation says that they read their files again.
    pub fn if_annotated(self, is_annotated: bool) -> Self {
        if is_annotated && self != Self::OnceDespiteAnnotations { Self::Repeated } else { self }
    }

    /// Whether a program needs a restart for a changed file.
    pub fn is_once(self) -> bool {
        matches!(self, Self::Once | Self::OnceDespiteAnnotations)
    }
}

/// What a trace or a restart assumes about consumers, and whether it reads their containers.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    /// The clock that times out an exec.
    pub clock: &'a dyn Clock,
    /// Whether variables and files are read in the containers, through exec.
    pub verify: bool,
    /// When programs are assumed to read their mounted files.
    pub file_reads: FileReads,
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
