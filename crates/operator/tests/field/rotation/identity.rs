//! A GeneratorState sends the operator's identity only to a server that a generator names.

use super::*;

fn put_generator(site: &Site, server: &str) {
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"sendsIdentityTo": server}}));
}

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
async fn a_deleted_generator_is_remembered_until_a_restart_and_can_then_be_restored() {
    for restarts in [false, true] {
        let mut site = site(LONG).await;
        site.world.api.delete_object("tokens", "ns", "t");
        if restarts {
            site.start().await;
        }
        site.delete().await;
        site.pass(300).await;
        if restarts {
            assert_eq!(site.live(), [1]);
            assert!(site.world.api.all(STATES)[0]["status"].to_string().contains("restore Token t"));
            put_generator(&site, "https://vault");
            site.pass(120).await;
        }
        assert_eq!(site.live(), [0; 0], "{restarts}");
    }
}

#[tokio::test]
async fn after_an_edit_of_its_generator_and_a_restart_a_state_still_ends() {
    for (spec, is_revoked) in [(json!({}), true), (json!({"sendsIdentityTo": "https://moved"}), false)] {
        let mut site = site((600, 360_000)).await;
        site.world.api.edit("tokens", "ns", "t", |it| it["spec"] = spec);
        site.start().await;
        site.delete().await;
        site.pass(900).await;
        assert_eq!(site.outside().leases[0].is_revoked, is_revoked);
        assert_eq!(site.world.api.all(STATES).len(), 0);
    }
}
