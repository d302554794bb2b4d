//! The properties of one remote secret change together.

use coffer_operator::plan;
use serde_json::json;

use crate::push_world::{Pushing, entries, push_secret};
use crate::world::{SECRETS, encode, seconds, with};
use crate::writable::{Fault, Verb};

async fn source(pushing: &Pushing, keys: &[&str], value: &str) {
    let data: serde_json::Value = keys.iter().map(|key| (*key, encode(value))).collect();
    pushing.world.api.put(SECRETS, "ns", "source", json!({"data": data}));
    pushing.world.pass(seconds(60)).await;
}

#[tokio::test]
async fn the_properties_of_one_secret_are_written_in_one_request() {
    let pushing = Pushing::new();
    let writes = || pushing.backends.take().into_iter().filter(|verb| *verb == Verb::Write).count();
    pushing.store("s", json!({"joins": true}));
    pushing.start().await;
    pushing.apply("p", push_secret(&["a>tls#a", "a>other#a", "b>tls#b"])).await;
    assert_eq!(writes(), 2);
    source(&pushing, &["a", "b"], "3").await;
    assert_eq!(writes(), 2);
    pushing.edit("p", "data", entries(&["a>tls#a", "a>other#a", "b>tls#b", "b>tls#c"])).await;
    assert_eq!(writes(), 2, "a new property joins the others");
    assert_eq!(pushing.backends.shown(), "main/other#a=3 main/tls#a=3 main/tls#b=3 main/tls#c=3");
    assert_eq!(pushing.finalize("p").await, "");
}

#[tokio::test]
async fn a_failed_request_leaves_records_only_of_properties_that_exist() {
    for (fault, expected) in [(Fault::Rejected, ""), (Fault::Lost, "tls/a:intended tls/b:intended")] {
        let pushing = Pushing::new();
        pushing.store("s", json!({"joins": true}));
        pushing.backends.fail(move |call| if call.verb == Verb::Write { fault } else { Fault::None });
        pushing.start().await;
        pushing.apply("p", push_secret(&["a>tls#a", "b>tls#b"])).await;
        assert_eq!(pushing.standings("p"), expected);
        assert_eq!(pushing.finalize("p").await, "");
    }
}

#[tokio::test]
async fn no_property_is_written_while_the_source_lacks_another_of_that_secret() {
    for joins in [false, true] {
        let pushing = Pushing::new();
        pushing.store("s", json!({"joins": joins}));
        pushing.start().await;
        pushing.apply("p", push_secret(&["a>tls#a", "b>tls#b", "a>other#a"])).await;
        source(&pushing, &["a"], "3").await;
        assert_eq!(pushing.backends.shown(), "main/other#a=3 main/tls#a=1 main/tls#b=2");
        pushing.expect_message("p", "secret key b does not exist");
        source(&pushing, &["a", "b"], "4").await;
        assert_eq!(pushing.backends.shown(), "main/other#a=4 main/tls#a=4 main/tls#b=4");
    }
}

#[tokio::test]
async fn no_property_is_written_while_another_of_its_request_is_blocked() {
    let pushing = Pushing::new();
    pushing.store("s", json!({"joins": true}));
    pushing.backends.set("main/tls", "b", "theirs");
    pushing.start().await;
    pushing.apply("p", push_secret(&["a>tls#a", "b>tls#b", "a>other#a"])).await;
    pushing.expect_message("p", "was not written by this PushSecret");
    assert_eq!(pushing.backends.shown(), "main/other#a=1 main/tls#b=theirs");
    pushing.adopt("p").await;
    assert_eq!(pushing.backends.shown(), "main/other#a=1 main/tls#a=1 main/tls#b=2");
}

#[tokio::test]
async fn a_property_that_is_added_beside_an_older_one_is_reported() {
    for (joins, renewed) in [(false, "1"), (false, "3"), (true, "1"), (true, "3")] {
        let pushing = Pushing::new();
        pushing.provider("readable", json!({"joins": joins}));
        let (_, operator) = pushing.start().await;
        pushing.apply("p", with(push_secret(&["a>tls#a"]), "updatePolicy", json!("IfNotExists"))).await;
        source(&pushing, &["a", "b"], renewed).await;
        operator.abort();
        pushing.edit("p", "data", entries(&["b>tls#b", "b>other#b", "a>tls#a"])).await;
        let plan = plan::run(pushing.config("plan"), pushing.world.options.clone()).await.unwrap();
        let planned = plan.push_secrets[0].push.iter().filter(|it| it.detail.contains("may not match"));
        assert_eq!(planned.count(), usize::from(renewed == "3"));
        pushing.start().await;
        assert!(pushing.backends.shown().ends_with(&format!("main/tls#a=1 main/tls#b={renewed}")));
        assert_eq!(pushing.world.events("p").contains("may not match"), renewed == "3");
    }
}
