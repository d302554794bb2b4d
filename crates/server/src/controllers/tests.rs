//! Tests each controller against a table of events, and the shell against objects in memory.

mod definitions;
mod freshness;
mod safeguards;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coffer_auth::ports::{Change, GroupResource, Objects as _, Propagation, ServedResource};
use coffer_auth::testing::MemoryObjects;
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::*;

const NOW: &str = "2026-01-02T03:04:05Z";

/// Builds an object from `namespace/name` (or `name`) and pairs of a dotted path and a string. Its UID is `NAME-uid`.
/// A path that ends in `[]` gets a list of that one string, and one that ends in `:` gets a boolean.
pub(super) fn object(key: &str, pairs: &[(&str, &str)]) -> Value {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let mut object = Value::object();
    object.set_meta_str("namespace", namespace);
    object.set_meta_str("name", name);
    object.set_meta_str("uid", &format!("{name}-uid"));
    for (path, text) in pairs {
        let list = path.strip_suffix("[]");
        let flag = path.strip_suffix(':');
        let fields: Vec<&str> = list.or(flag).unwrap_or(path).split('.').collect();
        match (list, flag) {
            (Some(_), _) => object.set(&fields, vec![Value::from(*text)]),
            (_, Some(_)) => object.set(&fields, *text == "true"),
            _ => object.set(&fields, *text),
        }
    }
    object
}

pub(super) fn reset(resource: &str, objects: &[Value]) -> Event {
    Event::Changed(core(resource), Change::Reset(objects.to_vec()))
}

pub(super) fn applied(resource: &str, object: &Value) -> Event {
    Event::Changed(core(resource), Change::Applied(Box::new(object.clone())))
}

pub(super) fn deleted(resource: &str, object: &Value) -> Event {
    Event::Changed(core(resource), Change::Deleted(Box::new(object.clone())))
}

/// Renders actions in the notation that the tables of these tests expect.
///
/// An object is `RESOURCE NAMESPACE/NAME`, and an edit is `OBJECT: CHANGE`. In a change, a leading `-` is a removal,
/// and a condition is `TYPE=STATUS:REASON`. `later N` is a timer of N whole seconds.
fn show(actions: &[Action]) -> Vec<String> {
    let target =
        |target: &Target| format!("{} {}/{}", target.resource.resource, target.namespace, target.name);
    actions
        .iter()
        .map(|action| match action {
            Action::Create(resource, object) => format!("create {}", target(&Target::of(resource, object))),
            Action::Edit(of, edit) => {
                let edit = match edit {
                    Edit::Replace(_) => "replace".to_owned(),
                    Edit::ReplaceStatus(new) => format!("status {}", status_text(new)),
                    Edit::Set(field, _) => format!("set {field}"),
                    Edit::RemoveFinalizer(name) => format!("-finalizer {name}"),
                    Edit::RemoveOwners(uids) => format!("-owners {}", uids.join(",")),
                    Edit::Finalize => "finalize".to_owned(),
                    Edit::FillToken(_) => "fill".to_owned(),
                    Edit::NodeTaints(key) => format!("taint {key}"),
                    Edit::ForgetSecret(name) => format!("-secret {name}"),
                    Edit::Conditions(conditions) | Edit::AcceptNames(_, conditions) => {
                        let shown = conditions.iter().map(|condition| {
                            format!("{}={}:{}", condition.kind, condition.status, condition.reason)
                        });
                        shown.collect::<Vec<_>>().join(" ")
                    }
                };
                format!("{}: {edit}", target(of))
            }
            Action::Delete(of, propagation) => format!("delete {} {propagation:?}", target(of)),
            Action::Bind { namespace, pod, node, .. } => format!("bind {namespace}/{pod} to {node}"),
            Action::EmptyNamespace(name) => format!("empty {name}"),
            Action::EmptyResource(resource) => format!("empty {}.{}", resource.resource, resource.group),
            Action::CheckOwners(of, owners) => {
                let uids: Vec<&str> = owners.iter().map(|owner| owner.uid.as_str()).collect();
                format!("check {} {}", target(of), uids.join(","))
            }
            Action::Read { namespace, resources } => {
                let names: Vec<&str> = resources.iter().map(|resource| resource.resource.as_str()).collect();
                format!("read {namespace}: {}", names.join(","))
            }
            Action::CheckTypes(target, _) => format!("check types of {}", target.name),
            Action::Reconcile(key) => format!("reconcile {}/{}", key.namespace, key.name),
            Action::Rewatch => "rewatch".to_owned(),
            Action::Later(after, _) => format!("later {}", after.as_secs()),
        })
        .collect()
}

