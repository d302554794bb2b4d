//! The Secret `STATE.credential`, which has what it takes to end the credential of one GeneratorState.
//!
//! A deletion removes the target, the companion and the administrator's Secret in any order. This Secret has a
//! finalizer, so the search for holders, the revocation and its confirmation depend on none of them. The sweeper
//! removes it after its state.

use coffer_model::Labels;
use coffer_model::secret::{Secret, SecretMap};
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
/// How the name of a secret value ends, in lower case and without separators.
const SECRET_ENDINGS: [&str; 7] = ["password", "pass", "pwd", "secret", "secretid", "token", "key"];
/// A shorter value under the name of a secret is a placeholder, such as the `null` in Vault's `security_token`.
const MIN_SECRET_LENGTH: usize = 8;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Saved {
    /// What the generator has issued, before any rewrite or template.
    #[serde(with = "crate::generated::encoded")]
    pub(crate) values: SecretMap,
    /// Whether `values` are those of the target instead. They then serve a search, but no check.
    pub(crate) is_rendered: bool,
    pub(crate) login: SavedLogin,
}

pub(crate) fn key(state: &ObjectKey) -> ObjectKey {
    internal::key(state, CREDENTIAL)
}

/// Whether `value` is literally in one of the values of `data`.
pub(crate) fn contains(data: &SecretMap, value: &SecretBytes) -> bool {
    !value.is_empty()
        && data.values().any(|text| memchr::memmem::find(text.expose(), value.expose()).is_some())
}

impl Saved {
    /// Whether one of the values is literally in `data`.
    pub(crate) fn occurs_in(&self, data: &SecretMap) -> bool {
        self.values.values().any(|value| contains(data, value))
    }

    /// The values that let a holder log in. A host or a user name can be part of another credential too.
    ///
    /// A service or a manifest chooses the keys, so they are recognized by name. If none is, any may be the secret.
    pub(crate) fn secrets(&self) -> Vec<&SecretBytes> {
        let is_secret = |key: &str| {
            let key = key.to_lowercase().replace(['_', '-'], "");
            SECRET_ENDINGS.iter().any(|word| key.ends_with(word)) && !key.contains("public")
        };
        let named =
            self.values.iter().filter(|(key, value)| is_secret(key) && MIN_SECRET_LENGTH <= value.len());
        let named = Vec::from_iter(named.map(|(_, value)| value));
        if named.is_empty() {
            Vec::from_iter(self.values.values().filter(|it| MIN_SECRET_LENGTH <= it.len()))
        } else {
            named
        }
    }

    /// What is saved for the GeneratorState `state`, with its Secret. `None` if that is absent or has other content.
    pub(crate) async fn read(api: &Api, state: &ObjectKey) -> Result<Option<(Self, Secret)>, ApiError> {
        let secret = api.get::<Secret>(&SECRETS, &key(state)).await?;
        Ok(secret.and_then(|it| Some((serde_json::from_slice(it.data.get(KEY)?.expose()).ok()?, it))))
    }

    /// Updates `existing`, or creates the Secret for the GeneratorState `state` with this `uid`.
    ///
    /// Returns whether it has. A failure is no error, because a full quota must not withhold a credential or its revocation.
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

/// Lets the Secret `key` go with its owner.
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
    fn only_the_secret_parts_of_a_credential_identify_it() {
        for (values, expected) in [
            ("username=shop_db_a password=7Kq2xWv9 host=db.example.com", "7Kq2xWv9"),
            ("secret_id=7Kq2xWv9 secret_id_accessor=an-accessor role_id=the-same-role", "7Kq2xWv9"),
            ("API-KEY=7Kq2xWv9 refreshToken=9vWx2qK7 security_token=null", "7Kq2xWv9 9vWx2qK7"),
            ("db_pass=7Kq2xWv9 public_key=the-same-for-all", "7Kq2xWv9"),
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
