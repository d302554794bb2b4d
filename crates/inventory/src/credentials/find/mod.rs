//! Decides which values of a Secret are credentials, and of which kind. Pure.
//!
//! A value's format counts first: PEM, a kubeconfig, a JWT or a password hash. Then the name of its key decides. Any
//! other text is searched for the credentials inside it, and a single random word counts as a token.
//!
//! Whether a value counts:
//!
//! - **A private key in PEM, also inside a file or in base64.** Yes. With its certificate, the two are one credential.
//! - **A certificate without its key.** Only in `tls.crt`.
//! - **A kubeconfig.** Each certificate, token and password of its users.
//! - **A JWT, a shared access signature, a password hash, the URL of an incoming webhook, or a keystore.** Yes.
//! - **A value whose key suggests a credential, such as `db-password` or `API_KEY`.** Unless it is empty, a switch, a
//!   path, a placeholder or a public key.
//! - **A URL, a connection string, a configuration file or a script.** Each literal that is assigned to a name such as
//!   `password`, or is the password of a URL. Also passwords in SQL, PHP constants, `.netrc`, `.pgpass`, PgBouncer's
//!   list of users, `mysql -p`, `curl -u` and `--password`. Comments do not count.
//! - **A random word of at least 20 characters.** Unless its key names an ID, a user, an address or the like.
//! - **Any other word.** Only in a Secret without another credential that has a deadline or is the target of an
//!   ExternalSecret.
//!
//! One value can have 31 credentials, 256 PEM blocks, a JWT of 64 KiB and a kubeconfig of 256 KiB. Further credentials,
//! a longer JWT and a longer kubeconfig make the expiry unknown. Only the first 1,024 settings of a file whose names
//! suggest a credential are examined.

mod statements;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use coffer_providers::contract::SecretMap;
use coffer_providers::login::connection_string::ConnectionString;
use coffer_types::SecretBytes;
use memchr::memmem;

use super::assignment::{is_template, until};
use super::kind::{Hint, Kind, is_among, names_database_login};
use super::validity::{self, ENCODED_PEM, MAX_BLOCKS, Pem, Validity};
use super::{Clue, DIRECTIVES, MAX_CANDIDATES, MAX_EACH, basic_password, is_indirect, within_limit};
use crate::words::split;

/// The most credentials that are listed for one key. One more, which is unreadable, stands for the rest.
pub const MAX_PER_KEY: usize = MAX_EACH - 1;
/// The length from which a run of letters and digits counts as random.
const MIN_RANDOM_BYTES: usize = 20;
const HASH_PREFIXES: [&str; 9] = ["$2a$", "$2b$", "$2y$", "$apr1$", "$argon2", "$1$", "$5$", "$6$", "{SHA}"];
/// The values that switch a setting, or leave it unset.
const KEYWORDS: &str = "true false yes no on off null nil none ~ {} [] | |- > >- { [ \"\" ''";
/// The extensions of programs in which a word without quotes is a name.
const PROGRAMS: &str = "go groovy java js lua php py rb ts";
/// The words that distinguish the names of a certificate's files, as in `tls.crt` and `tls.key`.
const FILE_WORDS: &str = "cert certificate chain crt key pem private";

/// One credential in a Secret, without its value.
#[derive(Clone)]
pub struct Found {
    pub key: String,
    /// Its line, if the key has several. The name of a setting is not kept, because it can be part of a value.
    pub line: Option<usize>,
    /// Its position from 1 among the credentials of the key, if it shares its line with another.
    pub position: Option<usize>,
    pub kind: Kind,
    pub validity: Validity,
    /// Whether the key has more than this credential, as a URL does.
    pub is_embedded: bool,
    /// Whether it seems to be a database login or an access key, which `coffer setup` can make rotate.
    pub can_be_set_up: bool,
    /// A keyed hash, which is equal for the copies of a credential. It must not leave the process.
    pub identity: u64,
}

/// A credential with its value.
struct Item {
    kind: Kind,
    value: SecretBytes,
    validity: Validity,
}

impl Item {
    fn new(kind: Kind, value: &[u8]) -> Self {
        // A password that was decoded from its text, as from a registry's login, can be a JWT.
        if let Some((_, validity)) = validity::jwts(value).next().filter(|(token, _)| *token == value) {
            return Self { kind: Kind::Jwt, value: value.to_vec().into(), validity };
        }
        let is_hash = HASH_PREFIXES.iter().any(|it| value.starts_with(it.as_bytes()));
        let kind = if is_hash { Kind::PasswordHash } else { kind };
        Self { kind, value: value.to_vec().into(), validity: Validity::default() }
    }

