//! Verification of a certificate chain against a bundle.
//!
//! webpki builds and checks every path. It rejects two kinds of leaf that Go accepts, version 1
//! and `CA:TRUE`, so it is given a copy without these marks. The issuer's signature is still
//! checked over the original bytes.

use std::ops::RangeInclusive;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use webpki::{EndEntityCert, Error, KeyUsage};
use x509_parser::asn1_rs::{Sequence, ToDer};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Version};

use crate::TransportError;

/// DER of the field `version` with the value v3.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];

/// The side of the connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// The certificate identifies a TLS server.
    Server,
    /// The certificate identifies a TLS client.
    Client,
}

/// Trusted certificates.
#[derive(Debug)]
pub struct Bundle(Vec<Root>);

#[derive(Debug)]
struct Root {
    der: CertificateDer<'static>,
    /// The certificate as the root of a chain, or `None` if it may not issue others.
    anchor: Option<TrustAnchor<'static>>,
    validity: RangeInclusive<UnixTime>,
}

impl Bundle {
    /// Reads PEM. As in Go, invalid blocks are skipped, but one certificate must remain.
    pub fn from_pem(pem: &[u8]) -> Result<Self, TransportError> {
        // The iterator repeats some errors forever.
        let blocks = pem.windows(10).filter(|window| window == b"-----BEGIN").count();
        let bundle = Self::from_der(CertificateDer::pem_slice_iter(pem).take(blocks).flatten().collect());
        if bundle.0.is_empty() {
            return Err(TransportError::invalid("failed to parse the new certificate, not valid pem data"));
        }
        Ok(bundle)
    }

    pub(super) fn from_der(certificates: Vec<CertificateDer<'static>>) -> Self {
        let root = |der: CertificateDer<'static>| {
            let certificate = parse(&der).ok()?;
            let issues = certificate.version() == X509Version::V1 || certificate.is_ca();
            let anchor = issues.then_some(webpki::anchor_from_trusted_cert(&der).ok()?.to_owned());
            let [from, until] = [certificate.validity().not_before, certificate.validity().not_after]
                .map(|time| std::time::Duration::from_secs(time.timestamp().try_into().unwrap_or(0)))
                .map(UnixTime::since_unix_epoch);
            Some(Root { der, anchor, validity: from..=until })
        };
        Self(certificates.into_iter().filter_map(root).collect())
    }

    /// Checks that `leaf` is in the bundle or has a chain to it, and is valid for `usage` at `now`.
    /// Host names are not checked.
    pub fn verify(
        &self,
        leaf: &[u8],
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some(root) = self.0.iter().find(|root| root.der.as_ref() == leaf) {
            return root.verify_itself(usage, now);
        }

        let current = self.0.iter().filter(|root| root.validity.contains(&now));
        let anchors: Vec<_> = current.filter_map(|root| root.anchor.clone()).collect();
        let leaf = Leaf::new(leaf)?;
        let algorithms: Vec<_> =
            webpki::ALL_VERIFICATION_ALGS.iter().map(|&inner| OverOriginal { inner, leaf: &leaf }).collect();
        let algorithms: Vec<_> =
            algorithms.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();

        let usage = if usage == Usage::Server { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        EndEntityCert::try_from(&leaf.der)?.verify_for_usage(
            &algorithms,
            &anchors,
            intermediates,
            now,
            usage,
            None,
            None,
        )?;
        Ok(())
    }
}

impl Root {
    /// Checks the validity period and key usage of a peer's certificate that is itself in the bundle.
    fn verify_itself(&self, usage: Usage, time: UnixTime) -> Result<(), Error> {
        let (not_before, not_after) = self.validity.clone().into_inner();
        if time < not_before {
            return Err(Error::CertNotValidYet { time, not_before });
        }
        if not_after < time {
            return Err(Error::CertExpired { time, not_after });
        }

        let certificate = parse(&self.der)?;
        let allowed = certificate.extended_key_usage().map_err(|_| Error::BadDer)?.is_none_or(|usages| {
            let usages = usages.value;
            usages.any || if usage == Usage::Server { usages.server_auth } else { usages.client_auth }
        });
        #[expect(deprecated, reason = "its replacement needs a context that only webpki collects")]
        allowed.then_some(()).ok_or(Error::RequiredEkuNotFound)
    }
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) if der.starts_with(&[0x30]) => Ok(certificate),
        _ => Err(Error::BadDer),
    }
}

/// A peer's certificate, rewritten as X.509 version 3 and without the CA flag, because rustls rejects some certificates
/// that Go accepts.
#[derive(Debug)]
pub(super) struct Leaf {
    pub(super) der: CertificateDer<'static>,
    /// The part of the rewritten certificate that a signature covers.
    rewritten: Vec<u8>,
    /// The same part of the original certificate, which is what the issuer signed.
    original: Vec<u8>,
}

impl Leaf {
    pub(super) fn new(der: &[u8]) -> Result<Self, Error> {
        let certificate = parse(der)?;
        let original = certificate.tbs_certificate.as_ref();
        let mut rewritten = original.to_vec();
        for extension in certificate.extensions() {
            // BasicConstraints is SEQUENCE { BOOLEAN cA, ... }, and `value` is a slice of `original`.
            if let (ParsedExtension::BasicConstraints(_), [0x30, _, 1, 1, 0xff, ..]) =
                (extension.parsed_extension(), extension.value)
            {
                let start = extension.value.as_ptr().addr() - original.as_ptr().addr();
                rewritten[start + 4] = 0;
            }
        }
        if certificate.version() == X509Version::V1 && certificate.extensions().is_empty() {
            rewritten = sequence(VERSION_3, &content(original)?)?;
        }
        let der = sequence(&rewritten, content(der)?.strip_prefix(original).ok_or(Error::BadDer)?)?;
        Ok(Self { der: der.into(), rewritten, original: original.to_vec() })
    }
}

fn content(sequence: &[u8]) -> Result<Vec<u8>, Error> {
    Sequence::from_der(sequence).map(|(_, sequence)| sequence.content.into_owned()).map_err(|_| Error::BadDer)
}

fn sequence(first: &[u8], rest: &[u8]) -> Result<Vec<u8>, Error> {
    Sequence::new([first, rest].concat().into()).to_der_vec().map_err(|_| Error::BadDer)
}

/// A signature algorithm that checks a rewritten certificate ([`Leaf`]) against the original bytes that its issuer
/// signed, and all other certificates as usual.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    leaf: &'a Leaf,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.leaf.rewritten { &self.leaf.original } else { message };
        self.inner.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
