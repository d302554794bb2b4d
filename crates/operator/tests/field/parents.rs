//! When ClusterExternalSecret and ClusterPushSecret remove or pass on a child, and when they are Ready.

use std::sync::Arc;

use coffer_operator::OperatorConfig;
use coffer_runtime::lease::Ended;
use coffer_runtime::random::SystemRandom;
use http::Method;
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::api::{Fault, Place};
use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, entries, push_secret};
use crate::world::{ES, generated, seconds, shown, with};

#[derive(Clone, Copy)]
struct Kind {
    parents: &'static str,
    children: &'static str,
    spec_field: &'static str,
    name_field: &'static str,
}

const PULL: Kind = Kind {
    parents: "clusterexternalsecrets",
    children: ES,
    spec_field: "externalSecretSpec",
    name_field: "externalSecretName",
};
const PUSH: Kind = Kind {
    parents: "clusterpushsecrets",
    children: PUSHES,
    spec_field: "pushSecretSpec",
    name_field: "pushSecretName",
};

/// The parent `app` selects `ns` by the label `team=a`. Its children generate a token periodically.
struct Family {
    kind: Kind,
    test: Pushing,
    tokens: Arc<Tokens>,
    operator: Option<(CancellationToken, JoinHandle<Ended>)>,
}

fn team(name: &str) -> Json {
    json!({"matchLabels": {"team": name}})
}

impl Family {
    /// `fields` replace those of the child's spec.
    fn new(kind: Kind, fields: &Json) -> Self {
        let mut test = Pushing::new();
        let tokens = Tokens::install(&mut test.world);
        test.world.namespace("ns", json!({"team": "a"}));
        let mut child = if kind.children == ES {
            generated("Token", "t", "1h")
        } else {
            with(
                push_secret(&["token>k"]),
                "selector",
                json!({"generatorRef": {"kind": "Token", "name": "t"}}),
            )
        };
        // No refresh may fall due during a test.
        child["spec"]["refreshInterval"] = "10000h".into();
        for (field, value) in fields.as_object().unwrap() {
            child = with(child, field, value.clone());
        }
        let parent = json!({"spec": {"namespaceSelectors": [team("a")]}});
        test.world.api.put(kind.parents, "", "app", with(parent, kind.spec_field, child["spec"].take()));
        Self { kind, test, tokens, operator: None }
    }

    async fn running(kind: Kind, fields: &Json) -> Self {
        let mut family = Self::new(kind, fields);
        family.restart().await;
        family.expect_ready(&["ns"]);
        family
    }

    /// Lets the running operator act, and then a new one.
    async fn restart(&mut self) {
        self.test.world.pass_collecting(seconds(30)).await;
        if let Some((stop, task)) = self.operator.take() {
            stop.cancel();
            task.await.unwrap();
        }
        self.operator = Some(self.test.start().await);
        self.test.world.pass_collecting(seconds(30)).await;
    }

    async fn start_rejecting(&mut self, rejects: impl Fn(&Place, &Json) -> bool + Send + Sync + 'static) {
        let world = &self.test.world;
        let interceptor = move |_: &Method, place: &Place, body: &mut Json| {
            if rejects(place, body) { Fault::Reject(403) } else { Fault::None }
        };
        let client = world.api.intercepted_client("operator", Arc::new(interceptor));
        let mut config =
            OperatorConfig::new(client, Arc::new(world.clock.clone()), Arc::new(SystemRandom::default()));
        config.providers = vec![self.test.backends.provider("memory")];
        let stop = CancellationToken::new();
        let task = tokio::spawn(coffer_operator::run_with(config, world.options.clone(), stop.clone()));
        self.operator = Some((stop, task));
        world.pass(seconds(30)).await;
    }

    async fn edit(&mut self, field: &str, value: Json) {
        self.test.world.api.edit(self.kind.parents, "", "app", |parent| parent["spec"][field] = value);
        self.restart().await;
    }

    async fn label(&mut self, team: &str) {
        let api = &self.test.world.api;
        api.edit("namespaces", "", "ns", |namespace| namespace["metadata"]["labels"]["team"] = team.into());
        self.restart().await;
    }

