//! Connects the watches with the controllers that they wake.

use std::sync::Arc;

use coffer_resolver::stores::Store;
use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{NAMESPACES, SECRETS};
use coffer_runtime::informer::Change;
use tokio::task::JoinSet;

use crate::api::wire::Detail;
use crate::context::caches::{SecretMeta, keep_namespace, keep_secret, keep_store};
use crate::context::watches::Watches;
use crate::credential::ledger::record::{self, GENERATOR_STATES, Record};
use crate::{credential, external_secret, push_secret, store};

impl Watches {
    /// Starts the watches of PushSecrets, ExternalSecrets, stores, Secrets and namespaces. Each passes its changes
    /// to the controllers that they concern.
    ///
    /// The arguments are the controllers of ExternalSecrets, stores, PushSecrets and GeneratorStates. `feed` fills a
    /// cache with what its `keep` function extracts from each object, and calls back at each change.
    pub(crate) fn spawn(
        &self,
        tasks: &mut JoinSet<()>,
        secrets: &Arc<external_secret::controller::Controller>,
        stores: &Arc<store::controller::Controller>,
        pushes: Option<&Arc<push_secret::controller::Controller>>,
        states: Arc<credential::controller::Controller>,
    ) {
        if let Some(pushes) = pushes {
            tasks.spawn(self.task("pushsecrets", pushes.clone().watch(self.clone())));
        }

        // Watch ExternalSecrets. The controller of the stores that they use is told too.
        let caches = &self.shared.caches;
        let controller = secrets.clone();
        let shared = self.shared.clone();
        let validations = stores.clone();
        let keep = move |object| shared.caches.keep_external_secret(object, &shared.resolver.engine);
        tasks.spawn(self.feed(
            (&EXTERNAL_SECRETS, Detail::Whole),
            &caches.external_secrets,
            keep,
            move |change| {
                controller.changed(&change);
                validations.user_changed(&change);
            },
        ));

        // Watch both kinds of store, but ClusterSecretStores only if the operator serves all namespaces. `validated`
        // says whether the store controller is turned on for the kind.
        for (resource, cache, validated) in [
            (&SECRET_STORES, &caches.secret_stores, self.shared.settings.secret_stores),
            (&CLUSTER_SECRET_STORES, &caches.cluster_stores, self.shared.settings.cluster_stores),
        ] {
            if !resource.namespaced && !self.namespace.is_empty() {
                continue;
            }
            let secrets = secrets.clone();
            let stores = stores.clone();
            let pushes = pushes.cloned();
            let changed = move |change: Change<'_, Store>| {
                if let Some(pushes) = &pushes {
                    pushes.store_changed(&change);
                }
                if validated {
                    stores.changed(&change);
                }
                if let Some(store) = &change.new {
                    secrets.store_changed(store);
                }
            };
            // The watch of ClusterSecretStores ends if they are turned off and cannot be listed. It has a token of its
            // own, so that its end is not a fault.
            let watches = Self { stop: self.stop.child_token(), ..self.clone() };
            let mut feed = watches.feed((resource, Detail::Whole), cache, keep_store, changed);
            tasks.spawn(async move {
                tokio::select! {
                    () = &mut feed => {}
                    () = watches.cluster_stores_withheld(), if !resource.namespaced => watches.stop.cancel(),
                }
            });
        }

        // Watch the metadata of Secrets, and that of namespaces if the operator serves all of them.
        let controller = secrets.clone();
        let secrets = secrets.clone();
        let stores = stores.clone();
        let pushes = pushes.cloned();
        let changed = move |change: Change<'_, SecretMeta>| {
            if let Some(pushes) = &pushes {
                pushes.secret_changed(&change);
            }
            stores.secret_changed(&change);
            states.secret_changed(&change);
            secrets.secret_changed(&change);
        };
        tasks.spawn(self.feed((&SECRETS, Detail::Metadata), &caches.secrets, keep_secret, changed));
        if self.namespace.is_empty() {
            tasks.spawn(self.feed(
                (&NAMESPACES, Detail::Metadata),
                &caches.namespaces,
                keep_namespace,
                move |change| controller.namespace_changed(&change),
            ));
        }
    }

    /// Starts the watch of GeneratorStates, if they are enabled. Nothing waits for its first list, because the CRD
    /// is optional.
    pub(crate) fn spawn_generator_states(
        &self,
        tasks: &mut JoinSet<()>,
        credentials: Arc<credential::controller::Controller>,
        secrets: Arc<external_secret::controller::Controller>,
    ) {
        let changed = move |change: Change<'_, Record>| {
            secrets.state_changed(&change);
            match (&change.old, &change.new) {
                (Some(old), None) => credentials.removed(change.key, old),
                _ => credentials.changed(change.key.clone()),
            }
        };
        if self.shared.settings.generator_state {
            tasks.spawn(self.feed(
                (&GENERATOR_STATES, Detail::Whole),
                &self.shared.caches.generator_states,
                record::keep,
                changed,
            ));
        }
    }
}
