//! Positions and warnings of `coffer config check`.

use std::path::Path;
use std::sync::Arc;

use coffer_config::check::Checker;
use coffer_sim::SeededRandom;

/// Checks a file of `kind` in three encodings. `body` starts on line 3, and `expected` has the start of each
/// finding.
#[track_caller]
fn check(kind: &str, body: &str, expected: &[&str]) {
    let api_version = match kind {
        "Policy" => "audit.k8s.io/v1",
        "EgressSelectorConfiguration" => "apiserver.k8s.io/v1beta1",
        _ => "apiserver.config.k8s.io/v1",
    };
    let source = format!("apiVersion: {api_version}\nkind: {kind}\n{body}\n");
    let windows = format!("\u{feff}{}", source.replace('\n', "\r\n"));

    let read = |path: &Path| match path.to_str() {
        Some("events") => Ok(EVENTS.into()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    let checker = Checker {
        read: &read,
        stat: &|_| Ok(true),
        authorizer_kubeconfig: &|_| Ok(()),
        admission_kubeconfig: &|_| Ok(()),
        random: Arc::new(SeededRandom::new(1)),
        kms_v1: true,
    };

    for bytes in [
        source.into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
    ] {
        let found = Vec::from_iter(checker.check(Path::new("f"), &bytes).iter().map(ToString::to_string));
        let starts_match = found.iter().zip(expected).all(|(found, start)| found.starts_with(start));
        assert!(starts_match && found.len() == expected.len(), "{body}: {found:#?}");
    }
}

const EVENTS: &str = r#"{"apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
"limits": [{"type": "User", "qps": 1, "burst": 1,
	"cachesize": 5}]}"#;

#[test]
fn unencrypted_secrets_and_kms_v1_are_warnings() {
    let kms = |version| format!("kms: {{apiVersion: {version}, name: a, endpoint: 'unix:///a'}}");
    for (resource, provider, expected) in [
        ("secrets", "identity: {}", Some("f:6:5: warning: identity is the first provider for Secrets")),
        ("'*.*'", "identity: {}", Some("f:6:5: warning: identity is the first provider for Secrets")),
        ("'*.apps'", &kms("v2"), Some("f:3:1: warning: no rule covers Secrets")),
        ("secrets", &kms("v1"), Some("f:6:11: warning: KMS v1 is deprecated")),
        ("'*.'", &kms("v2"), None),
        (
            "secrets",
            "aesgcm: {keys: [{name: a, secret: YQ==}]}",
            Some("f:6:31: error while parsing file: resources[0]"),
        ),
    ] {
        let body = format!(
            "resources:\n- resources: [{resource}]\n  providers:\n  - {provider}\n  - identity: {{}}"
        );
        check("EncryptionConfiguration", &body, expected.as_slice());
    }
}

#[test]
fn a_webhook_fails_open_only_before_another_authorizer() {
    const RBAC: &str = "- {type: RBAC, name: rbac}";
    for (policy, timeout, next, expected) in [
        ("NoOpinion", "3s", RBAC, Some("f:7:5: warning: this webhook fails open")),
        ("NoOpinion", "3s", "", None),
        ("Deny", "3s", RBAC, None),
        ("Deny", "3s", "- {type: AlwaysAllow, name: alwaysallow}", Some("f:11:4: warning: AlwaysAllow")),
        ("Deny", "31s", RBAC, Some("f:8:5: authorizers[0].timeout: Invalid value")),
        ("Deny", "soon", RBAC, Some("f:8:5: time: invalid duration")),
    ] {
        let body = format!(
            "authorizers:\n- type: Webhook\n  name: a\n  webhook:\n    failurePolicy: {policy}\n    timeout: {timeout}
    subjectAccessReviewVersion: v1\n    connectionInfo: {{type: KubeConfigFile, kubeConfigFile: /a}}\n{next}"
        );
        check("AuthorizationConfiguration", &body, expected.as_slice());
    }
}

#[test]
fn each_unusable_authorizer_is_reported_at_its_own_field() {
    let body = "authorizers:
- {type: Node, name: node}
- {type: RBAC, name: roles}
- type: Webhook
  name: a
  webhook:
    connectionInfo: {type: InClusterConfig}
    failurePolicy: Deny
    timeout: 3s
    subjectAccessReviewVersion: v1";
    let expected = [
        "f:5:16: expected name rbac for authorizer RBAC instead of roles",
        "f:9:22: authorizer a: an API server cannot use InClusterConfig",
    ];
    check("AuthorizationConfiguration", body, &expected);
}

#[test]
fn egress_proxies_are_warnings() {
    let body = "egressSelections:
- {name: etcd, connection: {proxyProtocol: Direct}}
- name: cluster
  connection: {proxyProtocol: GRPC, transport: {uds: {udsName: a}}}";
    check("EgressSelectorConfiguration", body, &["f:6:16: warning: coffer apiserver does not start"]);
    let body = "jwt:
- issuer: {egressSelectorType: cluster, url: 'https://a.example', audiences: [a]}
  claimMappings: {username: {claim: sub, prefix: a}}";
    check("AuthenticationConfiguration", body, &["f:4:12: warning: coffer apiserver does not start"]);
}

#[test]
fn unprefixed_groups_are_a_warning() {
    for (prefix, expected) in [
        ("''", Some("f:7:29: warning: without a prefix")),
        ("'oidc:'", None),
        ("null", Some("f:7:29: jwt[0].claimMappings.groups.prefix: Required value")),
    ] {
        let body = format!(
            "jwt:\n- issuer: {{url: 'https://a.example', audiences: [a]}}\n  claimMappings:
    username: {{claim: sub, prefix: a}}\n    groups: {{claim: groups, prefix: {prefix}}}"
        );
        check("AuthenticationConfiguration", &body, expected.as_slice());
    }
}

#[test]
fn plugin_files_are_followed_and_idle_entries_are_warnings() {
    let body = "plugins:
- {name: EventRateLimit, path: events}
- {name: PodSecurity, path: missing}
- {name: PodSecurity}
- {name: podsecurity}";
    let expected = [
        "events:3:2: warning: strict decoding error: unknown field \"limits[0].cachesize\"",
        "f:5:23: Couldn't open admission plugin configuration missing",
        "f:6:4: warning: only the first entry",
        "f:7:4: warning: no plugin with this name",
    ];
    check("AdmissionConfiguration", body, &expected);
    check(
        "WebhookAdmissionConfiguration",
        "staticManifestsDir: /a",
        &["f:3:1: warning: coffer apiserver does not"],
    );
}

#[test]
fn problems_of_the_whole_file_have_positions() {
    check("TracingConfiguration", "endpoint: a: b", &["f:3:12: yaml: line 3"]);
    check("TracingConfiguration", "---\nkind: Other", &["f:4:1: warning: only the first YAML document"]);
    check("Tracing", "", &["f:2:1: kind must be EncryptionConfiguration, "]);
    check("", "plugins: []", &["f:2:1: Object 'Kind' is missing"]);
    check("Policy", "rules:\n- level: All", &["f:4:3: rules[0].level: Unsupported value"]);
}
