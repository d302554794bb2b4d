//! The device configuration, and encrypted requests to Keeper.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use serde_json::Value as Json;

use super::crypto::{KEY_LENGTH, decode, decrypt, encrypt, encrypt_to, random_bytes};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::oauth::{is_host_label, text};

/// The client version that upstream sends. Keeper accepts only the versions of its own SDKs.
const CLIENT_VERSION: &str = "mg16.6.4";
const DEFAULT_KEY_ID: u64 = 10;
/// Keeper's published keys by ID.
const SERVER_KEYS: &[(u64, &str)] = &[
    (7, "BK9w6TZFxE6nFNbMfIpULCup2a8xc6w2tUTABjxny7yFmxW0dAEojwC6j6zb5nTlmb1dAx8nwo3qF7RPYGmloRM"),
    (8, "BKnhy0obglZJK-igwthNLdknoSXRrGB-mvFRzyb_L-DKKefWjYdFD2888qN1ROczz4n3keYSfKz9Koj90Z6w_tQ"),
    (9, "BAsPQdCpLIGXdWNLdAwx-3J5lNqUtKbaOMV56hUj8VzxE2USLHuHHuKDeno0ymJt-acxWV1xPlBfNUShhRTR77g"),
    (10, "BNYIh_Sv03nRZUUJveE8d2mxKLIDXv654UbshaItHrCJhd6cT7pdZ_XwbdyxAOCWMkBb9AZ4t1XRCsM8-wkEBRg"),
    (11, "BA6uNfeYSvqagwu4TOY6wFK4JyU5C200vJna0lH4PJ-SzGVXej8l9dElyQ58_ljfPs5Rq6zVVXpdDe8A7Y3WRhk"),
    (12, "BMjTIlXfohI8TDymsHxo0DqYysCy7yZGJ80WhgOBR4QUd6LBDA6-_318a-jCGW96zxXKMm8clDTKpE8w75KG-FY"),
    (13, "BJBDU1P1H21IwIdT2brKkPqbQR0Zl0TIHf7Bz_OO9jaNgIwydMkxt4GpBmkYoprZ_DHUGOrno2faB7pmTR7HhuI"),
    (14, "BJFF8j-dH7pDEw_U347w2CBM6xYM8Dk5fPPAktjib-opOqzvvbsER-WDHM4ONCSBf9O_obAHzCyygxmtpktDuiE"),
    (15, "BDKyWBvLbyZ-jMueORl3JwJnnEpCiZdN7yUvT0vOyjwpPBCDf6zfL4RWzvSkhAAFnwOni_1tQSl8dfXHbXqXsQ8"),
    (16, "BDXyZZnrl0tc2jdC5I61JjwkjK2kr7uet9tZjt8StTiJTAQQmnVOYBgbtP08PWDbecxnHghx3kJ8QXq1XE68y8c"),
    (17, "BFX68cb97m9_sweGdOVavFM3j5ot6gveg6xT4BtGahfGhKib-zdZyO9pwvv1cBda9ahkSzo1BQ4NVXp9qRyqVGU"),
    (18, "BNhngQqTT1bPKxGuB6FhbPTAeNVFl8PKGGSGo5W06xWIReutm6ix6JPivqnbvkydY-1uDQTr-5e6t70G01Bb5JA"),
];

pub(super) struct Api {
    pub(super) http: HttpClient,
    pub(super) random: Arc<dyn Random>,
    pub(super) app_key: SecretBytes,
    /// The public key of the application's owner, who must be able to read new records.
    pub(super) owner_key: Option<SecretBytes>,
    pub(super) host: String,
    client_id: String,
    signer: EcdsaKeyPair,
    /// A server key that replaces the published ones, in an isolated deployment.
    server_key: Option<SecretBytes>,
    server_key_id: AtomicU64,
}

