//! GitLab variables.

use coffer_sim::mocks::gitlab::GitLab;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("gitlab", mock, |mock| mock.set("projects/1", "DB_PASSWORD", "prod", "new"));
    scenario.hosts = &["gitlab.test"];
    let [wrong, auth] = [("wrong", "wrong"), ("token", GitLab::TOKEN)]
        .map(|(name, token)| json!({"SecretRef": {"accessToken": scenario.credential(name, token)}}));
    let url = "https://gitlab.test";

    scenario.store("fails-login", json!({"gitlab": {"url": url, "auth": wrong, "projectID": "1"}}));
    scenario.store(
        "groups",
        json!({"gitlab": {"url": url, "auth": auth, "projectID": "acme/web/shop", "groupIDs": ["10", "11"]}}),
    );
    scenario.get("child-group", json!({"key": "REGION"}));
    scenario.get("parent-group", json!({"key": "COMPANY"}));
    scenario.get("coffer-fails-missing", json!({"key": "MISSING"}));
    scenario.find("by-scope", json!({"name": {"regexp": "^DB"}, "tags": {"environment_scope": "staging"}}));

    let spec =
        json!({"url": url, "auth": auth, "projectID": "1", "inheritFromGroups": true, "environment": "prod"});
    scenario.store("cluster", json!({"gitlab": spec}));
    scenario.get("scoped", json!({"key": "DB-PASSWORD"}));
    scenario.get("property", json!({"key": "SETTINGS", "property": "host"}));
    scenario.get("fails-empty", json!({"key": "EMPTY"}));
    scenario.extract("object", json!({"key": "SETTINGS"}));
    scenario.find("all", json!({"name": {"regexp": ".*"}}));
    scenario.find("fails-path", json!({"name": {"regexp": ".*"}, "path": "DB"}));

    scenario
        .differs("coffer-fails-missing", "3.0 fails on a missing variable; 0.16.2 returned an empty value");
    scenario.differs(
        r"request GET \S+/groups(\?|$)",
        "Coffer pages through a project's groups; upstream reads one page",
    );
    scenario.differs(
        r"^eso: request GET \S+/groups/\d+/variables/EMPTY",
        "3.0 stops at an empty variable; 0.16.2 tried the groups",
    );
    scenario.differs_in_validation_reason();
    scenario.differs(
        "secret all DB_USER=",
        "In 3.0 a project's wildcard replaces a group's variable; in 0.16.2 it did not",
    );
    scenario
        .differs_from_later_versions("secret all REGION=", "the last group's wildcard wins, as in a read");
    vec![scenario]
}

fn mock() -> GitLab {
    let mut mock = GitLab::default();
    for (owner, key, scope, value) in [
        ("projects/1", "DB_PASSWORD", "*", "any"),
        ("projects/1", "DB_PASSWORD", "prod", "<é>\n"),
        ("projects/1", "DB_PASSWORD", "staging", "staging"),
        ("projects/1", "DB_USER", "*", "ada"),
        ("projects/1", "EMPTY", "*", ""),
        ("projects/1", "SETTINGS", "*", r#"{"host": "db", "port": "5432"}"#),
        ("groups/10", "COMPANY", "*", "acme"),
        ("groups/10", "DB_USER", "prod", "shadowed"),
        ("groups/10", "REGION", "*", "world"),
        ("groups/11", "REGION", "*", "europe"),
    ] {
        mock.set(owner, key, scope, value);
    }
    mock
}
