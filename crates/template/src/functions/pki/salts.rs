//! Gives a PKCS#12 archive salts that follow from its content, so that equal input yields equal bytes.
//!
//! The library draws its own, and a new archive at every refresh would restart the pods that read it. The password
//! has no part in a salt, or a guess could be tested without deriving a key.

use aws_lc_rs::digest::{SHA384, digest};
use aws_lc_rs::hmac;
use coffer_types::SecretBytes;
use pkcs5::pbes2::Parameters;
use pkcs8::der::asn1::{Any, OctetString};
use pkcs8::der::{Decode as _, Encode as _, Tag, Tagged as _};
use pkcs8::spki::AlgorithmIdentifierOwned;
use pkcs12::cms::content_info::ContentInfo;
use pkcs12::cms::encrypted_data::EncryptedData;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use pkcs12::pfx::Pfx;
use pkcs12::safe_bag::SafeBag;
use sha2::Sha256;

/// The number of key derivation rounds in a written archive, which is the same as upstream's.
const ITERATIONS: u16 = 2048;

/// Encrypts and signs again an `archive` that the library has written with AES-256 and SHA-256.
pub(super) fn replace(archive: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut pfx = Pfx::from_der(archive).ok()?;
    let mut safes = Vec::<ContentInfo>::from_der(pfx.auth_safe.content.value()).ok()?;
    for ContentInfo { content, .. } in &mut safes {
        *content = match content.tag() {
            Tag::OctetString => keys(content, password)?,
            _ => certificates(content, password)?,
        };
    }
    let safes = safes.to_der().ok()?;

    let mac = pfx.mac_data.as_mut()?;
    let hash = digest(&SHA384, &safes);
    let salt = &hash.as_ref()[..8];
    let key = derive_key_utf8::<Sha256>(password, salt, Pkcs12KeyType::Mac, ITERATIONS.into(), 32).ok()?;
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SecretBytes::new(key).expose()), &safes);
    mac.mac.digest = OctetString::new(tag.as_ref()).ok()?;
    mac.mac_salt = OctetString::new(salt).ok()?;
    mac.iterations = ITERATIONS.into();

    pfx.auth_safe.content = Any::new(Tag::OctetString, safes).ok()?;
    pfx.to_der().ok()
}

/// The safe of the certificates is encrypted as a whole.
fn certificates(safe: &Any, password: &str) -> Option<Any> {
    let mut data: EncryptedData = safe.decode_as().ok()?;
    let info = &mut data.enc_content_info;
    encrypt_again(&mut info.content_enc_alg, info.encrypted_content.as_mut()?, password)?;
    Any::encode_from(&data).ok()
}

/// The safe of the keys is a list of bags, each of which is encrypted.
fn keys(safe: &Any, password: &str) -> Option<Any> {
    let mut bags = Vec::<SafeBag>::from_der(safe.value()).ok()?;
    for SafeBag { bag_value, .. } in &mut bags {
        // A decoded bag keeps the tag around its value, which the encoder adds again.
        let mut key = EncryptedPrivateKeyInfo::from_der(Any::from_der(bag_value).ok()?.value()).ok()?;
        encrypt_again(&mut key.encryption_algorithm, &mut key.encrypted_data, password)?;
        *bag_value = key.to_der().ok()?;
    }
    Any::new(Tag::OctetString, bags.to_der().ok()?).ok()
}

fn encrypt_again(
    algorithm: &mut AlgorithmIdentifierOwned,
    content: &mut OctetString,
    password: &str,
) -> Option<()> {
    let drawn: Parameters = algorithm.parameters.as_ref()?.decode_as().ok()?;
    let plain = SecretBytes::new(drawn.decrypt(password, content.as_bytes()).ok()?);
    let hash = digest(&SHA384, plain.expose());
    let (salt, vector) = hash.as_ref().split_last_chunk::<16>()?;
    let derived = Parameters::generate_pbkdf2_sha256_aes256cbc(ITERATIONS.into(), salt, *vector).ok()?;
    algorithm.parameters = Some(Any::encode_from(&derived).ok()?);
    *content = OctetString::new(derived.encrypt(password, plain.expose()).ok()?).ok()?;
    Some(())
}
