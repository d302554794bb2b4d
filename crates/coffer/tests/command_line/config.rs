//! `coffer config check` reports the same errors as kube-apiserver.

use coffer_sim::encryption_configs as cases;
use coffer_sim::peers::run;

use super::fixture::{Fixture, coffer};

/// Runs the program on every test case of the loader. The expected messages are kube-apiserver's.
#[test]
fn config_check_says_what_the_original_says() {
    let fixture = Fixture::new();
    let mut wrong = Vec::new();
    let mut rejected = 0;
    let position = regex::Regex::new(r"(?m)^encryption\.yaml:\d+:\d+: ").expect("a pattern");

    for case in cases::all() {
        std::fs::write(fixture.path().join("encryption.yaml"), &case.config).expect("written");
        let ran = run(coffer(fixture.path()).args(["config", "check", "encryption.yaml"]));
        let findings = position.split(&ran.stderr).skip(1).map(str::trim_end);
        let errors = Vec::from_iter(findings.filter(|finding| !finding.starts_with("warning: ")));

        let is_expected = match errors.as_slice() {
            [] => case.expected.is_empty() && ran.stdout == "encryption.yaml: ok\n",
            // Nothing marks these files as encryption configurations.
            _ if !case.config.contains("Encryption") => !case.expected.is_empty(),
            [error] => *error == case.expected,
            // Upstream joins several errors behind one prefix.
            errors => {
                errors.iter().flat_map(|error| error.split(": ")).all(|part| case.expected.contains(part))
            }
        };

        rejected += usize::from(!errors.is_empty());
        if !is_expected || ran.code != i32::from(!errors.is_empty()) {
            wrong.push(format!("{}\n  expected {:?}\n  actual   {ran:?}", case.name, case.expected));
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(rejected >= 15, "only {rejected} cases are refused");
}

#[test]
fn warnings_fail_the_check_only_on_request() {
    let fixture = Fixture::new();
    let kms_v1 = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
        resources: [{resources: [secrets], providers: [{kms: {name: a, endpoint: 'unix:///a'}}]}]";
    std::fs::write(fixture.path().join("kms.yaml"), kms_v1).expect("written");
    for (flags, code) in
        [("", 1), ("--feature-gates=KMSv1=true", 0), ("--feature-gates=KMSv1=true --warnings-as-errors", 1)]
    {
        let output =
            run(coffer(fixture.path()).args(["config", "check", "kms.yaml"]).args(flags.split_whitespace()));
        assert!(
            output.code == code && output.stderr.contains("kms.yaml:3:49: warning: KMS v1"),
            "{output:?}"
        );
    }
}

#[test]
fn the_kubeconfigs_of_webhooks_are_loaded_without_running_plugins() {
    let fixture = Fixture::new();
    let write = |name, content: String| std::fs::write(fixture.path().join(name), content).expect("written");
    let header = "apiVersion: apiserver.config.k8s.io/v1";
    let path = fixture.path().join("hook").display().to_string();
    write("admission", format!("{header}\nkind: WebhookAdmissionConfiguration\nkubeConfigFile: {path}"));
    write(
        "authorization",
        format!(
            "{header}\nkind: AuthorizationConfiguration\nauthorizers:
- type: Webhook\n  name: a\n  webhook:\n    connectionInfo: {{type: KubeConfigFile, kubeConfigFile: '{path}'}}
    timeout: 3s\n    failurePolicy: Deny\n    subjectAccessReviewVersion: v1"
        ),
    );

    let kubeconfig = |user: &str| {
        format!("clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:1'}}}}]\nusers: [{{name: a, user: {user}}}]
contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\ncurrent-context: a")
    };
    let plugin = "{exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: ./absent}}";

    for (file, content, expected) in [
        ("authorization", kubeconfig(plugin), ""),
        ("authorization", kubeconfig("{tokenFile: absent}"), "authorization:7:44: cannot use the kubeconfig"),
        ("admission", kubeconfig("{token: a}"), ""),
        ("admission", "kind: Policy".to_owned(), "admission:3:1: cannot use the kubeconfig"),
    ] {
        write("hook", content);
        let output = run(coffer(fixture.path()).args(["config", "check", file]));
        assert!(
            output.code == i32::from(!expected.is_empty()) && output.stderr.starts_with(expected),
            "{output:?}"
        );
    }
}

/// One bad file does not hide the others, and the exit code is that of the worst.
#[test]
fn every_file_is_checked() {
    let fixture = Fixture::new();
    let good = cases::all().into_iter().find(|case| case.expected.is_empty()).expect("a good case");
    std::fs::write(fixture.path().join("good.yaml"), good.config).expect("written");
    let check = |files: &[&str]| run(coffer(fixture.path()).args(["config", "check"]).args(files));

    let ran = check(&["file", "good.yaml", "missing"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (3, "good.yaml: ok\n"));
    assert_eq!(
        ran.stderr.lines().filter(|line| !line.starts_with(' ') && !line.contains(": warning: ")).count(),
        2,
        "{}",
        ran.stderr
    );
    assert_eq!(check(&["good.yaml", "file"]).code, 1);
    assert_eq!(check(&["good.yaml", "good.yaml"]).code, 0);
}

#[test]
fn a_file_without_a_kind_is_not_taken_for_an_encryption_configuration() {
    let fixture = Fixture::new();
    for (content, expected) in [
        ("", "the file is empty"),
        ("# hunter2\n", "the file is empty"),
        ("hunter2", "not an object"),
        ("rules:\n- level: [hunter2\n", "not valid YAML or JSON"),
        ("resources:\n- providers: [hunter2\n", "encryption provider configuration"),
    ] {
        std::fs::write(fixture.path().join("f"), content).expect("written");
        let ran = run(coffer(fixture.path()).args(["config", "check", "f"]));
        assert!(ran.code == 1 && ran.stderr.contains(expected) && !ran.stderr.contains("hunter2"), "{ran:?}");
    }
}
