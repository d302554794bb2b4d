//! The checks of etcd at the endpoints of health.

use crate::audit_log::Audited;

/// Upstream's TestReadinessCheck.
#[test]
fn etcd_is_checked_everywhere_and_its_readiness_at_readyz_alone() {
    let both = Audited::start("[{level: None}]");
    for kubectl in [both.stock.kubectl(), both.coffer.kubectl()] {
        for endpoint in ["healthz", "livez", "readyz"] {
            let told = kubectl.ok(&["get", "--raw", &format!("/{endpoint}?verbose")]);
            let found = (told.contains("[+]etcd ok"), told.contains("[+]etcd-readiness ok"));
            assert_eq!(found, (true, endpoint == "readyz"), "{endpoint}");
        }
    }
}
