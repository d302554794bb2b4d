//! The description of one comparison.

use coffer_sim::mocks::{Mock, Request, Response};
use regex::Regex;
use serde_json::{Value as Json, json};

/// A mock, the objects that use it, and the differences to expect.
///
/// Objects live in a namespace with the scenario's name. Each must become ready, unless its name starts
/// with `fails`, `eso-fails` or `coffer-fails`. Another version of ESO than the pinned one may go either way with the
/// last two, and with `later-fails`. `${CA_BUNDLE}` stands for the mock's base64-encoded CA.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// Host names that lead to the mock, on ports 80, 443 and 8714.
    pub(crate) hosts: &'static [&'static str],
    /// Environment variables of both operators.
    pub(crate) environment: &'static [(&'static str, &'static str)],
    /// Turns a Secret's name and one of its values into the text that is compared.
    pub(crate) show: fn(&str, &[u8]) -> String,
    pub(super) service: Box<dyn Fn() -> Box<dyn Service>>,
    pub(super) objects: Vec<Json>,
    /// The patterns of the observations that only one operator may make, each with its reason.
    pub(super) differences: Vec<(Regex, &'static str)>,
    /// Further differences that only versions of External Secrets after the pinned one have.
    pub(super) later_differences: Vec<(Regex, &'static str)>,
    /// The reference to the latest store.
    store: Json,
}

impl Scenario {
    /// Creates a scenario in which each operator gets a new `mock`. `rotate` changes it between the first sync
    /// and the second.
    pub(crate) fn new<M: Mock>(name: &'static str, mock: fn() -> M, rotate: fn(&mut M)) -> Self {
        Self {
            name,
            hosts: &[],
            environment: &[],
            show: |_, value| value.escape_ascii().to_string(),
            service: Box::new(move || Box::new((mock(), rotate))),
            objects: Vec::new(),
            differences: Vec::new(),
            later_differences: Vec::new(),
            store: Json::Null,
        }
    }

    /// Adds an object and returns it for further fields.
    pub(crate) fn object(&mut self, api_version: &str, kind: &str, name: &str) -> &mut Json {
        self.objects.push(json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}));
        self.objects.last_mut().unwrap()
    }

    /// Adds a Secret with the key `value` and returns its selector.
    pub(crate) fn credential(&mut self, name: &str, value: &str) -> Json {
        let secret = self.object("v1", "Secret", name);
        secret["metadata"]["labels"] = json!({"external-secrets.io/type": "webhook"});
        secret["stringData"] = json!({"value": value});
        json!({"name": name, "key": "value", "namespace": self.name})
    }

    /// Adds a store for the reads and pushes that follow. A name with `cluster` makes it a ClusterSecretStore.
    pub(crate) fn store(&mut self, name: &str, provider: Json) {
        let kind = if name.contains("cluster") { "ClusterSecretStore" } else { "SecretStore" };
        self.object("external-secrets.io/v1", kind, name)["spec"] = json!({"provider": provider});
        self.store = json!({"kind": kind, "name": name});
    }

    /// Adds an ExternalSecret that reads one value from the latest store.
    pub(crate) fn get(&mut self, name: &str, remote_ref: Json) {
        self.external_secret(name, "data", json!({"secretKey": "value", "remoteRef": remote_ref}));
    }

    /// Adds an ExternalSecret that extracts all keys of one remote secret from the latest store.
    pub(crate) fn extract(&mut self, name: &str, remote_ref: Json) {
        self.external_secret(name, "dataFrom", json!({"extract": remote_ref}));
    }

    /// Adds an ExternalSecret that searches the latest store.
    pub(crate) fn find(&mut self, name: &str, find: Json) {
        self.external_secret(name, "dataFrom", json!({"find": find}));
    }

    /// Adds a generator and an ExternalSecret that uses it.
    pub(crate) fn generate(&mut self, name: &str, kind: &str, spec: Json) {
        self.object("generators.external-secrets.io/v1alpha1", kind, name)["spec"] = spec;
        self.external_secret(
            name,
            "dataFrom",
            json!({"sourceRef": {"generatorRef": {"kind": kind, "name": name}}}),
        );
    }

    /// Adds a PushSecret and returns its spec. `secret_key` is `user`, `password` (which later changes) or "".
    pub(crate) fn push(&mut self, name: &str, secret_key: &str, remote_ref: Json) -> &mut Json {
        let spec = json!({
            "refreshInterval": "1h", "deletionPolicy": "Delete",
            "secretStoreRefs": [self.store], "selector": {"secret": {"name": "source"}},
            "data": [{"match": {"secretKey": secret_key, "remoteRef": remote_ref}}],
        });
        let object = self.object("external-secrets.io/v1alpha1", "PushSecret", name);
        object["spec"] = spec;
        &mut object["spec"]
    }

    /// Expects observations of one side only that match `pattern`. They start with `eso: ` or `coffer: `.
    pub(crate) fn differs(&mut self, pattern: &str, reason: &'static str) {
        self.differences.push((Regex::new(pattern).unwrap(), reason));
    }

    /// [`Self::differs`] for a behaviour that only a later version than the pinned one has.
    pub(crate) fn differs_from_later_versions(&mut self, pattern: &str, reason: &'static str) {
        self.later_differences.push((Regex::new(pattern).unwrap(), reason));
    }

    /// Expects the different reasons that the operators report for a store that connects but fails its
    /// validation.
    pub(crate) fn differs_in_validation_reason(&mut self) {
        self.differs(
            r#"^eso: validated .*"ValidationFailed"|^coffer: validated .*"InvalidProviderConfig""#,
            "3.0 reports a failed validation as InvalidProviderConfig; 0.16.2 as ValidationFailed",
        );
    }

    /// Adds an ExternalSecret with one `entry` in the list `field`. Its deletion policy makes a missing secret
    /// distinguishable from an error.
    fn external_secret(&mut self, name: &str, field: &str, entry: Json) {
        let spec =
            json!({"secretStoreRef": self.store, "target": {"deletionPolicy": "Delete"}, field: [entry]});
        self.object("external-secrets.io/v1", "ExternalSecret", name)["spec"] = spec;
    }
}

/// A mock of any type, with its rotation.
pub(super) trait Service: Send {
    fn mock(&self) -> &dyn Mock;
    fn mock_mut(&mut self) -> &mut dyn Mock;
    fn rotate(&mut self);
}

impl<M: Mock> Service for (M, fn(&mut M)) {
    fn mock(&self) -> &dyn Mock {
        &self.0
    }

    fn mock_mut(&mut self) -> &mut dyn Mock {
        &mut self.0
    }

    fn rotate(&mut self) {
        self.1(&mut self.0);
    }
}

/// Adapts a [`Service`] to the mock server.
pub(super) struct Served(pub(super) Box<dyn Service>);

impl Mock for Served {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        self.0.mock_mut().respond(request)
    }
}
