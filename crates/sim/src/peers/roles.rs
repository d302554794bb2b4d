//! Gives a controller the roles that the chart renders, and fails the test if the API server denies it a request.
//! `peers/roles/roles.py` does the same for the suites in Python.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Kubectl, program, run, until};
use crate::pages;

/// The tests run the controllers themselves, so they install no workload.
const ACCESS_KINDS: [&str; 5] =
    ["ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"];

/// A controller of the chart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Controller {
    /// `coffer operator`.
    Operator,
    /// `coffer restarter`.
    Restarter,
    /// `coffer monitor`.
    Monitor,
}

/// One controller of a release of the chart. `COFFER_CHART` selects another chart than the checkout's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    controller: Controller,
    namespace: String,
    values: Vec<String>,
}

impl Release {
    /// With the default values, in the namespace `default`.
    pub fn of(controller: Controller) -> Self {
        Self { controller, namespace: "default".to_owned(), values: Vec::new() }
    }

    /// In another namespace, which must exist. The controller keeps its Lease there.
    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self }
    }

    /// With more values, in the syntax of `helm --set`.
    #[must_use]
    pub fn set(mut self, values: &str) -> Self {
        self.values.push(format!("--set={values}"));
        self
    }

    fn render(&self, name: &str) -> String {
        let chart = std::env::var_os("COFFER_CHART")
            .map_or_else(|| pages::path("deploy/charts/coffer"), PathBuf::from);
        let (template, switch) = match self.controller {
            Controller::Operator => ("operator", "createOperator=true"),
            Controller::Restarter => ("restarter", "createOperator=false,restarter.create=true"),
            Controller::Monitor => ("monitor", "createOperator=false,monitor.create=true"),
        };

        let mut helm = Command::new(program("helm"));
        helm.args(["template", name]).arg(chart).args(["--namespace", &self.namespace]);
        helm.arg(format!("--show-only=templates/{template}.yaml"));
        helm.arg(format!("--set=installCRDs=false,webhook.create=false,{switch}")).args(&self.values);
        let output = run(&mut helm);
        assert_eq!(output.code, 0, "{self:?}: {}", output.stderr);
        output.stdout
    }
}

/// The service account of an installed [`Release`].
#[derive(Clone)]
pub struct Account {
    /// Its name for the API server.
    pub user: String,
    /// Its bearer token.
    pub token: String,
    /// As in a pod, its namespace is the release's.
    pub kubeconfig: PathBuf,
    /// What the chart has rendered for the controller, including its workload.
    pub manifests: String,
}

/// A request that the authorizer has denied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// Who sent it.
    pub user: String,
    /// Such as `list`.
    pub verb: String,
    /// Without the query.
    pub path: String,
    /// Whether it would have changed nothing.
    pub is_dry_run: bool,
}

impl Denial {
    /// Whether this is the check before a restart that the chart permits only with `restarts.checkAdmission`.
    pub fn is_dry_run_of_pod(&self) -> bool {
        self.is_dry_run && self.verb == "create" && self.path.ends_with("/pods")
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} may not {} {}", self.user, self.verb, self.path)
    }
}

type Expectation = Box<dyn Fn(&Denial) -> bool + Send>;

/// The controllers' accounts in one cluster, and its audit logs. Dropping it fails the test if a service account was
/// denied a request that the test did not expect.
pub struct Roles {
    directory: TempDir,
    logs: Mutex<Vec<PathBuf>>,
    accounts: Mutex<BTreeMap<Release, Account>>,
    expectations: Mutex<Vec<Expectation>>,
}

impl Default for Roles {
    fn default() -> Self {
        Self::with_audit_rules("")
    }
}

impl Roles {
    /// The group that a certificate needs for its requests to be checked.
    pub const GROUP: &str = "system:serviceaccounts";

