//! `cargo xtask bench custom [OBJECTS]`: ExternalSecrets compared with kube-apiserver, and with Secrets.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a benchmark's output is what it prints")]

#[allow(dead_code, reason = "shared with the other benchmarks of servers, which use the rest of it")]
mod servers;

use coffer_sim::peers::{Kubectl, until};
use servers::{Server, load, number, rate};

const CRD: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/crds/external-secrets.io_externalsecrets.yaml");

/// How many times less CPU time a list must take than on kube-apiserver.
const LIST_LEAD: f64 = 6.0;
const UNREAD_LISTS: &str = "20";
/// How much memory the unread lists may add, in MiB.
const UNREAD_MEMORY: f64 = 40.0;
/// By what factor the cost per object may grow at ten times the objects.
const GROWTH: f64 = 1.25;

const SECRETS: &[&str] = &[];
const EXTERNAL_SECRETS: &[&str] = &["-custom", "-content", "json"];

/// The server's CPU time in microseconds: of one request, and of a list for each of its objects.
struct Costs {
    create: f64,
    get: f64,
    /// A merge patch: of an ExternalSecret's status, or of a Secret's annotation.
    patch: f64,
    list: f64,
}

struct Figures {
    secrets: Costs,
    custom: Costs,
    /// The memory that the unread lists add, in MiB.
    unread: f64,
}

fn main() {
    // `cargo test --all-targets` builds and runs benchmarks too: only a named run measures.
    if !std::env::args().any(|argument| argument == "custom") {
        return;
    }
    let objects = std::env::args().find_map(|argument| argument.parse().ok()).expect("a number of objects");

    let (theirs, (ours, at_ten_times)) = servers::on_both(
        |server| measure(server, objects),
        |server| (measure(server, objects), measure_ten_times(server, objects)),
    );

    let missed = print_leads(&theirs, &ours, objects) + print_growth(&ours.custom, &at_ten_times);
    if missed > 0 {
        println!("{missed} targets are missed");
    }
}

fn measure(server: &dyn Server, objects: usize) -> Figures {
    let kubectl = Kubectl::new(server.kubeconfig());
    kubectl.ok(&["create", "-f", CRD]);
    let api = kubectl.api();
    until("the CRD", || api.text("/apis/external-secrets.io/v1/externalsecrets"));

    let custom = costs(server, EXTERNAL_SECRETS, 0, objects);
    let unread = ["-op", "unread", "-conns", UNREAD_LISTS, "-gzip=false"];
    let unread = load(server, &[EXTERNAL_SECRETS, &unread].concat());
    let unread = number(&unread, "rss_open_server") - number(&unread, "rss_before_server");
    Figures { custom, unread, secrets: costs(server, SECRETS, 0, objects) }
}

/// Adds ExternalSecrets until there are ten times as many, and measures with the last tenth.
fn measure_ten_times(server: &dyn Server, objects: usize) -> Costs {
    cost(server, EXTERNAL_SECRETS, "create", objects, 8 * objects);
    cost(server, EXTERNAL_SECRETS, "patch", objects, 8 * objects);
    costs(server, EXTERNAL_SECRETS, 9 * objects, objects)
}

/// Creates and patches `count` objects after the `existing` ones, and then reads from all.
fn costs(server: &dyn Server, kind: &[&str], existing: usize, count: usize) -> Costs {
    let create = cost(server, kind, "create", existing, count);
    let patch = cost(server, kind, "patch", existing, count);

    // The first list is included, in which the server reads each object for the first time.
    let total = existing + count;
    let lists = ["-op", "list", "-n", "20", "-content", "json", "-raw", "-gzip=false"];
    let list = 1e6 / rate(&load(server, &[kind, &lists].concat())) / total as f64;

    let get = cost(server, &[kind, &["-objs", &total.to_string()]].concat(), "get", 0, 4 * count);
    Costs { create, get, patch, list }
}

/// The CPU microseconds of each of `count` requests from 64 clients, which begin with the object `start`.
fn cost(server: &dyn Server, kind: &[&str], operation: &str, start: usize, count: usize) -> f64 {
    let start = start.to_string();
    let count = count.to_string();
    let arguments = ["-op", operation, "-start", &start, "-n", &count, "-c", "64", "-conns", "4", "-mkns"];
    1e6 / rate(&load(server, &[kind, &arguments].concat()))
}

/// Selects one of the costs.
type Select = fn(&Costs) -> f64;

const OPERATIONS: [(&str, Select); 4] = [
    ("list, per object", |costs| costs.list),
    ("get", |costs| costs.get),
    ("create", |costs| costs.create),
    ("status patch", |costs| costs.patch),
];

/// Prints the comparison with kube-apiserver, and returns the number of missed targets.
fn print_leads(theirs: &Figures, ours: &Figures, objects: usize) -> usize {
    let title = format!("{objects} ExternalSecrets, CPU µs");
    println!(
        "{title:<36}{:>16}{:>10}{:>8}{:>16}  target",
        "kube-apiserver", "coffer", "lead", "Secrets' lead"
    );

    let mut missed = 0;
    for (name, select) in OPERATIONS {
        let their_cost = select(&theirs.custom);
        let our_cost = select(&ours.custom);
        let lead = their_cost / our_cost;
        let secrets_lead = select(&theirs.secrets) / select(&ours.secrets);
        let target = if name.starts_with("list") { LIST_LEAD } else { secrets_lead };
        let verdict = verdict(lead >= target, &mut missed);
        println!(
            "{name:<36}{their_cost:>16.2}{our_cost:>10.2}{lead:>8.2}{secrets_lead:>16.2}  >= {target:.2}x {verdict}"
        );
    }

    let name = format!("{UNREAD_LISTS} unread lists (MiB added)");
    let verdict = verdict(ours.unread <= UNREAD_MEMORY, &mut missed);
    println!(
        "{name:<36}{:>16.2}{:>10.2}{:>24}  <= {UNREAD_MEMORY} {verdict}",
        theirs.unread, ours.unread, ""
    );
    missed
}

/// Prints coffer's costs at ten times the objects, and returns the number of missed targets.
fn print_growth(before: &Costs, after: &Costs) -> usize {
    println!("{:<36}{:>16}{:>10}{:>8}  target", "ten times the objects, CPU µs", "before", "after", "growth");

    let mut missed = 0;
    for (name, select) in OPERATIONS {
        let growth = select(after) / select(before);
        let verdict = verdict(growth <= GROWTH, &mut missed);
        println!(
            "{name:<36}{:>16.2}{:>10.2}{growth:>8.2}  <= {GROWTH}x {verdict}",
            select(before),
            select(after)
        );
    }
    missed
}

fn verdict(holds: bool, missed: &mut usize) -> &'static str {
    *missed += usize::from(!holds);
    if holds { "holds" } else { "MISSING" }
}