    async fn delete_child(&mut self, name: &str) {
        self.test.world.api.delete_object(self.kind.children, "ns", name);
        self.restart().await;
    }

    fn child(&self, name: &str) -> Json {
        self.test.world.api.get(self.kind.children, "ns", name).unwrap_or_default()
    }

    /// The first child's identity and metadata, and the value that depends on it.
    fn state(&self) -> Json {
        let metadata = self.child("app")["metadata"].take();
        let values = [shown(self.test.world.secret("app")), self.test.backends.shown()];
        json!([metadata["uid"], metadata["generation"], metadata["labels"], metadata["annotations"], values])
    }

    fn status(&self) -> Json {
        self.test.world.api.get(self.kind.parents, "", "app").unwrap()["status"].take()
    }

    #[track_caller]
    fn expect_ready(&self, namespaces: &[&str]) {
        let status = self.status();
        assert_eq!(status["conditions"][0]["status"], "True", "{status}");
        assert_eq!(status["failedNamespaces"], Json::Null);
        assert_eq!(status["provisionedNamespaces"], json!((!namespaces.is_empty()).then_some(namespaces)));
    }

    /// `ns` is both provisioned and failed.
    #[track_caller]
    fn expect_listed(&self, reason: &str) {
        let status = self.status();
        assert_eq!(status["conditions"][0]["status"], "False", "{status}");
        assert_eq!(status["provisionedNamespaces"], json!(["ns"]));
        assert_eq!(status["failedNamespaces"][0]["namespace"], "ns");
        assert!(status["failedNamespaces"][0]["reason"].as_str().unwrap().contains(reason), "{status}");
        if self.kind.children == ES {
            let namespace = self.test.world.api.get("namespaces", "", "ns").unwrap();
            let finalizers = &namespace["metadata"]["finalizers"];
            assert_eq!(*finalizers, json!(["externalsecrets.external-secrets.io/ces-app"]));
        }
    }
}

fn generated_once() -> [(Kind, Json); 6] {
    [
        (PULL, json!({"refreshPolicy": "CreatedOnce"})),
        (PULL, json!({"refreshPolicy": "OnChange", "target": {"creationPolicy": "Owner"}})),
        (PULL, json!({"refreshInterval": "0"})),
        (PULL, json!({"target": {"immutable": true}})),
        (PUSH, json!({"updatePolicy": "IfNotExists"})),
        (PUSH, json!({"refreshInterval": "0s"})),
    ]
}

#[tokio::test]
async fn a_new_selector_that_matches_nothing_removes_no_child() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        family.test.world.namespace("other", json!({"team": "b"}));
        let before = family.state();
        for (selectors, reason) in [(json!([team("typo")]), "team=typo"), (json!([]), "no selector")] {
            family.edit("namespaceSelectors", selectors).await;
            assert_eq!(family.state(), before);
            family.expect_listed(reason);
        }
        family.edit("namespaceSelectors", json!([team("a")])).await;
        assert_eq!(family.state(), before);
        family.expect_ready(&["ns"]);

        // A term that matches does not excuse one that does not.
        family.edit("namespaceSelectors", json!([team("typo"), team("b")])).await;
        assert_eq!(family.state(), before);
        assert_eq!(family.status()["provisionedNamespaces"], json!(["ns", "other"]));
        family.edit("namespaceSelectors", json!([team("b")])).await;
        assert_eq!(family.child("app"), Json::Null);
    }
}

#[tokio::test]
async fn a_misspelled_value_in_a_list_removes_no_child() {
    let teams = |values| json!([{"matchExpressions": [{"key": "team", "operator": "In", "values": values}]}]);
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        family.test.world.namespace("other", json!({"team": "b"}));
        family.edit("namespaceSelectors", teams(json!(["a", "b", "future"]))).await;
        let before = family.state();
        family.edit("namespaceSelectors", teams(json!(["typo", "b", "future"]))).await;
        assert_eq!(family.state(), before);
        assert!(family.status()["failedNamespaces"].to_string().contains("team=typo"));
        family.edit("namespaceSelectors", teams(json!(["b", "future"]))).await;
        assert_eq!(family.child("app"), Json::Null);
    }
}

