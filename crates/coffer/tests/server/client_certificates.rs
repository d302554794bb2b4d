//! X.509 version 1 client certificates, in Coffer's server and in its client.

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Kubectl, Pki, run};

#[test]
fn a_version_1_certificate_authenticates_only_with_a_valid_chain() {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().unwrap();
    let [pki, stranger] = ["pki", "stranger"].map(|name| Pki::create(&directory.path().join(name)));
    let server = Coffer::apiserver(crate::quiet, &etcd, &pki, &ApiserverOptions::default());
    let url = server.kubectl().ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    std::fs::copy(pki.path("ca.crt"), stranger.path("ca.crt")).unwrap();
    for (issuer, expected) in [(&pki, r#"User "ann" cannot"#), (&stranger, "Unauthorized")] {
        issuer.certificate_v1("ann", "ann", &["dev"]);
        let kubeconfig = issuer.kubeconfig("ann", &url);
        let kubectl = Kubectl::new(&kubeconfig).run(&["get", "--raw", "/api/v1/secrets"]);
        let coffer = run(crate::quiet().args(["trace", "secret/db", "--kubeconfig"]).arg(kubeconfig));
        assert!(
            kubectl.stderr.contains(expected) && coffer.stderr.contains(expected),
            "{kubectl:?}\n{coffer:?}"
        );
    }
}
