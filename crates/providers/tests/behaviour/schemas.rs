//! Checks that are generated from the schema of every store and generator, so that no auth method is left out.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, HttpsError, Network, Options, Transport};
use coffer_providers::contract::{
    Access, Ambient, Context, Find, ProviderContext, ProviderError, SecretMap, ServiceAccount,
    StaticEnvironment,
};
use coffer_providers::registry;
use coffer_runtime::random::SystemRandom;
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::world::{Cluster, NAMESPACE, SkippingClock, push, push_ref, remote_ref, scope};

const CREDENTIAL: &str = "canary-credential";
const FOREIGN: &str = "foreign";

/// Has every object in every namespace, and records the namespaces that are read.
#[derive(Default)]
struct Everything(Mutex<Vec<String>>);

impl Everything {
    fn read<T>(&self, namespace: &str, object: T) -> Result<T, String> {
        self.0.lock().push(namespace.to_owned());
        Ok(object)
    }
}

#[async_trait]
impl Access for Everything {
    async fn secret(&self, namespace: &str, _: &str) -> Result<Arc<SecretMap>, String> {
        self.read(namespace, Arc::new(SecretMap::from([("key".to_owned(), CREDENTIAL.to_owned().into())])))
    }

    async fn config_map(
        &self,
        namespace: &str,
        _: &str,
    ) -> Result<std::collections::BTreeMap<String, String>, String> {
        self.read(namespace, [("key".to_owned(), "text".to_owned())].into())
    }

    async fn service_account(&self, namespace: &str, _: &str) -> Result<ServiceAccount, String> {
        self.read(namespace, ServiceAccount::default())
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        _: &str,
        _: &[String],
        _: i64,
    ) -> Result<SecretBytes, String> {
        self.read(namespace, CREDENTIAL.to_owned().into())
    }

    async fn pod_token(&self) -> Result<SecretBytes, String> {
        Ok(CREDENTIAL.to_owned().into())
    }
}

/// Opens no socket, and rejects every request with a page that quotes the credential.
struct Echo;

impl Network for Echo {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, HttpsError> {
        Ok(Arc::new(Self))
    }
}

#[async_trait]
impl Transport for Echo {
    async fn round_trip(&self, _: http::Request<Vec<u8>>) -> Result<Answer, HttpsError> {
        let body = format!("<html>{CREDENTIAL}</html>").into();
        Ok(Answer { status: 403, headers: http::HeaderMap::new(), body })
    }
}

fn context(cluster: &Arc<Everything>) -> ProviderContext {
    let base = Context {
        access: cluster.clone(),
        clock: Arc::new(SkippingClock::default()),
        random: Arc::new(SystemRandom::default()),
        calls: Arc::new(Cluster::default()),
        retry: None,
    };
    let ambient = Ambient { network: Arc::new(Echo), environment: Arc::new(StaticEnvironment::default()) };
    ProviderContext::new(scope(false, NAMESPACE), base, ambient)
}

fn without_null(schema: &Json) -> &Json {
    schema["anyOf"].get(0).unwrap_or(schema)
}

fn is_reference(schema: &Json) -> bool {
    ["name", "namespace"].iter().all(|field| schema["properties"].get(field).is_some())
}

/// The paths of all references in a schema.
fn references(schema: &Json) -> Vec<Vec<&str>> {
    let schema = without_null(schema);
    if let Some(item) = schema.get("items") {
        return references(item);
    }
    if is_reference(schema) {
        return vec![Vec::new()];
    }
    let fields = schema["properties"].as_object().into_iter().flatten();
    let below = |(name, field)| references(field).into_iter().map(move |path| [vec![name], path].concat());
    fields.map(|(name, field)| (name.as_str(), field)).flat_map(below).collect()
}

