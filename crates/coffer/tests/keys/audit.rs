//! `coffer audit` of what kube-apiserver has stored, both in a live etcd and in a snapshot.

use coffer_sim::SeededRandom;
use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver, run};
use serde_json::{Value, json};

use super::quiet;

const ONE: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const TWO: &str = "MTEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// A configuration for Secrets with these providers as YAML.
fn config(providers: &str) -> String {
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [secrets]\n  providers:\n{providers}"
    )
}

fn gcm(name: &str, secret: &str) -> String {
    format!("  - aesgcm: {{keys: [{{name: {name}, secret: {secret}}}]}}\n")
}

/// Runs `coffer audit`, and returns its exit code and its JSON report.
fn audit(arguments: &[&str]) -> (i32, Value) {
    let output = quiet().args(["audit", "-o", "json"]).args(arguments).output().expect("coffer runs");
    let text = String::from_utf8_lossy(&output.stderr);
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {text}"));
    (output.status.code().expect("a code"), report)
}

/// For each provider and key of Secrets in the report: `PROVIDER KEY`, and the counts `live` and `oldKey`.
fn secrets(report: &Value) -> Vec<(String, u64, u64)> {
    let copies = report["copies"].as_array().expect("copies");
    let secrets = copies.iter().filter(|copies| copies["resource"] == "secrets");
    secrets
        .map(|copies| {
            let under = format!(
                "{} {}",
                copies["provider"].as_str().expect("text"),
                copies["key"].as_str().expect("text")
            );
            (under, copies["live"].as_u64().expect("a number"), copies["oldKey"].as_u64().expect("a number"))
        })
        .collect()
}

/// Each finding of the report as `PROBLEM ETCD_KEY`.
fn findings(report: &Value) -> Vec<String> {
    let findings = report["findings"].as_array().expect("findings");
    findings
        .iter()
        .map(|found| {
            format!(
                "{} {}",
                found["problem"].as_str().expect("text"),
                found["etcdKey"].as_str().expect("text")
            )
        })
        .collect()
}

#[test]
fn a_stock_servers_copies_are_told_live_and_from_a_snapshot() {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str, content: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).expect("written");
        path
    };

    // The server runs three times: without encryption, with a first key, and with a second one.
    let identity = "  - identity: {}\n";
    let first = config(&format!("{}{identity}", gcm("one", ONE)));
    let second = config(&format!("{}{}{identity}", gcm("two", TWO), gcm("one", ONE)));
    for (number, encryption) in [None, Some(&first), Some(&second)].into_iter().enumerate() {
        let encryption = encryption.map(|text| file("encryption.yaml", text));
        let options = ApiserverOptions { encryption: encryption.as_deref(), ..ApiserverOptions::default() };
        let server = KubeApiserver::start(&etcd, &options);
        for name in ["a", "b", "c"] {
            let name = format!("life-{number}-{name}");
            let created = server.kubectl().run(&["create", "secret", "generic", &name, "--from-literal=k=v"]);
            assert_eq!(created.code, 0, "{}", created.stderr);
        }
        // Rewriting a plaintext Secret leaves its plaintext in the history.
        let labelled =
            server.kubectl().run(&["label", "--overwrite", "secret", "life-0-a", &format!("life=n{number}")]);
        assert_eq!(labelled.code, 0, "{}", labelled.stderr);
    }

    let second = file("second.yaml", &second);
    let second = second.to_str().expect("text");
    let expected_live = vec![
        ("aesgcm one".to_owned(), 3, 3),
        ("aesgcm two".to_owned(), 4, 0),
        ("identity ".to_owned(), 2, 0),
    ];
    let expected_findings = vec![
        "plaintext /registry/secrets/default/life-0-b".to_owned(),
        "plaintext /registry/secrets/default/life-0-c".to_owned(),
    ];

    // The stopped server's lease could expire after the snapshot, and etcd would then differ from it.
    etcd.ctl(&["del", "--prefix", "/registry/peerserverleases/"]);
    let snapshot = directory.path().join("snapshot.db");
    let snapshot = snapshot.to_str().expect("text");
    etcd.ctl(&["snapshot", "save", snapshot]);
    for store in [["--etcd-servers", etcd.url()], ["--snapshot", snapshot]] {
        let (code, report) = audit(&[&store[..], &["--config", second]].concat());
        assert_eq!(code, 1);
        assert_eq!(secrets(&report), expected_live, "{store:?}");
        assert_eq!(findings(&report), expected_findings, "{store:?}");
        // The report also covers every other resource that the server stores.
        assert!(report["copies"].as_array().expect("copies").len() > 10, "{report:#}");
    }

    let (_, report) = audit(&["--snapshot", snapshot]);
    let plain = report["copies"]
        .as_array()
        .expect("copies")
        .iter()
        .find(|copies| copies["resource"] == "secrets" && copies["provider"] == "identity");
    // The Secret `life-0-a` was created and labelled once before it was encrypted.
    assert_eq!(plain.expect("plaintext")["oldRevisions"], json!(2));

    let (_, live) = audit(&["--etcd-servers", etcd.url()]);
    assert_eq!(live["revision"], report["revision"], "nothing has changed since the snapshot");
    assert_eq!(live["copies"], report["copies"], "the same history");
    let nothing = run(quiet().args(["audit", "--snapshot", snapshot, "--etcd-prefix", "/regsitry"]));
    assert!(nothing.code == 3 && nothing.stderr.contains("nothing is stored under /regsitry"), "{nothing:?}");

    assert_inspect_agrees(&etcd, snapshot, second);

    let summary = |config: &str| {
        run(quiet().args(["audit", "--snapshot", snapshot, "--encryption-provider-config", config])).stdout
    };
    let right = summary(second);
    let hint = "A key has the right name but does not decrypt";
    assert!(
        right.contains("have problems, and 3 are not under the write key") && !right.contains(hint),
        "{right}"
    );
    let swapped = file("swapped.yaml", &config(&format!("{}{}{identity}", gcm("two", ONE), gcm("one", TWO))));
    let wrong = summary(swapped.to_str().expect("text"));
    assert!(wrong.contains("copies have problems (revision") && wrong.contains(hint), "{wrong}");

    let key = "/registry/secrets/default/life-2-a";
    let raw = directory.path().join("raw");
    std::fs::write(&raw, etcd.ctl(&["get", "--print-value-only", key])).expect("written");
    for (named, code, hint) in [(Some(key), 0, ""), (None, 1, "etcd key to decrypt it")] {
        let output = run(quiet().args(["inspect", "--config", second, "--file"]).arg(&raw).args(named));
        assert!(output.code == code && output.stderr.contains(hint), "{output:?}");
    }

    // Ciphertext that somebody copied to another name.
    let value = etcd.value("/registry/secrets/default/life-2-a");
    etcd.put("/registry/secrets/default/copy", &value);
    let (_, report) = audit(&["--etcd-servers", etcd.url(), "--config", second]);
    let moved = findings(&report);
    assert!(moved.contains(&"misplaced /registry/secrets/default/copy".to_owned()), "{moved:?}");
}

