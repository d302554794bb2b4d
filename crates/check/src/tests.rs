use coffer_model::annotations::rotation::RETIRE;
use coffer_operator::presence::OperatorLease;
use coffer_runtime::api::ApiError;
use coffer_types::terminal::Paint;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, from_value, json};

use super::*;
use crate::crds::Crds;
use crate::observe::{self, Observed};
use crate::operator::Presence::{Running, Stopped};
use crate::operator::{OperatorDeployment, Operators};
use crate::report::{Commands, Severity};
use crate::webhook::Webhook;

const NOW: &str = "2027-01-01T12:00:00Z";
const EARLIER: &str = "2027-01-01T11:30:00Z";
const YESTERDAY: &str = "2026-12-31T12:00:00Z";
const WEBHOOK: &str = "\"validate.externalsecret.external-secrets.io\"";

/// The objects of an installation, which works until a test breaks it.
struct Cluster {
    missing_crds: Vec<&'static str>,
    lease: Json,
    deployment: Json,
    webhook_client: Json,
    dry_run: Result<(), ApiError>,
    store: Json,
    cluster_store: Json,
    external_secrets: Vec<Json>,
}

fn ready(status: &str, reason: &str, message: &str) -> Json {
    let condition = json!({"type": "Ready", "status": status, "reason": reason, "message": message});
    json!({"conditions": [condition], "refreshTime": EARLIER})
}

fn rejection(code: u16, message: &str) -> ApiError {
    ApiError { code, ..ApiError::unreachable(message) }
}

fn external_secret(name: &str, store: &str) -> Json {
    json!({
        "metadata": {"namespace": "shop", "name": name, "creationTimestamp": YESTERDAY},
        "spec": {"secretStoreRef": {"name": store}, "dataFrom": [{"extract": {"key": "db"}}]},
        "status": ready("True", "SecretSynced", "secret synced"),
    })
}

/// Builds an ExternalSecret that fails with ESO's generic message, which names no cause.
fn failing(name: &str, store: &str) -> Json {
    let mut object = external_secret(name, store);
    object["status"] = ready("False", "SecretSyncedError", "could not get secret data from provider");
    object
}

impl Cluster {
    fn working() -> Self {
        let scope =
            json!({"holder": "pod", "namespaces": ["billing"], "selector": "rotate=yes", "version": "0.0.7"});
        let store = |namespace, name| {
            json!({
                "metadata": {"namespace": namespace, "name": name, "creationTimestamp": YESTERDAY},
                "spec": {"provider": {"fake": {}}},
                "status": ready("True", "Valid", "store validated"),
            })
        };
        let container = json!({"name": "external-secrets", "image": "coffer:1", "args": ["operator", "--leader-election-id=lead"]});
        Self {
            missing_crds: Vec::new(),
            lease: json!({
                "metadata": {"namespace": "coffer", "name": "lead", "annotations": {"coffer.dev/rotates": scope.to_string()}},
                "spec": {"holderIdentity": "pod", "renewTime": NOW, "leaseDurationSeconds": 15},
            }),
            deployment: json!({
                "metadata": {"namespace": "coffer", "name": "coffer"},
                "spec": {"replicas": 1, "selector": {}, "template": {"spec": {"containers": [container]}}},
                "status": {"readyReplicas": 1},
            }),
            webhook_client: json!({"caBundle": "Y2E=", "service": {"namespace": "coffer", "name": "coffer-webhook"}}),
            dry_run: Err(rejection(403, &format!("admission webhook {WEBHOOK} denied the request"))),
            store: store("shop", "vault"),
            cluster_store: store("", "shared"),
            external_secrets: vec![external_secret("db", "vault")],
        }
    }

    /// Lets the operator's Lease expire, and makes the first ExternalSecret's refresh overdue.
    fn stop_operator(&mut self) {
        self.lease["spec"]["renewTime"] = YESTERDAY.into();
        self.external_secrets[0]["status"]["refreshTime"] = YESTERDAY.into();
    }

    fn break_webhook(&mut self) {
        self.dry_run = Err(rejection(500, &format!("failed calling webhook {WEBHOOK}: connection refused")));
    }