/// A value with the required fields, and with every reference in `namespace`. Objects on `path` have all fields
/// of the last one on it, so that its auth method is complete.
fn sample(name: &str, schema: &Json, path: Option<&[&str]>, namespace: &str) -> Json {
    let schema = without_null(schema);
    if let Some(item) = schema.get("items") {
        return json!([sample(name, item, path, namespace)]);
    }
    let Some(fields) = schema["properties"].as_object() else { return scalar(name, schema) };
    let is_required =
        |name: &str| schema["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
    let is_method = path.is_some_and(|path| path.len() == 1);
    let members = fields.iter().filter_map(|(name, field)| {
        let rest = path.and_then(|path| path.strip_prefix(&[name.as_str()]));
        let is_sibling = is_method && is_reference(without_null(field)) && !name.starts_with("caProvider");
        let value = match name.as_str() {
            "namespace" if is_reference(schema) => json!(namespace),
            _ if rest.is_some() || is_sibling || is_required(name) || is_reference(schema) => {
                sample(name, field, rest, namespace)
            }
            _ => return None,
        };
        Some((name.clone(), value))
    });
    members.collect()
}

fn scalar(name: &str, schema: &Json) -> Json {
    let choices = [&schema["enum"][0], &schema["oneOf"][0]["const"], &schema["oneOf"][0]["enum"][0]];
    if let Some(choice) = choices.into_iter().find(|choice| !choice.is_null()) {
        return choice.clone();
    }
    let lower = name.to_lowercase();
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("boolean") => json!(false),
        Some("integer" | "number") => json!(1),
        Some("object") => json!({}),
        _ if name == "key" => json!("key"),
        _ if ["url", "server", "host", "uri"].iter().any(|part| lower.contains(part)) => {
            json!("https://store.test/")
        }
        _ => json!("text"),
    }
}

/// Uses a store in every way, even if its spec is invalid, and returns the errors.
async fn use_store(key: &str, spec: &Json, context: &ProviderContext) -> Vec<ProviderError> {
    let provider = registry::store(key).unwrap();
    let mut errors = Vec::from_iter(provider.check(spec, &scope(false, NAMESPACE)).err());
    match provider.open(spec, context).await {
        Err(error) => errors.push(error),
        Ok(clients) => {
            errors.extend(clients.reader.validate().await.err());
            errors.extend(clients.reader.get_secret(&remote_ref("name", "property")).await.err());
            let find = Find { name: Some("name".to_owned()), ..Find::default() };
            errors.extend(clients.reader.get_all_secrets(&find).await.err());
            if clients.writer.is_some() {
                errors.extend(push(&clients, &push_ref("name", ""), CREDENTIAL.as_bytes()).await.err());
            }
        }
    }
    errors
}

/// Runs `operation` on one spec per reference and namespace.
async fn check(
    name: &str,
    schema: &Json,
    operation: impl AsyncFn(&Json, &ProviderContext) -> Vec<ProviderError>,
) {
    let (paths, cluster) = (references(schema), Arc::<Everything>::default());
    for path in &paths {
        for namespace in [NAMESPACE, FOREIGN] {
            let spec = sample("", schema, Some(path), namespace);
            for error in operation(&spec, &context(&cluster)).await {
                assert!(!error.to_string().contains(CREDENTIAL), "{name} {path:?}: {error}");
            }
            assert!(
                cluster.0.lock().iter().all(|read| read == NAMESPACE),
                "{name} {path:?} left its namespace"
            );
        }
    }
    assert!(paths.is_empty() || !cluster.0.lock().is_empty(), "{name}: no generated spec read a credential");
}

#[tokio::test]
async fn no_reference_of_a_store_leaves_its_namespace_or_reaches_an_error() {
    for entry in registry::stores() {
        let key = entry.provider.key();
        check(key, (entry.schema)().as_value(), async |spec, context| use_store(key, spec, context).await)
            .await;
    }
}

#[tokio::test]
async fn no_reference_of_a_generator_leaves_its_namespace_or_reaches_an_error() {
    for entry in registry::generators() {
        let generate = async |spec: &Json, context: &ProviderContext| {
            Vec::from_iter(entry.generator.generate(spec, context).await.err())
        };
        check(entry.generator.kind(), (entry.schema)().as_value(), generate).await;
    }
}
