//! The etcd replicator of a disaster-recovery pair.

pub mod pair;
