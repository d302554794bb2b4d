//! RSA keys for clients, and verification of the tokens that they sign.

use std::sync::LazyLock;

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::Value;

/// An RSA key pair.
pub struct SigningKey {
    /// The private key, as PKCS#8 PEM.
    pub private_pem: String,
    /// The public key, for [`verify_rs256`].
    pub public_der: Vec<u8>,
}

impl SigningKey {
    /// Generates a 2048-bit key.
    ///
    /// # Panics
    /// If key generation fails.
    pub fn generate() -> Self {
        Self::of(&rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("an RSA key"))
    }

    fn of(key: &rcgen::KeyPair) -> Self {
        Self { private_pem: key.serialize_pem(), public_der: key.public_key_raw().to_vec() }
    }

    /// A published test key. Generation is slow, and recorded signatures must stay valid.
    pub fn shared() -> &'static Self {
        static KEY: LazyLock<SigningKey> = LazyLock::new(|| {
            SigningKey::of(&rcgen::KeyPair::from_pem(include_str!("test-key.pem")).expect("an RSA key"))
        });
        &KEY
    }
}

/// Returns the claims of a JWT if it has a valid RS256 signature. The caller checks the claims.
pub fn verify_rs256(jwt: &str, public_key_der: &[u8]) -> Option<Value> {
    let (signed, signature) = jwt.rsplit_once('.')?;
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public_key_der);
    key.verify(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    let (header, claims) = signed.split_once('.')?;
    let decode = |part| serde_json::from_slice::<Value>(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok();
    if decode(header)?["alg"] == "RS256" { decode(claims) } else { None }
}
