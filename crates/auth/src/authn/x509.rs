//! Authentication by client certificate: the subject of a certificate that chains to the client CA is the
//! user.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{Context, SHA256, digest};
use coffer_http::tls::{Bundle, Usage};
use coffer_types::time::Clock;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::CREDENTIAL_ID;
use crate::ports::UserInfo;

/// Attribute of the subject that holds the user's UID.
const UID_OID: &str = "1.3.6.1.4.1.57683.2";
const COMMON_NAME_OID: &str = "2.5.4.3";
const ORGANIZATION_OID: &str = "2.5.4.10";

/// The reason for rejecting a certificate. It goes to the log; the client sees only "Unauthorized".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The client's certificate or the CA file cannot be parsed.
    #[error("malformed certificate: {0}")]
    Malformed(String),
    /// The certificate has no chain to the client CA that is valid now and permits client authentication.
    #[error("verifying certificate SN={serial} failed: {why}")]
    Untrusted {
        /// Serial number.
        serial: String,
        /// What is wrong with the chain.
        why: String,
    },
    /// The subject's UID is empty or not a string, or the subject has several.
    #[error("{0}")]
    Uid(String),
}

/// The maximum number of verified client certificate chains that are cached. A full cache is cleared.
pub(super) const MAX_CHAINS: usize = 1024;

/// Verifies client certificates against a CA.
///
/// A verified chain is cached for as long as all of its certificates are valid. A client sends the same chain
/// with every request, and only the time or a new CA can change the result.
pub struct X509 {
    trust: ArcSwap<Trust>,
    clock: Arc<dyn Clock>,
}

/// A CA and the chains that it has verified.
struct Trust {
    pem: Vec<u8>,
    anchors: Bundle,
    verified: Mutex<HashMap<[u8; 32], Verified>>,
}

/// The cached result of verifying a chain.
#[derive(Clone)]
struct Verified {
    /// The period, in Unix seconds, in which every certificate of the chain is valid.
    valid: RangeInclusive<i64>,
    user: Option<UserInfo>,
}

impl X509 {
    /// Creates a verifier that trusts the CA certificates in `ca_pem`.
    ///
    /// # Errors
    /// When `ca_pem` contains no valid certificate.
    pub fn new(ca_pem: &[u8], clock: Arc<dyn Clock>) -> Result<Self, CertificateError> {
        Ok(Self { trust: ArcSwap::from_pointee(Trust::new(ca_pem)?), clock })
    }

    /// Replaces the CA. Chains that the old one verified are verified again.
    ///
    /// # Errors
    /// When there is no valid certificate; the old CA stays in use.
    pub fn set_ca(&self, ca_pem: &[u8]) -> Result<(), CertificateError> {
        self.trust.store(Arc::new(Trust::new(ca_pem)?));
        Ok(())
    }

    /// The content of the CA file that is in use.
    pub fn ca_pem(&self) -> Vec<u8> {
        self.trust.load().pem.clone()
    }

    /// The DER of each certificate in a PEM file.
    pub(super) fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
        CertificateDer::pem_slice_iter(pem).flatten().map(|der| der.to_vec()).collect()
    }

    /// Verifies a chain of DER certificates, leaf first, and returns the leaf's user. Returns `None` if the
    /// chain is empty or the leaf has no common name.
    ///
    /// # Errors
    /// When the chain is malformed or untrusted, or the leaf's UID is invalid.
    pub fn authenticate(&self, chain: &[Vec<u8>]) -> Result<Option<UserInfo>, CertificateError> {
        let Some((leaf, intermediates)) = chain.split_first() else { return Ok(None) };
        let now = self.clock.now().as_second();
        let id = chain_id(chain);
        let trust = self.trust.load();
        if let Some(known) = trust.verified.lock().get(&id)
            && known.valid.contains(&now)
        {
            return Ok(known.user.clone());
        }

        let (_, certificate) = X509Certificate::from_der(leaf)
            .map_err(|error| CertificateError::Malformed(error.to_string()))?;
        trust.verify(leaf, intermediates, now).map_err(|error| CertificateError::Untrusted {
            serial: certificate.tbs_certificate.serial.to_string(),
            why: error.to_string(),
        })?;
        let user = user(&certificate, leaf)?;

        if let Some(valid) = validity(chain).filter(|valid| valid.contains(&now)) {
            let mut verified = trust.verified.lock();
            if MAX_CHAINS <= verified.len() {
                verified.clear();
            }
            verified.insert(id, Verified { valid, user: user.clone() });
        }
        Ok(user)
    }

    #[cfg(test)]
    pub(super) fn cached_chains(&self) -> usize {
        self.trust.load().verified.lock().len()
    }
}

