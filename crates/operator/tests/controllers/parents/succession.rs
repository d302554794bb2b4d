//! How a child passes from one parent to another.

use super::*;

impl Family {
    /// Creates a copy of the parent `app` under this name, which wants the same child.
    fn apply_successor(&self, name: &str) {
        let api = &self.test.world.api;
        let mut spec = api.get(self.kind.parents, "", "app").unwrap()["spec"].take();
        spec[self.kind.name_field] = "app".into();
        api.put(self.kind.parents, "", name, json!({"spec": spec}));
    }

    /// Returns the parent `name`, or null if it does not exist.
    fn parent(&self, name: &str) -> Json {
        self.test.world.api.get(self.kind.parents, "", name).unwrap_or_default()
    }

    /// Formats the names of the child's owners. A star follows the controller, as in `app* next`.
    fn owners(&self) -> String {
        let child = self.child("app");
        let owners = child["metadata"]["ownerReferences"].as_array().unwrap().iter().map(|owner| {
            let star = if owner["controller"] == true { "*" } else { "" };
            format!("{}{star}", owner["name"].as_str().unwrap())
        });
        owners.collect::<Vec<_>>().join(" ")
    }

    /// Deletes the parent `app`, and runs the garbage collector before the operator can act.
    fn prune(&self) {
        self.test.world.api.delete_object(self.kind.parents, "", "app");
        self.test.world.api.collect_garbage();
    }

    /// Removes the child's controller reference, as the garbage collector does if the child has another living
    /// owner.
    fn drop_controller(&self) {
        self.test.world.api.edit(self.kind.children, "ns", "app", |child| {
            let owners = child["metadata"]["ownerReferences"].as_array_mut().unwrap();
            owners.retain(|owner| owner["controller"] != true);
        });
    }

    /// Asserts that the child still has the state `before`, and now belongs only to the parent `next`, which is
    /// Ready.
    #[track_caller]
    fn expect_passed(&self, before: &Json) {
        assert_eq!(self.state(), *before);
        assert_eq!(self.owners(), "next*");
        assert_eq!(self.parent("app"), Json::Null);
        let status = self.parent("next")["status"].take();
        assert_eq!(status["conditions"][0]["status"], "True", "{status}");
        assert_eq!(status["provisionedNamespaces"], json!(["ns"]));
    }
}

/// Returns one case of [`generated_once`] for each kind.
fn one_of_each_kind() -> [(Kind, Json); 2] {
    [(PULL, json!({"refreshPolicy": "CreatedOnce"})), (PUSH, json!({"updatePolicy": "IfNotExists"}))]
}

#[tokio::test]
async fn a_child_passes_to_the_parent_that_waits_for_it() {
    for (kind, fields) in generated_once() {
        let mut family = Family::running(kind, &fields).await;
        let before = family.state();

        family.apply_successor("next");
        family.restart().await;
        assert_eq!(family.owners(), "app* next");
        let reason = family.parent("next")["status"]["failedNamespaces"][0]["reason"].to_string();
        assert!(reason.contains("secret already exists in namespace; "), "{reason}");
        assert!(reason.contains("Secret app to pass it to this one, which deletes the children"), "{reason}");

        family.prune();
        family.restart().await;
        family.expect_passed(&before);

        family.test.world.api.delete_object(kind.parents, "", "next");
        family.restart().await;
        assert_eq!((family.parent("next"), family.child("app")), (Json::Null, Json::Null));
    }
}

#[tokio::test]
async fn a_child_passes_on_if_the_operator_is_down_for_the_apply_and_the_prune() {
    for (kind, fields) in generated_once() {
        let mut family = Family::running(kind, &fields).await;
        let before = family.state();
        let (stop, task) = family.operator.take().unwrap();
        stop.cancel();
        task.await.unwrap();

        // These put the successor on the second page of the list.
        for number in 0..50 {
            let other = json!({"spec": {kind.spec_field: {}}});
            family.test.world.api.put(kind.parents, "", &format!("idle-{number}"), other);
        }

        family.apply_successor("next");
        family.prune();
        family.restart().await;
        family.expect_passed(&before);
    }
}

