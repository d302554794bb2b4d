//! One operator's pass through a scenario: sync, rotate, push, update and delete.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_sim::mocks::MockServer;
use coffer_sim::peers::{Eso, KubeApiserver, Kubectl};
use serde_json::Value as Json;

use super::scenario::Served;
use super::{Recording, Sandbox, Scenario, Side};

const TIMEOUT: Duration = Duration::from_secs(60);
const STORES: &str = "secretstores,clustersecretstores";
/// A Password Depot store cannot name another port.
const PASSWORD_DEPOT_PORT: u16 = 8714;

/// What one operator has done in a scenario.
#[derive(Default)]
pub(super) struct Observations {
    /// One line per condition, Secret value, stored secret and distinct request.
    /// Counts and order of requests are ignored, because caching and retries differ by design.
    pub(super) lines: BTreeSet<String>,
    /// The failures that need no comparison, such as an object that has not become ready.
    pub(super) problems: Vec<String>,
    pub(super) recording: Recording,
}

/// One operator's pass through a scenario.
pub(super) struct Turn<'a> {
    scenario: &'a Scenario,
    side: Side,
    kubectl: &'a Kubectl,
    server: MockServer<Served>,
    /// The number of requests before the rotation.
    rotation: Option<usize>,
    seen: Observations,
}

impl<'a> Turn<'a> {
    /// Runs one operator through all phases of `scenario`, and deletes its objects afterwards.
    pub(super) fn play(
        scenario: &'a Scenario,
        side: Side,
        cluster: &KubeApiserver,
        kubectl: &'a Kubectl,
        sandbox: &Sandbox,
    ) -> Observations {
        let server = MockServer::on_ports(
            Served((scenario.service)()),
            &[
                (443, Some(&sandbox.certificate)),
                (80, None),
                (PASSWORD_DEPOT_PORT, Some(&sandbox.certificate)),
            ],
        );
        let mut turn =
            Self { scenario, side, kubectl, server, rotation: None, seen: Observations::default() };

        let is_setup = |kind: &Json| kind != "ExternalSecret" && kind != "PushSecret";
        turn.submit("create", is_setup);
        let _operator = side.start(scenario, cluster, sandbox);
        turn.settle("validated", STORES, &[]);

        if turn.submit("create", |kind| kind == "ExternalSecret") {
            turn.sync_and_rotate();
        }

        turn.run(&[
            "create",
            "secret",
            "generic",
            "source",
            "--from-literal=user=ada",
            "--from-literal=password=<\"é\">&",
        ]);
        if turn.submit("create", |kind| kind == "PushSecret") {
            turn.push_update_and_delete();
        }

        turn.record_requests();
        turn.submit("delete", is_setup);
        turn.delete_all("secrets,events");
        turn.seen
    }

    fn sync_and_rotate(&mut self) {
        let synced = self.settle("synced", "externalsecrets", &[]);
        self.record_secrets("synced");

        {
            let mut mock = self.server.mock();
            mock.0.rotate();
            self.rotation = Some(self.server.requests().len());
        }
        self.run(&["annotate", "externalsecrets", "--all", "force-sync=1"]);
        self.settle("rotated", "externalsecrets", &synced);
        self.record_secrets("rotated");

        self.delete_all("externalsecrets");
    }

