//! A PushSecret stores generated values before it pushes them, erases them afterwards, and replaces them only on a trigger.

use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::push_world::{Pushing, entries, push_secret, source_key};
use crate::world::{SECRETS, ready, seconds, with};
use crate::writable::{Fault, Verb};

const RECORD: &str = "p.pushsecret.generated";

fn generator(kind: &str, name: &str) -> Json {
    json!({"generatorRef": {"kind": kind, "name": name}})
}

fn password(interval: &str) -> Json {
    with(
        with(push_secret(&[source_key("password").to("k")]), "selector", generator("Password", "g")),
        "refreshInterval",
        json!(interval),
    )
}

/// Lets `p` push `object`, and restarts the operator. Returns the world and the value of the remote key `k`.
async fn pushed(object: Json) -> (Pushing, String) {
    let test = Pushing::new();
    test.provider("readable", json!({}));
    for name in ["g", "other"] {
        test.world.api.put("passwords", "ns", name, json!({"spec": {"length": 24}}));
    }
    let (_, operator) = test.start().await;
    test.apply("p", object).await;
    operator.abort();
    test.world.pass(seconds(1)).await;
    test.start().await;
    let first = value(&test, "k");
    (test, first)
}

fn value(test: &Pushing, key: &str) -> String {
    test.backends.objects.lock()[&format!("main/{key}")].fields[""].clone()
}

#[tokio::test]
async fn a_token_is_delivered_from_the_record_after_a_kill_and_then_erased() {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.backends.fail(|call| if call.verb == Verb::Write { Fault::Slow(seconds(5)) } else { Fault::None });

    let (_, operator) = test.start().await;
    test.apply(
        "p",
        with(
            push_secret(&[source_key("token").to("k"), source_key("token").to("l")]),
            "selector",
            generator("Token", "t"),
        ),
    )
    .await;
    operator.abort();
    assert_eq!((test.backends.contents().as_str(), test.world.secret(RECORD).is_some()), ("main/k=1", true));

    test.start().await;
    test.world.pass(seconds(60)).await;
    assert_eq!((test.backends.contents().as_str(), test.world.secret(RECORD)), ("main/k=1 main/l=1", None));
    assert_eq!(tokens.0.lock().live, [1]);
    assert!(!test.world.api.all(STATES)[0].to_string().contains("unconfirmed"));
}

#[tokio::test]
async fn nothing_is_pushed_without_the_record() {
    let (test, first) = pushed(password("0s")).await;
    test.world.api.put(SECRETS, "ns", RECORD, json!({}));
    test.force("p").await;
    test.expect_message("p", "was not made by Coffer");
    assert_eq!(value(&test, "k"), first);
}

#[tokio::test]
async fn a_new_address_gets_the_password_that_the_others_have() {
    for object in
        [password("0s"), password("720h"), with(password("1h"), "updatePolicy", json!("IfNotExists"))]
    {
        let (test, first) = pushed(object).await;
        test.edit(
            "p",
            "data",
            entries(&[source_key("password").to("k"), source_key("password").to("added")]),
        )
        .await;
        test.edit("p", "data", entries(&[source_key("password").to("moved")])).await;
        assert_eq!(
            [ready(&test.get("p")), test.backends.contents()],
            ["True Synced", &format!("main/moved={first}")]
        );
        assert_eq!(test.world.secret(RECORD), None);
    }
}

#[tokio::test]
async fn an_edit_that_discards_a_password_keeps_it() {
    for interval in ["0s", "720h"] {
        for selector in [generator("Password", "other"), json!({"secret": {"name": "plain"}})] {
            let (test, first) = pushed(password(interval)).await;
            test.world.api.put(SECRETS, "ns", "plain", json!({"data": {"password": "eA=="}}));
            test.edit("p", "selector", selector).await;
            assert_ne!(value(&test, "k"), first);
            assert_eq!(test.way_back("p"), first);
        }
    }
}

#[tokio::test]
async fn a_new_interval_counts_from_the_edit_or_the_rename() {
    for name in ["p", "renamed"] {
        let (test, first) = pushed(password("0s")).await;
        test.world.pass(seconds(7200)).await;

        if name == "p" {
            test.edit("p", "refreshInterval", json!("1h")).await;
        } else {
            test.apply(name, with(password("1h"), "selector", generator("Password", "other"))).await;
            test.finalize("p").await;
        }

        test.world.pass(seconds(3000)).await;
        assert_eq!([ready(&test.get(name)), value(&test, "k")], ["True Synced", &first]);
        test.world.pass(seconds(700)).await;
        assert_ne!(value(&test, "k"), first);
    }
}

#[tokio::test]
async fn a_password_that_is_deleted_everywhere_is_generated_again() {
    let (test, first) = pushed(with(password("1h"), "updatePolicy", json!("IfNotExists"))).await;
    test.backends.objects.lock().clear();
    test.world.pass(seconds(3600)).await;
    assert_ne!(value(&test, "k"), first);
}

#[tokio::test]
async fn a_changed_source_or_template_is_rendered_with_the_same_random_values() {
    let template = |end: &str| json!({"data": {"a": format!("{{{{ randAlphaNum 16 }}}}{{{{ .a }}}}{end}")}});
    let (test, first) = pushed(with(push_secret(&[source_key("a").to("k")]), "template", template(""))).await;

    test.source("9");
    test.edit("p", "template", template("!")).await;
    assert_eq!(value(&test, "k"), format!("{}9!", &first[..16]));

    test.force("p").await;
    assert_ne!(value(&test, "k")[..16], first[..16]);
}

#[tokio::test]
async fn a_reinstalled_push_secret_copies_the_password_that_it_finds() {
    let object = with(password("0s"), "deletionPolicy", json!("None"));
    let (test, first) = pushed(object.clone()).await;
    test.finalize("p").await;
    test.apply(
        "p",
        with(object, "data", entries(&[source_key("password").to("k"), source_key("password").to("added")])),
    )
    .await;
    assert_eq!([value(&test, "k"), value(&test, "added")], [first.as_str(); 2]);
}

#[tokio::test]
async fn a_password_that_was_found_after_a_reinstall_moves_with_its_entry() {
    for object in [password("0s"), with(password("1h"), "updatePolicy", json!("IfNotExists"))] {
        let object = with(object, "deletionPolicy", json!("None"));
        let (test, first) = pushed(object.clone()).await;

        test.finalize("p").await;
        test.apply("p", object).await;
        test.edit("p", "data", entries(&[source_key("password").to("moved")])).await;
        assert_eq!([ready(&test.get("p")), value(&test, "moved")], ["True Synced", &first]);
    }
}