    fn observed(self) -> Observed {
        let now: Timestamp = NOW.parse().unwrap();
        let present = |object: Json| Some(object).filter(|it| !it.is_null());
        let stores =
            |object, cluster| Ok(observe::store(&from_value(object).unwrap(), cluster).into_iter().collect());
        let deployment =
            present(self.deployment).and_then(|it| OperatorDeployment::of(from_value(it).unwrap()));
        let objects = self.external_secrets.into_iter().map(|it| from_value(it).unwrap());
        Observed {
            now,
            is_one_namespace: false,
            commands: Commands { connection_flags: String::new() },
            crds: Crds { total: 29, missing: Ok(self.missing_crds.into_iter().map(str::to_owned).collect()) },
            operators: Operators {
                leases: Ok(Vec::from_iter(present(self.lease).map(|it| OperatorLease::of(&it, now)))),
                deployments: Ok(Vec::from_iter(deployment)),
            },
            is_storage_full: false,
            reviews: Vec::new(),
            webhook: Some(Webhook {
                client: Ok(from_value(self.webhook_client).unwrap()),
                dry_run: self.dry_run,
            }),
            namespaces: Ok([("shop".to_owned(), [("team".to_owned(), "shop".to_owned())].into())].into()),
            secret_stores: stores(self.store, false),
            cluster_stores: stores(self.cluster_store, true),
            external_secrets: Ok(objects.filter_map(observe::external_secret).collect()),
            held: Vec::new(),
            store_checks: [].into(),
        }
    }
}

fn table(observed: &Observed) -> String {
    evaluate(observed).table(Paint::new(false))
}

/// Applies `damage` to a working cluster, and asserts that the first finding that is not `ok` is an error that
/// contains `problem` and `remedy`.
#[track_caller]
fn check(damage: fn(&mut Cluster), problem: &str, remedy: &str) {
    let mut cluster = Cluster::working();
    damage(&mut cluster);
    let observed = cluster.observed();
    let report = evaluate(&observed);

    let first = report.findings.iter().find(|finding| finding.severity != Severity::Ok);
    let is_right = first.is_some_and(|first| {
        let has_remedy = first.remedy.as_ref().is_some_and(|it| it.contains(remedy));
        first.severity == Severity::Error && first.message.contains(problem) && has_remedy
    });
    assert!(is_right, "{}", table(&observed));
    assert_eq!(report.outcome(), Outcome::Failed);
}

#[test]
fn a_working_installation_passes() {
    let observed = Cluster::working().observed();
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!(
        "\
ok       CRDs             all 29 are installed
ok       operator         Coffer 0.0.7 is running (Lease coffer/lead); this command is {version}
ok       webhook          it rejects an invalid ExternalSecret
ok       rotations        enabled in billing, namespaces that match rotate=yes
ok       stores           2 of 2 ready
ok       ExternalSecrets  1 of 1 ready

All checks passed.
"
    );
    assert_eq!(table(&observed), expected);
    assert_eq!(evaluate(&observed).outcome(), Outcome::Passed);
}

#[test]
fn a_full_disk_is_not_blamed_on_the_operator() {
    let cluster = Cluster { lease: Json::Null, deployment: Json::Null, ..Cluster::working() };
    let observed = Observed { is_storage_full: true, ..cluster.observed() };

    let table = table(&observed);

    assert!(table.contains("disk or etcd is full") && !table.contains("operator"), "{table}");
    assert_eq!(evaluate(&observed).outcome(), Outcome::Failed);
}

#[test]
fn a_held_credential_is_a_warning_that_names_its_holder() {
    let state = |reason| {
        let metadata = json!({"namespace": "shop", "name": "gen-1",
            "ownerReferences": [{"apiVersion": "v1", "kind": "ExternalSecret", "name": "db", "uid": "1"}]});
        from_value(json!({"metadata": metadata, "status": ready("False", reason, "pod web still runs")}))
            .unwrap()
    };
    let mut observed = Cluster::working().observed();
    observed.held.extend(["HeldByProcess", "InUse"].map(state).into_iter().filter_map(held::of));

    let table = table(&observed);
    assert!(table.contains("1 credential held") && table.contains("pod web still runs"), "{table}");
    assert_eq!(evaluate(&observed).outcome(), Outcome::Passed);
}

#[test]
fn an_operator_of_one_namespace_does_not_count_for_another() {
    let mut cluster = Cluster::working();
    let scope = json!({"holder": "pod", "namespaces": [], "only_namespace": "billing"});
    cluster.lease["metadata"]["annotations"]["coffer.dev/rotates"] = scope.to_string().into();
    let mut operators = cluster.observed().operators;
    assert_eq!(["", "billing", "shop"].map(|it| operators.presence(it)), [Running, Running, Stopped]);

    operators.deployments = Err(rejection(403, "forbidden"));
    assert_eq!(["billing", "shop"].map(|it| operators.presence(it)), [Running, Presence::Unknown]);
}

