//! GitHub's API for installation tokens, for the app of [`super::GitHub`].

use serde_json::json;

use super::github::{error, is_app};
use super::{Mock, Request, Response, stable_id};

/// App 11 and installation 22, which covers the repository `shop`.
#[derive(Default)]
pub struct GitHubTokens {
    /// A token depends only on this number and on the requested limits.
    pub generation: u32,
}

impl Mock for GitHubTokens {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let installation =
            request.path.strip_prefix("/app/installations/")?.strip_suffix("/access_tokens")?;
        let mut limits = request.json();
        limits.sort_all_objects();
        let mut repositories = limits["repositories"].as_array().into_iter().flatten();
        Some(match installation {
            _ if request.method != "POST" => return None,
            _ if !is_app(request.bearer()) => error(401, "A JSON web token could not be decoded"),
            "22" if repositories.any(|name| name != "shop") => {
                error(422, "There is at least one repository that does not exist or is not accessible")
            }
            "22" => {
                let token = format!("ghs_{}", &stable_id(&format!("{} {limits}", self.generation))[..36]);
                Response::json(201, &json!({"token": token, "expires_at": "2100-01-01T00:00:00Z"}))
            }
            _ => error(404, "Not Found"),
        })
    }
}
