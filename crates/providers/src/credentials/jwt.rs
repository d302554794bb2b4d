//! Signs the RS256 tokens that applications log in with.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use crate::contract::{Result, config};

/// An RSA private key of 2048 to 8192 bits.
pub(crate) struct RsaKey(RsaKeyPair);

impl RsaKey {
    /// Reads the first private key in `pem`.
    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self> {
        let blocks = pem::parse_many(pem).unwrap_or_default();
        let key = blocks
            .iter()
            .find(|block| matches!(block.tag(), "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY"));
        Self::from_der(
            key.ok_or_else(|| config("no unencrypted private key found in the PEM data"))?.contents(),
        )
    }

    /// Reads PKCS#8 or PKCS#1.
    pub(crate) fn from_der(der: &[u8]) -> Result<Self> {
        let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
        pair.map(Self).map_err(|_| config("the private key is not an RSA key of 2048 to 8192 bits"))
    }

    /// Whether the DER `certificate` contains the public key.
    pub(super) fn is_in(&self, certificate: &[u8]) -> bool {
        let public = self.0.public_key().as_ref();
        certificate.windows(public.len()).any(|window| window == public)
    }

    /// Returns a signed token whose header has `alg`, `typ` and `extra_header`.
    pub(crate) fn sign_jwt(&self, extra_header: &[(&str, &str)], claims: &Json) -> Result<SecretBytes> {
        self.sign_with_header(extra_header.iter().copied().collect(), claims)
    }

    /// Returns a JWT that is signed with RS256. Its header is `header`, which may have any JSON values, with `alg` and
    /// `typ` added.
    pub(crate) fn sign_with_header(&self, mut header: Json, claims: &Json) -> Result<SecretBytes> {
        header["alg"] = json!("RS256");
        header["typ"] = json!("JWT");
        let message = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.sign(message.as_bytes())?);
        Ok(format!("{message}.{signature}").into())
    }

    /// The PKCS#1 v1.5 signature of `message`, with SHA-256.
    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>> {
        let mut signature = vec![0; self.0.public_modulus_len()];
        // PKCS#1 v1.5 signatures are deterministic: the random source is not read.
        self.0
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature)
            .map_err(|_| config("cannot sign with the private key"))?;
        Ok(signature)
    }
}