#[tokio::test]
async fn a_misspelled_namespace_name_removes_no_child() {
    let mut family = Family::running(PULL, &json!({})).await;
    family.edit("namespaces", json!(["ns"])).await;
    family.edit("namespaceSelectors", json!([])).await;
    let before = family.state();
    family.edit("namespaces", json!(["sn"])).await;
    assert_eq!(family.state(), before);
    family.expect_listed("\"sn\"");
}

#[tokio::test]
async fn known_selectors_remove_the_last_child() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        family.edit("namespaceSelectors", json!([team("a"), team("future")])).await;
        family.expect_ready(&["ns"]);
        family.label("none").await;
        assert_eq!(family.child("app"), Json::Null);
        family.expect_ready(&[]);
    }
}

#[tokio::test]
async fn selectors_that_cannot_be_recorded_stay_new_and_still_provision() {
    for kind in [PULL, PUSH] {
        let mut family = Family::new(kind, &json!({}));
        family
            .start_rejecting(|_, body| body["metadata"]["annotations"]["coffer.dev/selectors"].is_string())
            .await;
        family.expect_ready(&["ns"]);
        family.label("none").await;
        family.expect_listed("team=a");
    }
}

#[tokio::test]
async fn deleting_a_held_child_by_hand_clears_the_failure() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        family.edit("namespaceSelectors", json!([team("typo")])).await;
        family.expect_listed("by hand");
        family.delete_child("app").await;
        family.expect_ready(&[]);
    }
}

#[tokio::test]
async fn a_value_that_is_generated_once_survives_deselection_and_a_rename() {
    for (kind, fields) in generated_once() {
        let mut family = Family::running(kind, &fields).await;
        let before = family.state();
        family.label("none").await;
        assert_eq!(family.state(), before, "{fields}");
        family.expect_listed("only copy");
        family.label("a").await;
        family.expect_ready(&["ns"]);

        family.edit(kind.name_field, json!("new")).await;
        assert_eq!(family.state(), before, "{fields}");
        family.expect_listed("--cascade=orphan");
        family.delete_child("app").await;
        assert!(!family.status().to_string().contains("only copy"), "{fields}");
    }
}

#[tokio::test]
async fn a_child_whose_value_outlives_it_is_removed() {
    for (kind, fields) in [
        (PULL, json!({"refreshPolicy": "CreatedOnce", "target": {"creationPolicy": "Orphan"}})),
        (PUSH, json!({"updatePolicy": "IfNotExists", "deletionPolicy": "None"})),
    ] {
        let mut family = Family::running(kind, &fields).await;
        family.label("none").await;
        assert_eq!(family.child("app"), Json::Null, "{fields}");
    }
}

#[tokio::test]
async fn a_held_child_goes_with_its_parent_or_its_namespace() {
    for (kind, fields) in generated_once() {
        for (plural, name) in [(kind.parents, "app"), ("namespaces", "ns")] {
            let mut family = Family::running(kind, &fields).await;
            family.edit("namespaceSelectors", json!([team("typo")])).await;
            family.expect_listed("team=typo");
            let api = &family.test.world.api;
            // The finalizer keeps the namespace in the terminating state.
            api.edit("namespaces", "", "ns", |it| it["metadata"]["finalizers"] = json!(["example.com/wait"]));
            api.delete_object(plural, "", name);
            family.restart().await;
            assert_eq!(family.child("app"), Json::Null, "{plural} {fields}");
        }
    }
}