/// Asserts that `coffer inspect` explains one value in the same way from etcd, from the snapshot and from a file.
fn assert_inspect_agrees(etcd: &Etcd, snapshot: &str, config: &str) {
    let key = "/registry/secrets/default/life-2-a";
    let run = |arguments: &[&str]| {
        let output = quiet().arg("inspect").args(arguments).output().expect("coffer runs");
        let text = String::from_utf8(output.stdout).expect("text");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.is_empty(), "{errors}");
        (output.status.code().expect("a code"), text)
    };

    let raw = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(raw.path(), etcd.value(key)).expect("written");
    let raw = raw.path().to_str().expect("text");
    for store in [["--etcd-servers", etcd.url()], ["--snapshot", snapshot], ["--file", raw]] {
        let given = [&[key, "--config", config], &store[..]].concat();
        let (code, text) = run(&given);
        assert_eq!(code, 0, "{text}");
        for part in
            ["aesgcm", "two", "nonce 12, ciphertext", "v1 Secret default/life-2-a (protobuf)", "1 bytes"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        // The value, which is "v" in base64, is shown only with `--reveal`.
        assert!(!text.contains("dg=="), "{text}");
        let (code, text) = run(&[&given[..], &["--reveal"]].concat());
        assert_eq!(code, 0, "{text}");
        assert!(text.contains("  k: dg==\n") && text.contains("kind: Secret\n"), "{text}");
    }

    let (code, text) = run(&[key, "--file", raw, "-o", "json"]);
    let explained: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!((code, &explained["opened"], &explained["key"]), (0, &Value::Null, &json!("two")));

    // The ciphertext is bound to its etcd key, so it does not decrypt under another one.
    let other = "/registry/secrets/default/other";
    let (code, text) = run(&[other, "--file", raw, "--config", config]);
    assert_eq!(code, 1);
    assert!(text.contains("no key decrypts it"), "{text}");
}

/// CI audits another snapshot of kube-apiserver's data.
mod long {
    use super::*;

