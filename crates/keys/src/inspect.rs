//! Explains one stored value: its layout, the key that encrypts it, and the object in it.

pub mod dump;
mod key_name;
mod layout;

use std::borrow::Cow;

use coffer_config::encryption::Transformers;
use coffer_crypto::{Provider, StoredUnder};
use coffer_store::key::{KeyError, clean_prefix};
use coffer_store::stored_resource::{StoredResource, stored_resource};
use coffer_types::codec::identity::{Identity, identity};
use coffer_types::codec::stored::{self, Encoding};
use coffer_types::codec::yaml;
use coffer_types::meta::split_api_version;
use coffer_types::schema;
use coffer_types::{SecretBytes, Value};
use serde::{Deserialize, Serialize};

pub(crate) use self::key_name::stored_under;
pub(crate) use self::layout::envelope;
use crate::place::misplaced_object;

/// [`Explained::provider`] of bytes that are neither encrypted nor an object.
pub(crate) const UNRECOGNISED: &str = "unrecognised";

/// The description of one stored value. It contains names and lengths, but none of the object's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explained {
    /// The value's key in etcd; empty if it is unknown.
    pub etcd_key: String,
    /// The resource, such as `secrets` or `deployments.apps`; empty if it is unknown.
    pub resource: String,
    /// The provider as an EncryptionConfiguration names it, and `kms` with its version. It is `unknown` for a
    /// prefix of no known provider, and [`UNRECOGNISED`] for bytes that are neither encrypted nor an object.
    pub provider: String,
    /// The name of the key or plugin; empty for identity.
    pub key: String,
    /// The length of the stored value.
    pub bytes: usize,
    /// The parts of the value, in order.
    pub parts: Vec<Part>,
    /// The envelope, if a KMS plugin encrypted the value.
    #[serde(default)]
    pub envelope: Option<Envelope>,
    /// The result of decrypting the value; `None` if it is encrypted and there are no keys, or is unrecognised.
    pub opened: Option<Opened>,
}

impl Explained {
    /// Returns false only if decryption was tried and failed.
    pub fn readable(&self) -> bool {
        !matches!(self.opened, Some(Opened::Undecryptable { .. }))
    }

    /// Whether the value is a plaintext object, or has the prefix of a known provider.
    pub fn recognised(&self) -> bool {
        self.provider != UNRECOGNISED && self.provider != "unknown"
    }
}

/// A consecutive range of bytes in a stored value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Part {
    /// The name of the part, such as `prefix`, `nonce`, `ciphertext` or `tag`.
    pub name: Cow<'static, str>,
    /// The length in bytes.
    pub length: usize,
}

/// The part of a stored value in which a KMS plugin has encrypted the data key or its seed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Envelope {
    /// The ID of the plugin's key; empty in KMS v1, which does not store one.
    pub key_id: String,
    /// What the plugin has encrypted: `seed` of the data key, or `data key`.
    pub source: Cow<'static, str>,
    /// The length of that ciphertext in bytes.
    pub source_length: usize,
    /// The names of the plugin's annotations, with the lengths of their values.
    pub annotations: Vec<(String, usize)>,
}

/// The result of decrypting a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum Opened {
    /// The value was decrypted, or is plaintext.
    #[serde(rename_all = "camelCase")]
    Readable {
        /// Whether a write would now use another provider or key.
        stale: bool,
        /// The object in the plaintext; `None` if that is not an object.
        object: Option<Object>,
    },
    /// No key of the configuration decrypts the value.
    Undecryptable {
        /// The error of the decryption.
        reason: String,
    },
}

/// The object in a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Object {
    /// `protobuf`, `JSON`, `YAML`, `CBOR` or `base64`.
    pub encoding: Cow<'static, str>,
    /// The object's `apiVersion`.
    pub api_version: String,
    /// The object's `kind`.
    pub kind: String,
    /// The object's namespace; empty if it has none.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// Whether the key in etcd is that of another object.
    pub misplaced: bool,
    /// The names in `data`, with the lengths of their values.
    pub data: Vec<(String, usize)>,
}

/// A stored value, with the context that is needed to decrypt it.
pub struct Stored<'a> {
    /// The value's key in etcd, to which authenticated providers bind it; empty if it is unknown.
    pub etcd_key: &'a str,
    /// The stored bytes.
    pub value: &'a [u8],
    /// The value of `--etcd-prefix`.
    pub prefix: &'a str,
    /// The configuration with which to decrypt, if there is one.
    pub transformers: Option<&'a Transformers>,
}

