//! The objects that refer to a Secret, and its copies in annotations, Helm releases and etcd.

use coffer_sim::peers::program;

use super::*;

pub(super) fn every_kind_of_reference_is_found(ns: &Namespace<'_>) {
    ns.secret("db");
    ns.kubectl("label secret db push=always");
    ns.send(include_str!("references.yaml"));
    let listeners = json!([{"tls": {"certificateRefs": [{"name": "db", "namespace": ns.name}]}}]);
    let gateway = json!({"apiVersion": "gateway.networking.k8s.io/v1beta1", "kind": "Gateway",
        "metadata": {"name": "edge", "namespace": "default"}, "spec": {"listeners": listeners}});
    until("the Gateway CRD", || {
        (ns.server.kubectl().run_with_input(&["create", "-f-"], &gateway.to_string()).code == 0).then_some(())
    });

    assert_eq!(
        rows(&ns.json("trace db", 0)["references"], &["object"]).join(" "),
        "ClusterSecretStore/vault CronJob/nightly Deployment/idle Gateway/edge Ingress/web PersistentVolume/disk \
         PushSecret/by-label PushSecret/by-name ServiceAccount/puller StorageClass/fast"
    );

    ns.kubectl(&format!(
        "create secret generic tls --from-file=tls.crt={}",
        ns.server.pki().path("ca.crt").display()
    ));
    let expected = [
        r#"absent ["Ingress/web is missing the Secret"]"#,
        r#"db ["not checked: the value in ClusterSecretStore/vault and default:Gateway/edge and Ingress/web and 2 more"]"#,
        r#"tls ["no reference found"]"#,
    ];
    assert_eq!(
        rows(&ns.json("trace --all --expires-within 1s", 1)["secrets"], &["name", "findings"]),
        expected
    );

    for (name, year) in [("expired", 2020), ("expiring", 2200)] {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        let pem =
            parameters.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("a certificate").pem();
        ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"tls.crt": pem}}));
    }
    ns.expect("trace expired", 1, &["valid until 2020-01-01T00:00:00Z", "the certificate expired"]);

    ns.expect(
        "trace --all --expires-within 2000000h",
        1,
        &["the certificate expired", "the certificate expires in"],
    );
    ns.restricted("serviceaccounts").expect(
        "trace db",
        4,
        &["ServiceAccount/puller", "the consumers are unknown"],
    );
}

pub(super) fn a_job_that_waits_keeps_the_template_that_its_cron_job_had(ns: &Namespace<'_>) {
    ns.secret("db");
    let mut spec = variable(&["db"], "a");
    spec["restartPolicy"] = "Never".into();
    ns.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"suspend": true, "template": {"spec": spec}},
        "metadata": {"name": "queued", "ownerReferences": owned_by("batch/v1", "CronJob", "nightly")}}));
    assert_eq!(rows(&ns.json("trace db", 0)["references"], &["object"]), ["Job/queued"]);
    ns.kubectl("delete secret db");
    ns.expect("trace --all", 1, &["Job/queued is missing the Secret"]);
}

