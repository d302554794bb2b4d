//! SSH key pairs in OpenSSH's formats.

use async_trait::async_trait;
use aws_lc_rs::encoding::{AsBigEndian as _, AsDer as _};
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use schemars::JsonSchema;
use serde::Deserialize;
use ssh_key::encoding::{Decode as _, Decoder, Encode as _};
use ssh_key::private::KeypairData;
use ssh_key::{LineEnding, PrivateKey};
use zeroize::Zeroizing;

use crate::budget::Budget;
use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness, config,
};

/// The steps of computation that an RSA key of 8192 bits costs against the reconcile's limit. Generating one can take a
/// minute.
const LARGEST_STEPS: usize = 2_000_000;

pub(super) fn kind() -> GeneratorKind {
    let details = "OpenSSH's `ssh-keygen`, which reads each key type, signs with it and verifies.";
    GeneratorKind::of::<Spec>("SSHKey", Tested { witness: Witness::Local, details })
}

/// Generates an unencrypted OpenSSH key under `privateKey`, and its `authorized_keys` line under `publicKey`.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    /// The algorithm.
    #[schemars(extend("default" = "rsa", "enum" = ["rsa", "ecdsa", "ed25519"]))]
    key_type: String,
    /// The size in bits: 2048 (the default), 3072, 4096 or 8192 for rsa; 256 (the default), 384 or 521 for ecdsa.
    #[schemars(range(min = 256, max = 8192))]
    key_size: Option<i64>,
    /// A single-line comment for both keys.
    comment: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, _: &ProviderContext) -> Result<Generated> {
        let spec = self.clone();
        let budget = Budget::current();
        let keys = match spec.steps() {
            steps @ LARGEST_STEPS => budget.run_uninterruptible(steps, move || generate(&spec)).await?,
            steps => budget.run(move |meter| meter.spend(steps).map(|()| generate(&spec))).await??,
        };
        keys.map(Generated::from).map_err(|why| config(format!("unable to generate SSH key: {why}")))
    }
}

impl Spec {
    /// Returns the budget steps that generating the key costs, which are the same as in templates.
    fn steps(&self) -> usize {
        match (self.key_type.as_str(), self.key_size) {
            ("" | "rsa", None | Some(2048)) => 200_000,
            ("" | "rsa", Some(3072 | 4096)) => 1_200_000,
            ("" | "rsa", Some(8192)) => LARGEST_STEPS,
            _ => 5000,
        }
    }
}

fn generate(spec: &Spec) -> std::result::Result<SecretMap, String> {
    let comment = spec.comment.trim_end_matches('\n');
    if comment.contains(['\r', '\n']) {
        return Err("the comment must be a single line".to_owned());
    }
    let pair = match (spec.key_type.as_str(), spec.key_size) {
        ("" | "rsa", None | Some(2048)) => rsa_pair(KeySize::Rsa2048),
        ("" | "rsa", Some(3072)) => rsa_pair(KeySize::Rsa3072),
        ("" | "rsa", Some(4096)) => rsa_pair(KeySize::Rsa4096),
        ("" | "rsa", Some(8192)) => rsa_pair(KeySize::Rsa8192),
        ("" | "rsa", _) => return Err("an RSA key must have 2048, 3072, 4096 or 8192 bits".to_owned()),
        ("ecdsa", Some(384)) => ecdsa_pair("nistp384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        ("ecdsa", Some(521)) => ecdsa_pair("nistp521", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        ("ecdsa", _) => ecdsa_pair("nistp256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ed25519", _) => ed25519_pair(),
        (other, _) => return Err(format!("unsupported key type: {other}")),
    };
    pair.and_then(|pair| encode(pair, comment)).ok_or_else(|| "the cryptography library failed".to_owned())
}

fn encode(pair: KeypairData, comment: &str) -> Option<SecretMap> {
    let key = PrivateKey::new(pair, comment).ok()?;
    let private = key.to_openssh(LineEnding::LF).ok()?.as_bytes().to_vec();
    let public = key.public_key().to_openssh().ok()? + "\n";
    Some(SecretMap::from([
        ("privateKey".to_owned(), private.into()),
        ("publicKey".to_owned(), public.into()),
    ]))
}

fn rsa_pair(size: KeySize) -> Option<KeypairData> {
    let der = rsa::KeyPair::generate(size).ok()?.as_der().ok()?;
    let info = pkcs8::PrivateKeyInfoRef::try_from(der.as_ref()).ok()?;
    let key = pkcs1::RsaPrivateKeyRef::try_from(info.private_key.as_bytes()).ok()?;
    let numbers =
        [key.modulus, key.public_exponent, key.private_exponent, key.coefficient, key.prime1, key.prime2];
    let numbers = numbers.map(|number| mpint(number.as_bytes()));
    from_fields("ssh-rsa", &numbers.each_ref().map(|number| number.as_slice()))
}

fn ecdsa_pair(curve: &str, algorithm: &'static signature::EcdsaSigningAlgorithm) -> Option<KeypairData> {
    let pair = EcdsaKeyPair::generate(algorithm).ok()?;
    let scalar = pair.private_key().as_be_bytes().ok()?;
    from_fields(
        &format!("ecdsa-sha2-{curve}"),
        &[curve.as_bytes(), pair.public_key().as_ref(), &mpint(scalar.as_ref())],
    )
}

fn ed25519_pair() -> Option<KeypairData> {
    let pair = Ed25519KeyPair::generate().ok()?;
    let seed = pair.seed().ok()?.as_be_bytes().ok()?;
    let public = pair.public_key().as_ref();
    from_fields("ssh-ed25519", &[public, &Zeroizing::new([seed.as_ref(), public].concat())])
}

/// Builds a key pair from its fields in the order of the SSH agent protocol.
fn from_fields(algorithm: &str, fields: &[&[u8]]) -> Option<KeypairData> {
    let mut wire = Zeroizing::new(Vec::with_capacity(4096));
    algorithm.encode(&mut *wire).ok()?;
    for field in fields {
        field.encode(&mut *wire).ok()?;
    }
    KeypairData::decode(&mut Decoder::from_bytes(&wire).ok()?).ok()
}

/// A positive big-endian number in two's complement (RFC 4251, section 5).
fn mpint(number: &[u8]) -> Zeroizing<Vec<u8>> {
    let sign: &[u8] = if number.first().is_some_and(|byte| 0x80 <= *byte) { &[0] } else { &[] };
    Zeroizing::new([sign, number].concat())
}
