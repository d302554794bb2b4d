//! An entry that gets another remote key may be mistyped, so its old address keeps what has no successor.

use serde_json::json;

use crate::push_world::{Pushing, entries, push_secret};
use crate::world::{STORES, seconds, with};

#[tokio::test]
async fn a_mistyped_remote_key_destroys_no_history() {
    let test = Pushing::new();
    test.store("s", json!({"history": true}));
    test.start().await;
    test.apply("p", push_secret(&["a>k", "b>other"])).await;
    test.edit("p", "data", entries(&["a>typo"])).await;
    test.world.pass(seconds(4000)).await;
    assert_eq!(test.backends.shown(), "main/k=1 main/typo=1");
    test.expect_event("p", "did not delete k at main for now: its earlier versions");
    test.edit("p", "data", entries(&["a>k"])).await;
    test.source("3");
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.shown(), "main/k=3 main/typo=1");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn the_history_of_a_moved_value_does_not_keep_its_store() {
    let test = Pushing::new();
    test.store("s", json!({"history": true}));
    test.store("t", json!({"backend": "other"}));
    test.start().await;
    test.apply("p", with(push_secret(&["a>k"]), "refreshInterval", json!("0s"))).await;
    test.edit("p", "secretStoreRefs", json!([{"name": "t"}])).await;
    test.world.api.delete_object(STORES, "ns", "s");
    test.world.pass(seconds(60)).await;
    assert!(test.world.api.get(STORES, "ns", "s").is_none());
    assert_eq!(test.finalize("p").await, "main/k=1");
}