    /// For a test that reads other requests from the [`Self::audit_events`]. `rules` are lines of a YAML list.
    ///
    /// # Panics
    /// When files cannot be read or written.
    pub fn with_audit_rules(rules: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let policy = std::fs::read_to_string(pages::path("peers/roles/audit-policy.yaml")).expect("a policy");
        let policy = policy.replace("\nrules:\n", &format!("\nrules:\n{rules}"));
        std::fs::write(directory.path().join("policy.yaml"), policy).expect("written");
        Self { directory, logs: Mutex::default(), accounts: Mutex::default(), expectations: Mutex::default() }
    }

    /// The flags for one more API server of the cluster, which is kube-apiserver or Coffer's.
    pub fn server_flags(&self) -> Vec<String> {
        let mut logs = self.logs.lock();
        let log = self.directory.path().join(format!("audit-{}.log", logs.len()));
        let flags = vec![
            format!("--audit-policy-file={}", self.directory.path().join("policy.yaml").display()),
            format!("--audit-log-path={}", log.display()),
            // The log must stay in one file, however long a suite runs.
            "--audit-log-maxsize=100000".to_owned(),
        ];
        logs.push(log);
        flags
    }

    /// Applies the account and the roles of `release`, unless it has done that before. The account must be used.
    ///
    /// # Panics
    /// When Helm or the API server rejects them.
    pub fn install(&self, administrator: &Kubectl, release: &Release) -> Account {
        let mut accounts = self.accounts.lock();
        if let Some(account) = accounts.get(release) {
            return account.clone();
        }

        let manifests = release.render(&format!("coffer-{}", accounts.len()));
        let objects = apply_access(administrator, &manifests);
        let account = objects.iter().find(|it| it["kind"] == "ServiceAccount");
        let name = account.and_then(|it| it["metadata"]["name"].as_str()).expect("a ServiceAccount");
        let user = format!("system:serviceaccount:{}:{name}", release.namespace);
        wait_for_roles(administrator, &user, &objects);

        let token = administrator.ok(&["create", "token", name, "-n", &release.namespace, "--duration=24h"]);
        let token = token.trim().to_owned();
        let config = administrator.ok(&["config", "view", "--raw", "--flatten", "--minify", "-o=json"]);
        let mut config: Value = serde_json::from_str(&config).expect("JSON");
        config["users"][0]["user"] = json!({"token": token});
        config["contexts"][0]["context"]["namespace"] = json!(release.namespace);
        let kubeconfig = self.directory.path().join(name);
        std::fs::write(&kubeconfig, config.to_string()).expect("written");

        let account = Account { user, token, kubeconfig, manifests };
        accounts.insert(release.clone(), account.clone());
        account
    }

    /// Declares that a permission is missing on purpose.
    pub fn expect_denied(&self, is_expected: impl Fn(&Denial) -> bool + Send + 'static) {
        self.expectations.lock().push(Box::new(is_expected));
    }

    /// The events of all servers so far.
    pub fn audit_events(&self) -> Vec<Value> {
        self.logs.lock().iter().flat_map(|log| events(log)).collect()
    }

    /// Lets a test fail at once, where a denial would otherwise make it wait for its time limit.
    ///
    /// # Panics
    /// When a request was denied that the test does not expect.
    #[track_caller]
    pub fn assert_none_denied(&self) {
        let denials = self.unexpected(&self.audit_events());
        assert!(denials.is_empty(), "{}", denials.join("\n"));
    }

    fn unexpected(&self, events: &[Value]) -> Vec<String> {
        let expectations = self.expectations.lock();
        let denials = BTreeSet::from_iter(events.iter().filter_map(denial));
        let unexpected = denials.iter().filter(|it| !expectations.iter().any(|is_expected| is_expected(it)));
        unexpected.map(|denial| format!("unexpected denial: {denial}")).collect()
    }
}

