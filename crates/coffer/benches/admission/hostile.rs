//! Measures the CPU time and memory that one request costs the server when it triggers a hostile CEL rule, for each
//! field that can contain CEL.

use coffer_sim::peers::{Coffer, Output, until};
use serde_json::{Value, json};

use crate::manifests::{mutations, policy, registration, rules};
use crate::servers::{coffer, memory};

const MAX_MILLISECONDS: f64 = 50.0;
const MAX_MEBIBYTES: f64 = 16.0;
const PILES: &str = "/apis/example.com/v1/piles";

pub(crate) fn measure() {
    let rules = [
        (
            "nested loops",
            "object.items.all(a, object.items.all(b, object.items.all(c, a + b + c >= 0)))".to_owned(),
        ),
        ("doubled text", format!("[string(object.text)]{}[0] == ''", ".map(x, x + x)".repeat(30))),
        ("pattern", "object.items.exists(i, object.text.matches('(a|a*)*b$'))".to_owned()),
        ("deep nesting", format!("{}true{}", "(".repeat(2000), ")".repeat(2000))),
    ];

    println!("\nhostile rules, at most {MAX_MILLISECONDS} ms and {MAX_MEBIBYTES} MiB");
    let mut missed = 0;
    for (name, rule) in rules {
        for (path, objects) in placements(&rule) {
            let (when, (time, memory)) = cost_of_rejection(&objects);
            let verdict =
                if time <= MAX_MILLISECONDS && memory <= MAX_MEBIBYTES { "holds" } else { "MISSING" };
            println!("{name:<14}{path:<22}{when:<22}{time:>6.1} ms{memory:>6.1} MiB  {verdict}");
            missed += usize::from(verdict != "holds");
        }
    }
    assert_eq!(missed, 0, "hostile rules beyond their limits");
}

/// Returns each field that can contain CEL, with the manifests that put `rule` into that field.
fn placements(rule: &str) -> [(&'static str, Vec<Value>); 10] {
    let with_crd = |more: Vec<Value>| [vec![definition(json!({"rule": "true"}))], more].concat();
    let validating = |spec| with_crd(policy("Validating", "p", "piles", spec));
    let mutating = |expression: String| with_crd(policy("Mutating", "p", "piles", mutations(&expression)));
    let named = json!([{"name": "a", "expression": rule}]);
    let text = format!("{rule} ? 'a' : 'b'");
    let hook = json!([{"name": "a.example.com", "rules": rules("piles"), "matchConditions": named, "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1"}}]);
    let for_crd = |text: &str| text.replace("object.", "self.");

    [
        ("definition's rule", vec![definition(json!({"rule": for_crd(rule)}))]),
        (
            "definition's message",
            vec![definition(json!({"rule": "false", "messageExpression": for_crd(&text)}))],
        ),
        (
            "webhook's condition",
            with_crd(vec![registration("ValidatingWebhookConfiguration", "a", "webhooks", hook)]),
        ),
        (
            "policy's condition",
            validating(json!({"matchConditions": named, "validations": [{"expression": "true"}]})),
        ),
        ("variable", validating(json!({"variables": named, "validations": [{"expression": "variables.a"}]}))),
        ("validation", validating(json!({"validations": [{"expression": rule}]}))),
        ("message", validating(json!({"validations": [{"expression": "false", "messageExpression": text}]}))),
        (
            "audit annotation",
            validating(json!({"auditAnnotations": [{"key": "a", "valueExpression": text}]})),
        ),
        ("apply configuration", mutating(format!("Object{{text: {text}}}"))),
        ("JSON patch", mutating(format!("[JSONPatch{{op: 'add', path: '/text', value: {text}}}]"))),
    ]
}

fn definition(rule: Value) -> Value {
    let schema = json!({"type": "object", "x-kubernetes-validations": [rule], "properties": {
        "items": {"type": "array", "maxItems": 10_000, "items": {"type": "integer"}}, "text": {"type": "string", "maxLength": 1000}}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "piles.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": "piles", "kind": "Pile"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
}

/// Creates `objects` on a new server, and then a Pile that triggers their rule. Returns the stage at which the server
/// rejected a request, with that request's CPU milliseconds and added MiB.
fn cost_of_rejection(objects: &[Value]) -> (&'static str, (f64, f64)) {
    let server = Coffer::up(coffer, &[]);
    let kubectl = server.kubectl();

    let create = |object: &Value| {
        let text = |field: &str| object[field].as_str().unwrap_or_default().to_lowercase();
        let path = format!("/apis/{}/{}s", text("apiVersion"), text("kind")).replace("policys", "policies");
        measure_request(server.id(), || {
            kubectl.run_with_input(&["create", "--raw", &path, "-f", "-"], &object.to_string())
        })
    };

    if let Some((output, figures)) = objects.iter().map(create).find(|(output, _)| output.code != 0) {
        assert!(
            ["exceeds budget", "recursion"].iter().any(|why| output.stderr.contains(why)),
            "{}",
            output.stderr
        );
        return ("refused when written", figures);
    }

    until("the definition", || (kubectl.run(&["get", "--raw", PILES]).code == 0).then_some(()));
    let (output, figures) =
        create(&json!({"apiVersion": "example.com/v1", "kind": "Pile", "metadata": {"name": "a"},
        "items": (0..10_000).collect::<Vec<_>>(), "text": "a".repeat(1000)}));
    // If a message expression fails, the server returns the default message instead.
    let stopped = ["operation cancelled", "cost exceeds", "failed expression: false"];
    assert!(stopped.iter().any(|why| output.stderr.contains(why)), "{}", output.stderr);
    ("stopped", figures)
}

/// Runs `send`, and returns its output with the CPU milliseconds and the added peak MiB of the process `id`.
fn measure_request(id: u32, send: impl FnOnce() -> Output) -> (Output, (f64, f64)) {
    let time = || -> f64 {
        let threads = std::fs::read_dir(format!("/proc/{id}/task")).expect("threads").flatten();
        let lines =
            threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
        lines.filter_map(|line| line.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e6
    };

    std::fs::write(format!("/proc/{id}/clear_refs"), "5").expect("the highest mark is set back");
    let before = (time(), memory(id, "VmRSS:"));
    assert!(0.0 < before.0, "this system tells no time of threads");
    (send(), (time() - before.0, memory(id, "VmHWM:") - before.1))
}
