//! The isolation of namespaces and the operator's lists under the chart's defaults, on kube-apiserver.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;

use coffer_sim::peers::{Account, Controller, KubeApiserver, Release, install_crds};

use super::*;

const POD_TOKEN: &str = "made-up-token-of-the-operators-pod";
/// Runs the other arguments with the first one as a pod's token. It needs a mount namespace of its own.
const AS_POD: &str = r#"folder=/var/run/secrets/kubernetes.io/serviceaccount
mount -t tmpfs none /var/run && mkdir -p $folder && echo $0 >$folder/token && exec "$@""#;

/// Starts a proxy that stands for every Vault server and rejects each login. Returns its URL and the requests.
fn start_proxy() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            _ = sender.send(read_request(&stream));
            _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        }
    });
    (url, requests)
}

fn read_request(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
    let length = head.iter().find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut text = head.join("\n");
    _ = reader.take(length.unwrap_or(0)).read_to_string(&mut text);
    text
}

fn operator_of(account: &Account) -> Value {
    find(&documents(&account.manifests), "Deployment", "coffer-0").clone()
}

/// Starts the operator with `flags`, the chart's account and a pod's token.
fn start_operator(account: &Account, flags: &[&str], proxy: &str, home: &Path) -> Process {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", AS_POD, POD_TOKEN]).arg(quiet().get_program());
    command.args(flags).args(["--metrics-addr=0", "--live-addr=0"]);
    command.env_clear().env("PATH", "/usr/bin:/bin").env("COFFER_METADATA_DISABLED", "true");
    command.env("KUBECONFIG", &account.kubeconfig).env("HTTP_PROXY", proxy);
    Process::start("operator", &mut command, home)
}

fn coffer(server: &KubeApiserver, line: &str) -> Output {
    run(quiet().env("KUBECONFIG", server.kubeconfig()).args(line.split_whitespace()))
}

/// Creates a store that logs in at `NAMESPACE.test` with the token of the operator's pod.
fn create_store(server: &KubeApiserver, namespace: &str, name: &str) {
    let vault = json!({"server": format!("http://{namespace}.test"), "path": "secret",
        "auth": {"kubernetes": {"mountPath": "kubernetes", "role": "app"}}});
    let store = json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore",
        "metadata": {"namespace": namespace, "name": name}, "spec": {"provider": {"vault": vault}}});
    server.kubectl().apply(&store.to_string());
}

#[test]
fn by_default_a_tenant_gets_no_token_of_the_operator() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    let home = tempfile::tempdir().expect("a directory");
    install_crds(&kubectl);
    for namespace in ["coffer", "tenant"] {
        kubectl.ok(&["create", "namespace", namespace]);
    }
    let account = server.install(&Release::of(Controller::Operator).in_namespace("coffer"));
    let deployment = operator_of(&account);

    let cases = [
        ("chart", arguments(&deployment), false),
        ("binary", vec!["operator"], false),
        ("all", vec!["operator", "--trusted-namespaces=*"], true),
    ];
    for (name, mut flags, is_trusted) in cases {
        flags.retain(|it| !it.contains("-addr="));
        let (proxy, requests) = start_proxy();
        let mut operator = start_operator(&account, &flags, &proxy, home.path());
        let [_, message] = ["coffer", "tenant"].map(|namespace| {
            create_store(&server, namespace, name);
            let path = format!("/apis/external-secrets.io/v1/namespaces/{namespace}/secretstores/{name}");
            until(&path, || {
                Some(kubectl.api().object(&path)?["status"]["conditions"][0]["message"].as_str()?.to_owned())
            })
        });
        operator.terminate();

        let requests = Vec::from_iter(requests.try_iter());
        let has_token = |host| requests.iter().any(|it| it.contains(host) && it.contains(POD_TOKEN));
        assert_eq!(["coffer.test", "tenant.test"].map(has_token), [true, is_trusted], "{name}: {message}");
        assert_eq!(message.contains("an isolated namespace may not"), !is_trusted, "{name}: {message}");
    }
}

