//! Time-based one-time passwords (RFC 6238).

use async_trait::async_trait;
use aws_lc_rs::hmac;
use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness, config,
};
use crate::references::SecretKeySelector;

/// The most digits of a one-time password. Ten to this power is the largest that fits an `i64`.
const LENGTH_LIMIT: u8 = 18;

pub(super) fn kind() -> GeneratorKind {
    let details = "the vectors of RFC 6238 and of ESO.";
    GeneratorKind::of::<Spec>("MFA", Tested { witness: Witness::Local, details })
}

/// Computes a one-time password under `token`, and the seconds for which it stays valid under `timeLeft`.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// The seed, in base32.
    secret: SecretKeySelector,
    /// The number of digits. Defaults to 6.
    length: Option<i64>,
    /// The lifetime of a token in seconds. Defaults to 30.
    time_period: Option<i64>,
    /// The hash: `SHA1`, `SHA256`, `SHA384` or `SHA512`, in any case. Defaults to `SHA1`.
    algorithm: Option<String>,
    /// The time to compute the token for. Defaults to now.
    #[schemars(extend("format" = "date-time"))]
    when: Option<String>,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let period = self.time_period.filter(|period| 0 < *period).unwrap_or(30);
        let length = u8::try_from(self.length.filter(|length| 0 < *length).unwrap_or(6));
        let length = (length.ok().filter(|length| *length <= LENGTH_LIMIT))
            .ok_or_else(|| config(format!("length may be at most {LENGTH_LIMIT}")))?;
        let now = match &self.when {
            Some(when) => when.parse().map_err(|_| config("when is not an RFC 3339 time"))?,
            None => context.clock().now(),
        };
        let algorithm = algorithm(self.algorithm.as_deref().unwrap_or_default())?;
        let key = hmac::Key::new(algorithm, seed(&self.secret, context).await?.expose());
        let token = hotp(&key, now.as_second().div_euclid(period), length);
        let left = period - now.as_second().rem_euclid(period);
        Ok(SecretMap::from([
            ("token".to_owned(), token.into()),
            ("timeLeft".to_owned(), left.to_string().into()),
        ])
        .into())
    }
}

fn algorithm(name: &str) -> Result<hmac::Algorithm> {
    match name.to_ascii_uppercase().replace('-', "").as_str() {
        "" | "SHA1" => Ok(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
        "SHA256" => Ok(hmac::HMAC_SHA256),
        "SHA384" => Ok(hmac::HMAC_SHA384),
        "SHA512" => Ok(hmac::HMAC_SHA512),
        _ => Err(config("algorithm must be SHA1, SHA256, SHA384 or SHA512")),
    }
}

async fn seed(selector: &SecretKeySelector, context: &ProviderContext) -> Result<SecretBytes> {
    let data = context.secret_data(None, &selector.name).await;
    let data = data.map_err(|error| error.context("failed to find secret for token key"))?;
    let key = &selector.key;
    let text =
        data.get(key).ok_or_else(|| config(format!("secret key {key} does not exist in secret data map")))?;
    let mut base32 = data_encoding::BASE32_NOPAD_NOCASE.specification();
    base32.check_trailing_bits = false;
    base32.ignore.push_str(" \r\n=");
    let seed = base32.encoding().ok().and_then(|base32| base32.decode(text.expose()).ok());
    seed.map(SecretBytes::new).ok_or_else(|| {
        config("failed to generate code for token key: failed to generate OTP code: the seed is not base32")
    })
}

/// Computes a one-time password as in RFC 4226, section 5.3.
fn hotp(key: &hmac::Key, counter: i64, length: u8) -> String {
    let tag = hmac::sign(key, &counter.to_be_bytes());
    let tag = tag.as_ref();
    let offset = usize::from(tag[tag.len() - 1] & 0x0f);
    let code =
        tag[offset..offset + 4].iter().fold(0, |code, byte| code << 8 | i64::from(*byte)) & 0x7fff_ffff;
    format!("{:01$}", code % 10_i64.pow(length.into()), usize::from(length))
}
