//! The Onboardbase API.

use std::collections::BTreeMap;

use aws_lc_rs::cipher::{AES_256, EncryptionContext, PaddedBlockEncryptingKey, UnboundCipherKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use md5::{Digest as _, Md5};
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id, strict};

/// The environment `development` of the project `shop`.
#[derive(Default)]
pub struct Onboardbase {
    /// The secrets by name.
    pub secrets: BTreeMap<String, String>,
}

impl Onboardbase {
    /// The API's host name.
    pub const HOST: &str = "public.onboardbase.com";
    /// The accepted API key.
    pub const API_KEY: &str = "onboardbase-api-key";
    /// Encrypts names and values.
    pub const PASSCODE: &str = "onboardbase-passcode";
}

impl Mock for Onboardbase {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &["project", "environment"])?;
        let error = |status, message: &str| Some(Response::json(status, &json!({"messages": [message]})));
        let is = |name, value| request.parameter(name).as_deref() == Some(value);
        let data = match (request.method.as_str(), request.path.as_str()) {
            _ if request.header("api_key") != Self::API_KEY => return error(401, "Unauthorized"),
            ("GET", "/api/v1/team/members") => json!([]),
            ("GET", "/api/v1/secrets") if is("project", "shop") && is("environment", "development") => {
                let secrets = self.secrets.iter().map(|(name, value)| {
                    Some(json!({"id": stable_id(name), "key": encrypt(name)?, "value": encrypt(value)?}))
                });
                json!({"secrets": secrets.collect::<Option<Value>>()?})
            }
            ("GET", "/api/v1/secrets") => return error(404, "Project not found"),
            _ => return None,
        };
        Some(Response::json(200, &json!({"status": "success", "data": data})))
    }
}

/// Encrypts as CryptoJS does with a passphrase.
fn encrypt(text: &str) -> Option<String> {
    let salt = &stable_id(text)[..8];
    let seed = format!("{}{salt}", Onboardbase::PASSCODE);
    let next = |previous: &[u8]| Md5::digest([previous, seed.as_bytes()].concat()).to_vec();
    let first = next(&[]);
    let second = next(&first);
    let iv: [u8; 16] = next(&second).try_into().ok()?;
    let key = UnboundCipherKey::new(&AES_256, &[first, second].concat()).ok()?;
    let mut data = text.as_bytes().to_vec();
    let key = PaddedBlockEncryptingKey::cbc_pkcs7(key).ok()?;
    key.less_safe_encrypt(&mut data, EncryptionContext::Iv128(iv.into())).ok()?;
    Some(BASE64_STANDARD.encode([b"Salted__", salt.as_bytes(), &data].concat()))
}