/// Renders a quota's status as `hard:NAME=AMOUNT,… used:NAME=AMOUNT,…`.
fn status_text(object: &Value) -> String {
    let member = |field: &str| {
        let amounts = coffer_admission::quota::amounts::amounts(object, &["status", field]);
        let shown: Vec<String> =
            amounts.iter().map(|(name, quantity)| format!("{name}={quantity}")).collect();
        format!("{field}:{}", shown.join(","))
    };
    format!("{} {}", member("hard"), member("used"))
}

/// Passes an event to the controller, and reconciles the keys that it requests, as the shell does on a current cache.
pub(super) fn act(controller: &mut dyn Controller, event: Event) -> Vec<Action> {
    let expand = |controller: &dyn Controller, action| match action {
        Action::Reconcile(key) => controller.reconcile(&key),
        other => vec![other],
    };
    let mut actions = controller.step(event);
    actions.dedup();
    actions.into_iter().flat_map(|action| expand(controller, action)).collect()
}

/// Passes the events to the controller in order, and checks that each causes the actions listed with it.
pub(super) fn check(controller: &mut dyn Controller, steps: Vec<(Event, Vec<&str>)>) {
    for (index, (event, expected)) in steps.into_iter().enumerate() {
        let label = format!("{} step {index}: {event:?}", controller.name());
        assert_eq!(show(&act(controller, event)), expected, "{label}");
    }
}

fn namespace(name: &str) -> Value {
    object(name, &[("status.phase", "Active"), ("spec.finalizers[]", "kubernetes")])
}

fn terminating_namespace(name: &str) -> Value {
    object(
        name,
        &[
            ("status.phase", "Terminating"),
            ("spec.finalizers[]", "kubernetes"),
            ("metadata.deletionTimestamp", NOW),
        ],
    )
}

#[test]
fn system_namespaces_are_always_there() {
    let all: Vec<Value> = namespaces::SYSTEM_NAMESPACES.iter().map(|name| namespace(name)).collect();
    check(
        &mut namespaces::SystemNamespaces::default(),
        vec![
            (Event::Resync, vec![]),
            (
                reset("namespaces", &[]),
                vec![
                    "create namespaces /kube-system",
                    "create namespaces /kube-public",
                    "create namespaces /kube-node-lease",
                    "create namespaces /default",
                ],
            ),
            (reset("namespaces", &all), vec![]),
            (Event::Resync, vec![]),
            (deleted("namespaces", &all[2]), vec!["create namespaces /kube-node-lease"]),
            (Event::Resync, vec!["create namespaces /kube-node-lease"]),
            (applied("namespaces", &all[2]), vec![]),
        ],
    );
}

#[test]
fn default_service_accounts() {
    let account = object("a/default", &[]);
    check(
        &mut service_accounts::DefaultServiceAccounts::default(),
        vec![
            (reset("namespaces", &[namespace("a"), terminating_namespace("b")]), vec![]),
            (reset("serviceaccounts", &[object("a/other", &[])]), vec!["create serviceaccounts a/default"]),
            (applied("serviceaccounts", &account), vec![]),
            (applied("namespaces", &namespace("c")), vec!["create serviceaccounts c/default"]),
            (deleted("namespaces", &namespace("c")), vec![]),
            (deleted("serviceaccounts", &account), vec!["create serviceaccounts a/default"]),
            (applied("namespaces", &terminating_namespace("a")), vec![]),
        ],
    );
}

#[test]
fn the_root_ca_is_published_and_kept() {
    let map = |data: &str, described: bool| {
        let mut map = object("a/kube-root-ca.crt", &[]);
        map.set(&["data", "ca.crt"], data);
        if described {
            map.set(&["metadata", "annotations", "kubernetes.io/description"], "text");
        }
        map
    };
    check(
        &mut root_ca::RootCa::new("PEM"),
        vec![
            (reset("namespaces", &[namespace("a")]), vec![]),
            (reset("configmaps", &[object("a/other", &[])]), vec!["create configmaps a/kube-root-ca.crt"]),
            (applied("configmaps", &object("a/other2", &[])), vec![]),
            (applied("configmaps", &map("PEM", true)), vec![]),
            (applied("configmaps", &map("other", true)), vec!["configmaps a/kube-root-ca.crt: replace"]),
            (applied("configmaps", &map("PEM", false)), vec!["configmaps a/kube-root-ca.crt: replace"]),
            (deleted("configmaps", &map("PEM", true)), vec!["create configmaps a/kube-root-ca.crt"]),
            (applied("namespaces", &terminating_namespace("a")), vec![]),
        ],
    );
}

