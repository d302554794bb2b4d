//! Replacing a cluster's kube-apiserver: its command line, hardening flags and Service endpoints.

use std::process::Command;

use coffer_sim::peers::{
    ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, Process, free_port, program, run, until,
};

use crate::quiet;

/// The flags of kubeadm's static pod, with relative paths and loopback addresses.
const KUBEADM: &str = "
    --advertise-address=127.0.0.1
    --allow-privileged=true
    --authorization-mode=Node,RBAC
    --client-ca-file=ca.crt
    --enable-admission-plugins=NodeRestriction
    --enable-bootstrap-token-auth=true
    --etcd-cafile=etcd/ca.crt
    --etcd-certfile=apiserver-etcd-client.crt
    --etcd-keyfile=apiserver-etcd-client.key
    --etcd-servers=ETCD
    --kubelet-client-certificate=apiserver-kubelet-client.crt
    --kubelet-client-key=apiserver-kubelet-client.key
    --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
    --proxy-client-cert-file=front-proxy-client.crt
    --proxy-client-key-file=front-proxy-client.key
    --requestheader-allowed-names=front-proxy-client
    --requestheader-client-ca-file=front-proxy-ca.crt
    --requestheader-extra-headers-prefix=X-Remote-Extra-
    --requestheader-group-headers=X-Remote-Group
    --requestheader-username-headers=X-Remote-User
    --secure-port=PORT
    --service-account-issuer=https://kubernetes.default.svc.cluster.local
    --service-account-key-file=sa.pub
    --service-account-signing-key-file=sa.key
    --service-cluster-ip-range=10.96.0.0/12
    --tls-cert-file=apiserver.crt
    --tls-private-key-file=apiserver.key";

const HARDENING: &str = "--anonymous-auth=false --profiling=false --tls-min-version=VersionTLS12 --v=1 -v 3
    --tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_256_GCM_SHA384
    --tls-curve-preferences=23,24 --strict-transport-security-directives=max-age=60,includeSubDomains
    --request-timeout=300s --service-account-lookup=true --kubelet-certificate-authority=ca.crt
    --external-hostname=api.example --audit-policy-file=policy --audit-log-path=audit.log --audit-log-maxage=30
    --audit-log-maxbackup=10 --audit-log-maxsize=1";

const PRIVILEGED_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: privileged}
spec: {containers: [{name: app, image: app, securityContext: {privileged: true}}]}";

/// The files and the etcd of a kubeadm control plane.
struct Cluster {
    _etcd: Process,
    etcd_url: String,
    port: String,
    pki: Pki,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(directory.path());
        pki.certificate("apiserver-kubelet-client", "kube-apiserver-kubelet-client", &[], &[]);
        Pki::create(&pki.path("etcd")).certificate(
            "../apiserver-etcd-client",
            "kube-apiserver-etcd-client",
            &[],
            &[],
        );
        Pki::create(&pki.path("proxy")).certificate("../front-proxy-client", "front-proxy-client", &[], &[]);
        std::fs::copy(pki.path("proxy/ca.crt"), pki.path("front-proxy-ca.crt")).expect("copied");
        std::os::unix::fs::symlink(quiet().get_program(), pki.path("kube-apiserver")).expect("linked");

        let [etcd_url, peer] =
            ["https", "http"].map(|scheme| format!("{scheme}://127.0.0.1:{}", free_port()));
        let flags = format!(
            "--cert-file=apiserver.crt --key-file=apiserver.key --trusted-ca-file=ca.crt --client-cert-auth
            --listen-client-urls={etcd_url} --advertise-client-urls={etcd_url} --listen-peer-urls={peer}
            --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        );
        let mut command = Command::new(program("etcd"));
        command.args(flags.split_whitespace()).current_dir(pki.path("etcd"));
        let etcd = Process::start("etcd", &mut command, directory.path());
        until("etcd", || etcd.log().contains("serving client traffic").then_some(()));
        Self { _etcd: etcd, etcd_url, port: free_port().to_string(), pki, directory }
    }

    fn start(&self, name: &str, more: &str) -> Process {
        let flags = KUBEADM.replace("ETCD", &self.etcd_url).replace("PORT", &self.port);
        let mut command = Command::new(self.pki.path("kube-apiserver"));
        command.args(format!("{flags} --bind-address=127.0.0.1 {more}").split_whitespace());
        let mut server = Process::start(name, command.current_dir(&self.directory), self.directory.path());
        let log = self.pki.path(&format!("{name}.log"));
        server.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(" is ready")));
        server
    }

    fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.pki.kubeconfig("admin", &format!("https://127.0.0.1:{}", self.port)))
    }

    /// Returns whether OpenSSL completes a handshake with these options.
    fn connects(&self, options: &str) -> bool {
        let arguments = format!("s_client -connect 127.0.0.1:{} {options}", self.port);
        run(Command::new(program("openssl")).args(arguments.split(' '))).code == 0
    }
}