    fn unreadable(kind: Kind, value: &[u8]) -> Self {
        Self { validity: Validity::UNREADABLE, ..Self::new(kind, value) }
    }

    fn dated(kind: Kind) -> impl Fn((SecretBytes, Validity)) -> Self {
        move |(value, validity)| Self { kind, value, validity }
    }
}

/// Finds the credentials in the `data` of the Secret `name`. `hasher` has the key of their identities.
pub fn credentials(name: &str, data: &SecretMap, hasher: &RandomState) -> Vec<Found> {
    let has_secret_key = data.keys().any(|it| it.to_lowercase().contains("secret"));
    let mut files = Vec::new();
    let mut items = Vec::new();
    for (key, value) in data.iter().filter(|(_, value)| !value.expose().trim_ascii().is_empty()) {
        let text = without_comments(value.expose());
        if let Some(users) = validity::kubeconfig(value.expose()) {
            items.push((key, Vec::from_iter(users.into_iter().map(Item::dated(Kind::Kubeconfig)))));
            continue;
        }
        let pem = Pem::find(text.expose());
        items.push((
            key,
            in_value(key, hint(name, key, data.len(), has_secret_key), text.expose().trim_ascii(), &pem),
        ));
        if pem.has_certificate() || !pem.keys.is_empty() {
            files.push((key, pem));
        }
    }

    let certificates = certificates(&files);
    // cert-manager adds keystores with the same certificate.
    if certificates.iter().any(|(_, it)| it.kind == Kind::Certificate) {
        items.iter_mut().for_each(|(_, of_key)| of_key.retain(|it| it.kind != Kind::Keystore));
    }
    for (key, item) in certificates {
        if let Ok(at) = items.binary_search_by_key(&key, |(key, _)| key) {
            items[at].1.push(item);
        }
    }
    items
        .into_iter()
        .flat_map(|(key, of_key)| describe(name, key, data[key].expose(), of_key, hasher))
        .collect()
}

/// The values that stand for the credentials of a Secret in which none was recognized: the single words that their keys
/// do not rule out. If there is none and `is_declared` says that the Secret has a credential, all values do.
pub fn presumed(data: &SecretMap, is_declared: bool, hasher: &RandomState) -> Vec<Found> {
    let is_possible = |key: &str, text: &[u8]| {
        let is_word = !text.iter().any(u8::is_ascii_whitespace) && memmem::find(text, b"://").is_none();
        is_word && is_literal(text) && Hint::of(key) != Hint::NoCredential
    };
    let values = || data.iter().map(|(key, value)| (key, value.expose().trim_ascii()));
    let takes_all = is_declared && !values().any(|(key, text)| is_possible(key, text));
    let taken = values().filter(|(key, text)| takes_all || is_possible(key, text));
    taken
        .flat_map(|(key, text)| describe("", key, text, vec![Item::new(Kind::Other, text)], hasher))
        .collect()
}

/// Reduces the `items` of one key, which has `text`, to their descriptions.
fn describe(secret: &str, key: &str, text: &[u8], mut items: Vec<Item>, hasher: &RandomState) -> Vec<Found> {
    let mut seen = BTreeSet::new();
    items.retain(|it| seen.insert(hasher.hash_one(it.value.expose())));
    if MAX_PER_KEY < items.len() {
        items.truncate(MAX_PER_KEY);
        items.push(Item::unreadable(Kind::Other, text));
    }

    let has_lines = text.trim_ascii().contains(&b'\n');
    let describe = |Item { kind, value, validity }| {
        let is_embedded = value.expose() != text.trim_ascii();
        let has_line = is_embedded && has_lines && !matches!(kind, Kind::Certificate | Kind::PrivateKey);
        let offset = has_line.then(|| memmem::find(text, value.expose())).flatten();
        let can_be_set_up = match kind {
            Kind::AccessKey => !is_embedded,
            Kind::Password if is_embedded => is_connection_string(text),
            Kind::Password => names_database_login(secret, key),
            _ => false,
        };
        Found {
            key: key.to_owned(),
            line: offset.map(|at| 1 + memchr::memchr_iter(b'\n', &text[..at]).count()),
            position: None,
            kind,
            validity,
            is_embedded,
            can_be_set_up,
            identity: hasher.hash_one(value.expose()),
        }
    };
    let mut found = Vec::from_iter(items.into_iter().map(describe));
    let lines = Vec::from_iter(found.iter().map(|it| it.line));
    for (at, credential) in found.iter_mut().enumerate() {
        let is_shared = 1 < lines.iter().filter(|it| **it == credential.line).count();
        credential.position = is_shared.then_some(at + 1);
    }
    found
}

