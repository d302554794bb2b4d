//! Tests of the ValidatingAdmissionPolicy plugin. A test that follows one of upstream's names it in its comment.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{
    Admission, Admit as _, Attributes, Authorizer, Change, Decision, GroupResource, Operation,
    ServedResource, Trail, UserInfo,
};
use coffer_auth::testing::{ContextParts, MemoryObjects, OneForm, TestClock, block_on};
use coffer_types::codec::yaml;
use coffer_types::meta::GroupVersionKind;
use coffer_types::{Status, Value};

use super::ValidatingPolicies as Policies;
use super::validating::FAILURES_ANNOTATION;

/// An authorizer that allows everyone the verb `get`, and nothing else.
struct Readers;

#[async_trait]
impl Authorizer for Readers {
    async fn authorize(&self, wanted: &Attributes) -> (Decision, Option<String>) {
        let decision = match wanted.verb.as_str() {
            "get" => Decision::Allow("read".to_owned()),
            _ => Decision::NoOpinion(String::new()),
        };
        (decision, None)
    }
}

fn parse(text: &str) -> Value {
    yaml::decode_untyped(text.as_bytes()).expect(text).object
}

/// Builds the plugin from policies and bindings in YAML. `stored` lists other objects by group, plural and YAML.
fn plugin(policies: &[&str], bindings: &[&str], stored: &[(&str, &str, &str)]) -> Policies {
    let served = |group: &str, plural: &str, kind: &str, namespaced: bool| ServedResource {
        name: GroupResource::new(group, plural),
        version: "v1".to_owned(),
        kind: kind.to_owned(),
        namespaced,
    };
    let objects = MemoryObjects::serving(vec![
        served("", "configmaps", "ConfigMap", true),
        served("", "secrets", "Secret", true),
        served("", "namespaces", "Namespace", false),
        served("example.com", "limits", "Limit", false),
    ]);
    let namespace =
        "{metadata: {name: ns, uid: u, labels: {team: a}, managedFields: [{}]}, status: {phase: Active}}";
    for (group, plural, object) in stored.iter().chain([&("", "namespaces", namespace)]) {
        objects.put(group, plural, parse(object));
    }

    let plugin = Policies::new(Arc::new(objects), TestClock::at("2026-01-02T03:04:05Z"), Arc::new(Readers));
    set(&plugin, policies, bindings);
    plugin
}

/// Replaces the plugin's policies and bindings, after filling in the constraints that they omit.
fn set(plugin: &Policies, policies: &[&str], bindings: &[&str]) {
    let policies = policies.iter().map(|source| {
        let mut policy = parse(source);
        if policy.at(&["spec", "matchConstraints"]).is_none() {
            let rules = "[{apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: ['*']}]";
            policy.set(&["spec", "matchConstraints", "resourceRules"], parse(rules));
        }
        with_default_selectors(policy, "matchConstraints")
    });
    let bindings = bindings.iter().map(|source| with_default_selectors(parse(source), "matchResources"));

    plugin.source.policies.apply(Change::Reset(policies.collect()));
    plugin.source.bindings.apply(Change::Reset(bindings.collect()));
}

/// Adds the empty selectors that the server would default. A test opts out with `bare: true` in its constraints.
fn with_default_selectors(mut object: Value, field: &str) -> Value {
    let constraints = object.at(&["spec", field]).filter(|constraints| constraints.as_object().is_some());
    if constraints.is_some_and(|constraints| constraints.get("bare").is_none()) {
        for selector in ["namespaceSelector", "objectSelector"] {
            if object.at(&["spec", field, selector]).is_none() {
                object.set(&["spec", field, selector], Value::object());
            }
        }
    }
    object
}

/// The object that a request creates: its kind, `[GROUP:]PLURAL`, namespace and name.
struct About(&'static str, &'static str, &'static str, &'static str);

const CONFIG_MAP: About = About("ConfigMap", "configmaps", "ns", "a");

/// The code, reason and message of a denial, or `None` if the request was admitted.
type Refused = Option<(u16, String, String)>;

