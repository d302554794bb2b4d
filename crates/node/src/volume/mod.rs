//! Volumes: which files Secrets, ConfigMaps and tokens become, and how they are written to a tmpfs atomically.
//!
//! | Case | Kubelet | Coffer |
//! |---|---|---|
//! | old version of a volume | removed at once, so a reader can miss a file | kept for 2 s, at most three versions |
//! | root directory, except of an `emptyDir` | `1777`, or `3777` with the group of `fsGroup` | `0755` and `root:root` |
//! | `configMap` volumes | on disk | on the pod's tmpfs |
//!
//! Containers mount that root directory read-only, so only the node needs to write to it. The files' modes and owners
//! are the kubelet's.

pub mod atomic_writer;
pub(crate) mod beneath;
pub(crate) mod directory;
pub mod holders;
pub(crate) mod mount_table;
pub mod mounter;
pub(crate) mod nested;
pub mod payload;
pub mod projected;
pub(crate) mod source;
pub(crate) mod sub_path;
pub mod tmpfs;
pub mod unmount;