/// What the name of `key` says about its value, given the name of the `secret`, the number of its `keys`, and whether
/// one of those mentions a secret.
fn hint(secret: &str, key: &str, keys: usize, has_secret_key: bool) -> Hint {
    match Hint::of(key) {
        Hint::AccessKey if has_secret_key => Hint::NoCredential,
        Hint::AccessKey => Hint::Credential(Kind::Key),
        // Many Secrets have "secret" in their name, whatever they hold.
        Hint::None if keys == 1 && !key.contains('.') => match Hint::of(&secret.replace("secret", "")) {
            named @ Hint::Credential(_) => named,
            _ => Hint::None,
        },
        other => other,
    }
}

/// The credentials in one value, other than the certificates and private keys of `pem`.
fn in_value(key: &str, hint: Hint, text: &[u8], pem: &Pem) -> Vec<Item> {
    let named = if let Hint::Credential(kind) = hint { Some(kind) } else { None };
    if key == "tls.crt" && !pem.has_certificate() {
        return vec![Item::unreadable(Kind::Certificate, text)];
    }
    if text.contains(&0) || str::from_utf8(text).is_err() && is_keystore(key) {
        let keystore = is_keystore(key).then(|| Item::unreadable(Kind::Keystore, text));
        return Vec::from_iter(keystore.or_else(|| Some(Item::new(named?, text))));
    }
    let public = [b"ssh-rsa ", b"ssh-ed25519 ".as_slice(), b"ecdsa-sha2-"];
    let is_pem = text.starts_with(b"-----BEGIN ") || text.starts_with(ENCODED_PEM);
    if is_pem || public.iter().any(|it| text.starts_with(it)) {
        return Vec::new();
    }

    let tokens =
        validity::jwts(text).take(MAX_EACH).map(|(token, validity)| (token.to_vec().into(), validity));
    let mut items = Vec::from_iter(tokens.map(Item::dated(Kind::Jwt)));
    items.extend(validity::access_signatures(text).take(MAX_EACH).map(Item::dated(Kind::Token)));
    items.extend(user_list(text, has_extension(key, "users logins accounts")).take(MAX_EACH));
    let is_url = memmem::find(until(text, b" \n"), b"://").is_some();
    let is_json = matches!(text, [b'{', rest @ ..] if rest.trim_ascii_start().starts_with(b"\""));
    let is_structured = is_url || text.contains(&b'\n') || is_json || is_connection_string(text);
    if named.is_none() || is_structured {
        items.extend(embedded(text, has_extension(key, PROGRAMS)));
    }

    // A path has several slashes, whereas a random password can start with one.
    let is_path = is_indirect(text) && 1 < memchr::memchr_iter(b'/', text).count();
    // A key that names a credential can have it in a document whose own names say nothing.
    let is_document =
        (is_json || text.contains(&b'\n') && text.contains(&b' ')) && !(named.is_some() && is_random(text));
    if items.is_empty() && pem.keys.is_empty() && !(is_url || is_path || is_document || is_unset(text)) {
        let is_token = hint == Hint::None && !text.iter().any(u8::is_ascii_whitespace) && is_random(text);
        items.extend(named.or(is_token.then_some(Kind::Token)).map(|kind| Item::new(kind, text)));
    }
    items
}

/// The values of the credentials inside a text, whatever its key.
pub(super) fn inner_values(text: &[u8]) -> Vec<SecretBytes> {
    let tokens = validity::jwts(text).take(MAX_EACH).map(|(token, _)| token.to_vec().into());
    tokens.chain(embedded(text, false).into_iter().map(|it| it.value)).collect()
}