struct Answer {
    status: Result<(), Status>,
    warnings: Vec<String>,
    annotations: BTreeMap<String, String>,
}

impl Answer {
    fn refused(&self) -> Refused {
        let status = self.status.as_ref().err()?;
        Some((status.code, status.reason.to_string(), status.message.clone()))
    }

    fn text(&self) -> String {
        self.refused().map(|(_, _, text)| text).unwrap_or_default()
    }
}

fn ask_about(plugin: &Policies, About(kind, plural, namespace, name): About, object: &str) -> Answer {
    let (group, plural) = plural.split_once(':').unwrap_or(("", plural));
    let attributes = Attributes {
        user: UserInfo { name: "ann".to_owned(), groups: vec!["g".to_owned()], ..UserInfo::default() },
        group: group.to_owned(),
        version: "v1".to_owned(),
        resource: plural.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        resource_request: true,
        ..Attributes::default()
    };
    let forms = OneForm { kind: GroupVersionKind::new(group, "v1", kind), ..OneForm::default() };
    let parts = ContextParts {
        name: name.to_owned(),
        options: Value::object(),
        trail: Trail::kept(),
        ..ContextParts::default()
    };
    let request = Admission {
        attributes: &attributes,
        operation: Operation::Create,
        kind,
        old: None,
        dry_run: false,
        context: &parts.context(&forms),
    };

    let object = parse(object);
    let mut warnings = Vec::new();
    let status = block_on(plugin.validate(&request, Some(&object), &mut warnings));
    Answer { status, warnings, annotations: parts.trail.notes().annotations }
}

fn ask(plugin: &Policies) -> Answer {
    ask_about(plugin, CONFIG_MAP, "{metadata: {name: a, namespace: ns, labels: {x: y}}, data: {k: v}}")
}

const DENY: &str = "{metadata: {name: p}, spec: {validations: [{expression: 'false', message: Denied}]}}";
const BIND: &str = "{metadata: {name: b}, spec: {policyName: p, validationActions: [Deny]}}";
const DENIED: &str =
    "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: Denied";

fn denied(why: &str) -> String {
    DENIED.replace("Denied", why)
}

/// TestPluginNotReady.
#[test]
fn nothing_passes_before_the_policies_are_known() {
    let plugin =
        Policies::new(MemoryObjects::with(&[]), TestClock::at("2026-01-02T03:04:05Z"), Arc::new(Readers));
    let expected = "configmaps \"a\" is forbidden: not yet ready to handle request";
    assert_eq!(ask(&plugin).refused(), Some((403, "Forbidden".to_owned(), expected.to_owned())));
}

/// TestBasicPolicyDefinitionFailure.
#[test]
fn a_refusal_is_told_as_upstream() {
    let answer = ask(&plugin(&[DENY], &[BIND], &[]));
    assert_eq!(answer.refused(), Some((422, "Invalid".to_owned(), DENIED.to_owned())));
    let details = answer.status.expect_err("refused").details.expect("details");
    assert_eq!((details.name.as_str(), details.kind.as_str()), ("a", "configmaps"));
    let cause = DENIED.split_once("forbidden: ").expect("a message").1;
    let causes: Vec<_> =
        details.causes.iter().map(|cause| (&*cause.reason, &*cause.message, &*cause.field)).collect();
    assert_eq!(causes, [("", cause, "")]);
}

#[test]
fn the_reason_makes_the_code() {
    for (reason, code) in
        [("Unauthorized", 401), ("Forbidden", 403), ("RequestEntityTooLarge", 413), ("Invalid", 422)]
    {
        let policy = DENY.replace("message: Denied", &format!("message: Denied, reason: {reason}"));
        let answer = ask(&plugin(&[&policy], &[BIND], &[]));
        assert_eq!(answer.refused(), Some((code, reason.to_owned(), DENIED.to_owned())));
    }
}

