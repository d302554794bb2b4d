//! The fixture of one test: its own namespace and operator on the shared servers, and helpers that wait for
//! results.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use base64::Engine as _;
use coffer_http::{Https, Proxies, SystemNetwork, Tls};
use coffer_operator::OperatorConfig;
use coffer_providers::contract::{Ambient, ProviderError};
use coffer_resolver::stores::Store;
use coffer_resolver::{Config, Resolver, Snapshot};
use coffer_runtime::api::{Api, ObjectKey, Preconditions, Resource, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::plane::{BAO_TOKEN, Plane, TOKEN, plane};

pub(crate) const EXTERNAL_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1", "externalsecrets", "ExternalSecret");
pub(crate) const STORES: Resource =
    Resource::namespaced("external-secrets.io", "v1", "secretstores", "SecretStore");
pub(crate) const CLUSTER_STORES: Resource =
    Resource::cluster("external-secrets.io", "v1", "clustersecretstores", "ClusterSecretStore");
const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

/// Resources that a cluster-wide operator sees only if their `test` label names its test's namespace.
const LABELLED: [&str; 4] =
    [STORES.plural, CLUSTER_STORES.plural, "clusterexternalsecrets", "clusterpushsecrets"];

/// The longest time that a test waits for anything.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How far the operator's clock advances each time that a test polls.
const TICK: Duration = Duration::from_millis(200);

/// One test's namespace, with an administrator's client and at most one operator.
pub(crate) struct World {
    pub(crate) plane: Arc<Plane>,
    pub(crate) api: Api,
    pub(crate) namespace: String,
    bao: Https,
    operator: Option<Operator>,
    /// The operator's clock. It advances only while the test waits for something.
    pub(crate) clock: SimClock,
    /// Whether the clock stands still even then, which shows that a result depends on no timer.
    pub(crate) frozen: bool,
}

/// A running operator.
pub(crate) struct Operator {
    pub(crate) metrics: Arc<Registry>,
    pub(crate) requests: Requests,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<coffer_runtime::lease::Ended>,
}

/// Records `METHOD PATH` of each request of an operator, except for watches, paged lists and events.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Vec<String>>>);

impl Requests {
    /// Returns the recorded requests, and clears the record.
    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// A middleware that confines an operator's lists and watches to one test's objects, and records its requests.
#[derive(Clone)]
struct Recorder<S> {
    inner: S,
    requests: Requests,
    namespace: String,
}

impl<S, B> tower::Service<http::Request<B>> for Recorder<S>
where
    S: tower::Service<http::Request<B>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        // A cluster-wide operator must not see the objects of the tests that run at the same time.
        let mut uri = request.uri().to_string();
        for (version, plural) in [("v1", EXTERNAL_SECRETS.plural), ("v1alpha1", "pushsecrets")] {
            let scoped = format!("/{version}/namespaces/{}/{plural}?", self.namespace);
            uri = uri.replace(&format!("/{version}/{plural}?"), &scoped);
        }
        if !uri.contains("/namespaces/") && LABELLED.iter().any(|plural| uri.contains(&format!("/{plural}?")))
        {
            uri += &format!("&labelSelector=test%3D{}", self.namespace);
        }
        *request.uri_mut() = uri.parse().unwrap();

        let method = request.method();
        let uri = request.uri();
        let query = uri.query().unwrap_or_default();
        if !query.contains("watch=true") && !query.contains("limit=") && !uri.path().contains("/events") {
            self.requests.0.lock().unwrap().push(format!("{method} {}", uri.path()));
        }
        self.inner.call(request)
    }
}

/// Creates a client that lists only the objects of the test with this `namespace`, and records into `requests`.
pub(crate) fn client(plane: &Plane, token: &str, namespace: &str, requests: &Requests) -> kube::Client {
    let mut config = kube::Config::new(plane.server.parse().unwrap());
    config.root_cert = Some(vec![plane.authority_der.clone()]);
    config.auth_info.token = Some(token.to_owned().into());
    let requests = requests.clone();
    let count = tower::layer::layer_fn(move |inner| Recorder {
        inner,
        requests: requests.clone(),
        namespace: namespace.to_owned(),
    });
    kube::client::ClientBuilder::try_from(config).unwrap().with_layer(&count).build()
}

