//! The webhook's CA and serving certificate.
//!
//! Keys are RSA in PKCS#1, the only form that ESO's certcontroller can take over again.

use std::path::Path;
use std::time::Duration;

use coffer_http::tls::{Trust, key_pair};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::CertifiedKey;

const CA_NAME: &str = "external-secrets";
const VALIDITY: Duration = Duration::from_hours(10 * 365 * 24);
/// Certificates are replaced this long before they expire.
const LOOKAHEAD: Duration = Duration::from_hours(90 * 24);
/// How long before its creation a certificate is valid, to allow for clocks that differ.
const BACKDATE: Duration = Duration::from_hours(1);

/// The cause of a failure. Never contains a key.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A PEM certificate chain and its key.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Pair {
    pub(super) chain: Vec<u8>,
    pub(super) key: SecretBytes,
}

/// The content of the webhook's Secret.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Material {
    pub(super) ca: Pair,
    pub(super) server: Pair,
}

impl Material {
    /// Returns a copy in which every missing, invalid or expiring part is replaced.
    pub(super) fn renewed(&self, dns_name: &str, now: Timestamp) -> Result<Self, Error> {
        let mut new = self.clone();
        if new.ca.check(&new.ca.chain, CA_NAME, now, LOOKAHEAD).is_err() {
            new.ca = Pair::issue(CA_NAME, None, now)?;
        }
        if new.server.check(&new.ca.chain, dns_name, now, LOOKAHEAD).is_err() {
            new.server = Pair::issue(dns_name, Some(&new.ca), now)?;
        }
        Ok(new)
    }
}

/// Checks that `tls.crt`, `tls.key` and `ca.crt` in `directory` can serve `dns_name` at `now + ahead`.
pub fn check_directory(
    directory: &Path,
    dns_name: &str,
    now: Timestamp,
    ahead: Duration,
) -> Result<(), Error> {
    let read = |name| std::fs::read(directory.join(name)).map_err(|error| format!("{name}: {error}"));
    let server = Pair { chain: read("tls.crt")?, key: read("tls.key")?.into() };
    server.check(&read("ca.crt")?, dns_name, now, ahead)
}

/// Creates a self-signed certificate for `localhost`.
pub fn self_signed(now: Timestamp) -> Result<CertifiedKey, Error> {
    let pair = Pair::issue("localhost", None, now)?;
    Ok(key_pair(&pair.chain, pair.key.expose())?)
}

fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_secs(time.as_second().try_into().unwrap_or(0))
}

impl Pair {
    /// Checks that the key fits the chain, and that `ca` makes the chain valid for `name` at `now + ahead`.
    fn check(&self, ca: &[u8], name: &str, now: Timestamp, ahead: Duration) -> Result<(), Error> {
        let pair = key_pair(&self.chain, self.key.expose())?;
        let (leaf, intermediates) = pair.cert.split_first().ok_or("empty cert")?;
        let at = UnixTime::since_unix_epoch(since_epoch(now) + ahead);
        Trust::new(Some(ca))?.verify_server_cert(
            leaf,
            intermediates,
            &ServerName::try_from(name)?,
            &[],
            at,
        )?;
        Ok(())
    }

    /// Issues a serving certificate, or a CA if there is no issuer.
    fn issue(name: &str, issuer: Option<&Self>, now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, rcgen::RsaKeySize::_2048)?;
        let now = rcgen::date_time_ymd(1970, 1, 1) + since_epoch(now);
        let mut parameters = CertificateParams::new([name.to_owned()])?;
        parameters.not_before = now - BACKDATE;
        parameters.not_after = now + VALIDITY;
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];

        let certificate = match issuer {
            Some(ca) => {
                parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                let ca_key = KeyPair::from_pem(str::from_utf8(ca.key.expose())?).map_err(|_| "bad CA key")?;
                parameters.signed_by(&key, &Issuer::from_ca_cert_pem(str::from_utf8(&ca.chain)?, ca_key)?)?
            }
            None => {
                parameters.distinguished_name.push(DnType::OrganizationName, name);
                parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
                parameters.key_usages.push(KeyUsagePurpose::KeyCertSign);
                parameters.self_signed(&key)?
            }
        };

        let info = pkcs8::PrivateKeyInfoRef::try_from(key.serialized_der())?;
        let block = pem::Pem::new("RSA PRIVATE KEY", info.private_key.as_bytes());
        let key = pem::encode_config(&block, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF));
        Ok(Self { chain: certificate.pem().into_bytes(), key: key.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_or_expiring_parts_are_replaced() {
        let start: Timestamp = "2030-01-01T00:00:00Z".parse().unwrap();
        let first = Material::default().renewed("a.ns.svc", start).unwrap();
        assert!(first.ca.key.expose().starts_with(b"-----BEGIN RSA PRIVATE KEY-----\n"));
        let wrong_key =
            Material { server: Pair { key: first.ca.key.clone(), ..first.server.clone() }, ..first.clone() };
        let due = start + (VALIDITY - LOOKAHEAD);
        // The old material, the DNS name, the time, and whether the CA and the serving certificate are kept.
        for (old, name, now, kept) in [
            (&first, "a.ns.svc", due, (true, true)),
            (&first, "a.ns.svc", due + Duration::from_secs(1), (false, false)),
            (&first, "b.ns.svc", start, (true, false)),
            (&wrong_key, "a.ns.svc", start, (true, false)),
        ] {
            let new = old.renewed(name, now).unwrap();
            assert_eq!((new.ca == old.ca, new.server == old.server), kept, "{name} at {now}");
            new.server.check(&new.ca.chain, name, now, Duration::ZERO).unwrap();
        }
    }
}
