//! `coffer check -f` finds the real problem of a manifest, and none in what people ordinarily keep in Git.

use coffer_sim::pages::path;
use coffer_sim::peers::run;
use serde_json::{Value, json};

use super::fixture::coffer;
use super::pages::{files_below, read};

const GUIDE: &str = include_str!("../../../../docs/start/check-manifests.md");
/// A valid application. The tests break one line of it at a time.
const APP: &str = include_str!("check_files.yaml");

/// Runs the command in a directory with these files, and returns its exit code and everything that it has printed.
fn check(arguments: &str, files: &[(&str, &[u8])]) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        let file = directory.path().join(name);
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("created");
        std::fs::write(file, content).expect("written");
    }
    let ran = run(coffer(directory.path()).arg("check").args(arguments.split_whitespace()));
    (ran.code, ran.stdout + &ran.stderr)
}

fn check_text(arguments: &str, text: &str) -> (i32, String) {
    check(&format!("-f app.yaml {arguments}"), &[("app.yaml", text.as_bytes())])
}

fn guide_block(index: usize) -> &'static str {
    GUIDE.split("```").nth(2 * index + 1).and_then(|block| block.split_once('\n')).expect("a code block").1
}

#[test]
fn the_example_of_the_guide_gives_its_output_however_the_file_was_saved() {
    let (_, expected) = guide_block(1).split_once('\n').expect("a command and its output");
    let plain = guide_block(0);
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    let padded = plain.replace('\n', "  \n");
    let old_mac = plain.replace('\n', "\r");
    for content in
        [plain, plain.trim_end(), &windows, &padded, &old_mac].map(str::as_bytes).into_iter().chain([&*utf16])
    {
        assert_eq!(check("-f db.yaml", &[("db.yaml", content)]), (1, expected.to_owned()));
    }
}

#[test]
fn a_valid_application_passes() {
    let summary = "Checked 6 manifests and 2 other documents: 0 errors, 0 warnings.\n";
    assert_eq!(check_text("--strict", APP), (0, summary.to_owned()));
}

#[test]
fn a_field_that_the_store_cannot_apply_is_reported_at_its_line() {
    let auth = json!({"secretRef": {"dopplerToken": {"name": "doppler", "key": "token"}}});
    let object = |kind, spec| json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec});
    let store = object("SecretStore", json!({"provider": {"doppler": {"auth": auth}}}));
    let value =
        |version| json!([{"secretKey": "a", "remoteRef": {"key": "A", "property": "b", "version": version}}]);
    for (list, entries, field) in [
        ("data", value("2"), Some("version")),
        ("data", value("latest"), None),
        ("data", value("${VERSION}"), None),
        ("dataFrom", json!([{"extract": {"key": "A", "metadataPolicy": "Fetch"}}]), Some("metadataPolicy")),
        ("dataFrom", json!([{"find": {"name": {"regexp": "A"}, "tags": {"env": "dev"}}}]), Some("tags")),
        ("dataFrom", json!([{"find": {"name": {"regexp": "A"}, "path": "A"}}]), None),
    ] {
        let text = format!(
            "{store}\n---\n{:#}\n",
            object("ExternalSecret", json!({"secretStoreRef": {"name": "a"}, list: entries}))
        );
        let (code, output) = check_text("--strict", &text);
        assert_eq!(code, i32::from(field.is_some()), "{output}");
        if let Some(field) = field {
            let line = 1 + text.lines().position(|line| line.contains(field)).expect("the field");
            assert!(output.starts_with(&format!("app.yaml:{line}: warning")), "{output}");
            assert!(output.contains(&format!("this store cannot apply {field}")), "{output}");
        }
    }
}

