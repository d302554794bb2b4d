//! Checks that are generated from the schema of every store and generator, so that no auth method is left out.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{
    Access, AccessError, Ambient, Claim, Find, OpenSessions, ProviderContext, ProviderError, SecretMap,
    ServiceAccount, Services, StaticEnvironment,
};
use coffer_providers::registry;
use coffer_sim::random::SeededRandom;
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
    fn read<T>(&self, namespace: &str, object: T) -> Result<T, AccessError> {
        self.0.lock().push(namespace.to_owned());
        Ok(object)
    }
}

#[async_trait]
impl Access for Everything {
    async fn secret(&self, namespace: &str, _: &str) -> Result<Arc<SecretMap>, AccessError> {
        self.read(namespace, Arc::new(SecretMap::from([("key".to_owned(), CREDENTIAL.to_owned().into())])))
    }

    async fn config_map(
        &self,
        namespace: &str,
        _: &str,
    ) -> Result<std::collections::BTreeMap<String, String>, AccessError> {
        self.read(namespace, [("key".to_owned(), "text".to_owned())].into())
    }

    async fn service_account(&self, namespace: &str, _: &str) -> Result<ServiceAccount, AccessError> {
        self.read(namespace, ServiceAccount::default())
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        _: &str,
        _: &[String],
        _: i64,
    ) -> Result<SecretBytes, AccessError> {
        self.read(namespace, CREDENTIAL.to_owned().into())
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        Ok(CREDENTIAL.to_owned().into())
    }
}

/// Opens no socket, and rejects every request with a page that quotes the credential.
struct Echo;

impl Network for Echo {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(Self))
    }
}

#[async_trait]
impl Transport for Echo {
    async fn exchange(&self, _: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let body = format!("<html>{CREDENTIAL}</html>").into();
        Ok(Answer { status: 403, headers: http::HeaderMap::new(), body })
    }
}

fn context(cluster: &Arc<Everything>) -> ProviderContext {
    let base = Services {
        access: cluster.clone(),
        clock: Arc::new(SkippingClock::default()),
        random: SeededRandom::of_test(),
        calls: Arc::new(Cluster::default()),
        retry: None,
    };
    let ambient = Ambient { network: Arc::new(Echo), environment: Arc::new(StaticEnvironment::default()) };
    ProviderContext::new(scope(false, NAMESPACE), base, ambient)
}

pub(crate) fn without_null(schema: &Json) -> &Json {
    schema["anyOf"].get(0).unwrap_or(schema)
}

