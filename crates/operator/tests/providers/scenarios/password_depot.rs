//! Password Depot.

use coffer_sim::mocks::password_depot::PasswordDepot;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("passworddepot", mock, |mock| mock.entries.get_mut("web").unwrap().push('2'));
    scenario.hosts = &["depot.example.com"];
    scenario.object("v1", "Secret", "login")["stringData"] =
        json!({"username": PasswordDepot::USER, "password": PasswordDepot::PASSWORD});
    let auth = json!({"secretRef": {"credentials": {"name": "login"}}});
    scenario.store(
        "depot",
        json!({"passworddepot": {"host": "depot.example.com", "database": "shop", "auth": auth}}),
    );

    scenario.get("one", json!({"key": "web", "property": "pass"}));
    scenario.get("nested", json!({"key": "prod.database", "property": "login"}));
    scenario.get("fails-missing", json!({"key": "missing", "property": "pass"}));
    scenario.get("fails-property", json!({"key": "web"}));
    scenario.extract("entry", json!({"key": "prod.database"}));

    let auth = json!({"secretRef": {"credentials": {"name": "login", "namespace": "elsewhere"}}});
    scenario.store(
        "ignored-namespace",
        json!({"passworddepot": {"host": "depot.example.com", "database": "shop", "auth": auth}}),
    );
    scenario.get("own-credentials", json!({"key": "web", "property": "pass"}));
    vec![scenario]
}

fn mock() -> PasswordDepot {
    let mut mock = PasswordDepot::default();
    let entries = [("web", "<é>\n"), ("prod/database", "nested")];
    mock.entries.extend(entries.map(|(path, password)| (path.to_owned(), password.to_owned())));
    mock
}
