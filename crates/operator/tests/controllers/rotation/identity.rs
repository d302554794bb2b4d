//! A GeneratorState sends the operator's identity only to a server that a generator names.

use super::*;

/// Creates or replaces the generator with one that sends the operator's identity to `server`.
fn put_generator(site: &Site, server: &str) {
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"sendsIdentityTo": server}}));
}

/// Creates a running site whose generator sends the operator's identity to `https://vault`.
async fn site(lifetime: (u64, u64)) -> Site {
    let mut site = Site::new(rotated(leased("24h")), lifetime, 0, None);
    put_generator(&site, "https://vault");
    site.start().await;
    site.pass(5).await;
    site
}

#[tokio::test]
async fn a_hand_written_state_reaches_no_server() {
    let site = site(LONG).await;
    let resource = json!({"kind": "Token", "spec": {"sendsIdentityTo": "https://tenant"}});
    let spec = json!({"resource": resource, "state": 1, "garbageCollectionDeadline": "2020-01-01T00:00:00Z"});
    site.world.api.put(STATES, "ns", "forged", json!({"spec": spec}));

    site.pass(300).await;
    assert_eq!(site.live(), [1]);
    assert!(site.world.events("forged").contains("the operator's identity to https://tenant"));
}

#[tokio::test]
async fn a_state_whose_server_was_edited_is_not_renewed() {
    for (server, is_renewed) in [("https://vault", true), ("https://tenant", false)] {
        let site = site((600, 360_000)).await;
        let state = site.world.api.all(STATES).remove(0);
        let name = state["metadata"]["name"].as_str().unwrap();
        let granted = site.outside().leases[0].granted;

        site.world
            .api
            .edit(STATES, "ns", name, |it| it["spec"]["resource"]["spec"]["sendsIdentityTo"] = server.into());

        site.pass(500).await;
        assert_eq!(granted < site.outside().leases[0].granted, is_renewed, "{server}");
    }
}

#[tokio::test]
async fn a_deleted_generator_is_remembered_unless_the_key_is_lost_and_can_then_be_restored() {
    for loses_key in [false, true] {
        let mut site = site(LONG).await;
        site.world.api.delete_object("tokens", "ns", "t");
        if loses_key {
            site.world.api.delete_object("secrets", "kube-system", "coffer-signing-key");
        }

        site.start().await;
        site.delete().await;
        site.pass(300).await;

        if loses_key {
            assert_eq!(site.live(), [1]);
            assert!(site.world.api.all(STATES)[0]["status"].to_string().contains("restore Token t"));
            put_generator(&site, "https://vault");
            site.pass(120).await;
        }
        assert_eq!(site.live(), [0; 0], "{loses_key}");
    }
}

#[tokio::test]
async fn after_an_edit_of_its_generator_and_a_restart_a_state_still_ends() {
    let moved = json!({"sendsIdentityTo": "https://moved"});
    for (spec, isolates, is_revoked) in [
        (json!({}), false, true),
        (moved.clone(), false, true),
        (json!({}), true, true),
        (moved, true, false),
    ] {
        let mut site = site((600, 360_000)).await;
        site.world.api.edit("tokens", "ns", "t", |it| it["spec"] = spec);
        if isolates {
            site.world.options.trusted_namespaces = FromIterator::from_iter([]);
        }

        site.start().await;
        site.delete().await;
        site.pass(900).await;

        assert_eq!(site.outside().leases[0].is_revoked, is_revoked);
        assert_eq!(site.world.api.all(STATES).len(), 0);
    }
}

#[tokio::test]
async fn an_isolated_state_has_the_authority_of_a_cluster_generator_only_if_that_has_admitted_it() {
    let mut site =
        Site::new(rotated(crate::world::generated("ClusterGenerator", "shared", "24h")), LONG, 0, None);
    let spec = json!({"kind": "Token", "conditions": [{"namespaces": ["ns"]}],
        "generator": {"tokenSpec": {"sendsIdentityTo": "https://vault"}}});
    site.world.api.put("clustergenerators", "", "shared", json!({"spec": spec}));
    site.world.options.trusted_namespaces = FromIterator::from_iter([]);

    site.start().await;
    site.pass(5).await;

    // The forged state has a valid signature, and names the generator.
    let mut forged = site.world.api.all(STATES).remove(0);
    for note in forged["metadata"]["annotations"].as_object_mut().unwrap().values_mut() {
        *note = note.as_str().unwrap().replace(r#""uid":"#, r#""other":"#).into();
    }
    forged["spec"]["garbageCollectionDeadline"] = "2020-01-01T00:00:00Z".into();
    site.world.namespace("rival", json!({}));
    site.world.api.put(STATES, "rival", "forged", forged);
    site.pass(300).await;
    assert_eq!(site.live(), [1]);
    assert!(site.world.events("forged").contains("restore ClusterGenerator shared"));

    site.world.api.delete_object("clustergenerators", "", "shared");
    site.start().await;
    site.delete().await;
    site.pass(300).await;
    assert_eq!(site.live(), [0; 0]);
}

#[tokio::test]
async fn a_lease_is_renewed_while_the_signing_key_cannot_be_stored() {
    let mut site = site((600, 360_000)).await;
    site.operator.take().unwrap().kill().await;
    site.world.api.delete_object("secrets", "kube-system", "coffer-signing-key");
    let fault: coffer_sim::api::Interceptor =
        std::sync::Arc::new(|_, location, _| match location.namespace.as_str() {
            "kube-system" => coffer_sim::api::Fault::Reject(500),
            _ => coffer_sim::api::Fault::None,
        });

    let client = site.world.api.intercepted_client("operator", fault);
    let _operator = site.world.start("operator", |config| config.client = client).await;
    site.world.pass(crate::world::seconds(900)).await;
    assert_eq!(site.live(), [1]);
}
