//! Runs reqsign's credential sources on Coffer's HTTP client, environment and cryptography.
//! It is given no way to run commands.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use parking_lot::Mutex;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Env, Error, FileRead, HttpSend, ProvideCredential};

use super::jwt::RsaKey;
use super::oauth;
use crate::client::{HttpClient, Request};
use crate::contract::{ProviderContext, ProviderError, Result};

/// Returns a context for the library reqsign that can sign requests, but has no network, files or environment.
pub(super) fn signing_context() -> Context {
    Context::new().with_crypto(Crypto)
}

/// Loads the credential of one reqsign source. `None` means that the source is not configured.
pub(super) async fn load<P: ProvideCredential>(
    source: P,
    context: &ProviderContext,
    http: &HttpClient,
) -> Result<Option<P::Credential>> {
    let host = Host { context: context.clone(), http: http.clone(), failure: Arc::default() };
    let library =
        signing_context().with_env(host.clone()).with_file_read(host.clone()).with_http_send(host.clone());
    let result = source.provide_credential(&library).await;
    let failure = host.failure.lock().take();
    match (result, failure) {
        (Ok(Some(credential)), _) => Ok(Some(credential)),
        (_, Some(failure)) => Err(failure),
        (Ok(None), None) => Ok(None),
        // The error's sources and context may quote a response; its message does not.
        (Err(error), None) => Err(ProviderError::auth(error.to_string())),
    }
}

#[derive(Clone)]
struct Host {
    context: ProviderContext,
    http: HttpClient,
    /// The error of the last request, if it failed. The library would drop it or quote the body.
    failure: Arc<Mutex<Option<ProviderError>>>,
}

impl fmt::Debug for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Host")
    }
}

impl Env for Host {
    fn var(&self, name: &str) -> Option<String> {
        self.context.variable(name).map(str::to_owned)
    }

    fn vars(&self) -> HashMap<String, String> {
        self.context.variables().clone().into_iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    fn home_dir(&self) -> Option<PathBuf> {
        self.context.variable("HOME").map(PathBuf::from)
    }
}

impl FileRead for Host {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let content = self.context.read_file(path).await;
        let content = content.map_err(|error| std::io::Error::new(std::io::ErrorKind::NotFound, error))?;
        Ok(content.expose().to_vec())
    }
}

impl HttpSend for Host {
    async fn http_send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Error> {
        let result =
            self.http.send("GetCredentials", Request::from(request.map(Vec::from)).idempotent(true)).await;
        *self.failure.lock() = match &result {
            Ok(response) => (!response.is_success()).then(|| oauth::rejection(response)),
            Err(error) => Some(error.clone()),
        };
        let response = result.map_err(|error| Error::unexpected(error.to_string()))?;
        let body = if response.status == 200 { response.body.expose() } else { &[] };
        Ok(http::Response::builder().status(response.status).body(Bytes::copy_from_slice(body))?)
    }
}

#[derive(Debug)]
struct Crypto;

impl CryptoProvider for Crypto {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20], Error> {
        array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input).as_ref())
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32], Error> {
        array(digest::digest(&digest::SHA256, input).as_ref())
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20], Error> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input).as_ref())
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32], Error> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input).as_ref())
    }

    fn rsa_pkcs1v15_sha256_sign(&self, pem: &[u8], message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = RsaKey::from_pem(pem).and_then(|key| key.sign(message));
        signature.map_err(|error| Error::credential_invalid(error.to_string()))
    }
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Error> {
    bytes.try_into().map_err(|_| Error::unexpected("the digest has the wrong length"))
}
