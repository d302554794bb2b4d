//! Reads the times that a value states about itself: those of certificates, JWTs, shared access signatures and the
//! users of a kubeconfig. Pure.
//!
//! No signature is verified, and nothing but times is taken from a value. Times are Unix seconds.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use coffer_types::codec::yaml;
use coffer_types::time::Timestamp;
use coffer_types::{SecretBytes, Value};
use memchr::memmem;
use percent_encoding::percent_decode;
use serde::Deserialize;

use super::assignment::until;
use super::chain::Certificates;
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
    /// Whether a key is one of OpenPGP, which can state an expiry.
    pub(super) has_pgp_key: bool,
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
                self.has_pgp_key |= label.starts_with(b"PGP ");
            }
        }
    }

    pub(super) fn has_certificate(&self) -> bool {
        !self.certificates.is_empty()
    }

    /// The validity of the first certificate, which in a chain is that of its owner. It ends with its best chain, which
    /// can include the `authorities`.
    pub fn first_validity(&self, authorities: &[&Self]) -> Option<Validity> {
        self.certificates(authorities).first_validity()
    }

    pub(super) fn certificates(&self, authorities: &[&Self]) -> Certificates {
        Certificates::parse(
            &self.certificates,
            authorities.iter().flat_map(|it| &it.certificates).take(MAX_BLOCKS),
        )
    }
}

/// The signatures of Azure's shared access signatures in `text`, alone or in a URL, each with its validity. That of
/// one whose stored policy has the expiry is unreadable.
pub(super) fn access_signatures(text: &[u8]) -> impl Iterator<Item = (SecretBytes, Validity)> {
    let words = text.split(|it| it.is_ascii_whitespace() || b"\"';?".contains(it));
    words.filter(|word| memmem::find(word, b"sig=").is_some()).filter_map(|word| {
        let query = word.strip_prefix(b"SharedAccessSignature=").unwrap_or(word);
        let parameter = |name: &str| {
            let mut parameters = query.split(|it| *it == b'&');
            parameters.find_map(|it| it.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
        };
        parameter("sv").or_else(|| parameter("sr"))?;

        let time = |name: &str| {
            let text = percent_decode(parameter(name)?).decode_utf8().ok()?;
            let of_day = || format!("{text}T00:00Z").parse::<Timestamp>().ok();
            // Service Bus has a Unix time.
            let unix = || Timestamp::from_second(text.parse().ok()?).ok();
            unix().or_else(|| text.parse().ok()).or_else(of_day).map(Timestamp::as_second)
        };
        let validity = Validity { issued: None, expires: time("se"), is_unreadable: time("se").is_none() };
        Some((parameter("sig")?.to_vec().into(), validity))
    })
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
        let leaf = Pem::find(&decoded.unwrap_or_default()).certificates(&[]).of_key(None);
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
