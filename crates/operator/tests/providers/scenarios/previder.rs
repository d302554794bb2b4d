//! Previder Vault.

use coffer_sim::mocks::previder::Previder;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("previder", mock, |mock| mock.secrets.get_mut("db").unwrap().push('2'));
    scenario.hosts = &["vault.previder.io"];
    let token = scenario.credential("token", Previder::TOKEN);
    scenario.store("previder", json!({"previder": {"auth": {"secretRef": {"accessToken": token}}}}));

    scenario.get("one", json!({"key": "db"}));
    scenario.extract("under-its-key", json!({"key": "db"}));
    scenario.find("fails-find", json!({"name": {"regexp": ".*"}}));

    let token = json!({"name": "token", "key": "value", "namespace": "elsewhere"});
    scenario.store("ignored-namespace", json!({"previder": {"auth": {"secretRef": {"accessToken": token}}}}));
    scenario.get("own-credentials", json!({"key": "db"}));

    scenario.differs(
        r"^eso: request GET \S+/secret$|^coffer: request GET \S+/token/info$",
        "3.0 validates a store through the token's information; 0.16.2 listed the secrets",
    );
    vec![scenario]
}

fn mock() -> Previder {
    Previder { secrets: [("db".to_owned(), "<é>\n".to_owned())].into() }
}
