//! Reads the times that a value states about itself: those of certificates, JWTs and the users of a kubeconfig. Pure.
//!
//! No signature is verified, and nothing but times is taken from a value. Times are Unix seconds.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use coffer_types::codec::yaml;
use coffer_types::time::Timestamp;
use coffer_types::{SecretBytes, Value};
use memchr::memmem;
use serde::Deserialize;

use super::assignment::until;
use super::escapes::unescaped;

/// The most PEM blocks that are read from one value. A bundle of all public authorities has about 150.
pub const MAX_BLOCKS: usize = 256;
/// The longest JWT whose times are read. Servers accept headers of a few kibibytes.
pub const MAX_JWT_BYTES: usize = 64 * 1024;
/// The longest kubeconfig that is parsed. One cluster with a client certificate takes about 6 KiB.
pub const MAX_KUBECONFIG_BYTES: usize = 256 * 1024;
/// The length of the shortest private key in base64. A shorter text is a placeholder.
const MIN_KEY_BYTES: usize = 48;
/// The start of `-----BEGIN ` in base64.
pub(super) const ENCODED_PEM: &[u8] = b"LS0tLS1CRUdJTi";

/// What a value says about its own lifetime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Validity {
    pub issued: Option<i64>,
    pub expires: Option<i64>,
    /// Whether the value may state an expiry that could not be read.
    pub is_unreadable: bool,
}

impl Validity {
    pub(super) const UNREADABLE: Self = Self { issued: None, expires: None, is_unreadable: true };
}

/// The certificates and private keys in a text, each in base64.
#[derive(Default)]
pub struct Pem {
    certificates: Vec<SecretBytes>,
    pub(super) keys: Vec<SecretBytes>,
}

impl Pem {
    /// Finds the blocks of `text`, also where a configuration file has indented or escaped them, or has them in base64.
    pub fn find(text: &[u8]) -> Self {
        let mut found = Self::default();
        found.add(text);
        let mut rest = text;
        while let Some(start) = memmem::find(rest, ENCODED_PEM) {
            let encoded = until(&rest[start..], b" \t\r\n\"'\\,");
            found.add(SecretBytes::new(STANDARD.decode(encoded).unwrap_or_default()).expose());
            rest = &rest[start + encoded.len()..];
        }
        found
    }

    fn add(&mut self, mut text: &[u8]) {
        while self.certificates.len() + self.keys.len() < MAX_BLOCKS
            && let Some(start) = memmem::find(text, b"-----BEGIN ")
            && let Some(length) = memmem::find(&text[start + 11..], b"-----END ")
        {
            let block;
            (block, text) = text[start + 11..].split_at(length);
            let label = until(block, b"-");
            let body = unescaped(block.get(label.len() + 5..).unwrap_or_default());
            let body = body.expose().iter().copied().filter(|byte| !byte.is_ascii_whitespace());
            let body = SecretBytes::new(body.collect());
            if label == b"CERTIFICATE" {
                self.certificates.push(body);
            } else if memmem::find(label, b"PRIVATE KEY").is_some() && MIN_KEY_BYTES <= body.len() {
                self.keys.push(body);
            }
        }
    }

    pub(super) fn has_certificate(&self) -> bool {
        !self.certificates.is_empty()
    }

    /// The validity of the first certificate, which in a chain is that of its owner.
    pub fn first_validity(&self) -> Option<Validity> {
        Some(Certificate::parse(self.certificates.first()?).validity)
    }

    pub(super) fn certificates(&self) -> Certificates {
        Certificates(self.certificates.iter().map(Certificate::parse).collect())
    }
}

/// The parsed certificates of one text.
pub(super) struct Certificates(Vec<Certificate>);

impl Certificates {
    /// The certificate of a private `key`, in base64 and with its validity.
    ///
    /// An RSA or ECDSA key contains its public key. Without that evidence, the first to expire is taken, and an
    /// authority only if there is no other.
    pub(super) fn of_key(&self, key: Option<&SecretBytes>) -> Option<(SecretBytes, Validity)> {
        let key = SecretBytes::new(key.and_then(|it| STANDARD.decode(it).ok()).unwrap_or_default());
        let fits = |it: &Certificate| {
            it.key_part.as_ref().is_some_and(|part| memmem::find(key.expose(), part).is_some())
        };
        let best = self.0.iter().min_by_key(|it| (!fits(it), it.is_authority, it.validity.expires))?;
        Some((best.encoded.clone(), best.validity))
    }
}