#[test]
fn a_root_ca_that_verifies_the_server_is_kept() {
    let map = |namespace: &str, data: &str| {
        let mut map = object(&format!("{namespace}/kube-root-ca.crt"), &[]);
        map.set(&["data", "ca.crt"], data);
        map
    };
    for (own, stored, expected) in [
        ("serving", "serving and next", "serving and next"),
        ("clients", "serving", "serving"),
        ("clients", "unknown", "unknown"),
        ("serving", "former", "serving"),
        ("clients", "", "clients"),
        ("serving", "serving\n-----BEGIN PRIVATE KEY-----\n", "serving"),
    ] {
        let mut ca = root_ca::ClusterCa::new(own, Some(Arc::new(|pem: &str| pem.contains("serving"))));
        assert_eq!(ca.pem(), "");
        assert!(ca.apply(&Change::Reset(vec![map("a", "serving and foreign"), map("kube-system", stored)])));
        assert!(!ca.apply(&Change::Applied(Box::new(map("a", "serving and foreign")))));
        assert_eq!(ca.pem(), expected, "{own} and {stored}");
        ca.apply(&Change::Deleted(Box::new(map("kube-system", stored))));
        assert_eq!(ca.pem(), own);
    }
}

#[test]
fn pods_are_bound_to_the_ready_node() {
    let node = |name: &str, ready: &str, cordoned: bool| {
        let mut node = object(name, &[]);
        node.set(&["status", "conditions"], vec![Value::from([("type", "Ready"), ("status", ready)])]);
        node.set(&["spec", "unschedulable"], cordoned);
        node
    };
    let pod = object("a/p", &[("spec.schedulerName", "default-scheduler")]);
    check(
        &mut pod_binder::PodBinder::default(),
        vec![
            (
                reset(
                    "pods",
                    &[
                        pod.clone(),
                        object("a/bound", &[("spec.nodeName", "n1")]),
                        object("a/other", &[("spec.schedulerName", "mine")]),
                    ],
                ),
                vec![],
            ),
            (reset("nodes", &[node("n1", "False", false)]), vec![]),
            (applied("nodes", &node("n1", "True", true)), vec![]),
            (applied("nodes", &node("n1", "True", false)), vec!["bind a/p to n1"]),
            (applied("nodes", &node("n0", "True", false)), vec!["bind a/p to n0"]),
            (applied("pods", &object("a/p", &[("spec.nodeName", "n1")])), vec![]),
            (applied("pods", &object("a/going", &[("metadata.deletionTimestamp", NOW)])), vec![]),
            (applied("pods", &object("a/gated", &[("spec.schedulingGates[]", "g")])), vec![]),
            (applied("pods", &object("a/q", &[])), vec!["bind a/q to n0"]),
            (deleted("nodes", &node("n0", "True", false)), vec!["bind a/q to n1"]),
        ],
    );
}

const DISCOVERY_SUCCEEDED: &str = "NamespaceDeletionDiscoveryFailure=False:ResourcesDiscovered NamespaceDeletionGroupVersionParsingFailure=False:ParsedGroupVersions";

#[test]
fn namespaces_are_emptied_and_then_finalized() {
    let report = |remaining: &[(&str, usize)], finalizers: &[(&str, usize)], errors: &[&str], estimate| {
        Event::Emptied {
            namespace: "a".to_owned(),
            report: Report {
                remaining: remaining.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
                finalizers: finalizers.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
                errors: errors.iter().map(|error| (*error).to_owned()).collect(),
                estimate,
            },
        }
    };
    let again = || Event::Due(Key::named("a"));
    let remain = format!(
        "namespaces /a: {DISCOVERY_SUCCEEDED} NamespaceDeletionContentFailure=False:ContentDeleted NamespaceContentRemaining=True:SomeResourcesRemain NamespaceFinalizersRemaining=True:SomeFinalizersRemain"
    );
    let failed = format!(
        "namespaces /a: {DISCOVERY_SUCCEEDED} NamespaceDeletionContentFailure=True:ContentDeletionFailed NamespaceContentRemaining=False:ContentRemoved NamespaceFinalizersRemaining=False:ContentHasNoFinalizers"
    );
    let done = format!(
        "namespaces /a: {DISCOVERY_SUCCEEDED} NamespaceDeletionContentFailure=False:ContentDeleted NamespaceContentRemaining=False:ContentRemoved NamespaceFinalizersRemaining=False:ContentHasNoFinalizers"
    );
    let mut finalized = terminating_namespace("a");
    finalized.remove(&["spec", "finalizers"]);
    check(
        &mut namespace_deletion::NamespaceDeletion::default(),
        vec![
            (reset("namespaces", &[namespace("a"), namespace("b")]), vec![]),
            (applied("namespaces", &terminating_namespace("a")), vec!["empty a"]),
            (report(&[("secrets.", 2)], &[("x/y", 1)], &[], 15), vec![&remain, "later 8"]),
            (applied("namespaces", &terminating_namespace("a")), vec![]),
            (Event::Resync, vec![]),
            (again(), vec!["empty a"]),
            (report(&[], &[], &["boom"], 0), vec![&failed, "later 1"]),
            (again(), vec!["empty a"]),
            (report(&[], &[], &[], 0), vec![&done, "namespaces /a: finalize"]),
            (applied("namespaces", &finalized), vec![]),
            (deleted("namespaces", &finalized), vec![]),
            (report(&[], &[], &[], 0), vec![]),
            (Event::Resync, vec![]),
        ],
    );
}

