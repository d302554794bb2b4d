//! Pushing and deleting Secrets.

use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::json;

use super::client::{Client, secret_path, secrets_path};
use super::secret::{Secret, Strings};
use crate::client::Method;
use crate::contract::{
    Address, Destination, FailureKind, Found, Leftover, ProviderError, Push, PushRef, Receipt, Result,
    SecretWriter, SecretsClient, config,
};
use crate::stores::cloud;
use crate::stores::location::{backend, confirmed_properties, server};

/// The URLs under which a pod reaches its own API server. The recorded address of a push always has the first, so that
/// they compare equal.
const IN_CLUSTER: [&str; 4] = [
    "https://kubernetes.default",
    "https://kubernetes",
    "https://kubernetes.default.svc",
    "https://kubernetes.default.svc.cluster.local",
];

/// The annotation with kubectl's copy of a whole manifest. It is not copied, because it has keys that are not
/// pushed.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The annotation on a Secret that existed without data before a property was pushed to it. Deleting that property then
/// keeps the Secret.
const FOUND_EMPTY: &str = "coffer.dev/found-empty";

/// The `spec` of an entry's PushSecretMetadata.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Options {
    source_merge_policy: String,
    target_merge_policy: String,
    labels: Strings,
    annotations: Strings,
    remote_namespace: String,
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    fn reader_at(&self, destination: &Destination) -> Option<Arc<dyn SecretsClient>> {
        let (_, namespace) = self.resolve(destination).ok()?;
        Some(Arc::new(Self { api: self.api.clone(), namespace }))
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        self.push_properties(std::slice::from_ref(push)).await
    }

    fn joins_properties(&self) -> bool {
        true
    }

    /// Applies `pushes`, which all go to one remote Secret, and creates or updates that Secret in a single write.
    async fn push_properties(&self, pushes: &[Push<'_>]) -> Result<()> {
        let Some(push) = pushes.first() else { return Ok(()) };
        if push.remote.property.is_empty() && !push.secret_key.is_empty() {
            return Err(config(
                "requires property in RemoteRef to push secret value if secret key is defined",
            ));
        }

        // Compute the Secret as it should be. `resolve` returns an entry's options and the namespace that they select.
        let (_, namespace) = &self.resolve(&push.destination())?;
        let current = self.get(namespace, &push.remote.key).await?;
        let mut secret = current.clone().unwrap_or_else(|| Secret::named(&push.remote.key));
        for push in pushes {
            secret = updated(secret, push, &self.resolve(&push.destination())?.0)?;
        }

        // Write it, unless nothing changes, or Kubernetes or an ExternalSecret would conflict with the result.
        match current {
            // A token's Secret names its ServiceAccount by UID, and Kubernetes deletes one that names another.
            None if secret.secret_type == "kubernetes.io/service-account-token"
                && secret.metadata.annotations.contains_key("kubernetes.io/service-account.uid") =>
            {
                Err(config(
                    "Kubernetes deletes a ServiceAccount's token in another namespace or cluster; set template.type to Opaque in the PushSecret",
                ))
            }
            Some(current) if current == secret => Ok(()),
            Some(current) if current.data != secret.data && current.is_owned_by_external_secret() => {
                Err(config(format!(
                    "Secret {namespace}/{} is owned by an ExternalSecret, whose next refresh would undo this push; \
                     push to another Secret, or set creationPolicy to Merge or CreateOrMerge in that ExternalSecret",
                    push.remote.key
                )))
            }
            Some(ref current) if let Some(key) = current.synced_key_lost_in(&secret) => Err(config(format!(
                "an ExternalSecret has written key {key} of Secret {namespace}/{}, which this push would drop; push \
                 single properties if it has creationPolicy Merge or CreateOrMerge, or remove that ExternalSecret and \
                 the key",
                push.remote.key
            ))),
            Some(_) => self.update(namespace, &secret).await,
            None => {
                let request = self.api.request(Method::POST, &secrets_path(namespace)?).json(&json!(secret));
                self.api.send("CreateSecret", request, &["Secret"]).await.map(drop)
            }
        }
    }

    /// Deletes a Secret or one property. This method cannot report a leftover, so it also deletes from a Secret
    /// that something else manages.
    async fn delete(&self, PushRef { key, property }: &PushRef) -> Result<()> {
        let Some(secret) = self.get(&self.namespace, key).await? else { return Ok(()) };
        self.remove(&self.namespace, secret, &[property]).await
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete_values(destination, &[&destination.remote.property]).await
    }

    async fn retract_properties(&self, receipts: &[Receipt]) -> Result<Option<Leftover>> {
        let Some(first) = receipts.first() else { return Ok(None) };
        self.delete_values(&first.destination, &confirmed_properties(self, receipts).await?).await
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        let secret = self.get(&self.namespace, key).await?;
        Ok(secret.is_some_and(|secret| property.is_empty() || secret.data.contains_key(property)))
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        let url = server(&self.api.base);
        let (_, namespace) = self.resolve(destination)?;
        let url = if IN_CLUSTER.contains(&url.as_str()) { IN_CLUSTER[0] } else { &url };
        let PushRef { key, property } = &destination.remote;
        Ok(Address::new(backend("kubernetes", url, &[("namespace", &namespace)]), key, property))
    }

    async fn identity(&self, destination: &Destination) -> Result<Option<String>> {
        let (_, namespace) = self.resolve(destination)?;
        let secret = self.get(&namespace, &destination.remote.key).await?;
        Ok(secret.and_then(|secret| secret.uid()))
    }

    async fn lacks_value(&self, destination: &Destination) -> Result<bool> {
        let (_, namespace) = self.resolve(destination)?;
        Ok(self.get(&namespace, &destination.remote.key).await?.is_some_and(|it| it.data.is_empty()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let (_, namespace) = self.resolve(&push.destination())?;
        let Some(current) = self.get(&namespace, &push.remote.key).await? else { return Ok(Found::Absent) };
        let values = current.values()?;
        Ok(match push.remote.property.as_str() {
            "" => Found::present(push, values == push.secret.data),
            property => Found::by_value(push, values.get(property).map(|value| value.expose())),
        })
    }
}

impl Client {
    /// The options of an entry, and the namespace that they select.
    fn resolve(&self, destination: &Destination) -> Result<(Options, String)> {
        let options: Options = destination
            .metadata_spec()
            .map_err(|error| error.context("unable to parse metadata parameters"))?;
        let namespace = match options.remote_namespace.as_str() {
            "" => self.namespace.clone(),
            other if self.api.context.is_cluster_store() => other.to_owned(),
            _ => return Err(config("remoteNamespace override is only supported with ClusterSecretStore")),
        };
        Ok((options, namespace))
    }

    /// Deletes `properties` from the Secret at `destination`. An empty one is the whole Secret.
    async fn delete_values(
        &self,
        destination: &Destination,
        properties: &[&str],
    ) -> Result<Option<Leftover>> {
        let (_, namespace) = &self.resolve(destination)?;
        let Some(secret) = self.get(namespace, &destination.remote.key).await? else { return Ok(None) };
        if secret.is_controlled()
            && properties.iter().any(|it| it.is_empty() || secret.data.contains_key(*it))
        {
            return Ok(Some(Leftover::Controlled));
        }
        self.remove(namespace, secret, properties).await.map(|()| None)
    }

    async fn remove(&self, namespace: &str, mut secret: Secret, properties: &[&str]) -> Result<()> {
        if !properties.contains(&"") {
            let before = secret.data.len();
            secret.data.retain(|name, _| !properties.contains(&name.as_str()));
            if secret.data.len() == before {
                return Ok(());
            }
            if !secret.data.is_empty()
                || secret.metadata.annotations.remove(FOUND_EMPTY).is_some()
                || secret.has_other_creator()
            {
                return self.update(namespace, &secret).await;
            }
        }

        // A key that was added since the read must not be deleted with the Secret.
        let options = json!({"preconditions": {"resourceVersion": secret.metadata.resource_version}});
        let path = secret_path(namespace, &secret.metadata.name)?;
        let request = self.api.request(Method::DELETE, &path).json(&options);
        match self.api.send("DeleteSecret", request, &["Status", "Secret"]).await {
            Ok(_) | Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn update(&self, namespace: &str, secret: &Secret) -> Result<()> {
        let request = self.api.request(Method::PUT, &secret_path(namespace, &secret.metadata.name)?);
        self.api.send("UpdateSecret", request.json(&json!(secret)), &["Secret"]).await.map(drop)
    }
}

/// Returns the remote `secret` with the data, type, labels and annotations that `push` gives it. `options` are from the
/// metadata of the PushSecret's entry.
fn updated(mut secret: Secret, push: &Push<'_>, options: &Options) -> Result<Secret> {
    let source = push.secret;
    let mut labels = source.labels.clone();
    let mut annotations = source.annotations.clone();
    annotations.retain(|key, _| key != LAST_APPLIED && key != FOUND_EMPTY);

    let adds_to_existing = !push.remote.property.is_empty() && !secret.metadata.resource_version.is_empty();
    // The type is immutable, and the source's type does not describe a single property.
    if !adds_to_existing {
        secret.secret_type =
            if source.secret_type.is_empty() { "Opaque" } else { &source.secret_type }.to_owned();
    }

    // `found_empty` means that the Secret existed without data before the first push, and `is_foreign` that a key holds
    // a value which is not from the source. Either shows that the Secret is somebody else's.
    let found_empty =
        adds_to_existing && (secret.data.is_empty() || secret.metadata.annotations.contains_key(FOUND_EMPTY));
    let is_foreign = |(key, value): (&String, &SecretBytes)| {
        *key != push.remote.property && !source.data.values().any(|own| own == value)
    };
    // Somebody else's Secret does not get the source's labels and annotations. Tools prune by label, so the labels
    // would hand it to the source's owner.
    if options.target_merge_policy != "Replace"
        && (found_empty || adds_to_existing && secret.values()?.iter().any(is_foreign))
    {
        labels.clear();
        annotations.clear();
    }

    options.merge(&mut secret.metadata.labels, &labels, &options.labels)?;
    options.merge(&mut secret.metadata.annotations, &annotations, &options.annotations)?;
    if found_empty {
        secret.metadata.annotations.insert(FOUND_EMPTY.to_owned(), "true".to_owned());
    }

    // Replace all data, or set one key. A new key such as `a.b` is rejected if readers now get the member `b` of the
    // JSON in `a` under that name, because it would hide that value.
    if push.remote.property.is_empty() {
        secret.data =
            source.data.iter().map(|(key, value)| (key.clone(), BASE64_STANDARD.encode(value))).collect();
    } else if !secret.data.contains_key(&push.remote.property)
        && secret.data_value(&push.remote.property, ProviderError::not_found).is_ok()
    {
        return Err(cloud::would_hide(&push.remote.property));
    } else {
        secret.data.insert(push.remote.property.clone(), BASE64_STANDARD.encode(push.bytes()?));
    }
    Ok(secret)
}

impl Options {
    /// Applies both merge policies to labels or annotations.
    fn merge(&self, target: &mut Strings, source: &Strings, extra: &Strings) -> Result<()> {
        let unexpected = |side, policy| {
            config(format!("failed to merge {side} metadata: unexpected {side} merge policy {policy:?}"))
        };
        let mut wanted = match self.source_merge_policy.as_str() {
            "" | "Merge" => source.clone(),
            "Replace" => Strings::new(),
            other => return Err(unexpected("source", other)),
        };
        wanted.extend(extra.clone());
        match self.target_merge_policy.as_str() {
            "" | "Merge" => target.extend(wanted),
            "Replace" => *target = wanted,
            "Ignore" => {}
            other => return Err(unexpected("target", other)),
        }
        Ok(())
    }
}
