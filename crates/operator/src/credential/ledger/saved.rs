//! The Secret `STATE.credential`, which has what it takes to end the credential of one GeneratorState.
//!
//! A deletion removes the target, the companion and the administrator's Secret in any order. This Secret has a
//! finalizer, so the search for holders, the revocation and its confirmation depend on none of them. The sweeper
//! removes it after its state.
//!
//! It has a copy of the Secrets and ConfigMaps with which the generator logs in, except a shared administrator's Secret
//! and the token of a ServiceAccount. A lease from such a token's login is therefore abandoned when its namespace is
//! deleted, and expires by itself. If a quota rejects this Secret, the credential is delivered anyway, and after a
//! deletion the GeneratorState says how to revoke it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use coffer_inventory::list;
use coffer_model::Labels;
use coffer_model::annotations::INTERNAL_LABEL;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::words::ends_with_password;
use coffer_resolver::stores::SavedLogin;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::record::GENERATOR_STATES;
use crate::internal::{self, CREDENTIAL, STATE};

const FINALIZER: &str = "coffer.dev/saved-credential";
/// The only key of the Secret. Another format gets another key.
const KEY: &str = "v1.json";
/// The endings of key names that mark a value as secret besides those of a password, in lower case and without
/// separators.
const SECRET_ENDINGS: [&str; 5] = ["secret", "secretid", "token", "key", "accesskeyid"];
/// The endings of key names whose values many credentials can share, or that let nobody log in.
const PUBLIC_ENDINGS: [&str; 11] =
    ["id", "accessor", "name", "user", "login", "host", "database", "bucket", "region", "role", "account"];
/// The length from which a value under any other name is taken for a secret, if it also looks like one.
const MIN_RANDOM_LENGTH: usize = 16;
/// A shorter value under the name of a secret is a placeholder, such as the `null` in Vault's `security_token`.
const MIN_SECRET_LENGTH: usize = 8;

/// What is saved for one credential, so that it can be searched for and revoked after everything else is deleted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Saved {
    /// What the generator has issued, before any rewrite or template.
    #[serde(with = "crate::generated::encoded")]
    pub(crate) values: SecretMap,
    /// Whether `values` are the target's rendered values instead. Those serve a search, but no login check.
    pub(crate) is_rendered: bool,
    /// A copy of the Secrets and ConfigMaps with which the generator logs in as the administrator.
    pub(crate) login: SavedLogin,
}

/// The key of the Secret that is saved for the GeneratorState `state`.
pub(crate) fn key(state: &ObjectKey) -> ObjectKey {
    internal::key(state, CREDENTIAL)
}

/// Whether `value` is in one of the values of `data`: literally, or encoded as in a URL or a Docker configuration.
pub(crate) fn contains(data: &SecretMap, value: &SecretBytes) -> bool {
    let has_value = |text: &[u8]| memchr::memmem::find(text, value.expose()).is_some();
    let has_decoded = |bytes: Vec<u8>| has_value(SecretBytes::from(bytes).expose());
    let has_encoded = |text: &[u8]| {
        let words = text.split(|it| !it.is_ascii_alphanumeric() && !b"+/".contains(it));
        let mut decoded =
            words.filter(|it| value.len() < it.len()).filter_map(|it| STANDARD_NO_PAD.decode(it).ok());
        decoded.any(has_decoded) || text.contains(&b'%') && has_decoded(percent_decoded(text))
    };
    !value.is_empty() && data.values().any(|text| has_value(text.expose()) || has_encoded(text.expose()))
}

/// The keys of `data` whose values contain `value`, in the sense of [`contains`].
pub(crate) fn keys_containing(data: &SecretMap, value: &SecretBytes) -> Vec<String> {
    let has_value = |key: &&String| contains(&[((*key).clone(), data[*key].clone())].into(), value);
    data.keys().filter(has_value).cloned().collect()
}

