//! Finds plaintext in bytes that have no structure any more, such as the free pages of a database.
//!
//! A database reuses its free pages one by one, so any part of a value can be gone. Three parts are recognised:
//!
//! | Part | Of |
//! |---|---|
//! | an etcd key, followed by an unencrypted object | every resource that should be encrypted |
//! | the type at the beginning of the value | a Secret in protobuf |
//! | the field `type` at the end of the value, if it is one of [`SECRET_TYPES`] | a Secret in protobuf or JSON |
//!
//! That is enough for etcd: bbolt allocates from the start of a run of free pages, so whatever is left of a value
//! includes its end. SQLite and redb can keep the middle of a long value alone. [`super::samples`] finds that in
//! kine's database, and the embedded store records that it has freed such a value.
//!
//! The search reads each byte a fixed number of times, and keeps only [`OVERLAP`] bytes between calls.

use std::collections::BTreeSet;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_store::stored_resource::{StoredResource, stored_resource};
use memchr::memmem::{self, Finder};

use super::verdict::Auditor;
use crate::objects::ENCRYPTION_PROBE;

/// How every Secret in protobuf begins: the envelope's magic number, `apiVersion` and `kind`.
const SECRET_START: &[u8] = b"k8s\0\x0a\x0c\x0a\x02v1\x12\x06Secret";
/// How every object in protobuf ends: the envelope's empty `contentEncoding` and `contentType`.
const ENVELOPE_END: &[u8] = b"\x1a\x00\x22\x00";
/// The tags of a Secret's fields `type` and `immutable` in protobuf.
const TYPE_TAG: u8 = 0x1a;
const IMMUTABLE_TAG: u8 = 0x28;
/// What precedes and follows the type of a Secret in JSON, where it is the last field.
const JSON_TYPE: &[u8] = b"},\"type\":\"";
const JSON_END: &[u8] = b"\"}\n";
/// How an unencrypted object begins in protobuf, JSON, YAML and CBOR.
const OBJECT_STARTS: [&[u8]; 5] =
    [b"k8s\0", b"{\"kind\":\"", b"{\"apiVersion\":\"", b"apiVersion: ", b"\xd9\xd9\xf7"];

/// The types of Kubernetes and Helm. Other kinds can end with any other text, such as a CSINode with a topology key.
const SECRET_TYPES: [&str; 9] = [
    "Opaque",
    "bootstrap.kubernetes.io/token",
    "helm.sh/release.v1",
    "kubernetes.io/basic-auth",
    "kubernetes.io/dockercfg",
    "kubernetes.io/dockerconfigjson",
    "kubernetes.io/service-account-token",
    "kubernetes.io/ssh-auth",
    "kubernetes.io/tls",
];
/// More than the length of each of those types.
const MAX_TYPE: usize = 40;
/// The most bytes between a key and its value, where etcd and kine store up to five numbers.
const MAX_GAP: usize = 40;
/// How far the name of a Secret can be from the start of its value.
const NAME_WITHIN: usize = 64;
/// More than the length of any recognised part, including a key with the longest group, namespace and name.
const OVERLAP: usize = 1024;

/// A search through the consecutive parts of a file.
pub(crate) struct Search<'a> {
    auditor: &'a Auditor,
    root: Finder<'a>,
    secret_start: Finder<'static>,
    envelope_end: Finder<'static>,
    json_type: Finder<'static>,
    /// The end of the bytes so far, in which a recognised part may have begun.
    unfinished: Vec<u8>,
    /// The resources whose plaintext has been found.
    found: BTreeSet<String>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(auditor: &'a Auditor) -> Self {
        Self {
            auditor,
            root: Finder::new(auditor.root()),
            secret_start: Finder::new(SECRET_START),
            envelope_end: Finder::new(ENVELOPE_END),
            json_type: Finder::new(JSON_TYPE),
            unfinished: Vec::new(),
            found: BTreeSet::new(),
        }
    }

    /// Searches the next bytes of the file.
    pub(crate) fn read(&mut self, bytes: &[u8]) {
        let mut seam = std::mem::take(&mut self.unfinished);
        seam.extend_from_slice(&bytes[..bytes.len().min(OVERLAP)]);
        self.search(&seam);
        if OVERLAP < bytes.len() {
            self.search(bytes);
            seam.clear();
            seam.extend_from_slice(&bytes[bytes.len() - OVERLAP..]);
        }
        seam.drain(..seam.len().saturating_sub(OVERLAP));
        self.unfinished = seam;
    }

    /// Records that there is plaintext of a Secret, on other evidence.
    pub(crate) fn add_secret(&mut self) {
        self.found.insert(StoredResource::SECRETS.to_string());
    }

    pub(crate) fn has_secret(&self) -> bool {
        self.found.contains(StoredResource::SECRETS.resource)
    }

    /// Returns the resources whose plaintext has been found.
    pub(super) fn finish(self) -> BTreeSet<String> {
        self.found
    }

    fn search(&mut self, bytes: &[u8]) {
        if !self.has_secret() && self.has_part_of_secret(bytes) {
            self.add_secret();
        }

        let mut starts = self.root.find_iter(bytes).peekable();
        while let Some(start) = starts.next() {
            let end = starts.peek().copied().unwrap_or(bytes.len()).min(start + OVERLAP);
            let Some(key) = key_of_plaintext(&bytes[start..end]) else { continue };
            if let Some((resource, name)) = stored_resource(self.auditor.root(), key)
                && self.auditor.is_confidential(resource, name)
            {
                self.found.insert(resource.to_string());
            }
        }
    }

    fn has_part_of_secret(&self, bytes: &[u8]) -> bool {
        // A start whose name is cut off is seen again with the next bytes.
        let is_not_probe = |start: usize| {
            let named = bytes.get(start..start + NAME_WITHIN);
            named.is_some_and(|named| memmem::find(named, ENCRYPTION_PROBE.as_bytes()).is_none())
        };
        self.secret_start.find_iter(bytes).any(is_not_probe)
            || self.envelope_end.find_iter(bytes).any(|end| ends_with_protobuf_type(&bytes[..end]))
            || self.json_type.find_iter(bytes).any(|at| starts_with_json_type(&bytes[at + JSON_TYPE.len()..]))
    }
}

