//! A credential that expires is replaced in time, or else reported. No renewal extends these leases.

use super::*;

#[tokio::test]
async fn a_periodic_refresh_precedes_the_expiry_and_keeps_the_other_generated_value() {
    for (share, due) in [(Json::Null, 402), (json!("20%"), 120)] {
        let mut site = Site::new(with_password(leased("24h")), (600, 600), 0, None);
        site.annotate(REFRESH_AT, share);
        site.start().await;
        let password = site.world.secret(NAME).unwrap()["password"].clone();

        for lease in 1..=3 {
            site.pass(due - 1).await;
            assert_eq!(site.state().0, lease);
            site.pass(1).await;
            assert_eq!((site.state().0, site.ready().as_str()), (lease + 1, READY));
        }
        assert!(site.world.secret(NAME).unwrap()["password"] == password);
    }
}

#[tokio::test]
async fn an_early_refresh_keeps_an_encoded_password() {
    let data = json!({"token": "{{ .token }}", "key": "{{ .password | sha256sum }}"});
    let object = with(with_password(leased("24h")), "target", json!({"template": {"data": data}}));
    let mut site = Site::new(object, (600, 600), 0, None);
    site.start().await;
    let before = site.world.secret(NAME);

    site.pass(450).await;
    site.start().await;
    site.pass(450).await;

    assert!(site.world.secret(NAME).unwrap()["key"] == before.unwrap()["key"]);
    assert_eq!((site.state().0, site.ready().as_str()), (3, READY));
}

#[tokio::test]
async fn an_expired_credential_is_a_failure_until_it_is_replaced() {
    let mut site = Site::running(with(leased("1h"), "refreshPolicy", json!("OnChange")), (600, 600)).await;
    site.pass(598).await;
    assert_eq!(site.ready(), READY);

    site.pass(1).await;
    assert_eq!((site.state().0, site.ready().as_str()), (1, "False CredentialExpired"));

    site.rotate_and_pass(1).await;
    assert_eq!((site.state().0, site.ready().as_str()), (2, READY));
}

#[tokio::test]
async fn the_successor_of_a_renamed_external_secret_replaces_the_lease_in_time() {
    let hashed = json!({"data": {"token": "{{ .token }}", "key": "{{ .token | sha256sum }}"}});
    for template in [Json::Null, hashed, json!({"data": {"token": "{{ .token | b64enc }}"}})] {
        let object = with(leased("24h"), "target", json!({"name": NAME, "template": template}));
        let mut site = Site::new(object.clone(), (600, 600), 0, None);
        // A lease with a GeneratorState is not inherited: the successor gets its own.
        site.world.options.generator_state = false;
        site.start().await;
        site.pass(100).await;
        let first = site.world.secret(NAME);

        site.world.api.put(ES, "ns", "renamed", object);
        site.pass(5).await;
        site.delete().await;
        assert!(first.is_some() && site.world.secret(NAME) == first, "{template}");

        site.pass(300).await;
        assert!(site.world.secret(NAME).is_some() && site.world.secret(NAME) != first, "{template}");

        let annotations = site.world.api.get(SECRETS, "ns", NAME).unwrap()["metadata"]["annotations"].clone();
        assert_eq!(annotations.to_string().matches("coffer.dev/credentials-").count(), 1, "{template}");
    }
}

#[tokio::test]
async fn a_secret_that_loses_its_annotations_gets_its_next_lease_in_time() {
    let orphan = with(leased("24h"), "target", json!({"creationPolicy": "Orphan"}));
    for (object, has_history) in
        [(with_password(leased("24h")), true), (orphan, true), (leased("24h"), false)]
    {
        let mut site = Site::new(object, (600, 600), 0, None);
        site.start().await;
        site.pass(100).await;
        let password = site.world.secret(NAME).unwrap().remove("password");

        if !has_history {
            site.operator.take().unwrap().kill().await;
        }
        site.world.api.edit(SECRETS, "ns", NAME, |secret| secret["metadata"] = json!({}));
        if !has_history {
            site.world.api.compact();
            site.start().await;
        }

        site.pass(350).await;
        assert_eq!((site.state().0, site.ready().as_str()), (2, READY), "{has_history}");
        assert!(site.world.secret(NAME).unwrap().remove("password") == password);
    }
}

#[tokio::test]
async fn an_immutable_secret_whose_lease_has_ended_is_never_ready_again() {
    let mut site = Site::new(with(leased("1m"), "target", json!({"immutable": true})), (600, 600), 0, None);
    site.start().await;
    site.pass(601).await;
    for _ in 0..10 {
        site.pass(25).await;
        assert_eq!(site.ready(), "False CredentialExpired");
    }
}