    fn push_update_and_delete(&mut self) {
        let pushed = self.settle("pushed", "pushsecrets", &[]);
        self.record_state("pushed");

        self.run(&["patch", "secret", "source", "-p", r#"{"stringData": {"password": "updated"}}"#]);
        self.run(&["annotate", "pushsecrets", "--all", "force-sync=1"]);
        self.settle("updated", "pushsecrets", &pushed);
        self.record_state("updated");

        self.delete_all("pushsecrets");
        self.record_state("deleted");
    }

    /// Waits until each object has the outcome that its name announces, and has been synced since `before`.
    fn settle(&mut self, phase: &str, resources: &str, before: &[Json]) -> Vec<Json> {
        let own_failure = format!("{}-fails", self.side.name());
        let is_other_version = matches!(self.side, Side::Eso) && !Eso::find().is_pinned;
        let version = |object: &Json| object["status"]["syncedResourceVersion"].clone();
        let settled = |object: &Json| {
            let has_failed = ready(object)["status"] == "False";
            if is_other_version && name(object).contains("-fails") {
                // The comparison of the two sides judges the result.
                if has_failed {
                    return true;
                }
            } else if name(object).starts_with("fails") || name(object).starts_with(&own_failure) {
                return has_failed;
            }
            let stale = before.iter().any(|old| name(old) == name(object) && version(old) == version(object));
            ready(object)["status"] == "True" && !stale
        };

        let objects = self.wait(phase, resources, settled);
        for object in &objects {
            self.seen.lines.insert(format!("{phase} status {} {}", name(object), ready(object)["reason"]));
            if let Some(capabilities) = object["status"]["capabilities"].as_str() {
                self.seen.lines.insert(format!("capabilities {capabilities}"));
            }
        }
        objects
    }

    /// Polls until all objects are `done`, and returns them. Each that times out is recorded as a problem, with
    /// its warning events.
    fn wait(&mut self, phase: &str, resources: &str, done: impl Fn(&Json) -> bool) -> Vec<Json> {
        let started = Instant::now();
        let mut objects = self.list(resources);
        while !objects.iter().all(&done) && started.elapsed() < TIMEOUT {
            std::thread::sleep(Duration::from_millis(200) + started.elapsed() / 4);
            objects = self.list(resources);
        }

        for object in objects.iter().filter(|object| !done(object)) {
            let selector = format!("--field-selector=type=Warning,involvedObject.name={}", name(object));
            let warnings = self.run(&["get", "events", &selector, "-o=jsonpath={.items[*].message}"]);
            let side = self.side.name();
            let reason = &ready(object)["reason"];
            self.seen.problems.push(format!("{side}: {phase}: {} stays {reason}: {warnings}", name(object)));
        }
        objects
    }

    /// Deletes all objects of these resources. A finalizer that stays is recorded as a problem, and removed.
    fn delete_all(&mut self, resources: &str) {
        self.run(&["delete", resources, "--all", "--wait=false"]);
        for stuck in self.wait("deleted", resources, |object| object["metadata"]["finalizers"].is_null()) {
            if !stuck["metadata"]["finalizers"].is_null() {
                self.run(&[
                    "patch",
                    resources,
                    name(&stuck),
                    "--type=merge",
                    "-p",
                    r#"{"metadata": {"finalizers": null}}"#,
                ]);
            }
        }
    }

    /// Records each value of each Secret that the operator has written.
    fn record_secrets(&mut self, phase: &str) {
        for secret in
            self.list("secrets").iter().filter(|secret| secret["metadata"]["ownerReferences"].is_array())
        {
            for (key, value) in secret["data"].as_object().into_iter().flatten() {
                let value = BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap();
                let shown = (self.scenario.show)(name(secret), &value);
                self.seen.lines.insert(format!("{phase} secret {} {key}={shown}", name(secret)));
            }
        }
    }

    /// Records each secret that the mock holds.
    fn record_state(&mut self, phase: &str) {
        let mut state = self.server.mock().0.mock().state();
        state.sort_all_objects();
        let entries = match state {
            Json::Null => Vec::new(),
            Json::Array(items) => items.iter().map(Json::to_string).collect(),
            Json::Object(members) => members.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            other => vec![other.to_string()],
        };
        self.seen.lines.extend(entries.iter().map(|entry| format!("{phase} state {entry}")));
    }

    /// Records the requests that the mock has received. One that it does not know is a problem.
    fn record_requests(&mut self) {
        let state = self.server.mock().0.mock().state();
        self.seen.recording = Recording::new(self.server.requests(), self.rotation, state);
        for exchange in self.server.requests() {
            self.seen
                .lines
                .insert(format!("request {}", self.server.mock().0.mock().describe(&exchange.request)));
        }
        for request in BTreeSet::from_iter(self.server.unknown()) {
            self.seen.problems.push(format!("{}: unknown request {request}", self.side.name()));
        }
    }

    /// Creates or deletes the scenario's objects of some kinds. Returns whether there are any.
    fn submit(&self, verb: &str, kinds: impl Fn(&Json) -> bool) -> bool {
        let objects = self.scenario.objects.iter().filter(|object| kinds(&object["kind"]));
        let manifests: String = objects.map(Json::to_string).collect();
        if !manifests.is_empty() {
            let manifests = manifests.replace("${CA_BUNDLE}", &BASE64_STANDARD.encode(self.server.ca_pem()));
            let output =
                self.kubectl.run_with_input(&[verb, "-n", self.scenario.name, "-f", "-"], &manifests);
            assert_eq!(output.code, 0, "{}", output.stderr);
        }
        !manifests.is_empty()
    }

    fn list(&self, resources: &str) -> Vec<Json> {
        let list: Json = serde_json::from_str(&self.run(&["get", resources, "-o=json"])).unwrap();
        list["items"].as_array().unwrap().clone()
    }

    /// Runs kubectl in the scenario's namespace, and returns its output.
    fn run(&self, arguments: &[&str]) -> String {
        self.kubectl.ok(&[arguments, &["-n", self.scenario.name]].concat())
    }
}

fn name(object: &Json) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

fn ready(object: &Json) -> &Json {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == "Ready").unwrap_or(&Json::Null)
}
