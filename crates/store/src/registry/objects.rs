//! Converts between stored values and objects: encryption, encoding, selectable attributes and the wiping of
//! plaintext.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use coffer_crypto::{Cause, Provider};
use coffer_types::meta::Meta;
use coffer_types::{SecretBytes, Status, Value};

use super::error::{ReadError, Resource};
use super::sealing::{Encryption, InUse};
use super::{Findings, ObjectCodec, Stored};
use crate::key::{KeySpace, ObjectKey};
use crate::kv::{KeyValue, Revision, SharedValue};
use crate::statistics::Counts;
use crate::stored_resource::StoredResource;

/// How the objects of one resource are named, encoded and encrypted.
pub(crate) struct Objects {
    pub(crate) resource: Resource,
    pub(crate) keys: KeySpace,
    /// The counters behind the resource's metrics.
    pub(crate) counts: Counts,
    codec: Arc<dyn ObjectCodec>,
    encryption: Encryption,
}

/// A stored value that was decrypted successfully.
pub(crate) struct Opened {
    pub(crate) stored: Arc<Stored>,
    /// Whether a write would encrypt the value differently now, as after a key rotation.
    pub(crate) stale: bool,
}

/// A stored value that cannot be read at present. It may become readable after the keys are reloaded.
pub(crate) struct Unreadable {
    /// The key and the stored value, which is ciphertext or cannot be decoded.
    pub(crate) kv: KeyValue,
    /// The length of the resource's prefix, such as `/registry/secrets/`, in the key.
    tail: usize,
    pub(crate) error: ReadError,
}

impl Unreadable {
    /// The key without the resource's prefix: `<namespace>/<name>` or `<name>`.
    pub(crate) fn tail(&self) -> &[u8] {
        &self.kv.key[self.tail..]
    }

    /// The full key as text.
    pub(crate) fn key(&self) -> String {
        String::from_utf8_lossy(&self.kv.key).into_owned()
    }
}

impl Objects {
    pub(crate) fn new(
        resource: Resource,
        keys: KeySpace,
        codec: Arc<dyn ObjectCodec>,
        in_use: Arc<InUse>,
    ) -> Self {
        let stored = StoredResource::of(&resource.group, &resource.name);
        let encryption = Encryption::new(in_use, stored.group, stored.resource);
        Self { resource, keys, counts: Counts::default(), codec, encryption }
    }

    /// Switches to the current encryption configuration now, which releases the keys of a replaced one.
    pub(crate) fn refresh_transformer(&self) {
        drop(self.encryption.current());
    }

    /// Decrypts a value, and extracts the attributes that selectors use.
    pub(crate) fn open(&self, kv: &KeyValue) -> Result<Opened, ReadError> {
        let plain =
            self.encryption.current().transformer.from_storage(&kv.value, &kv.key).map_err(|error| {
                match error.cause {
                    Cause::Kms => ReadError::Kms(error.message),
                    Cause::WrongKey | Cause::Other => ReadError::Transform(error.message),
                }
            })?;
        let stale = plain.stale;
        let stored = self.stored(&kv.key, plain.bytes, kv.mod_revision).map_err(|error| {
            // Under aescbc, damage with valid padding shows only here. Another message would reveal the padding.
            let is_aescbc = kv.value.starts_with(Provider::AesCbc.prefix().as_bytes());
            if is_aescbc { ReadError::Transform(error.cause()) } else { error }
        })?;
        Ok(Opened { stored, stale })
    }

    /// Decrypts a value for the watch cache. An unreadable one is returned as the error, so that it can be retried
    /// after the keys are reloaded. It is copied, because a slice could keep a whole list page in memory.
    pub(crate) fn open_or_keep(&self, kv: &KeyValue) -> Result<Arc<Stored>, Arc<Unreadable>> {
        self.open(kv).map(|opened| opened.stored).map_err(|error| {
            let mut kept = kv.clone();
            kept.key = Bytes::copy_from_slice(&kv.key);
            kept.value = Bytes::copy_from_slice(&kv.value);
            Arc::new(Unreadable { kv: kept, tail: self.keys.root().len().min(kv.key.len()), error })
        })
    }

    /// Builds the shared form of an object from plaintext that has just been written or read.
    pub(crate) fn stored(
        &self,
        key: &[u8],
        plain: SecretBytes,
        revision: Revision,
    ) -> Result<Arc<Stored>, ReadError> {
        let decode_error = |why: String| {
            self.counts.decode_errors.add(1);
            ReadError::Decode { revision, why }
        };

        let (namespace, name) = self
            .keys
            .split(key)
            .ok_or_else(|| decode_error("the key is not UTF-8 or not of this resource".to_owned()))?;
        let attributes = self.codec.attributes(plain.expose()).map_err(decode_error)?;

        Ok(Arc::new(Stored {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            revision,
            // The plaintext is wiped when the last reference to it is dropped.
            bytes: Bytes::from_owner(plain),
            attributes,
            findings: Findings::default(),
        }))
    }

    /// Decodes a stored object, and sets its `resourceVersion`.
    pub(crate) fn decode(&self, stored: &Stored) -> Result<Value, ReadError> {
        let mut object = self.codec.decode(&stored.bytes).map_err(|why| {
            self.counts.decode_errors.add(1);
            ReadError::Decode { revision: stored.revision, why }
        })?;
        object.set_meta_str("resourceVersion", &stored.revision.to_string());
        Ok(object)
    }

    /// Encodes an object as the plaintext to store, without `resourceVersion` and `selfLink`.
    pub(crate) fn encode(&self, mut object: Cow<'_, Value>) -> Result<SecretBytes, Status> {
        for field in ["resourceVersion", "selfLink"] {
            if object.at(&["metadata", field]).is_some() {
                object.to_mut().remove(&["metadata", field]);
            }
        }
        self.codec.encode(&object).map(SecretBytes::new).map_err(Status::plain)
    }

    /// Encrypts `plain` for storage under `key`.
    pub(crate) fn encrypt(&self, key: &ObjectKey, plain: &SecretBytes) -> Result<SharedValue, Status> {
        let encryption = self.encryption.current();
        // The write is counted first, because it uses a nonce even if it later fails.
        if let Some(writes) = &encryption.writes {
            writes.count();
        }
        encryption
            .transformer
            .to_storage(plain.expose(), key.context())
            .map(|ciphertext| SharedValue(Bytes::from(ciphertext)))
            .map_err(Status::internal)
    }
}
