//! A switch from an ESO whose CRDs have fields that Coffer's lack.

use std::process::Command;

use coffer_operator::crd;
use coffer_sim::pages;
use coffer_sim::peers::{
    ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Process, program, run, until,
};
use serde_json::{Value, json};

use super::{CHART, documents, find, succeeds, template};
use crate::quiet;

const SPEC: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
const OBJECTS: &str = "apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: good}
spec: {provider: {fake: {laterOption: store, data: [{key: k, value: v}]}}}
---
apiVersion: generators.external-secrets.io/v1alpha1
kind: Password
metadata: {name: strong}
spec: {length: 8, noUpper: false, allowRepeat: true, laterOption: generator}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: later}
spec:
  laterOption: important
  secretStoreRef: {name: good}
  data: [{secretKey: k, remoteRef: {key: k}}]
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: generated}
spec: {dataFrom: [{sourceRef: {generatorRef: {kind: Password, name: strong}}}]}
---
apiVersion: external-secrets.io/v1
kind: ClusterExternalSecret
metadata: {name: child}
spec:
  namespaces: [default]
  externalSecretSpec: {laterOption: '', secretStoreRef: {name: good}, data: [{secretKey: k, remoteRef: {key: k}}]}";
const PLAN: &str = "\
NAMESPACE   OBJECT                        UNSUPPORTED FIELD
            ClusterExternalSecret/child   spec.externalSecretSpec.laterOption
default     ExternalSecret/later          spec.laterOption
default     Password/strong               spec.laterOption
default     SecretStore/good              spec.provider.fake.laterOption
";

/// Starts a server with CRDs as a newer ESO might have them, and with `OBJECTS`. They are Coffer's CRDs with
/// `laterOption` in four places, and without ExternalSecret's `syncWindows`.
fn newer_cluster(etcd: &Etcd) -> KubeApiserver {
    let server = KubeApiserver::start(etcd, &ApiserverOptions::default());
    let mut crds = crd::all();
    for crd in &mut crds {
        let below = match crd["spec"]["names"]["kind"].as_str() {
            Some("ExternalSecret" | "Password") => "",
            Some("SecretStore") => "/provider/properties/fake/properties",
            Some("ClusterExternalSecret") => "/externalSecretSpec/properties",
            _ => continue,
        };
        let fields = crd.pointer_mut(&format!("{SPEC}{below}")).and_then(Value::as_object_mut).expect(below);
        fields.insert("laterOption".to_owned(), json!({"type": "string"}));
        fields.remove("syncWindows");

        if let Some(data) = fields.get_mut("data").filter(|_| below.is_empty()) {
            data["items"]["properties"]["remoteRef"]["properties"]["decodingStrategy"]["default"] =
                json!("None");
        }
        if crd["spec"]["names"]["kind"] == "Password" {
            let mut later = crd["spec"]["versions"][0].clone();
            later["name"] = json!("v1");
            later["storage"] = json!(false);
            crd["spec"]["versions"].as_array_mut().expect("versions").push(later);
        }
    }

    let kubectl = server.kubectl();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": crds});
    succeeds(kubectl.run_with_input(&["create", "--validate=false", "-f-"], &list.to_string()));
    until("the CRDs", || (kubectl.run_with_input(&["apply", "-f-"], OBJECTS).code == 0).then_some(()));
    server
}

/// Waits until the API server uses the new schema, and then writes and reads the newer field.
fn assert_both_fields_work(kubectl: &Kubectl) {
    let windows = json!({"spec": {"syncWindows": {"kind": "deny", "windows": [{"schedule": "0 0 29 2 *", "duration": "1s"}]}}});
    until("the new schema", || {
        let patched =
            kubectl.run(&["patch", "es/later", "--type=merge", "-ojson", "-p", &windows.to_string()]);
        patched.stdout.contains("0 0 29 2 *").then_some(())
    });
    let path = "-o=jsonpath={.items[*].spec..laterOption}";
    assert_eq!(
        kubectl.ok(&["get", "es/later", "ss/good", "password/strong", path]),
        "important store generator"
    );
}

