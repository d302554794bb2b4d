//! JSON Web Keys, the form in which Key Vault imports and returns keys.

use aws_lc_rs::encoding::AsBigEndian as _;
use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pkcs8::der::Decode as _;
use serde_json::{Value as Json, json};

use crate::contract::{Result, config};
use crate::stores::cloud::string;

/// The members of a JSON Web Key in the order in which ESO's older Azure client writes them. Its newer client sorts
/// them.
const MEMBERS: [&str; 16] =
    ["kid", "kty", "key_ops", "n", "e", "d", "dp", "dq", "qi", "p", "q", "k", "key_hsm", "crv", "x", "y"];

/// The text that ESO writes into a Secret for `key`.
pub(super) fn encode(key: &Json, sorted: bool) -> Result<String> {
    string(key, "kty")?;
    let mut names = MEMBERS;
    if sorted {
        names.sort_unstable();
    }
    let members: Vec<_> = names
        .iter()
        .filter(|name| !key[name].is_null())
        .map(|name| format!("\"{name}\":{}", key[name]))
        .collect();
    Ok(format!("{{{}}}", members.join(",")))
}

/// Whether `value` is pushed as a symmetric key, which anything but PEM is.
pub(super) fn is_symmetric(value: &[u8]) -> bool {
    const BEGIN: &[u8] = b"-----BEGIN ";
    !value.windows(BEGIN.len()).any(|window| window == BEGIN)
}

/// Converts a symmetric key, or an RSA or EC private key in PEM.
pub(super) fn from_private_key(value: &[u8]) -> Result<Json> {
    if is_symmetric(value) {
        return Ok(with_numbers(json!({"kty": "oct"}), &[("k", value)]));
    }
    let blocks = pem::parse_many(value).unwrap_or_default();
    let der = blocks.iter().find(|block| block.tag().ends_with("PRIVATE KEY")).map(pem::Pem::contents);
    der.and_then(|der| rsa(der).or_else(|| elliptic(der)))
        .ok_or_else(|| config("the PEM data has no unencrypted RSA, P-256, P-384 or P-521 private key"))
}

/// Whether two keys have the same public part. Symmetric keys have none.
pub(super) fn same_public_key(one: &Json, other: &Json) -> bool {
    one["kty"] != "oct" && ["kty", "n", "e", "crv", "x", "y"].iter().all(|name| one[name] == other[name])
}

fn rsa(der: &[u8]) -> Option<Json> {
    let der = pkcs8::PrivateKeyInfoRef::from_der(der).map_or(der, |info| info.private_key.as_bytes());
    let key = pkcs1::RsaPrivateKeyRef::from_der(der).ok()?;
    let numbers = [
        ("n", key.modulus),
        ("e", key.public_exponent),
        ("d", key.private_exponent),
        ("p", key.prime1),
        ("q", key.prime2),
        ("dp", key.exponent1),
        ("dq", key.exponent2),
        ("qi", key.coefficient),
    ];
    Some(with_numbers(json!({"kty": "RSA"}), &numbers.map(|(name, number)| (name, number.as_bytes()))))
}

fn elliptic(der: &[u8]) -> Option<Json> {
    let curves = [
        ("P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        ("P-521", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
    ];
    curves.into_iter().find_map(|(curve, algorithm)| {
        let key = EcdsaKeyPair::from_private_key_der(algorithm, der).ok()?;
        let point = key.public_key().as_ref().get(1..)?;
        let (x, y) = point.split_at(point.len() / 2);
        let d = key.private_key().as_be_bytes().ok()?;
        Some(with_numbers(json!({"kty": "EC", "crv": curve}), &[("x", x), ("y", y), ("d", d.as_ref())]))
    })
}

fn with_numbers(mut key: Json, numbers: &[(&str, &[u8])]) -> Json {
    for (name, bytes) in numbers {
        key[name] = json!(URL_SAFE_NO_PAD.encode(bytes));
    }
    key
}
