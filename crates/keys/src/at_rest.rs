//! Finds out which provider and key protect an object in the store, and whether a configuration can decrypt it.

use coffer_config::encryption::Transformers;
use coffer_store::key::{KeyError, KeySpace, Origin, clean_prefix};
use coffer_store::kv::{Kv, KvError, RangeRequest, Revision};
use coffer_store::stored_resource::stored_resource;
use serde::Serialize;

use crate::pages::Pages;

/// A description of one stored value. It contains none of the value's bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredCopy {
    /// The provider, such as `identity` or `aesgcm`; `unknown` for an unrecognized prefix.
    pub provider: String,
    /// The name of the key; empty for identity.
    pub key: String,
    /// Whether the configuration decrypts the value.
    pub readable: bool,
    /// Whether a write would now use another provider or key. An unreadable value is stale too.
    pub stale: bool,
    /// The revision of the last write.
    pub revision: Revision,
}

/// The location of an object in the store.
#[derive(Debug, Clone, Copy)]
pub struct Place<'a> {
    /// The value of `--etcd-prefix`.
    pub prefix: &'a str,
    /// The plural name of a built-in resource of the core group.
    pub resource: &'a str,
    /// The object's namespace.
    pub namespace: &'a str,
    /// The object's name.
    pub name: &'a str,
}

/// Why a stored value could not be inspected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AtRestError {
    /// The prefix or a name cannot be part of an etcd key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// Reads an object's stored value and describes it. Returns `None` if the object does not exist.
///
/// The value is decrypted, because a key of the same name need not be the same key. The plaintext is wiped at once.
///
/// # Errors
/// The names do not form a valid key, or the request to the store failed.
pub async fn stored_copy(
    kv: &dyn Kv,
    transformers: &Transformers,
    place: Place<'_>,
) -> Result<Option<StoredCopy>, AtRestError> {
    let keys = KeySpace::new(place.prefix, "", place.resource, Origin::BuiltIn, true)?;
    let key = keys.object(place.namespace, place.name)?;
    let request = RangeRequest { start: key.bytes(), limit: 1, ..RangeRequest::default() };
    let found = kv.range(request).await?;
    let Some(stored) = found.items.first() else { return Ok(None) };

    let (provider, key_name) = match crate::inspect::stored_under(&stored.value, Some(transformers)) {
        Some(under) => (under.provider.to_string(), under.key_name),
        None => ("unknown".to_owned(), String::new()),
    };
    let transformer = transformers.transformer_for("", place.resource);
    let decrypted = transformer.from_storage(&stored.value, key.context());
    Ok(Some(StoredCopy {
        provider,
        key: key_name,
        readable: decrypted.is_ok(),
        stale: decrypted.map_or(true, |plain| plain.stale),
        revision: stored.mod_revision,
    }))
}

/// Finds a value that a change of configuration would make unreadable: `present` decrypts it, and `next` does not.
/// Returns its etcd key.
///
/// # Errors
/// The prefix is invalid, or a request to the store failed.
pub async fn lost_copy(
    kv: &dyn Kv,
    present: &Transformers,
    next: &Transformers,
    prefix: &str,
) -> Result<Option<String>, AtRestError> {
    let root = clean_prefix(prefix)?;
    let mut pages = Pages::new(&root, false);
    while let Some((items, _)) = pages.next(kv).await? {
        for item in &items {
            let key = String::from_utf8_lossy(&item.key);
            let Some((of, _)) = stored_resource(&root, &key).filter(|(of, _)| of.has_api()) else { continue };
            let decrypts = |keys: &Transformers| {
                keys.transformer_for(of.group, of.resource).from_storage(&item.value, &item.key).is_ok()
            };
            if !decrypts(next) && decrypts(present) {
                return Ok(Some(key.into_owned()));
            }
        }
    }
    Ok(None)
}

/// How many stored values [`foreign_copy`] tries to decrypt.
const TRIED: i64 = 100;

