//! A PushSecret whose source an ExternalSecret writes.

use std::sync::Arc;

use coffer_operator::plan::Action;
use serde_json::{Value as Json, json};

use crate::generators::{STATES, Tokens};
use crate::push_world::{PUSHES, PushEntry, Pushing, entries, legacy, push_secret, source_key, whole_source};
use crate::world::{
    ES, SECRETS, contents, encode, external_secret, generated, ready, rehearse, remote_key, seconds, with,
};
use crate::writable::{Fault, Verb};

const HOUR: u64 = 3600;

/// Creates a running world in which the Secret `es` gets a new token every hour.
async fn issuing() -> (Pushing, Arc<Tokens>) {
    let mut test = Pushing::new();
    let tokens = Tokens::install(&mut test.world);
    test.world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
    test.start().await;
    (test, tokens)
}

/// Builds a PushSecret that pushes these entries of the Secret `es`.
fn copy(entries: &[PushEntry<'_>]) -> Json {
    with(push_secret(entries), "selector", json!({"secret": {"name": "es"}}))
}

#[tokio::test]
async fn a_token_stays_valid_while_a_failing_push_secret_has_a_copy() {
    for (fault, stored) in [(Fault::Rejected, 2), (Fault::Lost, 6)] {
        let (test, tokens) = issuing().await;
        test.apply("p", copy(&[source_key("token").to("t")])).await;
        test.world.pass(seconds(HOUR + 600)).await;

        test.backends.fail(move |call| if call.verb == Verb::Write { fault } else { Fault::None });
        test.world.pass(seconds(4 * HOUR)).await;
        assert_eq!(
            (test.backends.contents(), tokens.live()),
            (format!("main/t={stored}"), vec![2, 3, 4, 5, 6])
        );

        test.backends.fail(|_| Fault::None);
        test.world.pass(seconds(HOUR)).await;
        assert_eq!((test.backends.contents().as_str(), tokens.live()), ("main/t=7", vec![6, 7]));
    }
}

#[tokio::test]
async fn only_the_token_that_was_pushed_once_outlasts_its_successors() {
    for (store, field, value) in [
        (json!({}), "refreshInterval", "0s"),
        (json!({}), "updatePolicy", "IfNotExists"),
        (json!({"blind": true}), "updatePolicy", "IfNotExists"),
    ] {
        let (test, tokens) = issuing().await;
        test.store("s", store);
        test.apply("p", with(copy(&[source_key("token").to("t")]), field, json!(value))).await;
        test.world.pass(seconds(5 * HOUR + 600)).await;
        assert_eq!(
            (test.backends.contents().as_str(), tokens.live()),
            ("main/t=1", vec![1, 5, 6]),
            "{field}"
        );

        test.delete("p").await;
        test.world.pass(seconds(HOUR)).await;
        // A store that cannot compare may take the value for another writer's, and keep it.
        let expected = if test.backends.contents() == "main/t=1" { vec![1, 6, 7] } else { vec![6, 7] };
        assert_eq!(tokens.live(), expected, "{field}");
    }
}

#[tokio::test]
async fn a_copy_that_upstream_made_keeps_its_token_while_the_push_fails() {
    let (test, tokens) = issuing().await;
    test.backends.set("main/t", "", "1");
    test.backends.fail(|_| Fault::Unavailable);
    test.apply("p", legacy(copy(&[source_key("token").to("t")]))).await;
    test.world.pass(seconds(3 * HOUR + 600)).await;
    assert_eq!(tokens.live(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn no_token_is_retired_while_push_secrets_cannot_be_listed() {
    let (test, tokens) = issuing().await;
    test.world.api.forbid(PUSHES);
    test.world.pass(seconds(3 * HOUR + 600)).await;
    assert_eq!(tokens.live(), [1, 2, 3, 4]);
}

#[tokio::test]
async fn the_copy_of_a_deleted_secret_keeps_its_token() {
    let (test, tokens) = issuing().await;
    test.apply("p", with(copy(&[source_key("token").to("t")]), "deletionPolicy", json!("None"))).await;

    test.world.api.delete_object(ES, "ns", "es");
    test.world.pass_collecting(seconds(60)).await;
    test.world.pass_collecting(seconds(2 * HOUR)).await;
    assert_eq!((test.world.secret("es"), tokens.live()), (None, vec![1]));
    let condition = test.world.api.all(STATES)[0]["status"]["conditions"][0].to_string();
    assert!(condition.contains("PushSecret p"), "{condition}");

    test.delete("p").await;
    test.world.pass(seconds(61)).await;
    assert_eq!((test.backends.contents().as_str(), tokens.live()), ("main/t=1", vec![1]));

    test.world.api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
    test.world.api.delete_object("namespaces", "", "ns");
    test.world.pass(seconds(61)).await;
    assert_eq!((tokens.live(), test.world.api.all(STATES)), (vec![1], vec![]));
}

#[tokio::test]
async fn a_copied_token_that_is_left_in_a_store_stays_valid() {
    for case in ["deleted", "deleted while no operator runs", "moved"] {
        let mut test = Pushing::new();
        let tokens = Tokens::install(&mut test.world);
        test.world.api.put(ES, "ns", "es", generated("Token", "t", "1h"));
        let (_, operator) = test.start().await;
        test.apply("p", with(copy(&[source_key("token").to("t")]), "deletionPolicy", json!("None"))).await;
        test.world.pass(seconds(HOUR + 600)).await;

        match case {
            "moved" => test.edit("p", "data", entries(&[source_key("token").to("u")])).await,
            "deleted" => test.delete("p").await,
            _ => {
                operator.abort();
                test.delete("p").await;
                test.start().await;
            }
        }

        test.world.pass(seconds(5 * HOUR)).await;
        assert!(test.backends.contents().starts_with("main/t=2"), "{case}");
        assert_eq!((tokens.live(), test.get("p").is_null()), (vec![2, 6, 7], case != "moved"), "{case}");
    }
}

/// Creates a cycle: the ExternalSecret `reader` writes the Secret `es` from `main/k`, and the PushSecret `p`
/// pushes `entries` of that Secret back every ten minutes. `p` has a receipt.
async fn circle(reader: Json, entries: &[PushEntry<'_>]) -> Pushing {
    let test = Pushing::new();
    test.world.api.track_fields();
    test.provider("readable", json!({}));
    let other = json!({"spec": {"provider": {"readable": {}}}});
    test.world.api.put("secretstores", "ns", "other", other);
    test.backends.set("main/k", "a", "1");
    test.world.api.put(ES, "ns", "es", reader);
    test.start().await;
    test.apply("p", with(legacy(copy(entries)), "refreshInterval", json!("10m"))).await;
    assert_eq!(ready(&test.get("p")), "True Synced");
    test
}

/// Builds an ExternalSecret that extracts all properties of the remote key `k`.
fn extract() -> Json {
    with(external_secret("s", "1h", &[]), "dataFrom", json!([{"extract": {"key": "k"}}]))
}

#[tokio::test]
async fn a_rotation_in_the_store_is_not_undone_by_a_copy_of_the_old_value() {
    let templated = json!({"template": {"data": {"a": "{{ .raw }}"}}});
    for (reader, entry) in [
        (
            external_secret("s", "1h", &[remote_key("k").property("a").as_key("a")]),
            source_key("a").to("k").property("a"),
        ),
        (
            external_secret("other", "1h", &[remote_key("k").property("a").as_key("a")]),
            source_key("a").to("k").property("a"),
        ),
        (extract(), source_key("a").to("k").property("a")),
        (extract(), whole_source().to("k")),
        (
            with(
                external_secret("s", "1h", &[remote_key("k").property("a").as_key("raw")]),
                "target",
                templated,
            ),
            source_key("a").to("k").property("a"),
        ),
    ] {
        let test = circle(reader.clone(), &[entry]).await;

        test.backends.set("main/k", "a", "2");
        test.world.pass(seconds(700)).await;
        assert_eq!(test.backends.contents(), "main/k#a=2", "{reader}");

        let plan = rehearse(test.config("plan")).await.unwrap();
        assert_eq!(plan.push_secrets[0].push[0].action, Action::Skip);

        test.world.pass(seconds(HOUR)).await;
        assert_eq!([test.backends.contents(), contents(test.world.secret("es"))], ["main/k#a=2", "a=2"]);
        assert_eq!(ready(&test.get("p")), "True Synced");
    }
}

#[tokio::test]
async fn a_secret_that_was_restored_from_the_store_is_still_backed_up() {
    let reader = with(
        external_secret("s", "0s", &[remote_key("k").property("a").as_key("a")]),
        "target",
        json!({"creationPolicy": "Orphan"}),
    );
    let test = circle(reader, &[source_key("a").to("k").property("a")]).await;
    test.world.api.edit(SECRETS, "ns", "es", |secret| secret["data"]["a"] = encode("2").into());
    test.world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), "main/k#a=2");
}

#[tokio::test]
async fn a_derived_property_follows_the_one_that_it_is_made_of() {
    let target = json!({"template": {"data": {"url": "x{{ .a }}"}}});
    let test = circle(with(extract(), "target", target), &[source_key("url").to("k").property("url")]).await;
    test.backends.set("main/k", "a", "2");
    test.world.pass(seconds(HOUR + 60)).await;
    assert_eq!(test.backends.contents(), "main/k#a=2 main/k#url=x2");
}

#[tokio::test]
async fn the_annotation_overwrites_a_value_that_was_not_read() {
    let test = circle(extract(), &[source_key("a").to("k").property("a")]).await;
    test.backends.set("main/k", "a", "2");
    test.adopt("p").await;
    assert_eq!(test.backends.contents(), "main/k#a=1");
}

#[tokio::test]
async fn no_push_waits_for_an_external_secret_that_never_refreshes() {
    for (field, value) in [
        ("refreshPolicy", json!("CreatedOnce")),
        ("refreshInterval", json!("0s")),
        ("target", json!({"immutable": true})),
    ] {
        let test = circle(with(extract(), field, value), &[source_key("a").to("k").property("a")]).await;
        test.backends.set("main/k", "a", "2");
        test.world.pass(seconds(700)).await;
        assert_eq!(test.backends.contents(), "main/k#a=1", "{field}");
    }
}

#[tokio::test]
async fn no_push_waits_in_a_store_that_cannot_compare() {
    let test = circle(extract(), &[source_key("a").to("k").property("a")]).await;
    test.provider("readable", json!({"blind": true}));
    test.world.pass(seconds(700)).await;
    assert_eq!(ready(&test.get("p")), "True Synced");
}

#[tokio::test]
async fn a_lasting_token_keeps_no_other_token_of_its_secret_valid() {
    let (test, tokens) = issuing().await;
    let merge = json!({"name": "es", "creationPolicy": "Merge"});
    let mut lasting = with(generated("Token", "t", "100h"), "target", merge.clone());
    lasting["spec"]["dataFrom"][0]["rewrite"] = json!([{"regexp": {"source": "token", "target": "other"}}]);

    test.world.api.track_fields();
    test.world.api.edit(ES, "ns", "es", |it| it["spec"]["target"] = merge);
    test.world.settle().await;
    test.world.api.put(ES, "ns", "lasting", lasting);
    test.world.settle().await;
    let kept = tokens.0.lock().issued;

    test.apply("p", copy(&[source_key("token").to("t")])).await;
    test.world.pass(seconds(5 * HOUR + 600)).await;
    let last = tokens.0.lock().issued;
    assert_eq!((kept + 5, tokens.live()), (last, vec![kept, last - 1, last]));
}

#[tokio::test]
async fn a_deleted_secret_keeps_only_the_token_that_was_copied() {
    let (test, tokens) = issuing().await;
    test.apply("p", with(copy(&[source_key("token").to("t")]), "refreshInterval", json!("0s"))).await;
    test.world.pass(seconds(3 * HOUR + 600)).await;
    test.world.api.delete_object(ES, "ns", "es");
    test.world.pass_collecting(seconds(60)).await;
    test.world.pass_collecting(seconds(HOUR)).await;
    assert_eq!((test.world.secret("es"), tokens.live()), (None, vec![1]));
}

/// Removes the list of tokens from the receipt of `p`, so that it no longer shows which token was pushed.
async fn forget_tokens(test: &Pushing) {
    test.world.api.edit(PUSHES, "ns", "p", |object| {
        let entry = &mut object["status"]["syncedPushSecrets"]["SecretStore/s"]["t"];
        let record = entry["metadata"]["coffer.dev/receipts"][0].as_object_mut().unwrap();
        record.remove("tokens");
    });
    test.world.settle().await;
}

#[tokio::test]
async fn a_record_that_names_no_tokens_keeps_those_from_before_its_push() {
    for (field, value) in [("refreshInterval", "0s"), ("updatePolicy", "IfNotExists")] {
        let (test, tokens) = issuing().await;
        test.apply("p", with(copy(&[source_key("token").to("t")]), field, json!(value))).await;
        test.world.pass(seconds(600)).await;
        forget_tokens(&test).await;
        test.backends.set("main/t", "", "Bearer 1");
        test.world.pass(seconds(5 * HOUR)).await;
        assert_eq!(tokens.live(), [1, 5, 6], "{field}");
    }
}

#[tokio::test]
async fn a_missing_source_does_not_delete_the_value_that_it_was_read_from() {
    for is_reader_deleted in [false, true] {
        let test =
            circle(extract(), &[source_key("a").to("k").property("a"), source_key("a").to("copy")]).await;

        if is_reader_deleted {
            test.remove("/apis/external-secrets.io/v1/namespaces/ns/externalsecrets/es").await;
        } else {
            test.world.api.edit(ES, "ns", "es", |it| it["spec"]["target"]["name"] = "renamed".into());
            test.world.settle().await;
        }
        if test.world.api.get(SECRETS, "ns", "es").is_some() {
            test.world.api.delete_object(SECRETS, "ns", "es");
        }

        test.world.pass(seconds(HOUR)).await;
        test.expect_message("p", "source secret deleted; some provider secrets were not deleted");
        test.expect_event("p", "only a copy of it");
        assert_eq!(test.backends.contents(), "main/k#a=1");
    }
}

#[tokio::test]
async fn a_value_that_an_external_secret_reads_outlasts_its_source_but_not_the_push_secret() {
    let test = Pushing::new();
    test.provider("readable", json!({}));
    test.start().await;
    test.apply("p", push_secret(&[source_key("a").to("k").property("a"), source_key("b").to("unread")]))
        .await;
    test.world.api.put(
        ES,
        "ns",
        "es",
        external_secret("s", "0s", &[remote_key("k").property("a").as_key("a")]),
    );

    test.remove("/api/v1/namespaces/ns/secrets/source").await;
    test.world.pass(seconds(3 * HOUR)).await;
    assert_eq!(test.backends.contents(), "main/k#a=1");

    let plan = rehearse(test.config("plan")).await.unwrap();
    assert_eq!(plan.push_secrets[0].push[0].action, Action::Leave);
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_missing_key_does_not_delete_a_value_that_an_external_secret_reads() {
    let test = Pushing::new();
    test.provider("readable", json!({}));
    let source = |keys: &[&str]| {
        let data: Json = keys.iter().map(|key| (*key, encode("1"))).collect();
        test.world.api.put(SECRETS, "ns", "source", json!({"data": data}));
    };
    source(&["kept", "read", "unread-key"]);

    test.start().await;
    test.apply("p", with(push_secret(&[]), "dataTo", json!([{"storeRef": {"name": "s"}}]))).await;
    test.world.api.put(ES, "ns", "es", external_secret("s", "0s", &[remote_key("read").as_key("a")]));

    source(&["kept"]);
    test.world.pass(seconds(HOUR)).await;
    assert_eq!(test.backends.contents(), "main/kept=1 main/read=1");

    test.edit("p", "refreshInterval", json!("2h")).await;
    assert_eq!(test.backends.contents(), "main/kept=1 main/read=1");
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_store_that_has_returned_the_pushed_value_shows_another_writers_change() {
    for (store, is_changed, left) in [
        (json!({"unsure": true}), true, "main/k=theirs"),
        (json!({"unsure": true}), false, ""),
        (json!({"blind": true}), true, "main/k=theirs"),
        (json!({"blind": true}), false, ""),
    ] {
        let test = Pushing::new();
        test.provider("readable", store);
        test.start().await;
        test.apply("p", push_secret(&[source_key("a").to("k")])).await;
        if is_changed {
            test.backends.set("main/k", "", "theirs");
        }
        assert_eq!(test.finalize("p").await, left);
    }
}

#[tokio::test]
async fn a_value_that_the_source_is_now_read_from_outlasts_its_entry_and_its_push_secret() {
    for (is_pushed_again, is_retargeted, removes_entry) in
        [(false, false, false), (true, false, false), (true, true, false), (true, false, true)]
    {
        let test = Pushing::new();
        test.provider("readable", json!({}));
        test.start().await;
        let interval = json!(if is_pushed_again { "1h" } else { "0s" });
        test.apply(
            "p",
            with(
                push_secret(&[source_key("a").to("k").property("a"), source_key("a").to("unread")]),
                "refreshInterval",
                interval,
            ),
        )
        .await;

        test.world.api.delete_object(SECRETS, "ns", "source");
        test.world.api.put(ES, "ns", "es", with(extract(), "target", json!({"name": "source"})));
        test.world.pass(seconds(if is_pushed_again { HOUR + 60 } else { 60 })).await;
        if is_retargeted {
            test.world.api.edit(ES, "ns", "es", |it| it["spec"]["target"]["name"] = "renamed".into());
            test.world.settle().await;
        }

        let plan = rehearse(test.config("plan")).await.unwrap();
        let planned = plan.push_secrets[0].deletion.iter().find(|it| it.entry == "k/a").unwrap();
        assert!(
            planned.action == Action::Leave && planned.detail.contains("ExternalSecret"),
            "{}",
            planned.detail
        );

        if removes_entry {
            test.edit("p", "data", entries(&[source_key("a").to("unread")])).await;
        } else {
            test.finalize("p").await;
        }

        assert!(test.backends.contents().contains("main/k#a=1"));
        test.expect_event("p", "still needed: ExternalSecret es");
        assert!(test.backends.contents().contains("unread") == removes_entry || !is_pushed_again);
    }
}

#[tokio::test]
async fn a_value_that_was_read_back_goes_with_its_push_secret_once_the_reader_is_gone() {
    let reader = with(extract(), "target", json!({"creationPolicy": "Orphan"}));
    let test = circle(reader, &[source_key("a").to("k").property("a")]).await;
    test.remove("/apis/external-secrets.io/v1/namespaces/ns/externalsecrets/es").await;
    assert_eq!(test.finalize("p").await, "");
}

#[tokio::test]
async fn a_renamed_push_secret_keeps_a_token_valid_only_while_the_store_has_it() {
    // The policies of `p` and `q`, and whether `q` has pushed before `p` gives the address up.
    for (old, new, has_pushed) in [
        ("Delete", "Delete", true),
        ("Delete", "Delete", false),
        ("Delete", "None", false),
        ("None", "None", true),
    ] {
        for end in ["overwritten", "entry removed", "left"] {
            let (test, tokens) = issuing().await;
            let object = |policy| with(copy(&[source_key("token").to("t")]), "deletionPolicy", json!(policy));
            test.apply("p", object(old)).await;
            test.world.api.put(PUSHES, "ns", "q", object(new));
            if has_pushed {
                test.world.settle().await;
            }

            match end {
                "entry removed" => test.edit("p", "data", entries(&[source_key("token").to("u")])).await,
                _ => test.delete("p").await,
            }
            if end == "left" {
                test.edit("q", "deletionPolicy", json!("None")).await;
                test.finalize("q").await;
            }

            test.world.pass(seconds(4 * HOUR + 600)).await;
            let (stored, valid) = if end == "left" { (1, vec![1, 4, 5]) } else { (5, vec![4, 5]) };
            assert!(test.backends.contents().starts_with(&format!("main/t={stored}")));
            assert_eq!(tokens.live(), valid, "{old} {new} {has_pushed} {end}");
        }
    }
}

#[tokio::test]
async fn a_token_stays_valid_when_two_push_secrets_leave_its_address_at_once() {
    for is_deleted in [false, true] {
        let (test, tokens) = issuing().await;
        for name in ["p", "q"] {
            test.apply(name, with(copy(&[source_key("token").to("t")]), "deletionPolicy", json!("None")))
                .await;
        }

        for name in ["p", "q"] {
            if is_deleted {
                test.world.api.delete_object(PUSHES, "ns", name);
            } else {
                test.world.api.edit(PUSHES, "ns", name, |it| {
                    it["spec"]["data"] = entries(&[source_key("token").to("u")])
                });
            }
        }
        test.world.pass(seconds(4 * HOUR + 600)).await;
        assert_eq!(tokens.live(), [1, 4, 5], "{is_deleted}");
    }
}

#[tokio::test]
async fn only_the_writer_whose_lookup_failed_can_permit_the_deletion() {
    for is_pushed_again in [false, true] {
        let test = Pushing::new();
        test.world.api.track_fields();
        test.provider("readable", json!({}));
        test.world.api.put("secretstores", "ns", "other", json!({"spec": {"provider": {"readable": {}}}}));
        test.backends.set("main/k", "a", "1");
        test.backends.set("main/unrelated", "b", "2");
        test.world.api.put(SECRETS, "ns", "es", json!({}));
        for (name, store, entry) in [
            ("a", "other", remote_key("k").property("a").as_key("a")),
            ("b", "s", remote_key("unrelated").property("b").as_key("b")),
        ] {
            let target = json!({"name": "es", "creationPolicy": "Merge"});
            test.world.api.put(
                ES,
                "ns",
                name,
                with(external_secret(store, "0s", &[entry]), "target", target),
            );
        }

        test.start().await;
        test.remove("/apis/external-secrets.io/v1/namespaces/ns/secretstores/other").await;
        test.apply("p", legacy(copy(&[source_key("a").to("k").property("a")]))).await;

        test.remove("/apis/external-secrets.io/v1/namespaces/ns/externalsecrets/a").await;
        test.world.pass(seconds(if is_pushed_again { HOUR + 60 } else { 1 })).await;
        test.world.api.delete_object(SECRETS, "ns", "es");
        test.world.pass(seconds(HOUR)).await;
        assert_eq!(test.backends.contents(), "main/k#a=1 main/unrelated#b=2", "{is_pushed_again}");
    }
}

#[tokio::test]
async fn a_push_that_copies_no_token_leaves_the_finalizer_alone() {
    for policy in ["IfNotExists", "Replace"] {
        let (test, _) = issuing().await;
        test.backends.set("main/t", "", "theirs");
        let object = with(copy(&[source_key("token").to("t")]), "deletionPolicy", json!("None"));
        test.apply("p", with(with(object, "updatePolicy", json!(policy)), "refreshInterval", json!("10m")))
            .await;

        test.world.api.take_requests();
        test.world.pass(seconds(1300)).await;
        let requests = test.world.api.take_requests();
        let writes: Vec<_> =
            requests.iter().filter(|it| it.writes() && it.location.plural == PUSHES).collect();
        // Each push writes its status once at most.
        assert!(writes.windows(2).all(|pair| pair[0].at != pair[1].at), "{policy}: {}", writes.len());

        test.edit("p", "selector", json!({"secret": {"name": "source"}})).await;
        assert!(test.get("p")["metadata"]["finalizers"][0].is_null(), "{policy}");
    }
}

#[tokio::test]
async fn a_receipt_that_names_no_source_leaves_the_value_that_the_source_is_read_from() {
    let test = circle(extract(), &[source_key("a").to("k").property("a")]).await;
    test.edit("p", "template", json!({"data": {"a": "{{ .a }}"}})).await;
    test.world.api.edit(PUSHES, "ns", "p", |object| {
        let entry = &mut object["status"]["syncedPushSecrets"]["SecretStore/s"]["k/a"];
        let record = entry["metadata"]["coffer.dev/receipts"][0].as_object_mut().unwrap();
        record.retain(|name, _| name == "standing" || name == "address");
    });
    assert_eq!(test.finalize("p").await, "main/k#a=1");
}
