//! The doctor's checks, each on a healthy cluster with one fault.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_keys::rotation::control::{effects, preview};
use coffer_keys::rotation::doctor::{
    Diagnosis, Outcome, Site, distribution_warning, evaluate, evaluate_pair,
};
use coffer_keys::rotation::report::{self, Phase};
use coffer_runtime::clock::SystemClock;
use coffer_sim::SimClock;
use coffer_types::time::{Clock as _, Timestamp};
use serde_json::{Value as Json, json};

use crate::fake_api::{CONFIG, FakeApi, SECRETS};

const NOW: &str = "1970-01-01T00:00:00Z";
const EARLIER: &str = "1969-12-31T23:00:00Z";
const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/kube-system/pods";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const REPLICATOR_LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/etcd-sync-mirror";
const ROOT: &str = "/api/v1/namespaces/kube-system/secrets/etcd-derivation-root";
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const ACCOUNTS: &str = "/api/v1/namespaces/kube-system/serviceaccounts";
const NAMESPACES: &str = "/api/v1/namespaces";
const KUBE_SYSTEM: &str = "/api/v1/namespaces/kube-system";
const MARKER: &str = "/api/v1/namespaces/kube-public/configmaps/etcd-sync";
const STANDBY_REPORT: &str = "/api/v1/namespaces/kube-public/configmaps/etcd-encryption-standby-status";
const FENCE: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/coffer-standby";

/// The report of an agent whose server has loaded the plan.
fn healthy_report() -> Json {
    let evidence = json!({"observedAt": NOW, "responds": true, "startedMicros": 1, "served": []});
    json!({"state": "Success", "observedAt": NOW, "loadedGeneration": 1, "evidence": evidence})
}

/// A healthy Active with one control-plane node and derived keys.
fn active() -> FakeApi {
    let container = json!({
        "command": [
            "kube-apiserver", "--encryption-provider-config=/etc/enc/file.yaml",
            "--encryption-provider-config-automatic-reload=true",
        ],
        "volumeMounts": [{"mountPath": "/etc/enc/"}],
    });
    let config = json!({
        "metadata": {},
        "spec": {"keyStrategy": "deterministic", "deterministic": {"replicationGroupID": "g", "activationPolicy": "ready-approval"}},
        "status": {
            "observedAt": NOW, "rotation": {"role": "Active", "plan": {"generation": 1}},
            "deployStatus": {"10.0.0.1": healthy_report()},
            "conditions": [{"type": "Audited", "status": "True"}, {"type": "Reconciled", "status": "True"}],
        },
    });
    let metrics = "apiserver_encryption_config_controller_last_config_info{hash=\"h\"} 1\n\
                   apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds{status=\"success\"} 1\n";
    let mut pages = json!({
        "/version": {"gitVersion": "v1.37.2"}, "/apis": {"groups": []}, "/metrics": metrics,
        "/readyz": "[+]kms-providers ok",
        "/livez": "[+]poststarthook/start-informers ok", "/api/v1/namespaces/kube-public": {},
        NODES: {"items": [{"metadata": {"name": "cp-1"}, "status": {"addresses": [{"address": "10.0.0.1"}]}}]},
        PODS: {"items": [{"metadata": {"name": "kube-apiserver-cp-1"}, "spec": {"containers": [container]}}]},
        LEASES: {"items": [{"spec": {"renewTime": NOW}}]}, REVIEWS: {"status": {"allowed": true}},
        ROOT: {"data": {"root-key": STANDARD.encode([1; 32])}}, KUBE_SYSTEM: {"metadata": {"uid": "a"}}, CONFIG: config,
        STANDBY_REPORT: {"data": {"status.json": json!({"observedAt": NOW}).to_string()}}, SECRETS: {"items": []}, CONFIG_MAPS: {"items": []},
        ACCOUNTS: {"items": []}, NAMESPACES: {"items": []},
    });
    for plural in ["etcdencryptionconfigs", "etcdkeyseedbundles", "etcdkeyseedbundlestates"] {
        pages[format!("{CRDS}/{plural}.cluster.alauda.io")] = json!({});
    }
    FakeApi { pages: serde_json::from_value(pages).expect("a map"), ..FakeApi::default() }
}