/// Detects that a resource was written with other keys than `transformers` has. Returns the etcd key of one of its
/// values if none of the first 100 can be decrypted.
///
/// One readable value is enough to pass, because a single damaged value must not keep the others from being served.
///
/// # Errors
/// The names do not form a valid key, or the request to the store failed.
pub async fn foreign_copy(
    kv: &dyn Kv,
    transformers: &Transformers,
    prefix: &str,
    resource: &str,
) -> Result<Option<String>, AtRestError> {
    let range = KeySpace::new(prefix, "", resource, Origin::BuiltIn, true)?.range("")?;
    let request =
        RangeRequest { start: range.start, end: range.end, limit: TRIED, ..RangeRequest::default() };
    let found = kv.range(request).await?;

    let transformer = transformers.transformer_for("", resource);
    if found.items.iter().any(|item| transformer.from_storage(&item.value, &item.key).is_ok()) {
        return Ok(None);
    }
    Ok(found.items.first().map(|item| String::from_utf8_lossy(&item.key).into_owned()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coffer_config::encryption::{Reload, parse};
    use coffer_sim::{SeededRandom, SimClock};
    use coffer_store::embedded::{Embedded, EmbeddedOptions};
    use coffer_store::kv::{Compare, Op, SharedValue, Txn};

    use super::*;

    const KEY: &str = "/registry/secrets/ns/db";

    fn transformers(providers: &str) -> Transformers {
        let text = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
             - resources: [secrets]\n  providers: [{providers}]\n"
        );
        let config = parse("test", text.as_bytes(), Reload::Never).expect("a configuration");
        Transformers::build_unconnected("test", &config, Arc::new(SeededRandom::new(1)))
            .expect("transformers")
    }

    /// An aesgcm provider in YAML, with one key that repeats `byte`.
    fn gcm(name: &str, byte: u8) -> String {
        use base64::Engine;
        let secret = base64::engine::general_purpose::STANDARD.encode([byte; 32]);
        format!("{{aesgcm: {{keys: [{{name: {name}, secret: \"{secret}\"}}]}}}}")
    }

    async fn empty_store() -> Embedded {
        let clock = Arc::new(SimClock::new(coffer_types::time::Timestamp::UNIX_EPOCH));
        Embedded::in_memory(EmbeddedOptions::new(clock)).await.expect("a store")
    }

    /// Stores a value with the providers `writer`, and describes it with the providers `reader`.
    ///
    /// `expected` is the provider, the key's name, whether the value is readable, and whether it is stale.
    async fn check(writer: &str, reader: &str, expected: (&str, &str, bool, bool)) {
        let store = empty_store().await;
        let value = transformers(writer)
            .transformer_for("", "secrets")
            .to_storage(b"k8s\0plain", KEY.as_bytes())
            .expect("encrypted");
        let put = Op::Put { key: KEY.into(), value: SharedValue(value.into()), lease: 0 };
        let txn =
            Txn { compare: vec![Compare::ModRevision(KEY.into(), 0)], success: vec![put], failure: vec![] };
        assert!(store.txn(txn).await.expect("written").succeeded);

        let place = Place { prefix: "/registry", resource: "secrets", namespace: "ns", name: "db" };
        let copy = stored_copy(&store, &transformers(reader), place)
            .await
            .expect("an answer")
            .expect("a stored copy");
        let found = (copy.provider.as_str(), copy.key.as_str(), copy.readable, copy.stale);
        assert_eq!(found, expected);

        let absent = Place { name: "other", ..place };
        assert_eq!(stored_copy(&store, &transformers(reader), absent).await, Ok(None));
        let hostile = Place { name: "../x", ..place };
        assert!(matches!(
            stored_copy(&store, &transformers(reader), hostile).await,
            Err(AtRestError::Key(_))
        ));
    }

    #[tokio::test]
    async fn a_stored_copy_names_its_provider_and_key() {
        let one = gcm("one", 1);
        let two = gcm("two", 2);
        check(&one, &one, ("aesgcm", "one", true, false)).await;
        check(&one, &format!("{two}, {one}"), ("aesgcm", "one", true, true)).await;
        check(&one, &two, ("aesgcm", "one", false, true)).await;
        // Another key of the same name does not decrypt the value.
        check(&one, &gcm("one", 9), ("aesgcm", "one", false, true)).await;
        check("{identity: {}}", "{identity: {}}", ("identity", "", true, false)).await;
        check("{identity: {}}", &format!("{one}, {{identity: {{}}}}"), ("identity", "", true, true)).await;
    }

    /// A server must notice before its first write that the data was written with other keys.
    #[tokio::test]
    async fn copies_that_no_key_decrypts_are_foreign() {
        let store = empty_store().await;
        let one = gcm("one", 1);
        let two = gcm("one", 2);
        let check = async |reader: &str, expected: Option<&str>| {
            let found = foreign_copy(&store, &transformers(reader), "/registry", "secrets").await;
            assert_eq!(found.expect("an answer").as_deref(), expected);
        };
        let put = async |writer: &str, key: &'static str| {
            let value = transformers(writer)
                .transformer_for("", "secrets")
                .to_storage(b"k8s\0plain", key.as_bytes())
                .expect("encrypted");
            let put = Op::Put { key: key.into(), value: SharedValue(value.into()), lease: 0 };
            let txn = Txn { compare: vec![], success: vec![put], failure: vec![] };
            assert!(store.txn(txn).await.expect("written").succeeded);
        };

        check(&one, None).await;
        put(&one, KEY).await;
        check(&one, None).await;
        check(&format!("{two}, {one}"), None).await;
        check(&two, Some(KEY)).await;
        check("{identity: {}}", Some(KEY)).await;

        // One undecryptable value among good ones does not make the resource foreign.
        put(&two, "/registry/secrets/ns/another").await;
        check(&one, None).await;
        check(&two, None).await;
    }
}
