//! The authorized key of a service account.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PSS_SHA256, RsaKeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::json;

use crate::contract::{Result, config};

const AUDIENCE: &str = "https://iam.api.cloud.yandex.net/iam/v1/tokens";
const JWT_SECONDS: i64 = 3600;

pub(super) struct AuthorizedKey {
    id: String,
    account: String,
    pair: RsaKeyPair,
}

impl AuthorizedKey {
    pub(super) fn parse(json: &SecretBytes) -> Result<Self> {
        #[derive(Deserialize)]
        struct File {
            id: String,
            #[serde(alias = "serviceAccountId")]
            service_account_id: String,
            #[serde(alias = "privateKey")]
            private_key: String,
        }
        let file: File = serde_json::from_slice(json.expose()).map_err(|_| {
            config("the authorized key must be JSON with id, service_account_id and private_key")
        })?;
        let pair = pem::parse(SecretBytes::from(file.private_key)).ok().and_then(|block| {
            RsaKeyPair::from_pkcs8(block.contents()).or_else(|_| RsaKeyPair::from_der(block.contents())).ok()
        });
        let pair =
            pair.ok_or_else(|| config("the authorized key has no RSA private key of 2048 to 8192 bits"))?;
        Ok(Self { id: file.id, account: file.service_account_id, pair })
    }

    /// The PS256 token that IAM exchanges. `now` is Unix time.
    pub(super) fn jwt(&self, now: i64) -> Result<String> {
        let header = json!({"alg": "PS256", "typ": "JWT", "kid": self.id});
        let claims = json!({"iss": self.account, "aud": [AUDIENCE], "iat": now, "exp": now + JWT_SECONDS});
        let message = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut signature = vec![0; self.pair.public_modulus_len()];
        // The library accepts no other source for the salt.
        self.pair
            .sign(&RSA_PSS_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signature)
            .map_err(|_| config("cannot sign with the authorized key"))?;
        Ok(format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)))
    }
}