#[tokio::test]
async fn a_child_passes_to_a_parent_that_is_not_cached_yet() {
    for (kind, fields) in one_of_each_kind() {
        let mut family = Family::running(kind, &fields).await;
        let before = family.state();
        let api = family.test.world.api.clone();
        let spec = family.parent("app")["spec"].take();

        family.prune();
        api.delay_watches(true);
        api.put(kind.parents, "", "next", with(json!({"spec": spec}), kind.name_field, json!("app")));
        family.test.world.pass_collecting(seconds(1)).await;
        assert_eq!(family.owners(), "next*");

        api.delay_watches(false);
        family.restart().await;
        family.expect_passed(&before);
    }
}

#[tokio::test]
async fn a_waiting_parent_takes_the_child_that_the_garbage_collector_released() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        let before = family.state();

        family.apply_successor("next");
        family.restart().await;

        family.prune();
        family.drop_controller();
        family.restart().await;
        family.expect_passed(&before);
    }
}

#[tokio::test]
async fn a_parent_that_no_longer_wants_a_child_does_not_keep_it_alive() {
    for (kind, fields) in one_of_each_kind() {
        let mut family = Family::running(kind, &fields).await;
        for name in ["next", "third"] {
            family.apply_successor(name);
            family.restart().await;
        }
        assert_eq!(family.owners(), "app* next third");

        family.test.world.namespace("other", json!({"team": "b"}));
        family.test.world.api.edit(kind.parents, "", "next", |parent| {
            parent["spec"]["namespaceSelectors"] = json!([team("b")]);
        });
        family.restart().await;
        assert_eq!(family.owners(), "app* third");

        family.test.world.api.delete_object(kind.parents, "", "third");
        family.prune();
        family.restart().await;
        for object in [family.parent("app"), family.parent("third"), family.child("app")] {
            assert_eq!(object, Json::Null);
        }
    }
}

#[tokio::test]
async fn a_waiting_parent_whose_spec_became_invalid_still_inherits() {
    for (kind, fields) in one_of_each_kind() {
        let mut family = Family::running(kind, &fields).await;
        let before = family.state();

        family.apply_successor("next");
        family.restart().await;
        family.test.world.api.edit(kind.parents, "", "next", |it| it["spec"]["refreshTime"] = "soon".into());

        family.prune();
        family.restart().await;
        assert_eq!((family.state(), family.owners().as_str()), (before, "next*"));
    }
}

#[tokio::test]
async fn a_child_that_cannot_be_passed_on_is_not_deleted() {
    for (kind, fields) in one_of_each_kind() {
        let mut family = Family::new(kind, &fields);
        family
            .start_rejecting(move |location, body| {
                location.plural == kind.children
                    && body["spec"].is_null()
                    && body["metadata"]["ownerReferences"].is_array()
            })
            .await;

        let before = family.state();
        family.apply_successor("next");
        family.prune();
        family.test.world.pass_collecting(seconds(30)).await;
        assert_eq!((family.state(), family.owners().as_str()), (before.clone(), "app*"));

        family.restart().await;
        family.expect_passed(&before);
    }
}

#[tokio::test]
async fn an_orphaned_child_is_not_taken_over_and_the_reason_says_what_to_do() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;

        family.drop_controller();
        family.restart().await;

        assert_eq!(family.owners(), "");
        let reason = family.status()["failedNamespaces"][0]["reason"].to_string();
        let command = format!("kubectl delete {} app -n ns --cascade=orphan", kind.children);
        assert!(reason.contains("already exists in namespace; ") && reason.contains(&command), "{reason}");
    }
}

#[tokio::test]
async fn a_cluster_push_secret_has_a_finalizer_only_if_a_value_could_be_lost() {
    let mut family = Family::running(PUSH, &json!({})).await;
    for (update, deletion, count) in
        [("Replace", "Delete", 1), ("Replace", "None", 0), ("IfNotExists", "None", 1), ("Replace", "None", 0)]
    {
        family.test.world.api.edit(PUSH.parents, "", "app", |parent| {
            parent["spec"][PUSH.spec_field]["updatePolicy"] = update.into();
            parent["spec"][PUSH.spec_field]["deletionPolicy"] = deletion.into();
        });
        family.restart().await;
        assert_eq!(family.parent("app")["metadata"]["finalizers"].as_array().map_or(0, Vec::len), count);
    }
}

