//! The situations: policies, their bindings, and the requests that they evaluate.

use crate::requests::Request;

/// A policy with its bindings, and the requests to send in its namespace.
pub(super) struct Situation {
    /// The name of the policy and of its namespace.
    pub(super) name: &'static str,
    /// Fields of the policy's `spec`.
    pub(super) spec: &'static str,
    /// Fields of the bindings' `spec`s.
    pub(super) bindings: &'static str,
    /// Each request's method, path, content type and body. A path is below the namespace in the core group, unless it
    /// starts with `GROUP/VERSION:` for another group or with `/` for an absolute path.
    asked: &'static [(&'static str, &'static str, &'static str, &'static str)],
}

impl Situation {
    pub(super) fn requests(&self) -> Vec<Request> {
        let each = self.asked.iter().map(|(method, path, kind, body)| {
            let path = match path.strip_prefix('/') {
                Some(_) => (*path).to_owned(),
                None => match path.split_once(':') {
                    Some((api, rest)) => format!("/apis/{api}/namespaces/{}/{rest}", self.name),
                    None => format!("/api/v1/namespaces/{}/{path}", self.name),
                },
            };
            (*method, &*Box::leak(path.into_boxed_str()), *kind, *body)
        });
        each.collect()
    }
}

const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";

/// The CRDs: a cluster-scoped parameter, a namespaced parameter, and a kind with two versions.
pub(super) const DEFINITIONS: &[&str] = &[
    r#"{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "limits.policy.example.com"},
        "spec": {"group": "policy.example.com", "scope": "Cluster", "names": {"plural": "limits", "kind": "Limit"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object",
                "properties": {"most": {"type": "integer"}, "word": {"type": "string"}}}}}]}}"#,
    r#"{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "words.policy.example.com"},
        "spec": {"group": "policy.example.com", "scope": "Namespaced", "names": {"plural": "words", "kind": "Word"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object",
                "properties": {"word": {"type": "string"}}}}}]}}"#,
    r#"{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "stages.policy.example.com"},
        "spec": {"group": "policy.example.com", "scope": "Namespaced", "names": {"plural": "stages", "kind": "Stage"},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": {"type": "object",
                    "properties": {"stage": {"type": "string"}, "status": {"type": "object", "properties": {"done": {"type": "boolean"}}}}}}},
                {"name": "v2", "served": true, "storage": false, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": {"type": "object",
                    "properties": {"stage": {"type": "string"}, "status": {"type": "object", "properties": {"done": {"type": "boolean"}}}}}}}]}}"#,
];

/// The paths that must be served before the first request.
pub(super) const SERVED: &[&str] = &[
    "/apis/policy.example.com/v1/limits",
    "/apis/policy.example.com/v1/words",
    "/apis/policy.example.com/v1/stages",
    "/apis/policy.example.com/v2/stages",
];

