//! The intended differences from kube-apiserver. Each has a row in docs/reference/api-server.md, and regular
//! expressions that match it.

/// The limit on the number of known differences.
pub(super) const AT_MOST: usize = 20;

/// A known difference. All fields except `row` are regular expressions that must match in full.
pub(super) struct Known {
    /// The first cell of its row in docs/reference/api-server.md.
    pub(super) row: &'static str,
    /// Matches the titles of the requests whose responses may differ.
    pub(super) requests: &'static str,
    /// Matches the JSON pointers into the masked response that may differ.
    pub(super) fields: &'static str,
    /// Matches kube-apiserver's value at that pointer, which is empty if the field is absent.
    pub(super) theirs: &'static str,
    /// Matches Coffer's value at that pointer.
    pub(super) ours: &'static str,
}

const ANY: &str = ".*";

pub(super) const KNOWN: &[Known] = &[
    Known {
        row: "patch whose result does not decode",
        requests: ".*: PATCH .*",
        fields: "/body/message|/body/details/causes/0/message",
        theirs: r#"( "" is invalid: patch: )?Invalid value: ".*"#,
        ours: r#"( "" is invalid: patch: )?Invalid value: "<secret contents redacted>": .*"#,
    },
    Known {
        row: "body of a Secret, token or custom resource that does not decode",
        requests: ANY,
        fields: "/body/message",
        theirs: "the object provided is unrecognized .*",
        ours: "the object provided is unrecognized .*<content redacted>.*",
    },
    Known {
        row: "value in the error of a strategic merge patch",
        requests: ".*: PATCH .*strategic-merge-patch.*",
        fields: "/body/message",
        theirs: r"unknown patch type: .*|The order in patch list.*|map: map\[.*",
        ours: "unknown patch type in map|The order in patch list doesn't match .*|map does not contain .*",
    },
    Known {
        row: "value of the wrong type in an applied object",
        requests: ".*: PATCH .*apply-patch.*",
        fields: "/body/message",
        theirs: "failed to (create typed patch|convert new) object .*",
        ours: r"failed to create typed patch object .*: expected \w+, got .*|illegal base64 data at input byte \d+",
    },
    Known {
        row: "groups, kinds and subresources of the API",
        requests: r"discovery: GET /apis?\b.*|transport: (GET /(apis?/|api/v1/|index.html)|\w+ /apis|GET \S+/pods/x/log)|subresources: POST \S+/bindings .*",
        fields: r"/body/(groups|resources|paths|items/\d+/versions/\d+/resources)|/code|/body/(code|details|message|reason|status|metadata).*",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "OpenAPI documents over HTTP",
        requests: r"(transport|discovery): \w+ /openapi/.*",
        fields: "/headers/(last-modified|vary|etag|content-type|x-content-type-options)(/0)?|/form|/body",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "aggregated discovery in YAML and protobuf",
        requests: r"discovery: GET /apis? \[accept: application/(vnd.kubernetes.protobuf|yaml);g=apidiscovery.*",
        fields: "/form|/headers/.*",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "server identity",
        requests: r"transport: (GET /version/|POST /metrics|GET /healthz\?verbose.*)",
        fields: "/body(/(buildDate|compiler|gitCommit|gitVersion|gitTreeState|goVersion|platform))?|/headers/content-type/0",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "exact list of a future revision",
        requests: "collections: GET .*resourceVersion=99999999999&resourceVersionMatch=Exact.*",
        fields: "/body/details/retryAfterSeconds|/headers/retry-after",
        theirs: r#"1|\["1"\]"#,
        ours: "",
    },
    Known {
        row: "watch with a `continue` token",
        requests: "watchrefusals: GET .*&continue=x.*",
        fields: "/code|/form|/body.*|/headers/.*",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "watch of PartialObjectMetadataList",
        requests: r"watch\w+: GET .*as=PartialObjectMetadataList.*",
        fields: "/body|/form",
        theirs: r#"\[\]|\[""\]|events|text"#,
        ours: ANY,
    },
    Known {
        row: "JSON and YAML nesting",
        requests: r"transport: POST .*\[\[\[\[.*",
        fields: "/body/message",
        theirs: ".*unexpected end of JSON input.*",
        ours: ".*exceeded max depth.*",
    },
    Known {
        row: "managedFields of a token request",
        requests: r"(subresources|access): POST \S+/token\b.*",
        fields: r"/body/metadata/managedFields/0/fieldsV1/f:spec/f:boundObjectRef(/\.)?",
        theirs: "",
        ours: r"\{\}",
    },
    Known {
        row: "pods",
        requests: "(pods|update|patch): .*/pods.*",
        fields: "/code|/body/.*|/headers/warning",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "invalid CRDs and custom resources",
        requests: "(definitions|customresourcedefinitions|widgets): .*",
        fields: "/code|/body/(message|details|code|reason|status/conditions).*|/headers/warning",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "metadata and paths of access reviews",
        requests: "access: POST /apis/authorization.k8s.io/.*",
        fields: "/code|/body/.*",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "wording of decoding errors",
        requests: "(validation|apply|collections|access|discovery): .*",
        fields: "/body/message|/body/status/error",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: "continued list served from the cache",
        requests: "collections: GET .*resourceVersion=0&continue=.*",
        fields: "/body/(items|metadata/continue|metadata/remainingItemCount)",
        theirs: ANY,
        ours: ANY,
    },
    Known {
        row: NOT_IN_EVERY_RUN,
        requests: "applywidgets: PATCH .*",
        fields: "/body/metadata/resourceVersion",
        theirs: "NEW VERSION",
        ours: "LAST VERSION",
    },
];

/// The one difference that need not occur, because the same two builds differ in it only in some runs.
pub(super) const NOT_IN_EVERY_RUN: &str = "apply that only drops fields of no owner";