/// Returns the etcd key with which `record` begins, if an unencrypted object follows it.
fn key_of_plaintext(record: &[u8]) -> Option<&str> {
    // The embedded store has nothing between a key and its value, so the value's start ends the key.
    let mut key_end = None;
    for (at, byte) in record.iter().enumerate() {
        // Few bytes can start a value, and this loop runs for every key in the free pages.
        if matches!(byte, b'k' | b'{' | b'a' | 0xd9) {
            let rest = &record[at..];
            if rest.starts_with(ENCRYPTED_PREFIX) {
                return None;
            }
            if OBJECT_STARTS.iter().any(|start| start[0] == *byte && rest.starts_with(start)) {
                return str::from_utf8(&record[..key_end.unwrap_or(at)]).ok();
            }
        }
        match (key_end, byte) {
            // A key that a space or a quote ends is mentioned in a text.
            (None, b' ' | b'"' | b'\n') => return None,
            (None, b'!'..=b'~') => {}
            (None, _) => key_end = Some(at),
            (Some(end), _) if end + MAX_GAP < at => return None,
            (Some(_), _) => {}
        }
    }
    None
}

/// Whether `message` ends like a Secret in protobuf: with its type, and perhaps `immutable`.
fn ends_with_protobuf_type(message: &[u8]) -> bool {
    let message = match message {
        [rest @ .., IMMUTABLE_TAG, 0 | 1] => rest,
        _ => message,
    };
    let last = &message[message.len().saturating_sub(MAX_TYPE + 2)..];
    memchr::memrchr(TYPE_TAG, last).is_some_and(|tag| match &last[tag + 1..] {
        [length, name @ ..] => usize::from(*length) == name.len() && is_secret_type(name),
        [] => false,
    })
}

/// Whether `rest` begins with the type of a Secret in JSON, and the end of a stored value.
fn starts_with_json_type(rest: &[u8]) -> bool {
    let Some(length) = rest.iter().take(MAX_TYPE + 1).position(|byte| *byte == b'"') else { return false };
    let (name, end) = rest.split_at(length);
    // A manifest in another object is followed by more text, or by the tag of that object's next field.
    let ends_value =
        end.strip_prefix(JSON_END).and_then(<[u8]>::first).is_some_and(|next| !(b'\t'..=b'~').contains(next));
    ends_value && is_secret_type(name)
}

fn is_secret_type(name: &[u8]) -> bool {
    SECRET_TYPES.iter().any(|known| known.as_bytes() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches `content` amid zeros, for each way to split it in two.
    #[track_caller]
    fn check(content: &[u8], expected: bool) {
        let auditor = Auditor::new("/registry", None).expect("a prefix");
        let file = [&[0; OVERLAP + 1], content, &[0; OVERLAP + 1]].concat();
        for split in OVERLAP..=OVERLAP + 1 + content.len() {
            let mut search = Search::new(&auditor);
            search.read(&file[..split]);
            search.read(&file[split..]);
            assert_eq!(search.has_secret(), expected, "{} at {split}", content.escape_ascii());
        }
    }

    #[test]
    fn each_part_of_a_secret_is_found_wherever_a_read_ends() {
        for content in [
            SECRET_START,
            b"/registry/secrets/a/b\x10\x02\x18\x02\x20\x01\x2a\x7f{\"kind\":\"Secret\"",
            b"/registry/secrets/a/bapiVersion: v1\n",
            b"value\x1a\x06Opaque\x1a\x00\x22\x00",
            b"value\x1a\x12helm.sh/release.v1\x28\x01\x1a\x00\x22\x00",
            b"value\x1a\x23kubernetes.io/service-account-token\x1a\x00\x22\x00",
            b"dmFsdWU=\"},\"type\":\"kubernetes.io/tls\"}\n",
        ] {
            check(content, true);
        }
    }

    #[test]
    fn ciphertext_other_kinds_and_mentions_are_no_secret() {
        for content in [
            &b"/registry/secrets/a/b\x10\x02\x2a\x7fk8s:enc:aesgcm:v1:k:k8s\0"[..],
            b"/registry/secrets/a/deleted\0\0/registry/pods/a/bk8s\0",
            b"/registry/configmaps/secrets/bk8s\0",
            b"[\"/registry/secrets/a/b\"],\"of\":{\"kind\":\"Pod\"",
            b"\x12\x04Role\x1a\x05admin\x1a\x00\x22\x00",
            b"\x12\x00\x1a\x08pods/log\x1a\x00\x22\x00",
            b"\x12\x04node\x1a\x1dtopology.ebs.csi.aws.com/zone\x1a\x00\x22\x00",
            b"manifest\"},\"type\":\"Opaque\"}\n\x1a\x00\x22\x00",
            b"/registry/secrets/kube-system/coffer-encryption-probe-x\
              k8s\0\x0a\x0c\x0a\x02v1\x12\x06Secret\x12\x7f\x0a\x7f\x0a\x19coffer-encryption-probe-x",
        ] {
            check(content, false);
        }
    }
}