fn assert_keeps_versions_and_defaults(kubectl: &Kubectl) {
    let default = "-ojsonpath={.spec.versions[0]..remoteRef.properties.decodingStrategy.default}";
    assert_eq!(kubectl.ok(&["get", "crd/externalsecrets.external-secrets.io", default]), "None");
    let names = "-ojsonpath={.spec.versions[?(@.served==true)].name}";
    assert_eq!(kubectl.ok(&["get", "crd/passwords.generators.external-secrets.io", names]), "v1alpha1 v1");
}

/// Runs the kubectl command that an error message of the chart recommends.
fn follow_remedy(kubectl: &Kubectl, refusal: &str) {
    let remedy = refusal.split_once("run: kubectl ").expect(refusal).1;
    kubectl.ok(&Vec::from_iter(remedy.lines().next().expect("a line").split(' ')));
}

#[test]
fn the_chart_keeps_the_fields_of_newer_crds() {
    let etcd = Etcd::start();
    let home = tempfile::tempdir().expect("a directory");
    let server = newer_cluster(&etcd);
    let install = |flags: &[&str]| {
        let mut helm = Command::new(program("helm"));
        helm.args(["install", "coffer", CHART, "--set=webhook.create=false"]).args(flags);
        run(helm.env("KUBECONFIG", server.kubeconfig()).env("HOME", home.path()).current_dir(pages::path("")))
    };
    // Unlike a sync of Argo CD, Helm's first install deletes nothing.
    succeeds(install(&["--set=installCRDs=false", "--namespace=absent", "--dry-run=server"]));
    follow_remedy(&server.kubectl(), &install(&["--take-ownership"]).stderr);
    succeeds(install(&["--take-ownership"]));
    assert_both_fields_work(&server.kubectl());
    assert_keeps_versions_and_defaults(&server.kubectl());
}

/// Renders the CRDs for a cluster whose kinds the chart knows, but whose CRDs it cannot read.
const UNREADABLE: &str = "--set=installCRDs=true --show-only=templates/crds.yaml \
    --api-versions=external-secrets.io/v1/ExternalSecret,external-secrets.io/v1/SecretStore,\
    generators.external-secrets.io/v1alpha1/Password,generators.external-secrets.io/v1/Password";

