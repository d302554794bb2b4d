use super::*;

/// The error for a Redis server whose workload has got this `edit`, or "".
fn refusal(edit: fn(&mut Json)) -> String {
    let mut container = env(&[("REDIS_PASSWORD", "key:password")]);
    container["image"] = "redis:8".into();
    container["ports"] = json!([{"containerPort": 6379}]);
    let mut server = workload("StatefulSet", "cache", container);
    edit(&mut server["spec"]);
    let application = application(&[("password", PASSWORD)], &[server]);
    Proposal::new(&application, &flags("--host cache")).err().map(|it| it.message).unwrap_or_default()
}

fn container(spec: &mut Json) -> &mut Json {
    &mut spec["template"]["spec"]["containers"][0]
}

fn probe(spec: &mut Json, command: &[&str]) {
    container(spec)["livenessProbe"] = json!({"exec": {"command": command}});
}

/// Gives the server its password in a file, as Bitnami's chart does.
fn with_file(spec: &mut Json) {
    spec["template"]["spec"]["volumes"] = json!([{"name": "secrets", "secret": {"secretName": "db"}}]);
    container(spec)["volumeMounts"] = json!([{"name": "secrets", "mountPath": "/secrets"}]);
    container(spec)["env"] = json!([{"name": "REDIS_PASSWORD_FILE", "value": "/secrets/password"}]);
    probe(spec, &["sh", "-c", "/health/ping.sh"]);
}

fn reader(name: &str) -> Json {
    let mut container = env(&[("REDIS_PASSWORD", "key:password")]);
    container["name"] = name.into();
    container
}

#[test]
fn only_one_server_that_needs_no_restart_gets_a_second_password() {
    type Edit = fn(&mut Json);
    let cases: [(Edit, &str); 11] = [
        (|_| {}, ""),
        (with_file, ""),
        (|it| probe(it, &["redis-cli", "ping"]), ""),
        (|it| container(it)["livenessProbe"] = json!({"tcpSocket": {"port": 6379}}), ""),
        (|it| probe(it, &["sh", "-c", "redis-cli -a $REDIS_PASSWORD ping"]), "a probe of"),
        (
            |it| {
                with_file(it);
                container(it)["volumeMounts"][0]["subPath"] = "password".into();
            },
            "a probe of",
        ),
        (|it| it["replicas"] = 3.into(), "one of several"),
        (|it| container(it)["args"] = json!(["--cluster-enabled", "yes"]), "one of several"),
        (|it| container(it)["args"] = json!(["--aclfile", "/users.acl"]), "users of its own"),
        (|it| it["template"]["spec"]["initContainers"] = json!([reader("acl")]), "the init container acl"),
        (
            |it| it["template"]["spec"]["containers"].as_array_mut().unwrap().push(reader("metrics")),
            "container metrics",
        ),
    ];
    for (index, (edit, expected)) in cases.into_iter().enumerate() {
        let found = refusal(edit);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{index}: {found}");
    }
}
