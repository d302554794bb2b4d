//! Decodes objects as they are stored, after decryption.
//!
//! A server writes one encoding (`--storage-media-type`) and one version of each kind, but must read whatever
//! earlier servers wrote. Like upstream's storage codec, this module detects the encoding from the bytes, and
//! ignores the flag.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{DecodeError, autoscaling, cbor, json, proto, yaml};
use crate::meta::{Meta as _, split_api_version};
use crate::schema::{self, Kind};
use crate::{SecretBytes, Value, defaults};

/// The encoding of a stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// A protobuf message in Kubernetes' envelope.
    Protobuf,
    /// A JSON object.
    Json,
    /// CBOR, in which a server with the feature gate `CBORServingAndStorage` stores custom resources.
    Cbor,
    /// Another encoding wrapped in base64, as etcd 2 stored it.
    Base64,
    /// YAML, which has no signature and is assumed when nothing else matches.
    Yaml,
}

impl Encoding {
    /// Detects the encoding of `stored`, which need not be well formed.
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

    /// Returns the encoding's name for messages.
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

/// Decodes a stored object in any encoding, and converts it to the version of `kind`.
///
/// # Errors
/// When the bytes are not an object of that kind, or have a version that cannot be converted.
pub fn decode(kind: &'static Kind, stored: &[u8]) -> Result<Value, DecodeError> {
    let (tables, mut object) = match Encoding::of(stored) {
        Encoding::Protobuf => {
            let envelope = proto::open(stored)?;
            let tables = schema_for(kind, &envelope.api_version, &envelope.kind)?;
            (tables, proto::decode(tables.message, envelope.raw)?)
        }
        Encoding::Base64 => return decode(kind, decode_base64(stored)?.expose()),
        Encoding::Json | Encoding::Cbor | Encoding::Yaml => {
            let tree = decode_untyped(stored)?;
            let tables = schema_for(kind, tree.api_version(), tree.kind())?;
            (tables, json::retype(tables.message, &tree)?.object)
        }
    };
    set_types(tables, &mut object);
    Ok(if tables.version == kind.version { object } else { autoscaling::to_v2(&object) })
}

/// Sets the `apiVersion` and `kind` of a decoded object, and of the objects in it that have them.
pub(super) fn set_types(kind: &'static Kind, object: &mut Value) {
    object.set_type(&kind.api_version(), kind.kind);
    if let Some(spec) = object.as_object_mut().and_then(|it| it.get_mut("spec")?.as_object_mut()) {
        defaults::type_claim_templates(spec);
    }
}

/// Decodes a stored object of any kind, in the version in which it is stored.
///
/// # Errors
/// When the bytes are not an object, or are protobuf of a kind that has no schema here.
pub fn decode_untyped(stored: &[u8]) -> Result<Value, DecodeError> {
    match Encoding::of(stored) {
        Encoding::Protobuf => proto::decode_enveloped(stored, None),
        Encoding::Json => Ok(json::decode_untyped(stored)?.object),
        Encoding::Base64 => decode_untyped(decode_base64(stored)?.expose()),
        Encoding::Cbor => with_kind(cbor::decode(stored)),
        // Upstream's YAML 1.1 writer indents after these two separators as after a line feed. Our parser would read
        // that indentation as content.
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

/// Encodes an object as YAML for storage. If the YAML would not decode to the same object, the result is JSON,
/// which every server reads too.
pub fn encode_yaml(kind: &'static Kind, object: &Value) -> Vec<u8> {
    let mut as_yaml = Vec::new();
    let mut as_json = Vec::new();
    yaml::encode(kind.message, object, &mut as_yaml);
    json::encode_line(kind.message, object, &mut as_json);

    let same = decode(kind, &as_yaml) == decode(kind, &as_json);
    let (kept, other) = if same { (as_yaml, as_json) } else { (as_json, as_yaml) };
    // The unused encoding may contain a Secret's data, so it is wiped.
    drop(SecretBytes::new(other));
    kept
}

/// Whether the bytes are protobuf with the message layout of `kind`, so that they can be transcoded without being
/// decoded.
pub fn is_message_of(kind: &'static Kind, stored: &[u8]) -> bool {
    proto::open(stored)
        .and_then(|envelope| schema_for(kind, &envelope.api_version, &envelope.kind))
        .is_ok_and(|tables| tables.version == kind.version)
}

/// The older API versions, as group and version, whose messages have the same field numbers as the current ones.
/// `older_versions_are_read_as_upstream_reads_them_or_refused` tests them against upstream's conversions.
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

/// The only kind whose protobuf layout differs between an older API version in [`SAME_MESSAGES`] and the current one.
const CHANGED_KIND: &str = "Ingress";

/// Returns the schema with which to decode an object that declares `api_version` and `kind`. As upstream, an empty
/// declaration defaults to that of `expected`.
fn schema_for(expected: &'static Kind, api_version: &str, kind: &str) -> Result<&'static Kind, DecodeError> {
    if !kind.is_empty() && kind != expected.kind {
        return Err(DecodeError::new(format!("it is of another kind than {}", expected.kind)));
    }
    let found = match split_api_version(api_version) {
        ("", "") => Some(expected),
        (group, _) if group != expected.group => None,
        (_, version) if version == expected.version => Some(expected),
        ("autoscaling", "v1") => schema::lookup("autoscaling", "v1", expected.kind),
        older => (SAME_MESSAGES.contains(&older) && expected.kind != CHANGED_KIND).then_some(expected),
    };
    found.ok_or_else(|| {
        DecodeError::new(format!(
            "it is stored in a version that is not converted to {} here; \
             rewrite it with `coffer keys migrate` through a kube-apiserver",
            expected.api_version()
        ))
    })
}

/// Removes one layer of base64. A second layer is an error, which bounds the callers' recursion.
pub(super) fn decode_base64(stored: &[u8]) -> Result<SecretBytes, DecodeError> {
    let inner = STANDARD.decode(stored).ok().map(SecretBytes::new);
    inner.filter(|inner| Encoding::of(inner.expose()) != Encoding::Base64).ok_or_else(no_object)
}

/// Accepts a tree only if it has a `kind`, because nearly any text is valid YAML.
fn with_kind(tree: Option<Value>) -> Result<Value, DecodeError> {
    tree.filter(|tree| !tree.kind().is_empty()).ok_or_else(no_object)
}

/// The error for undecodable bytes. It omits the parser's message, which could quote a damaged Secret.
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
    fn undecodable_bytes_are_rejected_without_being_quoted() {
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
