//! The GitLab provider against a mock API.

use coffer_providers::contract::{Clients, Find};
use coffer_sim::mocks::gitlab::GitLab;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, shown, strings};

struct Api {
    world: World,
    server: MockServer<GitLab>,
    /// The project or group that is seeded.
    owner: &'static str,
    spec: Json,
}

impl Api {
    fn new(owner: &'static str, mut spec: Json) -> Self {
        let (world, server) = (World::default(), MockServer::http(GitLab::default()));
        spec["auth"] = json!({"SecretRef": {"accessToken": world.secret("gitlab", "token", GitLab::TOKEN)}});
        spec["url"] = server.url().into();
        Self { world, server, owner, spec }
    }

    async fn open(&self) -> Clients {
        self.world.open("gitlab", &self.spec).await.unwrap()
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "gitlab"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Find]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().set(self.owner, name, "*", std::str::from_utf8(value).unwrap());
    }
}

#[tokio::test]
async fn passes_the_suite_for_projects_and_groups() {
    for (owner, spec) in [
        ("projects/1", json!({"projectID": "acme/web/shop"})),
        ("groups/10", json!({"projectID": "1", "inheritFromGroups": true, "environment": "prod"})),
        ("groups/11", json!({"groupIDs": ["11"]})),
    ] {
        let api = Api::new(owner, spec);
        suite::run(&api.world, &api).await;
        assert_eq!(api.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn the_closest_owner_and_scope_win() {
    let api = Api::new("", json!({"projectID": "1", "inheritFromGroups": true, "environment": "prod"}));
    let clients = api.open().await;
    api.server.mock().set("projects/1", "DB_URL", "staging", "never");
    let find = Find { name: Some("DB".to_owned()), ..Find::default() };
    for (owner, scope) in [
        ("groups/10", "*"),
        ("groups/10", "prod"),
        ("groups/11", "*"),
        ("groups/11", "prod"),
        ("projects/1", "*"),
        ("projects/1", "prod"),
    ] {
        let value = format!("{owner} {scope}");
        api.server.mock().set(owner, "DB_URL", scope, &value);
        assert_eq!(read(&clients, "DB-URL", "").await.unwrap(), value);
        assert_eq!(shown(&clients.reader.get_all_secrets(&find).await.unwrap()), json!({"DB_URL": value}));
    }
    api.world.network.inject(0..1, Ok(Response::json(404, &json!({"message": "404 Project Not Found"}))));
    read(&clients, "DB_URL", "").await.unwrap_err();
}

#[tokio::test]
async fn find_rejects_criteria_that_gitlab_lacks() {
    let api = Api::new("", json!({"projectID": "1", "environment": "prod"}));
    let named = Find { name: Some(".".to_owned()), ..Find::default() };
    for (find, message) in [
        (Find::default(), "mandatory"),
        (Find { path: Some("/".to_owned()), ..named.clone() }, "cannot apply path"),
        (Find { tags: strings(&[("team", "a")]), ..named.clone() }, "only supports"),
        (Find { tags: strings(&[("environment_scope", "staging")]), ..named.clone() }, "constrained"),
    ] {
        let error = api.open().await.reader.get_all_secrets(&find).await.unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn a_hidden_variable_fails_a_search() {
    let api = Api::new("projects/1", json!({"projectID": "1"}));
    let clients = api.open().await;
    let hidden = json!([{"key": "A", "value": null, "environment_scope": "*"}]);
    api.world.network.inject(0..1, Ok(Response::json(200, &hidden).header("x-next-page", "")));
    let error = clients.reader.get_all_secrets(&api.find("A")).await.unwrap_err();
    assert!(error.to_string().contains("is hidden"), "{error}");
}

#[tokio::test]
async fn an_error_states_the_status_once() {
    let api = Api::new("projects/1", json!({"projectID": "1"}));
    let reader = api.open().await.reader;
    let request = format!("cannot list the variables: GET {}/api/v4/projects/1/variables", api.server.url());
    for (status, message, expected) in [
        (401, "401 Unauthorized", "401 Unauthorized"),
        (404, "404 Project Not Found", "404 Not Found: Project Not Found"),
        (403, "insufficient_scope", "403 Forbidden: insufficient_scope"),
    ] {
        api.world.network.inject(0..1, Ok(Response::json(status, &json!({"message": message}))));
        assert_eq!(reader.validate().await.unwrap_err().to_string(), format!("{request}: {expected}"));
    }
}

#[tokio::test]
async fn a_moved_project_is_followed_within_the_origin_only() {
    let api = Api::new("projects/1", json!({"projectID": "old/shop"}));
    let elsewhere = MockServer::http(GitLab::default());
    api.seed("A", b"moved");
    let clients = api.open().await;
    let path = "/api/v4/projects/1/variables/A";
    for (origin, expected) in
        [("", Some("moved")), (api.server.url(), Some("moved")), (elsewhere.url(), None)]
    {
        let redirect = Response::new(301, "").header("location", &format!("{origin}{path}"));
        api.world.network.inject(0..1, Ok(redirect));
        assert_eq!(read(&clients, "A", "").await.ok().as_deref(), expected, "{origin}");
    }
    assert!(elsewhere.requests().is_empty());
}
