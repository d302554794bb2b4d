use coffer_model::annotations::login::IGNORED_SECRETS;
use serde_json::json;

use super::*;
use crate::render::test_engine;

fn external_secret(template: Json, rewrite: Json) -> Json {
    let generator = json!({"kind": "DatabaseLogin", "name": "db"});
    let entry = json!({"sourceRef": {"generatorRef": generator}, "rewrite": rewrite});
    json!({"metadata": {"name": "db"}, "spec": {"dataFrom": [entry], "target": {"template": template}}})
}

fn keys(manifest: &Json) -> Option<LoginKeys> {
    let outputs = Outputs::of_generator("DatabaseLogin", &json!({"role": "shop"})).unwrap();
    LoginKeys::of(&ExternalSecret::parse(manifest).unwrap(), 0, outputs, &test_engine())
}

fn plain_keys() -> LoginKeys {
    keys(&external_secret(Json::Null, json!([]))).unwrap()
}

fn variable(name: &str, key: &str) -> Json {
    json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "db", "key": key}}})
}

fn deployment(mut container: Json, volume: Json) -> Json {
    container["name"] = "app".into();
    let volumes = Vec::from_iter(Some(volume).filter(|it| !it.is_null()));
    let pod = json!({"containers": [container], "initContainers": null, "volumes": volumes});
    json!({"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": {"spec": pod}}})
}

fn would_fail(keys: &LoginKeys, workload: &Json) -> bool {
    keys.password_only(&Consumer::of(workload).unwrap()).is_some()
}

#[test]
fn only_a_role_and_an_access_key_change_their_name() {
    assert!(Outputs::of_generator("DatabaseLogin", &json!({"user": "shop"})).is_none());
    assert!(Outputs::of_generator("Password", &json!({})).is_none());
    assert!(Outputs::of_generator("AccessKey", &json!({"user": "shop"})).is_some());
}

#[test]
fn the_keys_follow_rewrites_and_the_template() {
    let prefix = json!([{"regexp": {"source": "^(.*)$", "target": "db_$1"}}]);
    let data = json!({"USER": "{{ index . \"username\" }}", "PASS": "{{ .password | quote }}",
        "URL": "x://{{.username}}:{{.password}}@db", "OTHER": "db.password {{ .password_of_mail }}"});
    let merged = json!({"mergePolicy": "Merge", "data": {"username": "fixed", "PASS": "{{ .password }}"}});

    for (template, rewrite, with_name, with_password) in [
        (Json::Null, json!([]), "uri username", "password uri"),
        (Json::Null, prefix, "db_uri db_username", "db_password db_uri"),
        (json!({"data": data}), json!([]), "URL USER", "PASS URL"),
        (merged, json!([]), "uri", "PASS password uri"),
    ] {
        let keys = keys(&external_secret(template, rewrite)).unwrap();
        assert_eq!(Vec::from_iter(keys.with_name).join(" "), with_name);
        assert_eq!(Vec::from_iter(keys.with_password).join(" "), with_password);
    }
    assert!(keys(&external_secret(json!({"templateFrom": [{"literal": "a: b"}]}), json!([]))).is_none());
}

#[test]
fn variables_show_whether_the_name_is_read() {
    let password = variable("PASSWORD", "password");
    let fixed_name = json!({"name": "USER", "value": "shop"});
    let whole = json!([{"secretRef": {"name": "db"}}]);
    let overridden = json!([{"name": "username", "value": "shop"}, {"name": "uri", "value": ""}]);

    for (container, expected) in [
        (json!({"env": [fixed_name, password]}), true),
        (json!({"env": [variable("USER", "username"), password]}), false),
        (json!({"env": [fixed_name, password, variable("USER", "username")]}), false),
        (json!({"env": [variable("USER", "username"), password, fixed_name]}), true),
        (json!({"env": [variable("URL", "uri")]}), false),
        (json!({"env": [variable("HOST", "host")]}), false),
        (json!({"env": null, "envFrom": whole}), false),
        (json!({"env": overridden, "envFrom": whole}), true),
    ] {
        assert_eq!(
            would_fail(&plain_keys(), &deployment(container.clone(), Json::Null)),
            expected,
            "{container}"
        );
    }
}

