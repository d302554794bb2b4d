//! The chart as a dependency of a chart that used to wrap ESO's.

use super::*;

const ESO: &str = "external-secrets";
const ROLE: &str = "external-secrets.serviceAccount.annotations.role=reader";

/// Renders the chart `name`, which depends on Coffer's under `key`.
fn wrapped(release: &str, name: &str, key: &str, values: &str) -> Output {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let alias = (key != "coffer").then_some(key);
    let dependency = json!({"name": "coffer", "version": env!("CARGO_PKG_VERSION"), "alias": alias});
    let chart = json!({"apiVersion": "v2", "name": name, "version": "1.0.0", "dependencies": [dependency]});
    std::fs::write(path.join("Chart.yaml"), chart.to_string()).expect("written");
    std::fs::create_dir(path.join("charts")).expect("created");
    std::os::unix::fs::symlink(pages::path(CHART), path.join("charts/coffer")).expect("linked");
    helm(&format!("template {release} {} --set={values}", path.display()))
}

#[test]
fn values_under_the_wrong_key_are_rejected() {
    let split = format!("{ROLE},coffer.image.tag=1");
    for (output, message) in [
        (wrapped("a", "platform", "coffer", ROLE), "coffer has only its default values"),
        (wrapped("a", "platform", "coffer", "coffer.enabled=true,global.a=b"), "only its default values"),
        (wrapped("a", "platform", ESO, "coffer.image.tag=1"), "only the values under `external-secrets:`"),
        (wrapped(ESO, "platform", "coffer", &split), "is named after external-secrets"),
        (wrapped("a", ESO, "coffer", &split), "is named after external-secrets"),
        (
            wrapped("a", "platform", "coffer", &format!("{ROLE},coffer.nameOverride={ESO}")),
            "instead of nameOverride",
        ),
        (template(&format!("--set={ROLE}")), "under `external-secrets:` would have no effect"),
        (wrapped("a", "platform", ESO, "external-secrets.coffer.image.tag=1"), "move them up one level"),
    ] {
        assert!(output.code == 1 && output.stderr.contains(message), "{message}: {}", output.stderr);
    }
}

#[test]
fn an_alias_keeps_the_account_and_shows_the_ignored_values() {
    let values = format!("{ROLE},{ESO}.installCRDs=false,{ESO}.replicas=2,{ESO}.deploymentAnnotations.a=b");
    let objects = documents(&succeeds(wrapped(ESO, "platform", ESO, &values)));
    let annotations = |kind| &find(&objects, kind, ESO)["metadata"]["annotations"];
    assert_eq!(annotations("ServiceAccount"), &json!({"role": "reader"}));
    assert_eq!(annotations("Deployment"), &json!({"a": "b", "coffer.dev/ignored-values": "replicas"}));
}

#[test]
fn a_wrapper_that_was_written_for_coffer_needs_no_alias() {
    for (name, values) in [("platform", "coffer.installCRDs=false"), (ESO, "coffer.nameOverride=coffer")] {
        let objects = documents(&succeeds(wrapped("a", name, "coffer", values)));
        assert_eq!(find(&objects, "Deployment", "a-coffer")["metadata"]["annotations"], Value::Null);
    }
}