struct Certificate {
    encoded: SecretBytes,
    validity: Validity,
    is_authority: bool,
    /// Some bytes of its public key, from after the header.
    key_part: Option<Vec<u8>>,
}

impl Certificate {
    fn parse(encoded: &SecretBytes) -> Self {
        let encoded = encoded.clone();
        let der = STANDARD.decode(&encoded).unwrap_or_default();
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&der) else {
            return Self { encoded, validity: Validity::UNREADABLE, is_authority: false, key_part: None };
        };
        let [issued, expires] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| Some(time.timestamp().min(Timestamp::MAX.as_second())));
        Self {
            encoded,
            validity: Validity { issued, expires, is_unreadable: false },
            is_authority: parsed.is_ca(),
            key_part: parsed.public_key().subject_public_key.data.get(12..32).map(<[u8]>::to_vec),
        }
    }
}

/// The JWTs in `text`, each with its validity. That of an encrypted one is unreadable.
pub fn jwts(text: &[u8]) -> impl Iterator<Item = (&[u8], Validity)> {
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_.".contains(byte));
    // Each header starts with `{"`.
    words.filter(|word| word.starts_with(b"eyJ")).filter_map(|word| {
        let parts = Vec::from_iter(word.splitn(6, |byte| *byte == b'.'));
        match parts[..] {
            [_, claims, _] if word.len() <= MAX_JWT_BYTES => {
                Some((word, times_of(claims).unwrap_or(Validity::UNREADABLE)))
            }
            [_] => None,
            _ => Some((word, Validity::UNREADABLE)),
        }
    })
}

fn times_of(claims: &[u8]) -> Option<Validity> {
    /// The other claims are skipped, so that they can reach no report.
    #[derive(Deserialize)]
    struct Times {
        iat: Option<f64>,
        exp: Option<f64>,
    }

    let claims = SecretBytes::new(URL_SAFE_NO_PAD.decode(claims).ok()?);
    let Times { iat, exp } = serde_json::from_slice(claims.expose()).ok()?;
    let second = |time: f64| Timestamp::from_second(time as i64).ok().map(Timestamp::as_second);
    let expires = match exp {
        Some(time) => Some(second(time)?),
        None => None,
    };
    Some(Validity { issued: iat.and_then(second).filter(|it| 0 < *it), expires, is_unreadable: false })
}

/// The credentials of the users in a kubeconfig, each with its validity. Returns `None` for any other text.
pub fn kubeconfig(text: &[u8]) -> Option<Vec<(SecretBytes, Validity)>> {
    let has = |word: &str| memmem::find(text, word.as_bytes()).is_some();
    if !(has("clusters") && has("users") && has("contexts")) {
        return None;
    }

    let parsed = (text.len() <= MAX_KUBECONFIG_BYTES).then(|| yaml::decode_untyped(text).ok()).flatten();
    let Some(config) = parsed.map(|it| it.object) else {
        return has("current-context").then(|| vec![(text.to_vec().into(), Validity::UNREADABLE)]);
    };
    config.get("clusters")?;
    let users = config.get("users")?.as_array().unwrap_or_default();
    Some(users.iter().filter_map(|it| it.get("user")).flat_map(credentials_of).collect())
}

/// The credentials that a user of a kubeconfig has in the file itself.
fn credentials_of(user: &Value) -> Vec<(SecretBytes, Validity)> {
    let field = |path: &[&str]| Some(user.str_at(path).as_bytes()).filter(|it| !it.is_empty());
    let certificate = field(&["client-certificate-data"]).map(|encoded| {
        let decoded = STANDARD.decode(Vec::from_iter(encoded.iter().copied().filter(u8::is_ascii_graphic)));
        let leaf = Pem::find(&decoded.unwrap_or_default()).certificates().of_key(None);
        leaf.unwrap_or_else(|| (encoded.to_vec().into(), Validity::UNREADABLE))
    });
    // The certificate of this key is in a file.
    let key = field(&["client-key-data"]).map(|it| (it.to_vec().into(), Validity::UNREADABLE));

    // A refresh token outlasts the ID token that it replaces.
    let of_provider = |name| field(&["auth-provider", "config", name]);
    let of_provider = of_provider("refresh-token").or_else(|| of_provider("id-token"));
    let tokens = [field(&["token"]), field(&["password"]), of_provider].into_iter().flatten();
    let tokens = tokens.map(|it| (it.to_vec().into(), jwts(it).next().unwrap_or_default().1));
    certificate.or(key).into_iter().chain(tokens).collect()
}
