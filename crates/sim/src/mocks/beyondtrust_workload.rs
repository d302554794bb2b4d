//! BeyondTrust Workload Credentials.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Mock, Request, Response, strict};

/// One site, with the dynamic secret `aws/deploy`.
#[derive(Default)]
pub struct BeyondTrustWorkload {
    /// The values and tags of each static secret by its path.
    pub secrets: BTreeMap<String, (Value, Value)>,
    /// The number of credentials generated.
    pub leases: u32,
}

impl BeyondTrustWorkload {
    /// The site's ID.
    pub const SITE: &str = "a1b2c3d4-e5f6-4890-abcd-ef1234567890";
    /// The accepted API key.
    pub const TOKEN: &str = "workload-api-key";
}

impl Mock for BeyondTrustWorkload {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["folder", "path", "recursive"])?;
        let error =
            |status, error| Response::json(status, &json!({"error": error, "message": "request failed"}));
        let segments = request.segments();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let path = segments.strip_prefix(&["site", Self::SITE, "wlc"])?;
        let folder = |name| request.parameter(name).map(|folder| folder + "/").unwrap_or_default();
        Some(match (request.method.as_str(), path) {
            _ if request.header("bt-wlc-api-version") != "2026-04-28" => return None,
            _ if request.bearer() != Self::TOKEN => error(401, "unauthorized"),
            ("GET", ["session"]) => Response::json(200, &json!({})),
            ("GET", ["static"]) if request.parameter("recursive")? == "true" => {
                let paths = self.secrets.keys().filter(|path| path.starts_with(&folder("path")));
                Response::json(
                    200,
                    &json!({"data": paths.map(|path| json!({"path": path})).collect::<Value>()}),
                )
            }
            ("GET", ["static", name]) => match self.secrets.get_key_value(&(folder("folder") + name)) {
                Some((path, (values, tags))) => {
                    Response::json(200, &json!({"path": path, "secret": values, "metadata": {"tags": tags}}))
                }
                None => error(404, "not_found"),
            },
            ("POST", ["dynamic", "deploy", "generate"]) if folder("folder") == "aws/" => {
                self.leases += 1;
                let secret = json!({
                    "accessKeyId": "key-id", "secretAccessKey": "access-key", "sessionToken": "session",
                    "leaseId": format!("lease-{}", self.leases), "expiration": "2100-01-01T00:00:00Z",
                });
                Response::json(201, &json!({"secret": secret}))
            }
            ("POST", ["dynamic", _, "generate"]) => error(404, "not_found"),
            _ => return None,
        })
    }
}
