//! kubectl and Coffer read the same files; they must send the same request or both fail.

use std::process::Command;

use coffer_sim::peers::{program, run};

use super::*;

async fn compare(world: &World, content: &str, files: &[&str], works: bool) {
    world.write("config", content);
    let sources = world.sources(files);
    let mut kubectl = Command::new(program("kubectl"));
    // Without a usable cluster, kubectl would fall back to port 8080.
    kubectl.env("KUBERNETES_MASTER", world.https.url()).env_remove("KUBERNETES_SERVICE_HOST");
    let theirs =
        run(kubectl.envs(&sources.variables).env("HOME", world.path("")).args(["get", "--raw", "/echo"]));
    let ours = async { get(&world.connect(&sources).await?).await }.await;
    assert_eq!((theirs.code == 0, ours.is_ok()), (works, works), "{content}\n{theirs:?}\n{ours:?}");
    match ours {
        Ok(request) => assert_eq!(request.to_string(), theirs.stdout, "{content}"),
        Err(error) => assert!(!error.contains("hunter2"), "{error}"),
    }
}

#[tokio::test]
async fn cluster_fields() {
    let world = World::new();
    for (cluster, works) in [
        ("server: '$URL/', certificate-authority-data: \"$CA\\r\\n\", certificate-authority: ''", true),
        (
            "server: '$URL', insecure-skip-tls-verify: yes, proxy-url: '', certificate-authority-data: ''",
            true,
        ),
        ("server: '$URL', certificate-authority: ./server-ca, tls-server-name: localhost", true),
        (
            "server: '$URL', certificate-authority: server-ca, disable-compression: true, extensions: null, x: 1",
            true,
        ),
        ("server: 'http://$PLAIN'", true),
        ("server: '$PLAIN'", true),
        ("server: 'http://$PLAIN', proxy-url: 'http://ann:hunter2@$PLAIN'", true),
        ("server: '$URL', proxy-url: 'ftp://ann:hunter2@$PLAIN'", false),
        ("server: '$URL', certificate-authority: server-ca, tls-server-name: other", false),
        ("server: '$URL', certificate-authority: ca.crt", false),
        ("server: '$URL', certificate-authority: absent", false),
        ("server: '$URL', certificate-authority-data: hunter2", false),
        ("server: '$URL', insecure-skip-tls-verify: hunter2", false),
        ("server: '$URL'", false),
        ("server: /path", false),
    ] {
        compare(&world, &kubeconfig(cluster, "token: t"), &["config"], works).await;
    }
}

#[tokio::test]
async fn user_fields() {
    let world = World::new();
    for (user, works) in [
        ("tokenFile: token", true),
        ("token: inline, tokenFile: token", true),
        ("token: inline, tokenFile: absent", true),
        ("token: '', username: ann, password: 'p:ä'", true),
        ("username: ann", true),
        ("token: t, as: ann, as-uid: '7', as-groups: [a, b], as-user-extra: {a.io/b: [c, d]}", true),
        ("client-certificate: admin.crt, client-key: admin.key, token: t", true),
        ("exec: {$EXEC, args: [a], env: [{name: EXTRA, value: b}]}", true),
        ("exec: {$EXEC, args: null, env: null, interactiveMode: IfAvailable}", true),
        ("token: inline, exec: {$EXEC}", true),
        ("client-certificate: admin.crt, client-key: admin.key, exec: {$EXEC}", true),
        (
            "auth-provider: {name: oidc, config: {client-id: c, idp-issuer-url: '$URL', id-token: e30.eyJleHAiOjk5OTk5OTk5OTl9.c2ln}}",
            true,
        ),
        ("auth-provider: {name: gcp, config: {access-token: hunter2}}", false),
        ("exec: {$EXEC, interactiveMode: Always}", false),
        ("exec: {$EXEC-absent, args: [hunter2]}", false),
        ("exec: {$EXEC, args: ['\"hunter2']}", false),
        ("exec: {$EXEC, env: [{name: EXPIRES, value: '\"hunter2\"'}]}", false),
        (
            "exec: {command: ./plugin, apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never}",
            false,
        ),
        ("exec: {}", false),
        ("token: \"hunter2\\nx\"", false),
        ("token: [hunter2]", false),
        ("token: hunter2, username: ann", false),
        ("token: t, as-groups: [a]", false),
        ("token: t, as: \"a\\nb\"", false),
        ("tokenFile: absent", false),
        ("client-certificate: admin.crt", false),
        ("client-certificate: admin.crt, client-key: hunter2", false),
    ] {
        compare(&world, &kubeconfig(CLUSTER, user), &["config"], works).await;
    }
}

#[tokio::test]
async fn file_forms_and_merging() {
    let world = World::new();
    let plain = kubeconfig(CLUSTER, "token: first");
    world.write("second", &kubeconfig(CLUSTER, "token: second, as: ann"));
    for (content, works) in [
        (plain.as_str(), true),
        (&format!("\u{feff}---\n{plain}---\nignored: 1\n").replace('\n', "\r\n"), true),
        ("", true),
        ("apiVersion: v1\nkind: Config\nclusters: null\ncurrent-context: ''\npreferences: {}", true),
        ("{\n\t\"users\": [{\"name\": \"u\", \"user\": {\"token\": \"json\"}}]}", true),
        ("x: &x {token: merged}\nusers: [{name: u, user: {<<: *x}}]", true),
        ("users: [{name: u, user: {token: a}}, {name: u, user: {token: b}}]", false),
        ("current-context: absent", false),
        ("kind: Secret", false),
        ("users: {hunter2", false),
        ("hunter2", false),
    ] {
        compare(&world, content, &["absent", "config", "second"], works).await;
    }
}

#[tokio::test]
async fn a_plugin_receives_the_same_cluster_information() {
    let world = World::new();
    let cluster =
        format!("{CLUSTER}, extensions: [{{name: client.authentication.k8s.io/exec, extension: {{a: b}}}}]");
    compare(&world, &kubeconfig(&cluster, "exec: {$EXEC, provideClusterInfo: true}"), &["config"], true)
        .await;
    let runs = std::fs::read_to_string(world.path("runs")).unwrap();
    let runs: Vec<Json> = runs.split_whitespace().map(|line| line.parse().unwrap()).collect();
    assert_eq!(runs[0], runs[1]);
}

#[tokio::test]
async fn a_pod_uses_its_service_account_only_without_a_kubeconfig() {
    let world = World::new();
    world.write("ca.crt", world.https.ca_pem());
    world.write("namespace", "team\n");
    let mut sources = world.sources(&["config"]);
    for (name, value) in [("HOST", "127.0.0.1"), ("PORT", world.https.url().rsplit(':').next().unwrap())] {
        sources.variables.insert(format!("KUBERNETES_SERVICE_{name}"), value.to_owned());
    }
    let api = world.connect(&sources).await.unwrap();
    assert_eq!(api.client().default_namespace(), "team");
    assert_eq!(get(&api).await.unwrap()["token"], "from-file");
    for broken in ["{", "current-context: absent", "clusters: [{name: k}]"] {
        world.write("config", broken);
        assert!(sources.load().is_err(), "{broken}");
    }
}