/// The parameter objects, each with the path at which it is created.
pub(super) const PARAMS: &[(&str, &str)] = &[
    (
        "/apis/policy.example.com/v1/limits",
        r#"{"apiVersion":"policy.example.com/v1","kind":"Limit","metadata":{"name":"wide"},"most":1,"word":"far"}"#,
    ),
    (
        "/apis/policy.example.com/v1/namespaces/shared/words",
        r#"{"apiVersion":"policy.example.com/v1","kind":"Word","metadata":{"name":"one","labels":{"l":"yes"}},"word":"v"}"#,
    ),
    (
        "/apis/policy.example.com/v1/namespaces/shared/words",
        r#"{"apiVersion":"policy.example.com/v1","kind":"Word","metadata":{"name":"two","labels":{"l":"no"}},"word":"w"}"#,
    ),
    (
        "/api/v1/namespaces/shared/configmaps",
        r#"{"metadata":{"name":"one","labels":{"l":"yes"}},"data":{"word":"v"}}"#,
    ),
    ("/api/v1/namespaces/shared/secrets", r#"{"metadata":{"name":"one"},"stringData":{"word":"v"}}"#),
    ("/api/v1/namespaces/own-params/configmaps", r#"{"metadata":{"name":"here"},"data":{"word":"x"}}"#),
];

/// The requests whose responses differ, each with the reason.
pub(super) const DIFFERENCES: &[(&str, &str)] = &[
    (
        "POST /api/v1/namespaces/secret-error/secrets?fieldManager=m application/json {\"metadata\":{\"name\":\"a\"},\"stringData\":{\"k\":\"v\"}}",
        "an error about a Secret holds none of it",
    ),
    (
        "POST /api/v1/namespaces/secret-params/configmaps?fieldManager=m application/json {\"metadata\":{\"name\":\"a\"},\"data\":{\"k\":\"v\"}}",
        "an error about a Secret holds none of it",
    ),
];

/// The default request of a situation, which creates a ConfigMap.
const CREATE: &[(&str, &str, &str, &str)] =
    &[("POST", "configmaps?fieldManager=m", JSON, r#"{"metadata":{"name":"a"},"data":{"k":"v"}}"#)];

/// A [`Situation`] from its name, the members of its spec, and optionally its bindings and its requests.
macro_rules! policy {
    ($name:literal, $spec:literal) => {
        policy!($name, $spec, "[{}]")
    };
    ($name:literal, $spec:literal, $bindings:literal) => {
        policy!($name, $spec, $bindings, CREATE)
    };
    ($name:literal, $spec:literal, $bindings:literal, $asked:expr) => {
        Situation { name: $name, spec: concat!("{", $spec, "}"), bindings: $bindings, asked: $asked }
    };
}

pub(super) const SITUATIONS: &[Situation] = &[
    // Messages, reasons and errors.
    policy!("passes", r#""validations":[{"expression":"object.data.k == 'v'"}]"#),
    policy!("refuses", r#""validations":[{"expression":"object.data.k == 'w'"}]"#),
    policy!("message", r#""validations":[{"expression":"false","message":" not this "}]"#),
    policy!(
        "message-expression",
        r#""validations":[{"expression":"false","message":"m","messageExpression":"'k is ' + string(object.data.k)"}]"#
    ),
    policy!(
        "message-fails",
        r#""validations":[{"expression":"false","message":"m","messageExpression":"string(object.data.nothing)"}]"#
    ),
    policy!("message-lines", r#""validations":[{"expression":"false","messageExpression":"'a\\nb'"}]"#),
    policy!("forbidden", r#""validations":[{"expression":"false","reason":"Forbidden"}]"#),
    policy!("too-large", r#""validations":[{"expression":"false","reason":"RequestEntityTooLarge"}]"#),
    policy!(
        "several",
        r#""validations":[{"expression":"true"},{"expression":"false","message":"first"},{"expression":"false","message":"second"}]"#
    ),
    policy!("error", r#""validations":[{"expression":"object.nothing == 1"}]"#),
    policy!("error-open", r#""failurePolicy":"Ignore","validations":[{"expression":"object.nothing == 1"}]"#),
    policy!(
        "refuses-open",
        r#""failurePolicy":"Ignore","validations":[{"expression":"object.nothing == 1"},{"expression":"false"}]"#
    ),
    // Validation actions.
    policy!(
        "warns",
        r#""validations":[{"expression":"false","message":"careful"},{"expression":"object.nothing == 1"}]"#,
        r#"[{"validationActions":["Warn"]}]"#
    ),
    policy!("audits", r#""validations":[{"expression":"false"}]"#, r#"[{"validationActions":["Audit"]}]"#),
    policy!(
        "warns-and-audits",
        r#""validations":[{"expression":"false"}]"#,
        r#"[{"validationActions":["Warn","Audit"]}]"#
    ),
    policy!("unbound", r#""validations":[{"expression":"false"}]"#, "[]"),
    // The variables that an expression can read.
    policy!(
        "request",
        r#""validations":[{"expression":"request.operation == 'CREATE' && request.resource.resource == 'configmaps' && request.kind.kind == 'ConfigMap' && request.name == 'a' && !request.dryRun && !has(request.subResource)"},
            {"expression":"false","messageExpression":"request.namespace + ' ' + request.requestKind.kind + ' ' + string(request.options.kind)"}]"#
    ),
    policy!(
        "namespace",
        r#""validations":[{"expression":"namespaceObject.metadata.labels.situation == 'namespace'"},
            {"expression":"false","messageExpression":"namespaceObject.metadata.name + ' ' + namespaceObject.status.phase + ' ' + namespaceObject.spec.finalizers.join(',')"}]"#
    ),
    policy!(
        "authorizer",
        r#""validations":[{"expression":"authorizer.group('').resource('secrets').namespace('x').check('get').allowed() && authorizer.requestResource.check('delete').allowed()"},
            {"expression":"authorizer.serviceAccount('x', 'nobody').group('').resource('secrets').check('get').allowed()","message":"nobody may not"}]"#
    ),
    policy!(
        "authorizer-in-message",
        r#""variables":[{"name":"may","expression":"authorizer.path('/').check('get').allowed()"}],"validations":[{"expression":"!variables.may","message":"m","messageExpression":"'may ' + string(variables.may)"}]"#
    ),
    policy!(
        "old",
        r#""validations":[{"expression":"oldObject == null || (object != null && oldObject.data.k == object.data.k)","message":"k stays"}]"#,
        "[{}]",
        &[
            ("POST", "configmaps?fieldManager=m", JSON, r#"{"metadata":{"name":"a"},"data":{"k":"v"}}"#),
            ("PATCH", "configmaps/a?fieldManager=m", MERGE, r#"{"data":{"k":"w"}}"#),
            ("PATCH", "configmaps/a?fieldManager=m", MERGE, r#"{"data":{"l":"w"}}"#),
            ("DELETE", "configmaps/a", "", ""),
        ]
    ),
    // Variables.
    policy!(
        "variables",
        r#""variables":[{"name":"k","expression":"object.data.k"},{"name":"twice","expression":"string(variables.k) + string(variables.k)"}],
            "validations":[{"expression":"variables.twice == 'vv'"},{"expression":"variables.twice == 'v'","messageExpression":"variables.twice"}]"#
    ),
    policy!(
        "variable-fails",
        r#""variables":[{"name":"a","expression":"object.nothing"}],"validations":[{"expression":"true || variables.a == 1"},{"expression":"variables.a == 1"}]"#
    ),
    policy!(
        "variable-has",
        r#""variables":[{"name":"a","expression":"object.data"}],"validations":[{"expression":"has(variables.a)"},{"expression":"has(variables.a.nothing)"}]"#
    ),
    policy!(
        "variable-optional",
        r#""variables":[{"name":"a","expression":"object.data"}],"validations":[{"expression":"variables.?a.?k.orValue('x') == 'v'"},{"expression":"variables.a.?nothing.orValue('x') == 'v'","message":"none"}]"#
    ),
    // Conditions.
    policy!(
        "condition-holds",
        r#""matchConditions":[{"name":"c","expression":"object.data.k == 'v'"}],"validations":[{"expression":"false"}]"#
    ),
    policy!(
        "condition-excludes",
        r#""matchConditions":[{"name":"c","expression":"object.nothing == 1"},{"name":"d","expression":"false"}],"validations":[{"expression":"false"}]"#
    ),
    policy!(
        "condition-error",
        r#""matchConditions":[{"name":"c","expression":"object.nothing == 1"},{"name":"d","expression":"object.other == 1"}],"validations":[{"expression":"true"}]"#
    ),
    policy!(
        "condition-error-open",
        r#""failurePolicy":"Ignore","matchConditions":[{"name":"c","expression":"object.nothing == 1"}],"validations":[{"expression":"false"}]"#
    ),
    policy!(
        "condition-namespace",
        r#""matchConditions":[{"name":"c","expression":"namespaceObject == null"}],"validations":[{"expression":"namespaceObject == null","message":"asked"}]"#
    ),
    // Budgets.
    policy!(
        "dear",
        r#""variables":[{"name":"ten","expression":"[0,1,2,3,4,5,6,7,8,9]"}],
            "validations":[{"expression":"variables.ten.all(a, variables.ten.all(b, variables.ten.all(c, variables.ten.all(d, variables.ten.all(e, variables.ten.all(f, a + b + c + d + e + f >= 0))))))"}]"#
    ),
    policy!(
        "dear-variable",
        r#""variables":[{"name":"v","expression":"[0,1,2,3,4,5,6,7,8,9].all(a, [0,1,2,3,4,5,6,7,8,9].all(b, [0,1,2,3,4,5,6,7,8,9].all(c, [0,1,2,3,4,5,6,7,8,9].all(d, [0,1,2,3,4,5,6,7,8,9].all(e, [0,1,2,3,4,5,6,7,8,9].all(f, a + b + c + d + e + f >= 0))))))"}],
            "validations":[{"expression":"variables.v"}]"#
    ),
    // Annotations.
    policy!(
        "annotates",
        r#""auditAnnotations":[{"key":"k","valueExpression":"'v'"},{"key":"n","valueExpression":"null"}]"#
    ),
    policy!(
        "annotation-fails",
        r#""auditAnnotations":[{"key":"k","valueExpression":"string(object.nothing)"}]"#,
        r#"[{"validationActions":["Warn"]}]"#
    ),
    policy!(
        "annotation-asks",
        r#""auditAnnotations":[{"key":"k","valueExpression":"authorizer.path('/').check('get').reason()"}]"#
    ),
    // Parameters.
    policy!(
        "params",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"object.data.k == params.data.word"},{"expression":"false","messageExpression":"string(params.kind) + ' ' + string(params.apiVersion) + ' ' + string(params.metadata.name)"}]"#,
        r#"[{"paramRef":{"name":"one","namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "own-params",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"object.data.k == params.data.word","messageExpression":"'not ' + string(params.data.word)"}]"#,
        r#"[{"paramRef":{"name":"here","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "custom-params",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Limit"},"validations":[{"expression":"size(object.data) > params.most","messageExpression":"string(params.kind) + ' ' + string(params.word)"}]"#,
        r#"[{"paramRef":{"name":"wide","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "selected-params",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Word"},"validations":[{"expression":"object.data.k != params.word","messageExpression":"string(params.metadata.name)"}]"#,
        r#"[{"paramRef":{"selector":{},"namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "labelled-params",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Word"},"validations":[{"expression":"object.data.k == params.word","messageExpression":"string(params.metadata.name)"}]"#,
        r#"[{"paramRef":{"selector":{"matchLabels":{"l":"no"}},"namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "missing-denied",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"false"}]"#,
        r#"[{"paramRef":{"name":"none","namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "missing-allowed",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"false"}]"#,
        r#"[{"paramRef":{"name":"none","namespace":"shared","parameterNotFoundAction":"Allow"}}]"#
    ),
    policy!(
        "missing-open",
        r#""failurePolicy":"Ignore","paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"false"}]"#,
        r#"[{"paramRef":{"selector":{"matchLabels":{"none":"here"}},"namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "no-reference",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"params != null","message":"none"}]"#
    ),
    policy!(
        "unknown-kind",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Unknown"},"validations":[{"expression":"true"}]"#,
        r#"[{"paramRef":{"name":"none","parameterNotFoundAction":"Allow"}}]"#
    ),
    policy!(
        "namespace-of-cluster",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Limit"},"validations":[{"expression":"true"}]"#,
        r#"[{"paramRef":{"name":"wide","namespace":"shared","parameterNotFoundAction":"Allow"}}]"#
    ),
    policy!(
        "cluster-request",
        r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},"validations":[{"expression":"true"}],
            "matchConstraints":{"objectSelector":{"matchLabels":{"situation-role":"yes"}},"resourceRules":[{"apiGroups":["rbac.authorization.k8s.io"],"apiVersions":["v1"],"resources":["clusterroles"],"operations":["*"]}]}"#,
        r#"[{"paramRef":{"name":"one","parameterNotFoundAction":"Allow"}}]"#,
        &[(
            "POST",
            "/apis/rbac.authorization.k8s.io/v1/clusterroles?fieldManager=m",
            JSON,
            r#"{"metadata":{"name":"asked","labels":{"situation-role":"yes"}}}"#
        )]
    ),
    // Several bindings, and what they match.
    policy!(
        "bindings",
        r#""paramKind":{"apiVersion":"policy.example.com/v1","kind":"Word"},"validations":[{"expression":"false","messageExpression":"string(params.metadata.name)"}]"#,
        r#"[{"validationActions":["Warn"],"paramRef":{"name":"two","namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    policy!(
        "binding-selects",
        r#""validations":[{"expression":"false"}]"#,
        r#"[{"matchResources":{"objectSelector":{"matchLabels":{"ask":"yes"}}}}]"#,
        &[
            ("POST", "configmaps?fieldManager=m", JSON, r#"{"metadata":{"name":"a"}}"#),
            (
                "POST",
                "configmaps?fieldManager=m",
                JSON,
                r#"{"metadata":{"name":"b","labels":{"ask":"yes"}}}"#
            ),
            ("PATCH", "configmaps/a?fieldManager=m", MERGE, r#"{"metadata":{"labels":{"ask":"yes"}}}"#),
        ]
    ),
    policy!(
        "binding-excludes",
        r#""validations":[{"expression":"false"}]"#,
        r#"[{"matchResources":{"excludeResourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"resources":["configmaps"],"operations":["*"],"resourceNames":["a"]}]}}]"#,
        &[
            ("POST", "configmaps?fieldManager=m", JSON, r#"{"metadata":{"name":"a"}}"#),
            ("POST", "configmaps?fieldManager=m", JSON, r#"{"metadata":{"name":"b"}}"#),
        ]
    ),
    policy!(
        "equivalent",
        r#""validations":[{"expression":"false","messageExpression":"string(object.apiVersion) + ' ' + request.resource.version + ' ' + request.requestResource.version"}],
            "matchConstraints":{"namespaceSelector":{"matchLabels":{"situation":"equivalent"}},"resourceRules":[{"apiGroups":["policy.example.com"],"apiVersions":["v2"],"resources":["stages"],"operations":["*"]}]}"#,
        "[{}]",
        &[
            (
                "POST",
                "policy.example.com/v1:stages?fieldManager=m",
                JSON,
                r#"{"apiVersion":"policy.example.com/v1","kind":"Stage","metadata":{"name":"a"},"stage":"x"}"#
            ),
            (
                "POST",
                "policy.example.com/v2:stages?fieldManager=m",
                JSON,
                r#"{"apiVersion":"policy.example.com/v2","kind":"Stage","metadata":{"name":"a"},"stage":"x"}"#
            ),
        ]
    ),
    // Secrets.
    policy!(
        "secret",
        r#""validations":[{"expression":"has(object.data) && has(object.data.k)","message":"k is needed"},{"expression":"!has(object.data.l)","message":"l is too much"}],
            "matchConstraints":{"namespaceSelector":{"matchLabels":{"situation":"secret"}},"resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"resources":["secrets"],"operations":["*"]}]}"#,
        "[{}]",
        &[
            ("POST", "secrets?fieldManager=m", JSON, r#"{"metadata":{"name":"a"}}"#),
            (
                "POST",
                "secrets?fieldManager=m",
                JSON,
                r#"{"metadata":{"name":"a"},"data":{"k":"dg==","l":"dg=="}}"#
            ),
        ]
    ),
    policy!(
        "secret-error",
        r#""validations":[{"expression":"int(object.data.k) == 1"}],
            "matchConstraints":{"namespaceSelector":{"matchLabels":{"situation":"secret-error"}},"resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"resources":["secrets"],"operations":["*"]}]}"#,
        "[{}]",
        &[("POST", "secrets?fieldManager=m", JSON, r#"{"metadata":{"name":"a"},"stringData":{"k":"v"}}"#)]
    ),
    policy!(
        "secret-params",
        r#""paramKind":{"apiVersion":"v1","kind":"Secret"},"validations":[{"expression":"int(params.data.word) == 1"}]"#,
        r#"[{"paramRef":{"name":"one","namespace":"shared","parameterNotFoundAction":"Deny"}}]"#
    ),
    // A policy that is itself invalid.
    policy!(
        "written",
        r#""validations":[{"expression":"true"}]"#,
        "[{}]",
        &[(
            "POST",
            "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies?dryRun=All",
            JSON,
            r#"{"metadata":{"name":"wrong"},"spec":{"matchConstraints":{"resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"resources":["pods"],"operations":["*"]}]},"variables":[{"name":"k","expression":"object.data.k"}],"matchConditions":[{"name":"c","expression":"variables.k == 1"}],"validations":[{"expression":"object.x in [1, "},{"expression":"1","reason":"Unauthorized"}]}}"#
        ),]
    ),
];
