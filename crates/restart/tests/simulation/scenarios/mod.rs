//! The rules of the real-cluster scenarios that CI leaves to `conformance long`, on the simulated clock.
//!
//! The comment of each test names its scenarios in `crates/coffer/tests/secrets/restart`.
//!
//! The tests share a notation. Workloads are named by one letter, so `"aab"` means that `a` was restarted twice and
//! then `b`. A key is `[NAMESPACE:]OBJECT[.KEY]`, where the namespace defaults to `n` and the key to `pw`. The
//! object `app` is a ConfigMap, and all others are Secrets. A command's result, such as `"a Failed, b Blocked"`,
//! has each workload with its action.

mod argo;
mod crowd;
mod halts;
mod order;
mod reports;

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::target;
use coffer_inventory::text::time;
use coffer_lang::label_selector::LabelSelector;
use coffer_restart::{Reports, Request, SharedReadings, roll, status};
use parking_lot::{MappedMutexGuard, MutexGuard};
use serde_json::{Value as Json, json};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::cluster::{Effect, Password, Strategy, Workload, locate, merged};
use super::server::{self, CONFIG_MAP};
use super::{Driver, Run, TICK, workload};

/// The first value of `db`.
const OLD: Password = Password(Effect::Works, 1);
const NEW: Password = Password(Effect::Works, 101);
const SECOND: Password = Password(Effect::Works, 102);
const THIRD: Password = Password(Effect::Works, 103);
const BAD: Password = Password(Effect::Crashes, 104);
const ALSO_BAD: Password = Password(Effect::Crashes, 105);
const UNREADY: Password = Password(Effect::Hangs, 106);
const ABSENT: Password = Password(Effect::Works, 0);
/// The absence of a key that the program needs.
const MISSING: Password = Password(Effect::Crashes, 0);
/// The simulated seconds for which a test waits for anything.
const TIMEOUT: i64 = 300;

/// The namespace and the name of `[NAMESPACE:]OBJECT[.KEY]`.
fn key(name: &str) -> (&str, &str) {
    name.split_once(':').unwrap_or(("n", name))
}

fn pod_spec(container: &Json) -> Option<Json> {
    let container = merged(json!({"name": "c", "readinessProbe": {}}), Some(container));
    Some(json!({"nodeName": "n", "containers": [container]}))
}

/// A Deployment of one pod, with a variable for each of the space-separated keys.
fn rolling(name: &'static str, keys: &'static str) -> Workload {
    let keys = Vec::from_iter(keys.split(' ').map(key));
    let variables = keys.iter().map(|(_, name)| {
        let (object, key) = locate(name);
        let source = if object == CONFIG_MAP { "configMapKeyRef" } else { "secretKeyRef" };
        json!({"name": name, "valueFrom": {source: {"name": object, "key": key}}})
    });
    Workload {
        replicas: 1,
        pod_spec: pod_spec(&json!({"env": Json::from_iter(variables)})),
        patch: Some(json!({"metadata": {"labels": {"app": name}}})),
        ..workload(name, Strategy::Rolling, &keys)
    }
}

/// Like [`rolling`], with the strategy `Recreate`.
fn recreated(name: &'static str, keys: &'static str) -> Workload {
    Workload { strategy: Strategy::Recreate, ..rolling(name, keys) }
}

/// A StatefulSet of three pods that only evictions replace.
fn quorum(name: &'static str, keys: &'static str) -> Workload {
    Workload { strategy: Strategy::OnDelete, replicas: 3, ..rolling(name, keys) }
}

impl Workload {
    /// Imports its Secrets with `envFrom`, so that a pod also starts without one of their keys.
    fn importing(self) -> Self {
        let objects = BTreeSet::from_iter(self.uses.iter().map(|it| locate(it).0));
        let sources = Json::from_iter(objects.iter().map(|it| json!({"secretRef": {"name": it}})));
        Self { pod_spec: pod_spec(&json!({"envFrom": sources})), ..self }
    }