/// TestDefinitionDoesntMatch, TestReconfigureBinding, TestRemoveDefinition, TestRemoveBinding.
#[test]
fn both_policy_and_binding_have_to_match() {
    let rules = |resource: &str| {
        format!(
            "resourceRules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [{resource}]}}]"
        )
    };
    let policy = |constraints: &str| {
        DENY.replace("spec: {", &format!("spec: {{matchConstraints: {{{constraints}}}, "))
    };
    let binding =
        |constraints: &str| BIND.replace("spec: {", &format!("spec: {{matchResources: {{{constraints}}}, "));
    let maps = rules("configmaps");
    let secrets = rules("secrets");

    for (policies, bindings, refused) in [
        (vec![policy(&maps)], vec![BIND.to_owned()], true),
        (vec![policy(&secrets)], vec![BIND.to_owned()], false),
        (
            vec![policy(&format!(
                "{maps}, excludeResourceRules: {}",
                maps.trim_start_matches("resourceRules: ")
            ))],
            vec![BIND.to_owned()],
            false,
        ),
        (vec![policy(&maps)], vec![binding(&maps)], true),
        (vec![policy(&maps)], vec![binding(&secrets)], false),
        (vec![policy(&maps)], vec![binding("namespaceSelector: {matchLabels: {team: a}}")], true),
        (vec![policy(&maps)], vec![binding("namespaceSelector: {matchLabels: {team: b}}")], false),
        (vec![policy(&maps)], vec![binding("objectSelector: {matchLabels: {x: y}}")], true),
        (vec![policy(&maps)], vec![binding("objectSelector: {matchLabels: {x: z}}")], false),
        (vec![policy(&maps)], vec![], false),
        (vec![], vec![BIND.to_owned()], false),
        (vec![policy(&maps)], vec![BIND.replace("policyName: p", "policyName: q")], false),
        (vec![policy(&maps)], vec![binding(&secrets), BIND.replace("name: b", "name: c")], true),
    ] {
        let policies: Vec<&str> = policies.iter().map(String::as_str).collect();
        let bindings: Vec<&str> = bindings.iter().map(String::as_str).collect();
        let plugin = plugin(&policies, &bindings, &[]);
        assert_eq!(ask(&plugin).status.is_err(), refused, "{policies:?} {bindings:?}");

        // Without its bindings, a policy denies nothing.
        set(&plugin, &policies, &[]);
        assert!(ask(&plugin).status.is_ok());
    }
}

#[test]
fn constraints_that_cannot_be_used_are_errors_of_configuration() {
    let policy = |constraints: &str| DENY.replace("spec: {", &format!("spec: {{{constraints}, "));
    let configured = |what: &str, why: &str| {
        let binding = if what == "binding" { " with binding 'b'" } else { "" };
        format!(
            "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p'{binding} denied request: failed to configure {what}: {why}"
        )
    };
    for (policy, binding, expected) in [
        (
            policy("matchConstraints: null"),
            BIND.to_owned(),
            configured("policy", "policy contained no match constraints, a required field"),
        ),
        (
            policy("matchConstraints: {bare: true}"),
            BIND.to_owned(),
            configured(
                "policy",
                "a nil namespace selector was passed, please ensure selectors are initialized properly",
            ),
        ),
        (
            DENY.to_owned(),
            BIND.replace("spec: {", "spec: {matchResources: {bare: true, namespaceSelector: {}}, "),
            configured(
                "binding",
                "a nil object selector was passed, please ensure selectors are initialized properly",
            ),
        ),
    ] {
        let answer = ask(&plugin(&[&policy], &[&binding], &[]));
        assert_eq!(answer.refused(), Some((422, "Invalid".to_owned(), expected)));
        let ignored = policy.replace("spec: {", "spec: {failurePolicy: Ignore, ");
        assert!(ask(&plugin(&[&ignored], &[&binding], &[])).status.is_ok());
    }
}

