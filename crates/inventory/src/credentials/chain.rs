//! Which certificate a server presents, and until when its best chain is valid. Pure. Times are Unix seconds.
//!
//! An issuer is recognized by its name and its key identifier. No signature is verified.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use memchr::memmem;
use x509_parser::extensions::ParsedExtension;

use super::validity::Validity;

/// The most issuers above a certificate that are followed.
const MAX_DEPTH: usize = 8;

/// The parsed certificates of one text, and the authorities that accompany it.
pub(super) struct Certificates {
    own: Vec<Certificate>,
    authorities: Vec<Certificate>,
}

#[derive(Default)]
struct Certificate {
    encoded: SecretBytes,
    validity: Validity,
    is_authority: bool,
    /// Some bytes of its public key, from after the header.
    key_part: Option<Vec<u8>>,
    subject: Identity,
    issuer: Identity,
}

/// The encoded name of a certificate's subject or issuer, with the identifier of its key.
#[derive(Default)]
struct Identity {
    name: Vec<u8>,
    key: Option<Vec<u8>>,
}

impl Certificates {
    /// Parses certificates in base64.
    pub(super) fn parse<'a>(own: &[SecretBytes], authorities: impl Iterator<Item = &'a SecretBytes>) -> Self {
        Self {
            own: own.iter().map(Certificate::parse).collect(),
            authorities: authorities.map(Certificate::parse).collect(),
        }
    }

    /// The validity of the first certificate, which in a chain is that of its owner.
    pub(super) fn first_validity(&self) -> Option<Validity> {
        Some(self.validity_of(self.own.first()?))
    }

    /// The certificate of a private `key`, in base64 and with its validity.
    ///
    /// Of several for one public key, a server presents the first. An RSA or ECDSA key contains its public key. Without
    /// that evidence, the first to expire is taken, and an authority only if there is no other.
    pub(super) fn of_key(&self, key: Option<&SecretBytes>) -> Option<(SecretBytes, Validity)> {
        let key = SecretBytes::new(key.and_then(|it| STANDARD.decode(it).ok()).unwrap_or_default());
        let fits = |it: &Certificate| {
            it.key_part.as_ref().is_some_and(|part| memmem::find(key.expose(), part).is_some())
        };
        let is_first = |(at, it): &(usize, &Certificate)| {
            it.key_part.is_none() || self.own[..*at].iter().all(|earlier| earlier.key_part != it.key_part)
        };
        let presented = self.own.iter().enumerate().filter(is_first).map(|(_, it)| it);
        let best = presented.min_by_key(|it| (!fits(it), it.is_authority, it.validity.expires))?;
        Some((best.encoded.clone(), self.validity_of(best)))
    }

    /// The validity of `certificate`, which ends with its longest-lived chain of known issuers.
    fn validity_of(&self, certificate: &Certificate) -> Validity {
        let issuers = Vec::from_iter(self.own.iter().chain(&self.authorities).filter(|it| it.is_authority));
        let end = |it: &Certificate, ends: &[Option<i64>]| {
            let above = issuers.iter().zip(ends).filter(|(issuer, _)| it.is_issued_by(issuer));
            it.validity.expires.min(above.map(|(_, end)| *end).max().unwrap_or(it.validity.expires))
        };
        // Each round follows all chains one issuer further.
        let mut ends = Vec::from_iter(issuers.iter().map(|it| it.validity.expires));
        for _ in 1..MAX_DEPTH {
            let next = Vec::from_iter(issuers.iter().map(|it| end(it, &ends)));
            if next == ends {
                break;
            }
            ends = next;
        }
        Validity { expires: end(certificate, &ends), ..certificate.validity }
    }
}

impl Certificate {
    fn parse(encoded: &SecretBytes) -> Self {
        let encoded = encoded.clone();
        let der = STANDARD.decode(&encoded).unwrap_or_default();
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&der) else {
            return Self { encoded, validity: Validity::UNREADABLE, ..Self::default() };
        };
        let [issued, expires] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| Some(time.timestamp().min(Timestamp::MAX.as_second())));

        let [mut subject, mut issuer] =
            [parsed.subject(), parsed.issuer()].map(|it| Identity { name: it.as_raw().to_vec(), key: None });
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(it) => subject.key = Some(it.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(it) => {
                    issuer.key = it.key_identifier.as_ref().map(|it| it.0.to_vec())
                }
                _ => {}
            }
        }
        Self {
            encoded,
            validity: Validity { issued, expires, is_unreadable: false },
            is_authority: parsed.is_ca(),
            key_part: parsed.public_key().subject_public_key.data.get(12..32).map(<[u8]>::to_vec),
            subject,
            issuer,
        }
    }

    /// Whether `other` seems to have signed this certificate. One that has signed itself ends its chain.
    fn is_issued_by(&self, other: &Self) -> bool {
        !self.issuer.matches(&self.subject) && self.issuer.matches(&other.subject)
    }
}

impl Identity {
    fn matches(&self, other: &Self) -> bool {
        self.name == other.name
            && self.key.as_ref().zip(other.key.as_ref()).is_none_or(|(own, key)| own == key)
    }
}