/// A healthy Standby of [`active`].
fn standby() -> FakeApi {
    changed(
        active(),
        &[
            (KUBE_SYSTEM, "metadata/uid", json!("b")),
            (CONFIG, "status/rotation/role", json!("Standby")),
            (MARKER, "data/status.json", json!("{}")),
            (
                REPLICATOR_LEASE,
                "spec",
                json!({"holderIdentity": "r", "leaseDurationSeconds": 15, "renewTime": NOW}),
            ),
            (FENCE, "spec", json!({})),
        ],
    )
}

/// The URL path of a response, the path of a field in that response, and the field's new value.
type Change = (&'static str, &'static str, Json);

fn changed(mut fake: FakeApi, changes: &[Change]) -> FakeApi {
    for (page, path, value) in changes {
        *path.split_terminator('/').fold(fake.page(page), |parent, name| match name.parse::<usize>() {
            Ok(index) => &mut parent[index],
            Err(_) => &mut parent[name],
        }) = value.clone();
    }
    fake
}

fn clock() -> SimClock {
    SimClock::new(Timestamp::UNIX_EPOCH)
}

async fn site(fake: &FakeApi) -> Site {
    let site = Site::read(&fake.api(), &clock()).await;
    assert!(fake.sent.lock().iter().all(|(path, _)| path == REVIEWS), "the doctor changed something");
    site
}

/// Lists the checks that did not pass, as `Subject Outcome`.
fn concerns(diagnosis: &Diagnosis) -> String {
    assert!(diagnosis.checks.iter().all(|check| check.fix.is_some() == (check.outcome != Outcome::Passed)));
    let checks = diagnosis.checks.iter().filter(|check| check.outcome != Outcome::Passed);
    checks.map(|check| format!("{:?} {:?}", check.subject, check.outcome)).collect::<Vec<_>>().join(", ")
}

/// Asserts which checks do not pass on a healthy Active with these changes.
async fn check(changes: &[Change], expected: &str) {
    assert_eq!(concerns(&evaluate(&site(&changed(active(), changes)).await)), expected, "{changes:?}");
}

#[tokio::test]
async fn each_fault_of_one_cluster_fails_its_own_check() {
    const COMMAND: &str = "items/0/spec/containers/0/command";
    const MOUNT: &str = "items/0/spec/containers/0/volumeMounts/0/mountPath";
    const FILE: &str = "--encryption-provider-config=/etc/enc/file.yaml";
    const RELOAD: &str = "--encryption-provider-config-automatic-reload";
    let live = json!({"spec": {"renewTime": NOW}});
    check(&[], "").await;
    for (change, expected) in [
        (("/version", "gitVersion", json!("v1.29.9")), "Version Failed"),
        (("/version", "gitVersion", json!("v1.33.0")), "Version Warning"),
        (("/version", "gitVersion", json!("")), "Version Unknown"),
        ((REVIEWS, "status/allowed", json!(false)), "Access Failed"),
        ((PODS, COMMAND, json!(["kube-apiserver", RELOAD])), "Encryption Failed"),
        ((PODS, COMMAND, json!([FILE, RELOAD, format!("{RELOAD}=false")])), "Reload Warning"),
        (
            (
                PODS,
                COMMAND,
                json!(["sh", "-c", format!("exec kube-apiserver {} {RELOAD}", FILE.replace('=', " "))]),
            ),
            "",
        ),
        ((PODS, COMMAND, json!(["sh", "-c", format!("exec kube-apiserver {FILE} {RELOAD}='true'")])), ""),
        ((PODS, MOUNT, json!("/etc/enc/file.yaml")), "Mount Failed"),
        ((PODS, MOUNT, json!("/etc/en")), "Mount Failed"),
        ((ROOT, "", Json::Null), "Root Failed"),
        ((CONFIG, "status/soleKeys", json!([{"key": {"checkValue": "a"}}])), "Backups Warning"),
        ((CONFIG, "spec/keepRevisions", json!(0)), "Settings Failed"),
        ((CONFIG, "metadata/annotations", json!({"coffer.dev/pause": "true"})), "Settings Warning"),
        ((CONFIG, "status/deployStatus/10.0.0.1/observedAt", json!(EARLIER)), "Agents Failed"),
        ((CONFIG, "status/deployStatus/10.0.0.1/state", json!("RestartFailed")), "Agents Failed"),
        ((CONFIG, "status/deployStatus/10.0.0.1/state", json!("Updated")), "Agents Unknown"),
        (
            (CONFIG, "status/observedAt", json!(EARLIER)),
            "Manager Failed, Audit Unknown, Backups Unknown, Conditions Unknown",
        ),
        ((CONFIG, "status/conditions/0/status", json!("Unknown")), "Audit Unknown"),
        (
            (CONFIG, "status/conditions/1", json!({"type": "OfALaterVersion", "status": "False"})),
            "Conditions Failed",
        ),
        (
            (LEASES, "items", json!([live, live])),
            "Encryption Unknown, Reload Unknown, Mount Unknown, Agents Failed",
        ),
    ] {
        check(&[change], expected).await;
    }
}