#[tokio::test]
async fn a_policy_that_leaves_values_applies_if_the_operator_is_down_for_the_edit_and_the_deletion() {
    let mut family = Family::running(PUSH, &json!({})).await;
    let (stop, task) = family.operator.take().unwrap();
    stop.cancel();
    task.await.unwrap();

    let api = &family.test.world.api;
    api.edit(PUSH.parents, "", "app", |parent| {
        parent["spec"][PUSH.spec_field]["deletionPolicy"] = "None".into()
    });

    family.prune();
    family.restart().await;
    assert_eq!(family.child("app"), Json::Null);
    assert!(family.test.backends.contents().starts_with("main/k="));
}

#[tokio::test]
async fn the_policy_of_an_overlapping_parent_deletes_no_value_that_was_meant_to_stay() {
    // Only the second gives the deleted parent a finalizer.
    for policy in ["Replace", "IfNotExists"] {
        let mut family =
            Family::running(PUSH, &json!({"deletionPolicy": "None", "updatePolicy": policy})).await;
        family.apply_successor("next");
        family.restart().await;
        assert_eq!(family.owners(), "app* next");

        family.test.world.api.edit(PUSH.parents, "", "next", |parent| {
            parent["spec"][PUSH.spec_field]["deletionPolicy"] = "Delete".into();
            parent["spec"][PUSH.spec_field]["data"] = entries(&[source_key("token").to("other")]);
        });
        family.restart().await;
        assert_eq!(family.owners(), "app*");

        family.prune();
        family.restart().await;
        assert_eq!(family.owners(), "next*");
        assert_eq!(Vec::from_iter(family.test.backends.objects.lock().keys()), ["main/k", "main/other"]);
    }
}

#[tokio::test]
async fn a_policy_that_leaves_values_also_reaches_a_child_that_is_held_back() {
    for is_running in [true, false] {
        let mut family = Family::running(PUSH, &json!({"updatePolicy": "IfNotExists"})).await;
        family.test.world.namespace("ns", json!({"team": "b"}));
        family.test.world.settle().await;

        if !is_running {
            family.operator.take().unwrap().1.abort();
        }
        family.test.world.api.edit(PUSH.parents, "", "app", |parent| {
            parent["spec"][PUSH.spec_field]["deletionPolicy"] = "None".into();
        });

        family.test.world.settle().await;
        family.prune();
        family.restart().await;
        assert_eq!(family.test.world.api.all(PUSHES), Vec::<Json>::new());
        assert_eq!(family.test.backends.contents(), "main/k=1");
    }
}

/// Replaces a stand-alone object with a parent whose child has the same name, as a deployment tool would. The
/// object uses a generator of the kind `generator`. Returns [`Family::state`] from before the replacement.
async fn promote(family: &mut Family, generator: &str, operator_runs: bool) -> Json {
    let api = family.test.world.api.clone();
    let kind = family.kind;
    api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    let spec = api.get(kind.parents, "", "app").unwrap()["spec"].to_string();
    let spec = spec.replace("Token", generator).replace("token", &generator.to_lowercase());
    let spec: Json = serde_json::from_str(&spec).unwrap();

    api.delete_object(kind.parents, "", "app");
    api.put(kind.children, "ns", "app", json!({"spec": spec[kind.spec_field]}));
    family.restart().await;
    let before = family.state();

    if !operator_runs {
        family.operator.take().unwrap().1.abort();
    }
    api.put(kind.parents, "", "app", json!({"spec": spec}));
    api.delete_object(kind.children, "ns", "app");
    family.restart().await;
    family.test.world.pass_collecting(seconds(600)).await;

    assert_ne!(family.state()[0], before[0]);
    let mut requests = api.take_requests();
    requests.retain(|request| request.client == "operator");
    crate::role::check(&requests).unwrap();
    before
}

#[tokio::test]
async fn an_object_that_is_pruned_in_favour_of_a_parent_leaves_its_password_and_its_token() {
    for (index, (kind, fields)) in generated_once().into_iter().enumerate() {
        let mut family = Family::new(kind, &fields);
        let before = promote(&mut family, "Password", index % 2 == 0).await;
        assert_eq!(family.state()[4], before[4], "{fields}");
        family.expect_ready(&["ns"]);

        let mut family = Family::new(kind, &fields);
        promote(&mut family, "Token", index % 2 == 1).await;
        assert!(family.tokens.0.lock().live.contains(&1), "{fields}");
    }
}