#[test]
fn remaining_content_is_reported_with_upstreams_messages() {
    let mut controller = namespace_deletion::NamespaceDeletion::default();
    controller.step(reset("namespaces", &[terminating_namespace("a")]));
    let report = Report {
        remaining: vec![("externalsecrets.external-secrets.io".to_owned(), 1), ("secrets.".to_owned(), 2)],
        finalizers: vec![("x/y".to_owned(), 2)],
        errors: vec!["b".to_owned(), "a".to_owned()],
        estimate: 1,
    };
    let actions = act(&mut controller, Event::Emptied { namespace: "a".to_owned(), report });
    let Action::Edit(_, Edit::Conditions(conditions)) = &actions[0] else { panic!("conditions first") };
    let messages: Vec<&str> = conditions.iter().map(|condition| condition.message.as_str()).collect();
    assert_eq!(
        messages,
        [
            "All resources successfully discovered",
            "All legacy kube types successfully parsed",
            "Failed to delete all resource types, 2 remaining: a, b",
            "Some resources are remaining: externalsecrets.external-secrets.io has 1 resource instances, secrets. has 2 resource instances",
            "Some content in the namespace has finalizers remaining: x/y in 2 resource instances",
        ]
    );
}

/// Builds an object with owner references. Each owner is a UID, followed by `!` for `blockOwnerDeletion`.
fn dependent(key: &str, owners: &[&str], finalizers: &[&str], is_deleted: bool) -> Value {
    let mut object = object(key, &[]);
    let references = owners.iter().map(|owner| {
        let uid = owner.trim_end_matches('!');
        let mut reference =
            Value::from([("apiVersion", "v1"), ("kind", "ConfigMap"), ("name", uid), ("uid", uid)]);
        reference.set(&["blockOwnerDeletion"], owner.ends_with('!'));
        reference
    });
    object.set(&["metadata", "ownerReferences"], references.collect::<Vec<_>>());
    object.set(
        &["metadata", "finalizers"],
        finalizers.iter().map(|name| Value::from(*name)).collect::<Vec<_>>(),
    );
    if is_deleted {
        object.set_meta_str("deletionTimestamp", NOW);
    }
    object
}

fn watching() -> Event {
    Event::Watching(vec![core("configmaps"), core("secrets")])
}

fn checked(uid: &str, absent: &[&str]) -> Event {
    let dependent =
        Target::of(&core("secrets"), &object(&format!("a/{}", uid.trim_end_matches("-uid")), &[]));
    Event::OwnersChecked { dependent, absent: absent.iter().map(|uid| (*uid).to_owned()).collect() }
}

#[test]
fn garbage_is_collected_in_the_background() {
    let owner = object("a/o", &[]);
    let child = dependent("a/d", &["o-uid"], &[], false);
    check(
        &mut garbage::GarbageCollector::default(),
        vec![
            (watching(), vec![]),
            // Nothing is decided before every watched resource has been listed.
            (reset("secrets", std::slice::from_ref(&child)), vec![]),
            (reset("configmaps", std::slice::from_ref(&owner)), vec![]),
            (Event::Resync, vec![]),
            (deleted("configmaps", &owner), vec!["check secrets a/d o-uid"]),
            (checked("d-uid", &[]), vec![]),
            (checked("d-uid", &["o-uid"]), vec!["delete secrets a/d Some(Background)"]),
            (Event::Resync, vec!["check secrets a/d o-uid"]),
            // The owner has appeared in the meantime.
            (applied("configmaps", &owner), vec![]),
            (checked("d-uid", &["o-uid"]), vec![]),
            (applied("secrets", &dependent("a/d", &["o-uid"], &[], true)), vec![]),
            (deleted("secrets", &child), vec![]),
            (checked("d-uid", &["o-uid"]), vec![]),
        ],
    );
}

