//! The Grafana generator.

use coffer_sim::mocks::grafana::Grafana;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mock = || Grafana::with_accounts(&["existing-too", "existing"]);
    let mut scenario = Scenario::new("grafana", mock, |mock| mock.generation += 1);
    scenario.hosts = &["grafana.test"];
    scenario.credential("token", Grafana::TOKEN);
    scenario.credential("password", Grafana::PASSWORD);
    let [token, password] = ["token", "password"].map(|name| json!({"name": name, "key": "value"}));

    for (name, role, auth) in [
        ("existing", "Admin", json!({"token": token})),
        ("new", "Editor", json!({"basic": {"username": "admin", "password": password}})),
        ("fails-role", "Owner", json!({"token": token})),
        ("fails-password", "Viewer", json!({"basic": {"username": "admin", "password": token}})),
        ("fails-auth", "Viewer", json!({})),
    ] {
        let spec = json!({"url": "https://grafana.test/grafana/?orgId=1", "auth": auth, "serviceAccount": {"name": name, "role": role}});
        scenario.generate(name, "Grafana", spec);
    }
    vec![scenario]
}
