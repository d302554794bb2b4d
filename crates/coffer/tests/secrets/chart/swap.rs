//! Values files that were written for ESO's chart.

use super::*;

const LEFTOVERS: &str = "namespace=a,prometheus.enabled=true,service.type=NodePort,webhook.nameOverride=a,\
    webhook.serviceMonitor.enabled=true,certController.image.repository=example.com/external-secrets/external-secrets";

fn pod<'a>(objects: &'a [Value], name: &str) -> &'a Value {
    &find(objects, "Deployment", name)["spec"]["template"]["spec"]
}

#[test]
fn keys_that_esos_chart_ignores_change_nothing_and_are_listed() {
    assert!(succeeds(template(&format!("--set={LEFTOVERS}"))) == succeeds(template("")));
    let listed = "certController.image, namespace, prometheus, service.type, webhook.nameOverride, webhook.serviceMonitor";
    let strict = template(&format!("--set={LEFTOVERS},strictValues=true"));
    assert!(strict.code == 1 && strict.stderr.contains(listed), "{}", strict.stderr);
    succeeds(template(&format!("{EVERYTHING} --set=strictValues=true")));
    assert!(succeeds(template("--set=extendedMetricLabels=true")) == succeeds(template("")));
}

#[test]
fn extra_objects_can_use_esos_named_templates_and_any_value() {
    let data = json!({
        "own": "{{ .Values.team.name }}",
        "name": r#"{{ include "external-secrets.fullname" . }}"#,
        "account": r#"{{ include "external-secrets-webhook.serviceAccountName" . }}"#,
        "namespace": r#"{{ include "external-secrets.namespace" . }}"#,
    });
    let object =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes"}, "data": data});
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, json!({"team": {"name": "shop"}, "extraObjects": [object]}).to_string())
        .expect("written");
    let objects = render(&format!("--values={}", file.path().display()));
    let expected =
        json!({"own": "shop", "name": "coffer", "account": "coffer-webhook", "namespace": "coffer"});
    assert_eq!(find(&objects, "ConfigMap", "notes")["data"], expected);
}

#[test]
fn a_component_with_roles_of_its_own_takes_a_lease_only_on_request() {
    const OWN: &str = "rbac.create=false,certController.rbac.create=false";
    let esos = ["external-secrets-controller", "crd-certs-controller"];
    for (values, expected) in [
        ("rbac.create=true".to_owned(), ["coffer-controller", "coffer-cert-controller"]),
        ("rbac.create=false".to_owned(), ["", "coffer-cert-controller"]),
        ("certController.rbac.create=false".to_owned(), ["coffer-controller", ""]),
        (OWN.to_owned(), ["", ""]),
        (format!("{OWN},leaderElect=true"), ["coffer-controller", "coffer-cert-controller"]),
        (format!("{OWN},restarts.enabled=true"), ["coffer-controller", ""]),
        (format!("{OWN},replicaCount=2,extraArgs.enable-leader-election=true"), [esos[0], ""]),
        ("leaderElect=false".to_owned(), ["", ""]),
        ("leaderElect=false,replicaCount=2".to_owned(), ["coffer-controller", "coffer-cert-controller"]),
    ] {
        let objects = render(&format!("--set={values}"));
        let leases = [("coffer", esos[0]), ("coffer-cert-controller", esos[1])].map(|(name, default)| {
            let flags = arguments(find(&objects, "Deployment", name));
            let lease = flags.iter().find_map(|flag| flag.strip_prefix("--leader-election-id="));
            let elects = flags.iter().any(|flag| flag.starts_with("--enable-leader-election"));
            if elects { lease.unwrap_or(default) } else { "" }
        });
        assert_eq!(leases, expected, "{values}");
    }

    let unelected = render("--set=leaderElect=false,rotations.namespaces={shop}");
    assert_eq!(find(&unelected, "Role", "coffer-lease")["rules"][0]["resources"][0], "leases");
    let refusal = template("--set=rbac.create=false,replicaCount=2").stderr;
    assert!(refusal.contains("needs leaderElect"), "{refusal}");
}

#[test]
fn containers_have_esos_names() {
    let objects = render("");
    let names = ["coffer", "coffer-webhook", "coffer-cert-controller"];
    let names = names.map(|name| &pod(&objects, name)["containers"][0]["name"]);
    assert_eq!(names, ["external-secrets", "webhook", "cert-controller"]);
}

#[test]
fn the_bitwarden_server_keeps_its_name_selector_and_certificate() {
    const NAME: &str = "bitwarden-sdk-server";
    assert!(!succeeds(template("")).contains(NAME));
    let objects = render("--set=bitwarden-sdk-server.enabled=true");
    let selector = json!({"app.kubernetes.io/name": NAME, "app.kubernetes.io/instance": "coffer"});
    assert_eq!(find(&objects, "Deployment", NAME)["spec"]["selector"]["matchLabels"], selector);
    let service = &find(&objects, "Service", NAME)["spec"];
    assert_eq!([&service["selector"], &service["ports"][0]["port"]], [&selector, &json!(9998)]);
    assert_eq!(pod(&objects, NAME)["volumes"][0]["secret"]["secretName"], "bitwarden-tls-certs");
}

#[test]
fn one_value_gives_the_operator_1passwords_core() {
    let objects = render("--set=onepasswordSDK.enabled=true");
    let [operator, download] = items(&pod(&objects, "coffer")["containers"]) else {
        panic!("two containers")
    };
    let variable = json!({"name": "COFFER_ONEPASSWORD_CORE", "value": "/var/run/onepassword/core.wasm"});
    assert_eq!(operator["env"], json!([variable]));
    for container in [operator, download] {
        assert_eq!(container["volumeMounts"][0]["mountPath"], "/var/run/onepassword");
        assert_eq!(container["securityContext"]["runAsNonRoot"], true);
    }
    for (pod_setting, expected) in [("runAsNonRoot=true", json!(65532)), ("runAsUser=7", json!(null))] {
        let objects = render(&format!(
            "--set=onepasswordSDK.enabled=true,securityContext.enabled=false,podSecurityContext.{pod_setting}"
        ));
        assert_eq!(pod(&objects, "coffer")["containers"][1]["securityContext"]["runAsUser"], expected);
    }
}

#[test]
fn a_mirror_of_esos_image_does_not_replace_coffers() {
    let refused = template(
        "--set=global.repository=mirror.example/external-secrets,image.repository=example.com/coffer",
    );
    assert!(
        refused.code == 1 && refused.stderr.contains("would replace image.repository"),
        "{}",
        refused.stderr
    );
    let manifests = succeeds(template("--set=webhook.image.repository=mirror.example/external-secrets"));
    assert!(!manifests.contains("mirror.example"));
}