#[test]
fn how_a_dependent_without_owners_is_deleted() {
    for (owners, finalizers, absent, expected) in [
        (vec!["x"], vec![], vec!["x"], vec!["delete secrets a/d Some(Background)"]),
        (vec!["x"], vec!["foregroundDeletion"], vec!["x"], vec!["delete secrets a/d Some(Foreground)"]),
        (vec!["x"], vec!["orphan"], vec!["x"], vec!["delete secrets a/d Some(Orphan)"]),
        (vec!["x", "y"], vec![], vec!["x", "y"], vec!["delete secrets a/d Some(Background)"]),
        (vec!["x", "y"], vec![], vec!["x"], vec!["secrets a/d: -owners x"]),
        (vec!["x", "o-uid"], vec![], vec!["x"], vec!["secrets a/d: -owners x"]),
        (vec!["x"], vec![], vec![], vec![]),
    ] {
        let mut controller = garbage::GarbageCollector::default();
        controller.step(watching());
        controller.step(reset("configmaps", &[object("a/o", &[])]));
        controller.step(reset("secrets", &[dependent("a/d", &owners, &finalizers, false)]));
        let actions = act(&mut controller, checked("d-uid", &absent));
        assert_eq!(show(&actions), expected, "{owners:?} {finalizers:?} {absent:?}");
    }
}

#[test]
fn an_owner_in_another_namespace_counts_as_absent() {
    check(
        &mut garbage::GarbageCollector::default(),
        vec![
            (watching(), vec![]),
            (reset("configmaps", &[object("b/o", &[]), object("c", &[])]), vec![]),
            (
                reset(
                    "secrets",
                    &[dependent("a/d", &["o-uid"], &[], false), dependent("a/e", &["c-uid"], &[], false)],
                ),
                vec!["check secrets a/d o-uid"],
            ),
            (checked("d-uid", &["o-uid"]), vec!["delete secrets a/d Some(Background)"]),
        ],
    );
}

#[test]
fn foreground_deletion_waits_for_blocking_dependents() {
    let going = {
        let mut owner = dependent("a/o", &[], &["foregroundDeletion"], true);
        owner.remove(&["metadata", "ownerReferences"]);
        owner
    };
    let blocking = dependent("a/d", &["o-uid!"], &[], false);
    let free = dependent("a/f", &["o-uid"], &[], false);
    check(
        &mut garbage::GarbageCollector::default(),
        vec![
            (watching(), vec![]),
            (reset("secrets", &[blocking.clone(), free.clone()]), vec![]),
            (reset("configmaps", &[object("a/o", &[])]), vec![]),
            (
                applied("configmaps", &going),
                vec!["delete secrets a/d Some(Background)", "delete secrets a/f Some(Background)"],
            ),
            (deleted("secrets", &blocking), vec!["configmaps a/o: -finalizer foregroundDeletion"]),
            (deleted("configmaps", &going), vec!["check secrets a/f o-uid"]),
        ],
    );
}

#[test]
fn a_dependent_with_another_owner_only_loses_its_waiting_owner() {
    let going = dependent("a/o", &[], &["foregroundDeletion"], true);
    check(
        &mut garbage::GarbageCollector::default(),
        vec![
            (watching(), vec![]),
            (reset("configmaps", &[going, object("a/p", &[])]), vec![]),
            (
                reset("secrets", &[dependent("a/d", &["o-uid!", "p-uid"], &[], false)]),
                vec!["secrets a/d: -owners o-uid"],
            ),
            (
                applied("secrets", &dependent("a/d", &["p-uid"], &[], false)),
                vec!["configmaps a/o: -finalizer foregroundDeletion"],
            ),
        ],
    );
}

#[test]
fn dependents_are_orphaned_before_their_owner_is_removed() {
    let going = dependent("a/o", &[], &["orphan"], true);
    check(
        &mut garbage::GarbageCollector::default(),
        vec![
            (watching(), vec![]),
            (reset("secrets", &[dependent("a/d", &["o-uid"], &[], false)]), vec![]),
            (reset("configmaps", &[object("a/o", &[])]), vec![]),
            (applied("configmaps", &going), vec!["secrets a/d: -owners o-uid"]),
            (applied("secrets", &object("a/d", &[])), vec!["configmaps a/o: -finalizer orphan"]),
        ],
    );
}

fn signing_key() -> coffer_auth::tokens::jws::SigningKey {
    coffer_auth::tokens::jws::SigningKey::from_pem(include_bytes!("../../../auth/testdata/tokens/es256.pem"))
        .expect("a key")
}

/// Builds a token Secret that belongs to `account` and has the given data.
fn token_secret(key: &str, account: &str, uid: &str, data: &[(&str, &str)]) -> Value {
    let mut secret = object(key, &[("type", "kubernetes.io/service-account-token")]);
    secret.set(&["metadata", "annotations", "kubernetes.io/service-account.name"], account);
    secret.set_str(&["metadata", "annotations", "kubernetes.io/service-account.uid"], uid);
    for (key, text) in data {
        secret.set(&["data", key], coffer_types::SecretBytes::from((*text).to_owned()));
    }
    secret
}