/// TestWarnValidationAction, TestAuditValidationAction, TestAllValidationActions.
#[test]
fn actions_are_done() {
    let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': Denied";
    for (actions, refused, warned, audited) in [
        ("Deny", true, false, false),
        ("Warn", false, true, false),
        ("Audit", false, false, true),
        ("Deny, Audit", true, false, true),
        ("Warn, Audit", false, true, true),
        ("Deny, Warn, Audit", true, true, true),
    ] {
        let binding = BIND.replace("[Deny]", &format!("[{actions}]"));
        let answer = ask(&plugin(&[DENY], &[&binding], &[]));
        assert_eq!(answer.status.is_err(), refused, "{actions}");
        assert_eq!(answer.warnings, if warned { vec![warning] } else { vec![] }, "{actions}");
        let quoted: Vec<String> = actions.split(", ").map(|action| format!("\"{action}\"")).collect();
        let expected = parse(&format!(
            "[{{message: Denied, policy: p, binding: b, expressionIndex: 0, validationActions: [{}]}}]",
            quoted.join(",")
        ));
        let found = answer.annotations.get(FAILURES_ANNOTATION).map(|text| parse(text));
        assert_eq!(found, audited.then_some(expected), "{actions}");
    }
}

/// TestAuditAnnotations.
#[test]
fn annotations_of_all_bindings_are_put_together() {
    let policy =
        "{metadata: {name: p}, spec: {paramKind: {apiVersion: v1, kind: ConfigMap}, auditAnnotations: [
        {key: same, valueExpression: '''v'''}, {key: own, valueExpression: params.data.v + ''}]}}";
    let binding = |name: &str, param: &str| {
        format!(
            "{{metadata: {{name: {name}}}, spec: {{policyName: p, validationActions: [Deny],
            paramRef: {{name: {param}, namespace: params, parameterNotFoundAction: Deny}}}}}}"
        )
    };
    let param =
        |name: &str| format!("{{metadata: {{name: {name}, namespace: params}}, data: {{v: of {name}}}}}");
    let one = param("one");
    let two = param("two");
    let stored = [("", "configmaps", one.as_str()), ("", "configmaps", two.as_str())];

    let answer = ask(&plugin(&[policy], &[&binding("b1", "one"), &binding("b2", "two")], &stored));
    assert!(answer.status.is_ok());
    let expected = [("p/own", "of one, of two"), ("p/same", "v")];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(answer.annotations.into_iter().collect::<Vec<_>>(), expected);

    // An annotation that fails denies the request, whatever the binding's actions are.
    let wrong = policy.replace("params.data.v", "params.data.w");
    let warn = binding("b", "one").replace("[Deny]", "[Warn]");
    let expected = denied("expression 'params.data.w + ''' resulted in error: no such key: w");
    let answer = ask(&plugin(&[&wrong], &[&warn], &stored));
    assert_eq!(answer.refused(), Some((422, "Invalid".to_owned(), expected)));
    let ignored = wrong.replace("spec: {", "spec: {failurePolicy: Ignore, ");
    assert!(ask(&plugin(&[&ignored], &[&warn], &stored)).status.is_ok());
}

const NAMESPACED: &str =
    "{metadata: {name: p}, spec: {paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [
    {expression: 'params == null', messageExpression: string(params.metadata.name)}]}}";
const OF_CLUSTER: &str = "{metadata: {name: p}, spec: {paramKind: {apiVersion: example.com/v1, kind: Limit}, validations: [
    {expression: 'params == null', messageExpression: string(params.kind) + string(params.apiVersion) + string(params.metadata.name)}]}}";

fn with_params(reference: &str) -> String {
    BIND.replace("[Deny]", &format!("[Deny], paramRef: {reference}"))
}