impl Trust {
    fn new(pem: &[u8]) -> Result<Self, CertificateError> {
        let anchors = Bundle::from_pem(pem).map_err(|_| {
            CertificateError::Malformed("data does not contain any valid certificates".to_owned())
        })?;
        Ok(Self { pem: pem.to_vec(), anchors, verified: Mutex::default() })
    }

    fn verify(&self, leaf: &[u8], intermediates: &[Vec<u8>], now: i64) -> Result<(), webpki::Error> {
        let intermediates: Vec<CertificateDer<'_>> =
            intermediates.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        let seconds = u64::try_from(now).unwrap_or(0);
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        self.anchors.verify(leaf, &intermediates, Usage::Client, now)
    }
}

/// A hash of the chain, each certificate with its length, so that no two chains share it.
fn chain_id(chain: &[Vec<u8>]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for der in chain {
        context.update(&der.len().to_be_bytes());
        context.update(der);
    }
    let mut id = [0; 32];
    id.copy_from_slice(context.finish().as_ref());
    id
}

/// Returns the period in which all certificates of a chain are valid, or `None` if one cannot be parsed.
fn validity(chain: &[Vec<u8>]) -> Option<RangeInclusive<i64>> {
    let mut from = i64::MIN;
    let mut until = i64::MAX;
    for der in chain {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        from = from.max(certificate.validity().not_before.timestamp());
        until = until.min(certificate.validity().not_after.timestamp());
    }
    Some(from..=until)
}

/// Maps a certificate's subject to a user: the common name is the user name, and each organization is a
/// group.
fn user(certificate: &X509Certificate<'_>, der: &[u8]) -> Result<Option<UserInfo>, CertificateError> {
    let mut user = UserInfo::default();
    let mut uids = Vec::new();
    for attribute in certificate.subject().iter_attributes() {
        let text = attribute.as_str().ok().map(str::to_owned);
        match (attribute.attr_type().to_id_string().as_str(), text) {
            // As in Go, the last common name wins.
            (COMMON_NAME_OID, Some(text)) => user.name = text,
            (ORGANIZATION_OID, Some(text)) => user.groups.push(text),
            (UID_OID, Some(text)) => uids.push(text),
            (UID_OID, None) => {
                return Err(CertificateError::Uid("unable to parse UID into a string".to_owned()));
            }
            _ => {}
        }
    }

    if user.name.is_empty() {
        return Ok(None);
    }
    match uids.as_slice() {
        [] => {}
        [uid] if uid.is_empty() => {
            return Err(CertificateError::Uid("UID cannot be an empty string".to_owned()));
        }
        [uid] => user.uid = uid.clone(),
        many => {
            let shown = many.join(" ");
            return Err(CertificateError::Uid(format!("expected 1 UID, but found multiple: [{shown}]")));
        }
    }

    // The certificate's SHA-256 fingerprint identifies the credential, among the user's extra attributes.
    let id = format!("X509SHA256={}", HEXLOWER.encode(digest(&SHA256, der).as_ref()));
    user.extra.insert(CREDENTIAL_ID.to_owned(), vec![id]);
    Ok(Some(user))
}
