//! `cargo xtask bench admission`: compares writes under many policies with kube-apiserver, and checks hostile rules
//! against their limits.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

mod hostile;
mod manifests;
#[allow(dead_code, reason = "shared with the benchmark of the store, which uses the rest of it")]
#[path = "../servers/mod.rs"]
mod servers;

use coffer_sim::peers::{Kubectl, until};
use serde_json::{Value, json};

use self::manifests::{enforce, mutations, policy};
use self::servers::{Figure, Row, Target};

/// Typical validations of Secrets. `#` is replaced with the number of the policy.
const VALIDATIONS: [&str; 5] = [
    "!object.metadata.name.startsWith('refused-#')",
    "object.data.all(key, key.matches('^[a-z0-9]+$') && key != 'no#')",
    "object.type in ['Opaque', 'kubernetes.io/tls', 'example.com/#']",
    "!('frozen-#' in namespaceObject.metadata.labels)",
    "object.metadata.?labels.?team.orValue('') != 'team-#' && size(object.data) < 100",
];
const CONDITIONS: [&str; 3] = [
    "!request.userInfo.username.startsWith('system:robot-#')",
    "!('group-#' in request.userInfo.groups)",
    "object.metadata.namespace != 'exempt-#'",
];

fn main() {
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !std::env::args().any(|argument| argument == "admission") {
        return;
    }
    let row = |what, figure| Row { what, figure, target: Some(Target::RatioAtLeast(2.0)) };
    servers::compare(&[
        row(
            "create, 50 policies, 64 conditions (per CPU s)",
            Figure::RateAfter(validate, &["-op", "create", "-n", "5000", "-c", "16", "-conns", "4", "-mkns"]),
        ),
        row(
            "update, the same (per CPU s)",
            Figure::Rate(&["-op", "update", "-n", "5000", "-c", "16", "-conns", "4"]),
        ),
        row(
            "create, and 10 that mutate (per CPU s)",
            Figure::RateAfter(
                mutate,
                &["-op", "create", "-n", "3000", "-c", "16", "-conns", "4", "-prefix", "m-"],
            ),
        ),
    ]);
    hostile::measure();
}

fn validate(kubectl: &Kubectl) {
    let numbered =
        |texts: &[&str], number: usize| texts[number % texts.len()].replace('#', &number.to_string());
    let policies = (0..50).rev().flat_map(|number| {
        let conditions: Vec<Value> = (number..64).step_by(50).map(|number| json!({"name": format!("c{number}"), "expression": numbered(&CONDITIONS, number)})).collect();
        let spec = json!({"matchConditions": conditions, "validations": [{"expression": numbered(&VALIDATIONS, number)}]});
        policy("Validating", &format!("p{number}"), "secrets", spec)
    });
    enforce(kubectl, policies.collect());
    wait_for(kubectl, "refused-0", "'p0'");
}

fn mutate(kubectl: &Kubectl) {
    let policies = (0..10).flat_map(|number| {
        let expression = match number % 2 {
            0 => format!("Object{{metadata: Object.metadata{{labels: {{'label{number}': 'a'}}}}}}"),
            _ => format!("[JSONPatch{{op: 'add', path: '/data/more{number}', value: ''}}]"),
        };
        policy("Mutating", &format!("p{number}"), "secrets", mutations(&expression))
    });
    enforce(kubectl, policies.collect());
    wait_for(kubectl, "a", "more9");
}

/// Repeats a dry-run creation of the Secret `name` until the output contains `text`, which the last policy causes.
fn wait_for(kubectl: &Kubectl, name: &str, text: &str) {
    until("the policies", || {
        let output = kubectl.run(&[
            "create",
            "secret",
            "generic",
            name,
            "--from-literal=k=v",
            "--dry-run=server",
            "-oyaml",
        ]);
        (output.stdout + &output.stderr).contains(text).then_some(())
    });
}