/// TestParamRef, TestNamespaceParamRefName, TestNamespaceParamRefClusterScopedParamError, TestEmptyParamRef,
/// TestEmptyParamSource, TestInvalidParamSourceInstanceName.
#[test]
fn parameters_are_found_as_upstream() {
    let stored = [
        ("", "configmaps", "{metadata: {name: one, namespace: ns, labels: {l: yes}}}"),
        ("", "configmaps", "{metadata: {name: two, namespace: ns, labels: {l: no}}}"),
        ("", "configmaps", "{metadata: {name: three, namespace: other, labels: {l: yes}}}"),
        ("example.com", "limits", "{metadata: {name: wide, labels: {l: yes}}}"),
    ];
    let node = || About("Node", "nodes", "", "n");
    let configured = |why: &str| format!("failed to configure binding: {why}");
    let missing = configured("no params found for policy binding with `Deny` parameterNotFoundAction");
    let no_namespace =
        configured("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources");
    let missing = missing.as_str();
    let no_namespace = no_namespace.as_str();

    for (policy, reference, of_map, of_node) in [
        (NAMESPACED, "{name: one, parameterNotFoundAction: Deny}", "one", no_namespace),
        (NAMESPACED, "{name: three, namespace: other, parameterNotFoundAction: Deny}", "three", "three"),
        (NAMESPACED, "{name: three, parameterNotFoundAction: Deny}", missing, no_namespace),
        (NAMESPACED, "{name: three, parameterNotFoundAction: Allow}", "", no_namespace),
        (NAMESPACED, "{selector: {}, parameterNotFoundAction: Deny}", "one", no_namespace),
        (
            NAMESPACED,
            "{selector: {matchLabels: {l: 'no'}}, parameterNotFoundAction: Deny}",
            "two",
            no_namespace,
        ),
        (
            NAMESPACED,
            "{selector: {matchLabels: {l: x}}, namespace: other, parameterNotFoundAction: Deny}",
            missing,
            missing,
        ),
        (
            NAMESPACED,
            "{selector: {matchLabels: {l: x}}, namespace: other, parameterNotFoundAction: Allow}",
            "",
            "",
        ),
        (NAMESPACED, "null", "", ""),
        (
            OF_CLUSTER,
            "{name: wide, parameterNotFoundAction: Deny}",
            "Limitexample.com/v1wide",
            "Limitexample.com/v1wide",
        ),
        (
            OF_CLUSTER,
            "{selector: {matchLabels: {l: 'yes'}}, parameterNotFoundAction: Deny}",
            "Limitexample.com/v1wide",
            "Limitexample.com/v1wide",
        ),
        (OF_CLUSTER, "{name: narrow, parameterNotFoundAction: Deny}", missing, missing),
        (OF_CLUSTER, "{name: narrow, parameterNotFoundAction: Allow}", "", ""),
        (
            OF_CLUSTER,
            "{name: wide, namespace: ns, parameterNotFoundAction: Deny}",
            "failed to configure binding: paramRef.namespace must not be provided for a cluster-scoped `paramKind`",
            "failed to configure binding: paramRef.namespace must not be provided for a cluster-scoped `paramKind`",
        ),
    ] {
        let stored = stored.map(|(group, plural, object)| {
            (group, plural, object.replace("l: yes", "l: 'yes'").replace("l: no", "l: 'no'"))
        });
        let stored: Vec<_> =
            stored.iter().map(|(group, plural, object)| (*group, *plural, object.as_str())).collect();
        let plugin = plugin(&[policy], &[&with_params(reference)], &stored);
        for (answer, why, about) in [
            (ask(&plugin), of_map, "configmaps \"a\""),
            (ask_about(&plugin, node(), "{metadata: {name: n}}"), of_node, "nodes \"n\""),
        ] {
            let expected = match why {
                "" => String::new(),
                why => denied(why).replace("configmaps \"a\"", about),
            };
            assert_eq!(answer.text(), expected, "{policy} {reference} {about}");
        }
    }

    // A `paramRef` is ignored if the policy has no `paramKind`.
    let text =
        ask(&plugin(&[DENY], &[&with_params("{name: none, parameterNotFoundAction: Deny}")], &[])).text();
    assert_eq!(text, DENIED);
}

