//! Writes the demo's secret to OpenBao or Vault.

use std::sync::Arc;

use coffer_http::{Https, Options, SystemNetwork};
use coffer_runtime::clock::SystemClock;
use coffer_types::SecretBytes;
use http::Request;
use serde_json::{Value, json};

use crate::exit::Failure;

/// A client of an OpenBao or Vault server, with its token.
pub(crate) struct Vault {
    address: String,
    token: SecretBytes,
    https: Https,
}

impl Vault {
    /// Creates a client for `address`, which must be an `http` or `https` URL.
    pub(crate) fn new(address: &str, token: SecretBytes) -> Result<Self, Failure> {
        if !address.starts_with("http://") && !address.starts_with("https://") {
            return Err(Failure::usage(format!("--vault-addr {address:?} is not a URL"))
                .next("write it as http://HOST:PORT or https://HOST:PORT"));
        }
        let network = SystemNetwork::new(crate::environment::proxies(), Arc::new(SystemClock::new()));
        let https = network.client(Options::default()).map_err(Failure::problem)?;
        Ok(Self { address: address.trim_end_matches('/').to_owned(), token, https })
    }

    /// Returns the server's URL, without a trailing slash.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the token, which the demo stores in a Secret for the operator.
    pub(crate) fn token(&self) -> &SecretBytes {
        &self.token
    }

    /// Writes a new version of `secret/PATH` (KV version 2).
    pub(crate) async fn write(&self, path: &str, data: &Value) -> Result<(), Failure> {
        let request = Request::post(format!("{}/v1/secret/data/{path}", self.address))
            .header("X-Vault-Token", self.token.expose())
            .header("Content-Type", "application/json")
            .body(json!({"data": data}).to_string().into_bytes())
            .map_err(|_| {
                Failure::usage("the token or --vault-addr contains characters that are invalid in a request")
            })?;

        let shown = coffer_http::redact_url(&self.address);
        let response = self.https.send(request).await.map_err(|error| {
            Failure::unreachable(format!("cannot write to {shown}: {error}"))
                .next("start OpenBao or Vault there, or run the demo without --vault-addr")
        })?;
        match response.status {
            200 | 204 => Ok(()),
            403 => Err(Failure::problem(format!("{shown} rejected the token"))
                .next("the token must be allowed to write secret/coffer-demo/*")),
            404 => Err(Failure::problem(format!("{shown} has no KV version 2 engine at secret/"))
                .next("enable it with: bao secrets enable -path=secret -version=2 kv")),
            status => Err(Failure::problem(format!("{shown} returned status {status}"))),
        }
    }
}
