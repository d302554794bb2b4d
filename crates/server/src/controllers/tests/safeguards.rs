//! Tests the safeguards that keep a controller from deleting too much, or too little.

use super::*;

/// A controller whose watches are behind the store: it sees only the given events.
struct Behind<C>(C, Vec<Event>);

impl<C: Controller> Controller for Behind<C> {
    fn name(&self) -> &'static str {
        "test"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("secrets")]
    }

    fn precondition(&self, action: &Action) -> Option<Precondition> {
        self.0.precondition(action)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Watching(_) => self.1.drain(..).flat_map(|event| act(&mut self.0, event)).collect(),
            Event::OwnersChecked { .. } => self.0.step(event),
            _ => Vec::new(),
        }
    }
}

/// Whether a controller that has seen `events` writes to a store with the given objects.
async fn writes(controller: impl Controller, events: Vec<Event>, stored: &[(GroupResource, Value)]) -> bool {
    let kinds = [("secrets", "Secret"), ("configmaps", "ConfigMap"), ("serviceaccounts", "ServiceAccount")];
    let objects = Arc::new(MemoryObjects::serving(kinds.map(|(name, kind)| served(name, kind, true)).into()));
    for (resource, object) in stored {
        objects.put(&resource.group, &resource.resource, object.clone());
    }
    run_for_a_while(Box::new(Behind(controller, events)), objects.clone()).await;
    !objects.log.lock().is_empty()
}

fn changed(mut object: Value) -> Value {
    object.set_meta_str("resourceVersion", "2");
    object
}

#[tokio::test]
async fn a_dependent_that_was_adopted_or_orphaned_is_not_collected() {
    for (owners, expected) in
        [(&["gone"][..], true), (&["new"], false), (&["gone", "new"], false), (&[], false)]
    {
        let events = vec![reset("secrets", &[dependent("a/d", &["gone"], &[], false)])];
        let stored = [(core("secrets"), changed(dependent("a/d", owners, &[], false)))];
        assert_eq!(
            writes(garbage::GarbageCollector::default(), events, &stored).await,
            expected,
            "{owners:?}"
        );
    }
}

#[tokio::test]
async fn a_namespace_that_was_created_again_is_not_emptied() {
    for (latest, expected) in [(terminating_namespace("a"), true), (namespace("a"), false)] {
        let events = vec![reset("namespaces", &[terminating_namespace("a")])];
        let stored = [(core("namespaces"), latest), (core("secrets"), object("a/s", &[]))];
        assert_eq!(writes(namespace_deletion::NamespaceDeletion::default(), events, &stored).await, expected);
    }
}

#[tokio::test]
async fn a_crd_that_was_created_again_is_not_emptied() {
    let mut old = dependent("foos.g.io", &[], &[coffer_crd::definition::FINALIZER], true);
    old.set(&["spec", "group"], "g.io");
    old.set(&["spec", "names", "plural"], "foos");
    old.set(&["status", "conditions"], vec![Value::from([("type", "Established"), ("status", "True")])]);
    for (latest, expected) in [(old.clone(), true), (object("foos.g.io", &[("metadata.uid", "new")]), false)]
    {
        let events = vec![applied("customresourcedefinitions", &old)];
        let stored = [
            (custom_resources::definitions(), latest),
            (GroupResource::new("g.io", "foos"), object("a/f", &[])),
        ];
        assert_eq!(writes(custom_resources::CrdLifecycle::default(), events, &stored).await, expected);
    }
}

#[tokio::test]
async fn a_token_secret_that_moved_to_another_account_is_neither_filled_nor_deleted() {
    for account in ["present", "gone"] {
        let seen = token_secret("a/t", account, "", &[]);
        for (latest, expected) in
            [(seen.clone(), true), (changed(token_secret("a/t", "other", "", &[])), false)]
        {
            let events =
                vec![reset("serviceaccounts", &[object("a/present", &[])]), applied("secrets", &seen)];
            let controller = token_secrets::TokenSecrets::new(signing_key(), "PEM");
            assert_eq!(writes(controller, events, &[(core("secrets"), latest)]).await, expected, "{account}");
        }
    }
}

#[tokio::test]
async fn a_node_that_has_just_reported_is_not_marked_as_silent() {
    let node = object("n", &[]);
    for (latest, expected) in [(node.clone(), true), (changed(node.clone()), false)] {
        let events = vec![
            Event::Changed(GroupResource::new("coordination.k8s.io", "leases"), Change::Reset(Vec::new())),
            reset("pods", &[]),
            applied("nodes", &node),
            Event::Silent { node: "n".to_owned(), count: 1 },
        ];
        assert_eq!(
            writes(node_lifecycle::NodeLifecycle::default(), events, &[(core("nodes"), latest)]).await,
            expected
        );
    }
}

#[test]
fn a_namespace_is_emptied_only_after_the_delay() {
    check(
        &mut namespace_deletion::NamespaceDeletion::after(Duration::from_secs(5)),
        vec![
            (reset("namespaces", &[terminating_namespace("a")]), vec!["later 5"]),
            (Event::Resync, vec![]),
            (Event::Due(Key::named("a")), vec!["empty a"]),
        ],
    );
}

#[test]
fn a_cycle_of_owners_is_deleted_in_the_foreground() {
    let waiting = |key, owner| dependent(key, &[owner], &["foregroundDeletion"], true);
    let mut collector = garbage::GarbageCollector::default();
    collector
        .step(reset("configmaps", &[waiting("a/x", "y-uid!"), dependent("a/y", &["x-uid!"], &[], false)]));
    check(
        &mut collector,
        vec![
            (
                applied("configmaps", &waiting("a/y", "x-uid!")),
                vec![
                    "configmaps a/y: -finalizer foregroundDeletion",
                    "configmaps a/x: -finalizer foregroundDeletion",
                ],
            ),
            // Without the cycle, y waits for x.
            (
                applied("configmaps", &waiting("a/y", "other")),
                vec!["configmaps a/x: -finalizer foregroundDeletion"],
            ),
        ],
    );
}