fn percent_decoded(text: &[u8]) -> Vec<u8> {
    let mut parts = text.split(|it| *it == b'%');
    let mut decoded = Vec::with_capacity(text.len());
    decoded.extend(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part
            .split_at_checked(2)
            .and_then(|(hex, rest)| Some((u8::from_str_radix(str::from_utf8(hex).ok()?, 16).ok()?, rest)));
        let (first, rest) = escape.unwrap_or((b'%', part));
        decoded.extend([first].iter().chain(rest));
    }
    decoded
}

/// Whether a value lets its holder log in. A service or a manifest chooses the key names, so a value that looks random
/// counts under other names too.
fn is_secret(key: &str, value: &SecretBytes) -> bool {
    let key = key.to_lowercase().replace(['_', '-'], "");
    let ends_with = |endings: &[&str]| endings.iter().any(|word| key.ends_with(word));
    // A URL, a mail address, a time and a sentence have one of these characters. A host name has no capital.
    let bytes = value.expose();
    let is_host = bytes.contains(&b'.') && !bytes.iter().any(u8::is_ascii_uppercase);
    let is_random =
        MIN_RANDOM_LENGTH <= bytes.len() && !is_host && !bytes.iter().any(|it| b":@ ".contains(it));
    !key.contains("public")
        && (ends_with_password(&key)
            || ends_with(&SECRET_ENDINGS)
            || is_random && !ends_with(&PUBLIC_ENDINGS))
}

impl Saved {
    /// The values that let a holder log in, which a host or a user name does not. If none is recognized as secret, this
    /// returns every value that is long enough to be one.
    pub(crate) fn secrets(&self) -> Vec<&SecretBytes> {
        let recognized = Vec::from_iter(self.recognized_secrets());
        if !recognized.is_empty() {
            return recognized;
        }
        self.values.values().filter(|it| MIN_SECRET_LENGTH <= it.len()).collect()
    }

    /// The values whose name or form shows that they are secret.
    pub(crate) fn recognized_secrets(&self) -> impl Iterator<Item = &SecretBytes> {
        self.values
            .iter()
            .filter(|(key, value)| MIN_SECRET_LENGTH <= value.len() && is_secret(key, value))
            .map(|(_, value)| value)
    }

