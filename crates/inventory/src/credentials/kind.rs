//! The kinds of credentials, and what the name of a key or a setting says about its value. Pure.

use coffer_providers::login::words::is_password;
use serde::{Serialize, Serializer};

use crate::words::split;

/// The endings of words that name a credential, such as `apikey`, besides those for a password.
const ENDINGS: [(&str, Kind); 6] = [
    ("credential", Kind::Password),
    ("token", Kind::Token),
    ("apikey", Kind::Token),
    ("secret", Kind::Key),
    ("key", Kind::Key),
    ("keyfile", Kind::Key),
];
/// The words that name a credential only by themselves, since other words end in them.
const WORDS: [(&str, Kind); 8] = [
    ("auth", Kind::Password),
    ("cred", Kind::Password),
    ("pat", Kind::Token),
    ("jwt", Kind::Token),
    ("cookie", Kind::Key),
    ("salt", Kind::Key),
    ("pepper", Kind::Key),
    ("seed", Kind::Key),
];
/// The last words of names whose values only describe a credential, or accompany it.
const DESCRIPTIONS: &str = "account address algorithm arn bucket checksum class cmd command database db digest dir dn \
    domain email enabled endpoint env expiration expiry field file fingerprint format header host hostname id \
    identifier issuer length lifetime login method mode mtime name namespace path policy port prefix provider ref \
    region revision role scope server sha sha256 size source tenant time timeout ttl type uid uri url user \
    username uuid version \
    days duration expire expires hours interval minutes seconds";
/// The words before `key` or `secret` that make it no credential.
const QUALIFIERS: &str = "existing label partition pub public publishable site sort topology";
const DATABASES: &str = "database db mariadb mysql pg pgpassword postgres postgresql redis valkey";
/// The words for accounts and servers whose logins `coffer setup` does not take.
const OTHER_LOGINS: &str = "admin ldap mongo mongodb replication repmgr root smtp superuser";

/// What a credential is, as far as its value and its name show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A certificate with its private key.
    Certificate,
    /// The certificate, token or password of a user in a kubeconfig.
    Kubeconfig,
    Jwt,
    PrivateKey,
    /// A file of keys in a format that is not read, such as PKCS #12.
    Keystore,
    /// The secret of an access key for S3.
    AccessKey,
    Password,
    /// A token or an API key.
    Token,
    /// A key for signing or encryption, or another shared secret.
    Key,
    PasswordHash,
    /// A value that counts only because it comes from a store or has a deadline.
    Other,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Kubeconfig => "kubeconfig",
            Self::Jwt => "jwt",
            Self::PrivateKey => "private-key",
            Self::Keystore => "keystore",
            Self::AccessKey => "access-key",
            Self::Password => "password",
            Self::Token => "token",
            Self::Key => "key",
            Self::PasswordHash => "password-hash",
            Self::Other => "other",
        }
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// What a name says about its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hint {
    Credential(Kind),
    /// It is the ID of an access key if a secret accompanies it, and otherwise the secret itself.
    AccessKey,
    /// It is a user name, an address, a public key or the like.
    NoCredential,
    None,
}

impl Hint {
    pub(super) fn of(name: &str) -> Self {
        let mut words = split(name);
        words.retain(|word| !word.bytes().all(|it| it.is_ascii_digit()));
        let Some(last) = words.last() else { return Self::None };
        let joined = words.concat();
        // `PASSWORD_DB` and `keyFile` end like descriptions.
        let is_exception = joined == "keyfile" || last == "db" && words.iter().any(|it| it == "password");
        if is_among(last, DESCRIPTIONS) && !is_exception || words.iter().any(|it| is_among(it, QUALIFIERS)) {
            return Self::NoCredential;
        }

        let is_for_s3 = words.iter().any(|it| is_among(it, "aws s3 minio"));
        if joined.ends_with("secretaccesskey") || is_for_s3 && joined.ends_with("secretkey") {
            Self::Credential(Kind::AccessKey)
        } else if joined.ends_with("accesskey") {
            Self::AccessKey
        } else if joined.ends_with("apikey") {
            Self::Credential(Kind::Token)
        } else {
            // Before the last word, only the clearest ones count, as in `SECRET_KEY_BASE`.
            let mut clear = words.iter().rev().filter(|it| is_among(it, "password secret token key"));
            kind_of(last).or_else(|| kind_of(clear.next()?)).map_or(Self::None, Self::Credential)
        }
    }
}

fn kind_of(word: &str) -> Option<Kind> {
    let singular = word.strip_suffix('s').filter(|it| !it.ends_with('s')).unwrap_or(word);
    if is_password(singular) {
        return Some(Kind::Password);
    }
    let by_ending = ENDINGS.iter().find(|(ending, _)| singular.ends_with(ending));
    by_ending.or_else(|| WORDS.iter().find(|(whole, _)| singular == *whole)).map(|(_, kind)| *kind)
}

/// Whether the names of a Secret and of its `key` suggest an application's login to PostgreSQL, MySQL or Redis.
pub(super) fn names_database_login(secret: &str, key: &str) -> bool {
    let mentions = |name: &str, list: &str| split(name).iter().any(|it| is_among(it, list));
    // In Bitnami's charts, `postgres-password` is that of the superuser.
    let is_other =
        key == "postgres-password" || mentions(key, OTHER_LOGINS) || mentions(secret, OTHER_LOGINS);
    !is_other && (mentions(key, DATABASES) || split(key).len() == 1 && mentions(secret, DATABASES))
}

pub(super) fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|it| it == word)
}
