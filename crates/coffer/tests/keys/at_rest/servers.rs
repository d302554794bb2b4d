//! Running servers whose keys, certificates or etcd change.

use std::path::Path;
use std::process::Command;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Kubectl, Pki, Process, free_port, program, until};

use super::{NEW, OLD, check, config, object, sh, stored, write};
use crate::quiet;

pub(super) fn await_reload(coffer: &Coffer) {
    coffer.kubectl().api().wait_for("/coffer/v1/encryption", "\"same\": true");
}

/// Starts an API server without waiting for it. Its kubeconfig is `pki/admin.kubeconfig`.
fn apiserver(at: &Path, pki: &Pki, flags: &str) -> (Process, Kubectl) {
    let port = free_port();
    let mut command = quiet();
    command.current_dir(at).args(["apiserver", "--bind-address=127.0.0.1", &format!("--secure-port={port}")]);
    let process = Process::start("apiserver", command.args(pki.server_flags()).args(flags.split(' ')), at);
    (process, Kubectl::new(&pki.kubeconfig("admin", &format!("https://127.0.0.1:{port}"))))
}

fn await_log(process: &Process, text: &str) {
    until(text, || process.log().contains(text).then_some(()));
}

#[test]
fn a_configuration_that_differs_from_its_file_is_never_clean() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    write(at, "keys", config("secrets", &[OLD]));
    let flags = "--data-dir=data --encryption-provider-config=keys --authorization-mode=RBAC";
    let pki = Pki::create(&at.join("pki"));
    let (server, kubectl) = apiserver(at, &pki, flags);
    await_log(&server, "is ready");
    kubectl.apply(&object("Secret", "db").to_string());
    let [audit, migrate] = ["audit --api-server", "keys migrate"]
        .map(|command| format!("coffer {command} --kubeconfig pki/admin.kubeconfig"));
    let at_rest =
        || kubectl.ok(&["get", "--raw", "/coffer/v1/at-rest?resource=secrets&namespace=default&name=db"]);
    check(at, &[(&audit, 0, "Clean")]);

    write(at, "keys", config("secrets", &[NEW, OLD]));
    let not_loaded = "has not loaded its current encryption configuration see its log";
    check(at, &[(&migrate, 1, not_loaded), (&audit, 1, not_loaded)]);
    assert!(at_rest().contains(r#""onlyInMemory":false,"configLoaded":false"#));

    let lost = [
        config("secrets", &[NEW]),
        config("secrets", &[(OLD.0, 9)]),
        config("configmaps", &[OLD]),
        String::new(),
    ];
    for file in lost.iter().rev() {
        write(at, "keys", file);
        assert!(at_rest().contains(r#""onlyInMemory":true"#));
    }
    let warning = format!("aescbc key {} exists only in its memory: do not restart", OLD.0);
    check(
        at,
        &[
            (&audit, 1, &warning),
            (&migrate, 1, &warning),
            (&format!("{audit} -o json"), 1, "\"clean\": false"),
        ],
    );

    // A user who may audit, but not compare the configuration.
    kubectl.ok(&["create", "clusterrole", "auditor", "--verb=get", "--non-resource-url=/coffer/v1/audit"]);
    kubectl.ok(&["create", "clusterrolebinding", "auditor", "--clusterrole=auditor", "--user=auditor"]);
    pki.certificate("admin", "auditor", &[], &[]);
    let unknown = until("the role", || Some(sh(at, &audit)).filter(|output| output.code != 3));
    assert!(unknown.code == 4 && unknown.stdout.contains("Unknown:"), "{unknown:?}");
}

#[test]
fn a_server_with_other_bytes_under_the_same_key_name_writes_no_secret() {
    let etcd = Etcd::start();
    let at = etcd.directory();
    let pki = Pki::create(&at.join("pki"));
    let key = "/registry/secrets/default/db";
    let value = stored(&[NEW], &object("Secret", "db"));
    etcd.put(key, &value);
    let wrong = config("secrets", &[(NEW.0, 9)]);
    write(at, "keys", &wrong);
    let flags = format!(
        "--etcd-servers={} --encryption-provider-config=keys --encryption-provider-config-automatic-reload",
        etcd.url()
    );
    let (server, kubectl) = apiserver(at, &pki, &flags);

    let ready = |expected: bool| {
        until("readiness to change", || (kubectl.api().text("/readyz").is_some() == expected).then_some(()));
    };
    let rejects = || {
        ready(false);
        until("the namespace", || kubectl.api().object("/api/v1/namespaces/default"));
        let output = kubectl.run(&["create", "secret", "generic", "poison"]);
        assert!(output.stderr.contains("give this key a new name"), "{output:?}");
        assert!(etcd.value("/registry/secrets/default/poison").is_empty());
    };

    await_log(&server, "writes no Secrets");
    rejects();
    assert!(!server.log().contains(" is ready"));

    // The conflict ends with its cause, and returns when another server writes.
    etcd.ctl(&["del", key]);
    ready(true);
    etcd.put(key, &value);
    rejects();

    write(at, "keys", config("secrets", &[NEW]));
    ready(true);
    write(at, "keys", &wrong);
    await_log(&server, "error processing encryption config file");
    kubectl.ok(&["create", "secret", "generic", "good"]);
    write(at, "right", config("secrets", &[NEW]));
    check(
        at,
        &[
            (&format!("coffer audit --etcd-servers {} --config right", etcd.url()), 0, "Clean"),
            ("coffer snapshot save s --kubeconfig pki/admin.kubeconfig", 3, "etcdctl snapshot save"),
        ],
    );
}

#[test]
fn a_replaced_serving_certificate_is_used_without_a_restart() {
    let etcd = Etcd::start();
    let at = etcd.directory();
    let pki = Pki::create(&at.join("pki"));
    let other = Pki::create(&at.join("other"));
    let coffer = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());
    let trusted_by = |pki: &Pki| {
        let authority = format!("--certificate-authority={}", pki.path("ca.crt").display());
        coffer.kubectl().run(&[&authority, "get", "--raw", "/livez"]).code == 0
    };
    sh(at, "cp other/apiserver.crt pki");
    until("the warning", || coffer.log().contains("the previous one stays in use").then_some(()));
    assert!(trusted_by(&pki) && !trusted_by(&other));
    sh(at, "cp other/apiserver.key pki");
    until("the new certificate", || trusted_by(&other).then_some(()));
}

/// An etcd that requires client certificates from the CA in the folder `pki`, on `url` and on the socket `plain:0`.
fn tls_etcd(at: &Path, pki: &str, url: &str) -> Process {
    let peer = format!("http://127.0.0.1:{}", free_port());
    let flags = format!(
        "--name=e --unsafe-no-fsync --listen-client-urls={url},unix://plain:0 --advertise-client-urls={url} \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=e={peer} --client-cert-auth \
         --trusted-ca-file={pki}/ca.crt --cert-file={pki}/apiserver.crt --key-file={pki}/apiserver.key"
    );
    Process::start("etcd", Command::new(program("etcd")).current_dir(at).args(flags.split(' ')), at)
}

#[test]
fn a_server_waits_for_etcd_and_reconnects_with_renewed_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    let [pki, ..] = ["pki", "first", "second"].map(|name| Pki::create(&at.join(name)));
    let url = format!("https://127.0.0.1:{}", free_port());
    let flags = format!(
        "--etcd-servers={url} --etcd-cafile=first/ca.crt --etcd-certfile=first/admin.crt --etcd-keyfile=first/admin.key"
    );
    let (server, kubectl) = apiserver(at, &pki, &flags);
    await_log(&server, "waiting for etcd");
    let mut etcd = tls_etcd(at, "first", &url);
    await_log(&server, "is ready");

    let audit = |variables: &str| format!("ETCDCTL_ENDPOINTS={url} {variables} coffer audit");
    check(
        at,
        &[
            (&audit(""), 3, "--etcd-cafile"),
            (&audit("ETCDCTL_CACERT=first/ca.crt"), 3, "--etcd-certfile and --etcd-keyfile"),
            (&audit("ETCDCTL_CERT=first/admin.crt"), 2, "ETCDCTL_KEY"),
            (
                &audit(
                    "ETCDCTL_CACERT=first/ca.crt ETCDCTL_CERT=first/admin.crt ETCDCTL_KEY=first/admin.key",
                ),
                0,
                "namespaces",
            ),
            (
                &(audit("ETCDCTL_CACERT=absent ETCDCTL_CERT=first/admin.crt ETCDCTL_KEY=first/admin.key")
                    + " --etcd-cafile first/ca.crt"),
                0,
                "namespaces",
            ),
            ("coffer audit --etcd-servers unix://plain:0", 0, "namespaces identity - 4 0"),
            ("coffer audit --etcd-servers unix://$PWD/plain:0", 0, "namespaces"),
        ],
    );

    etcd.kill();
    sh(at, "cp second/* first");
    assert_ne!(kubectl.run(&["get", "--raw", "/livez/etcd"]).code, 0);
    let _etcd = tls_etcd(at, "second", &url);
    let secret = object("Secret", "db").to_string();
    until("a write", || (kubectl.run_with_input(&["apply", "-f-"], &secret).code == 0).then_some(()));
}
