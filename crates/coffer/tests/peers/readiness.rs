//! The checks of etcd at the endpoints of health.

use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Kubectl, Pki};

use crate::quiet;
use crate::upstream::{live, on_kube_apiserver};

/// Upstream's TestReadinessCheck.
#[test]
fn etcd_is_checked_everywhere_and_its_readiness_at_readyz_alone() {
    let check = |kubeconfig: &Path| {
        let kubectl = Kubectl::new(kubeconfig);
        for endpoint in ["healthz", "livez", "readyz"] {
            let told = kubectl.ok(&["get", "--raw", &format!("/{endpoint}?verbose")]);
            let found = (told.contains("[+]etcd ok"), told.contains("[+]etcd-readiness ok"));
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
