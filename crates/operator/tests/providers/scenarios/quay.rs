//! The QuayAccessToken generator.

use coffer_sim::mocks::quay::Quay;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("quay", Quay::default, |mock| mock.generation += 1);
    scenario.hosts = &["quay.test"];
    scenario.object("v1", "ServiceAccount", "app");

    for (name, url, robot, audience) in [
        ("host", "quay.test", Quay::ROBOT, "registry"),
        ("url", "https://quay.test", Quay::ROBOT, "registry"),
        ("fails-robot", "quay.test", "acme+other", "registry"),
        ("fails-audience", "quay.test", Quay::ROBOT, "other"),
    ] {
        let account = json!({"name": "app", "audiences": [audience]});
        scenario.generate(
            name,
            "QuayAccessToken",
            json!({"url": url, "robotAccount": robot, "serviceAccountRef": account}),
        );
    }
    vec![scenario]
}