#[tokio::test]
async fn a_label_or_an_annotation_on_a_child_rotates_its_token_at_most_once() {
    for (kind, field, live) in
        [(PULL, "annotations", 2), (PULL, "labels", 1), (PUSH, "annotations", 2), (PUSH, "labels", 1)]
    {
        let family = Family::running(kind, &json!({})).await;
        let world = &family.test.world;
        world
            .api
            .edit(kind.children, "ns", "app", |child| child["metadata"][field]["force-sync"] = "now".into());
        world.pass_collecting(seconds(600)).await;
        assert_eq!(family.tokens.0.lock().live, [1, 2][..live], "{field}");
    }
}

#[tokio::test]
async fn a_child_passes_on_when_its_namespace_moves_to_another_parent() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        let before = family.state();

        family.apply_successor("next");
        let api = &family.test.world.api;
        api.edit(kind.parents, "", "next", |next| next["spec"]["namespaceSelectors"] = json!([team("b")]));
        family.restart().await;

        family.label("b").await;
        assert_eq!(family.state(), before);
        assert_eq!(family.child("app")["metadata"]["ownerReferences"][0]["name"], "next");
    }
}

#[tokio::test]
async fn a_password_outlasts_a_child_that_the_collector_deleted_before_the_new_parent_was_seen() {
    let mut family = Family::new(PULL, &generated("Password", "t", "0s")["spec"]);
    let api = family.test.world.api.clone();
    api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    family.restart().await;
    let before = family.test.world.secret("app");

    family.operator.take().unwrap().1.abort();
    family.apply_successor("next");
    api.delete_object(PULL.parents, "", "app");
    api.delete_object(ES, "ns", "app");

    family.restart().await;
    family.test.world.pass_collecting(seconds(600)).await;
    assert!(before.is_some() && family.test.world.secret("app") == before);
    assert_eq!(family.owners(), "next*");
}

#[tokio::test]
async fn the_last_policy_of_a_parent_applies_to_a_child_that_the_collector_deleted() {
    let mut family = Family::new(PULL, &generated("Password", "t", "0s")["spec"]);
    let api = family.test.world.api.clone();
    api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    family.restart().await;
    let before = family.test.world.secret("app");

    family.operator.take().unwrap().1.abort();
    api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"][PULL.spec_field]["target"] = json!({"creationPolicy": "Orphan"});
        parent["metadata"]["finalizers"].as_array_mut().unwrap().push("foregroundDeletion".into());
    });
    api.delete_object(PULL.parents, "", "app");
    api.delete_object(ES, "ns", "app");

    family.restart().await;
    family.test.world.pass_collecting(seconds(600)).await;
    assert!(before.is_some() && family.test.world.secret("app") == before);
    assert!(api.get(ES, "ns", "app").is_none());
}

#[tokio::test]
async fn a_value_that_is_generated_once_passes_to_a_parent_with_a_misspelled_selector() {
    for (index, (kind, fields)) in generated_once().into_iter().enumerate() {
        let mut family = Family::running(kind, &fields).await;
        let api = &family.test.world.api;
        let before = family.state();

        let mut spec = api.get(kind.parents, "", "app").unwrap()["spec"].take();
        spec["namespaceSelectors"] = json!([team("typo")]);
        if index % 2 == 0 {
            spec[if kind.children == ES { "externalSecretName" } else { "pushSecretName" }] = "app".into();
        }
        api.put(kind.parents, "", "new", json!({"spec": spec}));
        family.test.world.settle().await;

        family.test.world.api.delete_object(kind.parents, "", "app");
        family.restart().await;

        assert_eq!(family.state(), before, "{fields}");
        let status = family.test.world.api.get(kind.parents, "", "new").unwrap()["status"].take();
        assert!(status["failedNamespaces"].to_string().contains("is kept"), "{status}");
    }
}