/// The credentials inside a URL, a connection string or a configuration file. In a program, only a string can be one.
fn embedded(text: &[u8], is_program: bool) -> Vec<Item> {
    let found = within_limit(text, MAX_CANDIDATES);
    let has_secret = found.iter().any(|(clue, _)| clue.to_string().to_lowercase().contains("secret"));
    let settings = Vec::from_iter(DIRECTIVES.into_iter().filter(|word| is_setting(text, word)));
    let kind = |clue: &Clue, value: &SecretBytes| match clue {
        Clue::Login => (!text.starts_with(b"mailto:")).then_some(Kind::Password),
        Clue::User => Some(Kind::Token),
        Clue::Directive(word) => settings.contains(word).then_some(Kind::Password),
        Clue::Quotes => None,
        Clue::Name(_) if is_program && !is_assigned_string(text, value.expose()) => None,
        Clue::Name(name) => match name.as_str() {
            "Basic" | "registry" => Some(Kind::Password),
            // A registry's login is found again after decoding.
            "auth" if basic_password(value).is_some() => None,
            _ => match Hint::of(name) {
                Hint::Credential(kind) => Some(kind),
                Hint::AccessKey => (!has_secret).then_some(Kind::Key),
                Hint::NoCredential | Hint::None => None,
            },
        },
    };

    let literals = found.iter().filter(|(_, value)| is_literal(value.expose().trim_ascii()));
    let items =
        literals.filter_map(|(clue, value)| Some(Item::new(kind(clue, value)?, value.expose().trim_ascii())));
    let stated = statements::passwords(text, MAX_CANDIDATES).filter(|it| is_literal(it));
    items.chain(stated.map(|it| Item::new(Kind::Password, it))).chain(webhooks(text).take(MAX_EACH)).collect()
}

/// Whether `value` occurs in quotes after the sign of an assignment.
fn is_assigned_string(text: &[u8], value: &[u8]) -> bool {
    memmem::find_iter(text, value).take(MAX_EACH).any(|at| match &text[..at] {
        [before @ .., b'"' | b'\''] => matches!(before.trim_ascii_end(), [.., b'=' | b':' | b'>']),
        _ => false,
    })
}

/// Whether the directive `word` starts a line or is part of a `.netrc`, rather than of a sentence.
fn is_setting(text: &[u8], word: &str) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_start);
    let start = format!("{word} ");
    lines.any(|line| line.starts_with(start.as_bytes()) || line.starts_with(b"machine "))
}

/// Whether a setting's value is the credential itself, and no variable, call, placeholder or number.
fn is_literal(value: &[u8]) -> bool {
    let name = value.iter().take_while(|it| it.is_ascii_alphabetic() || b"_.".contains(it)).count();
    let is_call = 3 <= name && matches!(value[name..], [b'(' | b'[', b'"' | b'\'' | b')' | b'$', ..]);
    let is_method = value[..name].contains(&b'.') && value.get(name) == Some(&b'(') && value.ends_with(b")");
    let is_variable = matches!(value, [b'$', rest @ ..] if rest.iter().all(|it| it.is_ascii_alphanumeric() || b"_{}\"".contains(it)));
    let is_placeholder =
        matches!(value, [b'<', .., b'>'] | [b'%', .., b'%'] | [b'`', ..] | [b'$', b'_', b'_', ..]);
    let is_number = value.len() <= 4 && value.iter().all(u8::is_ascii_digit);
    let is_pem = value.starts_with(ENCODED_PEM) || memmem::find(value, b"-----BEGIN").is_some();
    !(is_call || is_method || is_variable || is_placeholder || is_number || is_pem || is_unset(value))
}

fn is_unset(value: &[u8]) -> bool {
    let is_keyword = KEYWORDS.split(' ').any(|it| it.as_bytes().eq_ignore_ascii_case(value));
    value.is_empty() || is_keyword || is_template(value) && matches!(value.last(), Some(b'}' | b')'))
}

fn is_random(text: &[u8]) -> bool {
    let mut runs = text.split(|it| !it.is_ascii_alphanumeric() && !b"+/".contains(it));
    runs.any(|run| {
        let changes = run.windows(2).filter(|it| it[0].is_ascii_lowercase() != it[1].is_ascii_lowercase());
        MIN_RANDOM_BYTES <= run.len()
            && run.iter().any(u8::is_ascii_digit)
            && run.len() <= 4 * changes.count()
    })
}

fn is_connection_string(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| ConnectionString::parse(text).is_some())
}

fn is_keystore(key: &str) -> bool {
    has_extension(key, "jks keystore p12 pfx") && !key.to_lowercase().contains("trust")
}

