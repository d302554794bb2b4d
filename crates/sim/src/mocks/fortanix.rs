//! Fortanix Data Security Manager.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use super::{Mock, Request, Response, stable_id, strict};

/// The security objects of one application.
#[derive(Default)]
pub struct Fortanix {
    /// The type and value of each object by its name.
    pub objects: BTreeMap<String, (&'static str, Vec<u8>)>,
}

impl Fortanix {
    /// The accepted API key.
    pub const API_KEY: &str = "YXBwOmZvcnRhbml4LWtleQ==";
}

impl Mock for Fortanix {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        strict::fields(request, &["name", "kid"])?;
        let export = match (request.method.as_str(), request.path.as_str()) {
            ("POST", "/crypto/v1/keys/info") => false,
            ("POST", "/crypto/v1/keys/export") => true,
            _ => return None,
        };
        if request.header("authorization").strip_prefix("Basic ") != Some(Self::API_KEY) {
            return Some(Response::new(401, "Authentication failed"));
        }
        let (body, kid) = (request.json(), |name: &str| stable_id(name)[..32].to_owned());
        let found = self.objects.iter().find(|(name, _)| body["name"] == **name || body["kid"] == kid(name));
        let Some((name, (kind, value))) = found else {
            return Some(Response::new(404, "sobject does not exist"));
        };
        let mut object = json!({"kid": kid(name), "name": name, "obj_type": kind, "enabled": true});
        if export || matches!(*kind, "OPAQUE" | "CERTIFICATE") {
            object["value"] = BASE64_STANDARD.encode(value).into();
        }
        Some(Response::json(200, &object))
    }
}