#[test]
fn token_secrets_are_filled_and_go_with_their_account() {
    let account = object("a/sa", &[]);
    let full = [("ca.crt", "PEM"), ("namespace", "a"), ("token", "t")];
    let referring = {
        let mut account = account.clone();
        account.set(&["secrets"], vec![Value::from([("name", "t")])]);
        account
    };
    let mut other = token_secret("a/o", "sa", "", &[]);
    other.set(&["type"], "Opaque");
    check(
        &mut token_secrets::TokenSecrets::new(signing_key(), "PEM"),
        vec![
            (reset("secrets", &[token_secret("a/t", "sa", "", &[]), other.clone()]), vec![]),
            (reset("serviceaccounts", std::slice::from_ref(&account)), vec!["secrets a/t: fill"]),
            (applied("secrets", &token_secret("a/t", "sa", "sa-uid", &full)), vec![]),
            (applied("secrets", &token_secret("a/t", "sa", "sa-uid", &full[1..])), vec!["secrets a/t: fill"]),
            (applied("secrets", &token_secret("a/t", "sa", "sa-uid", &full[..2])), vec!["secrets a/t: fill"]),
            (
                applied("secrets", &token_secret("a/t", "sa", "sa-uid", &[full[0], full[2]])),
                vec!["secrets a/t: fill"],
            ),
            (applied("secrets", &other), vec![]),
            (
                applied("secrets", &token_secret("a/t", "sa", "old-uid", &full)),
                vec!["check secrets a/t old-uid"],
            ),
            (checked("t-uid", &[]), vec![]),
            (checked("t-uid", &["old-uid"]), vec!["delete secrets a/t None"]),
            (applied("secrets", &token_secret("a/t", "sa", "sa-uid", &full)), vec![]),
            (applied("serviceaccounts", &referring), vec![]),
            (
                deleted("secrets", &token_secret("a/t", "sa", "sa-uid", &full)),
                vec!["serviceaccounts a/sa: -secret t"],
            ),
            (applied("secrets", &token_secret("a/t", "sa", "sa-uid", &full)), vec![]),
            (deleted("serviceaccounts", &account), vec!["check secrets a/t sa-uid"]),
        ],
    );
}

#[test]
fn a_filled_token_verifies_and_is_kept() {
    let mut controller = token_secrets::TokenSecrets::new(signing_key(), "PEM");
    controller.step(reset("serviceaccounts", &[object("a/sa", &[])]));
    let mut secret = token_secret("a/t", "sa", "", &[]);
    let actions = act(&mut controller, reset("secrets", std::slice::from_ref(&secret)));
    let Action::Edit(_, edit) = &actions[0] else { panic!("an edit") };
    edit.apply(&mut secret, NOW.parse().expect("a time"));

    let text = |key: &str| {
        let bytes = secret.at(&["data", key]).and_then(Value::as_bytes).expect("data");
        std::str::from_utf8(bytes.expose()).expect("text").to_owned()
    };
    assert_eq!((text("ca.crt").as_str(), text("namespace").as_str()), ("PEM", "a"));

    let token = text("token");
    let jws = coffer_auth::tokens::jws::Jws::parse(&token).expect("a token");
    assert_eq!(signing_key().public().verify(&jws), Ok(()));
    let expected = serde_json::json!({
        "iss": "kubernetes/serviceaccount",
        "kubernetes.io/serviceaccount/namespace": "a",
        "kubernetes.io/serviceaccount/secret.name": "t",
        "kubernetes.io/serviceaccount/service-account.name": "sa",
        "kubernetes.io/serviceaccount/service-account.uid": "sa-uid",
        "sub": "system:serviceaccount:a:sa",
    });
    assert_eq!(serde_json::Value::Object(jws.claims), expected);

    let shown = format!("{actions:?}");
    assert!(token.split('.').all(|part| !shown.contains(part)), "no token in the debug of an action");

    // A second application changes nothing, because the Secret has a token.
    let before = secret.clone();
    edit.apply(&mut secret, NOW.parse().expect("a time"));
    assert_eq!(secret, before);
}

#[test]
fn conditions_keep_their_time_until_their_status_changes() {
    let mut object = Value::object();
    let condition = |status: &'static str, message: &str| {
        Edit::Conditions(vec![Condition {
            kind: "X",
            status,
            reason: "R".to_owned(),
            message: message.to_owned(),
        }])
    };
    for (edit, now, time, message) in [
        (condition("True", "a"), "2026-01-01T00:00:00Z", "2026-01-01T00:00:00Z", "a"),
        (condition("True", "b"), "2026-01-02T00:00:00Z", "2026-01-01T00:00:00Z", "b"),
        (condition("False", "c"), "2026-01-03T00:00:00Z", "2026-01-03T00:00:00Z", "c"),
    ] {
        edit.apply(&mut object, now.parse().expect("a time"));
        let held = object.at(&["status", "conditions"]).and_then(Value::as_array).expect("conditions");
        assert_eq!(held.len(), 1);
        assert_eq!((held[0].str_at(&["lastTransitionTime"]), held[0].str_at(&["message"])), (time, message));
    }
}

