//! GitLab's API for CI/CD variables.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response};

const PAGE_SIZE: usize = 5;

/// Project 1 (`acme/web/shop`) in group 11 (`acme/web`) in group 10 (`acme`).
#[derive(Default)]
pub struct GitLab {
    /// Values by owner (such as `groups/10`), key and environment scope.
    variables: BTreeMap<[String; 3], String>,
}

impl GitLab {
    /// The accepted access token.
    pub const TOKEN: &str = "gitlab-access-token";

    /// Creates or replaces a variable of `projects/1`, `groups/10` or `groups/11`.
    pub fn set(&mut self, owner: &str, key: &str, scope: &str, value: &str) {
        self.variables.insert([owner, key, scope].map(str::to_owned), value.to_owned());
    }
}

impl Mock for GitLab {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let segments = request.segments();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let ("GET", ["api", "v4", kind, id, rest @ ..]) = (request.method.as_str(), &segments[..]) else {
            return None;
        };
        let owner = match (*kind, *id) {
            _ if request.header("private-token") != Self::TOKEN => {
                return Some(error(401, "401 Unauthorized"));
            }
            ("projects", "1" | "acme/web/shop") => "projects/1".to_owned(),
            ("groups", "10" | "11") => format!("groups/{id}"),
            ("projects", _) => return Some(error(404, "404 Project Not Found")),
            _ => return Some(error(404, "404 Group Not Found")),
        };
        let variables = self.variables.iter().filter(|([of, ..], _)| *of == owner);
        let mut variables: Vec<Value> = variables
            .map(|([_, key, scope], value)| json!({"key": key, "value": value, "environment_scope": scope}))
            .collect();
        match rest {
            ["groups"] => page(
                request,
                &[json!({"id": 11, "full_path": "acme/web"}), json!({"id": 10, "full_path": "acme"})],
            ),
            ["variables"] => page(request, &variables),
            ["variables", key] => {
                let scope = request.parameter("filter[environment_scope]");
                variables.retain(|variable| {
                    variable["key"] == *key
                        && scope.as_ref().is_none_or(|scope| variable["environment_scope"] == *scope)
                });
                Some(match &variables[..] {
                    [] if *kind == "groups" => error(404, "404 GroupVariable Not Found"),
                    [] => error(404, "404 Variable Not Found"),
                    [variable] => Response::json(200, variable),
                    _ => error(409, "There are multiple variables with provided parameters"),
                })
            }
            _ => None,
        }
    }
}

fn page(request: &Request, all: &[Value]) -> Option<Response> {
    let number: usize = request.parameter("page").map_or(Some(1), |number| number.parse().ok())?;
    let pages = all.len().div_ceil(PAGE_SIZE).max(1);
    let items = all.chunks(PAGE_SIZE).nth(number.checked_sub(1)?).unwrap_or_default();
    let next = if number < pages { (number + 1).to_string() } else { String::new() };
    let response = Response::json(200, &json!(items)).header("x-next-page", &next);
    Some(response.header("x-page", &number.to_string()).header("x-total-pages", &pages.to_string()))
}

pub(super) fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"message": message}))
}