#[tokio::test]
async fn a_rename_removes_the_old_child_only_after_the_new_one_is_written() {
    for kind in [PULL, PUSH] {
        // A second generator could not push to the same address while the first one does.
        let fields =
            json!({"selector": {"secret": {"name": "source"}}, "data": crate::push_world::entries(&["a>k"])});
        let mut family = Family::running(kind, &if kind.children == ES { json!({}) } else { fields }).await;
        let before = family.state();
        family.test.world.api.put(kind.children, "ns", "taken", json!({"spec": {}}));
        family.edit(kind.name_field, json!("taken")).await;
        assert_eq!(family.state(), before);
        family.expect_listed("already exists");

        family.test.world.api.take();
        family.edit(kind.name_field, json!("free")).await;
        let requests = family.test.world.api.take();
        let first = |method: Method| {
            requests.iter().position(|seen| seen.method == method && seen.place.0 == kind.children).unwrap()
        };
        assert!(first(Method::POST) < first(Method::DELETE));
        assert_eq!(family.child("app"), Json::Null);
        assert!(family.child("free").is_object());
    }
}

#[tokio::test]
async fn a_failing_child_makes_its_parent_not_ready() {
    for kind in [PULL, PUSH] {
        let mut family = Family::new(kind, &json!({}));
        family.test.world.api.delete_object("tokens", "ns", "t");
        family.restart().await;
        family.expect_listed("is not ready");
        let message = family.child("app")["status"]["conditions"][0]["message"].take();
        assert!(!family.status().to_string().contains(message.as_str().unwrap()));

        family.test.world.api.put("tokens", "ns", "t", json!({"spec": {}}));
        family.test.world.pass(seconds(1000)).await;
        family.expect_ready(&["ns"]);
    }
}

#[tokio::test]
async fn children_that_become_ready_cause_one_status_write() {
    for kind in [PULL, PUSH] {
        let mut family = Family::new(kind, &json!({}));
        let namespaces = ["ns", "ns2", "ns3"];
        for namespace in namespaces {
            family.test.world.namespace(namespace, json!({"team": "a"}));
        }
        family
            .start_rejecting(move |place, body| place.0 == kind.children && body["status"].is_object())
            .await;
        let world = &family.test.world;
        world.api.take();
        for namespace in namespaces {
            let status = family.status();
            assert_eq!(status["conditions"][0]["status"], "False", "{status}");
            assert_eq!(status["failedNamespaces"], Json::Null);
            let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            world.api.edit(kind.children, namespace, "app", |child| child["status"] = ready);
            world.pass(seconds(1)).await;
        }
        family.expect_ready(&namespaces);
        let requests = world.api.take();
        assert_eq!(requests.iter().filter(|seen| seen.writes() && seen.place.0 == kind.parents).count(), 1);
    }
}

#[tokio::test]
async fn a_rename_keeps_the_old_secret_while_the_new_one_cannot_be_made() {
    let renamed = async |fields: Json| {
        let mut family = Family::running(PULL, &fields).await;
        family.test.world.api.delete_object("tokens", "ns", "t");
        family.edit(PULL.name_field, json!("new")).await;
        assert_eq!(shown(family.test.world.secret("app")), "token=1");
        family
    };
    let mut family = renamed(json!({"target": {"name": "app"}})).await;
    assert_eq!(family.child("app"), Json::Null);
    family.test.world.api.put("tokens", "ns", "t", json!({"spec": {}}));
    family.restart().await;
    family.expect_ready(&["ns"]);

    let family = renamed(json!({})).await;
    family.expect_listed("its successor has not delivered its values yet");
}

#[tokio::test]
async fn a_rename_keeps_a_pushed_value_while_the_new_child_cannot_push() {
    let mut family = Family::running(PUSH, &json!({})).await;
    family.test.world.api.edit(PUSH.parents, "", "app", |parent| {
        parent["spec"][PUSH.spec_field]["selector"] = json!({"secret": {"name": "typo"}});
        parent["spec"][PUSH.name_field] = "new".into();
    });
    family.restart().await;
    assert_eq!(family.test.backends.shown(), "main/k=1");
    family.expect_listed("its successor has not delivered its values yet");
}