#[tokio::test]
async fn an_agent_passes_only_with_a_proof_that_the_manager_accepts() {
    for (path, value, expected) in [
        ("status/deployStatus/10.0.0.1/evidence", Json::Null, "Agents Failed"),
        ("status/deployStatus/10.0.0.1/evidence/observedAt", json!(EARLIER), "Agents Failed"),
        ("status/deployStatus/10.0.0.1/evidence/responds", json!(false), "Agents Unknown"),
        ("status/deployStatus/10.0.0.1/evidence/served", Json::Null, "Agents Unknown"),
        // An agent that has loaded its file repeats a failure of the condition Derived.
        ("status/deployStatus/10.0.0.1/state", json!("UpdateFailed"), ""),
    ] {
        check(&[(CONFIG, path, value)], expected).await;
    }
    let shared = (CONFIG, "status/deployStatus/cp-2", healthy_report());
    check(&[shared], "Encryption Unknown, Reload Unknown, Mount Unknown, Agents Failed").await;
}

#[tokio::test]
async fn the_fix_for_a_pending_audit_is_to_try_again() {
    let pending = json!({"type": "Audited", "status": "Unknown", "reason": "AuditPending"});
    let diagnosis = evaluate(&site(&changed(active(), &[(CONFIG, "status/conditions/0", pending)])).await);
    assert_eq!(concerns(&diagnosis), "Audit Unknown");
    assert!(diagnosis.checks.iter().flat_map(|check| &check.fix).all(|fix| fix.starts_with("try again")));
}

#[tokio::test]
async fn a_provider_manages_only_a_control_plane_that_has_no_node() {
    let version = |text: &str| ("/version", "gitVersion", json!(text));
    let label =
        |name: &str| ("/api/v1/nodes?limit=1", "items", json!([{"metadata": {"labels": {name: "1"}}}]));
    for (sign, name) in [
        (version("v1.37.0-eks-4096722"), "Amazon EKS"),
        (version("v1.37.0-gke.1000"), "Google GKE"),
        (version("v1.35.7-aliyun.1"), "Alibaba ACK"),
        (version("v1.36.5+IKS"), "IBM Cloud"),
        (label("kubernetes.azure.com/cluster"), "Azure AKS"),
        (label("doks.digitalocean.com/node-id"), "DigitalOcean"),
        (label("lke.linode.com/pool-id"), "Akamai LKE"),
    ] {
        check(std::slice::from_ref(&sign), "").await;
        let changes = [sign, (NODES, "items", json!([]))];
        check(&changes, "Distribution Failed").await;
        let warning = distribution_warning(&changed(active(), &changes).api(), &clock()).await;
        assert!(warning.is_some_and(|warning| warning.starts_with(name)), "{name}");
    }
}

#[tokio::test]
async fn without_static_pods_the_server_itself_is_the_evidence() {
    let no_pods = (PODS, "items", json!([]));
    let no_metrics = ("/metrics", "", json!(""));
    check(std::slice::from_ref(&no_pods), "").await;
    check(&[no_pods.clone(), no_metrics.clone()], "Encryption Failed, Reload Warning, Mount Unknown").await;

    let old = ("/version", "gitVersion", json!("v1.30.0"));
    check(&[no_pods, no_metrics, old], "Version Warning, Encryption Unknown, Reload Warning, Mount Unknown")
        .await;
}

#[tokio::test]
async fn before_init_the_servers_are_still_checked() {
    let mut fake = active();
    fake.pages.retain(|path, _| !path.contains("cluster.alauda.io"));
    assert_eq!(concerns(&evaluate(&site(&fake).await)), "Settings Warning, Backups Warning");
}

