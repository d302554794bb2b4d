//! The checks that every store passes, selected by its features.

// Other test targets include this file by its path, so the modules need explicit ones.
#[path = "absence.rs"]
mod absence;
#[path = "binary.rs"]
mod binary;
#[path = "fields.rs"]
mod fields;
#[path = "ownership.rs"]
mod ownership;
#[path = "selection.rs"]
mod selection;

use std::cell::Cell;
use std::fmt::Debug;

use coffer_http::{ErrorKind, TransportError};
use coffer_providers::catalog;
use coffer_providers::contract::{
    Clients, Operation, ProviderContext, ProviderError, SecretWriter, Validation,
};
use coffer_providers::registry;
use coffer_sim::mocks::Response;
use coffer_types::time::Clock as _;
use serde_json::Value as Json;

use crate::injection;
use crate::network::Fault;
use crate::subject::{Feature, Subject};
use crate::world::{NAMESPACE, World, push, scope, text};

/// Part of every value and faulty body. No error may contain it.
const CANARY: &str = "canary";
const VALUE: &[u8] = b"canary-value";
const MATCHES: usize = 12;
/// Shorter credentials, such as user names, occur in errors by chance.
const MIN_CREDENTIAL_LENGTH: usize = 12;

/// Runs all checks that apply to `subject`.
pub(crate) async fn run(world: &World, subject: &dyn Subject) {
    subject.seed("existing", VALUE);
    let mut suite = Suite::new(world, subject);
    let listed = catalog::stores().into_iter().find(|entry| entry.name == subject.key()).unwrap();
    for (feature, operation) in
        [(Feature::Read, Operation::Read), (Feature::Find, Operation::Find), (Feature::Push, Operation::Push)]
    {
        assert!(
            !suite.has(feature) || listed.operations.contains(&operation),
            "the catalog lacks {operation:?}"
        );
    }
    let clients = suite.open().await;
    assert!(matches!(clients.reader.validate().await.unwrap(), Validation::Ready | Validation::Unknown));
    assert!(
        clients.writer.is_none() || listed.operations.contains(&Operation::Push),
        "the catalog lacks Push"
    );
    suite.shared = suite.has(Feature::SlowLogin).then_some(clients);
    if suite.has(Feature::Read) {
        suite.values_are_read_exactly().await;
        suite.each_field_of_a_reference_is_honoured_or_rejected().await;
        suite.members_are_exact_or_rejected().await;
        suite.a_missing_secret_has_no_value().await;
        suite.an_absence_is_reported_as_the_table_says().await;
        suite.url_syntax_in_a_key_is_text().await;
        suite.faulty_reads_are_errors().await;
    }
    if suite.has(Feature::Find) {
        suite.find_returns_all_matches_or_fails().await;
    }
    if suite.has(Feature::Read) {
        suite.each_filter_is_honoured_or_rejected().await;
    }
    if suite.has(Feature::Push) {
        suite.pushes_create_update_and_delete().await;
        suite.faulty_writes_are_errors().await;
    }
    if suite.has(Feature::Ownership) {
        suite.foreign_secrets_are_kept().await;
    }
    // No feature selects these checks, so no writer can leave them out.
    if listed.operations.contains(&Operation::Push) {
        suite.only_what_was_delivered_is_retracted().await;
        suite.pushed_bytes_are_never_altered().await;
        suite.a_push_of_one_key_sends_no_other().await;
    }
    if suite.has(Feature::Login) {
        suite.an_expired_token_is_replaced().await;
    }
    if !suite.has(Feature::InMemory) {
        if !suite.has(Feature::NoRetry) {
            suite.throttled_reads_wait_and_retry().await;
        }
        suite.credentials_stay_in_their_namespace().await;
    }
    injection::check(world, subject).await;
    assert!(!world.cluster.calls.lock().is_empty(), "calls are counted");
}

/// Starts each fault at each request of a write, for stores that [`Feature::Push`] does not fit.
/// `prepare` restores the server's state.
#[allow(dead_code, reason = "other test targets include this file and do not call it")]
pub(crate) async fn faulty_write(
    world: &World,
    subject: &dyn Subject,
    what: &str,
    prepare: impl Fn(),
    write: impl AsyncFn() -> Result<(), ProviderError>,
) {
    let prepared = async || {
        prepare();
        write().await
    };
    Suite::new(world, subject).under_each_fault(what, prepared).await;
}