impl Drop for Roles {
    #[expect(clippy::print_stderr, reason = "a denial may be why the test has failed")]
    fn drop(&mut self) {
        let events = self.audit_events();
        let mut problems = self.unexpected(&events);
        if std::thread::panicking() {
            return problems.iter().for_each(|problem| eprintln!("{problem}"));
        }

        // Otherwise the test would pass with a server that logs nothing, or a controller that runs as someone else.
        for Account { user, .. } in self.accounts.lock().values() {
            if events.iter().all(|event| event["user"]["username"] != *user) {
                problems.push(format!("the audit log has no request of {user}"));
            }
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}

/// Applies the chart's CRDs, which no controller's role may create.
///
/// # Panics
/// When the API server rejects them.
pub fn install_crds(administrator: &Kubectl) {
    let crds = format!("--filename={}", pages::path("deploy/crds").display());
    administrator.ok(&["create", "--validate=false", &crds]);
    let api = administrator.api();
    let is_established = |crd: &Value| {
        let mut conditions = crd["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|it| it["type"] == "Established" && it["status"] == "True")
    };
    until("the CRDs", || {
        let list = api.object("/apis/apiextensions.k8s.io/v1/customresourcedefinitions")?;
        list["items"].as_array()?.iter().all(is_established).then_some(())
    });
}

/// Applies the accounts, roles and bindings among `manifests`, and returns them.
fn apply_access(administrator: &Kubectl, manifests: &str) -> Vec<Value> {
    let is_access = |document: &&str| {
        document.lines().filter_map(|line| line.strip_prefix("kind: ")).any(|it| ACCESS_KINDS.contains(&it))
    };
    let access = Vec::from_iter(manifests.split("\n---").filter(is_access)).join("\n---");
    let output = administrator
        .run_with_input(&["apply", "--server-side", "--validate=false", "-o=json", "-f-"], &access);
    assert_eq!(output.code, 0, "{}", output.stderr);

    let list: Value = serde_json::from_str(&output.stdout).expect("JSON");
    list["items"].as_array().expect("a list").clone()
}

/// Asks about one request of each rule. The authorizer reads roles from a cache, and would deny too early.
fn wait_for_roles(administrator: &Kubectl, user: &str, objects: &[Value]) {
    let mut reviews = Vec::new();
    for role in objects {
        for rule in role["rules"].as_array().into_iter().flatten() {
            let resource = rule["resources"][0].as_str().expect("a resource");
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let request = json!({
                "namespace": role["metadata"]["namespace"],
                "verb": rule["verbs"][0],
                "group": rule["apiGroups"][0],
                "resource": resource,
                "subresource": subresource,
                "name": rule["resourceNames"][0],
            });
            reviews.push(json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
                "spec": {"user": user, "resourceAttributes": request}}));
        }
    }

    let questions = json!({"apiVersion": "v1", "kind": "List", "items": reviews}).to_string();
    until(&format!("the roles of {user}"), || {
        let ask = ["create", "--validate=false", "-o=jsonpath={.status.allowed}", "-f-"];
        let answers = administrator.run_with_input(&ask, &questions);
        assert_eq!(answers.code, 0, "{}", answers.stderr);
        (answers.stdout.matches("true").count() == reviews.len()).then_some(())
    });
}

fn events(log: &Path) -> Vec<Value> {
    // A server creates its log at the latest with the first event, and may be in the middle of the last line.
    let text = std::fs::read(log).unwrap_or_default();
    let lines = text.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    lines.map(|line| serde_json::from_slice(line).expect("an audit event")).collect()
}

/// Admission also answers 403, for example for a quota, but that says nothing about a role.
fn denial(event: &Value) -> Option<Denial> {
    if event["annotations"]["authorization.k8s.io/decision"] != "forbid" {
        return None;
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let uri = text(&event["requestURI"]);
    let (path, query) = uri.split_once('?').unwrap_or((&uri, ""));
    Some(Denial {
        user: text(&event["user"]["username"]),
        verb: text(&event["verb"]),
        path: path.to_owned(),
        is_dry_run: query.contains("dryRun=All"),
    })
}