#[test]
fn a_replacement_made_from_an_old_state_changes_nothing() {
    for (version, expected) in [("7", "new"), ("8", "old")] {
        let stored = object("a/x", &[("metadata.resourceVersion", version), ("data.k", "old")]);
        let replacement = object("a/x", &[("metadata.resourceVersion", "7"), ("data.k", "new")]);
        let mut changed = stored.clone();
        Edit::Replace(replacement).apply(&mut changed, NOW.parse().expect("a time"));
        assert_eq!(changed.str_at(&["data", "k"]), expected, "{version}");
    }
}

pub(super) fn served(resource: &str, kind: &str, namespaced: bool) -> ServedResource {
    ServedResource { name: core(resource), version: "v1".to_owned(), kind: kind.to_owned(), namespaced }
}

/// Runs a controller on objects in memory for a little while.
async fn run_for_a_while(controller: Box<dyn Controller>, objects: Arc<MemoryObjects>) {
    let clock = Arc::new(coffer_sim::SimClock::new(NOW.parse().expect("a time")));
    let task = run(controller, objects, clock);
    let mut task = std::pin::pin!(task);
    for _ in 0..100 {
        tokio::select! {
            biased;
            () = &mut task => unreachable!("a controller runs for ever"),
            () = tokio::task::yield_now() => {}
        }
    }
}

#[tokio::test]
async fn the_shell_empties_and_finalizes_a_namespace() {
    let objects = MemoryObjects::serving(vec![
        served("nodes", "Node", false),
        served("secrets", "Secret", true),
        served("pods", "Pod", true),
    ]);
    for (resource, object) in [
        ("namespaces", terminating_namespace("a")),
        ("secrets", object("a/s1", &[])),
        ("secrets", object("b/s2", &[])),
        ("pods", object("a/p", &[])),
        ("nodes", object("n", &[])),
    ] {
        objects.put("", resource, object);
    }

    let objects = Arc::new(objects);
    run_for_a_while(Box::new(namespace_deletion::NamespaceDeletion::default()), objects.clone()).await;

    let log = objects.log.lock().clone();
    assert_eq!(
        log[..4],
        [
            "delete pods a/p",
            "delete secrets a/s1",
            "update/status namespaces /a",
            "update/finalize namespaces /a"
        ]
    );
    let left = objects.get(&core("namespaces"), "", "a", true).await.expect("read").expect("there");
    assert_eq!(left.at(&["spec", "finalizers"]), None);
    assert_eq!(left.at(&["status", "conditions"]).and_then(Value::as_array).map(<[Value]>::len), Some(5));
}

#[tokio::test]
async fn the_shell_asks_the_store_before_it_deletes() {
    for (owner, kind, expected) in [
        (Some("o-uid"), "ConfigMap", vec![]),
        (Some("other-uid"), "ConfigMap", vec!["delete secrets a/d"]),
        (None, "ConfigMap", vec!["delete secrets a/d"]),
        (None, "Unknown", vec![]),
    ] {
        // The owner's resource is served, and not seen by the graph, as in the moment before its watch begins.
        let objects = MemoryObjects::serving(vec![
            served("secrets", "Secret", true),
            served("configmaps", "ConfigMap", true),
        ]);
        let mut child = dependent("a/d", &["o-uid"], &[], false);
        let mut reference = child.owner_references()[0].clone();
        reference.set(&["kind"], kind);
        reference.set(&["name"], "o");
        child.set(&["metadata", "ownerReferences"], vec![reference]);
        objects.put("", "secrets", child);
        if let Some(uid) = owner {
            let mut owner = object("a/o", &[]);
            owner.set_meta_str("uid", uid);
            objects.put("", "configmaps", owner);
        }
        let objects = Arc::new(objects);

        struct OnlySecrets(garbage::GarbageCollector);
        impl Controller for OnlySecrets {
            fn name(&self) -> &'static str {
                "test"
            }
            fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
                vec![core("secrets")]
            }
            fn step(&mut self, event: Event) -> Vec<Action> {
                self.0.step(event)
            }
            fn reconcile(&self, key: &Key) -> Vec<Action> {
                self.0.reconcile(key)
            }
        }

        run_for_a_while(Box::new(OnlySecrets(garbage::GarbageCollector::default())), objects.clone()).await;
        assert_eq!(*objects.log.lock(), expected, "{owner:?} {kind}");
    }
}

