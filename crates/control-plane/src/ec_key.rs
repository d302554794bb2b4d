//! Converts an elliptic-curve key to the format of kubeadm's kubeconfigs.

use coffer_types::SecretBytes;
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::{Decode as _, Encode as _};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;

/// Rewrites a `PRIVATE KEY` (PKCS #8) as an `EC PRIVATE KEY` (SEC 1). `None` for any other key.
///
/// The Java client fabric8 takes the algorithm from that label, and parses every `PRIVATE KEY` as RSA.
pub(crate) fn to_sec1(key: &SecretBytes) -> Option<SecretBytes> {
    let der = PrivatePkcs8KeyDer::from_pem_slice(key.expose()).ok()?;
    let info = PrivateKeyInfoRef::from_der(der.secret_pkcs8_der()).ok()?;
    if info.algorithm.oid != sec1::ALGORITHM_OID {
        return None;
    }

    // PKCS #8 names the curve outside the key, and SEC 1 inside.
    let mut inner = sec1::EcPrivateKey::from_der(info.private_key.as_bytes()).ok()?;
    inner.parameters = Some(info.algorithm.parameters_oid().ok()?.into());

    let block = pem::Pem::new("EC PRIVATE KEY", inner.to_der().ok()?);
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    Some(pem::encode_config(&block, config).into())
}