impl World {
    /// Creates a namespace whose name starts with `name`, and installs the CRDs if no other test has.
    pub(crate) async fn new(name: &str) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let plane = tokio::task::spawn_blocking(plane).await.unwrap();
        let namespace = format!("{name}-{}", std::process::id());
        let api = Api::new(client(&plane, TOKEN, &namespace, &Requests::default()));
        let bao = SystemNetwork::new(Proxies::default(), Arc::new(SystemClock::new()))
            .client(Tls::default().into())
            .unwrap();
        let world = Self {
            plane,
            api,
            namespace,
            bao,
            operator: None,
            clock: SimClock::new(SystemClock::new().now()),
            frozen: false,
        };

        // The API server rejects requests for a while after it has begun to listen.
        let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": world.namespace}});
        let start = Instant::now();
        loop {
            let key = ObjectKey::new("", &world.namespace);
            let resource = coffer_runtime::api::NAMESPACES;
            match world.api.create::<Json>(&resource, &key, "", &body, "").await {
                Ok(_) => break,
                Err(error) => assert!(
                    start.elapsed() < TIMEOUT,
                    "no namespace: {error}\n{}",
                    world.plane.log("kube-apiserver")
                ),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        world.plane.prepared.get_or_init(|| world.install_crds()).await;
        world.catch_up();
        world
    }

    /// Advances the operator's clock to the real time. It must not lag, because the operator takes a store that
    /// was created after a sync for a different store.
    fn catch_up(&self) {
        let lag = SystemClock::new().now().duration_since(self.clock.now());
        self.clock.advance(lag.try_into().unwrap_or_default());
    }

    async fn install_crds(&self) {
        for definition in coffer_operator::crd::all() {
            let name = definition["metadata"]["name"].as_str().unwrap();
            let key = ObjectKey::new("", name);
            let created: Result<Json, _> = self.api.create(&CRDS, &key, "", &definition, "").await;
            if let Err(error) = created {
                assert!(error.is_already_exists(), "{name}: {error}");
            }
            self.until("the definition to be established", || async {
                let object: Json = self.api.get(&CRDS, &key).await.ok()??;
                let conditions = object["status"]["conditions"].as_array()?.clone();
                conditions.iter().find(|one| one["type"] == "Established" && one["status"] == "True").cloned()
            })
            .await;
        }
    }

    /// Starts an operator with the chart's roles.
    pub(crate) fn start(&mut self, change: impl FnOnce(&mut OperatorConfig)) -> &Operator {
        let requests = Requests::default();
        let client = client(&self.plane, &self.plane.operator_token(), &self.namespace, &requests);
        let mut config = OperatorConfig::new(client, Arc::new(self.clock.clone()), SeededRandom::of_test());
        config.store_requeue_interval = Duration::from_secs(600);
        config.namespace.clone_from(&self.namespace);
        change(&mut config);

        config.generic_targets = true;
        // Requests to real servers take real time.
        config.ambient = Some(Ambient::direct(Arc::new(SystemClock::new())));

        let metrics = config.metrics.clone();
        let stop = CancellationToken::new();
        let task = tokio::spawn(coffer_operator::run(config, stop.clone()));
        self.operator.insert(Operator { metrics, requests, stop, task })
    }

    pub(crate) fn operator(&self) -> &Operator {
        self.operator.as_ref().unwrap()
    }

    /// Stops the operator.
    pub(crate) async fn stop(&mut self) {
        if let Some(operator) = self.operator.take() {
            operator.stop.cancel();
            tokio::time::timeout(TIMEOUT, operator.task).await.expect("the operator ends").unwrap();
        }
    }

    pub(crate) fn key(&self, name: &str) -> ObjectKey {
        ObjectKey::new(self.namespace.clone(), name)
    }

    /// Creates an object, in this test's namespace if it has one. The [`LABELLED`] resources get this test's label.
    pub(crate) async fn create(&self, resource: &Resource, name: &str, object: Json) -> Json {
        let mut object = object;
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.into();
        object["metadata"]["name"] = name.into();
        if LABELLED.contains(&resource.plural) {
            object["metadata"]["labels"]["test"] = self.namespace.as_str().into();
        }
        let key = if resource.namespaced { self.key(name) } else { ObjectKey::new("", name) };
        if resource.namespaced {
            object["metadata"]["namespace"] = self.namespace.as_str().into();
        }
        self.api
            .create(resource, &key, "", &object, "peer-test")
            .await
            .unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(crate) async fn patch(&self, resource: &Resource, name: &str, body: Json) -> Json {
        self.api.merge_patch(resource, &self.key(name), "", &body, "peer-test").await.unwrap()
    }

    pub(crate) async fn get(&self, resource: &Resource, name: &str) -> Option<Json> {
        self.api.get(resource, &self.key(name)).await.unwrap()
    }

    pub(crate) async fn delete(&self, resource: &Resource, name: &str) {
        self.api.delete(resource, &self.key(name), Preconditions::default()).await.unwrap();
    }

    /// Creates a store of the provider `fake` with these keys and values.
    pub(crate) async fn fake(&self, name: &str, entries: &[(&str, &str)]) {
        let data: Vec<Json> =
            entries.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
        self.create(&STORES, name, json!({"spec": {"provider": {"fake": {"data": data}}}})).await;
    }

    /// Creates a Vault store that logs in to OpenBao with the root token.
    pub(crate) async fn vault(&self, name: &str) {
        let secret = format!("{name}-token");
        self.create(&SECRETS, &secret, json!({"stringData": {"token": BAO_TOKEN}})).await;
        let auth = json!({"tokenSecretRef": {"name": secret, "key": "token"}});
        let vault = json!({"server": self.plane.bao, "path": "secret", "version": "v2", "auth": auth});
        self.create(&STORES, name, json!({"spec": {"provider": {"vault": vault}}})).await;
        self.catch_up();
    }

    /// Creates a Kubernetes store for this API server and namespace, with the administrator's token.
    pub(crate) async fn kubernetes(&self, name: &str) {
        let secret = format!("{name}-token");
        self.create(&SECRETS, &secret, json!({"stringData": {"token": TOKEN}})).await;
        let authority = base64::engine::general_purpose::STANDARD.encode(&self.plane.authority_pem);
        let kubernetes = json!({
            "server": {"url": self.plane.server, "caBundle": authority}, "remoteNamespace": self.namespace,
            "auth": {"token": {"bearerToken": {"name": secret, "key": "token"}}},
        });
        self.create(&STORES, name, json!({"spec": {"provider": {"kubernetes": kubernetes}}})).await;
    }

    /// Returns the version of `key` that a store of this namespace has now.
    pub(crate) async fn current_version(
        &self,
        store: &str,
        key: &str,
    ) -> Result<Option<String>, ProviderError> {
        let store = Store::parse(&self.get(&STORES, store).await.unwrap(), false).unwrap();
        let config = Config::new(self.api.clone(), Arc::new(SystemClock::new()), SeededRandom::of_test());
        let resolver = Resolver::new(Config { is_read_only: false, ..config }, Arc::new(Snapshot::default()));
        let connection = resolver.connections.connect(&store, &self.namespace, true).await?;
        let version = connection.client.current_version(key).await;
        resolver.connections.close().await;
        version
    }

    /// Sends a request to OpenBao with the root token, asserts its success, and returns the JSON of the
    /// response.
    pub(crate) async fn bao(&self, method: &str, path: &str, body: Json) -> Json {
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{}/v1/{path}", self.plane.bao))
            .header("X-Vault-Token", BAO_TOKEN)
            .body(if body.is_null() { Vec::new() } else { body.to_string().into_bytes() })
            .unwrap();
        let response = self.bao.send(request).await.unwrap();
        assert!(response.status < 300, "{method} {path}: {}", response.status);
        serde_json::from_slice(response.body.expose()).unwrap_or_default()
    }

    /// Creates an OpenBao user who may read all secrets, and whose password is its name.
    pub(crate) async fn password_user(&self, user: &str) {
        let mounts = self.bao("GET", "sys/auth", Json::Null).await;
        if mounts["data"]["userpass/"].is_null() {
            self.bao("POST", "sys/auth/userpass", json!({"type": "userpass"})).await;
        }
        let policy = "path \"secret/*\" { capabilities = [\"read\", \"list\"] }";
        self.bao("POST", "sys/policies/acl/reader", json!({"policy": policy})).await;
        let body = json!({"password": user, "token_policies": ["reader"], "token_ttl": "1h"});
        self.bao("POST", &format!("auth/userpass/users/{user}"), body).await;
    }

    /// Writes a KV v2 secret below this test's prefix.
    pub(crate) async fn write(&self, key: &str, data: Json) {
        self.bao("POST", &format!("secret/data/{}/{key}", self.namespace), json!({"data": data})).await;
    }

    /// Returns the remote key of a KV secret below this test's prefix.
    pub(crate) fn remote(&self, key: &str) -> String {
        format!("{}/{key}", self.namespace)
    }

    /// Polls `probe` until it returns a value, and advances the operator's clock meanwhile. `what` describes
    /// the wait in the message of a timeout.
    pub(crate) async fn until<T, Fut: Future<Output = Option<T>>>(
        &self,
        what: &str,
        probe: impl Fn() -> Fut,
    ) -> T {
        let start = Instant::now();
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            assert!(start.elapsed() < TIMEOUT, "waited too long for {what}");
            if !self.frozen {
                self.clock.advance(TICK);
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    /// Lets this many seconds pass on the operator's clock.
    pub(crate) async fn pass(&self, seconds: u64) {
        let end = self.clock.monotonic() + Duration::from_secs(seconds);
        self.until("the clock", || async { (end <= self.clock.monotonic()).then_some(()) }).await;
    }

    /// Waits for `count` more reconciles of an ExternalSecret with an interval of 1 s, and checks that the
    /// interval alone caused them.
    pub(crate) async fn refreshes(&self, name: &str, count: f64) {
        let before = self.reconciled(name);
        let start = self.clock.monotonic();
        self.until("the refreshes", || async { (before + count <= self.reconciled(name)).then_some(()) })
            .await;
        let passes = self.reconciled(name) - before;
        let intervals = self.seconds_since(start);
        // One reconcile may have been under way at the start, and the next one due.
        assert!(passes <= intervals + 2.0, "{passes} reconciles in {intervals} intervals");
    }

    pub(crate) fn seconds_since(&self, start: Duration) -> f64 {
        (self.clock.monotonic() - start).as_secs_f64()
    }

    /// Returns how many attempts a backoff of 1, 2, 4, … s has allowed since `start`.
    pub(crate) fn backoff_steps(&self, start: Duration) -> f64 {
        (self.seconds_since(start) + 1.0).log2().floor() + 1.0
    }

    /// Waits for an event, given as `REASON MESSAGE`.
    pub(crate) async fn event(&self, name: &str, expected: &str) {
        self.until(expected, || async {
            self.events(name).await.into_iter().find(|event| event == expected)
        })
        .await;
    }

    /// Creates the store `hole`, whose server accepts connections and never responds while the result is kept.
    pub(crate) async fn unresponsive_store(&self) -> tokio::net::TcpListener {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        self.create(&SECRETS, "token", json!({"stringData": {"token": "x"}})).await;
        let auth = json!({"tokenSecretRef": {"name": "token", "key": "token"}});
        let vault = json!({"server": server, "path": "secret", "auth": auth});
        self.create(&STORES, "hole", json!({"spec": {"provider": {"vault": vault}}})).await;
        listener
    }

    /// Waits for a Secret with exactly this data.
    pub(crate) async fn secret(&self, name: &str, expected: &[(&str, &str)]) -> Json {
        let expected: BTreeMap<String, String> =
            expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        self.until(&format!("secret {name}"), || async {
            let secret = self.get(&SECRETS, name).await?;
            (decoded(&secret) == expected).then_some(secret)
        })
        .await
    }

    /// Waits until the Ready condition reads `STATUS REASON MESSAGE`.
    pub(crate) async fn ready(&self, name: &str, expected: &str) -> Json {
        self.condition_where(name, expected, |text| text == expected).await
    }

    /// Like [`Self::ready`], for a failure whose message has a cause after `expected`.
    pub(crate) async fn fails(&self, name: &str, expected: &str) -> Json {
        self.condition_where(name, expected, |text| text.starts_with(&format!("{expected}: "))).await
    }

    /// Waits until an ExternalSecret's Ready condition satisfies `holds`. A timeout reports the last condition.
    async fn condition_where(&self, name: &str, expected: &str, holds: impl Fn(&str) -> bool) -> Json {
        let last = Mutex::new(String::new());
        let wait = self.until("", || async {
            let object = self.get(&EXTERNAL_SECRETS, name).await?;
            let text = condition(&object);
            let found = holds(&text);
            *last.lock().unwrap() = text;
            found.then_some(object)
        });
        match tokio::time::timeout(TIMEOUT - Duration::from_secs(2), wait).await {
            Ok(object) => object,
            Err(_) => panic!("{name}: wanted {expected:?}, is {:?}", last.lock().unwrap()),
        }
    }

    /// Returns `REASON MESSAGE` of each event about the object `name`.
    pub(crate) async fn events(&self, name: &str) -> Vec<String> {
        let list: Json = self
            .api
            .get(&coffer_runtime::api::EVENTS, &ObjectKey::new(self.namespace.clone(), ""))
            .await
            .unwrap()
            .unwrap();
        let items = list["items"].as_array().unwrap().iter();
        items
            .filter(|event| event["involvedObject"]["name"] == name)
            .map(|event| {
                format!("{} {}", event["reason"].as_str().unwrap(), event["message"].as_str().unwrap())
            })
            .collect()
    }

    /// Returns how often the operator has made this `call` to a provider, according to its metric.
    pub(crate) fn calls(&self, provider: &str, call: &str) -> f64 {
        let text = self.operator().metrics.render();
        let start =
            format!("externalsecret_provider_api_calls_count{{provider=\"{provider}\",call=\"{call}\"");
        text.lines().filter(|line| line.starts_with(&start)).map(last_number).sum()
    }

    /// Returns how often the operator has reconciled an ExternalSecret, according to its metric.
    pub(crate) fn reconciled(&self, name: &str) -> f64 {
        let text = self.operator().metrics.render();
        let line =
            format!("externalsecret_sync_calls_total{{name=\"{name}\",namespace=\"{}\"}}", self.namespace);
        text.lines().find(|found| found.starts_with(&line)).map_or(0.0, last_number)
    }
}

/// Parses the value at the end of a line of Prometheus metrics.
pub(crate) fn last_number(line: &str) -> f64 {
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

/// Builds an ExternalSecret from pairs of a key in the Secret and a remote key. A property can follow the
/// remote key after `#`.
pub(crate) fn external_secret(store: &str, interval: &str, data: &[(&str, &str)]) -> Json {
    let data: Vec<Json> = data
        .iter()
        .map(|(key, remote)| {
            let (remote, property) = remote.split_once('#').unwrap_or((remote, ""));
            let mut remote = json!({"key": remote});
            if !property.is_empty() {
                remote["property"] = property.into();
            }
            json!({"secretKey": key, "remoteRef": remote})
        })
        .collect();
    json!({"spec": {
        "secretStoreRef": {"name": store, "kind": "SecretStore"}, "refreshInterval": interval, "data": data,
    }})
}

/// Formats the Ready condition as `STATUS REASON MESSAGE`.
pub(crate) fn condition(object: &Json) -> String {
    let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let ready = conditions.into_iter().find(|condition| condition["type"] == "Ready").unwrap_or_default();
    let text = |field: &str| ready[field].as_str().unwrap_or("-").to_owned();
    format!("{} {} {}", text("status"), text("reason"), text("message"))
}

/// Decodes the `data` of a Secret.
pub(crate) fn decoded(secret: &Json) -> BTreeMap<String, String> {
    let members = secret["data"].as_object().into_iter().flatten();
    members
        .map(|(key, value)| {
            let bytes = base64::engine::general_purpose::STANDARD.decode(value.as_str().unwrap()).unwrap();
            (key.clone(), String::from_utf8(bytes).unwrap())
        })
        .collect()
}

pub(crate) const SYNCED: &str = "True SecretSynced secret synced";