    /// The [secrets](Self::secrets) under their keys, unless they are rendered values, which other sources share.
    pub(crate) fn searchable(&self) -> SecretMap {
        let secrets = if self.is_rendered { Vec::new() } else { self.secrets() };
        let entries = self.values.iter().filter(|(_, value)| secrets.contains(value));
        entries.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Whether one of the values is in `data`.
    pub(crate) fn occurs_in(&self, data: &SecretMap) -> bool {
        self.values.values().any(|value| contains(data, value))
    }

    /// What is saved for the GeneratorState `state`, with its Secret. `None` if that is absent or has other content.
    pub(crate) async fn read(api: &Api, state: &ObjectKey) -> Result<Option<(Self, Secret)>, ApiError> {
        let secret = api.get::<Secret>(&SECRETS, &key(state)).await?;
        Ok(secret.and_then(|it| Some((Self::parse(&it)?, it))))
    }

    /// What is saved in `namespace`, by the names of the GeneratorStates.
    pub(crate) async fn all(api: &Api, namespace: &str) -> Result<BTreeMap<String, Self>, ApiError> {
        let path = SECRETS.path(namespace, "", "");
        let path = format!("{path}?{}&labelSelector={INTERNAL_LABEL}%3D{CREDENTIAL}", list::PAGED);
        let mut all = BTreeMap::new();
        let mut add = |secret: Secret| {
            all.extend(secret.annotation(STATE).map(str::to_owned).zip(Self::parse(&secret)));
        };
        list::each(api.client(), &path, &mut add).await?;
        Ok(all)
    }

    fn parse(secret: &Secret) -> Option<Self> {
        serde_json::from_slice(secret.data.get(KEY)?.expose()).ok()
    }

    /// Updates `existing`, or creates the Secret for the GeneratorState `state` with this `uid`.
    ///
    /// Returns whether the values are saved. A failure is only logged, because a full quota must not block a
    /// credential's delivery or revocation.
    pub(crate) async fn write(
        &self,
        api: &Api,
        state: &ObjectKey,
        uid: &str,
        existing: Option<&Secret>,
        labels: &Labels,
    ) -> bool {
        let key = key(state);
        let mut secret = existing.cloned().unwrap_or_else(|| new(state, uid));
        secret.data.insert(KEY.to_owned(), json!(self).to_string().into());
        internal::label(&mut secret, labels);
        // A hand-back or a restore removes the finalizer.
        let finalizers = secret.metadata.finalizers.get_or_insert_default();
        if secret.metadata.deletion_timestamp.is_none() && finalizers.iter().all(|it| it != FINALIZER) {
            finalizers.push(FINALIZER.to_owned());
        }

        if existing != Some(&secret)
            && let Err(internal::Error::Api(_, error)) = internal::write(api, &key, &secret).await
        {
            // The message of an admission webhook can quote the content.
            tracing::warn!(secret = %key, code = error.code, "cannot save a credential for its revocation");
            return false;
        }
        true
    }
}

/// Removes the finalizer of the saved Secret `key`, so that it can be deleted with its GeneratorState.
pub(crate) async fn remove_finalizer(api: &Api, key: &ObjectKey) -> Result<(), ApiError> {
    let Some(mut secret) = api.get::<Secret>(&SECRETS, key).await? else { return Ok(()) };
    let finalizers = secret.metadata.finalizers.get_or_insert_default();
    if finalizers.extract_if(.., |it| it == FINALIZER).count() == 0 {
        return Ok(());
    }
    api.update::<IgnoredAny>(&SECRETS, key, &secret, internal::FIELD_MANAGER).await.map(drop)
}

fn new(state: &ObjectKey, uid: &str) -> Secret {
    let mut secret = internal::new(&key(state), CREDENTIAL);
    secret.metadata.annotations = Some([(STATE.to_owned(), state.name.clone())].into());
    secret.metadata.owner_references = Some(vec![OwnerReference {
        api_version: GENERATOR_STATES.api_version(),
        kind: GENERATOR_STATES.kind.to_owned(),
        name: state.name.clone(),
        uid: uid.to_owned(),
        ..OwnerReference::default()
    }]);
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_in_a_url_and_in_a_docker_configuration() {
        for (text, expected) in [
            ("100% https://ci:7Kq2%2FWv9@git", true),
            (r#"{"auth":"Y2k6N0txMi9Xdjk="}"#, true),
            ("7Kq2%2", false),
        ] {
            let data = [("key".to_owned(), text.to_owned().into())].into();
            assert_eq!(contains(&data, &"7Kq2/Wv9".to_owned().into()), expected, "{text}");
        }
    }

    #[test]
    fn only_the_secret_parts_of_a_credential_identify_it() {
        for (values, expected) in [
            ("username=shop_db_a password=7Kq2xWv9 host=db.example.com", "7Kq2xWv9"),
            ("secret_id=7Kq2xWv9 secret_id_accessor=an-accessor role_id=the-same-role", "7Kq2xWv9"),
            ("API-KEY=7Kq2xWv9 refreshToken=9vWx2qK7 security_token=null", "7Kq2xWv9 9vWx2qK7"),
            ("db_pass=7Kq2xWv9 public_key=the-same-for-all", "7Kq2xWv9"),
            (
                "account_key=constant pat=7Kq2xWv97Kq2xWv9 api=git.eu-1.example.com",
                "constant 7Kq2xWv97Kq2xWv9",
            ),
            ("pat=7Kq2xWv9 url=git.example.com user=ci", "7Kq2xWv9 git.example.com"),
        ] {
            let pairs = values.split(' ').filter_map(|it| it.split_once('='));
            let values = pairs.map(|(key, value)| (key.to_owned(), value.to_owned().into())).collect();
            let saved = Saved { values, ..Saved::default() };
            let secrets =
                Vec::from_iter(saved.secrets().into_iter().map(|it| String::from_utf8_lossy(it.expose())));
            assert_eq!(secrets.join(" "), expected);
        }
    }
}
