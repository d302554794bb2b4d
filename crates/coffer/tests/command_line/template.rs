//! `coffer template` renders manifests and bare templates offline.

use coffer_sim::peers::run;
use serde_json::{Value, json};

use super::fixture::coffer;

const GUIDE: &str = include_str!("../../../../docs/syncing/templates.md");
const SECRET: &str =
    "kind: Secret\nmetadata: {name: db}\ndata: {user: YXBw, raw: /w==}\nstringData: {password: CANARY}\n";
const PUSH: &str = "
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: db}
spec:
  secretStoreRefs: [{name: vault}]
  selector: {secret: {name: db}}
  template:
    templateFrom: [{configMap: {name: parts, items: [{key: login}]}}]
  data:
  - match: {secretKey: login, remoteRef: {remoteKey: team/db, property: login}}
";
const PARTS: &str = "kind: ConfigMap\nmetadata: {name: parts}\ndata: {login: '{{ .user }}{{ .raw }}'}\n";

/// The guide's code blocks: the manifest, the values, the command and its output.
fn example(index: usize) -> &'static str {
    GUIDE.split("```").nth(2 * index + 1).and_then(|block| block.split_once('\n')).expect("a code block").1
}

/// Runs the command in a directory where `input` is a file with the given content.
fn template(arguments: &str, input: impl AsRef<[u8]>) -> (i32, String, String) {
    let directory = tempfile::tempdir().expect("a directory");
    let files = [
        ("database.yaml", example(0)),
        ("values.json", example(1)),
        ("secret.yaml", SECRET),
        ("parts.yaml", PARTS),
    ];
    for (name, content) in
        files.map(|(name, text)| (name, text.as_bytes())).into_iter().chain([("input", input.as_ref())])
    {
        std::fs::write(directory.path().join(name), content).expect("written");
    }
    let ran = run(coffer(directory.path()).arg("template").args(arguments.split_whitespace()));
    (ran.code, ran.stdout, ran.stderr)
}

