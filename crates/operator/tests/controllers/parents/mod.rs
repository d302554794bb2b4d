//! When ClusterExternalSecret and ClusterPushSecret remove or pass on a child, and when they are Ready.
//!
//! A *parent* is an object of one of those kinds. Its *children* are the ExternalSecrets or PushSecrets that it
//! creates in the namespaces that it selects.

mod cost;
mod plan;
mod succession;

use std::sync::Arc;

use coffer_runtime::lease::Ended;
use http::Method;
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::generators::Tokens;
use crate::push_world::{PUSHES, Pushing, entries, push_secret, source_key};
use crate::world::{ES, contents, generated, seconds, with};
use coffer_sim::api::{Fault, Location};

/// The resources and field names in which the two kinds of parent differ.
#[derive(Clone, Copy)]
struct Kind {
    parents: &'static str,
    children: &'static str,
    spec_field: &'static str,
    name_field: &'static str,
}

/// ClusterExternalSecrets, with ExternalSecrets as children.
const PULL: Kind = Kind {
    parents: "clusterexternalsecrets",
    children: ES,
    spec_field: "externalSecretSpec",
    name_field: "externalSecretName",
};
/// ClusterPushSecrets, with PushSecrets as children.
const PUSH: Kind = Kind {
    parents: "clusterpushsecrets",
    children: PUSHES,
    spec_field: "pushSecretSpec",
    name_field: "pushSecretName",
};

/// A world with the parent `app`, which selects `ns` by the label `team=a`. Its children generate a token
/// periodically.
struct Family {
    kind: Kind,
    test: Pushing,
    tokens: Arc<Tokens>,
    operator: Option<(CancellationToken, JoinHandle<Ended>)>,
}

/// Builds a selector of the namespaces that have the label `team` with this value.
fn team(name: &str) -> Json {
    json!({"matchLabels": {"team": name}})
}

