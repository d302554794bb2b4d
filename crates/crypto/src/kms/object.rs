//! The stored object of KMS v2: its validation, its encoding and its cache key.

use aws_lc_rs::digest::{Context, SHA256};
use coffer_types::names::{is_dns1123_label, is_dns1123_subdomain};
use coffer_types::validation::field::go_quote;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use super::invalid::{InvalidObject, LARGEST_SOURCE, validate_key_id};
use super::scan::Fields;
use super::{Annotations, wire};

/// The maximum total size of the annotations' names and values in bytes.
const LARGEST_ANNOTATIONS: usize = 32 * 1024;

/// The kind of key material that the plugin encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceType {
    /// The data key itself: written by Kubernetes before 1.29.
    AesGcmKey,
    /// The seed that each value's data key is derived from.
    Seed,
}

impl SourceType {
    /// Returns the value of the protobuf enum.
    pub const fn number(self) -> i32 {
        match self {
            Self::AesGcmKey => 0,
            Self::Seed => 1,
        }
    }

    fn of(number: i32) -> Option<Self> {
        [Self::AesGcmKey, Self::Seed].into_iter().find(|known| known.number() == number)
    }
}

/// The encrypted key material of a value, with everything that the plugin needs to decrypt it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// Whether the key material is a seed or a data key.
    pub source_type: SourceType,
    /// The plugin's ciphertext.
    pub encrypted: Vec<u8>,
    /// The ID of the plugin's key that encrypted the key material.
    pub key_id: String,
    /// The metadata that the plugin returned with the ciphertext.
    pub annotations: Annotations,
}

/// A stored KMS v2 object that has passed validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedObject<'a> {
    /// The value, encrypted with its data key.
    pub data: &'a [u8],
    /// The encrypted seed or data key from which the value's key comes.
    pub source: Source,
}

impl<'a> EncryptedObject<'a> {
    /// Parses and validates a stored object. Unknown fields are skipped.
    pub fn decode(stored: &'a [u8]) -> Result<Self, InvalidObject> {
        let Fields { data, key_id, source, annotations, source_type: number } = Fields::scan(stored)?;
        let source_type = SourceType::of(number).ok_or(InvalidObject::SourceType(number))?;
        let source =
            Source { source_type, encrypted: source.to_vec(), key_id: key_id.to_owned(), annotations };
        validate(data, &source)?;
        Ok(Self { data, source })
    }
}

/// Validates an object in upstream's order, so that the same error is reported first.
pub(super) fn validate(data: &[u8], source: &Source) -> Result<(), InvalidObject> {
    if data.is_empty() {
        return Err(InvalidObject::NoData);
    }
    match source.encrypted.len() {
        0 => return Err(InvalidObject::NoSource),
        length if LARGEST_SOURCE < length => return Err(InvalidObject::Source(length)),
        _ => {}
    }
    validate_key_id(&source.key_id)?;
    validate_annotations(&source.annotations)
}

/// Checks that every name is a fully qualified domain name and that the total size is within the limit.
fn validate_annotations(annotations: &Annotations) -> Result<(), InvalidObject> {
    let mut problems = Vec::new();
    let mut total = 0_usize;
    for (name, value) in annotations {
        problems.extend(domain_problems(name));
        total = total.saturating_add(name.len()).saturating_add(value.len());
    }
    if LARGEST_ANNOTATIONS < total {
        problems.push(format!(
            "total size of annotations is {total}, which exceeds the max size of {LARGEST_ANNOTATIONS}"
        ));
    }
    match problems.as_slice() {
        [] => Ok(()),
        [single] => Err(InvalidObject::Annotations(single.clone())),
        several => Err(InvalidObject::Annotations(format!("[{}]", several.join(", ")))),
    }
}

/// What is wrong with the name of an annotation, which must be a fully qualified domain name.
fn domain_problems(name: &str) -> Vec<String> {
    if name.is_empty() {
        return vec!["annotations: Required value".to_owned()];
    }
    let invalid = |value: &str, details: &[String]| {
        vec![format!("annotations: Invalid value: {}: {}", go_quote(value), details.join(","))]
    };

    let name = name.strip_suffix('.').unwrap_or(name);
    let details = is_dns1123_subdomain(name);
    if !details.is_empty() {
        return invalid(name, &details);
    }
    if !name.contains('.') {
        return invalid(
            name,
            &["should be a domain with at least two segments separated by dots".to_owned()],
        );
    }

    let labels = name.split('.').map(|label| (label, is_dns1123_label(label)));
    let mut invalid_labels = labels.filter(|(_, details)| !details.is_empty());
    invalid_labels.next().map(|(label, details)| invalid(label, &details)).unwrap_or_default()
}

impl Source {
    /// Encodes this key material as the protobuf fields that follow the ciphertext in a stored KMS v2 object. They are
    /// the same for all values under it.
    pub(super) fn tail(&self) -> Vec<u8> {
        wire::EncryptedObject {
            encrypted_data: Vec::new(),
            key_id: self.key_id.clone(),
            encrypted_dek_source: self.encrypted.clone(),
            annotations: self.annotations.clone(),
            encrypted_dek_source_type: self.source_type.number(),
        }
        .encode_to_vec()
    }

    /// Returns a hash of all fields, under which the decrypted form of this key material is cached.
    pub(super) fn cache_key(&self) -> [u8; 32] {
        let mut hash = Context::new(&SHA256);
        hash.update(&self.source_type.number().to_be_bytes());
        hash_with_length(&mut hash, &self.encrypted);
        hash_with_length(&mut hash, self.key_id.as_bytes());
        if !self.annotations.is_empty() {
            hash.update(&(self.annotations.len() as u32).to_be_bytes());
            for (name, value) in &self.annotations {
                hash_with_length(&mut hash, name.as_bytes());
                hash_with_length(&mut hash, value);
            }
        }
        let mut key = [0; 32];
        key.copy_from_slice(hash.finish().as_ref());
        key
    }
}

/// Hashes a field after its two-byte length. Validation has ensured that the length fits.
fn hash_with_length(hash: &mut Context, field: &[u8]) {
    hash.update(&(field.len() as u16).to_be_bytes());
    hash.update(field);
}

const DATA_FIELD: u32 = 1;

/// Returns how many bytes [`write_head`] writes for a value of `length` bytes.
pub(super) fn head_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64)
}

/// Writes the protobuf tag and length that precede a value of `length` bytes in a stored object.
pub(super) fn write_head(length: usize, out: &mut Vec<u8>) {
    encode_key(DATA_FIELD, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}