/// Runs the checks of every writer on `clients`, for a store that the rest of the suite cannot open.
#[allow(dead_code, reason = "other test targets include this file and do not call it")]
pub(crate) async fn ownership(world: &World, subject: &dyn Subject, clients: Clients) {
    subject.seed("existing", VALUE);
    let suite = Suite { shared: Some(clients), ..Suite::new(world, subject) };
    suite.only_what_was_delivered_is_retracted().await;
    suite.pushed_bytes_are_never_altered().await;
    suite.a_push_of_one_key_sends_no_other().await;
}

struct Suite<'a> {
    world: &'a World,
    subject: &'a dyn Subject,
    /// The clients that all checks share with [`Feature::SlowLogin`].
    shared: Option<Clients>,
    next_fault: Cell<usize>,
}

impl<'a> Suite<'a> {
    fn new(world: &'a World, subject: &'a dyn Subject) -> Self {
        Self { world, subject, shared: None, next_fault: Cell::new(0) }
    }

    async fn values_are_read_exactly(&self) {
        let large = vec![b'x'; 4000];
        let cases: [(Feature, &str, &[u8]); 5] = [
            (Feature::Read, "text", b"before rotation"),
            (Feature::Read, "text", " <a> & \"b\" \\ %41 é\n".as_bytes()),
            (Feature::Read, "large", &large),
            (Feature::Empty, "empty", b""),
            (Feature::Binary, "binary", b"\x00\xff\xfe\n"),
        ];
        let remote = self.open().await;
        for (_, name, value) in cases.into_iter().filter(|(feature, ..)| self.has(*feature)) {
            self.subject.seed(name, value);
            let clients = if self.has(Feature::InMemory) { self.open().await } else { remote.clone() };
            assert_eq!(self.read(&clients, name).await.unwrap(), self.subject.as_read(value), "{name}");
        }
    }

    async fn a_missing_secret_has_no_value(&self) {
        let error = self.read(&self.open().await, "missing").await.unwrap_err();
        assert_eq!(error == ProviderError::not_found(), self.has(Feature::Absent), "{error}");
    }

    async fn url_syntax_in_a_key_is_text(&self) {
        let clients = self.open().await;
        for key in [
            "existing?x=1",
            "existing#x",
            "existing&x=1",
            "existin%67",
            "existing\r\nx: y",
            "existing\"",
            "..",
        ] {
            let error = self.read(&clients, key).await.expect_err(key);
            self.assert_no_leak(&error);
        }
    }

    async fn faulty_reads_are_errors(&self) {
        let clients = self.open().await;
        self.under_each_fault("read", async || self.read(&clients, "existing").await).await;
        let connect = async || {
            let clients = self.world.open(self.subject.key(), &self.subject.spec()).await?;
            self.read(&clients, "existing").await
        };
        self.under_each_fault("login", connect).await;
    }

    async fn find_returns_all_matches_or_fails(&self) {
        let value = |index| format!("{CANARY}-{index:02}");
        for index in 0..MATCHES {
            self.subject.seed(&format!("match{index:02}"), value(index).as_bytes());
        }
        let clients = self.open().await;
        let found = clients.reader.get_all_secrets(&self.subject.find("match")).await.unwrap();
        assert_eq!(found.len(), MATCHES, "{:?}", found.keys());
        for index in 0..MATCHES {
            assert!(found.values().any(|found| text(found).contains(&value(index))), "{index}");
        }
        let last = self.subject.find("match11");
        self.under_each_fault("find", async || clients.reader.get_all_secrets(&last).await).await;
    }

    async fn pushes_create_update_and_delete(&self) {
        let (clients, remote) = (self.open().await, self.subject.destination("pushed"));
        if self.has(Feature::Exists) {
            assert_eq!(writer(&clients).exists(&remote).await, Ok(false));
        }
        for value in [VALUE, VALUE, "<new> \"é\"".as_bytes()] {
            push(&clients, &remote, value).await.unwrap();
            assert_eq!(self.subject.stored("pushed").as_deref(), Some(value));
            if self.has(Feature::Read) {
                assert_eq!(self.read(&clients, "pushed").await.unwrap(), value);
            }
        }
        if self.has(Feature::Exists) {
            assert_eq!(writer(&clients).exists(&remote).await, Ok(true));
            self.under_each_fault("exists", async || writer(&clients).exists(&remote).await).await;
        }
        if self.has(Feature::Delete) {
            writer(&clients).delete(&remote).await.unwrap();
            assert_eq!(self.subject.stored("pushed"), None);
            writer(&clients).delete(&self.subject.destination("missing")).await.unwrap();
        }
        assert_eq!(self.subject.stored("existing").as_deref(), Some(VALUE));
    }