    /// Annotates the workload so that the controller restarts it only for `secret`.
    fn reloading_only(mut self, secret: &str) -> Self {
        self.annotations.insert("secret.reloader.stakater.com/reload".to_owned(), secret.into());
        self.unannotated()
    }

    fn unannotated(self) -> Self {
        Self { is_unannotated: true, ..self }
    }

    fn edit(&mut self, patch: &Json) {
        self.patch = self.patch.take().map(|it| merged(it, Some(patch)));
    }

    fn close_window(&mut self) {
        self.annotations.insert("coffer.dev/restart-window".to_owned(), "0 12 * * * 1h".into());
    }

    fn open_window(&mut self) {
        self.annotations.remove("coffer.dev/restart-window");
    }
}

struct Scenario {
    run: Run,
    runtime: Runtime,
    /// What the rotations share, because one operator runs them all.
    readings: SharedReadings,
}

impl Scenario {
    /// A cluster in which no controller runs, and which has no record yet.
    fn unrecorded(workloads: Vec<Workload>) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Self { run: Run::new(&[], workloads), runtime, readings: SharedReadings::default() }
    }

    fn with_controller(workloads: Vec<Workload>) -> Self {
        let mut scenario = Self::unrecorded(workloads);
        scenario.start_controller();
        scenario
    }

    /// A cluster in which no controller runs. Its record has the first values, which a real server would have in
    /// its history.
    fn new(workloads: Vec<Workload>) -> Self {
        let mut scenario = Self::with_controller(workloads);
        scenario.stop_controller();
        assert!(scenario.run.server.lock().record("n").is_some());
        scenario
    }

    fn start_controller(&mut self) {
        self.run.drivers.push(Driver::Controller);
        self.pass(2 * TICK);
    }

    fn stop_controller(&mut self) {
        self.run.drivers.clear();
        self.run.kill();
    }

    fn pass(&mut self, seconds: i64) {
        self.runtime.block_on(self.run.pass(seconds));
    }

    fn now(&self) -> i64 {
        self.run.server.lock().now
    }

    fn log(&self) -> String {
        self.run.server.lock().log.join("\n")
    }

    fn workload(&self, name: &str) -> MappedMutexGuard<'_, Workload> {
        MutexGuard::map(self.run.server.lock(), |it| it.workload(name))
    }

    /// Writes the keys in a step in which no pod starts.
    fn change(&mut self, values: &[(&'static str, Password)]) {
        self.pass(TICK);
        for (name, value) in values {
            self.run.server.lock().write(key(name), *value, &json!({}));
        }
        self.pass(TICK);
    }

    /// Writes `value` to the default key of the Secret `db`.
    fn rotate(&mut self, value: Password) {
        self.change(&[("db", value)]);
    }

    fn edit_object(&mut self, name: &'static str, patch: Json) {
        self.run.server.lock().patches.insert(name, patch);
        self.run.server.lock().publish("n", name, &json!({}));
        self.pass(TICK);
    }

    /// Creates the Secret `api` after its deletion.
    fn create_api(&mut self, value: Password) {
        let created = time(self.now() + TICK);
        let patch = json!({"metadata": {"uid": created, "creationTimestamp": created}});
        self.run.server.lock().patches.insert("api", patch);
        self.change(&[("api", value)]);
    }

    fn delete(&mut self, name: &str) {
        self.run.server.lock().delete(name);
        self.pass(TICK);
    }

    fn scale(&mut self, name: &str, replicas: usize) {
        self.workload(name).replicas = replicas;
        self.workload(name).pods.truncate(replicas);
        self.pass(TICK);
    }

    fn roll_back(&mut self, name: &str) {
        self.workload(name).restarted_at = Json::Null;
        self.pass(TICK);
    }

    /// Replaces the pods of a workload without a restart.
    fn drain(&mut self, name: &str) {
        self.workload(name).pods.clear();
        self.pass(2 * TICK);
    }

    /// Starts `coffer restart`. Objects and Deployments have bare names, and times are seconds.
    ///
    /// With `--rotation=paced` or `--rotation=urgent`, the request is that of a rotation.
    fn spawn(&self, arguments: &str) -> JoinHandle<Reports> {
        let mut request = Request { namespace: "n".to_owned(), ..Request::default() };
        let mut options = self.run.options();
        for argument in arguments.split(' ') {
            match argument.split_once('=').unwrap_or((argument, "")) {
                ("-A", _) => request.namespace.clear(),
                ("-n", namespace) => request.namespace = namespace.to_owned(),
                ("-l", selector) => request.selector = Some(LabelSelector::parse(selector).unwrap()),
                ("--wait", _) => request.wait = true,
                ("--evict", _) => request.evict = true,
                ("--dry-run", _) => request.dry_run = true,
                ("--rotation", pace) => {
                    options.is_rotation = true;
                    options.readings = self.readings.clone();
                    request.keeps_windows = pace == "paced";
                }
                ("--max-parallel", limit) => request.max_parallel = limit.parse().unwrap(),
                ("--timeout", limit) => request.timeout = Some(Duration::from_secs(limit.parse().unwrap())),
                ("--exclude", name) => {
                    let (namespace, name) = key(name);
                    let target = target::parse(&[format!("deployment/{name}")]).unwrap().remove(0);
                    request.excluded.push(target.within(namespace));
                }
                (name, _) => request.inputs.get_or_insert_default().push(Input::new(InputKind::Secret, name)),
            }
        }
        let server = self.run.server.clone();
        server.lock().note(format!("coffer restart {arguments}"));
        self.runtime.spawn(async move {
            let client = server::client(&server);
            roll(&client, &request, &options, &mut |line| server.lock().note(line)).await.unwrap()
        })
    }

    /// Awaits a command, checks its action on each workload, and returns its report as JSON.
    #[track_caller]
    fn join(&mut self, command: JoinHandle<Reports>, expected: &str) -> String {
        self.until("the end of the command", &|_| command.is_finished());
        let reports = self.runtime.block_on(command).unwrap();
        let steps = reports.items.iter().flat_map(|it| &it.workloads);
        let actions = steps.map(|it| format!("{} {:?}", it.name.split_once('/').unwrap().1, it.action));
        let report = json!(reports).to_string();
        assert_eq!(Vec::from_iter(actions).join(", "), expected, "{report}\n{}", self.log());
        report
    }

    /// Runs `coffer restart` to its end. See [`Self::spawn`] and [`Self::join`].
    #[track_caller]
    fn restart(&mut self, arguments: &str, expected: &str) -> String {
        self.join(self.spawn(arguments), expected)
    }

    #[track_caller]
    fn until(&mut self, what: &str, condition: &dyn Fn(&Self) -> bool) {
        let deadline = self.now() + TIMEOUT;
        while !condition(self) {
            assert!(self.now() < deadline, "waited in vain for {what}:\n{}", self.log());
            self.pass(TICK);
        }
    }

    #[track_caller]
    fn until_logged(&mut self, text: &str) {
        self.until(text, &|it| it.log().contains(text));
    }

    #[track_caller]
    fn until_halted(&mut self, name: &str) {
        self.until_logged(&format!("{name} has the event RestartHalted"));
    }

    /// Waits for as many restarts as `expected` has letters, and asserts that those name the workloads in order.
    #[track_caller]
    fn until_restarted(&mut self, expected: &str) {
        self.until(expected, &|it| expected.len() <= it.run.server.lock().restarts.len());
        self.assert_restarts(expected);
    }

    #[track_caller]
    fn assert_restarts(&self, expected: &str) {
        let restarts = self.run.server.lock().restarts.concat();
        assert_eq!(restarts, expected, "{}", self.log());
        self.run.assert_invariants(expected);
    }

    /// Waits for longer than a cooldown, and asserts that the restarts are still the `expected` ones.
    #[track_caller]
    fn assert_restarts_stay(&mut self, expected: &str) {
        self.pass(70);
        self.assert_restarts(expected);
    }

    #[track_caller]
    fn assert_no_change_is_open(&self) {
        let changes = self.runtime.block_on(async {
            status(&server::client(&self.run.server), "n", &self.run.options()).await.unwrap()
        });
        assert!(changes.is_empty(), "{changes:?}");
    }
}