/// Explains a value, and also returns its plaintext if it is unencrypted or can be decrypted.
///
/// # Errors
/// The prefix is invalid.
pub fn explain(stored: &Stored<'_>) -> Result<(Explained, Option<SecretBytes>), KeyError> {
    let root = clean_prefix(stored.prefix)?;
    let resource = stored_resource(&root, stored.etcd_key).map(|(resource, _)| resource);
    let mut under = stored_under(stored.value, stored.transformers);
    let unrecognised = under
        .take_if(|under| under.provider == Provider::Identity && identify(stored.value).is_none())
        .is_some();

    let plain = if unrecognised { None } else { decrypt(stored, resource, under.as_ref()) };
    let opened = plain.as_ref().map(|plain| match plain {
        Ok((bytes, stale)) => {
            Opened::Readable { stale: *stale, object: object(bytes.expose(), stored.etcd_key, resource) }
        }
        Err(reason) => Opened::Undecryptable { reason: reason.clone() },
    });

    let provider = match &under {
        Some(under) => under.provider.to_string(),
        None if unrecognised => UNRECOGNISED.to_owned(),
        None => "unknown".to_owned(),
    };
    let explained = Explained {
        etcd_key: stored.etcd_key.to_owned(),
        resource: resource.map(|resource| resource.to_string()).unwrap_or_default(),
        provider,
        key: under.as_ref().map(|under| under.key_name.clone()).unwrap_or_default(),
        bytes: stored.value.len(),
        parts: layout::parts(stored.value, under.as_ref()),
        envelope: envelope(stored.value, under.as_ref()),
        opened,
    };
    Ok((explained, plain.and_then(Result::ok).map(|(bytes, _)| bytes)))
}

/// Returns a value's plaintext and whether it is stale, or the error. Returns `None` for ciphertext without keys.
///
/// A value of an unknown resource is decrypted as a Secret.
fn decrypt(
    stored: &Stored<'_>,
    resource: Option<StoredResource<'_>>,
    under: Option<&StoredUnder>,
) -> Option<Result<(SecretBytes, bool), String>> {
    let Some(transformers) = stored.transformers else {
        let is_plaintext = under.is_some_and(|under| under.provider == Provider::Identity);
        return is_plaintext.then(|| Ok((SecretBytes::new(stored.value.to_vec()), false)));
    };

    let (group, plural) = resource.map_or(("", "secrets"), |resource| (resource.group, resource.resource));
    let result =
        transformers.transformer_for(group, plural).from_storage(stored.value, stored.etcd_key.as_bytes());
    Some(result.map(|plain| (plain.bytes, plain.stale)).map_err(|error| error.message))
}

/// Renders a plaintext as YAML, in which a Secret's `data` stays in base64. Returns `None` if it is not an object.
pub fn reveal(plain: &SecretBytes) -> Option<SecretBytes> {
    let object = decode_object(plain.expose())?;
    let mut text = Vec::new();
    yaml::encode_untyped(&object, &mut text);
    Some(SecretBytes::new(text))
}

/// Reads the type and name of a stored object. Almost any text parses as YAML, so an object must also have a kind.
pub(crate) fn identify(plain: &[u8]) -> Option<Identity> {
    identity(plain).ok().filter(|found| !found.kind.is_empty())
}

/// Decodes a whole stored object, with its schema if the kind is built in.
pub(crate) fn decode_object(plain: &[u8]) -> Option<Value> {
    let found = identify(plain)?;
    let (group, version) = split_api_version(&found.api_version);
    match schema::lookup(group, version, &found.kind) {
        Some(kind) => stored::decode(kind, plain).ok(),
        None => stored::decode_untyped(plain).ok(),
    }
}

fn object(plain: &[u8], etcd_key: &str, resource: Option<StoredResource<'_>>) -> Option<Object> {
    let found = identify(plain)?;
    let data = decode_object(plain).map(|object| data_lengths(&object)).unwrap_or_default();
    let misplaced = !etcd_key.is_empty() && misplaced_object(etcd_key, resource, &found).is_some();
    Some(Object {
        encoding: Encoding::of(plain).name().into(),
        api_version: found.api_version,
        kind: found.kind,
        namespace: found.namespace,
        misplaced,
        name: found.name,
        data,
    })
}

/// Returns the names in an object's `data`, with the lengths of their values.
fn data_lengths(object: &Value) -> Vec<(String, usize)> {
    let data = object.get("data").and_then(Value::as_object).into_iter().flatten();
    data.map(|(name, value)| {
        let length = match value {
            Value::Bytes(bytes) => bytes.expose().len(),
            Value::String(text) => text.len(),
            _ => 0,
        };
        (name.clone(), length)
    })
    .collect()
}