#[test]
fn the_plan_names_what_isolation_would_stop_and_the_value_that_keeps_it() {
    const PLAN: &str = "plan --ambient-credentials=cluster-stores";
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    install_crds(&kubectl);
    let nothing = coffer(&server, &format!("operator {PLAN}"));
    assert!(nothing.code == 0 && nothing.stderr.contains("trustedNamespaces: []"), "{nothing:?}");

    for namespace in ["shop", "leases"] {
        kubectl.ok(&["create", "namespace", namespace]);
    }
    create_store(&server, "shop", "vault");
    // The generator of this lease was deleted.
    let login = json!({"server": "http://vault.test", "auth": {"kubernetes": {"role": "app"}}});
    let note = json!({"holder": {"secret": "db"}, "generator": {"kind": "VaultDynamicSecret", "name": "db"}});
    let state = json!({"apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "GeneratorState",
        "metadata": {"namespace": "leases", "name": "db", "annotations": {"coffer.dev/credential": note.to_string()}},
        "spec": {"resource": {"kind": "VaultDynamicSecret", "spec": {"provider": login}}, "state": {"leaseId": "db/1"}}});
    kubectl.apply(&state.to_string());

    let plan = coffer(&server, &format!("operator {PLAN}"));
    assert_eq!(plan.code, 1, "{plan:?}");
    for expected in ["SecretStore/vault ", "GeneratorState/db ", r#"trustedNamespaces: ["leases","shop"]"#] {
        assert!(plan.stdout.contains(expected), "{plan:?}");
    }
    let flag = plan.stdout.split_whitespace().last().expect("a word");
    assert_eq!(flag, "--trusted-namespaces=leases,shop");

    let cases = [
        (format!("{flag} {PLAN}"), 0),
        (format!("--trusted-namespaces=shop {PLAN}"), 1),
        (format!("--namespace=shop {PLAN}"), 0),
        (format!("{PLAN} --namespace=shop"), 1),
    ];
    for (line, code) in cases {
        assert_eq!(coffer(&server, &format!("operator {line}")).code, code, "{line}");
    }

    // A plan that cannot see the credentials must not say that nothing relies on trust.
    let generator = json!({"sourceRef": {"generatorRef": {"kind": "VaultDynamicSecret", "name": "db"}}});
    let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"namespace": "leases", "name": "db"}, "spec": {"dataFrom": [generator]}});
    kubectl.apply(&object.to_string());
    kubectl.ok(&["delete", "secretstore/vault", "-n=shop"]);
    let kinds = "--resource=secrets,externalsecrets,secretstores,pushsecrets";
    kubectl.ok(&["create", "clusterrole", "auditor", "--verb=get,list", kinds]);
    kubectl.ok(&["create", "clusterrolebinding", "auditor", "--clusterrole=auditor", "--user=auditor"]);
    let line = format!("operator {PLAN} --as=auditor");
    let blind = until("the role", || Some(coffer(&server, &line)).filter(|it| it.code != 3));
    assert!(blind.stdout.contains("Issued credentials are unknown"), "{blind:?}");
    assert!(blind.code == 1 && !blind.stderr.contains("trustedNamespaces"), "{blind:?}");
}

