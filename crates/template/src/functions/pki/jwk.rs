//! JSON Web Keys as PEM.

use aws_lc_rs::agreement::{self, ECDH_P256, ECDH_P384, ECDH_P521, ParsedPublicKey, UnparsedPublicKey};
use jose_jwk::{Ec, EcCurves, Key as Jwk, Okp, OkpCurves, Rsa};
use pkcs8::der::Encode;
use pkcs8::der::asn1::{BitStringRef, UintRef};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, SubjectPublicKeyInfoRef};
use serde_json::Value as Json;

use super::key::{ED25519, KEY_STEPS, Key};
use super::pem;
use crate::context::Context;
use crate::error::Fallible;

/// The largest JWK in bytes, with room for a certificate chain.
const MAX_JWK_BYTES: usize = 64 << 10;

pub(super) fn public_pem(json: &[u8]) -> Fallible<Vec<u8>> {
    let der = parse(json).and_then(public_der).ok_or("the value is not a public RSA, EC or Ed25519 JWK")?;
    Ok(pem::encode("PUBLIC KEY", &der))
}

pub(super) fn private_pem(context: &Context<'_>, json: &[u8]) -> Fallible<Vec<u8>> {
    context.spend(KEY_STEPS)?;
    Ok(parse(json)
        .and_then(private_key)
        .ok_or("the value is not a private RSA, EC or Ed25519 JWK")?
        .pkcs8_pem())
}

/// Parses a JWK. As upstream, its numbers may also be in padded or standard base64.
fn parse(json: &[u8]) -> Option<Jwk> {
    let mut jwk: Json =
        serde_json::from_slice(Some(json).filter(|json| json.len() <= MAX_JWK_BYTES)?).ok()?;
    for member in jwk.as_object_mut()?.values_mut() {
        if let Json::String(text) = member {
            *text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
        }
    }
    serde_json::from_value(jwk).ok()
}

/// Returns a curve's algorithm, its object identifier, and the length of one coordinate in bytes.
fn curve(name: EcCurves) -> Option<(&'static agreement::Algorithm, &'static str, usize)> {
    match name {
        EcCurves::P256 => Some((&ECDH_P256, "1.2.840.10045.3.1.7", 32)),
        EcCurves::P384 => Some((&ECDH_P384, "1.3.132.0.34", 48)),
        EcCurves::P521 => Some((&ECDH_P521, "1.3.132.0.35", 66)),
        _ => None,
    }
}

fn uint(bytes: &[u8]) -> Option<UintRef<'_>> {
    UintRef::new(bytes).ok()
}

/// Pads a big-endian number with leading zeros to `size` bytes, or fails if it is longer.
fn fixed_width(number: &[u8], size: usize) -> Option<Vec<u8>> {
    let digits = uint(number)?.as_bytes();
    Some([&vec![0; size.checked_sub(digits.len())?], digits].concat())
}

fn public_der(jwk: Jwk) -> Option<Vec<u8>> {
    let named_curve;
    let (algorithm, key) = match jwk {
        Jwk::Rsa(Rsa { n, e, prv: None }) => (
            pkcs1::ALGORITHM_ID,
            pkcs1::RsaPublicKeyRef { modulus: uint(&n)?, public_exponent: uint(&e)? }.to_der().ok()?,
        ),
        Jwk::Ec(Ec { crv, x, y, d: None }) => {
            let (algorithm, identifier, size) = curve(crv)?;
            let point = [vec![4], fixed_width(&x, size)?, fixed_width(&y, size)?].concat();
            ParsedPublicKey::try_from(UnparsedPublicKey::new(algorithm, &point)).ok()?;
            named_curve = ObjectIdentifier::new(identifier).ok()?;
            (
                AlgorithmIdentifierRef { oid: sec1::ALGORITHM_OID, parameters: Some((&named_curve).into()) },
                point,
            )
        }
        Jwk::Okp(Okp { crv: OkpCurves::Ed25519, x, d: None }) if x.len() == 32 => (ED25519, x.to_vec()),
        _ => return None,
    };
    SubjectPublicKeyInfoRef { algorithm, subject_public_key: BitStringRef::from_bytes(&key).ok()? }
        .to_der()
        .ok()
}

fn private_key(jwk: Jwk) -> Option<Key> {
    match jwk {
        Jwk::Rsa(Rsa { n, e, prv: Some(private) }) => {
            let factors = private.opt.as_ref()?;
            let key = pkcs1::RsaPrivateKeyRef {
                modulus: uint(&n)?,
                public_exponent: uint(&e)?,
                private_exponent: uint(&private.d)?,
                prime1: uint(&factors.p)?,
                prime2: uint(&factors.q)?,
                exponent1: uint(&factors.dp)?,
                exponent2: uint(&factors.dq)?,
                coefficient: uint(&factors.qi)?,
                other_prime_infos: None,
            };
            Key::from_der(&key.to_der().ok()?)
        }
        Jwk::Ec(Ec { crv, d: Some(scalar), .. }) => {
            let (algorithm, _, size) = curve(crv)?;
            Key::export(
                &agreement::PrivateKey::from_private_key(algorithm, &fixed_width(&scalar, size)?).ok()?,
            )
        }
        Jwk::Okp(Okp { crv: OkpCurves::Ed25519, d: Some(seed), .. }) => {
            Key::ed25519(seed[..].try_into().ok()?)
        }
        _ => None,
    }
}
