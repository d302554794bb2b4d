//! Objects as they lie in a store, after decryption.
//!
//! A server writes one encoding (`--storage-media-type`) and one version of each kind, and finds what other
//! servers wrote before it. As upstream's storage codec, a reader goes by the bytes and not by the flag.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{DecodeError, autoscaling, cbor, json, proto, yaml};
use crate::meta::{Meta as _, split_api_version};
use crate::schema::{self, Kind};
use crate::{SecretBytes, Value};

/// What stored bytes look like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// An envelope with a message.
    Protobuf,
    /// A JSON object.
    Json,
    /// A custom resource of a server with the gate `CBORServingAndStorage`.
    Cbor,
    /// Another encoding as text, as it was kept in etcd 2.
    Base64,
    /// Anything else: YAML has no mark.
    Yaml,
}

impl Encoding {
    /// Recognises it; the bytes need not be well formed.
    #[inline]
    pub fn of(stored: &[u8]) -> Self {
        if stored.starts_with(proto::MAGIC) {
            Self::Protobuf
        } else if stored.trim_ascii_start().starts_with(b"{") {
            Self::Json
        } else if stored.starts_with(cbor::MAGIC) {
            Self::Cbor
        } else if !stored.is_empty()
            && stored.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte))
        {
            Self::Base64
        } else {
            Self::Yaml
        }
    }

    /// As people call it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Protobuf => "protobuf",
            Self::Json => "JSON",
            Self::Cbor => "CBOR",
            Self::Base64 => "base64",
            Self::Yaml => "YAML",
        }
    }
}

/// The object in the version of `kind`.
///
/// # Errors
/// When the bytes are no object of that kind, or of a version that cannot be converted.
pub fn decode(kind: &'static Kind, stored: &[u8]) -> Result<Value, DecodeError> {
    let (tables, mut object) = match Encoding::of(stored) {
        Encoding::Protobuf => {
            let envelope = proto::open(stored)?;
            let tables = tables(kind, &envelope.api_version, &envelope.kind)?;
            (tables, proto::decode(tables.message, envelope.raw)?)
        }
        Encoding::Base64 => return decode(kind, unwrapped(stored)?.expose()),
        Encoding::Json | Encoding::Cbor | Encoding::Yaml => {
            let tree = decode_untyped(stored)?;
            let tables = tables(kind, tree.api_version(), tree.kind())?;
            (tables, json::retype(tables.message, &tree)?.object)
        }
    };
    object.set_type(&tables.api_version(), tables.kind);
    Ok(if tables.version == kind.version { object } else { autoscaling::to_v2(&object) })
}

/// The object as it is stored, of whatever kind.
///
/// # Errors
/// When the bytes are no object, or protobuf for which there are no tables.
pub fn decode_untyped(stored: &[u8]) -> Result<Value, DecodeError> {
    match Encoding::of(stored) {
        Encoding::Protobuf => proto::decode_enveloped(stored, None),
        Encoding::Json => Ok(json::decode_untyped(stored)?.object),
        Encoding::Base64 => decode_untyped(unwrapped(stored)?.expose()),
        Encoding::Cbor => with_kind(cbor::decode(stored)),
        // Upstream's YAML 1.1 indents after them as after line feeds; our parser would take that for content.
        Encoding::Yaml
            if std::str::from_utf8(stored).is_ok_and(|text| text.contains(['\u{2028}', '\u{2029}'])) =>
        {
            Err(DecodeError::new(
                "it is YAML with U+2028 or U+2029; have a kube-apiserver store it as JSON or protobuf",
            ))
        }
        Encoding::Yaml => with_kind(yaml::decode_untyped(stored).ok().map(|decoded| decoded.object)),
    }
}

/// The object as YAML; as JSON, which every server reads too, where YAML would not be read back as the same.
pub fn encode_yaml(kind: &'static Kind, object: &Value) -> Vec<u8> {
    let (mut as_yaml, mut as_json) = (Vec::new(), Vec::new());
    yaml::encode(kind.message, object, &mut as_yaml);
    json::encode_line(kind.message, object, &mut as_json);
    let same = decode(kind, &as_yaml) == decode(kind, &as_json);
    let (kept, other) = if same { (as_yaml, as_json) } else { (as_json, as_yaml) };
    drop(SecretBytes::new(other));
    kept
}

/// Whether the bytes hold the very message of `kind`, so that they can be read without being decoded.
pub fn is_message_of(kind: &'static Kind, stored: &[u8]) -> bool {
    proto::open(stored)
        .and_then(|envelope| tables(kind, &envelope.api_version, &envelope.kind))
        .is_ok_and(|tables| tables.version == kind.version)
}

