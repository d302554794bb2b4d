//! Webhook authorizers: the requests that they receive, and the outcome of each kind of response or failure.

use coffer_sim::mocks::{Fault, MockServer, Request, Response};
use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::server::{Files, Server};
use super::{Results, Side, compare, document};

pub(super) type Hook = MockServer<fn(&Request) -> Option<Response>>;
pub(super) const SECRETS: &str = "/api/v1/namespaces/default/secrets";

#[test]
fn webhooks_have_the_same_outcomes_as_upstream() {
    let results = compare("access-authorizers", scenario);
    for fault in ["hang", "close", "garbage"] {
        let code = |user| &results[&format!("{fault}: {user}")]["code"];
        assert_eq!(
            [code("strict-reader"), code("lenient-reader"), code("lenient-stranger")],
            [500, 404, 500]
        );
    }
}

/// A webhook that decides by the name of the object.
pub(super) fn hook() -> Hook {
    Hook::https(|request| {
        let mut review = request.json();
        review["status"] = match review["spec"]["resourceAttributes"]["name"].as_str() {
            Some("allow") => json!({"allowed": true, "reason": "on call", "evaluationError": "ignored"}),
            Some("deny") => json!({"denied": true, "reason": "<frozen>"}),
            Some("both") => json!({"allowed": true, "denied": true}),
            _ => json!({"reason": "not my business"}),
        };
        Some(Response::json(200, &review))
    })
}

/// The requests that `hook` receives during `action`, with the action's result.
pub(super) fn observed(hook: &Hook, action: impl FnOnce() -> Value) -> Value {
    let before = hook.requests().len();
    let result = action();
    let calls = hook.requests().split_off(before).into_iter().map(|exchange| exchange.request);
    let calls =
        calls.map(|call| json!([call.line(), call.bearer(), call.header("content-type"), call.json()]));
    json!({"result": result, "calls": Value::from_iter(calls)})
}

fn scenario(side: Side) -> Results {
    let files = Files::new();
    let hook = hook();
    let conditions = |all: &[&str]| Value::from_iter(all.iter().map(|source| json!({"expression": source})));
    let strict = json!({"matchConditions": conditions(&["request.user.startsWith('strict')"])});
    let lenient = json!({
        "failurePolicy": "NoOpinion", "subjectAccessReviewVersion": "v1beta1", "cacheUnauthorizedRequests": false,
        "matchConditions": conditions(&["request.user.startsWith('lenient')"]),
    });
    let conditional = json!({"cacheAuthorizedRequests": false, "matchConditions": conditions(&[
        "request.user != 'conditional' || request.resourceAttributes.namespace == 'default'",
        "request.uid == 'conditional-uid' && 'people' in request.groups && size(request.extra) == 0",
        "request.?nonResourceAttributes.path.orValue('') != '/version'",
        "!has(request.resourceAttributes.labelSelector) || request.resourceAttributes.labelSelector.requirements.all(r, r.key != 'skip')",
    ])});

    let authorizers = json!([
        files.webhook("strict", &hook, &strict), files.webhook("lenient", &hook, &lenient),
        files.webhook("conditional", &hook, &conditional), {"type": "AlwaysDeny", "name": "alwaysdeny"},
        {"type": "Node", "name": "node"}, {"type": "RBAC", "name": "rbac"},
    ]);
    let config = document("AuthorizationConfiguration", &json!({"authorizers": authorizers}));
    let server = Server::start(side, &files, &[files.flag("authorization-config", config)]);

    let rule = json!({"verbs": ["get", "create"], "resources": ["secrets"]});
    server.grant("", &["ann", "strict-reader", "lenient-reader"], &rule);

    let mut results = Results::new();
    decisions(&server, &hook, &mut results);
    reviews(&server, &hook, &mut results);
    faults(&server, &hook, &mut results);
    results.insert("metrics".to_owned(), metrics(&server));
    results.insert("admission policy".to_owned(), admission_policy(&server));
    results
}

fn decisions(server: &Server, hook: &Hook, results: &mut Results) {
    let rests = [
        "/allow",
        "/deny",
        "/both",
        "/other?labelSelector=a",
        "?labelSelector=skip",
        "?labelSelector=(&fieldSelector=x",
        "?fieldSelector=type!=x,metadata.name=allow&labelSelector=z,!y,x!=1,w+in+(b,a),v%3E3",
    ];
    let others = ["/version", "/apis?x=1", "/api/v1/secrets"].map(str::to_owned);
    for path in rests.map(|rest| format!("{SECRETS}{rest}")).iter().chain(&others) {
        for user in ["strict-reader", "lenient-stranger", "conditional", "admin"] {
            // The second request shows what is cached.
            let twice = || [0, 1].map(|_| server.user(user).outcome("GET", path, &Value::Null)).into();
            results.insert(format!("{user}: {path}"), observed(hook, twice));
        }
    }
}