#[tokio::test]
async fn before_init_only_a_confirmed_and_readable_escrow_passes() {
    for (confirmed, resource, outcome, expected) in [
        (
            NOW,
            "secrets",
            Outcome::Passed,
            "the keys of cp-1 are escrowed to age1a, as of 0s ago; backups also need kms/vault",
        ),
        (EARLIER, "secrets", Outcome::Warning, "no agent has confirmed the escrow"),
        (NOW, "*.*", Outcome::Warning, "the file encrypts the Leases"),
    ] {
        let rule = json!({"resources": [resource], "keys": [{"prefix": "k8s:enc:kms:v2:vault:"}]});
        let record = json!({"rules": [rule], "current": {"recipients": ["age1a"], "data": "YWdl"}});
        let lease = json!({
            "metadata": {"annotations": {"coffer.dev/escrow": record.to_string()}},
            "spec": {"holderIdentity": "cp-1", "renewTime": confirmed},
        });
        let fake = changed(active(), &[(CONFIG, "", Json::Null), (LEASES, "items", json!([lease]))]);
        let backups = evaluate(&site(&fake).await).checks.pop().expect("a check");
        assert!(backups.outcome == outcome && backups.message.starts_with(expected), "{backups:?}");
    }
}

fn escrow_lease(node: &str, confirmed: &str) -> Json {
    let record = json!({"current": {"recipients": ["age1a"], "data": "YWdl"}});
    json!({
        "metadata": {"annotations": {"coffer.dev/escrow": record.to_string()}},
        "spec": {"holderIdentity": node, "renewTime": confirmed},
    })
}

#[tokio::test]
async fn a_stale_escrow_is_named_unless_every_server_has_a_confirmed_one() {
    // The fake ignores selectors, so each live Lease counts as a running server.
    let escrows = vec![escrow_lease("cp-1", NOW), escrow_lease("cp-2", EARLIER)];
    let with_second_server = [escrows.clone(), vec![json!({"spec": {"renewTime": NOW}})]].concat();
    for (leases, expected) in [
        (escrows, "the keys of cp-1 are escrowed"),
        (with_second_server, "the escrow of cp-2 was not confirmed"),
    ] {
        let fake = changed(active(), &[(CONFIG, "", Json::Null), (LEASES, "items", json!(leases))]);
        let backups = evaluate(&site(&fake).await).checks.pop().expect("a check");
        assert!(backups.message.starts_with(expected), "{backups:?}");
    }
}

#[tokio::test]
async fn the_plan_counts_only_a_confirmed_escrow() {
    let now = SystemClock::new().now().to_string();
    for (confirmed, warns) in [(now.as_str(), false), (EARLIER, true)] {
        let leases = json!([escrow_lease("cp-1", confirmed)]);
        let fake = changed(active(), &[(CONFIG, "", Json::Null), (LEASES, "items", leases)]);
        let wanted = preview(&fake.api(), &json!({})).await.expect("the defaults");
        let lines = effects(&fake.api(), &wanted, None).await.expect("the effects");
        assert_eq!(lines.iter().any(|line| line.starts_with("Make new backups depend")), warns, "{lines:?}");
    }
}

#[tokio::test]
async fn settings_that_an_upgrade_of_kubeadm_would_remove_are_named() {
    const KUBEADM: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
    let file = "{name: encryption-provider-config, value: /etc/enc/file.yaml}";
    let reload = "{name: encryption-provider-config-automatic-reload, value: 'true'}";
    let v1beta3 = "{encryption-provider-config: /etc/enc/file.yaml, encryption-provider-config-automatic-reload: 'true'}";
    for (arguments, mount, expected) in [
        (format!("[{file}, {reload}]"), "/etc/enc", None),
        (v1beta3.to_owned(), "/etc/enc", None),
        ("[]".to_owned(), "/etc/enc", Some("lacks --encryption-provider-config,")),
        (format!("[{file}]"), "/etc/enc", Some("lacks --encryption-provider-config-automatic-reload,")),
        (format!("[{file}, {reload}]"), "/etc/other", Some("lacks a volume for /etc/enc/file.yaml")),
    ] {
        let config =
            format!("apiServer:\n  extraArgs: {arguments}\n  extraVolumes: [{{mountPath: {mount}}}]\n");
        let fake = changed(active(), &[(KUBEADM, "data/ClusterConfiguration", json!(config))]);
        let warning = distribution_warning(&fake.api(), &clock()).await;
        assert_eq!(warning.is_some(), expected.is_some(), "{config}: {warning:?}");
        assert!(warning.unwrap_or_default().contains(expected.unwrap_or_default()), "{config}");
    }
}

#[tokio::test]
async fn a_file_next_to_the_credentials_of_the_cluster_is_a_warning() {
    let file = json!("--encryption-provider-config=/etc/kubernetes/encryption-provider.conf");
    let changes = [
        (PODS, "items/0/spec/containers/0/command/1", file),
        (PODS, "items/0/spec/containers/0/volumeMounts/0/mountPath", json!("/etc/kubernetes")),
    ];
    check(&changes, "Mount Warning").await;
}

