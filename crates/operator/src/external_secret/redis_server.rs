//! Keeps a rotation from restarting the Redis server whose password a `DatabaseLogin` changes.
//!
//! That server reads the target when it starts, so it looks like any consumer. But the generator gives it each new
//! password, and a restart would lose its data. Its workload is therefore annotated before each issue.

use coffer_inventory::kinds::CONTROLLERS;
use coffer_inventory::workload::service::server_workloads;
use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_model::secret::Secret;
use coffer_resolver::login_keys::Consumer;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use serde::de::IgnoredAny;
use serde_json::json;

use super::controller::Controller;
use super::refusal::Hold;
use crate::generator;

/// The field manager of the annotation, which differs from that of restarts so that neither removes the other's fields.
const MANAGER: &str = "coffer-redis";

impl Controller {
    /// Has each Redis server of the generators ignore changes of `target`. A failure holds the refresh.
    pub(super) async fn exempt_redis_servers(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        target: &Secret,
    ) -> Option<Hold> {
        self.shared.rotations_in(&object.key.namespace)?;
        let generators = generator::resolve_all(&self.shared, object, spec).await.unwrap_or_default();
        let logins = generators.values().flatten().filter(|it| it.kind() == "DatabaseLogin");
        let of_redis = logins.map(|it| it.spec()).filter(|it| it["engine"] == "redis");
        for host in Vec::from_iter(of_redis.filter_map(|it| it["host"].as_str())) {
            if let Err(error) = self.exempt(object, target, host).await {
                return Some(Hold::RedisRestart(error.message));
            }
        }
        None
    }

    async fn exempt(&self, object: &ExternalSecret, target: &Secret, host: &str) -> Result<(), ApiError> {
        let api = &self.shared.api;
        let ObjectKey { namespace, name: secret } = object.target();
        let keys = Vec::from_iter(target.data.keys().map(String::as_str));

        for workload in server_workloads(api.client(), &namespace, host).await? {
            let reads = |it: &Consumer| it.containers().any(|it| !it.keys_read(&secret, &keys).is_empty());
            let consumer = Consumer::of(&workload).filter(|it| reads(it) && !it.ignores(&secret));
            let resource = CONTROLLERS.iter().find(|it| workload["kind"] == it.kind);
            let Some((consumer, resource)) = consumer.zip(resource) else { continue };

            let mut names = consumer.ignored_secrets().unwrap_or_default();
            names.push(secret.clone());
            let metadata = &workload["metadata"];
            let patch = json!({"metadata": {
                "resourceVersion": metadata["resourceVersion"],
                "annotations": {IGNORED_SECRETS: names.join(",")},
            }});
            let key = ObjectKey::new(&namespace, metadata["name"].as_str().unwrap_or_default());
            api.merge_patch::<IgnoredAny>(resource, &key, "", &patch, MANAGER).await?;
            let text = format!(
                "{consumer} runs the Redis server, so it has got {IGNORED_SECRETS} and is not restarted"
            );
            self.event(object, Severity::Normal, "ServerExempted", text);
        }
        Ok(())
    }
}
