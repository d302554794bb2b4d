//! OpenPGP decryption. It runs on blocking threads, and the library's errors are never shown.

use std::io::Read as _;
use std::sync::Arc;

use coffer_types::SecretBytes;
use pgp::composed::{Deserializable as _, Message, SignedSecretKey};
use pgp::types::{KeyDetails as _, Password, S2kParams, SecretParams, StringToKey};
use tokio::task::spawn_blocking;

use crate::contract::{ProviderError, Result};

/// The largest decrypted message, equal to the largest Secret.
const MESSAGE_LIMIT: u64 = 1024 * 1024;
/// The most subkeys of a key. Unlocking derives one key from the passphrase for each.
const SUBKEY_LIMIT: usize = 16;
/// The most memory that Argon2 may use, as an exponent: 2^16 KiB, the default of OpenPGP.js.
const ARGON2_MEMORY_EXPONENT: u8 = 16;

/// A private key whose subkeys are unlocked.
#[derive(Clone)]
pub(super) struct Key(Arc<SignedSecretKey>);

impl Key {
    pub(super) async fn unlock(armored: SecretBytes, passphrase: SecretBytes) -> Result<Self> {
        let unlocked = spawn_blocking(move || unlock(&armored, &passphrase)).await;
        let unlocked = unlocked.unwrap_or(Err("cannot read the private key"));
        unlocked.map(|key| Self(Arc::new(key))).map_err(|reason| ProviderError::auth(reason.to_owned()))
    }

    pub(super) fn fingerprint(&self) -> String {
        format!("{:x}", self.0.primary_key.fingerprint())
    }

    /// Decrypts a message. Checks its integrity but, like upstream, not its signature.
    pub(super) async fn decrypt(&self, armored: &str) -> Result<SecretBytes> {
        let key = self.0.clone();
        let armored = armored.to_owned();
        let plain = spawn_blocking(move || decrypt(&key, &armored)).await.ok().flatten();
        plain.ok_or_else(|| ProviderError::auth("cannot decrypt the OpenPGP message"))
    }
}

fn unlock(armored: &SecretBytes, passphrase: &SecretBytes) -> Result<SignedSecretKey, &'static str> {
    let (mut key, _) = SignedSecretKey::from_armor_single(armored.expose())
        .map_err(|_| "the private key is not an armored OpenPGP key")?;
    let subkeys = key.secret_subkeys.iter().map(|subkey| subkey.key.secret_params());
    if key.secret_subkeys.len() > SUBKEY_LIMIT
        || subkeys.chain([key.primary_key.secret_params()]).any(needs_much_memory)
    {
        return Err("the private key has too many subkeys, or needs more than 64 MiB to unlock");
    }
    let password = Password::from(passphrase.expose());
    let subkeys = key.secret_subkeys.iter_mut().try_for_each(|subkey| subkey.key.remove_password(&password));
    subkeys
        .and_then(|()| key.primary_key.remove_password(&password))
        .map_err(|_| "the passphrase does not unlock the private key")?;
    Ok(key)
}

fn needs_much_memory(parameters: &SecretParams) -> bool {
    let SecretParams::Encrypted(locked) = parameters else { return false };
    matches!(
        locked.string_to_key_params(),
        S2kParams::Aead { s2k: StringToKey::Argon2 { m_enc, .. }, .. } if *m_enc > ARGON2_MEMORY_EXPONENT
    )
}

fn decrypt(key: &SignedSecretKey, armored: &str) -> Option<SecretBytes> {
    let (message, _) = Message::from_string(armored).ok()?;
    let message = message.decrypt(&Password::empty(), key).ok()?.decompress().ok()?;
    if !message.is_literal() && !message.is_signed() {
        return None;
    }
    let mut reader = message.take(MESSAGE_LIMIT + 1);
    let mut plain = Vec::new();
    let complete = reader.read_to_end(&mut plain).is_ok() && reader.limit() > 0;
    complete.then_some(plain.into())
}
