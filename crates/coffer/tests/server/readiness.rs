//! The health endpoints' checks for etcd and for the components of `coffer up`.

use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Kubectl, Pki, until};

use crate::quiet;
use crate::upstream::{live, on_kube_apiserver};

/// A port of upstream's TestReadinessCheck.
#[test]
fn etcd_is_checked_everywhere_and_its_readiness_at_readyz_alone() {
    let check = |kubeconfig: &Path| {
        let kubectl = Kubectl::new(kubeconfig);
        for endpoint in ["healthz", "livez", "readyz"] {
            let checks = kubectl.ok(&["get", "--raw", &format!("/{endpoint}?verbose")]);
            let found = (checks.contains("[+]etcd ok"), checks.contains("[+]etcd-readiness ok"));
            assert_eq!(found, (true, endpoint == "readyz"), "{endpoint}");
        }
    };
    if live() {
        on_kube_apiserver(check);
    }
    let etcd = Etcd::start();
    let pki = Pki::create(&etcd.directory().join("pki"));
    check(Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default()).kubeconfig());
}

#[test]
fn up_is_ready_only_with_its_node_its_key_manager_and_a_requested_escrow() {
    let recipient = "--escrow-recipient=age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let coffer = Coffer::up(quiet, &[recipient, "--poll-interval=200ms", "--node-name=n"]);
    let api = coffer.kubectl().api();
    api.wait_for("/readyz", "ok");
    assert!(api.object("/api/v1/nodes/n").is_some());
    assert!(api.text("/metrics").expect("metrics").contains("coffer_keys_embedded 1"));

    let [file, away] = ["data/encryption.yaml", "away"].map(|name| coffer.directory().join(name));
    std::fs::rename(&file, &away).expect("renamed");
    until("the escrow to fail", || api.text("/readyz").is_none().then_some(()));
    assert!(coffer.log().contains("not ready: escrow"), "{}", coffer.log());
    assert_eq!(api.text("/livez").as_deref(), Some("ok"));

    std::fs::rename(away, file).expect("renamed");
    api.wait_for("/readyz", "ok");
}
