//! What the costliest manifest of each field costs the operator, and another namespace.
//!
//! Each manifest gets a new leader, so that the peak of memory is its own.

use std::time::{Duration, Instant};

use coffer_sim::mocks::MockServer;
use coffer_sim::peers::{ApiserverOptions, Controller, Etcd, KubeApiserver, Kubectl, Release, install_crds};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

use crate::cases::{self, CASES, Case};
use crate::cluster::STALL;
use crate::process::{Operator, cpu_seconds};
use crate::{COFFER, servers, verdict};

const CPU_LIMIT_SECONDS: f64 = 1.0;
/// The operator is stopped when its peak of resident memory exceeds this.
const MEMORY_CAP_MIB: f64 = 256.0;
/// A leader that has not renewed its Lease for this long steps down.
const RENEW_DEADLINE_SECONDS: f64 = 10.0;
const POLL: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Figures {
    cpu_seconds: f64,
    peak_mib: f64,
    /// The time until an ordinary ExternalSecret of another namespace was synced.
    neighbour_seconds: f64,
    /// The greatest age of the Lease's last renewal.
    lease_seconds: f64,
}

/// Measures the first `count` cases, and prints a row for each.
pub(crate) async fn measure(count: usize) {
    let store = MockServer::http(cases::respond);
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    install_crds(&kubectl);
    // The chart's role permits only the Lease that it names. This one is the operator's default.
    let release = Release::of(Controller::Operator).set("leaderElectionID=external-secrets-controller");
    let kubeconfig = server.install(&release).kubeconfig;
    let mut command = servers::coffer();
    command.args(["operator", "--live-addr=0", "--enable-leader-election", "--trusted-namespaces=*"]);

    println!(
        "{:<48}{:>9}{:>12}{:>15}{:>11}",
        "costliest manifest", "CPU (s)", "peak (MiB)", "neighbour (s)", "Lease (s)"
    );
    for (number, build) in CASES.into_iter().take(count).enumerate() {
        let case = build(store.url());
        let mut operator = Operator::start(COFFER, &command, &kubeconfig);
        let tenant = Namespace::create(&kubectl, format!("tenant-{number}"));
        let neighbour = Namespace::create(&kubectl, format!("neighbour-{number}"));
        let figures = run(&case, &tenant, &neighbour, &mut operator).await;
        operator.process.terminate();
        tenant.remove(&case.subjects);

        let Figures { cpu_seconds, peak_mib, neighbour_seconds, lease_seconds } = figures;
        let holds = cpu_seconds <= CPU_LIMIT_SECONDS
            && peak_mib <= MEMORY_CAP_MIB
            && lease_seconds < RENEW_DEADLINE_SECONDS;
        println!(
            "  {:<46}{cpu_seconds:>9.2}{peak_mib:>12.0}{neighbour_seconds:>15.2}{lease_seconds:>11.1}  <= {CPU_LIMIT_SECONDS} s, {MEMORY_CAP_MIB} MiB {}",
            case.field.replace('`', ""),
            verdict(holds)
        );
        tenant.remove(&case.setup);
    }
}

async fn run(
    case: &Case,
    tenant: &Namespace<'_>,
    neighbour: &Namespace<'_>,
    operator: &mut Operator,
) -> Figures {
    let [store, ordinary] = cases::ordinary();
    tenant.put(&case.setup);
    neighbour.put(std::slice::from_ref(&store));
    let stores = case.setup.iter().filter(|it| it["kind"] == "SecretStore");
    coffer_sim::peers::until("the stores", || {
        neighbour.message(&store).filter(|_| stores.clone().all(|it| tenant.message(it).is_some()))
    });

    let process = operator.process.id();
    let before = cpu_seconds(process);
    tenant.put(&case.subjects);
    neighbour.put(std::slice::from_ref(&ordinary));

    let started = Instant::now();

    let mut figures = Figures::default();
    let mut waiting = Vec::from_iter(&case.subjects);
    let mut neighbour_waits = true;
    while (neighbour_waits || !waiting.is_empty()) && figures.peak_mib <= MEMORY_CAP_MIB {
        tokio::time::sleep(POLL).await;
        assert_eq!(operator.process.ended(), None, "{}:\n{}", case.field, operator.process.log());
        assert!(started.elapsed() < STALL, "{} has no result:\n{}", case.field, operator.process.log());

        if neighbour_waits {
            neighbour_waits = neighbour.message(&ordinary).as_deref() != Some("secret synced");
            figures.neighbour_seconds = started.elapsed().as_secs_f64();
        }
        waiting.retain(|subject| {
            let Some(message) = tenant.message(subject) else { return true };
            assert!(message.contains(case.result), "{}: {message}", case.field);
            false
        });

        figures.cpu_seconds = cpu_seconds(process) - before;
        figures.peak_mib = servers::memory(process, "VmHWM:");
        figures.lease_seconds = figures.lease_seconds.max(lease_age(tenant.kubectl));
    }
    figures
}

/// The seconds since the operator's Lease was renewed. The only other Lease is that of the API server.
fn lease_age(kubectl: &Kubectl) -> f64 {
    let path = "/apis/coordination.k8s.io/v1/leases?fieldSelector=metadata.namespace!=kube-system";
    let leases = kubectl.api().object(path).expect("a list");
    let renewed = leases["items"][0]["spec"]["renewTime"].as_str().expect("a Lease");
    Timestamp::now().duration_since(renewed.parse().expect("a time")).as_secs_f64()
}

struct Namespace<'a> {
    kubectl: &'a Kubectl,
    name: String,
}

impl<'a> Namespace<'a> {
    fn create(kubectl: &'a Kubectl, name: String) -> Self {
        kubectl.ok(&["create", "namespace", &name]);
        Self { kubectl, name }
    }

    fn put(&self, objects: &[Json]) {
        if objects.is_empty() {
            return;
        }
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
        let output =
            self.kubectl.run_with_input(&["create", "--validate=false", "-n", &self.name, "-f", "-"], &list);
        assert_eq!(output.code, 0, "{:.2000}", output.stderr);
    }

    /// Deletes objects while no operator runs, so that the next one does not work on them.
    fn remove(&self, objects: &[Json]) {
        for object in objects {
            let path = self.path(object);
            self.kubectl.api().patch(&path, "merge-patch+json", &json!({"metadata": {"finalizers": null}}));
            self.kubectl.ok(&["delete", "--raw", &path]);
        }
    }

    /// The message of the object's first condition.
    fn message(&self, object: &Json) -> Option<String> {
        let stored = self.kubectl.api().object(&self.path(object))?;
        stored["status"]["conditions"][0]["message"].as_str().map(str::to_owned)
    }

    fn path(&self, object: &Json) -> String {
        let text = |value: &Json| value.as_str().expect("a string").to_lowercase();
        let version = text(&object["apiVersion"]);
        let root = if version == "v1" { "api" } else { "apis" };
        format!(
            "/{root}/{version}/namespaces/{}/{}s/{}",
            self.name,
            text(&object["kind"]),
            text(&object["metadata"]["name"])
        )
    }
}