/// Each row has the text of `APP` to replace, its replacement, a part of the line that must be reported, and a part of
/// the expected message.
const ERRORS: &[(&str, &str, &str, &str)] = &[
    ("| urlquery", "| replace `a`", "replace", "wrong number of args for replace"),
    (
        "secretStoreRef:",
        "secretStorRef:",
        "secretStorRef",
        "unknown field\n  fix: did you mean secretStoreRef?",
    ),
    (
        "creationPolicy: Owner",
        "creationPolicy: owner",
        "creationPolicy",
        "unknown value\n  fix: did you mean Owner?",
    ),
    ("kind: ExternalSecret", "kind: ExternalSecrets", "ExternalSecrets", "fix: did you mean ExternalSecret?"),
    (
        "generators.external-secrets.io/",
        "external-secrets.io/",
        "io/v1alpha1",
        "fix: use generators.external-",
    ),
    ("secrets.io/v1\nkind: Ext", "secret.io/v1\nkind: Ext", "secret.io", "fix: use external-secrets.io/v1"),
    (
        "{key: team/db, property: password}",
        "{property: password}",
        "{property",
        "remoteRef.key: a value is required",
    ),
    (
        "name: db-login\n    creation",
        "name: DB_LOGIN\n    creation",
        "DB_LOGIN",
        "spec.target.name: should match",
    ),
    ("refreshInterval: 1h", "refreshInterval: 30d", "30d", "so write 720h"),
    ("retire: when-unused", "retire: 'true'", "retire", "coffer.dev/retire must be when-unused"),
    ("keep-for: 7d", "paused: true", "paused", "expected a string; put the value in quotes"),
    (
        "keep-for: 7d",
        "check-login: postgres://app:CANARY@db/app",
        "CANARY",
        "must not have a user or password",
    ),
    ("restart-wave: '1'", "restart-wave: first", "first", "must be a whole number"),
    ("| urlquery", "| urlqery", "urlqery", "function \"urlqery\" not defined"),
    ("{key: config}", "{key: conf}", "{key: conf}", "missing key conf"),
    ("source: password", "source: (password", "rewrite", "missing closing )"),
    ("  refreshInterval: 1h", "\trefreshInterval: 1h", "\t", "a tab indents this line; use spaces"),
    (
        "{name: vault, kind: ClusterSecretStore}",
        "{kind: ClusterSecretStore}",
        "{kind: Cl",
        "fix: set secretStoreRef.name",
    ),
    ("secretKey: password", "secretKey: username", "spec: # db", "duplicate secretKey found: username"),
    ("server: ", "server:\u{a0}", "path: secret", "no-break space"),
    ("    vault:", "    valut:", "valut", "fix: did you mean vault?"),
];

/// Mistakes that cause only a warning. The columns are those of `ERRORS`.
const WARNINGS: &[(&str, &str, &str, &str)] = &[
    (
        "rewrite:\n        - regexp: {source: password, target: key}",
        "rewrite: [regexp: {source: password, target: key}, regexp: {source: (x), target: $1_a}]",
        "$1_a",
        "fix: write ${1}_a",
    ),
    ("{{ .username }}:", "{{ .username | b64dec }}{{ .pasword }}:", "pasword", "map has no entry"),
    ("keep-for", "keepfor", "keepfor", "has no effect\n  fix: did you mean coffer.dev/keep-for?"),
    (
        ", kind: ClusterSecretStore}",
        "}",
        "{name: vault}",
        "fix: a ClusterSecretStore has that name, so set kind:",
    ),
    ("{name: vault, kind", "{name: valut, kind", "valut", "fix: did you mean vault?"),
    ("Password, name: session", "Password, name: sesion", "sesion", "fix: did you mean session?"),
    (
        "{name: session, namespace: shop}",
        "{name: session, namespace: tools}",
        "generatorRef",
        "the namespace tools",
    ),
    (
        ".password |",
        "index . \\\"pasword\\\" |",
        "pasword",
        "so index gives an empty value\n  fix: use a secretKey",
    ),
    (
        "      templateFrom:\n        - configMap: {name: templates, items: [{key: config}]}",
        "      type: kubernetes.io/ssh-auth",
        "ssh-auth",
        "needs the key ssh-privatekey",
    ),
    (".password |", ".pasword |", "pasword", "no entry for key \"pasword\"\n  fix: use a secretKey"),
    ("key: session-key", "key: sesion-key", "sesion-key", "fix: did you mean session-key?"),
    (
        "target: {name: cookie,",
        "target: {name: db-login,",
        "target: {name: db-login",
        "owns the Secret db-login too",
    ),
    ("  refreshInterval: 1h", "  refreshInterval: 1h\n  refreshInterval: 2h", "2h", "has this key twice"),
    (
        "      labels: {app: shop}",
        "      annotations: {coffer.dev/restart-wave: '2'}",
        "'2'",
        "of a Deployment",
    ),
];

