//! Volumes: which files Secrets, ConfigMaps and tokens become, and how they are written to a tmpfs atomically.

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