#[tokio::test]
async fn no_check_passes_on_facts_that_could_not_be_read() {
    let mut fake = standby();
    fake.pages.values_mut().for_each(|page| *page = json!(403));
    let diagnosis = evaluate_pair(&site(&fake).await, &site(&fake).await);
    assert!(diagnosis.checks.iter().all(|check| check.outcome == Outcome::Unknown), "{diagnosis:#?}");
    let shown = json!(diagnosis);
    assert_eq!((&shown["outcome"], &shown["checks"][0]["site"]), (&json!("Unknown"), &json!("Active")));
}

#[tokio::test]
async fn distributions_that_own_the_file_are_named() {
    let version = |text: &str| ("/version", "gitVersion", json!(text));
    let hash_annotation =
        (NODES, "items/0/metadata/annotations", json!({"k3s.io/encryption-config-hash": "start-1"}));
    let rke2_file = json!("--encryption-provider-config=/etc/enc/server/cred/encryption-config.json");
    let kubespray_file = json!("--encryption-provider-config=/etc/enc/ssl/secrets_encryption.yaml");
    check(&[version("v1.37.1+k0s")], "").await;

    for (changes, name, outcome) in [
        (vec![(PODS, "items/0/spec/containers/0/command/1", kubespray_file)], "Kubespray", "Failed"),
        (vec![version("v1.37.1+k3s1")], "k3s", "Warning"),
        (vec![version("v1.37.1+k3s1"), hash_annotation], "k3s", "Failed"),
        (
            vec![version("v1.37.1+rke2r1"), (PODS, "items/0/spec/containers/0/command/1", rke2_file)],
            "RKE2",
            "Failed",
        ),
        (vec![(NODES, "items/0/status/nodeInfo/osImage", json!("Talos (v1.13.7)"))], "Talos", "Failed"),
        (vec![("/apis", "groups", json!([{"name": "config.openshift.io"}]))], "OpenShift", "Failed"),
    ] {
        check(&changes, &format!("Distribution {outcome}")).await;
        let warning = distribution_warning(&changed(active(), &changes).api(), &clock()).await;
        assert!(warning.is_some_and(|warning| warning.starts_with(name)), "{name}");
    }
    assert_eq!(distribution_warning(&active().api(), &clock()).await, None);
}

#[tokio::test]
async fn each_fault_of_a_pair_fails_its_own_check() {
    let pair = async |active, standby| concerns(&evaluate_pair(&site(&active).await, &site(&standby).await));
    assert_eq!(pair(active(), standby()).await, "");
    assert_eq!(pair(standby(), active()).await, "Roles Failed, Replicator Failed, Fence Warning");

    let held = json!({"problem": {"reason": "KeyNotLoaded", "message": "key_2"}}).to_string();
    for (change, expected) in [
        ((KUBE_SYSTEM, "metadata/uid", json!("a")), "Clusters Failed"),
        ((MARKER, "", Json::Null), "Roles Failed, Replicator Unknown"),
        ((CONFIG, "status/rotation/role", json!("Active")), "Roles Failed"),
        ((ROOT, "data/root-key", json!(STANDARD.encode([2; 32]))), "Roots Failed"),
        ((CONFIG, "spec/deterministic/dimension", json!("second")), "Group Failed"),
        ((CONFIG, "spec/keyStrategy", json!("random")), "Group Failed"),
        ((CONFIG, "spec/resources", json!(["secrets"])), "Resources Failed"),
        ((REPLICATOR_LEASE, "spec/renewTime", json!(EARLIER)), "Replicator Failed"),
        ((MARKER, "data/status.json", json!(held)), "Replicator Failed"),
        ((FENCE, "", Json::Null), "Fence Warning"),
    ] {
        assert_eq!(pair(active(), changed(standby(), &[change])).await, expected);
    }

    assert_eq!(
        pair(changed(active(), &[(STANDBY_REPORT, "", Json::Null)]), standby()).await,
        "StandbyReport Failed"
    );
}

