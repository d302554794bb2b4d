//! The guide to a central login, against moto with its checks of signatures.

use std::process::Command;

use coffer_sim::peers::{Moto, run, until};
use serde_json::json;

use super::{Cluster, Guide};

/// Set for the process that runs in a network namespace of its own.
const INSIDE: &str = "COFFER_TEST_HAS_ONLY_LOOPBACK";

/// Runs the calling test again where only loopback exists, and returns whether this process is that second run.
fn has_only_loopback() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        let links = run(Command::new("ip").args(["-oneline", "link", "show", "up"]));
        assert_eq!((links.code, links.stdout.as_str()), (0, ""), "the network namespace is not new");
        assert_eq!(run(Command::new("ip").args(["link", "set", "lo", "up"])).code, 0);
        return true;
    }

    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--"]).arg(std::env::current_exe().expect("a path"));
    command.args(["--exact", std::thread::current().name().expect("the name of the test")]).env(INSIDE, "1");
    let output = command.output().expect("unshare, from util-linux");
    let log = String::from_utf8_lossy(&output.stdout);
    assert!(log.contains("ok. 1 passed"), "{log}{}", String::from_utf8_lossy(&output.stderr));
    false
}

#[test]
fn three_isolated_namespaces_get_tokens_of_a_login_in_another_and_a_fourth_gets_none() {
    if !has_only_loopback() {
        return;
    }
    let moto = Moto::start();
    let (key_id, secret_key) = moto.require_signatures();
    let cluster = Cluster::start(moto.environment());
    let kubectl = &cluster.kubectl;
    let _operator = cluster.start_operator(&["--trusted-namespaces="]);

    let guide =
        Guide::read("central-login").with("ACCESS_KEY_ID", &key_id).with("SECRET_ACCESS_KEY", &secret_key);
    cluster.follow(&guide, "ecr.yaml");
    cluster.assert_needs_coffer("registry", "coffer.dev/login-namespace");

    // Each further tenant has a Secret with the login's name, whose key moto would reject.
    let external_secret = guide.first_block("yaml").rsplit("---\n").next().expect("a manifest");
    for namespace in ["blog", "wiki", "outside"] {
        kubectl.ok(&["create", "namespace", namespace]);
        cluster.shell(&format!(
            "kubectl create secret generic aws -n {namespace} --from-literal=id=a --from-literal=secret=b"
        ));
        kubectl.apply(&external_secret.replace("namespace: shop", &format!("namespace: {namespace}")));
    }
    for namespace in ["shop", "blog", "wiki"] {
        let wait = format!("kubectl wait es/registry -n {namespace} --for=condition=Ready --timeout=2m");
        let read =
            format!("kubectl get secret registry -n {namespace} -o jsonpath='{{.data.*}}' | base64 -d");
        assert!(
            cluster.shell(&format!("{wait}; {read}")).contains(r#""password": "123456789012-auth-token""#)
        );
    }
    let denial = until("the denial", || cluster.failure("outside", "registry"));
    assert!(denial.contains("denied by spec.conditions"), "{denial}");
    assert_eq!(kubectl.api().text("/api/v1/namespaces/outside/secrets/registry"), None);

    let is_used = |namespace| {
        cluster.coffer(&["trace", "secret/aws", "-n", namespace]).stdout.contains("ClusterGenerator/ecr")
    };
    assert_eq!(["registry-logins", "blog"].map(is_used), [true, false]);

    // A generator of the tenant's own gets the login neither by the annotation nor by naming its namespace.
    let reference = |key: &str| json!({"name": "aws", "namespace": "registry-logins", "key": key});
    let login =
        json!({"accessKeyIDSecretRef": reference("id"), "secretAccessKeySecretRef": reference("secret")});
    let own = json!({
        "apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "ECRAuthorizationToken",
        "metadata": {"name": "ecr", "namespace": "shop", "annotations": {"coffer.dev/login-namespace": "registry-logins"}},
        "spec": {"region": Moto::REGION, "auth": {"secretRef": login}},
    });
    kubectl.apply(&own.to_string());
    kubectl.apply(
        &external_secret
            .replace("ClusterGenerator", "ECRAuthorizationToken")
            .replace("name: registry", "name: own"),
    );
    let failure = until("the failure", || cluster.failure("shop", "own"));
    assert!(failure.contains(r#"from namespace "shop""#), "{failure}");

    for namespace in ["shop", "blog", "wiki", "outside"] {
        let objects =
            kubectl.ok(&["get", "externalsecrets,generatorstates,events", "-n", namespace, "-o=json"]);
        let values =
            "-o=go-template={{range .items}}{{.metadata}}{{range .data}}{{base64decode .}}{{end}}{{end}}";
        let visible = objects + &kubectl.ok(&["get", "secrets", "-n", namespace, values]);
        assert!(!visible.contains(&key_id) && !visible.contains(&secret_key), "{namespace} has the login");
    }
}
