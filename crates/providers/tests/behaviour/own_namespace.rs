//! Stores whose upstream ignores a reference's namespace in a SecretStore.

use coffer_providers::registry;
use serde_json::json;

use crate::world::{NAMESPACE, World, scope};

#[tokio::test]
async fn another_namespace_causes_a_warning_and_is_not_read() {
    let world = World::default();
    world.secret("login", "username", "ada");
    let mut login = world.secret("login", "password", "password");
    login["namespace"] = NAMESPACE.into();
    for (key, spec) in [
        ("ngrok", json!({"vault": {"name": "shop"}, "auth": {"apiKey": {"secretRef": login}}})),
        ("previder", json!({"auth": {"secretRef": {"accessToken": login}}})),
        (
            "passworddepot",
            json!({"host": "depot.test", "database": "a", "auth": {"secretRef": {"credentials": login}}}),
        ),
    ] {
        let provider = registry::store(key).unwrap();
        let warnings = |cluster, namespace| provider.check(&spec, &scope(cluster, namespace)).unwrap().len();
        assert_eq!(
            [warnings(false, NAMESPACE), warnings(true, ""), warnings(false, "other")],
            [0, 0, 1],
            "{key}"
        );
        let error = provider.open(&spec, &world.context_for(scope(false, "other"))).await.err().unwrap();
        assert!(error.to_string().contains("other/login not found"), "{key}: {error}");
    }
}
