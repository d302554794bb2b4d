//! Translates the storage flags.

use std::time::Duration;

use coffer_control_plane::store::{EtcdSettings, StorageSettings};
use coffer_server::api::Writing;

use crate::flags::storage::{EtcdFlags, StorageFlags};

impl From<&EtcdFlags> for EtcdSettings {
    fn from(flags: &EtcdFlags) -> Self {
        let mut etcd = Self::default();
        etcd.servers.clone_from(&flags.etcd_servers);
        etcd.ca_file.clone_from(&flags.etcd_cafile);
        etcd.identity = flags.etcd_certfile.clone().zip(flags.etcd_keyfile.clone());
        etcd
    }
}

impl From<&StorageFlags> for StorageSettings {
    fn from(flags: &StorageFlags) -> Self {
        Self {
            writing: Writing { media: flags.storage_media_type, event_ttl: flags.event_ttl },
            compaction_interval: flags.etcd_compaction_interval,
            lease_reuse: Duration::from_secs(flags.lease_reuse_duration_seconds),
            health_timeout: flags.etcd_healthcheck_timeout,
            ready_timeout: flags.etcd_readycheck_timeout,
        }
    }
}
