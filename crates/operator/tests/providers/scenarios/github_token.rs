//! The GithubAccessToken generator.

use coffer_sim::mocks::SigningKey;
use coffer_sim::mocks::github_token::GitHubTokens;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("github-token", GitHubTokens::default, |mock| mock.generation += 1);
    scenario.hosts = &["github.test"];
    let key = scenario.credential("app", &SigningKey::shared().private_pem);

    for (name, app, mut spec) in [
        ("full", "11", json!({})),
        ("limited", "11", json!({"repositories": ["shop"], "permissions": {"contents": "read"}})),
        ("fails-repository", "11", json!({"repositories": ["hidden"]})),
        ("fails-app", "12", json!({})),
    ] {
        (spec["url"], spec["auth"]) =
            (json!("https://github.test"), json!({"privateKey": {"secretRef": key}}));
        (spec["appID"], spec["installID"]) = (json!(app), json!("22"));
        scenario.generate(name, "GithubAccessToken", spec);
    }
    vec![scenario]
}