#[tokio::test]
async fn a_successor_that_is_ready_without_a_secret_replaces_no_child() {
    let mut family = Family::running(PULL, &json!({})).await;
    family.test.world.api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"][PULL.spec_field]["target"] = json!({"creationPolicy": "Merge"});
        parent["spec"][PULL.name_field] = "new".into();
    });
    family.restart().await;
    assert_eq!(shown(family.test.world.secret("app")), "token=1");
    family.expect_listed("its successor has not delivered its values yet");
}

#[tokio::test]
async fn a_policy_that_changes_with_the_selection_applies_to_the_removed_child() {
    let mut family = Family::running(PULL, &json!({})).await;
    family.test.world.namespace("other", json!({"team": "b"}));
    family.test.world.api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"][PULL.spec_field]["target"] = json!({"creationPolicy": "Orphan"});
        parent["spec"]["namespaceSelectors"] = json!([team("b")]);
    });
    family.restart().await;
    assert_eq!(
        (family.child("app"), shown(family.test.world.secret("app")).as_str()),
        (Json::Null, "token=1")
    );
}

#[tokio::test]
async fn an_edit_without_a_refresh_does_not_end_the_hold_on_a_generated_value() {
    for (field, value) in [("dataFrom", json!([])), ("refreshInterval", json!("soon"))] {
        let mut family = Family::running(PULL, &json!({"refreshPolicy": "CreatedOnce"})).await;
        let api = &family.test.world.api;
        api.edit(PULL.parents, "", "app", |parent| parent["spec"][PULL.spec_field][field] = value);
        family.restart().await;
        family.label("none").await;
        assert_eq!(shown(family.test.world.secret("app")), "token=1", "{field}");
        family.expect_listed("only copy");
    }
}

#[tokio::test]
async fn the_reason_after_an_undone_rename_names_the_child_to_delete() {
    let mut family = Family::running(PULL, &json!({"refreshPolicy": "CreatedOnce"})).await;
    family.edit(PULL.name_field, json!("new")).await;
    family.edit(PULL.name_field, json!("app")).await;
    family.expect_listed("kubectl delete externalsecrets new -n ns --cascade=orphan");
    family.delete_child("new").await;
    family.expect_ready(&["ns"]);
}

#[tokio::test]
async fn holding_a_periodic_child_back_reads_no_secret() {
    let family = Family::running(PULL, &json!({})).await;
    let world = &family.test.world;
    world.api.take();
    world.api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"]["namespaceSelectors"] = json!([team("typo")]);
    });
    world.pass(seconds(30)).await;
    family.expect_listed("team=typo");
    assert!(!world.api.take().iter().any(|seen| seen.place.0 == "secrets" && seen.place.2 == "app"));
}

impl Family {
    /// Creates a copy of `app` that wants the same child.
    fn apply_successor(&self, name: &str) {
        let api = &self.test.world.api;
        let mut spec = api.get(self.kind.parents, "", "app").unwrap()["spec"].take();
        spec[self.kind.name_field] = "app".into();
        api.put(self.kind.parents, "", name, json!({"spec": spec}));
    }

    fn parent(&self, name: &str) -> Json {
        self.test.world.api.get(self.kind.parents, "", name).unwrap_or_default()
    }

    /// The child's owners. The controller has a star.
    fn owners(&self) -> String {
        let child = self.child("app");
        let owners = child["metadata"]["ownerReferences"].as_array().unwrap().iter().map(|owner| {
            let star = if owner["controller"] == true { "*" } else { "" };
            format!("{}{star}", owner["name"].as_str().unwrap())
        });
        owners.collect::<Vec<_>>().join(" ")
    }

    /// Deletes `app`. The garbage collector acts before the operator does.
    fn prune(&self) {
        self.test.world.api.delete_object(self.kind.parents, "", "app");
        self.test.world.api.collect_garbage();
    }

