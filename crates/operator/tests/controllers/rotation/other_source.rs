//! A credential stays current while the target has its secret value, from whichever source.

use super::*;

/// Creates a running site whose generator returns the same `value` under `key` with every token.
async fn site_with_constant(key: &str, value: &str) -> Site {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.outside().other_values.insert(key.to_owned(), value.to_owned().into());
    site.start().await;
    site.deploy(2);
    site.pass(60).await;
    site
}

#[tokio::test]
async fn a_credential_stays_valid_for_as_long_as_a_store_delivers_it() {
    let site = site_with_constant("host", "db.example.com").await;
    site.world.store("store", json!({}));
    site.world.remote.set("token", &value(1));
    site.world.remote.set("host", "db.example.com");

    let from_store =
        external_secret("store", "1m", &[remote_key("token"), remote_key("host").as_key("server")]);
    site.world.api.edit(ES, "ns", NAME, |it| it["spec"] = from_store["spec"].clone());
    site.pass(600).await;
    assert!(site.world.secret(NAME).unwrap().contains_key("server"));
    assert_eq!(site.state(), (1, vec![1], Stage::Finished));

    // The host is still the one that came with the lease, but that does not keep the lease valid.
    site.world.remote.set("token", "from-the-team");
    site.pass(600).await;
    assert_eq!(site.state(), (0, vec![], Stage::Finished));

    let replaced = site.record().previous().last().unwrap().clone();
    assert_eq!(replaced.fate, Fate::Revoked);
    site.undo(replaced.number);
    site.pass(60).await;
    assert_eq!(
        site.services.delivered().unwrap(),
        "from-the-team",
        "an undo must not deliver a revoked credential"
    );
}

#[tokio::test]
async fn a_value_that_comes_with_every_credential_keeps_none_valid() {
    let mut site = site_with_constant("account_key", "the-same-for-all").await;
    site.rotate_and_pass(600).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}