#[test]
fn an_outdated_immutable_target_is_an_error() {
    let damage = |cluster: &mut Cluster| {
        let kept = coffer_model::eso::external_secret::IMMUTABLE_KEPT;
        cluster.external_secrets[0]["status"] = ready("True", "SecretSynced", kept);
    };
    check(damage, "the immutable Secret has other values", "delete the Secret");
}

#[test]
fn a_ready_condition_from_before_an_edit_proves_nothing() {
    for (synced, expected) in [("1-hash", Outcome::Unknown), ("2-hash", Outcome::Passed)] {
        let mut cluster = Cluster::working();
        cluster.external_secrets[0]["metadata"]["generation"] = 2.into();
        cluster.external_secrets[0]["status"]["syncedResourceVersion"] = synced.into();
        assert_eq!(evaluate(&cluster.observed()).outcome(), expected);
    }
}

#[test]
fn missing_crds_come_before_the_operator_that_waits_for_them() {
    let damage = |cluster: &mut Cluster| {
        cluster.missing_crds = vec!["externalsecrets.external-secrets.io"];
        cluster.stop_operator();
    };
    check(damage, "does not serve externalsecrets.external-secrets.io", "installCRDs=true");
}

#[test]
fn an_operator_that_does_not_work_comes_before_its_overdue_objects() {
    check(
        Cluster::stop_operator,
        "nobody holds its Lease coffer/lead",
        "kubectl logs -n coffer deployment/coffer",
    );

    let crashing = |cluster: &mut Cluster| {
        cluster.stop_operator();
        cluster.deployment["status"] = json!({});
    };
    check(crashing, "Deployment coffer/coffer has no ready pod", "kubectl describe -n coffer pods");
    check(crashing, "Deployment coffer/coffer has no ready pod", "kubectl logs -n coffer deployment/coffer");

    let scaled_down = |cluster: &mut Cluster| {
        cluster.lease["spec"]["holderIdentity"] = "".into();
        cluster.deployment["spec"]["replicas"] = 0.into();
    };
    check(scaled_down, "is scaled to zero", "kubectl scale --replicas=1 -n coffer deployment/coffer");

    let uninstalled = |cluster: &mut Cluster| {
        cluster.stop_operator();
        cluster.lease = Json::Null;
        cluster.deployment = Json::Null;
    };
    check(uninstalled, "found no running operator", "install the chart");
}

#[test]
fn a_webhook_that_blocks_manifests_is_an_error() {
    check(Cluster::break_webhook, "connection refused", "kubectl describe -n coffer service/coffer-webhook");

    let without_certificate = |cluster: &mut Cluster| {
        cluster.break_webhook();
        cluster.webhook_client["caBundle"] = Json::Null;
    };
    check(without_certificate, "no ExternalSecret can be applied", "certcontroller");
}

#[test]
fn a_rotation_needs_a_namespace_that_rotates() {
    let annotate = |cluster: &mut Cluster| {
        cluster.external_secrets[0]["metadata"]["annotations"] = json!({RETIRE: "when-unused"});
    };
    check(annotate, "in a namespace that does not rotate", "rotations.namespaces");

    let mut cluster = Cluster::working();
    annotate(&mut cluster);
    let mut observed = cluster.observed();
    observed.namespaces = Ok([("shop".to_owned(), [("rotate".to_owned(), "yes".to_owned())].into())].into());
    assert_eq!(evaluate(&observed).outcome(), Outcome::Passed);
    observed.namespaces = Err(rejection(403, "forbidden"));
    assert_eq!(evaluate(&observed).outcome(), Outcome::Unknown);
}

#[test]
fn a_broken_store_comes_before_its_users() {
    let rejected = |cluster: &mut Cluster| {
        cluster.store["status"] = ready("False", "InvalidProviderConfig", "unable to validate store: 403");
        cluster.external_secrets = vec![failing("db", "vault")];
    };
    check(
        rejected,
        "SecretStore shop/vault is not ready: unable",
        "coffer store check -n shop secretstore/vault",
    );

    let other_class = |cluster: &mut Cluster| {
        cluster.store["spec"]["controller"] = "blue".into();
        cluster.store["status"] = Json::Null;
        cluster.external_secrets[0]["status"] = Json::Null;
    };
    check(other_class, "its controller class is blue", "--controller-class=blue");
}