    async fn faulty_writes_are_errors(&self) {
        let (clients, remote) = (self.open().await, self.subject.destination("kept"));
        push(&clients, &remote, VALUE).await.unwrap();
        for (name, fault) in self.faults() {
            self.world.network.inject(0..usize::MAX, fault);
            self.assert_no_leak(&push(&clients, &remote, b"canary-other").await.expect_err(name));
            if self.has(Feature::Delete) {
                self.assert_no_leak(&writer(&clients).delete(&remote).await.expect_err(name));
            }
        }
        self.world.network.reset();
        let count = Cell::new(0);
        let update = async || {
            count.set(count.get() + 1);
            push(&clients, &remote, format!("{CANARY}-{}", count.get()).as_bytes()).await
        };
        self.under_each_fault("update", update).await;
    }

    /// The ownership check also holds when the request that it depends on fails.
    async fn foreign_secrets_are_kept(&self) {
        let (clients, remote) = (self.open().await, self.subject.destination("existing"));
        self.world.network.reset();
        self.assert_no_leak(&push(&clients, &remote, b"canary-other").await.unwrap_err());
        for position in 0..self.world.network.reset().len() {
            for (name, fault) in self.faults() {
                self.world.network.inject(position..position + 1, fault);
                push(&clients, &remote, b"canary-other").await.expect_err(name);
            }
        }
        self.world.network.reset();
        // Providers differ in whether this is an error.
        let _ = writer(&clients).delete(&remote).await;
        assert_eq!(self.subject.stored("existing").as_deref(), Some(VALUE));
    }

    async fn an_expired_token_is_replaced(&self) {
        let clients = self.open().await;
        self.probe(&clients).await.unwrap();
        self.subject.expire_tokens();
        self.probe(&clients).await.unwrap();
    }

    async fn throttled_reads_wait_and_retry(&self) {
        let clients = self.open().await;
        self.probe(&clients).await.unwrap();
        let start = self.world.clock.monotonic();
        self.world.network.inject(0..1, Ok(Response::new(429, "").header("retry-after", "3")));
        self.probe(&clients).await.unwrap();
        // Further requests of the same read are paced.
        assert_eq!((self.world.clock.monotonic() - start).as_secs(), 3);
        self.world.network.reset();
    }

    async fn credentials_stay_in_their_namespace(&self) {
        let provider = registry::store(self.subject.key()).unwrap();
        let works = async |spec: &Json, context: &ProviderContext| match provider.open(spec, context).await {
            Ok(clients) => self.probe(&clients).await.is_ok(),
            Err(_) => false,
        };
        let context = |cluster, namespace| self.world.context_for(scope(cluster, namespace));
        let relative = self.subject.spec();
        let mut absolute = relative.clone();
        self.qualify(&mut absolute);
        assert!(works(&absolute, &context(true, "other")).await, "a cluster store may name a namespace");
        assert!(!works(&absolute, &context(false, "other")).await, "a SecretStore may not");
        assert!(!works(&relative, &context(true, "other")).await, "the caller has no credentials");
        let referent = context(true, NAMESPACE);
        // Some providers require a namespace in a cluster store.
        if provider.check(&relative, &scope(true, "")).is_ok() {
            assert!(works(&relative, &referent).await);
            assert!(!referent.try_share(), "the clients hold one namespace's credentials");
            let unresolved = provider.open(&relative, &context(true, "")).await.unwrap();
            assert_eq!(unresolved.reader.validate().await, Ok(Validation::Unknown));
        }
    }

