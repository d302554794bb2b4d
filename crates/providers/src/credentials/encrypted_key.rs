//! Decrypts PKCS#8 private keys.

use coffer_types::SecretBytes;
use pkcs8::der::Decode as _;
use pkcs8::der::asn1::AnyRef;

/// The most PBKDF2 iterations. The key sets the cost of its own derivation, which no timeout can interrupt.
const MAX_ITERATIONS: u32 = 1_000_000;

/// The plain key in the DER of an `ENCRYPTED PRIVATE KEY`. scrypt is rejected, because the key would also
/// choose how much memory it takes.
pub(crate) fn decrypt(der: &[u8], passphrase: &[u8]) -> Option<SecretBytes> {
    let [scheme, data] = Vec::<AnyRef<'_>>::from_der(der).ok()?[..] else { return None };
    let scheme = scheme.decode_as::<pkcs5::EncryptionScheme>().ok()?;
    scheme.pbes2()?.kdf.pbkdf2().filter(|kdf| kdf.iteration_count <= MAX_ITERATIONS)?;
    Some(scheme.decrypt(passphrase, data.value()).ok()?.into())
}