#[test]
fn files_show_whether_the_name_is_read() {
    let mount = json!([{"name": "files", "mountPath": "/secrets"}]);
    let sub_path = json!([{"name": "files", "mountPath": "/password", "subPath": "password"}]);
    let file = |key: &str| json!({"name": format!("{key}_FILE"), "value": format!("/secrets/{key}")});
    let whole = json!({"name": "files", "secret": {"secretName": "db"}});
    let items = json!([{"key": "password", "path": "db-password"}]);
    let projected =
        json!({"name": "files", "projected": {"sources": [{"secret": {"name": "db", "items": items}}]}});

    for (container, volume, expected) in [
        (json!({"volumeMounts": mount}), &whole, false),
        (json!({"volumeMounts": mount}), &projected, true),
        (json!({}), &projected, false),
        (json!({"volumeMounts": mount, "env": [variable("USER", "username")]}), &projected, false),
        (json!({"volumeMounts": sub_path}), &whole, true),
        (json!({"volumeMounts": mount, "env": [file("password")]}), &whole, true),
        (json!({"volumeMounts": mount, "env": [file("password"), file("username")]}), &whole, false),
    ] {
        let workload = deployment(container.clone(), volume.clone());
        assert_eq!(would_fail(&plain_keys(), &workload), expected, "{container} {volume}");
    }
}

#[test]
fn a_key_that_is_added_counts_only_where_it_is_named() {
    let keys = plain_keys().in_existing_secret(|key| key == "password");
    let whole = json!({"envFrom": [{"secretRef": {"name": "db"}}]});
    let named = json!({"env": [variable("USER", "username"), variable("PASSWORD", "password")]});

    assert!(would_fail(&keys, &deployment(whole, Json::Null)));
    assert!(!would_fail(&keys, &deployment(named, Json::Null)));
}

#[test]
fn an_init_container_of_a_cron_job_is_named_with_its_remedy() {
    let password = variable("PASSWORD", "password");
    let pod = json!({
        "containers": [{"name": "dump", "env": [password, variable("USER", "username")]}],
        "initContainers": [{"name": "wait", "env": [password]}],
    });
    let job = json!({"spec": {"template": {"spec": pod}}});
    let cron_job = json!({"kind": "CronJob", "metadata": {"name": "backup"}, "spec": {"jobTemplate": job}});

    let finding = plain_keys().password_only(&Consumer::of(&cron_job).unwrap()).unwrap();
    assert_eq!((&*finding.consumer, &*finding.container), ("CronJob/backup", "wait"));
    assert!(finding.remedy().contains("from the key username of Secret db"), "{}", finding.remedy());
}

#[test]
fn either_annotation_passes_only_what_it_names() {
    let workload = deployment(json!({"env": [variable("PASSWORD", "password")]}), Json::Null);

    for (list, expected) in [("Job/x, deployment/web", false), ("Deployment/other", true)] {
        let mut manifest = external_secret(Json::Null, json!([]));
        manifest["metadata"]["annotations"][PASSWORD_ONLY_CONSUMERS] = list.into();
        assert_eq!(would_fail(&keys(&manifest).unwrap(), &workload), expected, "{list}");
    }
    for (list, expected) in [("tls, db", false), ("db2", true)] {
        let mut workload = workload.clone();
        workload["metadata"]["annotations"][IGNORED_SECRETS] = list.into();
        assert_eq!(would_fail(&plain_keys(), &workload), expected, "{list}");
    }
}

#[test]
fn only_a_deployment_that_stops_its_one_pod_first_is_interrupted() {
    for (replicas, strategy, expected) in [
        (1, json!({"rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}), false),
        (1, json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "25%"}}), true),
        (1, json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}}), true),
        (1, json!({"type": "Recreate"}), true),
        (2, json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}), false),
    ] {
        let mut workload = deployment(json!({}), Json::Null);
        workload["spec"]["replicas"] = replicas.into();
        workload["spec"]["strategy"] = strategy.clone();
        assert_eq!(Consumer::of(&workload).unwrap().stops_before_restart(), expected, "{strategy}");
    }
}