#[test]
fn the_example_of_the_guide_renders_also_from_a_windows_file() {
    let expected = (0, example(3).to_owned(), String::new());
    assert_eq!(template(example(2).trim_start_matches("coffer template"), ""), expected);
    let windows = format!("\u{feff}{}", example(0).replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(template("-f input --data values.json", utf16), expected);
}

#[test]
fn a_bare_template_prints_exactly_its_output() {
    let ran = template(
        "-f input --source-secret secret.yaml --data values.json",
        "{{ .password }} {{ b64enc .raw }}",
    );
    assert_eq!(ran, (0, "p@ss /w==".to_owned(), String::new()));
}

#[test]
fn a_push_secret_lists_its_entries() {
    let entry = json!({"store": "SecretStore/vault", "remoteKey": "team/db", "property": "login", "value": "YXBw/w=="});
    for (flags, manifests) in
        [("--template-from parts.yaml", PUSH.to_owned()), ("", format!("{PUSH}---\n{PARTS}"))]
    {
        let (_, out, errors) =
            template(&format!("-f input --source-secret secret.yaml -o json {flags}"), manifests);
        assert_eq!(
            serde_json::from_str::<Value>(&out).expect(&errors),
            json!({"pushSecret": "db", "entries": [entry]})
        );
    }
}

#[test]
fn errors_name_the_cause_and_no_value() {
    for (arguments, input, code, message) in [
        (
            "-f input --source-secret secret.yaml",
            "{{ .password }}\n {{ mustFromJson .password }}",
            1,
            "input:2:4:",
        ),
        ("-f database.yaml", "", 1, "url:1:14:"),
        ("-f input", "apiVersion: external-secrets.io/v1\nkind: a: CANARY", 1, "line 2"),
        ("-f input", "apiVersion: external-secrets.io/v1\nkind: SecretStore", 1, "no ExternalSecret"),
        ("-f database.yaml --data input", "pin: 007", 1, "\"pin\" is not a string"),
        ("-f database.yaml --data input", "{password:CANARY}", 1, "map of strings"),
        ("-f database.yaml --data secret.yaml", "", 1, "--source-secret"),
        (
            "-f database.yaml --source-secret input",
            "kind: Secret\ndata: {a: CANARY}",
            1,
            "data.a is not base64",
        ),
        ("-f input", "\n", 1, "the file is empty"),
        ("-f input -o json", "text", 2, "bare template"),
        ("-f - --data -", "", 2, "standard input"),
        ("-f absent", "", 3, "cannot read absent"),
    ] {
        let (actual, out, errors) = template(arguments, input);
        assert_eq!((actual, out.as_str()), (code, ""), "{arguments}: {errors}");
        assert!(errors.contains(message) && !errors.contains("CANARY"), "{arguments}: {errors}");
    }
}

#[test]
fn a_typing_mistake_is_reported_with_its_position_and_cause() {
    for (right, wrong, message) in [
        ("template:", "templte:", "line 12, column 5: spec.target.templte: unknown field; expected one of"),
        (
            "      data:",
            "      mergePolicy: merge\n      data:",
            "line 13, column 7: spec.target.template.mergePolicy: expected one of Replace, Merge",
        ),
        ("apiVersion", "apiversion", "line 1, column 1: apiversion: unknown field"),
        ("external-secrets.io/v1", "external-secret.io/v1", "line 1, column 1: apiVersion: expected one of"),
        ("io/v1", "io/v2", "line 1, column 1: apiVersion: expected one of external-secrets.io/v1"),
        ("ExternalSecret", "Externalsecret", "line 2, column 1: kind: expected one of ExternalSecret"),
        (
            "  name: database",
            "  name: database\n  label: {a: b}",
            "line 5, column 3: metadata.label: unknown field",
        ),
        (
            "  name: database",
            "\tname: database\n  namespace: shop",
            "line 4, column 1: a tab indents this line",
        ),
        ("key: team/database", "key: 7", "line 10, column 9: spec.dataFrom.0.extract.key: expected a string"),
        ("url: ", "my url: ", "line 14, column 9: spec.target.template.data.my url: a key of a Secret must"),
        ("url: ", "user: {{ .user }}\n        url: ", "line 14, column 16: a key is not a string"),
        (
            "      data:",
            "      templateFrom: [{literal: '{{ .password }}: x'}]\n      data:",
            "the result has an invalid key",
        ),
    ] {
        let (code, out, errors) =
            template("-f input --data values.json", example(0).replacen(right, wrong, 1));
        assert_eq!((code, out.as_str()), (1, ""), "{wrong}: {errors}");
        assert!(errors.contains(message) && !errors.contains("p@ss"), "{wrong}: {errors}");
    }
}

#[test]
fn a_setting_is_checked_as_by_the_operator() {
    for (annotation, code, message) in [
        (
            "coffer.dev/retire: 'true'",
            1,
            "line 5, column 17: the annotation coffer.dev/retire must be when-unused",
        ),
        ("coffer.dev/retrie: when-unused", 0, "did you mean coffer.dev/retire?"),
        ("coffer.dev/check-login: 'postgres://app:CANARY@db/app'", 1, "must not have a user or password"),
    ] {
        let annotated = format!("  name: database\n  annotations: {{{annotation}}}");
        let (actual, _, errors) =
            template("-f input --data values.json", example(0).replacen("  name: database", &annotated, 1));
        assert!(
            actual == code && errors.contains(message) && !errors.contains("CANARY"),
            "{actual} {errors}"
        );
    }
}

#[test]
fn a_missing_value_is_reported_once_and_with_the_flag_that_gives_it() {
    let (_, _, errors) = template("-f database.yaml", "");
    assert!(errors.matches("execute template").count() == 2 && errors.contains("--data"), "{errors}");
    assert!(template("-f input", "{{ .password }}").2.contains("--data"));
    assert!(!template("-f input", "{{ .password").2.contains("--data"));
}
