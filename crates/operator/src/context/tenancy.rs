//! Finds out which objects rely on the trust in their namespace.
//!
//! The plan lists them, and the operator gives each the event `ReliesOnTrust` when it first uses it after a start. Both
//! read the spec, so neither notices a redirect or a DNS name that leads to a local address. Only the plan reads the
//! Services of login checks. Outside a pod, the operator's own namespace is that of its kubeconfig's context.
//!
//! In an isolated namespace, addresses are checked after name resolution and after each redirect, also if an endpoint
//! variable supplies them. A proxy may be local. A SecretStore that needs the operator's identity, or whose address is
//! written as a local one, is not Ready. A generator's own login check is not limited to `--login-check-hosts`.

use coffer_providers::contract::Author;
use coffer_providers::reliance::Reliance;
use coffer_resolver::SECRET_STORES;
use coffer_resolver::stores::Store;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::Reference;
use serde_json::Value as Json;

use super::reliant::ReliantObject;
use super::view::View;
use crate::api::object;

impl View {
    pub(crate) fn is_isolated(&self, namespace: &str) -> bool {
        self.resolver.connections.author_in(namespace) == Author::Isolated
    }

    /// Notes whether `store` would stop working if its namespace were isolated. Returns whether it sends the identity
    /// of this process to an address that a namespace has chosen.
    pub(crate) async fn note_store(&self, store: &Store) -> bool {
        let Some((kind, spec)) = store.provider.as_ref().ok().filter(|_| !store.key.cluster) else {
            return false;
        };
        let key = ObjectKey::new(&store.key.namespace, &store.key.name);
        let reliance = self.note_spec(&object::reference(&SECRET_STORES, &key, &store.uid), kind, spec).await;
        reliance.is_some_and(|it| it.exposes_identity(kind, spec)) && !self.is_isolated(&key.namespace)
    }

    /// Notes whether the `spec` of the SecretStore or generator `about` would stop working if its namespace were
    /// isolated, and returns why.
    pub(crate) async fn note_spec(&self, about: &Reference, kind: &str, spec: &Json) -> Option<Reliance> {
        let (_, context) = self.resolver.connections.generator_context(&about.namespace);
        let reliance = Reliance::of(kind, spec, &context).await?;
        let own = match reliance {
            Reliance::Identity(_) => "give it a login of the namespace",
            _ => "name another address",
        };
        let shared = if about.kind == SECRET_STORES.kind { "ClusterSecretStore" } else { "ClusterGenerator" };
        self.note_reliance(about, format!("{reliance}; {own}, or use a {shared}"));
        Some(reliance)
    }

    pub(crate) fn note_reliance(&self, about: &Reference, detail: String) {
        let Reference { kind, namespace, name, .. } = about.clone();
        let object = ReliantObject { isolated: self.is_isolated(&namespace), namespace, kind, name, detail };
        self.reliant_objects.insert(about, object);
    }
}