    /// The audit of a snapshot names each encryption key that the configuration lacks.
    #[test]
    fn a_snapshot_names_the_key_that_is_missing() {
        let etcd = Etcd::start();
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        for (provider, name) in [("aesgcm", "g"), ("aescbc", "c"), ("secretbox", "s")] {
            let text = config(&format!(
                "  - {provider}: {{keys: [{{name: {name}, secret: {ONE}}}]}}\n  - aesgcm: {{keys: [{{name: g, secret: {ONE}}}]}}\n  \
             - aescbc: {{keys: [{{name: c, secret: {ONE}}}]}}\n"
            ));
            std::fs::write(path("encryption.yaml"), text).expect("written");
            let encryption = path("encryption.yaml");
            let options = ApiserverOptions { encryption: Some(&encryption), ..ApiserverOptions::default() };
            let server = KubeApiserver::start(&etcd, &options);
            let created = server.kubectl().run(&["create", "secret", "generic", name, "--from-literal=k=v"]);
            assert_eq!(created.code, 0, "{}", created.stderr);
        }

        let snapshot = path("snapshot.db");
        etcd.ctl(&["snapshot", "save", snapshot.to_str().expect("text")]);
        std::fs::write(path("held.yaml"), config(&gcm("g", ONE))).expect("written");
        let snapshot = snapshot.display().to_string();
        let held = path("held.yaml").display().to_string();

        let output = quiet()
            .args(["audit", "--snapshot", &snapshot, "--config", &held])
            .output()
            .expect("coffer runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{text}");
        for (provider, key, reason) in
            [("aescbc", "c", "no matching prefix found"), ("secretbox", "s", "no matching prefix found")]
        {
            let row =
                |line: &&str| line.contains(&format!("{provider} ")) && line.contains("1 undecryptable");
            assert!(text.lines().any(|line| row(&line)), "{text}");
            let finding = |line: &&str| line.contains(&format!("default/{key}")) && line.contains(reason);
            assert!(text.lines().any(|line| finding(&line)), "{text}");
        }
        assert!(text.lines().any(|line| line.contains("aesgcm") && line.contains("good")), "{text}");
    }
}

/// A stored object in JSON whose value repeats `word`, and is up to ten pages long.
fn long_object(kind: &str, word: &str, random: &SeededRandom) -> String {
    let value = word.repeat(1 + random.below(40_000) as usize / word.len());
    let end = if kind == "Secret" { r#","type":"Opaque""# } else { "" };
    format!(r#"{{"kind":"{kind}","apiVersion":"v1","metadata":{{}},"data":{{"k":"{value}"}}{end}}}"#) + "\n"
}

/// A Secret is encrypted and compacted, and ConfigMaps then overwrite its free pages from their start.
#[test]
fn a_snapshot_is_clean_only_if_no_page_has_a_marked_value() {
    const MARK: &str = "bWFkZS11cC1tYXJr";
    const SECRET: &str = "/registry/secrets/default/db";
    const CIPHERTEXT: &[u8] = b"k8s:enc:aesgcm:v1:one:0123456789abcdef0123456789abcdef";
    let random = SeededRandom::of_test();
    let etcd = Etcd::start();
    let snapshot = etcd.directory().join("snapshot.db").display().to_string();
    let churn = || {
        let key = format!("/registry/configmaps/default/c{}", random.below(3));
        etcd.put(&key, long_object("ConfigMap", "no-secret", &random).as_bytes());
        let response: Value = serde_json::from_slice(&etcd.ctl(&["get", "-wjson", "none"])).expect("JSON");
        etcd.ctl(&["compact", "--physical", &response["header"]["revision"].to_string()]);
    };
    // Returns whether the audit of a new snapshot passes, and whether that has the mark.
    let check = || {
        etcd.ctl(&["snapshot", "save", &snapshot]);
        let (code, report) = audit(&["--snapshot", &snapshot]);
        assert!(code <= 1 && findings(&report).is_empty(), "{report:#}");
        (code == 0, String::from_utf8_lossy(&std::fs::read(&snapshot).expect("saved")).contains(MARK))
    };

    etcd.put(SECRET, CIPHERTEXT);
    (0..3).for_each(|_| churn());
    assert_eq!(check(), (true, false), "the store has never had plaintext");

    etcd.put(SECRET, long_object("Secret", MARK, &random).as_bytes());
    etcd.put(SECRET, CIPHERTEXT);
    assert_eq!(check(), (false, true), "the history has plaintext");
    for step in 0..5 {
        churn();
        assert_ne!(check(), (true, true), "the audit of step {step} is clean over a mark");
    }

    let (code, live) = audit(&["--etcd-servers", etcd.url()]);
    let residue = &live["residue"];
    assert!(
        code == 0 && residue["inFreePages"].is_null() && Some(0) < residue["unreadBytes"].as_u64(),
        "{live:#}"
    );
    etcd.ctl(&["defrag"]);
    assert_eq!(check(), (true, false), "the store is defragmented");
}
