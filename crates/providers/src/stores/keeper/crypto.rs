//! Keeper's envelopes: AES-256-GCM after a nonce, and key agreement on P-256.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{ECDH_P256, PrivateKey, UnparsedPublicKey, agree};
use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use zeroize::Zeroizing;

use crate::contract::{ProviderError, Result, config};

pub(super) const KEY_LENGTH: usize = 32;

pub(super) fn random_bytes(random: &dyn Random, length: usize) -> Result<SecretBytes> {
    let mut bytes = vec![0; length];
    random.fill(&mut bytes).map_err(|error| ProviderError::retryable(error.to_string()))?;
    Ok(bytes.into())
}

/// Decodes either base64 alphabet, with or without padding.
pub(super) fn decode(text: &str) -> Option<SecretBytes> {
    let url_safe = text.trim().trim_end_matches('=').bytes().map(|byte| match byte {
        b'+' => b'-',
        b'/' => b'_',
        other => other,
    });
    BASE64_URL_SAFE_NO_PAD.decode(SecretBytes::new(url_safe.collect())).ok().map(Into::into)
}

pub(super) fn encrypt(key: &SecretBytes, plain: &[u8], random: &dyn Random) -> Result<Vec<u8>> {
    let nonce = random_bytes(random, NONCE_LEN)?;
    let mut data = plain.to_vec();
    let sealed = cipher(key).and_then(|cipher| {
        let nonce = Nonce::try_assume_unique_for_key(nonce.expose()).ok()?;
        cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut data).ok()
    });
    sealed.ok_or_else(|| config("cannot encrypt: invalid key"))?;
    Ok([nonce.expose(), &data].concat())
}

pub(super) fn decrypt(key: &SecretBytes, sealed: &[u8]) -> Option<SecretBytes> {
    let (nonce, data) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut data = Zeroizing::new(data.to_vec());
    let plain =
        cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut data).ok()?;
    Some(plain.to_vec().into())
}

/// Returns an ephemeral public key, followed by `plain` encrypted with the agreed key.
pub(super) fn encrypt_to(public_key: &[u8], plain: &[u8], random: &dyn Random) -> Result<Vec<u8>> {
    // One in 2^32 random values is not a valid scalar; the retry draws another.
    let unlucky = || ProviderError::retryable("cannot generate an ephemeral key");
    let scalar = random_bytes(random, KEY_LENGTH)?;
    let ephemeral = PrivateKey::from_private_key(&ECDH_P256, scalar.expose()).map_err(|_| unlucky())?;
    let point = ephemeral.compute_public_key().map_err(|_| unlucky())?;
    let peer = UnparsedPublicKey::new(&ECDH_P256, public_key);
    let key = agree(&ephemeral, peer, config("invalid public key in the Keeper configuration"), |shared| {
        Ok(SecretBytes::new(digest(&SHA256, shared).as_ref().to_vec()))
    })?;
    Ok([point.as_ref(), &encrypt(&key, plain, random)?].concat())
}

fn cipher(key: &SecretBytes) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key.expose()).ok().map(LessSafeKey::new)
}