impl Family {
    /// Creates the parent without starting an operator. `fields` replace those of the children's spec.
    fn new(kind: Kind, fields: &Json) -> Self {
        let mut test = Pushing::new();
        let tokens = Tokens::install(&mut test.world);
        test.world.namespace("ns", json!({"team": "a"}));

        let mut child = if kind.children == ES {
            generated("Token", "t", "1h")
        } else {
            with(
                push_secret(&[source_key("token").to("k")]),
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

    /// Creates the parent, starts an operator, and asserts that the child in `ns` is provisioned.
    async fn running(kind: Kind, fields: &Json) -> Self {
        let mut family = Self::new(kind, fields);
        family.restart().await;
        family.expect_ready(&["ns"]);
        family
    }

    /// Lets the running operator act on the latest change, and then a new operator with empty caches.
    async fn restart(&mut self) {
        self.test.world.pass_collecting(seconds(30)).await;
        if let Some((stop, task)) = self.operator.take() {
            stop.cancel();
            task.await.unwrap();
        }
        self.operator = Some(self.test.start().await);
        self.test.world.pass_collecting(seconds(30)).await;
    }

    /// Starts an operator that gets 403 for each request whose location and body `rejects` matches.
    async fn start_rejecting(&mut self, rejects: impl Fn(&Location, &Json) -> bool + Send + Sync + 'static) {
        let world = &self.test.world;
        let interceptor = move |_: &Method, location: &Location, body: &mut Json| {
            if rejects(location, body) { Fault::Reject(403) } else { Fault::None }
        };
        let client = world.api.intercepted_client("operator", Arc::new(interceptor));

        let mut config = world.config_with(client);
        config.providers = vec![self.test.backends.provider("memory")];

        let stop = CancellationToken::new();
        let task = tokio::spawn(coffer_operator::run(config, stop.clone()));
        self.operator = Some((stop, task));
        world.pass(seconds(30)).await;
    }

    /// Sets one field of the parent's spec, and lets two operators act on it.
    async fn edit(&mut self, field: &str, value: Json) {
        self.test.world.api.edit(self.kind.parents, "", "app", |parent| parent["spec"][field] = value);
        self.restart().await;
    }

    /// Sets the label `team` of `ns`, and lets two operators act on it.
    async fn label(&mut self, team: &str) {
        let api = &self.test.world.api;
        api.edit("namespaces", "", "ns", |namespace| namespace["metadata"]["labels"]["team"] = team.into());
        self.restart().await;
    }

    async fn delete_child(&mut self, name: &str) {
        self.test.world.api.delete_object(self.kind.children, "ns", name);
        self.restart().await;
    }

    /// Returns the child `name` in `ns`, or null if it does not exist.
    fn child(&self, name: &str) -> Json {
        self.test.world.api.get(self.kind.children, "ns", name).unwrap_or_default()
    }

    /// Returns what must stay the same while the child `app` is left alone: its UID, generation, labels and
    /// annotations, and the values that it has delivered.
    fn state(&self) -> Json {
        let metadata = self.child("app")["metadata"].take();
        let values = [contents(self.test.world.secret("app")), self.test.backends.contents()];
        json!([metadata["uid"], metadata["generation"], metadata["labels"], metadata["annotations"], values])
    }

    /// Returns the status of the parent `app`.
    fn status(&self) -> Json {
        self.test.world.api.get(self.kind.parents, "", "app").unwrap()["status"].take()
    }

    /// Asserts that the parent is Ready, and has provisioned exactly these namespaces.
    #[track_caller]
    fn expect_ready(&self, namespaces: &[&str]) {
        let status = self.status();
        assert_eq!(status["conditions"][0]["status"], "True", "{status}");
        assert_eq!(status["failedNamespaces"], Json::Null);
        assert_eq!(status["provisionedNamespaces"], json!((!namespaces.is_empty()).then_some(namespaces)));
    }

    /// Asserts that the parent is not Ready, and lists `ns` both as provisioned and as failed for this
    /// `reason`.
    #[track_caller]
    fn expect_listed(&self, reason: &str) {
        let status = self.status();
        assert_eq!(status["conditions"][0]["status"], "False", "{status}");
        assert_eq!(status["provisionedNamespaces"], json!(["ns"]));
        assert_eq!(status["failedNamespaces"][0]["namespace"], "ns");
        assert!(status["failedNamespaces"][0]["reason"].as_str().unwrap().contains(reason), "{status}");
    }
}

/// Returns the fields of a child's spec that each make it generate its value only once, with the kind that they
/// apply to.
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
async fn a_stale_cache_of_namespaces_removes_no_child() {
    let family = Family::running(PULL, &json!({})).await;
    family.test.world.namespace("other", json!({"team": "b"}));
    family.test.world.pass(seconds(5)).await;
    let before = family.state();

    family.test.world.api.break_watches(Some("namespaces"));
    family.test.world.api.edit("namespaces", "", "ns", |it| it["metadata"]["labels"]["team"] = "b".into());
    family.test.world.settle().await;
    // `Family::edit` would restart the operator, which then has no cache.
    let api = &family.test.world.api;
    api.edit(PULL.parents, "", "app", |it| it["spec"]["namespaceSelectors"] = json!([team("b")]));
    family.test.world.pass(seconds(5)).await;
    assert_eq!(family.state(), before);
    assert!(family.status().to_string().contains("watch of namespaces"), "{}", family.status());

    family.test.world.api.break_watches(None);
    family.test.world.pass(seconds(120)).await;
    assert_eq!(family.state(), before);
    assert_eq!(family.status()["provisionedNamespaces"], json!(["ns", "other"]));
    assert!(!family.status().to_string().contains("watch of namespaces"));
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
        let fields = json!({"selector": {"secret": {"name": "source"}}, "data": crate::push_world::entries(&[source_key("a").to("k")])});
        let mut family = Family::running(kind, &if kind.children == ES { json!({}) } else { fields }).await;
        let before = family.state();

        family.test.world.api.put(kind.children, "ns", "taken", json!({"spec": {}}));
        family.edit(kind.name_field, json!("taken")).await;
        assert_eq!(family.state(), before);
        family.expect_listed("already exists");

        family.test.world.api.take_requests();
        family.edit(kind.name_field, json!("free")).await;
        let requests = family.test.world.api.take_requests();
        let first = |method: Method| {
            requests
                .iter()
                .position(|request| request.method == method && request.location.plural == kind.children)
                .unwrap()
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
            .start_rejecting(move |location, body| {
                location.plural == kind.children && body["status"].is_object()
            })
            .await;

        let world = &family.test.world;
        world.api.take_requests();
        for namespace in namespaces {
            let status = family.status();
            assert_eq!(status["conditions"][0]["status"], "False", "{status}");
            assert_eq!(status["failedNamespaces"], Json::Null);
            let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            world.api.edit(kind.children, namespace, "app", |child| child["status"] = ready);
            world.pass(seconds(1)).await;
        }

        family.expect_ready(&namespaces);
        let requests = world.api.take_requests();
        assert_eq!(
            requests
                .iter()
                .filter(|request| request.writes() && request.location.plural == kind.parents)
                .count(),
            1
        );
    }
}

#[tokio::test]
async fn a_rename_keeps_the_old_secret_while_the_new_one_cannot_be_made() {
    let renamed = async |fields: Json| {
        let mut family = Family::running(PULL, &fields).await;
        family.test.world.api.delete_object("tokens", "ns", "t");
        family.edit(PULL.name_field, json!("new")).await;
        assert_eq!(contents(family.test.world.secret("app")), "token=1");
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
    assert_eq!(family.test.backends.contents(), "main/k=1");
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
    assert_eq!(contents(family.test.world.secret("app")), "token=1");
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
        (family.child("app"), contents(family.test.world.secret("app")).as_str()),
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
        assert_eq!(contents(family.test.world.secret("app")), "token=1", "{field}");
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
    world.api.take_requests();

    world.api.edit(PULL.parents, "", "app", |parent| {
        parent["spec"]["namespaceSelectors"] = json!([team("typo")]);
    });
    world.pass(seconds(30)).await;

    family.expect_listed("team=typo");
    assert!(
        !world
            .api
            .take_requests()
            .iter()
            .any(|request| request.location.plural == "secrets" && request.location.name == "app")
    );
}