#[test]
fn a_crd_that_the_chart_cannot_read_keeps_any_field() {
    let manifests = succeeds(template(UNREADABLE));
    let mut expected = crd::all().swap_remove(0);
    let name = expected["metadata"]["name"].as_str().expect("a name").to_owned();
    let rendered =
        |manifests: &str| find(&documents(manifests), "CustomResourceDefinition", &name)["spec"].clone();
    let strict = succeeds(template(&format!("{UNREADABLE} --set=crds.keepInstalledFields=false")));
    assert!(rendered(&strict) == expected["spec"]);

    let old = succeeds(template(&format!(
        "{UNREADABLE} --api-versions=external-secrets.io/v1beta1/ExternalSecret"
    )));
    assert!(rendered(&old)["versions"][0].to_string().contains(r#""decodingStrategy":{"default":"None""#));

    let open = json!({"openAPIV3Schema": {"x-kubernetes-preserve-unknown-fields": true}});
    crd::widen(&mut expected, &json!({"spec": {"versions": [{"served": true, "schema": open}]}}));
    assert!(rendered(&manifests) == expected["spec"], "the chart and --install-crds differ");
}

#[test]
fn a_crd_that_serves_only_other_versions_keeps_any_field() {
    for version in ["v1beta1", "v2"] {
        let crds = super::render(&format!(
            "--set=installCRDs=true --api-versions=external-secrets.io/{version}/ExternalSecret"
        ));
        let crd = find(&crds, "CustomResourceDefinition", "externalsecrets.external-secrets.io");
        let served = super::items(&crd["spec"]["versions"]).iter().filter(|it| it["served"] == true);
        let open = "/schema/openAPIV3Schema/properties/spec/x-kubernetes-preserve-unknown-fields";
        let served = Vec::from_iter(served.map(|it| json!([it["name"], it.pointer(open)])));
        assert_eq!(served, [json!(["v1", true]), json!([version, true])]);
    }
}

/// Argo CD runs `helm template` with the cluster's kinds, and prunes what the result lacks.
#[test]
fn a_chart_that_cannot_read_a_served_crd_does_not_leave_it_out() {
    const SERVED: &str =
        "--api-versions=external-secrets.io/v1/ExternalSecret,external-secrets.io/v9/PushSecret";
    for (values, lost) in [
        ("installCRDs=false", "externalsecrets.external-secrets.io pushsecrets.external-secrets.io"),
        ("installCRDs=true,crds.createPushSecret=false", "pushsecrets.external-secrets.io"),
        (
            "createOperator=false,installCRDs=true,crds.createPushSecret=false",
            "pushsecrets.external-secrets.io",
        ),
    ] {
        let refusal = template(&format!("{SERVED} --set={values}")).stderr;
        let remedy = format!("crd {lost} argocd.argoproj.io/sync-options=Prune=false");
        assert!(refusal.contains(&remedy), "{values}: {refusal}");
        succeeds(template(&format!("{SERVED} --set={values},crds.checkOnUpgrade=false")));
    }

    succeeds(template(&format!("{SERVED} --set=installCRDs=true,crds.createClusterGenerator=false")));
    let newer = template("--api-versions=generators.external-secrets.io/v1alpha1/Later").stderr;
    assert!(newer.contains("lacks the CRDs of Later"), "{newer}");
    // A release with only a monitor or a restarter runs alongside ESO, and replaces nothing.
    succeeds(template(&format!(
        "{SERVED},generators.external-secrets.io/v1alpha1/Later --set=installCRDs=false,createOperator=false"
    )));
}

#[test]
fn newer_fields_are_planned_as_unsupported_and_kept_with_a_warning() {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let server = newer_cluster(&etcd);
    let kubectl = server.kubectl();
    let plan = run(quiet().env("KUBECONFIG", server.kubeconfig()).args(["operator", "plan"]));
    assert_eq!(plan.code, 1, "{plan:?}");
    for expected in [
        PLAN,
        "2 unsupported.",
        "k; unknown field spec.laterOption, spec.provider.fake.laterOption of SecretStore/good; otherwise would change",
        "unknown field spec.laterOption of Password/strong",
    ] {
        assert!(plan.stdout.contains(expected), "{expected}\n{}", plan.stdout);
    }

    let mut command = quiet();
    command.env("KUBECONFIG", server.kubeconfig());
    command.args(["operator", "--install-crds", "--metrics-addr=0", "--live-addr=0"]);
    let mut operator = Process::start("operator", &mut command, directory.path());
    operator.wait_until(|| {
        ["later", "generated", "child"]
            .iter()
            .all(|it| kubectl.api().text(&format!("/api/v1/namespaces/default/secrets/{it}")).is_some())
    });
    assert_both_fields_work(&kubectl);
    assert_keeps_versions_and_defaults(&kubectl);
    assert!(kubectl.ok(&["get", "es/child", "-o=jsonpath={.spec}"]).contains(r#""laterOption":"""#));

    let warnings = || {
        let shown =
            "-o=jsonpath={range .items[*]}{.involvedObject.kind}/{.involvedObject.name} {.count}{'\\n'}{end}";
        let events = kubectl.ok(&["get", "events", "--field-selector=reason=UnknownField", shown]);
        let mut lines = Vec::from_iter(events.lines().map(str::to_owned));
        lines.sort();
        lines
    };
    operator.wait_until(|| warnings().len() == 5);
    let objects = [
        "ClusterExternalSecret/child",
        "ExternalSecret/child",
        "ExternalSecret/later",
        "Password/strong",
        "SecretStore/good",
    ];
    assert_eq!(warnings(), objects.map(|object| format!("{object} 1")));
}

#[test]
fn the_plan_fails_for_objects_that_it_cannot_list_or_that_are_of_a_newer_kind() {
    const LATERS: &str = "laters.generators.external-secrets.io";
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    let mut crds = crd::all();
    let password = crds.iter().find(|it| it["spec"]["names"]["kind"] == "Password").expect("a CRD");
    let later = password.to_string().replace("Password", "Later").replace("password", "later");
    crds.push(later.parse().expect("JSON"));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": crds});
    succeeds(kubectl.run_with_input(&["create", "--validate=false", "-f-"], &list.to_string()));
    until("the CRDs", || {
        (kubectl.run(&["get", &format!("es,ss,pushsecrets,{LATERS}")]).code == 0).then_some(())
    });

    let expect = |flags: &str, code: i32, text: &str| {
        let mut command = quiet();
        command
            .env("KUBECONFIG", server.kubeconfig())
            .args(["operator", "plan"])
            .args(flags.split_whitespace());
        until(&format!("{code} and {text:?} for {flags:?}"), || {
            Some(run(&mut command)).filter(|plan| plan.code == code && plan.stdout.contains(text))
        });
    };
    expect("", 0, "No ExternalSecrets found.");

    for (user, others, code, text) in [
        ("all", format!("pushsecrets,{LATERS}"), 0, ""),
        ("no-pushes", LATERS.to_owned(), 1, "PushSecrets are unknown: cannot list pushsecrets"),
        ("no-laters", "pushsecrets".to_owned(), 1, "Coffer lacks are unknown: cannot list laters"),
    ] {
        let resources = format!("--resource=secrets,externalsecrets,secretstores,{others}");
        kubectl.ok(&["create", "role", user, "--verb=list", &resources]);
        kubectl.ok(&["create", "rolebinding", user, "--role", user, "--user", user]);
        expect(&format!("--namespace=default --as={user}"), code, text);
    }

    kubectl.apply(
        "apiVersion: generators.external-secrets.io/v1alpha1\nkind: Later\nmetadata: {name: l}
spec: {length: 8, noUpper: false, allowRepeat: true}",
    );
    expect("", 1, &format!("would ignore the objects of these kinds: {LATERS}\n"));
    expect("--namespace=default -ojson", 1, "\"unsupportedKinds\"");
    expect("--namespace=kube-system", 0, "");
}

#[test]
fn an_operator_that_may_only_update_esos_crds_starts_with_a_warning() {
    let coffer = Coffer::up(quiet, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let kubectl = coffer.kubectl();

    let names = Vec::from_iter(
        crd::each(false).map(|crd| crd["metadata"]["name"].as_str().expect("a name").to_owned()),
    );
    let names = names.iter().filter(|name| name.ends_with("external-secrets.io"));
    let names = String::from_iter(names.map(|name| format!(" --resource-name={name}")));
    for command in [
        &format!("create clusterrole crds --verb=get,patch --resource=customresourcedefinitions{names}"),
        "create clusterrolebinding crds --clusterrole=crds --user=limited",
        "create clusterrole lister --verb=list,watch --resource=*.*",
        "create clusterrolebinding lister --clusterrole=lister --user=limited",
    ] {
        kubectl.ok(&Vec::from_iter(command.split(' ')));
    }
    until("the role", || (kubectl.run(&["get", "secrets", "--as=limited"]).code == 0).then_some(()));

    let mut command = quiet();
    command.env("KUBECONFIG", coffer.kubeconfig());
    command.args(["operator", "--as=limited", "--install-crds", "--metrics-addr=0", "--live-addr=0"]);
    let mut operator = Process::start("operator", &mut command, directory.path());
    let log = directory.path().join("operator.log");
    operator.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(" serves ")));
    assert_eq!(operator.log().matches("Warning: cannot install the CRD").count(), 4, "{}", operator.log());
}

#[test]
fn under_argo_cd_the_crds_are_stable_and_coffers_own_are_strict() {
    let flags = "--set=installCRDs=true --show-only=templates/crds.yaml \
                 --api-versions=apiextensions.k8s.io/v1/CustomResourceDefinition";
    let first = succeeds(template(flags));
    let installed = "generators.coffer.dev/v1alpha1/DatabaseLogin,external-secrets.io/v1/ExternalSecret";
    assert!(first == succeeds(template(&format!("{flags},{installed}"))));

    let crds = documents(&first);
    for (name, path, is_open) in [
        ("databaselogins.generators.coffer.dev", "", false),
        (
            "clustergenerators.generators.external-secrets.io",
            "/properties/generator/properties/databaseLoginSpec",
            false,
        ),
        ("externalsecrets.external-secrets.io", "", true),
    ] {
        let path = format!("/spec/versions/0/schema/openAPIV3Schema/properties/spec{path}");
        let schema = find(&crds, "CustomResourceDefinition", name).pointer(&path).expect("a schema");
        assert_eq!(schema["x-kubernetes-preserve-unknown-fields"] == true, is_open, "{name}");
    }
}

/// CI keeps the fields of newer CRDs in an upgrade of the chart. It also checks that the chart renders these open
/// schemas, and applies widened ones to kube-apiserver.
mod long {
    use super::*;

    #[test]
    fn a_swap_keeps_served_versions_and_the_kinds_of_a_newer_release() {
        let etcd = Etcd::start();
        let home = tempfile::tempdir().expect("a directory");
        let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
        let kubectl = server.kubectl();
        let earlier = home.path().join("earlier");
        let helm = |chart: &str, flags: &str| {
            let mut helm = Command::new(program("helm"));
            helm.args(["upgrade", "--install", "eso", chart, "--set=webhook.create=false"])
                .args(flags.split_whitespace());
            run(helm
                .env("KUBECONFIG", server.kubeconfig())
                .env("HOME", home.path())
                .current_dir(pages::path("")))
        };

        let of_kind = |kind: &str| {
            crd::all_serving_v1beta1().into_iter().find(|it| it["spec"]["names"]["kind"] == kind)
        };
        let later = of_kind("Password")
            .expect("a CRD")
            .to_string()
            .replace("Password", "Later")
            .replace("password", "later");
        // As in ESO 0.16, both versions have the old defaults.
        let mut old = of_kind("ExternalSecret").expect("a CRD");
        succeeds(kubectl.run_with_input(&["create", "--dry-run=server", "-f-"], &old.to_string()));
        old["spec"]["versions"][0]["schema"] = old["spec"]["versions"][1]["schema"].clone();
        for version in old["spec"]["versions"].as_array_mut().expect("versions") {
            version["selectableFields"].take();
        }

        std::fs::create_dir_all(earlier.join("templates")).expect("a directory");
        for (name, content) in [
            ("Chart.yaml", "{apiVersion: v2, name: earlier, version: 1.0.0}".to_owned()),
            ("templates/later.yaml", later),
            ("templates/es.yaml", old.to_string().replace("{{", "")),
        ] {
            std::fs::write(earlier.join(name), content).expect("a file");
        }

        succeeds(helm(earlier.to_str().expect("a path"), ""));
        let is_served = |path: &str| kubectl.run(&["get", &format!("--raw=/apis/{path}")]).code == 0;
        let laters = "generators.external-secrets.io/v1alpha1/laters";
        let old = "external-secrets.io/v1beta1/externalsecrets";
        until("the CRDs", || (is_served(laters) && is_served(old)).then_some(()));

        let refusal =
            until("the refusal", || Some(helm(CHART, "--dry-run=server")).filter(|it| it.code != 0)).stderr;
        follow_remedy(&kubectl, &refusal);
        follow_remedy(&kubectl, &helm(CHART, "").stderr);
        succeeds(helm(CHART, ""));
        let served = || {
            kubectl.ok(&[
                "get",
                "crd/externalsecrets.external-secrets.io",
                "-ojsonpath={.spec.versions[*].served}",
            ])
        };
        assert_eq!((served().as_str(), is_served(laters)), ("true true", true));

        let mut operator = quiet();
        operator.args(["operator", "--install-crds", "--live-addr=0", "--metrics-addr=0"]);
        let operator =
            Process::start("operator", operator.env("KUBECONFIG", server.kubeconfig()), home.path());
        until("the operator", || operator.log().contains("until Ctrl-C").then_some(()));
        assert_eq!(served(), "true true");
        succeeds(helm(CHART, "--set=crds.unsafeServeV1Beta1=false"));
        assert_eq!(served(), "true false");

        assert!(
            helm(CHART, "--set=scopedRBAC=true")
                .stderr
                .contains("the running operator serves all namespaces")
        );
        succeeds(helm(CHART, "--set=nameOverride=external-secrets"));
        assert!(helm(CHART, "").stderr.contains("put nameOverride: external-secrets in your values"));

        let flags = "--set=installCRDs=true --api-versions=generators.external-secrets.io/v1alpha1/Later";
        assert!(template(flags).stderr.contains("lacks the CRDs of Later"));
        succeeds(template(&format!("{flags} --set=crds.checkOnUpgrade=false")));
    }

    #[test]
    fn kube_apiserver_keeps_newer_fields_under_the_open_schemas_of_the_chart() {
        let etcd = Etcd::start();
        let server = newer_cluster(&etcd);
        let manifests = succeeds(template(UNREADABLE));
        let kubectl = server.kubectl();
        succeeds(kubectl.run_with_input(&["apply", "--server-side", "--force-conflicts", "-f-"], &manifests));
        assert_both_fields_work(&kubectl);
    }
}