#[test]
fn every_parameter_is_held_against_the_request() {
    let policy = "{metadata: {name: p}, spec: {paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [
        {expression: 'object.data.k != params.data.k', messageExpression: string(params.metadata.name)}]}}";
    let stored = [
        ("", "configmaps", "{metadata: {name: one, namespace: ns}, data: {k: other}}"),
        ("", "configmaps", "{metadata: {name: two, namespace: ns}, data: {k: v}}"),
        ("", "configmaps", "{metadata: {name: zwei, namespace: ns}, data: {k: v}}"),
    ];
    let binding =
        with_params("{selector: {}, parameterNotFoundAction: Deny}").replace("[Deny]", "[Deny, Warn]");
    let answer = ask(&plugin(&[policy], &[&binding], &stored));
    assert_eq!(answer.text(), denied("two"));
    assert_eq!(answer.warnings.len(), 2);
}

/// TestInvalidParamSourceGVK.
#[test]
fn a_kind_of_parameters_that_nobody_knows_refuses() {
    for (api_version, shown) in [("example.com/v1", "example.com/v1"), ("v1", "/v1")] {
        let policy = DENY
            .replace("spec: {", &format!("spec: {{paramKind: {{apiVersion: {api_version}, kind: Bad}}, "));
        let binding = with_params("{name: a, parameterNotFoundAction: Deny}");
        let expected = format!(
            "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'p' denied request: failed to configure policy: failed to find resource referenced by paramKind: '{shown}, Kind=Bad'"
        );
        assert_eq!(ask(&plugin(&[&policy], &[&binding], &[])).text(), expected);
        let ignored = policy.replace("spec: {", "spec: {failurePolicy: Ignore, ");
        assert!(ask(&plugin(&[&ignored], &[&binding], &[])).status.is_ok());
    }
}

#[test]
fn expressions_see_what_upstream_shows() {
    for expression in [
        "object.metadata.name == 'a' && oldObject == null",
        "request.operation == 'CREATE' && request.name == 'a' && request.namespace == 'ns'",
        "request.kind.kind == 'ConfigMap' && request.resource.resource == 'configmaps'",
        "request.userInfo.username == 'ann' && 'g' in request.userInfo.groups",
        "!has(request.subResource) && !request.dryRun",
        "namespaceObject.metadata.name == 'ns' && namespaceObject.metadata.labels.team == 'a'",
        "namespaceObject.status.phase == 'Active'",
        "authorizer.group('').resource('secrets').namespace('ns').check('get').allowed()",
        "authorizer.requestResource.check('get').allowed() && !authorizer.requestResource.check('delete').allowed()",
    ] {
        let policy =
            format!("{{metadata: {{name: p}}, spec: {{validations: [{{expression: \"{expression}\"}}]}}}}");
        assert_eq!(ask(&plugin(&[&policy], &[BIND], &[])).text(), "", "{expression}");
    }

    // `namespaceObject` is null in match conditions, and for cluster-scoped objects.
    let policy =
        "{metadata: {name: p}, spec: {matchConditions: [{name: c, expression: 'namespaceObject == null'}],
        validations: [{expression: 'namespaceObject == null', message: in one}]}}";
    let plugin = plugin(&[policy], &[BIND], &[]);
    assert_eq!(ask(&plugin).text(), denied("in one"));
    assert!(ask_about(&plugin, About("Node", "nodes", "", "n"), "{metadata: {name: n}}").status.is_ok());
    let namespace = About("Namespace", "namespaces", "new", "new");
    assert!(ask_about(&plugin, namespace, "{metadata: {name: new}}").status.is_ok());
}

#[test]
fn a_namespace_that_is_not_there_is_not_found() {
    let plugin = plugin(&[DENY], &[BIND], &[]);
    let answer = ask_about(&plugin, About("ConfigMap", "configmaps", "gone", "a"), "{metadata: {name: a}}");
    let expected = (404, "NotFound".to_owned(), "namespaces \"gone\" not found".to_owned());
    assert_eq!(answer.refused(), Some(expected));
}

