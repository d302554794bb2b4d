//! Writing to a store.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::{
    Address, Destination, Found, Leftover, Receipt, Result, SecretMap, SecretsClient, config, lenient, parse,
};
use crate::go_json;

const METADATA_API_VERSION: &str = "kubernetes.external-secrets.io/v1alpha1";
const METADATA_KIND: &str = "PushSecretMetadata";

/// Pushes to one store with one set of credentials.
///
/// Callers use [`Self::inspect`], [`Self::deliver`] and [`Self::retract`]. Every method must resolve its
/// location as [`Self::address_of`] does.
#[async_trait]
pub trait SecretWriter: Send + Sync {
    /// Creates or updates a remote secret.
    async fn push(&self, push: &Push<'_>) -> Result<()>;

    /// Deletes a remote secret or one property of it. Succeeds if it is already absent.
    async fn delete(&self, remote: &PushRef) -> Result<()>;

    /// Whether the remote secret or property exists. An unclear response is an error.
    async fn exists(&self, remote: &PushRef) -> Result<bool>;

    /// Fails if a push would not apply this `property`. It does not concern deletions, because earlier releases have
    /// pushed with a property that they ignored.
    fn check_property(&self, _property: &str) -> Result<()> {
        Ok(())
    }

    /// Resolves where a push goes, whether or not anything is there. It writes nothing. The default leaves
    /// the backend empty, so its addresses are comparable only within one store.
    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        Ok(Address::new("", &destination.remote.key, &destination.remote.property))
    }

    /// Classifies what is at the address of `push`, whose source may be empty. It writes nothing, and an
    /// unclear response is an error.
    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        Ok(if self.exists(push.remote).await? { Found::Foreign } else { Found::Absent })
    }

    /// After [`Self::inspect`] has failed with [`super::ProviderError::auth`], whether the store knows the login and
    /// only forbids it to read. The default suits a writer that reads before each write, or cannot distinguish
    /// that.
    async fn may_only_write(&self, _push: &Push<'_>) -> Result<bool> {
        Ok(false)
    }

    /// Whether the store can always tell that a remote value is the one that was pushed, so that any other result of
    /// [`Self::inspect`] shows that somebody has changed it.
    fn recognizes_values(&self) -> bool {
        false
    }

    /// Whether the store can tell that the remote value is the one that `push` wrote, so that a change by others can be
    /// detected. A store may withhold some kinds of value.
    fn recognizes(&self, _push: &Push<'_>) -> bool {
        self.recognizes_values()
    }

    /// Whether a read of a remote key is harmless, and leads to where a push to that key writes. A webhook's method and
    /// templates may describe only the write.
    fn is_read_back(&self) -> bool {
        true
    }

    /// Whether two pushes to one address certainly replace each other. For a webhook they may not, because the body
    /// can distinguish them.
    fn has_exact_addresses(&self) -> bool {
        true
    }

    /// Deletes what a push to `destination` wrote, and nothing else, and returns what it left on purpose.
    /// A writer overrides it if it can leave something, or if more than the remote key and property decide
    /// the address.
    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete(&destination.remote).await.map(|()| None)
    }

    /// Returns the prefix that turns the version which the store reports for a pushed secret into a `version` that a
    /// read can request. `None` unless the store's reader finds a pushed secret under its remote key, and reports a
    /// version that each write changes.
    fn version_prefix(&self) -> Option<&'static str> {
        None
    }

    /// Returns a reader for the remote secret of `destination`, if its metadata makes a push write somewhere that
    /// the store's own reader does not read.
    fn reader_at(&self, _destination: &Destination) -> Option<Arc<dyn SecretsClient>> {
        None
    }

    /// Whether a Secret that is pushed whole is stored key by key, so that an empty key erases a value.
    fn stores_keys(&self) -> bool {
        true
    }

    /// Returns an identifier that distinguishes the remote secret at `destination` from an earlier one of the same
    /// name. `None` if the secret is absent, or if the store has no such identifier.
    async fn identity(&self, _destination: &Destination) -> Result<Option<String>> {
        Ok(None)
    }

    /// Whether the remote secret at `destination` exists although no reader gets a value, as while its deletion can be undone.
    async fn lacks_value(&self, _destination: &Destination) -> Result<bool> {
        Ok(false)
    }

    /// Removes the settings, such as a tag, that a PushSecret's metadata gave a remote secret in `earlier` and no
    /// longer does in `now`. A push itself removes none, because it cannot distinguish them from those that others have
    /// added.
    async fn withdraw_settings(&self, _earlier: &Destination, _now: &Destination) -> Result<()> {
        Ok(())
    }

    /// Writes a value to the store, and returns the record of where it went, which a later deletion requires.
    async fn deliver(&self, push: &Push<'_>) -> Result<Receipt> {
        let destination = push.destination();
        let address = self.address_of(&destination).await?;
        self.push(push).await?;
        Ok(Receipt::new(address, destination))
    }

    /// Whether [`Self::push_properties`] and [`Self::retract_properties`] are one write each, so that no reader sees
    /// only some of the properties.
    fn joins_properties(&self) -> bool {
        false
    }

    /// Pushes several properties of one remote secret. Their addresses must differ only in the property.
    async fn push_properties(&self, pushes: &[Push<'_>]) -> Result<()> {
        for push in pushes {
            self.push(push).await?;
        }
        Ok(())
    }

    /// Deletes the pushed value that `receipt` records, and returns what it left on purpose. Fails if the PushSecret's
    /// entry now leads to another address. A writer whose deletion destroys versions overrides it to honor
    /// [`Receipt::moved`].
    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        receipt.confirm(&self.address_of(&receipt.destination).await?)?;
        self.delete_at(&receipt.destination).await
    }

    /// Deletes several pushed properties of one remote secret, and returns what it left on purpose. The addresses in
    /// `receipts` must differ only in the property.
    async fn retract_properties(&self, receipts: &[Receipt]) -> Result<Option<Leftover>> {
        for receipt in receipts {
            if let Some(left) = self.retract(receipt).await? {
                return Ok(Some(left));
            }
        }
        Ok(None)
    }

    /// Whether removing all these `properties`, whose entries now lead elsewhere, would delete the remote secret at
    /// `key` with versions that cannot be restored. None of them should then be removed. It writes nothing.
    async fn keeps_last_of(&self, _key: &str, _properties: &[&str]) -> Result<bool> {
        Ok(false)
    }
}