fn has_extension(key: &str, extensions: &str) -> bool {
    split(key).last().is_some_and(|it| is_among(it, extensions))
}

/// The hashes in the lines `USER:HASH` of an htpasswd file. If the key `names_users`, also the passwords of a list such
/// as `USER:PASSWORD,USER:PASSWORD`.
fn user_list(text: &[u8], names_users: bool) -> impl Iterator<Item = Item> {
    let has_passwords = names_users && !text.iter().any(|it| b" {".contains(it));
    let users = text.split(move |byte| *byte == b'\n' || has_passwords && *byte == b',');
    let values = users.filter_map(|user| Some(user.split(|byte| *byte == b':').nth(1)?.trim_ascii_end()));
    let items = values.filter(|it| !it.is_empty()).map(|it| Item::new(Kind::Password, it));
    items.filter(move |it| has_passwords || it.kind == Kind::PasswordHash)
}

/// The URLs of incoming webhooks, whose path is their credential.
fn webhooks(text: &[u8]) -> impl Iterator<Item = Item> {
    let words = text.split(|it| it.is_ascii_whitespace() || b"\"'=".contains(it));
    let urls = words.filter(|it| it.starts_with(b"https://") && memmem::find(it, b"hook").is_some());
    urls.filter(|url| url.split(|it| *it == b'/').skip(3).any(is_random)).map(|it| Item::new(Kind::Token, it))
}

/// Blanks the comment lines of a file, which often show examples, and the messages of a script.
fn without_comments(text: &[u8]) -> SecretBytes {
    if !text.trim_ascii().contains(&b'\n') || str::from_utf8(text).is_err() {
        return text.to_vec().into();
    }
    let is_comment =
        |line: &[u8]| matches!(line.trim_ascii_start(), [b'#' | b';', ..] | [b'/', b'/', b' ', ..]);
    let is_message = |line: &[u8]| {
        line.trim_ascii_start().starts_with(b"echo ") && !line.iter().any(|it| b">|&;\\".contains(it))
    };
    let lines = text
        .split(|byte| *byte == b'\n')
        .map(|line| if is_comment(line) || is_message(line) { &[] } else { line });
    Vec::from_iter(lines).join(&b'\n').into()
}

/// Joins each private key with its certificate, which is in the same file or in one with a similar name. Any other
/// certificate is public, and counts only in `tls.crt`. Each result has the Secret's key that dates it.
fn certificates<'a>(files: &[(&'a String, Pem)]) -> Vec<(&'a String, Item)> {
    let stem = |key: &str| Vec::from_iter(split(key).into_iter().filter(|it| !is_among(it, FILE_WORDS)));
    let public = files.iter().filter(|(_, pem)| pem.keys.is_empty());
    let public = Vec::from_iter(public.map(|(key, pem)| (*key, pem, stem(key))));
    let own = Vec::from_iter(public.iter().filter(|(.., stem)| !stem.iter().any(|it| it == "ca")));
    let authorities = public.iter().filter(|(.., stem)| stem.iter().any(|it| it == "ca"));
    let authorities = Vec::from_iter(authorities.map(|(_, pem, _)| *pem));
    let is_one_pair = files.len() - public.len() == 1 && own.len() == 1;

    let mut found = Vec::new();
    for (key, pem) in files.iter().filter(|(_, pem)| !pem.keys.is_empty()) {
        let name = stem(key);
        let partner =
            public.iter().take(MAX_BLOCKS).find(|(.., stem)| *stem == name).or(is_one_pair.then(|| own[0]));
        let (place, certificates) = match partner {
            Some((other, public, _)) if !pem.has_certificate() => (*other, public.certificates(&authorities)),
            _ => (*key, pem.certificates(&authorities)),
        };
        found.extend(pem.keys.iter().map(|private| match certificates.of_key(Some(private)) {
            Some(certificate) => (place, Item::dated(Kind::Certificate)(certificate)),
            None if pem.has_pgp_key => (*key, Item::unreadable(Kind::PrivateKey, private.expose())),
            None => (*key, Item::new(Kind::PrivateKey, private.expose())),
        }));
    }
    if let Some((key, pem, _)) = public.iter().find(|(key, ..)| *key == "tls.crt")
        && !found.iter().any(|(place, _)| place == key)
    {
        found.extend(
            pem.certificates(&authorities).of_key(None).map(|it| (*key, Item::dated(Kind::Certificate)(it))),
        );
    }
    found
}
