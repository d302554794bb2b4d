//! A deletion that no operator saw begin deletes values only if it was no orphaning one.

use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::world::seconds;

const OURS: &str = "pushsecret.externalsecrets.io/finalizer";

#[tokio::test]
async fn the_history_of_the_object_decides_and_without_one_the_value_stays() {
    for (orphans, is_compacted, left) in
        [(false, false, ""), (true, false, "main/k=1"), (true, true, "main/k=1"), (false, true, "main/k=1")]
    {
        let test = Pushing::new();
        let api = &test.world.api;
        let (_, operator) = test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;

        operator.abort();
        test.world.pass(seconds(1)).await;
        if orphans {
            api.edit(PUSHES, "ns", "p", |p| p["metadata"]["finalizers"] = json!([OURS, "orphan"]));
        }
        api.delete_object(PUSHES, "ns", "p");
        api.edit(PUSHES, "ns", "p", |p| p["metadata"]["finalizers"] = json!([OURS]));
        api.edit(PUSHES, "ns", "p", |p| p["metadata"]["labels"] = json!({"edited": "later"}));
        if is_compacted {
            api.compact();
        }

        test.start().await;
        test.world.pass(seconds(60)).await;
        assert_eq!((test.get("p"), test.backends.contents().as_str()), (Json::Null, left));
        let events = test.world.events("p");
        assert_eq!(events.contains("--cascade=orphan"), is_compacted, "{orphans}: {events}");
    }
}

#[tokio::test]
async fn a_deletion_that_the_operator_saw_begin_needs_no_history() {
    let test = Pushing::new();
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k")])).await;

    test.world.api.delete_object(PUSHES, "ns", "p");
    test.world.api.compact();
    test.world.pass(seconds(60)).await;
    assert_eq!((test.get("p"), test.backends.contents().as_str()), (Json::Null, ""));
}
