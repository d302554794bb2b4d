//! Splits a stored value into its parts, such as the prefix, the nonce and the ciphertext.

use coffer_crypto::kms::{EncryptedObject, SourceType, split_v1};
use coffer_crypto::{Provider, StoredUnder};

use super::{Envelope, Part};

const NONCE: usize = 12;
const TAG: usize = 16;
/// The length of the input from which KMS v2 derives a value's data key, together with the seed.
const INFO: usize = 32;
/// The size of the length field that precedes the encrypted data key in KMS v1.
const LENGTH: usize = 2;

/// Returns the names and lengths of a stored value's parts, such as prefix, nonce and ciphertext, by the provider in
/// `under`. If it is truncated, the last parts are shorter or empty.
///
/// For KMS v2, the part `key` stands for all fields of the envelope except the data, wherever they are.
pub(super) fn parts(value: &[u8], under: Option<&StoredUnder>) -> Vec<Part> {
    let part = |name: &'static str, length| Part { name: name.into(), length };
    let Some(under) = under else { return vec![part("unknown", value.len())] };
    let body = body(value, under);

    let mut rest = value.len();
    let mut parts = Vec::new();
    // `take` appends a part of at most `wanted` bytes, and returns the number of bytes that are left.
    let mut take = |name, wanted: usize| {
        let length = wanted.min(rest);
        rest -= length;
        if wanted > 0 {
            parts.push(part(name, length));
        }
        rest
    };
    let mut left = take("prefix", value.len() - body.len());

    // The parts before the content, the name of the content, and the parts after it.
    let (before, name, after): (Vec<(_, usize)>, _, &[(_, usize)]) = match under.provider {
        Provider::Identity => (vec![], "plaintext", &[]),
        Provider::AesCbc => (vec![("initialization vector", 16)], "ciphertext", &[]),
        Provider::AesGcm => (vec![("nonce", NONCE)], "ciphertext", &[("tag", TAG)]),
        Provider::Secretbox => (vec![("nonce", 24), ("tag", TAG)], "ciphertext", &[]),
        Provider::KmsV1 => match split_v1(body) {
            Some((encrypted, _)) => {
                let before = vec![("length", LENGTH), ("key", encrypted.len()), ("nonce", NONCE)];
                (before, "ciphertext", &[("tag", TAG)])
            }
            None => (vec![], "damaged envelope", &[]),
        },
        Provider::KmsV2 => match EncryptedObject::decode(body) {
            Ok(object) => {
                let info = if object.source.source_type == SourceType::Seed { INFO } else { 0 };
                let before = vec![("key", body.len() - object.data.len()), ("info", info), ("nonce", NONCE)];
                (before, "ciphertext", &[("tag", TAG)])
            }
            Err(_) => (vec![], "damaged envelope", &[]),
        },
    };

    for (name, length) in before {
        left = take(name, length);
    }
    let trailer_length: usize = after.iter().map(|(_, length)| length).sum();
    take(name, left.saturating_sub(trailer_length));
    for (name, length) in after {
        take(name, *length);
    }
    parts
}

/// Describes the envelope of a value under a KMS. Returns `None` for other providers, and if it is damaged.
pub(crate) fn envelope(value: &[u8], under: Option<&StoredUnder>) -> Option<Envelope> {
    let under = under?;
    let body = body(value, under);
    match under.provider {
        Provider::KmsV1 => {
            let (encrypted, _) = split_v1(body)?;
            Some(Envelope {
                key_id: String::new(),
                source: "data key".into(),
                source_length: encrypted.len(),
                annotations: Vec::new(),
            })
        }
        Provider::KmsV2 => {
            let source = EncryptedObject::decode(body).ok()?.source;
            let annotations = source.annotations.into_iter().map(|(name, value)| (name, value.len()));
            Some(Envelope {
                key_id: source.key_id,
                source: match source.source_type {
                    SourceType::AesGcmKey => "data key".into(),
                    SourceType::Seed => "seed".into(),
                },
                source_length: source.encrypted.len(),
                annotations: annotations.collect(),
            })
        }
        Provider::Identity | Provider::AesCbc | Provider::AesGcm | Provider::Secretbox => None,
    }
}

/// Returns the bytes after the prefix that names the provider and the key.
fn body<'v>(value: &'v [u8], under: &StoredUnder) -> &'v [u8] {
    let prefix = match under.provider {
        Provider::Identity => 0,
        provider => provider.prefix().len() + under.key_name.len() + 1,
    };
    value.get(prefix..).unwrap_or_default()
}
