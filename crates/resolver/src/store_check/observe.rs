//! Records the objects that a provider reads from the cluster, and the requests that it sends.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Answer, Network, Options, Transport, TransportError};
use coffer_providers::contract::{
    Access, AccessError, Ambient, SecretMap, ServiceAccount, StaticEnvironment,
};
use coffer_types::SecretBytes;
use parking_lot::Mutex;

/// Shorter values are not redacted, because they would match ordinary words.
const MIN_REDACTED_LENGTH: usize = 8;
/// What Go servers and nginx respond to plain HTTP on a TLS port.
const WANTS_TLS: [&str; 2] = ["HTTP request to an HTTPS server", "plain HTTP request was sent to HTTPS port"];

/// One action of a provider. Its `result` is `None` while it is pending.
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// It read an object of the cluster.
    Lookup { object: Object, result: Option<Result<(), AccessError>> },
    /// Its CA bundle or client certificate is unusable.
    InvalidTls,
    /// It sent a request to `host`, which includes the port if the URL has one.
    Request { https: bool, host: String, result: Option<Result<Response, TransportError>> },
}

/// What a provider reads from the cluster. Names have the form `NAMESPACE/NAME`.
#[derive(Debug, Clone)]
pub(super) enum Object {
    Secret(String),
    ConfigMap(String),
    ServiceAccount(String),
    PodToken,
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Secret(name) => write!(formatter, "Secret {name}"),
            Self::ConfigMap(name) => write!(formatter, "ConfigMap {name}"),
            Self::ServiceAccount(name) => write!(formatter, "ServiceAccount {name}"),
            Self::PodToken => formatter.write_str("the token of the operator's pod"),
        }
    }
}

/// What is kept of a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) wants_tls: bool,
}

#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The events with their numbers, in the order in which they ended. A pending one is ordered by its start.
    events: Vec<(usize, Event)>,
    next: usize,
    frozen: bool,
    credentials: Vec<SecretBytes>,
}

/// A wrapper that records the calls to `inner` in a [`Log`].
struct Observed<T: ?Sized> {
    inner: Arc<T>,
    log: Log,
}

impl Log {
    pub(super) fn access(&self, inner: Arc<dyn Access>) -> Arc<dyn Access> {
        Arc::new(Observed { inner, log: self.clone() })
    }

    /// Wraps `ambient` so that its requests are recorded. Unless `credentials` is set, the environment is replaced,
    /// so that a store that somebody else wrote cannot obtain the caller's cloud identity.
    pub(super) fn ambient(&self, ambient: &Ambient, credentials: bool) -> Ambient {
        let network = Arc::new(Observed { inner: ambient.network.clone(), log: self.clone() });
        if credentials {
            return Ambient { network, environment: ambient.environment.clone() };
        }
        Ambient { network, environment: Arc::new(StaticEnvironment::without_identity()) }
    }

    pub(super) fn events(&self) -> Vec<Event> {
        self.0.lock().events.iter().map(|(_, event)| event.clone()).collect()
    }

    /// Ignores all further events.
    pub(super) fn freeze(&self) {
        self.0.lock().frozen = true;
    }

    /// Removes from `text` every credential that was read. Providers put none into their errors, but a server can
    /// echo one.
    pub(super) fn redact(&self, text: &str) -> String {
        let state = self.0.lock();
        let values = state.credentials.iter().filter_map(|value| std::str::from_utf8(value.expose()).ok());
        let mut values: Vec<&str> =
            values.map(str::trim).filter(|value| MIN_REDACTED_LENGTH <= value.len()).collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        values.into_iter().fold(text.to_owned(), |text, value| text.replace(value, "[redacted]"))
    }

    /// Appends `event` to the log, and returns its number. If it is the result of an action that was logged at its
    /// start, `pending` is the number of that entry, which is removed.
    fn record(&self, pending: Option<usize>, event: Event) -> Option<usize> {
        let mut state = self.0.lock();
        if state.frozen {
            return None;
        }
        let number = state.next;
        state.next += 1;
        state.events.retain(|(other, _)| Some(*other) != pending);
        state.events.push((number, event));
        Some(number)
    }
}

impl Observed<dyn Access> {
    async fn lookup<T>(
        &self,
        object: Object,
        read: impl Future<Output = Result<T, AccessError>>,
    ) -> Result<T, AccessError> {
        let pending = self.log.record(None, Event::Lookup { object: object.clone(), result: None });
        let found = read.await;
        let result = Some(found.as_ref().map(|_| ()).map_err(AccessError::clone));
        self.log.record(pending, Event::Lookup { object, result });
        found
    }
}

#[async_trait]
impl Access for Observed<dyn Access> {
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, AccessError> {
        let object = Object::Secret(format!("{namespace}/{name}"));
        let data = self.lookup(object, self.inner.secret(namespace, name)).await?;
        self.log.0.lock().credentials.extend(data.values().cloned());
        Ok(data)
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, AccessError> {
        let object = Object::ConfigMap(format!("{namespace}/{name}"));
        self.lookup(object, self.inner.config_map(namespace, name)).await
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, AccessError> {
        let request = self.inner.service_account_token(namespace, name, audiences, seconds);
        let token = self.lookup(Object::ServiceAccount(format!("{namespace}/{name}")), request).await?;
        self.log.0.lock().credentials.push(token.clone());
        Ok(token)
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        self.lookup(Object::PodToken, self.inner.pod_token()).await
    }

    async fn secret_labels(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<String, String>, AccessError> {
        let object = Object::Secret(format!("{namespace}/{name}"));
        self.lookup(object, self.inner.secret_labels(namespace, name)).await
    }

    async fn service_account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, AccessError> {
        let object = Object::ServiceAccount(format!("{namespace}/{name}"));
        self.lookup(object, self.inner.service_account(namespace, name)).await
    }
}

#[async_trait]
impl Network for Observed<dyn Network> {
    async fn addresses(&self, host: &str, port: u16) -> std::io::Result<Vec<std::net::SocketAddr>> {
        self.inner.addresses(host, port).await
    }

    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        let inner = self.inner.transport(options).inspect_err(|_| {
            self.log.record(None, Event::InvalidTls);
        })?;
        Ok(Arc::new(Observed { inner, log: self.log.clone() }))
    }
}

#[async_trait]
impl Transport for Observed<dyn Transport> {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let uri = request.uri();
        let https = uri.scheme_str() == Some("https");
        let port = uri.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
        let host = format!("{}{port}", uri.host().unwrap_or_default());
        let pending = self.log.record(None, Event::Request { https, host: host.clone(), result: None });
        let answer = self.inner.exchange(request).await;
        let result = Some(answer.as_ref().map(summary).map_err(TransportError::clone));
        self.log.record(pending, Event::Request { https, host, result });
        answer
    }
}

fn summary(answer: &Answer) -> Response {
    let says = |text: &&str| answer.body.expose().windows(text.len()).any(|window| window == text.as_bytes());
    Response { status: answer.status, wants_tls: answer.status == 400 && WANTS_TLS.iter().any(says) }
}
