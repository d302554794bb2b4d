//! The Conjur API.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response};

/// The account `acme`, the host `host/apps/shop`, and authenticators with the service ID `cluster`.
#[derive(Default)]
pub struct Conjur {
    /// The values by variable ID.
    pub variables: BTreeMap<String, Vec<u8>>,
    /// One annotation's name and value by variable ID.
    pub annotations: BTreeMap<String, (String, String)>,
    /// The valid access tokens, in base64.
    pub sessions: Vec<String>,
    logins: u32,
}

impl Conjur {
    /// The host's API key.
    pub const API_KEY: &str = "conjur-api-key";
    /// The accepted JWT.
    pub const JWT: &str = "conjur-workload-jwt";
    /// The header in which the TLS proxy in front of Conjur passes on a verified client certificate.
    pub const CERTIFICATE_HEADER: &str = "x-ssl-client-certificate";

    fn login(&mut self, request: &Request, path: &[&str]) -> Option<Response> {
        let (host, proven) = match path {
            ["authn", "acme", host @ ..] if host.len() == 1 => {
                (host, request.body == Self::API_KEY.as_bytes())
            }
            ["authn-iam", "cluster", "acme", host @ ..] if host.len() == 1 => {
                (host, super::infisical::is_signed_sts_query(&request.json()).is_some())
            }
            ["authn-jwt" | "authn-azure", "cluster", "acme", host @ ..]
            | ["authn-gcp", "acme", host @ ..] => (host, request.form("jwt").as_deref() == Some(Self::JWT)),
            ["authn-cert", "cluster", "acme", host @ ..] => {
                (host, !request.header(Self::CERTIFICATE_HEADER).is_empty())
            }
            _ => return None,
        };
        if !proven || !matches!(host, [] | ["host/apps/shop"]) {
            return Some(Response::new(401, ""));
        }
        self.logins += 1;
        let payload = json!({"sub": "host/apps/shop", "iat": 4_102_444_800_u64, "exp": 4_102_445_280_u64});
        let payload = BASE64_STANDARD.encode(payload.to_string());
        let token =
            json!({"protected": "e30=", "payload": payload, "signature": format!("session{}", self.logins)});
        self.sessions.push(BASE64_STANDARD.encode(token.to_string()));
        Some(Response::json(200, &token))
    }

    fn resources(&self, request: &Request) -> Option<Response> {
        request.parameter("kind").filter(|kind| kind == "variable")?;
        let offset = request.parameter("offset").map_or(Some(0), |offset| offset.parse().ok())?;
        let page = self
            .variables
            .keys()
            .skip(offset)
            .take(request.parameter("limit")?.parse().ok()?)
            .map(|id| self.resource(id));
        Some(Response::json(200, &page.collect()))
    }

    /// Understands only a policy with one statement on each line, and quoted IDs.
    fn load(&mut self, parent: &str, policy: &str) -> Option<Response> {
        let id = |line: &str| {
            serde_json::Deserializer::from_str(line.split_once("id: ")?.1).into_iter::<String>().next()?.ok()
        };
        let name = id(policy.strip_prefix("- !policy\n")?)?;
        for line in policy.lines().filter(|line| line.starts_with("  - !variable ")) {
            let (key, value) = line.rsplit_once("annotations: {")?.1.strip_suffix("}}")?.split_once(": ")?;
            self.annotations
                .insert(format!("{parent}/{name}/{}", id(line)?), (key.to_owned(), value.to_owned()));
        }
        Some(Response::json(201, &json!({"created_roles": {}, "version": 1})))
    }

    fn resource(&self, id: &str) -> Value {
        let annotations = self.annotations.get(id).map(|(name, value)| json!({"name": name, "value": value}));
        json!({"id": format!("acme:variable:{id}"), "annotations": Vec::from_iter(annotations)})
    }

    fn batch(&self, ids: &str) -> Option<Response> {
        let values = ids.split(',').map(|id| {
            let value = self.variables.get(id.strip_prefix("acme:variable:")?)?;
            Some((id, std::str::from_utf8(value).ok()?))
        });
        Some(Response::json(200, &values.collect::<Option<Value>>()?))
    }
}

impl Mock for Conjur {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let segments = request.segments();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let is_presented =
            |token: &String| request.header("authorization") == format!("Token token=\"{token}\"");
        match (request.method.as_str(), &segments[..]) {
            ("POST", [path @ .., "authenticate"]) => self.login(request, path),
            _ if !self.sessions.iter().any(is_presented) => {
                Some(Response::new(401, "Unauthorized: Invalid token"))
            }
            ("GET", ["resources", "acme"] | ["resources", "acme", ""]) => self.resources(request),
            ("GET", ["secrets"] | ["secrets", ""]) => self.batch(&request.parameter("variable_ids")?),
            ("POST", ["policies", "acme", "policy", parent]) => {
                self.load(parent, std::str::from_utf8(&request.body).ok()?)
            }
            (_, [_, "acme", "variable", id])
                if !self.variables.contains_key(*id) && !self.annotations.contains_key(*id) =>
            {
                Some(not_found(id))
            }
            ("GET", ["resources", "acme", "variable", id]) => Some(Response::json(200, &self.resource(id))),
            ("GET", ["secrets", "acme", "variable", id]) => Some(match self.variables.get(*id) {
                Some(value) => {
                    Response::new(200, value.clone()).header("content-type", "application/octet-stream")
                }
                None => not_found(id),
            }),
            ("POST", ["secrets", "acme", "variable", id]) if !request.body.is_empty() => {
                self.variables.insert((*id).to_owned(), request.body.clone());
                Some(Response::new(201, ""))
            }
            _ => None,
        }
    }

    /// An absent offset is 0, and a trailing slash is optional.
    fn describe(&self, request: &Request) -> String {
        request.summary().replace("&offset=0", "").replace("/?", "?")
    }
}

fn not_found(id: &str) -> Response {
    let message = format!("CONJ00076E Variable acme:variable:{id} is empty or not found.");
    Response::json(404, &json!({"error": {"code": "not_found", "message": message}}))
}