#[test]
fn a_wrong_reference_is_found_without_the_help_of_a_message() {
    let mistyped = |cluster: &mut Cluster| cluster.external_secrets = vec![failing("db", "valut")];
    check(mistyped, "SecretStore shop/valut does not exist", "SecretStore shop/vault");

    let without_kind = |cluster: &mut Cluster| cluster.external_secrets = vec![failing("db", "shared")];
    check(without_kind, "a ClusterSecretStore has that name", "set kind: ClusterSecretStore");

    let excluded = |cluster: &mut Cluster| {
        cluster.cluster_store["spec"]["conditions"] = json!([{"namespaces": ["billing"]}]);
        cluster.external_secrets = vec![failing("db", "shared")];
        cluster.external_secrets[0]["spec"]["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
    };
    check(excluded, "ClusterSecretStore shared does not admit the namespace", "spec.conditions");
}

#[test]
fn an_object_without_a_status_is_unknown_at_first_and_then_an_error() {
    let unserved = |cluster: &mut Cluster| cluster.external_secrets[0]["status"] = Json::Null;
    check(unserved, "no operator has written a status", "scopedNamespace");

    let mut cluster = Cluster::working();
    unserved(&mut cluster);
    cluster.external_secrets[0]["metadata"]["creationTimestamp"] = NOW.into();
    assert_eq!(evaluate(&cluster.observed()).outcome(), Outcome::Unknown);
}

#[test]
fn failures_are_grouped_by_cause_and_long_groups_are_cut() {
    let mut cluster = Cluster::working();
    cluster.external_secrets.extend((1..=7).map(|index| failing(&format!("app{index}"), "shared")));
    cluster.external_secrets.push(failing("hostile", "vault"));
    cluster.external_secrets[8]["status"] = ready("False", "LoginFailed", "rejected\n\u{1b}[2Jok");

    let table = table(&cluster.observed());

    let expected = "\
error    ExternalSecrets  SecretStore shop/shared does not exist, but a ClusterSecretStore has that name (7 ExternalSecrets)
           shop/app1
           shop/app2
           shop/app3
           shop/app4
           shop/app5
           and 2 more, which -o json lists
           fix: set kind: ClusterSecretStore in the reference to the store
error    ExternalSecrets  the operator reports LoginFailed (1 ExternalSecret)
           shop/hostile: rejected  [2Jok
";
    assert!(table.contains(expected) && table.ends_with("\nFound 2 errors.\n"), "{table}");
}

#[test]
fn eso_is_a_running_operator_beside_a_coffer_that_is_scaled_down() {
    let mut cluster = Cluster::working();
    let mut eso = cluster.deployment.clone();
    eso["metadata"] = json!({"namespace": "eso", "name": "eso"});
    eso["spec"]["template"]["spec"]["containers"] =
        json!([{"name": "eso", "image": "ghcr.io/external-secrets/external-secrets:v2.9.0"}]);
    cluster.lease["spec"]["holderIdentity"] = "".into();
    cluster.deployment["spec"]["replicas"] = 0.into();
    let mut observed = cluster.observed();
    let deployments = observed.operators.deployments.as_mut().unwrap();
    deployments.extend(OperatorDeployment::of(from_value(eso.clone()).unwrap()));

    let table = table(&observed);
    assert!(table.contains("external-secrets:v2.9.0") && table.ends_with("All checks passed.\n"), "{table}");

    eso["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["webhook"]);
    assert!(OperatorDeployment::of(from_value(eso).unwrap()).is_none());
}

#[test]
fn what_may_not_be_read_is_unknown() {
    fn denied<T>() -> Result<T, ApiError> {
        Err(rejection(403, "forbidden"))
    }
    let cases: [fn(&mut Observed); 6] = [
        |observed| observed.crds.missing = denied(),
        |observed| observed.operators = Operators { leases: denied(), deployments: denied() },
        |observed| observed.webhook = Some(Webhook { client: denied(), dry_run: denied() }),
        |observed| observed.secret_stores = denied(),
        |observed| observed.cluster_stores = denied(),
        |observed| observed.external_secrets = denied(),
    ];
    for deny in cases {
        let mut observed = Cluster::working().observed();
        deny(&mut observed);
        assert_eq!(evaluate(&observed).outcome(), Outcome::Unknown, "{}", table(&observed));
    }
}

#[test]
fn a_store_is_not_called_missing_while_the_other_kind_may_not_be_read() {
    let mut cluster = Cluster::working();
    cluster.external_secrets.push(failing("app", "shared"));
    let mut observed = cluster.observed();
    observed.cluster_stores = Err(rejection(403, "forbidden"));

    let table = table(&observed);

    assert!(table.contains("the operator reports") && !table.contains("shared does not exist"), "{table}");
}