#[test]
fn the_first_problem_is_the_real_one_and_has_its_line_and_remedy() {
    let cases = [(ERRORS, "error", 1), (WARNINGS, "warning", 0)];
    let mut failures = Vec::new();
    for (rows, severity, expected_code) in cases {
        for (right, wrong, on_line, expected) in rows {
            assert!(APP.contains(right), "{right}");
            let broken = APP.replacen(right, wrong, 1);
            let line = 1 + broken.lines().position(|line| line.contains(on_line)).expect(on_line);
            let (code, output) = check_text("", &broken);

            let first = output.split("\napp.yaml").next().unwrap_or_default();
            let is_right =
                first.starts_with(&format!("app.yaml:{line}: {severity}: ")) && first.contains(expected);
            if !is_right || code != expected_code || output.contains("CANARY") {
                failures.push(format!("{wrong}, on line {line}, gives {code}:\n{output}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_warning_fails_only_a_strict_check_and_is_in_the_json() {
    let (code, output) = check_text("--strict -o json", &APP.replace("keep-for", "keepfor"));
    let finding = json!({
        "severity": "warning",
        "file": "app.yaml",
        "line": 1 + APP.lines().position(|line| line.contains("keep-for")).unwrap(),
        "object": "ExternalSecret/db",
        "message": "the annotation coffer.dev/keepfor is unknown and has no effect",
        "remedy": "did you mean coffer.dev/keep-for?",
    });
    let expected =
        json!({"result": "failed", "checked": 6, "other": 2, "skippedCharts": 0, "findings": [finding]});
    assert_eq!((code, serde_json::from_str::<Value>(&output).expect(&output)), (1, expected));
}

#[test]
fn a_repository_may_have_charts_patches_variables_and_other_files() {
    let header = "apiVersion: external-secrets.io/v1\nkind: ExternalSecret\n";
    let patch = format!("{header}metadata: {{name: db}}\nspec: {{refreshInterval: 5m}}\n");
    let chart = format!("{header}metadata:\n  name: {{{{ .Release.Name }}}}\n");
    let variables =
        APP.replace("db-login", "${APP}-login").replace("1h", "${INTERVAL}").replace("7d", "${KEEP}");
    let files = [
        ("repo/base/app.YML", APP),
        ("repo/flux/app.yaml", &variables),
        ("repo/overlay/kustomization.yaml", "patches: [{path: patches/interval.yaml}]"),
        ("repo/overlay/patches/interval.yaml", &patch),
        ("repo/chart/Chart.yaml", "name: shop"),
        ("repo/chart/templates/db.yaml", &chart),
        ("repo/ansible/templates/db.yaml", &chart),
        ("repo/.git/db.yaml", &chart),
        ("repo/ansible/play.yaml", "hosts: {{ all }}: x"),
        (
            "repo/legacy.yaml",
            "apiVersion: kubernetes-client.io/v1\nkind: ExternalSecret\nspec: {backendType: a}",
        ),
        ("repo/README.md", &chart),
    ]
    .map(|(name, text)| (name, text.as_bytes()));

    let (code, output) = check("--strict -f repo", &files);
    assert!(
        code == 0 && output.starts_with("Checked 13 manifests") && output.contains("1 Helm chart;"),
        "{output}"
    );

    let (code, output) = check("-f repo/chart/templates/db.yaml", &files);
    assert!(code == 1 && output.contains("db.yaml:4: error") && output.contains("helm template"), "{output}");
    assert_eq!(check_text("", &patch).0, 1, "it is incomplete unless a kustomization lists it");
}

#[test]
fn a_workload_has_to_read_the_user_name_that_changes() {
    let files = include_str!("check_files_login.yaml");
    assert_eq!(check_text("--strict", files).0, 0);

    let name_from_secret = "valueFrom: {secretKeyRef: {name: db, key: username}}";
    let fixed_name = "value: shop";
    let password_only = files.replace(name_from_secret, fixed_name);
    let (code, output) = check_text("--strict", &password_only);
    let line = 1 + files.lines().position(|line| line.contains("- name: web")).unwrap();
    assert!(code == 1 && output.starts_with(&format!("app.yaml:{line}: warning")), "{output}");
    assert!(
        output.contains("fix: have it take the user name from the key username of Secret db"),
        "{output}"
    );

    let acknowledged = "annotations: {coffer.dev/password-only-consumers: Deployment/shop}";
    assert_eq!(check_text("--strict", &password_only.replace("annotations: {}", acknowledged)).0, 0);
}

#[test]
fn a_base_may_lack_what_an_overlay_can_add_but_has_no_other_excuse() {
    let overlay =
        "---\nkind: Kustomization\npatches: [{path: key.yaml, target: {kind: ExternalSecret, name: db}}]";
    let (code, output) = check_text("", &(APP.replace("{key: team/db, ", "{") + overlay));
    assert!(code == 0 && output.contains("a value is required\n  fix: a patch may complete it"), "{output}");
    assert_eq!(check_text("", &(APP.replace("1h", "30d") + overlay)).0, 1);
}

#[test]
fn a_list_a_child_and_a_document_after_a_broken_one_have_their_lines() {
    let list = r#"{"kind": "List", "items": [
        {"kind": "Service"},
        {"apiVersion": "external-secrets.io/v1", "kind": "ClusterExternalSecret",
         "metadata": {"name": "a", "annotations": {"coffer.dev/paused": "true"}},
         "spec": {"externalSecretSpec":
            {"refreshInterval": "soon"}}}]}"#;
    let (_, output) = check_text("", &format!("a: [\n--- # next\n{list}"));
    for expected in [
        ": error: invalid YAML",
        "app.yaml:8: error: ClusterExternalSecret/a",
        "app.yaml:6: warning",
        "spec.externalSecretMetadata",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}

#[test]
fn input_that_is_missing_empty_or_hostile_never_passes() {
    let deep = "[".repeat(100_000);
    let aliases = (1..30)
        .fold("a0: &a0 [x, x]\n".to_owned(), |text, n| format!("{text}a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
    for (arguments, content, code, message) in [
        ("-f absent.yaml", &b""[..], 3, "cannot read absent.yaml"),
        ("-f app.yaml", b"# Source: nothing\n---\n", 4, "no manifest"),
        ("-f - -", b"", 2, "standard input"),
        ("-f app.yaml", b"kind: Secret\n# caf\xe9\n", 1, "app.yaml:2: error: the file is not valid UTF-8"),
        ("-f app.yaml", deep.as_bytes(), 1, "invalid YAML"),
        ("-f app.yaml", aliases.as_bytes(), 1, "invalid YAML"),
    ] {
        let (actual, output) = check(arguments, &[("app.yaml", content)]);
        assert!(actual == code && output.contains(message), "{arguments} gives {actual}: {output}");
    }
}

#[test]
fn every_manifest_of_the_manual_passes() {
    let pages = files_below(path("docs")).into_iter().chain([path("README.md")]);
    let mut manifests = Vec::new();
    for page in pages
        .filter(|page| page.extension().is_some_and(|it| it == "md") && !page.ends_with("check-manifests.md"))
    {
        let text = read(&page);
        let blocks = text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
        let whole = blocks.filter(|block| block.lines().any(|line| line.starts_with("apiVersion")));
        manifests
            .push((page.display().to_string().replace(['/', '.'], "_"), Vec::from_iter(whole).join("---\n")));
    }

    let names = Vec::from_iter(manifests.iter().map(|(page, _)| format!("manual/{page}/page.yaml")));
    let files = Vec::from_iter(
        names.iter().zip(&manifests).map(|(name, (_, text))| (name.as_str(), text.as_bytes())),
    );
    let (code, output) = check("-f manual -o json", &files);
    let report: Value = serde_json::from_str(&output).expect(&output);
    assert!(code == 0 && Some(50) < report["checked"].as_u64(), "{output}");
}

#[test]
fn a_generated_password_without_an_interval_gets_a_warning() {
    let from = |kind| json!([{"sourceRef": {"generatorRef": {"kind": kind, "name": "p"}}}]);
    let random = json!({"template": {"data": {"salt": "{{ randAlphaNum 20 }}"}}});
    for (spec, has_warning) in [
        (json!({"dataFrom": from("Password")}), true),
        (json!({"dataFrom": from("ClusterGenerator")}), true),
        (json!({"dataFrom": from("GithubAccessToken"), "target": random}), true),
        (json!({"dataFrom": from("GithubAccessToken")}), false),
        (json!({"dataFrom": from("Password"), "refreshInterval": "1h"}), false),
        (json!({"dataFrom": from("Password"), "refreshPolicy": "CreatedOnce"}), false),
        (json!({"dataFrom": from("Password"), "target": {"immutable": true}}), false),
    ] {
        let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": "db"}, "spec": spec});
        let generator = json!({
            "apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "ClusterGenerator", "metadata": {"name": "p"},
            "spec": {"kind": "UUID", "generator": {"uuidSpec": {}}},
        });
        let (code, output) = check_text("", &format!("{object}\n---\n{generator}\n"));
        assert_eq!((code, output.contains("is replaced every hour")), (0, has_warning), "{spec}: {output}");
    }
}
