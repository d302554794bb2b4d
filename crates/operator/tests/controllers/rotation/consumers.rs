//! A consumer that reads the password of a login, but not its name.

use coffer_model::annotations::login::PASSWORD_ONLY_CONSUMERS;

use super::cluster::DEPLOYMENTS;
use super::*;
use crate::world::generated;

/// Writes the Deployment `web`, which has no pod and reads these keys of the target into optional variables.
pub(crate) fn put_consumer(site: &Site, keys: &[&str]) {
    let variable = |key: &&str| json!({"name": key, "valueFrom": {"secretKeyRef": {"name": NAME, "key": key, "optional": true}}});
    let container = json!({"name": "app", "env": keys.iter().map(variable).collect::<Json>()});
    let spec = json!({"replicas": 0, "template": {"spec": {"containers": [container]}}});
    site.world.api.put(DEPLOYMENTS, "ns", "web", json!({"spec": spec}));
}

/// Runs a site whose DatabaseLogin has this `spec`, and whose Deployment reads only the password. With
/// `has_secret`, a hand-made target exists first.
async fn with_fixed_name(spec: Json, has_secret: bool) -> Site {
    let mut site = Site::new(rotated(generated("DatabaseLogin", "db", "24h")), LONG, 0, None);
    site.world.api.put("databaselogins", "ns", "db", json!({"spec": spec}));
    if has_secret {
        site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"password": encode("by hand")}}));
    }
    site.outside().kind = Some("DatabaseLogin");
    site.outside().has_login_check = true;
    put_consumer(&site, &["password"]);
    site.start().await;
    site.pass(100).await;
    site
}

#[tokio::test]
async fn a_fixed_name_holds_the_first_delivery_until_it_is_corrected_or_acknowledged() {
    for is_acknowledged in [false, true] {
        let site = with_fixed_name(json!({"role": "shop"}), true).await;
        assert_eq!((site.live(), &*site.world.secret(NAME).unwrap()["password"]), (vec![], "by hand"));
        assert!(
            site.message().contains("Deployment/web (container app) reads the password"),
            "{}",
            site.message()
        );

        let status = site.world.api.get("rotations", "ns", NAME).unwrap()["status"].to_string();
        assert_eq!(site.condition(), "Stalled ConsumerWouldFail");
        assert!(status.contains(&format!("{PASSWORD_ONLY_CONSUMERS}=Deployment/web")), "{status}");

        if is_acknowledged {
            site.annotate(PASSWORD_ONLY_CONSUMERS, "Deployment/web".into());
        } else {
            put_consumer(&site, &["username", "password"]);
        }
        site.pass(430).await;
        assert_eq!((site.live(), &*site.ready()), (vec![1], READY));
    }
}

#[tokio::test]
async fn a_fixed_name_only_causes_a_warning_once_a_credential_was_delivered() {
    let mut site = with_fixed_name(json!({"role": "shop"}), false).await;
    assert_eq!(site.live(), [1], "a Secret that does not exist has nothing to lose");

    site.rotate_and_pass(100).await;
    assert_eq!(site.live(), [2]);
    assert!(site.world.events(NAME).contains("but not the user name"), "{}", site.world.events(NAME));

    let warnings =
        |site: &Site| site.world.api.get("rotations", "ns", NAME).unwrap()["status"]["warnings"].take();
    site.start().await;
    site.pass(10).await;
    assert_eq!(
        (site.condition().as_str(), &warnings(&site)[0]["workload"]),
        ("Ready Rotated", &json!("Deployment/web"))
    );

    site.annotate(PASSWORD_ONLY_CONSUMERS, "Deployment/web".into());
    site.pass(10).await;
    assert_eq!((warnings(&site), site.live()), (Json::Null, vec![2]));
}

#[tokio::test]
async fn an_account_that_keeps_its_name_is_not_held() {
    let site = with_fixed_name(json!({"user": "shop"}), true).await;
    assert_eq!((site.live(), &*site.ready()), (vec![1], READY));
}
