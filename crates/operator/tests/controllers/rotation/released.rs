//! The operator continues from the signed states, remembered revocations and kept passwords of version 0.1.1.
//!
//! The recordings hold the objects that the released operator stored in this simulated cluster, and never change.
//! A test with an issuer first repeats the recorded steps, so that the issuer has the same credentials.

use coffer_model::annotations::rotation::PAUSED;

use super::*;
use crate::target_world::{fixture, password};
use crate::world::World;

/// Replaces the cluster's objects with a recording, which has the address and the content of an object on each line.
fn restore(world: &World, name: &str) {
    let path = format!("{}/tests/controllers/rotation/released/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let recording = std::fs::read_to_string(path).unwrap();
    world.api.restore(recording.lines().map(|line| serde_json::from_str(line).unwrap()).collect());
}

/// Kills the operator, and replaces the cluster's objects with those that version 0.1.1 has left.
async fn upgrade(site: &mut Site, recording: &str) {
    site.operator.take().unwrap().kill().await;
    restore(&site.world, recording);
    site.services.show_again();
}

#[tokio::test]
async fn a_released_signature_revokes_a_lease_whose_generator_is_gone() {
    for (keeps_key, valid_leases) in [(true, vec![]), (false, vec![1])] {
        let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
        site.world.api.put("tokens", "ns", "t", json!({"spec": {"sendsIdentityTo": "https://vault"}}));
        site.start().await;
        site.pass(5).await;
        upgrade(&mut site, "signed-state").await;

        site.world.api.delete_object("tokens", "ns", "t");
        if !keeps_key {
            site.world.api.delete_object(SECRETS, "kube-system", "coffer-signing-key");
        }
        site.start().await;
        site.delete().await;
        site.pass(300).await;

        assert_eq!(site.live(), valid_leases);
    }
}

#[tokio::test]
async fn released_revocations_are_repeated_after_a_restore_of_the_server() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.rotate_and_pass(100).await;
    site.emergency();
    site.pass(100).await;
    upgrade(&mut site, "revocations").await;

    // A pause holds every repeated revocation except that of the leaked token, which is the second.
    site.annotate(PAUSED, "true".into());
    site.outside().leases.iter_mut().for_each(|lease| lease.is_revoked = false);
    site.start().await;
    site.pass(430).await;
    assert_eq!(site.live(), [1, 3]);

    site.annotate(PAUSED, Json::Null);
    site.pass(5).await;
    assert_eq!(site.live(), [3]);
}

#[tokio::test]
async fn a_released_record_gives_its_kept_password_to_the_successor_of_a_hook() {
    let world = fixture();
    restore(&world, "kept-password");
    assert_eq!(world.secret("t"), None);

    // The successor has the same name and is no hook, so only the record can show that this is an update.
    world.api.put(ES, "ns", "es", password(json!({"name": "t"})));
    world.start("successor", |_| {}).await.end().await;

    assert_eq!(world.secret("t").unwrap()["password"], r#"19/fP2&U5QmTK8F:G\Ye4O"="#);
}