#[test]
fn the_server_starts_with_the_command_line_of_kubeadm() {
    let cluster = Cluster::new();
    let server = cluster.start("server", "");
    let kubectl = cluster.kubectl();
    assert!(server.log().contains("kubelet certificates are not verified"), "{}", server.log());
    until("the service account", || {
        kubectl.api().object("/api/v1/namespaces/default/serviceaccounts/default")
    });

    // As kube-controller-manager does during a rotation of the CA.
    let read = |name| std::fs::read_to_string(cluster.pki.path(name)).expect("a PEM file");
    let bundle = read("ca.crt") + &read("front-proxy-ca.crt");
    let patch = serde_json::json!({"data": {"ca.crt": bundle}}).to_string();
    until("the root CA", || {
        (kubectl.run(&["patch", "configmap/kube-root-ca.crt", "-n=kube-system", "-p", &patch]).code == 0)
            .then_some(())
    });
    let secret = "{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
        metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}}";
    assert_eq!(kubectl.run_with_input(&["create", "-f", "-"], &format!("---\n{secret}")).code, 0);
    for (object, filter) in [("configmap/kube-root-ca.crt", ""), ("secret/token", "| base64decode")] {
        let template = format!(r#"-ogo-template={{{{index .data "ca.crt" {filter}}}}}"#);
        until(object, || (kubectl.run(&["get", object, &template]).stdout == bundle).then_some(()));
    }

    let create_pod =
        || kubectl.run_with_input(&["create", "--dry-run=server", "-f", "-"], PRIVILEGED_POD).stderr;
    assert_eq!(create_pod(), "");
    kubectl.ok(&["label", "namespace/default", "pod-security.kubernetes.io/enforce=restricted"]);
    assert!(create_pod().contains(r#"is forbidden: violates PodSecurity "restricted:latest": privileged"#));
}

#[test]
fn hardening_flags_take_effect() {
    let cluster = Cluster::new();
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    std::fs::write(cluster.pki.path("policy"), policy).expect("written");
    std::fs::write(cluster.pki.path("audit.log"), vec![b'\n'; 1 << 20]).expect("written");
    let read = |name| std::fs::read_to_string(cluster.pki.path(name)).expect("a PEM file");
    std::fs::write(cluster.pki.path("with-key.pem"), read("ca.crt") + &read("apiserver.key"))
        .expect("written");

    let mut server = cluster.start("hardened", &format!("{HARDENING} --client-ca-file=with-key.pem"));
    let published = until("the published CA", || {
        let published =
            cluster.kubectl().api().object("/api/v1/namespaces/default/configmaps/kube-root-ca.crt")?;
        published["data"]["ca.crt"].as_str().map(str::to_owned)
    });
    assert!(published == read("ca.crt"), "only the certificate is published");
    let output = cluster.kubectl().run(&["get", "--raw", "/.well-known/openid-configuration", "-v=8"]);
    assert!(output.stdout.contains(&format!("https://api.example:{}/", cluster.port)), "{output:?}");
    assert!(output.stderr.contains("Strict-Transport-Security: max-age=60; includeSubDomains"), "{output:?}");
    assert!(server.log().contains("openid-configuration"), "level 3 logs requests");
    assert!(cluster.pki.path("audit.log").metadata().expect("a new log").len() < 1 << 20);

    assert!(cluster.connects("-tls1_2 -cipher ECDHE-ECDSA-CHACHA20-POLY1305 -alpn h2"));
    assert!(!cluster.connects("-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256"));
    assert!(cluster.connects("-tls1_3 -groups P-384"));
    assert!(!cluster.connects("-tls1_3 -groups X25519"));
    server.terminate();

    let flags = "--tls-min-version=VersionTLS13 --disable-http2-serving
        --audit-policy-file=policy --audit-log-path=new/directory/audit.log";
    let _server = cluster.start("modern", flags);
    assert!(cluster.pki.path("new/directory/audit.log").is_file());
    assert_eq!(
        ["-tls1_3", "-tls1_2", "-alpn h2"].map(|options| cluster.connects(options)),
        [true, false, false]
    );
}

/// The advertised addresses are only stored. Both servers listen on loopback.
#[test]
fn the_kubernetes_endpoints_follow_a_takeover_from_kube_apiserver() {
    let etcd = Etcd::start();
    let [theirs, ours] = [10, 11].map(|host| {
        [
            &format!("--advertise-address=192.0.2.{host}"),
            "--endpoint-reconciler-type=lease",
            "--service-cluster-ip-range=10.96.0.0/16",
        ]
        .map(str::to_owned)
    });

    let options = |more| ApiserverOptions { more, ..ApiserverOptions::default() };
    let mut upstream = KubeApiserver::start(&etcd, &options(&theirs));
    let mut coffer = Coffer::apiserver(quiet, &etcd, upstream.pki(), &options(&ours));
    let kubectl = coffer.kubectl();
    let await_field = |resource: &str, path: &str, expected: &str| {
        until(&format!("{expected} in {resource}"), || {
            let found = kubectl.run(&["get", resource, "kubernetes", "-o", &format!("jsonpath={{{path}}}")]);
            (found.stdout == expected).then_some(())
        });
    };

    await_field("endpoints", ".subsets[*].addresses[*].ip", "192.0.2.10 192.0.2.11");
    // On its way out, kube-apiserver rebuilds the endpoints from the remaining lease.
    upstream.end();
    await_field("endpoints", ".subsets[*].addresses[*].ip", "192.0.2.11");
    await_field("endpointslice", ".endpoints[*].addresses[*]", "192.0.2.11");
    let url = kubectl.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    await_field("service", ".spec.ports[*].targetPort", url.rsplit(':').next().expect("a port"));

    coffer.end();
    assert!(etcd.ctl(&["get", "--prefix", "/registry/masterleases/"]).is_empty());
    let stored = etcd.value("/registry/services/endpoints/default/kubernetes");
    assert!(!stored.is_empty() && !String::from_utf8_lossy(&stored).contains("192.0.2."));
    etcd.ctl(&["del", "/registry/endpointslices/default/kubernetes"]);
    coffer.restart();
    await_field("endpoints", ".subsets[*].addresses[*].ip", "192.0.2.11");
    await_field("endpointslice", ".endpoints[*].addresses[*]", "192.0.2.11");
}