#[test]
fn policies_are_asked_about_webhooks_but_not_about_policies() {
    let plugin = plugin(&[DENY], &[BIND], &[]);
    for (kind, plural, refused) in [
        ("ValidatingAdmissionPolicy", "admissionregistration.k8s.io:validatingadmissionpolicies", false),
        (
            "ValidatingAdmissionPolicyBinding",
            "admissionregistration.k8s.io:validatingadmissionpolicybindings",
            false,
        ),
        ("MutatingAdmissionPolicy", "admissionregistration.k8s.io:mutatingadmissionpolicies", false),
        (
            "MutatingAdmissionPolicyBinding",
            "admissionregistration.k8s.io:mutatingadmissionpolicybindings",
            false,
        ),
        (
            "ValidatingWebhookConfiguration",
            "admissionregistration.k8s.io:validatingwebhookconfigurations",
            true,
        ),
        ("TokenReview", "authentication.k8s.io:tokenreviews", false),
        ("SubjectAccessReview", "authorization.k8s.io:subjectaccessreviews", false),
        ("Node", "nodes", true),
    ] {
        let answer = ask_about(&plugin, About(kind, plural, "", "x"), "{metadata: {name: x}}");
        assert_eq!(answer.status.is_err(), refused, "{plural}");
    }
}

#[test]
fn an_error_about_a_secret_holds_none_of_it() {
    let policy = |params: &str, expression: &str| {
        format!("{{metadata: {{name: p}}, spec: {{{params}validations: [{{expression: '{expression}'}}]}}}}")
    };
    let secret = "{metadata: {name: s, namespace: ns}, data: {k: dmFsdWU=}}";
    let own = policy("", "int(object.data.k) == 1");
    let answer = ask_about(&plugin(&[&own], &[BIND], &[]), About("Secret", "secrets", "ns", "s"), secret);
    let expected = "secrets \"s\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: expression 'int(object.data.k) == 1' resulted in error: <content redacted>";
    assert_eq!(answer.text(), expected);

    let from_params = policy("paramKind: {apiVersion: v1, kind: Secret}, ", "int(params.data.k) == 1");
    let binding = with_params("{name: s, parameterNotFoundAction: Deny}");
    let answer = ask(&plugin(&[&from_params], &[&binding], &[("", "secrets", secret)]));
    assert_eq!(
        answer.text(),
        denied("expression 'int(params.data.k) == 1' resulted in error: <content redacted>")
    );
}

/// TestMultiplePoliciesSharedParamType: every policy is evaluated, and the response names the first that denies.
#[test]
fn all_policies_are_asked() {
    let one = DENY.replace("name: p", "name: p1");
    let two = DENY.replace("name: p", "name: p2");
    let bind = |name: &str, policy: &str| {
        BIND.replace("name: b", &format!("name: {name}"))
            .replace("policyName: p", &format!("policyName: {policy}"))
            .replace("[Deny]", "[Warn, Deny]")
    };
    let answer = ask(&plugin(&[&two, &one], &[&bind("b2", "p2"), &bind("b1", "p1")], &[]));
    assert_eq!(answer.text(), DENIED.replace("'p'", "'p1'").replace("'b'", "'b1'"));
    assert_eq!(answer.warnings.len(), 2);
}

/// The match conditions of upstream's TestValidate.
#[test]
fn conditions_decide_before_validations() {
    let failed = denied("expression 'object.nothing == 1' resulted in error: no such key: nothing");
    for (more, expected) in [
        ("matchConditions: [{expression: 'true'}]", DENIED),
        ("matchConditions: [{expression: 'false'}]", ""),
        ("matchConditions: [{expression: object.nothing == 1}, {expression: 'false'}]", ""),
        ("matchConditions: [{expression: object.nothing == 1}]", &failed),
        ("failurePolicy: Ignore, matchConditions: [{expression: object.nothing == 1}]", ""),
    ] {
        let policy = DENY.replace("validations:", &format!("{more}, validations:"));
        assert_eq!(ask(&plugin(&[&policy], &[BIND], &[])).text(), expected, "{more}");
    }
}