#[tokio::test]
async fn a_renamed_child_that_lacks_its_entries_replaces_nothing() {
    let fields = json!({"dataFrom": null, "target": {"deletionPolicy": "Merge"}, "secretStoreRef": {"name": "r"},
        "data": [{"secretKey": "k", "remoteRef": {"key": "k"}}]});
    let family = Family::new(PULL, &fields);
    let world = &family.test.world;
    world.store("r", json!({}));
    world.remote.set("k", "v");
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(30)).await;

    world.api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"]["externalSecretName"] = "new".into();
        parent["spec"]["externalSecretSpec"]["data"][0]["remoteRef"]["key"] = "typo".into();
    });
    world.pass(seconds(30)).await;
    world.pass_collecting(seconds(30)).await;

    assert_eq!(contents(world.secret("app")), "k=v");
    operator.end().await;
    family.expect_listed("has not delivered");
}

#[tokio::test]
async fn a_value_that_is_pushed_once_from_a_secret_holds_its_child_back() {
    let fields = json!({"updatePolicy": "IfNotExists", "selector": {"secret": {"name": "source"}},
        "data": [{"match": {"secretKey": "a", "remoteRef": {"remoteKey": "k"}}}]});
    let mut family = Family::running(PUSH, &fields).await;

    family.test.source("newer");
    family.label("none").await;
    assert_eq!(family.test.backends.contents(), "main/k=1");
    family.expect_listed("only copy");
}

#[tokio::test]
async fn a_secret_from_a_store_outlasts_a_faulty_parent_that_takes_its_place() {
    let stored = |key| json!({"dataFrom": null, "secretStoreRef": {"name": "r"}, "data": [{"secretKey": "k", "remoteRef": {"key": key}}]});
    for is_plain in [false, true] {
        let family = Family::new(PULL, &stored(if is_plain { "typo" } else { "k" }));
        let world = &family.test.world;
        world.store("r", json!({}));
        world.remote.set("k", "v");
        if is_plain {
            world.api.put(ES, "ns", "app", json!({"spec": stored("k")}));
        }

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(30)).await;

        if is_plain {
            world.api.delete_object(ES, "ns", "app");
        } else {
            let mut spec = family.parent("app")["spec"].take();
            spec["namespaceSelectors"] = json!([team("typo")]);
            world.api.put(PULL.parents, "", "new", json!({"spec": spec}));
            world.settle().await;
            world.api.delete_object(PULL.parents, "", "app");
        }
        for _ in 0..2 {
            world.pass_collecting(seconds(30)).await;
        }

        assert_eq!(contents(world.secret("app")), "k=v", "{is_plain}");
        let status = family.parent(if is_plain { "app" } else { "new" })["status"].take();
        assert_eq!(status["conditions"][0]["status"], "False", "{status}");
        operator.end().await;
    }
}

#[tokio::test]
async fn an_idle_parent_does_not_cancel_the_last_policy_of_a_deleted_one() {
    let (kind, fields) = generated_once().into_iter().find(|(kind, _)| kind.children == ES).unwrap();
    let mut family = Family::running(kind, &fields).await;
    let (stop, task) = family.operator.take().unwrap();
    stop.cancel();
    task.await.unwrap();
    let api = family.test.world.api.clone();
    let before = family.test.world.secret("app");

    let mut spec = api.get(kind.parents, "", "app").unwrap()["spec"].take();
    (spec["namespaceSelectors"], spec["externalSecretName"]) = (json!([team("nobody")]), "app".into());
    api.put(kind.parents, "", "idle", json!({"spec": spec}));
    api.edit(kind.parents, "", "app", |it| {
        it["spec"][kind.spec_field]["target"]["creationPolicy"] = "Orphan".into()
    });

    for name in ["app", "idle"] {
        api.delete_object(kind.parents, "", name);
        family.restart().await;
    }

    assert_eq!(family.child("app"), Json::Null);
    assert!(before.is_some() && family.test.world.secret("app") == before);
}

#[tokio::test]
async fn the_policy_of_a_living_parent_applies_to_a_child_that_was_deleted_before_it_got_that() {
    let mut family = Family::running(PUSH, &json!({})).await;
    family.operator.take().unwrap().1.abort();
    let api = family.test.world.api.clone();

    api.edit(PUSH.parents, "", "app", |parent| {
        parent["spec"][PUSH.spec_field]["deletionPolicy"] = "None".into();
        parent["spec"]["namespaceSelectors"] = json!([team("other")]);
    });
    api.delete_object(PUSH.children, "ns", "app");

    family.restart().await;
    family.test.world.pass_collecting(seconds(60)).await;
    assert!(family.test.backends.contents().starts_with("main/k="));
}