    /// Starts each fault at each request of `operation`. It must fail, and never as "absent".
    async fn under_each_fault<T: Debug + PartialEq>(
        &self,
        what: &str,
        operation: impl AsyncFn() -> Result<T, ProviderError>,
    ) {
        let expected = operation().await.unwrap();
        self.world.network.reset();
        operation().await.unwrap();
        for position in 0..self.world.network.reset().len() {
            for (name, fault) in self.faults_for_one_request() {
                self.world.network.inject(position..usize::MAX, fault);
                let case = format!("{what}: {name} from request {position}");
                let error = operation().await.expect_err(&case);
                assert_ne!(error, ProviderError::not_found(), "{case}");
                self.assert_no_leak(&error);
            }
            // A lost login would shift the positions of the next requests.
            if let Some(clients) = &self.shared {
                self.world.network.reset();
                self.probe(clients).await.unwrap();
            }
        }
        self.world.network.reset();
        assert_eq!(operation().await.unwrap(), expected, "{what} recovers");
    }

    /// All faults, or only the next one if each can cost a slow login.
    fn faults_for_one_request(&self) -> Vec<(&'static str, Fault)> {
        let mut faults = self.faults();
        if !self.has(Feature::SlowLogin) {
            return faults;
        }
        let index = self.next_fault.replace(self.next_fault.get() + 1) % faults.len();
        vec![faults.swap_remove(index)]
    }

    fn faults(&self) -> Vec<(&'static str, Fault)> {
        if self.has(Feature::InMemory) {
            return Vec::new();
        }
        let html =
            |status| Ok(Response::new(status, "<html>canary</html>").header("content-type", "text/html"));
        let mut faults = vec![
            ("unauthorized", html(401)),
            ("forbidden", html(403)),
            ("throttled", html(429)),
            ("unavailable", html(503)),
            ("timed out", Err(TransportError::timed_out(30))),
            ("oversized", Err(TransportError::too_large())),
            ("disconnected", Err(TransportError::new(ErrorKind::Connection, "connection reset"))),
        ];
        if !self.has(Feature::StatusOnly) {
            faults.extend([
                ("HTML 404", html(404)),
                ("empty 404", Ok(Response::new(404, ""))),
                ("foreign JSON 404", Ok(Response::new(404, r#"{"route":"canary"}"#))),
                ("HTML 200", html(200)),
                ("JSON of another type", Ok(Response::new(200, r#""canary""#))),
                ("truncated JSON", Ok(Response::new(200, r#"{"data":{"value":"canary"#))),
            ]);
        }
        faults
    }

    fn assert_no_leak(&self, error: &ProviderError) {
        let message = error.to_string();
        assert!(!message.contains(CANARY), "{message}");
        for value in self.world.cluster.secrets.lock().values().flat_map(|secret| secret.values()) {
            assert!(value.len() < MIN_CREDENTIAL_LENGTH || !message.contains(&text(value)), "{message}");
        }
    }

    /// Adds the namespace to every reference in `spec`.
    fn qualify(&self, spec: &mut Json) {
        let cluster = &self.world.cluster;
        let exists =
            |name| cluster.secrets.lock().contains_key(name) || cluster.accounts.lock().contains_key(name);
        if spec["name"].as_str().is_some_and(exists) {
            spec["namespace"] = NAMESPACE.into();
        }
        match spec {
            Json::Object(fields) => fields.values_mut().for_each(|field| self.qualify(field)),
            Json::Array(items) => items.iter_mut().for_each(|item| self.qualify(item)),
            _ => {}
        }
    }

    /// Makes one authenticated call that changes nothing.
    async fn probe(&self, clients: &Clients) -> Result<(), ProviderError> {
        if self.has(Feature::Read) {
            self.read(clients, "existing").await.map(drop)
        } else {
            writer(clients).exists(&self.subject.destination("existing")).await.map(drop)
        }
    }

    async fn read(&self, clients: &Clients, name: &str) -> Result<Vec<u8>, ProviderError> {
        Ok(clients.reader.get_secret(&self.subject.reference(name)).await?.expose().to_vec())
    }

    async fn open(&self) -> Clients {
        match &self.shared {
            Some(clients) => clients.clone(),
            None => self.world.open(self.subject.key(), &self.subject.spec()).await.unwrap(),
        }
    }

    fn has(&self, feature: Feature) -> bool {
        self.subject.features().contains(&feature)
    }
}

fn writer(clients: &Clients) -> &dyn SecretWriter {
    clients.writer.as_deref().unwrap()
}
