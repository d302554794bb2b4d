//! What is needed to decide about an object. The controllers and `plan` both have it.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::{Ambient, GeneratorKind};
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;
use coffer_resolver::{Lookup as _, Resolver};
use coffer_runtime::api::Api;
use coffer_trace::holders::nearby::Nearby;
use coffer_types::time::Clock;

use super::caches::Caches;
use super::mistakes::NameWarnings;
use super::reliant::ReliantObjects;
use crate::api::kinds::Kinds;
use crate::crd::unknown_fields::UnknownFields;
use crate::credential::holders::Rotations;

/// Access to the cluster, the stores and the settings, without the means to queue work.
pub(crate) struct View {
    pub(crate) api: Api,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) resolver: Resolver,
    pub(crate) settings: Settings,
    pub(crate) kinds: Kinds,
    pub(crate) reliant_objects: ReliantObjects,
    pub(crate) unknown_fields: UnknownFields,
    pub(crate) name_warnings: NameWarnings,
    /// The search for the holders of values without a rotation.
    pub(crate) nearby: Nearby,
}

/// The settings that the controllers read. [`crate::OperatorConfig`] describes them.
pub(crate) struct Settings {
    pub(crate) concurrent: usize,
    pub(crate) concurrent_total: usize,
    pub(crate) store_requeue_interval: Duration,
    pub(crate) cluster_stores: bool,
    /// Whether ClusterSecretStores are turned off only because of `--namespace`.
    pub(crate) namespace_hides_cluster_stores: bool,
    pub(crate) secret_stores: bool,
    pub(crate) push_secrets: bool,
    pub(crate) cluster_push_secrets: bool,
    pub(crate) cluster_external_secrets: bool,
    pub(crate) generic_targets: bool,
    pub(crate) refuse_foreign_keys: bool,
    pub(crate) record_source_versions: bool,
    pub(crate) record_key_changes: bool,
    pub(crate) ambient: Option<Ambient>,
    pub(crate) generators: Vec<GeneratorKind>,
    pub(crate) rotations: Option<Rotations>,
    pub(crate) kubelet_sync_period: Duration,
    pub(crate) login_check_interval: Duration,
    pub(crate) login_check_hosts: Vec<String>,
    pub(crate) own_namespace: String,
    pub(crate) internal_secret_labels: Vec<String>,
    pub(crate) optional_copies: bool,
    pub(crate) generator_state: bool,
    pub(crate) generator_gc_grace_period: Duration,
}

impl Settings {
    /// Whether `--enable-cluster-store-reconciler` is off.
    pub(crate) fn ignores_cluster_stores(&self) -> bool {
        !self.cluster_stores && !self.namespace_hides_cluster_stores
    }
}

impl View {
    /// The cached SecretStore or ClusterSecretStore with this key.
    pub(crate) fn store(&self, key: &StoreKey) -> Option<Arc<Store>> {
        self.caches.store(key)
    }

    /// Whether every store that `object` names leaves it to this operator. A missing store does not count.
    pub(crate) fn manages(&self, object: &ExternalSecret) -> bool {
        let top = object.spec.as_ref().ok().and_then(|spec| spec.store.as_ref());
        if top.is_some_and(|store| store.kind == "ClusterSecretStore") && !self.settings.cluster_stores {
            return false;
        }
        object.stores().iter().all(|key| self.store(key).is_none_or(|store| self.is_ours(&store)))
    }

    /// The settings of rotations, if this operator carries them out in `namespace`.
    pub(crate) fn rotations_in(&self, namespace: &str) -> Option<&Rotations> {
        let labels = self.caches.namespace_labels(namespace);
        self.settings.rotations.as_ref().filter(|it| it.covers(namespace, labels.as_deref()))
    }

    /// Whether the controller class of `store` lets this operator serve it.
    pub(crate) fn is_ours(&self, store: &Store) -> bool {
        self.resolver.accepts_class(&store.class)
    }
}