#[test]
fn an_upgrade_that_would_isolate_a_namespace_needs_the_value() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let home = tempfile::tempdir().expect("a directory");
    let helm = |chart: &Path, flags: &str| {
        let mut helm = Command::new(program("helm"));
        helm.args(["upgrade", "--install", "coffer"]).arg(chart).args(flags.split_whitespace());
        helm.arg("--set=installCRDs=false,webhook.create=false,crds.checkOnUpgrade=false");
        run(helm.env("KUBECONFIG", server.kubeconfig()).env("HOME", home.path()))
    };

    // ESO's chart and that of 0.1.2 give their operator the same container, and by default no flag about trust.
    let earlier = home.path().join("earlier");
    let mut deployment = find(&render("--namespace=default"), "Deployment", "coffer").clone();
    deployment["spec"]["template"]["spec"]["containers"][0]["args"] =
        json!(["operator", "{{ .Values.flag }}"]);
    std::fs::create_dir_all(earlier.join("templates")).expect("a directory");
    std::fs::copy(pages::path(CHART).join("values.yaml"), earlier.join("values.yaml")).expect("copied");
    std::fs::write(earlier.join("Chart.yaml"), "{apiVersion: v2, name: coffer, version: 0.1.2}")
        .expect("a file");
    std::fs::write(earlier.join("templates/operator.yaml"), deployment.to_string()).expect("a file");

    let chart = pages::path(CHART);
    for (flag, values, is_rejected) in [
        ("--concurrent=1", "", true),
        ("--concurrent=1", "--reuse-values", true),
        ("--trusted-namespaces=shop", "", true),
        ("--trusted-namespaces=", "", false),
        ("--concurrent=1", "--reuse-values --set-json=trustedNamespaces=[]", false),
        ("--concurrent=1", "--set=trustedNamespaces={*}", false),
        ("--namespace=default", "--set=scopedRBAC=true", false),
    ] {
        succeeds(helm(&earlier, &format!("--set=flag={flag}")));
        let upgrade = helm(&chart, &format!("--dry-run=server {values}"));
        assert_eq!(upgrade.code, i32::from(is_rejected), "{flag} {values}: {}", upgrade.stderr);
        assert_eq!(upgrade.stderr.contains("coffer operator plan"), is_rejected, "{}", upgrade.stderr);
    }

    // A release that isolates already needs no value.
    succeeds(helm(&chart, "--set=trustedNamespaces={default}"));
    succeeds(helm(&chart, ""));
    succeeds(helm(&chart, "--reuse-values"));
}

#[test]
fn check_and_plan_fail_while_the_operator_may_not_list_pods() {
    const MISSING: &str = "may not list pods, so replaced credentials stay valid";
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    let home = tempfile::tempdir().expect("a directory");
    install_crds(&kubectl);
    let account = server.install(&Release::of(Controller::Operator));
    let deployment = operator_of(&account);

    let granted = find(&documents(&account.manifests), "ClusterRole", "coffer-0-controller")["rules"].clone();
    let others = Value::from_iter(items(&granted).iter().filter(|it| it["resources"][0] != "pods").cloned());
    let set_rules = |rules: &Value| {
        let patch = json!({"rules": rules}).to_string();
        kubectl.ok(&["patch", "clusterrole/coffer-0-controller", "--type=merge", "-p", &patch]);
    };
    let wait_for = |line: &str, code, text: &str| {
        until(text, || Some(coffer(&server, line)).filter(|it| it.code == code && it.stdout.contains(text)));
    };

    // Without a Lease, the Deployment names the account. The plan asks only if there is something to revoke.
    set_rules(&others);
    kubectl.apply(&deployment.to_string());
    wait_for("check", 1, &format!("ServiceAccount default/coffer-0 {MISSING}"));
    assert_eq!(coffer(&server, "operator plan").code, 0);
    let state = json!({"apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "GeneratorState",
        "metadata": {"name": "db"}, "spec": {"resource": {"kind": "Grafana"}, "state": {"id": 1}}});
    kubectl.apply(&state.to_string());
    wait_for("operator plan", 1, MISSING);
    kubectl.ok(&["delete", "deployment/coffer-0", "generatorstate/db"]);

    let mut flags = arguments(&deployment);
    flags.retain(|it| !it.contains("-addr="));
    let _operator = start_operator(&account, &flags, "", home.path());
    for line in ["check", "operator plan"] {
        wait_for(line, 1, &format!("Lease default/coffer-0-controller {MISSING}"));
    }
    set_rules(&granted);
    wait_for("check", 0, "All checks passed");
    assert_eq!(coffer(&server, "operator plan").code, 0);
}