    /// What the garbage collector does to a child that has another living owner.
    fn drop_controller(&self) {
        self.test.world.api.edit(self.kind.children, "ns", "app", |child| {
            let owners = child["metadata"]["ownerReferences"].as_array_mut().unwrap();
            owners.retain(|owner| owner["controller"] != true);
        });
    }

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

/// One of [`generated_once`] for each kind.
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
        let (api, spec) = (family.test.world.api.clone(), family.parent("app")["spec"].take());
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
            .start_rejecting(move |place, body| {
                place.0 == kind.children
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
    assert!(family.test.backends.shown().starts_with("main/k="));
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
            parent["spec"][PUSH.spec_field]["data"] = entries(&["token>other"]);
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
        assert_eq!(family.test.backends.shown(), "main/k=1");
    }
}

/// Applies a parent for an object of its child's name, prunes that object, and returns the earlier state.
async fn promote(family: &mut Family, generator: &str, operator_runs: bool) -> Json {
    let (api, kind) = (family.test.world.api.clone(), family.kind);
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
    let mut requests = api.take();
    requests.retain(|seen| seen.client == "operator");
    crate::role::check(&requests).unwrap();
    before
}

#[tokio::test]
async fn an_object_that_is_pruned_in_favour_of_a_parent_leaves_its_password_and_its_token() {
    for (index, (kind, fields)) in generated_once().into_iter().enumerate() {
        let mut family = Family::new(kind, &fields);
        let before = promote(&mut family, "Password", index % 2 == 0).await;
        assert_eq!(family.state()[4], before[4], "{fields}");
        if fields["refreshInterval"] == "0s" {
            // Under Replace, the child has another password to push and may not overwrite this one.
            family.expect_listed("push secret is not ready");
        } else {
            family.expect_ready(&["ns"]);
        }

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
        let (api, before) = (&family.test.world.api, family.state());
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
    assert_eq!(shown(world.secret("app")), "k=v");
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
    assert_eq!(family.test.backends.shown(), "main/k=1");
    family.expect_listed("only copy");
}

#[tokio::test]
async fn a_plan_lists_what_parents_have_yet_to_do() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        let (stop, task) = family.operator.take().unwrap();
        stop.cancel();
        task.await.unwrap();
        let (test, api) = (&family.test, &family.test.world.api);
        let pending = async || {
            let report =
                coffer_operator::plan::run(test.config("plan"), test.world.options.clone()).await.unwrap();
            let rows = report.children.iter().map(|it| format!("{}/{} {}", it.namespace, it.name, it.change));
            let rows = rows.collect::<Vec<_>>().join(", ");
            assert!(rows.is_empty() || report.is_unchanged() == (kind.children != ES));
            rows
        };
        assert_eq!(pending().await, "");
        let metadata = kind.spec_field.replace("Spec", "Metadata");
        for (annotations, expected) in [(json!({"team": "a"}), "ns/app update"), (json!({}), "")] {
            api.edit(kind.parents, "", "app", |it| it["spec"][&metadata]["annotations"] = annotations);
            assert_eq!(pending().await, expected);
        }
        api.edit(kind.parents, "", "app", |it| it["spec"][kind.spec_field]["refreshInterval"] = "5h".into());
        assert_eq!(pending().await, "ns/app update");
        test.world.namespace("other", json!({"team": "a"}));
        api.edit("namespaces", "", "ns", |it| it["metadata"]["labels"]["team"] = "b".into());
        assert_eq!(pending().await, "ns/app remove, other/app create");
        let limited = async |namespace: &str| {
            let mut config = test.config("plan");
            config.namespace = namespace.to_owned();
            let report = coffer_operator::plan::run(config, test.world.options.clone()).await.unwrap();
            (
                Vec::from_iter(report.children.iter().map(|it| it.change.to_string())),
                report.children_unknown.is_some(),
            )
        };
        assert_eq!(limited("ns").await, (vec!["remove".to_owned()], false));
        assert_eq!(limited("other").await, (vec!["create".to_owned()], false));
        api.forbid(kind.parents);
        assert_eq!([limited("ns").await, limited("other").await], [(vec![], true), (vec![], false)]);
    }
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
        assert_eq!(shown(world.secret("app")), "k=v", "{is_plain}");
        let status = family.parent(if is_plain { "app" } else { "new" })["status"].take();
        assert_eq!(status["conditions"][0]["status"], "False", "{status}");
        operator.end().await;
    }
}