/// Older versions that upstream converts field by field, and whose fields have the same numbers: group, version.
/// `older_versions_are_read_as_upstream_reads_them_or_refused` holds them to its conversions.
const SAME_MESSAGES: &[(&str, &str)] = &[
    ("admissionregistration.k8s.io", "v1beta1"),
    ("apiregistration.k8s.io", "v1beta1"),
    ("batch", "v1beta1"),
    ("coordination.k8s.io", "v1beta1"),
    ("networking.k8s.io", "v1beta1"),
    ("node.k8s.io", "v1beta1"),
    ("rbac.authorization.k8s.io", "v1beta1"),
    ("resource.k8s.io", "v1beta2"),
    ("scheduling.k8s.io", "v1beta1"),
    ("storage.k8s.io", "v1beta1"),
    ("storagemigration.k8s.io", "v1beta1"),
];

/// The one kind of those versions that has changed.
const CHANGED: &str = "Ingress";

/// The tables that read what calls itself so. What it does not say is as expected, as upstream.
fn tables(expected: &'static Kind, api_version: &str, kind: &str) -> Result<&'static Kind, DecodeError> {
    if !kind.is_empty() && kind != expected.kind {
        return Err(DecodeError::new(format!("it is of another kind than {}", expected.kind)));
    }
    let found = match split_api_version(api_version) {
        ("", "") => Some(expected),
        (group, _) if group != expected.group => None,
        (_, version) if version == expected.version => Some(expected),
        ("autoscaling", "v1") => schema::lookup("autoscaling", "v1", expected.kind),
        older => (SAME_MESSAGES.contains(&older) && expected.kind != CHANGED).then_some(expected),
    };
    found.ok_or_else(|| {
        DecodeError::new(format!(
            "it is stored in a version that is not converted to {} here; \
             rewrite it with `coffer keys migrate` through a kube-apiserver",
            expected.api_version()
        ))
    })
}

/// What is inside base64, which is not base64 again.
pub(super) fn unwrapped(stored: &[u8]) -> Result<SecretBytes, DecodeError> {
    let inner = STANDARD.decode(stored).ok().map(SecretBytes::new);
    inner.filter(|inner| Encoding::of(inner.expose()) != Encoding::Base64).ok_or_else(no_object)
}

/// Nearly any text is YAML; an object says what it is.
fn with_kind(tree: Option<Value>) -> Result<Value, DecodeError> {
    tree.filter(|tree| !tree.kind().is_empty()).ok_or_else(no_object)
}

/// Without a parser's words: they would tell of bytes that may be a damaged Secret.
fn no_object() -> DecodeError {
    DecodeError::new("it is no object in any known encoding")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"kind":"Secret","apiVersion":"v1","metadata":{"name":"a"},"data":{"k":"eA=="}}"#;

    fn secret() -> &'static Kind {
        schema::lookup("", "v1", "Secret").expect("a kind")
    }

    #[test]
    fn every_encoding_gives_the_same_object() {
        let object = json::decode(secret().message, JSON.as_bytes()).expect("JSON").object;
        let yaml = "apiVersion: v1\ndata:\n  k: eA==\nkind: Secret\nmetadata:\n  name: a\n";
        for stored in [JSON.as_bytes(), yaml.as_bytes(), &proto::encode_enveloped(secret(), &object)] {
            assert!(decode(secret(), stored).as_ref() == Ok(&object), "{:?}", Encoding::of(stored));
            let wrapped = STANDARD.encode(stored);
            assert!(decode(secret(), wrapped.as_bytes()).as_ref() == Ok(&object));
            assert_eq!(decode(secret(), STANDARD.encode(wrapped).as_bytes()).err(), Some(no_object()));
        }
    }

    #[test]
    fn what_is_no_object_is_refused_without_a_byte_of_it() {
        for stored in [&b""[..], b"hunter2", b"*hunter2", b"a: b", b"\xff\0", b"\xd9\xd9\xf7\xa1"] {
            assert_eq!(decode(secret(), stored).err(), Some(no_object()));
        }
    }

    #[test]
    fn a_secret_is_not_read_as_another_kind() {
        let config_map = schema::lookup("", "v1", "ConfigMap").expect("a kind");
        let stored = proto::encode_enveloped(secret(), &decode(secret(), JSON.as_bytes()).expect("JSON"));
        assert!(is_message_of(secret(), &stored) && !is_message_of(config_map, &stored));
        for stored in [&stored, JSON.as_bytes()] {
            assert_eq!(
                decode(config_map, stored).expect_err("refused").0,
                "it is of another kind than ConfigMap"
            );
        }
    }

    #[test]
    fn no_text_is_changed_by_being_stored_as_yaml() {
        let mut object = decode(secret(), JSON.as_bytes()).expect("JSON");
        assert_eq!(Encoding::of(&encode_yaml(secret(), &object)), Encoding::Yaml);
        for text in ["a\nb\n", "\u{2029}\n", "a\u{2028}b\n", "a\u{85}b", " \t\n"] {
            object.set_str(&["metadata", "annotations", "a"], text);
            assert!(decode(secret(), &encode_yaml(secret(), &object)).as_ref() == Ok(&object), "{text:?}");
        }
        assert!(decode(secret(), "kind: Secret\ntype: |\n  a\u{2028}  b\n".as_bytes()).is_err());
    }
}