/// The destination of a push.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushRef {
    /// The remote key.
    pub key: String,
    /// The property within it, or "".
    pub property: String,
}

impl PushRef {
    /// Converts this remote key and property to a [`Destination`] without a source key or metadata.
    pub(crate) fn destination(&self) -> Destination {
        Destination::new(self.clone(), "", None)
    }
}

/// The Secret that a PushSecret reads, after templating.
#[derive(Clone, Default)]
pub struct SourceSecret {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its type, or "".
    pub secret_type: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// Its values.
    pub data: SecretMap,
}

/// One entry of a PushSecret.
#[derive(Clone, Copy)]
pub struct Push<'a> {
    /// The Secret whose data is pushed.
    pub secret: &'a SourceSecret,
    /// The key to push, or "" for the whole Secret.
    pub secret_key: &'a str,
    /// The remote key and property to write.
    pub remote: &'a PushRef,
    /// The entry's provider-specific `metadata`.
    pub metadata: Option<&'a Json>,
}

impl Push<'_> {
    /// The value at `secret_key`, or the whole Secret as a JSON object of strings without HTML escaping.
    ///
    /// That object has U+FFFD in place of bytes that are not UTF-8, so it is only a preview. A writer must
    /// reject such a push.
    pub fn value(&self) -> Result<SecretBytes> {
        let key = self.secret_key;
        if key.is_empty() {
            return Ok(go_json::object(&self.secret.data, false));
        }
        let value = self.secret.data.get(key).cloned();
        value.ok_or_else(|| config(format!("failed to find secret key in secret with key: {key}")))
    }

    /// Returns the value to push to a store that holds any bytes. A whole Secret is pushed as JSON, so its values must
    /// still be UTF-8.
    pub(crate) fn bytes(&self) -> Result<SecretBytes> {
        if self.secret_key.is_empty() { self.text() } else { self.value() }
    }

    /// Returns the value to push to a store that holds only strings, and fails unless it is UTF-8. Call it before the
    /// first write.
    pub(crate) fn text(&self) -> Result<SecretBytes> {
        let value = self.value()?;
        match self.secret_key {
            "" => self.text_data().map(|_| value),
            key => require_text(key, &value).map(|()| value),
        }
    }

    /// All values of the source, for a destination that holds each as a string.
    pub(crate) fn text_data(&self) -> Result<&SecretMap> {
        self.secret.data.iter().try_for_each(|(key, value)| require_text(key, value))?;
        Ok(&self.secret.data)
    }

    /// The `spec` of the entry's PushSecretMetadata, or the default if there is none.
    pub(crate) fn metadata_spec<T: DeserializeOwned + Default>(&self) -> Result<T> {
        self.destination().metadata_spec()
    }
}

/// The [`SecretWriter::check_property`] of a store that writes only whole values.
pub(crate) fn reject_property(property: &str) -> Result<()> {
    match property {
        "" => Ok(()),
        _ => {
            Err(config("this store cannot push a property; remove it to write the whole value at remoteKey"))
        }
    }
}

fn require_text(key: &str, value: &SecretBytes) -> Result<()> {
    if std::str::from_utf8(value.expose()).is_ok() {
        return Ok(());
    }
    Err(config(format!(
        "the value of key {key:?} is not valid UTF-8, and this push would store it as a string; \
         encode it with b64enc in the PushSecret's template"
    )))
}

impl Destination {
    /// The `spec` of the entry's PushSecretMetadata, or the default if there is none.
    pub(crate) fn metadata_spec<T: DeserializeOwned + Default>(&self) -> Result<T> {
        let prefix = format!("failed to parse {METADATA_API_VERSION} {METADATA_KIND}");
        let Some(metadata) = self.metadata.as_ref().filter(|metadata| !metadata.is_null()) else {
            return Ok(T::default());
        };

        let Envelope { api_version, kind, spec } = parse(metadata, &prefix)?;
        if api_version != METADATA_API_VERSION {
            return Err(config(format!(
                "unexpected apiVersion {api_version:?}, expected {METADATA_API_VERSION:?}"
            )));
        }
        if kind != METADATA_KIND {
            return Err(config(format!("unexpected kind {kind:?}, expected {METADATA_KIND:?}")));
        }
        if spec.is_null() { Ok(T::default()) } else { lenient::parse(&spec, &prefix) }
    }
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Envelope {
    api_version: String,
    kind: String,
    spec: Json,
}
