//! Signs what the operator notes on objects that a tenant can edit.

use std::sync::Arc;

use coffer_model::hash;
use coffer_model::secret::SecretMap;
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use tokio::sync::OnceCell;

use crate::api::denial::is_denial;
use crate::internal;

const SECRET: &str = "coffer-signing-key";
const PURPOSE: &str = "signing-key";
const KEY: &str = "key";
const KEY_LENGTH: usize = 32;

pub(crate) struct Signer {
    random: Arc<dyn Random>,
    /// The Secret that stores the key. Without one, the signatures are valid only until the process ends.
    location: Option<ObjectKey>,
    key: OnceCell<SecretBytes>,
}

impl Signer {
    /// Creates a signer whose key is stored in `namespace`, which no tenant may read. The first signature creates
    /// the key.
    pub(crate) fn new(random: Arc<dyn Random>, namespace: Option<&str>) -> Self {
        Self { random, location: namespace.map(|it| ObjectKey::new(it, SECRET)), key: OnceCell::new() }
    }

    /// Returns the signature of `message`. SHA-3 has no length extension, so the hash of the key followed by the
    /// message is a MAC.
    pub(crate) async fn sign(&self, api: &Api, message: String) -> Result<String, ApiError> {
        let key = self.key.get_or_try_init(|| self.load(api)).await?.clone();
        Ok(hash::data_hash(&SecretMap::from([(KEY.to_owned(), key), ("message".to_owned(), message.into())])))
    }

    /// Reads or creates the stored key. If that is denied or the Secret is unusable, it returns a key for this
    /// process only.
    async fn load(&self, api: &Api) -> Result<SecretBytes, ApiError> {
        let mut bytes = vec![0; KEY_LENGTH];
        self.random.fill(&mut bytes).map_err(|error| ApiError::unreachable(error.to_string()))?;
        let fresh = SecretBytes::new(bytes);
        let Some(location) = &self.location else { return Ok(fresh) };

        let cause = match stored(api, location, &fresh).await {
            Ok(key) => return Ok(key),
            Err(internal::Error::Api(_, error)) if !is_denial(&error) && !error.is_not_found() => {
                return Err(error);
            }
            // The message of an admission webhook can quote the content.
            Err(internal::Error::Api(_, error)) => format!("HTTP {}", error.code),
            Err(error) => error.to_string(),
        };
        tracing::warn!(secret = %location, cause, "cannot store the signing key, so a restart forgets deleted generators");
        Ok(fresh)
    }
}

/// The key in the Secret `location`, which gets `fresh` if it does not exist.
async fn stored(
    api: &Api,
    location: &ObjectKey,
    fresh: &SecretBytes,
) -> Result<SecretBytes, internal::Error> {
    let mut secret = match internal::read(api, location, PURPOSE).await? {
        Some(secret) => secret,
        None => {
            let mut secret = internal::new(location, PURPOSE);
            secret.data.insert(KEY.to_owned(), fresh.clone());
            internal::write(api, location, &secret).await?
        }
    };
    let key = secret.data.remove(KEY).filter(|it| it.len() == KEY_LENGTH);
    key.ok_or_else(|| internal::Error::Damaged(location.name.clone()))
}
