//! Key check values: short strings that show whether two keys are equal without revealing them.
//!
//! They are safe to publish in status, events, metrics and logs. A plain hash of a
//! key is not, and is not offered.

use aws_lc_rs::hmac;
use data_encoding::HEXLOWER;

use crate::context::{self, LengthOrder};

/// How many bytes of the HMAC form a check value, the public digest by which two keys are compared. Two different keys
/// collide with probability 2⁻⁶⁴.
const CHECK_VALUE_LEN: usize = 8;

/// The public name of a derived encryption key, which is an input of both its derivation and its check value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyIdentity<'a> {
    /// The replication group: the name shared by the clusters that derive the same keys.
    pub group: &'a str,
    /// The name of one series of keys within the group.
    pub dimension: &'a str,
    /// The key's number in its series, such as 3 for `key_3`.
    pub revision: u64,
}

/// Returns a short digest by which two sites compare a derived key without revealing it. Returns `None` if a part of
/// `identity` is longer than 65,535 bytes.
pub fn key_check_value(key: &[u8], identity: KeyIdentity<'_>) -> Option<String> {
    let revision = identity.revision.to_be_bytes();
    let fields: [&[u8]; 4] =
        [b"coffer-key-check/v1", identity.group.as_bytes(), identity.dimension.as_bytes(), &revision];
    check_value(key, &fields)
}

/// Returns a short digest by which two sites compare the root secret of their key derivation without revealing it.
/// Returns `None` if `group` is longer than 65,535 bytes.
pub fn root_check_value(root: &[u8], group: &str) -> Option<String> {
    check_value(root, &[b"coffer-root-check/v1", group.as_bytes()])
}

fn check_value(key: &[u8], fields: &[&[u8]]) -> Option<String> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let tag = hmac::sign(&key, &context::encode(fields, LengthOrder::BigEndian).ok()?);
    Some(HEXLOWER.encode(&tag.as_ref()[..CHECK_VALUE_LEN]))
}
