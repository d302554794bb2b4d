//! A key-value service for the webhook provider, behind four kinds of authentication.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hmac::{Hmac, KeyInit as _, Mac as _};
use ntlmclient::{Credentials, ntlm_v2_password_func};
use serde_json::{Value, json};

use super::{Mock, Request, Response};

const DOMAIN: &str = "CORP";

/// Serves `/AUTH/KEY`, where `AUTH` is `bearer`, `basic`, `ntlm` or `negotiate`.
///
/// GET reads, POST and PUT write, and DELETE removes. The key `echo` returns the request as JSON, and
/// `moved-KEY` redirects to `KEY`.
#[derive(Default)]
pub struct Webhook {
    /// The values by key.
    pub values: BTreeMap<String, Vec<u8>>,
    /// The connections with an open NTLM challenge.
    challenged: BTreeSet<u64>,
}

impl Webhook {
    /// The accepted user name, in the domain `CORP`.
    pub const USER: &str = "ada";
    /// The accepted bearer token and password.
    pub const TOKEN: &str = "webhook-token";

    /// The error is the value of `WWW-Authenticate`.
    fn ntlm(&mut self, request: &Request, scheme: &str) -> Result<(), String> {
        let encoded = request.header("authorization").strip_prefix(scheme).unwrap_or_default();
        let message = BASE64_STANDARD.decode(encoded.trim()).unwrap_or_default();
        let nonce = request.connection.to_le_bytes();
        if message.starts_with(b"NTLMSSP\0\x01") {
            self.challenged.insert(request.connection);
            return Err(format!("{scheme} {}", BASE64_STANDARD.encode(challenge(nonce))));
        }
        let valid = self.challenged.remove(&request.connection) && verify(&message, nonce) == Some(true);
        if valid { Ok(()) } else { Err(scheme.to_owned()) }
    }
}

impl Mock for Webhook {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let [auth, key] = <[String; 2]>::try_from(request.segments()).ok()?;
        let require = |scheme: &str, credentials: &str| {
            let valid = request.header("authorization") == format!("{scheme} {credentials}");
            if valid { Ok(()) } else { Err(scheme.to_owned()) }
        };
        let authenticated = match auth.as_str() {
            "bearer" => require("Bearer", Self::TOKEN),
            "basic" => require("Basic", &BASE64_STANDARD.encode(format!("{}:{}", Self::USER, Self::TOKEN))),
            "ntlm" => self.ntlm(request, "NTLM"),
            "negotiate" => self.ntlm(request, "Negotiate"),
            _ => return None,
        };
        if let Err(challenge) = authenticated {
            return Some(Response::new(401, "").header("www-authenticate", &challenge));
        }
        if let Some(target) = key.strip_prefix("moved-") {
            return Some(Response::new(307, "").header("location", &format!("/{auth}/{target}")));
        }
        let found = match request.method.as_str() {
            _ if key == "echo" => {
                let (body, header) = (String::from_utf8_lossy(&request.body), request.header("x-echo"));
                let echo =
                    json!({"method": request.method, "query": request.query, "header": header, "body": body});
                Some(Response::json(200, &echo))
            }
            "GET" => self.values.get(&key).map(|value| Response::new(200, value.clone())),
            "DELETE" => self.values.remove(&key).map(|_| Response::new(204, "")),
            "POST" | "PUT" => {
                self.values.insert(key, request.body.clone());
                Some(Response::new(204, ""))
            }
            _ => return None,
        };
        Some(found.unwrap_or_else(|| Response::json(404, &json!({"error": "no such key"}))))
    }

    fn state(&self) -> Value {
        self.values.iter().map(|(key, value)| (key, value.escape_ascii().to_string())).collect()
    }

    fn describe(&self, request: &Request) -> String {
        let scheme = request.header("authorization").split(' ').next().unwrap_or_default();
        format!("{} auth={scheme} type={}", request.summary(), request.header("content-type"))
    }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A CHALLENGE_MESSAGE (MS-NLMP 2.2.1.2) with Unicode, NTLM, extended security and target information.
fn challenge(nonce: [u8; 8]) -> Vec<u8> {
    let domain = utf16(DOMAIN);
    let field = |length, offset| [length, 0, length, 0, offset, 0, 0, 0];
    let flags = 0x0089_0205_u32.to_le_bytes();
    let header: [&[u8]; 7] =
        [b"NTLMSSP\0\x02\0\0\0", &field(8, 56), &flags, &nonce, &[0; 8], &field(16, 64), &[0; 8]];
    [&header.concat()[..], &domain, &[2, 0, 8, 0], &domain, &[0; 4]].concat()
}

/// Checks the NTLMv2 proof of an AUTHENTICATE_MESSAGE (MS-NLMP 2.2.1.3), and that it has no session key.
fn verify(message: &[u8], nonce: [u8; 8]) -> Option<bool> {
    let number = |at: usize| Some(usize::from(u16::from_le_bytes(*message.get(at..)?.first_chunk()?)));
    let field = |at: usize| message.get(number(at + 4)?..)?.get(..number(at)?);
    let (proof, blob) = field(20)?.split_at_checked(16)?;
    let [username, password, domain] = [Webhook::USER, Webhook::TOKEN, DOMAIN].map(str::to_owned);
    let key = ntlm_v2_password_func(&Credentials { username, password, domain });
    let mac = Hmac::<md5::Md5>::new_from_slice(&key).ok()?.chain_update(nonce).chain_update(blob);
    let named = field(28)? == utf16(DOMAIN) && field(36)? == utf16(Webhook::USER);
    Some(named && number(52)? == 0 && mac.verify_slice(proof).is_ok())
}
