//! Pods that use a Secret, as upstream's kubelet reports them.

use super::*;

pub(super) fn a_rotation_is_traced_per_key(ns: &Namespace<'_>) {
    ns.secret("db");
    ns.deployment("web", json!({}), &variable(&["db"], "a"));
    ns.pod(json!({"name": "other"}), &variable(&["db"], "b"));
    let mut finished = variable(&["db"], "a");
    finished["nodeName"] = "gone".into();
    ns.pod(json!({"name": "done"}), &finished);
    ns.status("pod/done", json!({"phase": "Succeeded"}));

    next_second();
    ns.kubectl("label secret db team=a --field-manager=kubectl-create");
    ns.expect(
        "trace Secret/db --wait",
        0,
        &["No problem was found. Not checked: encryption at rest, copies by value.\n"],
    );

    ns.pod(json!({"name": "files"}), &mount());
    next_second();
    ns.rotate("db");
    let life = ns.json("trace secret db --kubelet-sync-period 1h", 1);
    let expected =
        ["done current pod", "files unknown syncPeriod", "other current history", "web stale history"];
    assert_eq!(rows(&life["consumers"], &["pod", "verdict", "evidence"]), expected);
    assert_eq!(life["workloads"][0]["fix"], "coffer restart -n rotation secret/db --wait");
    assert_eq!(rows(&ns.json("trace pod/web secret/absent", 1)["items"], &["name"]), ["absent", "db"]);
    ns.expect("trace db --wait --timeout 2s", 124, &[]);
    ns.expect("trace db", 1, &["\nSearched\n"]);

    let short =
        run(crate::quiet().env("KUBECONFIG", &ns.kubeconfig).args(["trace", "db", "-n", ns.name])).stdout;
    let sections = ["✗ Deployment/web", "\nSource\n", "\nConsumers\n"].map(|it| short.find(it));
    assert!(sections[0].is_some() && sections.is_sorted() && !short.contains("Searched"), "{short}");
    ns.expect("trace --all", 1, &["db     possibly stale"]);
    Namespace { name: "misspelt", ..ns.clone() }.expect("trace --all", 3, &[]);

    let user = ns.restricted("pods");
    user.expect(
        "trace db",
        1,
        &["Deployment/web (1 pod, environment c) may hold an older value", "forbidden: deployments"],
    );
    user.expect("trace db --verify", 4, &["not verified", "pods/exec"]);

    ns.kubectl(r#"patch secret db -p {"data":{"a":null},"immutable":true}"#);
    let waiting = json!({"name": "c", "state": {"waiting": {"reason": "CreateContainerConfigError"}}});
    ns.status("pod/web", json!({"containerStatuses": [waiting]}));
    let text =
        ns.expect("trace db", 1, &["missing key a: a start or restart would fail", "immutable predecessor"]);
    assert!(!text.contains("restart it"), "{text}");

    ns.kubectl("delete secret db");
    let text = ns.expect("trace db", 1, &["pod other (environment c): missing the Secret"]);
    assert!(!text.contains("restart it"), "{text}");
}

pub(super) fn cluster_text_injects_nothing(ns: &Namespace<'_>) {
    const SHELL: &str = "x'; echo injected $(echo a) `echo b` \"#";
    const ESCAPES: &str = "\u{1b}[2J\u{9b}1m\u{202e}\r\nforged";
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": ESCAPES, "stringData": {"a": OLD},
        "metadata": {"name": "db", "ownerReferences": owned_by("example.com/v1", ESCAPES, ESCAPES)}});
    // Server-side apply parses YAML, which rejects some of these characters.
    for object in [secret, sources::external("db", "store", ESCAPES)] {
        let output =
            ns.server.kubectl().run_with_input(&["create", "-n", ns.name, "-f-"], &object.to_string());
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    ns.status(
        "es/db",
        json!({"conditions": [{"type": "Ready", "status": "False", "message": "\u{1b}[2J\nforged"}]}),
    );
    let owners = owned_by("apps/v1", "StatefulSet", &format!("{SHELL}\u{1b}"));
    ns.pod(json!({"name": "web", "ownerReferences": owners}), &variable(&["db"], "a"));

    next_second();
    ns.rotate("db");
    for command in ["trace db", "trace --all", "restart db --dry-run"] {
        for format in ["table", "json", "yaml", "name"] {
            assert!(!ns.expect(&format!("{command} -o {format}"), 1, &[]).contains("\nforged"));
        }
    }

    let fix = rows(&ns.json("trace db", 1)["workloads"], &["fix"]).remove(0);
    let script = format!("coffer() {{ printf '%s|' \"$@\"; }}; {fix}");
    let words = run(std::process::Command::new("sh").args(["-c", &script])).stdout;
    assert_eq!(words, "restart|-n|hostile|secret/db|--wait|");
}