pub(super) fn an_ingress_in_another_namespace_is_found(ns: &Namespace<'_>) {
    ns.secret("db");
    let annotations = json!({"nginx.ingress.kubernetes.io/auth-tls-secret": format!("{}/db", ns.name)});
    Namespace { name: "default", ..ns.clone() }.apply(&json!({"apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress", "metadata": {"name": "far", "annotations": annotations},
        "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}));
    assert_eq!(
        rows(&ns.json("trace db", 0)["references"], &["object", "namespace"]),
        ["Ingress/far default"]
    );
}

pub(super) fn old_copies_and_the_stored_copy_are_reported(ns: &Namespace<'_>) {
    let manifest = |name: &str, value: &str| {
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, namespace: copies}}\nstringData:\n  a: {value}\n"
        )
    };
    ns.server.kubectl().apply(&manifest("applied", OLD));
    ns.rotate("applied");
    ns.expect("trace applied", 0, &["the last-applied annotation has an old value of key a"]);

    let chart = tempfile::tempdir().expect("a directory");
    let home = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(chart.path().join("templates")).expect("created");
    std::fs::write(chart.path().join("Chart.yaml"), "{apiVersion: v2, name: app, version: 1.0.0}")
        .expect("written");

    for value in [OLD, NEW] {
        std::fs::write(chart.path().join("templates/secret.yaml"), manifest("db", value)).expect("written");
        let mut helm = std::process::Command::new(program("helm"));
        helm.env_clear().env("HOME", home.path()).env("KUBECONFIG", &ns.kubeconfig);
        let output = run(helm
            .args(["upgrade", "--install", "--disable-openapi-validation", "-n", ns.name, "app"])
            .arg(chart.path()));
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    let expected = ["Secret/sh.helm.release.v1.app.v1 stale", "Secret/sh.helm.release.v1.app.v2 current"];
    assert_eq!(rows(&ns.json("trace db", 0)["copies"], &["object", "verdict"]), expected);
    ns.expect(&format!("trace db --etcd-servers {}", ns.etcd.url()), 1, &["the stored copy is plaintext"]);

    let snapshot = home.path().join("snapshot").display().to_string();
    ns.etcd.ctl(&["snapshot", "save", &snapshot]);
    ns.kubectl("label secret db newer=yes");
    ns.secret("new");
    let parts = ["? the specified store has revision", "? the specified store does not have the Secret"];
    ns.expect(&format!("trace db new --snapshot {snapshot}"), 4, &parts);
    ns.expect(&format!("trace applied --snapshot {snapshot}"), 1, &["the stored copy is plaintext"]);
}

pub(super) fn the_versions_of_csi_mounts_are_compared(ns: &Namespace<'_>) {
    const GROUP: &str = "secrets-store.csi.x-k8s.io";
    const PLURAL: &str = "secretproviderclasspodstatuses";
    let mut spec = mount();
    spec["volumes"] = json!([{"name": "v",
        "csi": {"driver": "secrets-store.csi.k8s.io", "volumeAttributes": {"secretProviderClass": "vault"}}}]);
    ns.deployment("web", json!({}), &spec);
    let text =
        ns.expect("trace deployment/web --skip-source", 4, &["SecretProviderClass/vault: no pod reports"]);
    assert!(!text.contains("No Secret is used"), "{text}");

    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    ns.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{PLURAL}.{GROUP}")},
        "spec": {"group": GROUP, "scope": "Namespaced",
            "names": {"kind": "SecretProviderClassPodStatus", "plural": PLURAL},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}));
    // Some providers use a digest as the version. So the versions here are marked values, which must not be printed.
    let mounted = |pod: &str, class: &str, version: &str| {
        let object = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "SecretProviderClassPodStatus",
            "metadata": {"name": pod}, "status": {"podName": pod, "secretProviderClassName": class,
                "mounted": true, "objects": [{"id": "db", "version": version}]}});
        let arguments = ["apply", "--server-side", "--validate=false", "-f-", "-n", ns.name];
        until("the CRD", || {
            (ns.server.kubectl().run_with_input(&arguments, &object.to_string()).code == 0).then_some(())
        });
    };

    for (pod, class, version) in [("a", "vault", OLD), ("b", "vault", NEW), ("c", "other", OLD)] {
        mounted(pod, class, version);
    }
    ns.expect(
        "trace deployment/web",
        1,
        &["✗ SecretProviderClass/vault: 2 pods have different versions of db"],
    );

    mounted("a", "vault", NEW);
    ns.pod(json!({"name": "done"}), &spec);
    ns.status("pod/done", json!({"phase": "Succeeded"}));
    mounted("done", "vault", OLD);
    assert_eq!(
        rows(&ns.json("trace pod/web", 4)["csiMounts"], &["object", "verdict"]),
        ["SecretProviderClass/vault unknown"]
    );
    let text = ns.expect("trace deployment/web --skip-source", 0, &["the versions are equal in 2 pods"]);
    assert!(text.trim_end().ends_with("Not checked: the stores and pods of CSI mounts."), "{text}");

    ns.kubectl("create role pod --verb=get --resource=pods");
    ns.kubectl(&format!("create rolebinding pod --role=pod --user={}", ns.name));
    ns.restricted("pods").expect("trace pod/web --skip-source", 4, &["is forbidden"]);
}