#[tokio::test]
async fn only_a_list_that_succeeds_or_is_forbidden_leaves_the_status_as_it_is() {
    let listed = json!({"items": []});
    for (response, status) in [
        (listed, None),
        (json!(403), None),
        (json!(500), Some("False")),
        (json!(429), Some("Unknown")),
        (json!(503), Some("Unknown")),
        (json!(504), Some("Unknown")),
    ] {
        for list in [SECRETS, CONFIG_MAPS, ACCOUNTS, NAMESPACES] {
            let mut conditions =
                confirmed(&changed(active(), &[(list, "", response.clone())])).await.conditions;
            conditions.retain(|condition| condition.status != "True");
            assert_eq!(
                conditions.first().map(|condition| condition.status.as_str()),
                status,
                "{list}: {response}"
            );
        }
    }
}

/// The status as `coffer keys status` reads it, checked against the API server.
async fn confirmed(fake: &FakeApi) -> report::Report {
    let mut report = report::status(&fake.api()).await.expect("read").expect("set up");
    report.confirm(&fake.api(), Timestamp::UNIX_EPOCH, true).await;
    report
}

#[tokio::test]
async fn a_status_from_before_the_start_of_the_server_is_unknown() {
    for (known, phase) in [(100, Phase::Idle), (50, Phase::Pending)] {
        let changes = [
            ("/metrics", "", json!("process_start_time_seconds 100.5\n")),
            (CONFIG, "status/phase", json!("Idle")),
            (CONFIG, "status/serverStarts", json!([1, known * 1_000_000])),
        ];
        let server = changed(active(), &changes);
        assert_eq!(confirmed(&server).await.phase, phase);

        let found = concerns(&evaluate(&site(&server).await));
        assert_eq!(found.contains("Conditions Unknown"), phase == Phase::Pending, "{found}");

        let busy = confirmed(&changed(server, &[(CONFIG, "status/phase", json!("Migrating"))])).await;
        assert_eq!(
            busy.conditions.iter().any(|condition| condition.reason == "StatusOutdated"),
            phase == Phase::Pending
        );
    }
}

#[tokio::test]
async fn a_status_is_unknown_if_the_start_of_the_server_cannot_be_read() {
    for (code, phase) in
        [(403, Phase::Idle), (429, Phase::Pending), (500, Phase::Pending), (504, Phase::Pending)]
    {
        let changes = [
            ("/metrics", "", json!(code)),
            (CONFIG, "status/phase", json!("Idle")),
            (CONFIG, "status/serverStarts", json!([1])),
        ];
        let report = confirmed(&changed(active(), &changes)).await;
        assert_eq!(report.phase, phase, "{code}");
        assert_eq!(report.conditions.iter().any(|condition| condition.status == "Unknown"), code != 403);
    }
}

#[tokio::test]
async fn a_restore_to_before_the_first_rotation_is_named() {
    for (list, is_named) in [(json!({"items": []}), false), (json!(403), false), (json!(500), true)] {
        let restored = changed(active(), &[(CONFIG, "", Json::Null), (CONFIG_MAPS, "", list)]);
        let shown = json!(evaluate(&site(&restored).await)).to_string();
        assert_eq!(shown.contains("was restored"), is_named, "{shown}");
    }
}

#[tokio::test]
async fn a_site_that_follows_a_kms_needs_no_file_of_its_own_and_a_pair_no_root() {
    let changes = [
        (CONFIG, "spec/type", json!("kms")),
        (CONFIG, "spec/keyStrategy", json!("random")),
        (CONFIG, "status/rotation/loadedResources", json!(["secrets"])),
        (ROOT, "", Json::Null),
        ("/version", "gitVersion", json!("v1.34.1+k3s1")),
    ];
    let active = site(&changed(active(), &changes)).await;
    let standby = site(&changed(standby(), &changes)).await;

    let diagnosis = evaluate_pair(&active, &standby);
    assert_eq!(concerns(&diagnosis), "");
    assert!(diagnosis.checks.iter().any(|check| check.message == "both sites encrypt secrets"));
}

#[tokio::test]
async fn an_old_status_calls_no_key_id_unneeded() {
    for (observed_at, usage) in [(NOW, report::KeyUse::Unneeded), (EARLIER, report::KeyUse::Unknown)] {
        let changes = [
            (CONFIG, "spec/type", json!("kms")),
            (CONFIG, "status/phase", json!("Idle")),
            (CONFIG, "status/observedAt", json!(observed_at)),
            (CONFIG, "status/conditions", json!([{"type": "Reconciled", "status": "True"}])),
            (CONFIG, "status/kms", json!({"keys": [{"keyId": "v1", "usage": "Unneeded"}]})),
        ];
        let report = confirmed(&changed(active(), &changes)).await;

        assert_eq!(report.kms.expect("key IDs").keys[0].usage, usage);
    }
}