pub(super) fn a_wait_assumes_that_files_are_read_once_unless_they_are_declared_reread(ns: &Namespace<'_>) {
    ns.secret("db");
    next_second();
    ns.deployment("web", json!({}), &mount());
    next_second();
    ns.rotate("db");

    let flags = "--kubelet-sync-period=1s --skip-source";
    ns.expect(&format!("trace db --wait --files-reread {flags}"), 0, &["presumed current"]);
    let warning =
        ["file updated", "may still use an older value", "coffer restart -n mounted secret/db --wait"];
    ns.expect(&format!("trace db {flags}"), 0, &warning);
    ns.expect("trace --all --kubelet-sync-period=1s", 0, &["1 pod started before a file was updated"]);
    ns.expect("restart secret/db --dry-run", 0, &["would restart"]);
    ns.expect("restart --selector=!absent --dry-run --kubelet-sync-period=1s", 0, &["not needed"]);
    let waiting = ns.wait(&format!("db {flags}"), "coffer restart -n mounted secret/db --wait");

    let metadata = json!({"name": "db", "annotations": {"coffer.dev/files-reread": "true"}});
    let spec = json!({"refreshPolicy": "CreatedOnce", "secretStoreRef": {"name": "s"},
        "target": {"creationPolicy": "Merge"}, "data": [{"secretKey": "a", "remoteRef": {"key": "db"}}]});
    ns.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": metadata, "spec": spec}));
    ns.status("externalsecret/db", json!({"conditions": [{"type": "Ready", "status": "True"}]}));
    waiting.passes();

    assert_eq!(ns.json(&format!("trace db {flags}"), 0)["consumers"][0]["state"], "current");
    ns.expect("restart secret/db --dry-run --kubelet-sync-period=1s", 0, &["not needed"]);
    ns.expect("restart secret/db --dry-run --files-read-once", 0, &["would restart"]);
}

pub(super) fn a_key_that_a_later_source_overrides_is_unused(ns: &Namespace<'_>) {
    ns.secret("db");
    ns.secret("later");
    next_second();
    let mut spec = mount();
    let sources = json!([{"secret": {"name": "db"}}, {"secret": {"name": "later"}}]);
    spec["volumes"] = json!([{"name": "v", "projected": {"sources": sources}}]);
    ns.pod(json!({"name": "web"}), &spec);
    next_second();
    ns.rotate("db");

    ns.expect("trace db --wait", 0, &["unused"]);
    ns.rotate("later");
    ns.expect("trace later --files-read-once", 1, &["holds an older value"]);
}

pub(super) fn a_workload_has_one_row_for_each_current_secret(ns: &Namespace<'_>) {
    let names = ["db", "mail", "queue"];
    names.iter().for_each(|name| ns.secret(name));
    next_second();
    ns.deployment("web", json!({}), &variable(&names, "a"));
    let trace = || {
        let arguments = ns.arguments("trace deployment/web -n brief");
        run(crate::quiet().env("KUBECONFIG", &ns.kubeconfig).args(arguments)).stdout
    };

    let text = trace();
    assert!(text.contains("Secret/mail    current   1") && text.lines().count() == 6, "{text}");
    next_second();
    ns.rotate("db");
    let text = trace();
    assert!(text.contains("Secret brief/db") && text.matches("Consumers").count() == 1, "{text}");
}