impl Api {
    pub(super) fn new(configuration: &SecretBytes, context: &ProviderContext) -> Result<Self> {
        let decoded = decode(text(configuration)?);
        let settings: Json = serde_json::from_slice(decoded.as_ref().unwrap_or(configuration).expose())
            .map_err(|_| config("the Keeper configuration is neither JSON nor base64 of JSON"))?;
        let setting = |name: &str| settings[name].as_str().map(str::trim).filter(|value| !value.is_empty());
        let key = |name| setting(name).and_then(decode);
        let invalid = |name| config(format!("the Keeper configuration has no valid {name}"));
        let signer = key("privateKey")
            .and_then(|der| EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, der.expose()).ok());
        let host = context.variable("KSM_HOSTNAME").or(setting("hostname")).unwrap_or("keepersecurity.com");
        let server_key = setting("serverPublicKey")
            .map(|key| decode(key).ok_or_else(|| invalid("serverPublicKey")))
            .transpose()?;
        let key_id = setting("serverPublicKeyId").and_then(|id| id.parse().ok());
        let key_id = key_id.filter(|id| server_key.is_some() || published_key(*id).is_some());
        Ok(Self {
            http: context.http("Keeper/Security", Options::default())?,
            random: context.random().clone(),
            app_key: key("appKey").filter(|key| key.len() == KEY_LENGTH).ok_or_else(|| invalid("appKey"))?,
            owner_key: key("appOwnerPublicKey"),
            host: host_name(host).ok_or_else(|| invalid("hostname"))?.to_owned(),
            client_id: setting("clientId").ok_or_else(|| invalid("clientId"))?.to_owned(),
            signer: signer.ok_or_else(|| invalid("privateKey"))?,
            server_key,
            server_key_id: key_id.unwrap_or(DEFAULT_KEY_ID).into(),
        })
    }

    /// Calls an operation, and returns the decrypted response, or null if it is empty. Switches once to another
    /// server key if the server requests that.
    pub(super) async fn call(&self, operation: &'static str, mut payload: Json) -> Result<Json> {
        payload["clientVersion"] = CLIENT_VERSION.into();
        payload["clientId"] = self.client_id.as_str().into();
        let payload = payload.to_string();
        let (mut response, mut key) = self.send(operation, &payload).await?;
        if let Some(id) = self.requested_key(&response) {
            self.server_key_id.store(id, Ordering::Relaxed);
            (response, key) = self.send(operation, &payload).await?;
        }
        if response.status != 200 {
            return Err(self.failure(&response));
        }
        if response.body.is_empty() {
            return Ok(Json::Null);
        }
        let plain = decrypt(&key, response.body.expose()).ok_or_else(|| response.malformed())?;
        if plain.is_empty() {
            Ok(Json::Null)
        } else {
            serde_json::from_slice(plain.expose()).map_err(|_| response.malformed())
        }
    }

    /// Returns the response and the key that decrypts it.
    async fn send(&self, operation: &'static str, payload: &str) -> Result<(Response, SecretBytes)> {
        let key_id = self.server_key_id.load(Ordering::Relaxed);
        let server_key = self.server_key.clone().or_else(|| published_key(key_id)).unwrap_or_default();
        let key = random_bytes(&*self.random, KEY_LENGTH)?;
        let wrapped = encrypt_to(server_key.expose(), key.expose(), &*self.random)?;
        let body = encrypt(&key, payload.as_bytes(), &*self.random)?;
        // The library accepts no other source for the signature's nonce.
        let signature = self.signer.sign(&SystemRandom::new(), &[&wrapped[..], &body].concat());
        let signature = signature.map_err(|_| config("cannot sign with the private key"))?;
        let request = Request::post(format!("https://{}/api/rest/sm/v1/{operation}", self.host))
            .header("content-type", "application/octet-stream")
            .header("publickeyid", key_id.to_string())
            .secret_header("transmissionkey", BASE64_STANDARD.encode(wrapped))
            .secret_header("authorization", format!("Signature {}", BASE64_STANDARD.encode(signature)))
            .execute_once(operation != "get_secret");
        Ok((self.http.send(operation, request.body(body)).await?, key))
    }

    fn requested_key(&self, response: &Response) -> Option<u64> {
        let body: Json = response.json().ok().filter(|_| !response.is_success())?;
        let id = body["key_id"].as_u64().or_else(|| body["key_id"].as_str()?.parse().ok())?;
        (error_code(&body) == "key" && (self.server_key.is_some() || published_key(id).is_some()))
            .then_some(id)
    }

    fn failure(&self, response: &Response) -> ProviderError {
        let body: Json = response.json().unwrap_or_default();
        let parts = [error_code(&body), body["message"].as_str().unwrap_or_default()];
        let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        let error = response.error(&parts.join(": ").replace(&self.client_id, "[redacted]"));
        // Throttling has the status 403.
        if error_code(&body) == "throttled" { ProviderError::retryable(error.to_string()) } else { error }
    }
}

fn error_code(body: &Json) -> &str {
    body["result_code"].as_str().or(body["error"].as_str()).unwrap_or_default()
}

fn published_key(id: u64) -> Option<SecretBytes> {
    decode(SERVER_KEYS.iter().find(|(known, _)| *known == id)?.1)
}

/// The host of a name or URL. Like Keeper's Go SDK, this drops the scheme, port and path.
fn host_name(address: &str) -> Option<&str> {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    rest.split([':', '/']).next().filter(|host| host.split('.').all(is_host_label) && !rest.contains('@'))
}