pub(crate) fn is_reference(schema: &Json) -> bool {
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

/// One way to fill in a schema. Most specs that it gives are invalid, so the checks try several.
#[derive(Clone, Copy)]
pub(crate) struct Style {
    /// The namespace of every reference.
    namespace: &'static str,
    /// Whether optional strings are set.
    optional: bool,
    /// Which value of each enum is taken.
    choice: usize,
}

impl Style {
    /// Those whose references stay in the namespace.
    #[cfg(feature = "peers")]
    pub(crate) fn local() -> impl Iterator<Item = Self> {
        Self::all().filter(|it| it.namespace == NAMESPACE)
    }

    fn all() -> impl Iterator<Item = Self> {
        let with = |namespace, optional| (0..3).map(move |choice| Self { namespace, optional, choice });
        [NAMESPACE, FOREIGN]
            .into_iter()
            .flat_map(move |namespace| with(namespace, false).chain(with(namespace, true)))
    }

    /// A value with the required fields and the reference at `path`. It also has the other references of the same
    /// auth method.
    pub(crate) fn sample(self, name: &str, schema: &Json, path: Option<&[&str]>) -> Json {
        let schema = without_null(schema);
        if let Some(item) = schema.get("items") {
            return json!([self.sample(name, item, path)]);
        }
        let Some(fields) = schema["properties"].as_object() else { return self.scalar(name, schema) };
        let is_required =
            |name: &str| schema["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
        let members = fields.iter().filter_map(|(name, field)| {
            let (rest, inner) =
                (path.and_then(|path| path.strip_prefix(&[name.as_str()])), without_null(field));
            // A required value-or-reference object needs its reference.
            let is_method = path.is_none_or(|path| path.len() == 1);
            let is_sibling = is_method && is_reference(inner) && name != "caProvider" && self.choice != 2;
            // Barbican's `username` and `password` are required only by a rule of their method.
            let is_sibling = is_sibling
                || ["username", "password"].contains(&name.as_str()) && fields.contains_key("authType");
            let is_text = inner["properties"].is_null() && type_of(inner).is_none_or(|kind| kind == "string");
            let is_filled = (self.optional || name == "projectID")
                && is_text
                && !matches!(name.as_str(), "caBundle" | "value");
            let value = match name.as_str() {
                "namespace" if is_reference(schema) => json!(self.namespace),
                _ if rest.is_some()
                    || is_sibling
                    || is_filled
                    || is_required(name)
                    || is_reference(schema) =>
                {
                    self.sample(name, field, rest)
                }
                _ => return None,
            };
            Some((name.clone(), value))
        });
        members.collect()
    }

    fn scalar(self, name: &str, schema: &Json) -> Json {
        let variants = schema["oneOf"].as_array().into_iter().flatten().chain([schema]);
        let values = variants
            .flat_map(|variant| variant["enum"].as_array().into_iter().flatten().chain([&variant["const"]]));
        let values: Vec<_> = values.filter(|value| value.is_string()).collect();
        if !values.is_empty() {
            return values[self.choice % values.len()].clone();
        }
        let has = |parts: &[&str]| parts.iter().any(|part| name.to_lowercase().contains(part));
        match type_of(schema) {
            Some("boolean") => json!(false),
            Some("integer" | "number") => json!(1),
            Some("object") => json!({}),
            _ if name == "key" => json!("key"),
            _ if name == "module" => json!("DSM"),
            _ if !schema["default"].as_str().unwrap_or_default().is_empty() => schema["default"].clone(),
            _ if has(&["url", "server", "host", "uri", "domain", "endpoint", "registry"]) => {
                json!(if self.choice == 1 { "store.test" } else { "https://store.test/" })
            }
            _ if has(&["region"]) => json!("eu-west-1"),
            _ if has(&["id"]) && self.choice != 1 => json!("00000000-0000-4000-8000-000000000000"),
            _ if has(&["id"]) => json!("1"),
            _ => json!("text"),
        }
    }
}

fn type_of(schema: &Json) -> Option<&str> {
    schema["type"].as_str().or(schema["type"][0].as_str())
}

/// Uses a store in every way, even if its spec is invalid, and returns the errors.
pub(crate) async fn use_store(key: &str, spec: &Json, context: &ProviderContext) -> Vec<ProviderError> {
    let provider = registry::store(key).unwrap();
    let mut errors = Vec::from_iter(provider.check(spec, &scope(false, NAMESPACE)).err());
    match provider.open(spec, context).await {
        Err(error) => errors.push(error),
        Ok(clients) => {
            errors.extend(clients.reader.validate().await.err());
            // A store that has no properties rejects one before it logs in.
            for property in ["property", ""] {
                errors.extend(clients.reader.get_secret(&remote_ref("name", property)).await.err());
            }
            let find = Find { name: Some("name".to_owned()), ..Find::default() };
            errors.extend(clients.reader.get_all_secrets(&find).await.err());
            if clients.writer.is_some() {
                errors.extend(push(&clients, &push_ref("name", ""), CREDENTIAL.as_bytes()).await.err());
            }
        }
    }
    errors
}

/// Runs `operation` on specs with each reference. Returns false if none of them got as far as reading one.
async fn check(
    name: &str,
    schema: &Json,
    operation: impl AsyncFn(&Json, &ProviderContext) -> Vec<ProviderError>,
) -> bool {
    let (paths, cluster) = (references(schema), Arc::<Everything>::default());
    for path in &paths {
        for style in Style::all() {
            for error in operation(&style.sample("", schema, Some(path)), &context(&cluster)).await {
                assert!(!error.to_string().contains(CREDENTIAL), "{name} {path:?}: {error}");
            }
            assert!(
                cluster.0.lock().iter().all(|read| read == NAMESPACE),
                "{name} {path:?} left its namespace"
            );
        }
    }
    paths.is_empty() || !cluster.0.lock().is_empty()
}

#[tokio::test]
async fn no_reference_of_a_store_leaves_its_namespace_or_reaches_an_error() {
    let mut unreached = Vec::new();
    for entry in registry::stores() {
        let key = entry.provider.key();
        let operation = async |spec: &Json, context: &ProviderContext| use_store(key, spec, context).await;
        if !check(key, (entry.schema)().as_value(), operation).await {
            unreached.push(key);
        }
    }
    // It loads its WebAssembly core first. Its own tests cover its one reference.
    unreached.retain(|key| *key != "onepasswordSDK");
    assert_eq!(unreached, [""; 0], "no generated spec read a credential");
}

#[tokio::test]
async fn no_reference_of_a_generator_leaves_its_namespace_or_reaches_an_error() {
    let mut unreached = Vec::new();
    for entry in registry::generators() {
        let kind = entry.name;
        let operation = async |spec: &Json, context: &ProviderContext| {
            let generator = match entry.parse(spec) {
                Ok(generator) => generator,
                Err(error) => return vec![error],
            };
            let (capabilities, mut errors) = (generator.capabilities(), Vec::new());
            if let Some(it) = capabilities.prepare {
                errors.extend(it.prepare(&Claim::new(String::new(), String::new()), context).await.err());
            }
            errors.extend(generator.issue(context).await.err());
            // It reads the references of a spec that could not issue, too.
            if let Some(it) = capabilities.revoke {
                errors.extend(it.revoke(&json!({"id": "1"}), OpenSessions::Keep, context).await.err());
            }
            errors
        };
        if !check(kind, (entry.schema)().as_value(), operation).await {
            unreached.push(kind);
        }
    }
    assert_eq!(unreached, [""; 0], "no generated spec read a credential");
}
