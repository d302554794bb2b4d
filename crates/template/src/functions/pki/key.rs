//! Private keys, normalised to the bytes that Go writes.

use aws_lc_rs::agreement::{self, ECDH_P256, ECDH_P384, ECDH_P521};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{self, KeySize, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use coffer_types::SecretBytes;
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::der::{Decode, Encode};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfoRef};

use super::pem::{self, Blocks};
use crate::context::Context;
use crate::error::Fallible;
use crate::functions::{Outcome, random};
use crate::value::Value;

pub(super) const ED25519: AlgorithmIdentifierRef<'static> =
    AlgorithmIdentifierRef { oid: ObjectIdentifier::new_unwrap("1.3.101.112"), parameters: None };
pub(super) const UNREADABLE: &str = "could not parse private key: unable to parse private key type";
const NOT_GENERATED: &str = "failed to generate private key";

/// The cost of loading and using a private key in steps, the unit of a render's limit on computation.
pub(super) const KEY_STEPS: usize = 20_000;

/// A private key, as a PKCS#8 document without attributes.
pub(super) struct Key(pub(super) SecretBytes);

impl Key {
    pub(super) fn from_pem(context: &Context<'_>, text: &[u8]) -> Fallible<Self> {
        context.spend(KEY_STEPS)?;
        Ok(Self::from_der(Blocks(text).first()?.expose()).ok_or(UNREADABLE)?)
    }

    /// Reads a private key in PKCS#1, PKCS#8 or SEC 1 format.
    pub(super) fn from_der(der: &[u8]) -> Option<Self> {
        if pkcs1::RsaPrivateKeyRef::from_der(der).is_ok() {
            return Self::wrap(pkcs1::ALGORITHM_ID, der);
        }
        let mut curves = [&ECDH_P256, &ECDH_P384, &ECDH_P521].into_iter();
        if let Some(key) =
            curves.find_map(|curve| agreement::PrivateKey::from_private_key_der(curve, der).ok())
        {
            return Self::export(&key);
        }
        let info = PrivateKeyInfoRef::from_der(der).ok()?;
        Self::wrap(info.algorithm, info.private_key.as_bytes())
    }

    pub(super) fn ed25519(seed: &[u8; 32]) -> Option<Self> {
        Self::wrap(ED25519, &OctetStringRef::new(seed).ok()?.to_der().ok()?)
    }

    pub(super) fn export(key: &dyn AsDer<Pkcs8V1Der<'static>>) -> Option<Self> {
        Some(Self(key.as_der().ok()?.as_ref().to_vec().into()))
    }

    fn wrap(algorithm: AlgorithmIdentifierRef<'_>, inner: &[u8]) -> Option<Self> {
        Some(Self(PrivateKeyInfoRef::new(algorithm, OctetStringRef::new(inner).ok()?).to_der().ok()?.into()))
    }

    /// Generates an RSA key. The step limit allows one render four keys of 4096 bits, or about twenty of 2048.
    pub(super) fn generate_rsa(context: &Context<'_>, size: KeySize) -> Fallible<Self> {
        context.spend(if size == KeySize::Rsa2048 { 200_000 } else { 1_200_000 })?;
        Ok(rsa::KeyPair::generate(size).ok().and_then(|key| Self::export(&key)).ok_or(NOT_GENERATED)?)
    }

    pub(super) fn pkcs8_pem(&self) -> Vec<u8> {
        pem::encode("PRIVATE KEY", self.0.expose())
    }

    /// Encodes an RSA key as PKCS#1, an EC key as SEC 1, and any other key as PKCS#8.
    pub(super) fn traditional_pem(&self) -> Option<Vec<u8>> {
        let info = PrivateKeyInfoRef::from_der(self.0.expose()).ok()?;
        let inner = info.private_key.as_bytes();
        Some(if info.algorithm.oid == pkcs1::ALGORITHM_OID {
            pem::encode("RSA PRIVATE KEY", inner)
        } else if info.algorithm.oid == sec1::ALGORITHM_OID {
            let mut key = sec1::EcPrivateKey::from_der(inner).ok()?;
            key.parameters = Some(info.algorithm.parameters_oid().ok()?.into());
            pem::encode("EC PRIVATE KEY", &key.to_der().ok()?)
        } else {
            self.pkcs8_pem()
        })
    }
}

pub(super) fn generate<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    context.spend(KEY_STEPS)?;
    let key = match arguments[0].bytes() {
        b"" | b"rsa" => Some(Key::generate_rsa(context, KeySize::Rsa4096)?),
        b"ecdsa" => agreement::PrivateKey::generate(&ECDH_P256).ok().and_then(|key| Key::export(&key)),
        b"ed25519" => Key::ed25519(&random::bytes(context)?),
        b"dsa" => return Err("DSA keys are not supported; use rsa, ecdsa or ed25519".into()),
        other => return context.string([b"Unknown type ", other].concat()),
    };
    context.string(key.and_then(|key| key.traditional_pem()).ok_or(NOT_GENERATED)?)
}

pub(super) fn rsa_decrypt<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let algorithm = match (arguments[0].bytes(), arguments[1].bytes()) {
        (b"None", _) => return Ok(arguments[2]),
        (b"RSA-OAEP", b"SHA1") => &rsa::OAEP_SHA1_MGF1SHA1,
        (b"RSA-OAEP", b"SHA512") => &rsa::OAEP_SHA512_MGF1SHA512,
        (b"RSA-OAEP", _) => &rsa::OAEP_SHA256_MGF1SHA256,
        _ => return Err("decryption scheme is not supported; use RSA-OAEP or None".into()),
    };

    let key = PrivateDecryptingKey::from_pkcs8(Key::from_pem(context, arguments[3].bytes())?.0.expose());
    let key = key
        .ok()
        .and_then(|key| OaepPrivateDecryptingKey::new(key).ok())
        .ok_or("could not parse RSA private key")?;

    let mut plaintext = vec![0; key.min_output_size()];
    let length =
        key.decrypt(algorithm, arguments[2].bytes(), &mut plaintext, None).map(|plaintext| plaintext.len());
    plaintext.truncate(length.map_err(|_| "error decrypting data with RSA: crypto/rsa: decryption error")?);
    context.string(plaintext)
}