/// The served resources change rarely and events are frequent, so the watches must not be chosen again for each
/// event.
#[tokio::test]
async fn the_watches_are_chosen_once_for_what_is_served() {
    struct Counting(Arc<AtomicUsize>, Arc<AtomicUsize>);
    impl Controller for Counting {
        fn name(&self) -> &'static str {
            "test"
        }
        fn watches(&self, served: &[ServedResource]) -> Vec<GroupResource> {
            self.0.fetch_add(1, Ordering::Relaxed);
            served.iter().map(|served| served.name.clone()).collect()
        }
        fn step(&mut self, event: Event) -> Vec<Action> {
            if matches!(event, Event::Changed(..)) {
                self.1.fetch_add(1, Ordering::Relaxed);
            }
            Vec::new()
        }
    }
    let kinds = [("secrets", "Secret"), ("configmaps", "ConfigMap"), ("pods", "Pod")];
    let objects = MemoryObjects::serving(kinds.map(|(name, kind)| served(name, kind, true)).to_vec());
    let chosen = Arc::new(AtomicUsize::new(0));
    let events = Arc::new(AtomicUsize::new(0));
    run_for_a_while(Box::new(Counting(chosen.clone(), events.clone())), Arc::new(objects)).await;
    assert_eq!((chosen.load(Ordering::Relaxed), events.load(Ordering::Relaxed)), (1, kinds.len()));
}

#[tokio::test]
async fn the_bootstrap_policy_is_stored_once() {
    let done = Arc::new(AtomicBool::new(false));
    let objects = Arc::new(MemoryObjects::default());
    let expected = coffer_auth::authz::bootstrap::objects().expect("a table");
    run_for_a_while(
        Box::new(bootstrap_policy::BootstrapPolicy::new(done.clone()).expect("a table")),
        objects.clone(),
    )
    .await;
    assert!(objects.log.lock().len() >= expected.len());
    // The test's watch delivers only the initial list, so a second run is needed to see the stored policy.
    let objects_after = objects.clone();
    objects_after.log.lock().clear();
    run_for_a_while(
        Box::new(bootstrap_policy::BootstrapPolicy::new(done.clone()).expect("a table")),
        objects.clone(),
    )
    .await;
    assert_eq!(objects.log.lock().clone(), [""; 0]);
    assert!(done.load(Ordering::Acquire));
}

#[tokio::test]
async fn aggregated_roles_are_filled() {
    let objects = Arc::new(MemoryObjects::default());
    for role in coffer_auth::authz::bootstrap::objects().expect("a table") {
        if role.kind() == "ClusterRole" {
            objects.put("rbac.authorization.k8s.io", "clusterroles", role);
        }
    }
    run_for_a_while(Box::new(role_aggregation::RoleAggregation::default()), objects.clone()).await;
    let resource = GroupResource::new("rbac.authorization.k8s.io", "clusterroles");
    let view = objects.get(&resource, "", "view", true).await.expect("read").expect("there");
    let part =
        objects.get(&resource, "", "system:aggregate-to-view", true).await.expect("read").expect("there");
    assert_eq!(view.get("rules"), part.get("rules"));
}

#[tokio::test]
async fn the_policy_is_fed_and_then_ready() {
    let objects = Arc::new(MemoryObjects::default());
    let rbac = Arc::new(coffer_auth::authz::Rbac::default());
    let ready = Arc::new(AtomicBool::new(false));
    let task = feed_policy(rbac, objects, ready.clone());
    let mut task = std::pin::pin!(task);
    tokio::select! {
        biased;
        () = &mut task => unreachable!("the policy is fed for ever"),
        () = tokio::task::yield_now() => {}
    }
    assert!(ready.load(Ordering::Acquire));
}

#[test]
fn every_controller_is_started() {
    let settings = Settings {
        root_ca: "PEM".to_owned(),
        policy_ready: Arc::default(),
        signing_key: Some(signing_key()),
        bind_pods: true,
        service_range: crate::service_addresses::Range::default(),
        verifies_server: None,
        only_upstream_roles: false,
        namespace_deletion_delay: Duration::ZERO,
    };
    let names: Vec<&str> =
        all(&settings).expect("controllers").iter().map(|controller| controller.name()).collect();
    assert_eq!(names.len(), 15);
    let mut required = all(&settings).expect("controllers");
    required.retain(|controller| Selection::parse(&[]).expect("a selection").runs(&**controller));
    assert_eq!(
        Vec::from_iter(required.iter().map(|controller| controller.name())),
        [
            "system-namespaces",
            "cluster-defaults",
            "service-address-repair",
            "bootstrap-policy",
            "custom-resource-naming",
            "pod-binder"
        ]
    );
    let distinct: std::collections::BTreeSet<&&str> = names.iter().collect();
    assert_eq!(distinct.len(), names.len());
    assert_eq!(Propagation::default(), Propagation::Background);
}
