//! The data bags of a Chef server.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, digest};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

use super::{Mock, Request, Response, SigningKey, strict};

/// The organization `shop`, with the data bag `app` and the user `ada`, who has [`SigningKey::shared`].
#[derive(Default)]
pub struct Chef {
    /// The JSON text of each item.
    pub items: BTreeMap<String, String>,
}

impl Mock for Chef {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        strict::parameters(request, &[])?;
        let error = |status, message: &str| Response::json(status, &json!({"error": [message]}));
        if request.header("x-ops-userid") != "ada" || is_signed(request) != Some(true) {
            return Some(error(401, "Invalid signature for user or client"));
        }
        let path = request.path.strip_prefix("/organizations/shop/").filter(|_| request.method == "GET")?;
        Some(match Vec::from_iter(path.split('/'))[..] {
            ["users", "ada"] => Response::json(200, &json!({"username": "ada"})),
            ["data", "app"] => {
                let links = self.items.keys().map(|name| (name, format!("{}/{name}", request.path)));
                Response::json(200, &links.collect::<Value>())
            }
            ["data", "app", item] if self.items.contains_key(item) => {
                Response::new(200, self.items[item].clone())
            }
            ["data", ..] => error(404, "Cannot load data bag or item"),
            _ => return None,
        })
    }
}

/// Verifies version 1.0 or 1.3 of the protocol. The time is not checked, so that recordings stay valid.
fn is_signed(request: &Request) -> Option<bool> {
    let parts = (1..).map(|number| request.header(&format!("x-ops-authorization-{number}")));
    let signature =
        BASE64_STANDARD.decode(parts.take_while(|part| !part.is_empty()).collect::<String>()).ok()?;
    let (key, method, path) = (&SigningKey::shared().public_der, &request.method, &request.path);
    let [time, user, api] =
        ["x-ops-timestamp", "x-ops-userid", "x-ops-server-api-version"].map(|name| request.header(name));
    let modern = request.header("x-ops-sign").ends_with("version=1.3");
    let hash = |data: &[u8]| BASE64_STANDARD.encode(digest(if modern { &SHA256 } else { &SHA1 }, data));
    let content = hash(&request.body);
    if request.header("x-ops-content-hash") != content {
        return None;
    }
    let identity = format!("X-Ops-Timestamp:{time}\nX-Ops-UserId:{user}");
    if modern {
        let text = format!(
            "Method:{method}\nPath:{path}\nX-Ops-Content-Hash:{content}\nX-Ops-Sign:version=1.3\n\
             {identity}\nX-Ops-Server-API-Version:{api}"
        );
        return Some(
            UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key)
                .verify(text.as_bytes(), &signature)
                .is_ok(),
        );
    }
    // Version 1.0 pads the text itself instead of its digest.
    let text = format!(
        "\0Method:{method}\nHashed Path:{}\nX-Ops-Content-Hash:{content}\n{identity}",
        hash(path.as_bytes())
    );
    let (_, key) = RSAPublicKey::from_der(key).ok()?;
    let [signature, exponent, modulus] =
        [&signature[..], key.exponent, key.modulus].map(BigUint::from_bytes_be);
    Some(signature.modpow(&exponent, &modulus).to_bytes_be().ends_with(text.as_bytes()))
}