#[tokio::test]
async fn a_child_that_is_renamed_together_with_its_remote_key_keeps_the_history() {
    let family = Family::running(PUSH, &json!({})).await;
    family.test.store("s", json!({"history": true}));
    family.test.world.api.edit(PUSH.parents, "", "app", |parent| {
        parent["spec"]["pushSecretName"] = "renamed".into();
        parent["spec"][PUSH.spec_field]["data"][0]["match"]["remoteRef"]["remoteKey"] = "l".into();
    });

    family.test.world.pass_collecting(seconds(600)).await;
    assert_eq!(family.child("app"), Json::Null);
    assert_eq!(Vec::from_iter(family.test.backends.objects.lock().keys()), ["main/k", "main/l"]);
}

#[tokio::test]
async fn a_password_with_an_interval_of_a_year_outlasts_a_missing_label() {
    let mut family = Family::new(PULL, &generated("Password", "t", "8760h")["spec"]);
    family.test.world.api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    family.restart().await;
    let world = &family.test.world;
    let before = family.test.world.secret("app");

    world.namespace("ns", json!({}));
    world.pass_collecting(seconds(60)).await;
    assert!(before.is_some() && world.secret("app") == before);
}

#[tokio::test]
async fn a_pushed_password_with_an_interval_of_a_year_outlasts_a_missing_label() {
    for (interval, stays) in [("8760h", true), ("1h", false)] {
        let selector = json!({"generatorRef": {"kind": "Password", "name": "t"}});
        let spec = json!({"refreshInterval": interval, "selector": selector, "data": entries(&[source_key("password").to("k")])});
        let mut family = Family::new(PUSH, &spec);
        family.test.world.api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
        family.restart().await;

        let before = family.test.backends.contents();
        family.test.world.namespace("ns", json!({}));
        family.test.world.pass_collecting(seconds(60)).await;
        assert!(!before.is_empty() && (family.test.backends.contents() == before) == stays, "{interval}");
    }
}

#[tokio::test]
async fn a_password_with_an_interval_of_a_year_outlasts_the_label_of_two_parents() {
    let selector = json!({"generatorRef": {"kind": "Password", "name": "t"}});
    let push = json!({"selector": selector, "data": entries(&[source_key("password").to("k")])});
    for (kind, spec) in [(PULL, generated("Password", "t", "8760h")["spec"].take()), (PUSH, push)] {
        let mut family = Family::new(kind, &spec);
        family.test.world.api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
        family.restart().await;
        family.apply_successor("next");
        family.restart().await;

        let values = || (family.test.world.secret("app"), family.test.backends.contents());
        let before = values();
        family.test.world.namespace("ns", json!({}));
        family.test.world.pass_collecting(seconds(60)).await;
        assert!(before != (None, String::new()) && values() == before, "{spec}");
    }
}

#[tokio::test]
async fn a_password_with_an_interval_of_a_year_outlasts_a_mistyped_name() {
    let mut family = Family::new(PULL, &generated("Password", "t", "8760h")["spec"]);
    family.test.world.api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    family.restart().await;
    let before = family.test.world.secret("app");

    for name in ["typo", "app"] {
        family.edit(PULL.name_field, json!(name)).await;
        family.test.world.pass_collecting(seconds(60)).await;
        assert!(before.is_some() && family.test.world.secret("app") == before, "{name}");
    }
}

#[tokio::test]
async fn a_password_with_an_interval_of_a_year_does_not_pass_to_a_parent_without_its_generator() {
    let mut family = Family::new(PULL, &generated("Password", "t", "8760h")["spec"]);
    let api = family.test.world.api.clone();
    api.put("passwords", "ns", "t", json!({"spec": {"length": 24}}));
    let other = json!({"namespaceSelectors": [team("b")], "externalSecretName": "app",
        "externalSecretSpec": generated("Token", "t", "1h")["spec"]});
    api.put(PULL.parents, "", "other", json!({"spec": other}));
    family.restart().await;

    let before = family.test.world.secret("app");
    for label in ["b", "a"] {
        family.label(label).await;
        family.test.world.pass_collecting(seconds(60)).await;
        assert!(before.is_some() && family.test.world.secret("app") == before, "{label}");
    }
}