fn reviews(server: &Server, hook: &Hook, results: &mut Results) {
    let on_node = json!({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": ["n1"]}]});
    for (user, name) in [("strict", "allow"), ("strict", "deny"), ("lenient", "both"), ("system:node:n1", "")]
    {
        let resource = json!({"verb": "list", "resource": "pods", "name": name, "fieldSelector": on_node, "labelSelector": {"rawSelector": "a=b"}});
        let spec = json!({"user": user, "groups": ["system:nodes"], "extra": {"k": ["v"]}, "resourceAttributes": resource});
        results.insert(format!("review: {user} {name}"), observed(hook, || server.access_review(&spec)));
    }
    let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let status = server.user("n1").create(path, &json!({"spec": {"namespace": "default"}}))["status"].take();
    results.insert("rules".to_owned(), json!([status["incomplete"], status["evaluationError"]]));
}

/// Records the status code and the number of webhook calls for each way in which a webhook can fail.
fn faults(server: &Server, hook: &Hook, results: &mut Results) {
    const ALLOWED: &str = r#"{"status":{"allowed":true}}"#;
    let respond = |code, body: &str| {
        Fault::Respond(Response::new(code, body).header("content-type", "application/json"))
    };
    let typed = |version, kind| {
        respond(200, &json!({"apiVersion": version, "kind": kind, "status": {"allowed": true}}).to_string())
    };
    for (name, fault) in [
        ("hang", Fault::Hang),
        ("close", Fault::Disconnect),
        ("garbage", respond(200, "<html>\0")),
        ("empty", respond(200, "")),
        ("truncated", respond(200, &ALLOWED[..26])),
        ("list", respond(200, "[]")),
        ("no-status", respond(200, "{}")),
        ("no-kind", respond(201, ALLOWED)),
        ("plain-text", Fault::Respond(Response::new(200, ALLOWED).header("content-type", "text/plain"))),
        ("string-for-bool", respond(200, r#"{"status":{"allowed":"true"}}"#)),
        ("capitals", respond(200, r#"{"Status":{"Allowed":true}}"#)),
        ("other-kind", typed("v1", "Pod")),
        ("always-v1", typed("authorization.k8s.io/v1", "SubjectAccessReview")),
        ("401", respond(401, ALLOWED)),
        ("403", respond(403, ALLOWED)),
        ("429", respond(429, ALLOWED)),
        ("500", respond(500, ALLOWED)),
        ("503", respond(503, ALLOWED)),
    ] {
        hook.inject(Some(fault));
        let before = hook.requests().len();
        std::thread::scope(|scope| {
            let running = ["strict-reader", "lenient-reader", "lenient-stranger"].map(|user| {
                let client = server.user(user);
                (user, scope.spawn(move || client.get(&format!("{SECRETS}/{name}")).0))
            });
            for (user, thread) in running {
                let code = thread.join().expect("a response");
                let calls = hook.requests()[before..]
                    .iter()
                    .filter(|call| call.request.json()["spec"]["user"] == user)
                    .count();
                results.insert(format!("{name}: {user}"), json!({"code": code, "calls": calls}));
            }
        });
    }

    hook.inject(None);
    let again = || server.user("strict-reader").get(&format!("{SECRETS}/garbage")).0.into();
    results.insert("errors are not cached".to_owned(), observed(hook, again));
}

/// The counters of webhooks, each as its sorted name, labels and value.
fn metrics(server: &Server) -> Value {
    let wanted = |line: &&String| {
        line.contains("webhook_evaluations") || (line.contains("decisions_total") && line.contains("Webhook"))
    };
    let sorted = |line: &String| {
        let mut parts: Vec<&str> = line.split(['{', ',', '}']).collect();
        parts.sort_unstable();
        parts.join(" ")
    };
    let mut lines: Vec<String> =
        server.metrics("apiserver_authorization_").iter().filter(wanted).map(sorted).collect();
    lines.sort();
    lines.into()
}

/// Returns the status code of a request whose admission policy has to call the webhook through `authorizer`.
fn admission_policy(server: &Server) -> Value {
    let admin = server.user("admin");
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]});
    let expression =
        "authorizer.group('').resource('names').name(object.metadata.name).check('use').allowed()";
    let policy =
        json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (resource, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        admin.create(&format!("{group}/{resource}"), &json!({"metadata": {"name": "p"}, "spec": spec}));
    }

    let path = format!("{SECRETS}?dryRun=All");
    let create =
        |name| server.user("strict-reader").send("POST", &path, &json!({"metadata": {"name": name}})).0;
    until("the policy", || (create("deny") == 422).then_some(()));
    create("allow").into()
}
