//! The metrics about credentials.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use super::*;

const DAY: i64 = 86_400;

fn with_deadline(rule: &str, mut secret: Json) -> Json {
    secret["metadata"]["annotations"] = json!({"coffer.dev/replace-by": rule});
    secret
}

#[test]
fn the_expiry_of_a_token_is_exported_once_it_is_near_and_its_claims_never_are() {
    let mut cluster = Cluster::new(Settings::default());
    let claims = URL_SAFE_NO_PAD.encode(json!({"sub": "hidden", "exp": 40 * DAY}).to_string());
    cluster.put_secret(
        "ns",
        "api",
        written(7, json!({"token": STANDARD.encode(format!("eyJhIjoxfQ.{claims}.a"))})),
    );
    let metric = "secret_credential_expiry_timestamp_seconds";
    assert_eq!(cluster.series(NOW, metric), [""; 0]);
    assert_eq!(cluster.series(NOW, "oldest_credential_timestamp_seconds"), ["ns=7"]);
    assert_eq!(cluster.series(10 * DAY, metric), [format!("ns api={}", 40 * DAY)]);

    let registry = Registry::default();
    metrics::Families::new(&registry).set(&cluster.state, &cluster.settings);
    assert!(!registry.render().contains("hidden") && !registry.render().contains(&claims));
}

#[test]
fn only_a_new_value_moves_the_deadline_of_a_password() {
    let mut cluster = Cluster::new(Settings::default());
    let password = |time, value| with_deadline("90d", written(time, json!({"password": value})));
    let metric = "secret_replace_by_timestamp_seconds";
    cluster.put_secret("ns", "db", password(0, "b2xk"));
    assert_eq!(cluster.series(NOW, metric), [""; 0]);
    cluster.put_secret("ns", "db", password(80 * DAY, "b2xk"));
    assert_eq!(cluster.series(80 * DAY, metric), [format!("ns db={}", 90 * DAY)]);

    cluster.put_secret("ns", "db", password(81 * DAY, "bmV3"));
    assert_eq!(cluster.series(81 * DAY, metric), [""; 0]);
    assert_eq!(cluster.series(81 * DAY, "secret_credential_expiry_unknown"), [""; 0]);

    cluster.put_secret("ns", "db", with_deadline("soon", password(82 * DAY, "bmV3")));
    assert_eq!(cluster.series(82 * DAY, "secret_credential_expiry_unknown"), ["ns db=1"]);
}
