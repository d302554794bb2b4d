//! Conjur. External Secrets 0.16.2 has no certificate login.

use coffer_sim::mocks::conjur::Conjur;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("conjur", mock, |mock| mock.variables.get_mut("db/password").unwrap().push(b'2'));
    scenario.hosts = &["conjur.test"];
    let [user, key, wrong, jwt] =
        [("user", "host/apps/shop"), ("key", Conjur::API_KEY), ("wrong", "wrong"), ("jwt", Conjur::JWT)]
            .map(|(name, value)| scenario.credential(name, value));

    for (store, read, auth) in [
        ("wrong", "fails-login", json!({"apikey": {"account": "acme", "userRef": user, "apiKeyRef": wrong}})),
        ("jwt", "jwt", json!({"jwt": {"account": "acme", "serviceID": "cluster", "secretRef": jwt}})),
        (
            "host",
            "host",
            json!({"jwt": {"account": "acme", "serviceID": "cluster", "secretRef": jwt, "hostId": "host/apps/shop"}}),
        ),
        ("cluster", "key", json!({"apikey": {"account": "acme", "userRef": user, "apiKeyRef": key}})),
    ] {
        scenario.store(
            store,
            json!({"conjur": {"url": "https://conjur.test", "caBundle": "${CA_BUNDLE}", "auth": auth}}),
        );
        scenario.get(&format!("{read}-read"), json!({"key": "db/password"}));
    }

    scenario.get("full-id", json!({"key": "acme:variable:db/user"}));
    scenario.get("binary", json!({"key": "a key"}));
    scenario.get("property", json!({"key": "settings", "property": "host"}));
    scenario.get("fails-missing", json!({"key": "missing"}));
    scenario.extract("object", json!({"key": "settings"}));
    scenario.find("by-name", json!({"name": {"regexp": "^db/"}}));
    scenario.find("by-tag", json!({"tags": {"team": "shop"}}));

    scenario.differs(
        r"^eso: request GET \S+/secrets\?variable_ids=",
        "Coffer reads matches one by one, which also works for binary values",
    );
    scenario
        .differs("^(eso: capabilities ReadOnly|coffer: capabilities ReadWrite)$", "ESO can push since 2.10");
    vec![scenario]
}

fn mock() -> Conjur {
    let mut mock = Conjur::default();
    let variables: [(&str, &[u8]); 4] = [
        ("db/user", b"ada"),
        ("db/password", "<é>\n".as_bytes()),
        ("a key", b"\x00\xff"),
        ("settings", br#"{"host": "db", "port": "5432"}"#),
    ];
    mock.variables.extend(variables.map(|(id, value)| (id.to_owned(), value.to_vec())));
    mock.annotations.insert("db/user".to_owned(), ("team".to_owned(), "shop".to_owned()));
    mock
}
