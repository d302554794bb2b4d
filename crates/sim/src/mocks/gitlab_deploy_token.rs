//! GitLab's API for deploy tokens.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::gitlab::{GitLab, error};
use super::{Mock, Request, Response};

const SCOPES: [&str; 7] = [
    "read_repository",
    "read_registry",
    "write_registry",
    "read_package_registry",
    "write_package_registry",
    "read_virtual_registry",
    "write_virtual_registry",
];

/// The project `acme/shop` and the group 10. It accepts [`GitLab::TOKEN`].
#[derive(Default)]
pub struct DeployTokens {
    /// The request that created each valid token, by keys such as `groups/10/1`.
    pub tokens: BTreeMap<String, Value>,
    created: u64,
}

impl DeployTokens {
    fn create(&mut self, owner: &str, mut token: Value) -> Response {
        let is_known = |scope: &Value| SCOPES.iter().any(|known| scope == known);
        if !token["name"].is_string()
            || !token["scopes"].as_array().is_some_and(|all| all.iter().all(is_known))
        {
            return Response::json(
                400,
                &json!({"error": "name is missing or scopes does not have a valid value"}),
            );
        }
        self.created += 1;
        let id = self.created;
        self.tokens.insert(format!("{owner}/{id}"), token.clone());
        if token["username"].is_null() {
            token["username"] = format!("gitlab+deploy-token-{id}").into();
        }
        (token["id"], token["token"]) = (id.into(), format!("gldt-deploy-{id}").into());
        Response::json(201, &token)
    }
}

impl Mock for DeployTokens {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let (owner, rest) = request.path.strip_prefix("/api/v4/")?.split_once("/deploy_tokens")?;
        Some(match (request.method.as_str(), rest) {
            _ if request.header("private-token") != GitLab::TOKEN => error(401, "401 Unauthorized"),
            _ if !["projects/acme%2Fshop", "groups/10"].contains(&owner) => {
                error(404, "404 Project Not Found")
            }
            ("POST", "") => self.create(owner, request.json()),
            ("DELETE", id) => match self.tokens.remove(&format!("{owner}{id}")) {
                Some(_) => Response::new(204, ""),
                None => error(404, "404 Not found"),
            },
            _ => return None,
        })
    }

    fn state(&self) -> Value {
        json!(self.tokens)
    }
}
