//! The credentials inside a longer text, such as a URL, a connection string or a configuration file. Pure.
//!
//! `find` builds on this to classify all values of a Secret, with the names of `kind` and the times of `validity`.
//!
//! It recognizes:
//!
//! - the passwords of URLs and of `USER:PASSWORD@`;
//! - a token in a URL, as in `https://TOKEN@host`, if it has at least 16 bytes and a digit;
//! - what `=` or `:` assigns to a name that ends in `pass`, `password`, `pwd`, `secret`, `token`, `credentials`,
//!   `api_key`, `access_key`, `account_key`, `secret_key` or `private_key`, as in JSON, YAML and `.env` files;
//! - XML elements of those names;
//! - the password in a Docker `auth` or a `Basic` header;
//! - a private key in PEM without headers;
//! - the word after `password`, `requirepass` or `masterauth`.
//!
//! Up to 32 logins and 32 assignments are taken from one value, and those that look like an absolute path are skipped.

pub mod assignment;
mod chain;
pub mod complete;
pub mod escapes;
pub mod find;
pub mod kind;
pub mod validity;

use std::fmt;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use memchr::memmem;

use self::assignment::{Assignment, QUOTES, in_quotes, is_template, until, without_blanks};
use self::escapes::unescaped;
use crate::words::names_inner_credential;

/// The most credentials of each form, such as logins or assignments, that are taken from one text.
const MAX_EACH: usize = 32;
/// The most assignments to a credential's name that are examined in one text.
const MAX_CANDIDATES: usize = 1024;
/// The most bytes that are read on each side of an assignment's sign, since values without an end overlap.
const MAX_REACH: usize = 16 * 1024;
const MAX_NAME_BYTES: usize = 64;
/// The length from which the user of a URL can be a token. A shorter one is taken for a name.
const MIN_TOKEN_BYTES: usize = 16;
/// The dummy password that follows a GitHub token in a URL.
const TOKEN_MARKER: &[u8] = b":x-oauth-basic";
/// The words that precede a password in `.netrc` and `redis.conf`.
const DIRECTIVES: [&str; 3] = ["password", "requirepass", "masterauth"];
const KEY_MARKER: &[u8] = b"PRIVATE KEY-----";
/// The widths at which PEM, OpenSSH and MIME wrap base64, also after an escaped line end.
const KEY_LINE: RangeInclusive<usize> = 64..=77;

/// Why a part of a text is taken for a credential.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clue {
    /// It is the password of `USER:PASSWORD@`.
    Login,
    /// It is the user of a URL without a password, and may as well be a long name.
    User,
    /// It is assigned to this name.
    Name(String),
    /// It follows this word, such as `password` in `.netrc`. The text may as well be a table with other credentials.
    Directive(&'static str),
    /// It is the whole text without its quotes.
    Quotes,
}

impl fmt::Display for Clue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Login => Ok(()),
            Self::User => formatter.write_str("(user)"),
            Self::Name(name) => formatter.write_str(name),
            Self::Directive(word) => write!(formatter, "({word})"),
            Self::Quotes => formatter.write_str("quoted"),
        }
    }
}

/// Extracts the credentials that `text` contains, each with the clue that gave it away.
pub fn within(text: &[u8]) -> Vec<(Clue, SecretBytes)> {
    within_limit(text, MAX_EACH)
}

/// Extracts at most `limit` credentials of each form.
fn within_limit(text: &[u8], limit: usize) -> Vec<(Clue, SecretBytes)> {
    let mut found = Vec::from_iter(logins(text).take(limit));
    found.extend(named_values(text, limit).map(|(name, value)| (Clue::Name(name), value)));
    found.extend(directives(text).take(limit));
    found.extend(basic_headers(text).take(limit));
    found.extend(private_keys(text).take(limit));
    found
}

/// The password of a `USER:PASSWORD@` at the start of `text`, and the token or password of each URL.
fn logins(text: &[u8]) -> impl Iterator<Item = (Clue, SecretBytes)> {
    let password = |text: &[u8]| Some((Clue::Login, login(text)?));
    let urls = memmem::find_iter(text, b"://").map(|at| &text[at + 3..]);
    let in_urls = urls.filter_map(move |url| token(url).map(|it| (Clue::User, it)).or_else(|| password(url)));
    password(text).into_iter().chain(in_urls)
}

/// The values of the assignments and XML elements whose names suggest a credential, each with its name.
fn named_values(text: &[u8], limit: usize) -> impl Iterator<Item = (String, SecretBytes)> {
    let named =
        Assignment::all(text).filter_map(|it| Some((it.name().filter(|it| names_inner_credential(it))?, it)));
    let assignments = Vec::from_iter(named.take(MAX_CANDIDATES).filter_map(credential).take(limit));

    // Docker's configuration has the login to a registry in base64, under the name `auth`.
    let encoded = assignments.iter().filter(|(name, _)| name == "auth");
    let registries = Vec::from_iter(
        encoded.filter_map(|(_, login)| Some(("registry".to_owned(), basic_password(login)?))),
    );

    let elements = memchr::memchr_iter(b'>', text).filter_map(|at| element(text, at)).take(limit);
    assignments.into_iter().chain(registries).chain(elements)
}

/// The word after each occurrence of one of the [`DIRECTIVES`].
fn directives(text: &[u8]) -> impl Iterator<Item = (Clue, SecretBytes)> {
    DIRECTIVES.into_iter().flat_map(move |name| {
        memmem::find_iter(text, name)
            .filter_map(move |at| Some((Clue::Directive(name), directive(text, at, name)?)))
    })
}

/// The password in each value `Basic BASE64` of an `Authorization` header.
fn basic_headers(text: &[u8]) -> impl Iterator<Item = (Clue, SecretBytes)> {
    memmem::find_iter(text, b"Basic ").filter_map(|at| {
        let password = basic_password(&until(&text[at + 6..], b" \t\r\n\"',;\\").to_vec().into())?;
        Some((Clue::Name("Basic".to_owned()), password))
    })
}

/// One line of each PEM private key in `text`, by which a copy of that key can be found.
fn private_keys(text: &[u8]) -> impl Iterator<Item = (Clue, SecretBytes)> {
    let is_in_begin_line = |at: &usize| {
        let label = &text[at.saturating_sub(MAX_NAME_BYTES)..*at];
        memmem::rfind(label, b"END ") < memmem::rfind(label, b"BEGIN ")
    };
    memmem::find_iter(text, KEY_MARKER)
        .filter(is_in_begin_line)
        .filter_map(|at| key_line(&text[at + KEY_MARKER.len()..]))
        .map(|line| (Clue::Name("PEM".to_owned()), line))
}

/// The last full line of the private key whose base64 starts `text`.
///
/// A single line is found in a copy whatever became of the line ends. The first lines are the same in many keys.
fn key_line(text: &[u8]) -> Option<SecretBytes> {
    let body = unescaped(until(text, b"-"));
    let lines = body.expose().split(|byte| byte.is_ascii_whitespace() || *byte == b'\\');
    // A line end that was escaped twice leaves an `n` before the line, so only the last 64 bytes are taken.
    let mut lines = lines.filter(|line| KEY_LINE.contains(&line.len()));
    Some(lines.next_back()?.last_chunk::<64>()?.to_vec().into())
}

/// The password of `USER:PASSWORD` in base64.
fn basic_password(encoded: &SecretBytes) -> Option<SecretBytes> {
    let login = SecretBytes::new(STANDARD.decode(encoded).ok()?);
    Some(login.expose()[memchr::memchr(b':', login.expose())? + 1..].to_vec().into())
}

/// The name and the text of the XML element whose start tag ends at offset `at`, if its name suggests a credential.
fn element(text: &[u8], at: usize) -> Option<(String, SecretBytes)> {
    let before = &text[at.saturating_sub(MAX_NAME_BYTES)..at];
    let name = str::from_utf8(&before[memchr::memrchr(b'<', before)? + 1..]).ok();
    let name = name.filter(|name| !name.contains(['/', ' ', '>']) && names_inner_credential(name))?;
    let value = until(&text[at + 1..], b"<").trim_ascii();
    (!value.is_empty() && !is_indirect(value)).then(|| (name.to_owned(), value.to_vec().into()))
}

/// The word after the directive `name`, which starts at offset `at`. Returns `None` unless white space sets the
/// directive apart and the word is a literal value.
fn directive(text: &[u8], at: usize, name: &str) -> Option<SecretBytes> {
    let after = &text[at + name.len()..];
    let rest = Some(without_blanks(after))
        .filter(|rest| rest.len() < after.len() && text[..at].last().is_none_or(u8::is_ascii_whitespace))?;
    let value = in_quotes(rest).unwrap_or_else(|| until(rest, b" \t\r\n"));
    (!matches!(value, [] | [b'=' | b':', ..]) && !is_indirect(value)).then(|| value.to_vec().into())
}

/// Whether `value` only points to a credential, as a file's path or a placeholder does.
fn is_indirect(value: &[u8]) -> bool {
    // A key in base64 can start with a slash too, but two in five of its characters are capitals.
    let is_path = || {
        value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte))
            && 6 * value.iter().filter(|byte| byte.is_ascii_uppercase()).count() < value.len()
    };
    is_template(value) || (value.starts_with(b"/") && is_path())
}

/// The password of a text that starts with `USER:PASSWORD@`.
fn login(text: &[u8]) -> Option<SecretBytes> {
    let login = user_information(text)?;
    Some(percent_decoded(&login[memchr::memchr(b':', login)? + 1..]))
}

/// The password that [`within`] would wrongly extract from a random password which happens to look like
/// `USER:PASSWORD@HOST`.
///
/// A text counts as random if it has no white space, and either its `key` ends in `password`, or its user or host
/// has unusual symbols.
pub fn accidental_login(key: &str, text: &[u8]) -> Option<SecretBytes> {
    let is_name =
        |name: &[u8], others: &[u8]| name.iter().all(|it| it.is_ascii_alphanumeric() || others.contains(it));
    let user = until(text, b":");
    let host = until(&text[user_information(text)?.len() + 1..], b"/?;");
    let is_word = !text.iter().any(u8::is_ascii_whitespace);
    let has_names = is_name(user, b"._-@$+%='") && is_name(host, b"._-:,()[]'");
    login(text).filter(|_| is_word && (key.to_lowercase().ends_with("password") || !has_names))
}

/// The token of a text that starts with `TOKEN@`, as in the URL of a Git repository or a Sentry project.
fn token(text: &[u8]) -> Option<SecretBytes> {
    let login = user_information(text)?;
    let token = login.strip_suffix(TOKEN_MARKER).unwrap_or(login);
    let is_random = MIN_TOKEN_BYTES <= token.len() && token.iter().any(u8::is_ascii_digit);
    (is_random && !token.contains(&b':') && !is_template(token)).then(|| percent_decoded(token))
}

/// The part before the `@` of a text that starts with the authority of a URL.
fn user_information(text: &[u8]) -> Option<&[u8]> {
    let authority = until(text, b"/ \n\"");
    Some(&authority[..memchr::memrchr(b'@', authority)?])
}

fn percent_decoded(text: &[u8]) -> SecretBytes {
    Vec::from_iter(percent_encoding::percent_decode(text)).into()
}

/// The name and the decoded value of an assignment, if that is a literal one.
fn credential((name, assignment): (&str, Assignment<'_>)) -> Option<(String, SecretBytes)> {
    let Assignment { before, sign, after } = assignment;
    let before = &before[before.len().saturating_sub(MAX_REACH)..];
    let assignment = Assignment { before, sign, after: &after[..after.len().min(MAX_REACH)] };
    let (written, value) = assignment.value(|rest| {
        if assignment.sign == b':' {
            return until(rest, b" \n");
        }
        // The quote of `DSN="host=db password=WORD"` is no part of the word.
        let line = assignment.before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_open = |quote: &u8| memchr::memchr_iter(*quote, line).count() % 2 == 1;
        until(rest, &Vec::from_iter(QUOTES.into_iter().filter(is_open).chain(*b";& \n")))
    });
    (!is_indirect(written)).then(|| (name.to_owned(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_key_gives_its_last_full_line_whatever_its_label_and_escapes() {
        let (first, last) = ("A".repeat(64), "b/".repeat(32));
        for label in ["", "RSA ", "ENCRYPTED SIGSTORE "] {
            let pem = format!(
                "-----BEGIN {label}PRIVATE KEY-----\n{first}\n{last}\n-----END {label}PRIVATE KEY-----\n{first}"
            );
            for text in [pem.replace('\n', r"\n").replace('/', r"\/"), pem.replace('\n', r"\\n"), pem] {
                let found = within(text.as_bytes());
                assert_eq!(
                    Vec::from_iter(found.iter().map(|(_, it)| it.expose())),
                    [last.as_bytes()],
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn overlapping_values_are_cut() {
        let found = within_limit(&b"-password=a".repeat(100_000), usize::MAX);
        assert!(found.len() == MAX_CANDIDATES && found.iter().all(|(_, it)| it.len() == MAX_REACH));
    }

    #[test]
    fn credentials_are_taken_from_common_formats() {
        for (text, expected) in [
            ("pg://app:p%40ss@h/a@b redis://:two@h", "p@ss two"),
            ("app:p@ss@tcp(h:1)/a", "p@ss"),
            (
                "https://ghp_0123456789abcdef@h/a ssh://git@h https://deployment-account@h",
                "ghp_0123456789abcdef",
            ),
            ("https://ghp_0123456789abcdef:x-oauth-basic@h/a", "ghp_0123456789abcdef"),
            ("first.lastname.2026@example.com", ""),
            ("Server=h;Password=p@ss;", "p@ss"),
            ("DB_PASSWORD=\"one\"\nA=\"b\"\nAPI_TOKEN=two\n", "one two"),
            ("Password='a; b';Server=h", "a; b"),
            ("DSN=\"host=h password=one\"", "one"),
            ("password=it's", "it's"),
            ("machine h password\tone\tlogin u", "one"),
            ("requirepass  one", "one"),
            ("Basic dTpvbmU=", "one"),
            ("password='open", "'open"),
            ("[default]\naws_secret_access_key = one\n", "one"),
            ("db:\n  host: h\n  password: one # comment\n  apiKey: 'two'", "one two"),
            (
                r#"{"auths":{"r":{"username":"u","password":"o\"ne","auth":"dTpvbmU="}}}"#,
                "o\"ne dTpvbmU= one",
            ),
            (
                r#"{"private_key":"BEGIN\nEND","private_key_id":"7","universe_domain":"a.example"}"#,
                "BEGIN\nEND",
            ),
            ("<server><id>a</id><password>one</password><password>${PW}</password></server>", "one"),
            ("machine h password one login u", "one"),
            ("port 6379\nrequirepass \"o ne\"\nmasterauth two\nsave 1", "o ne two"),
            ("password = one\ncredentials: two", "one two"),
            ("topologyKey: zone\nkey: name\nsecretName: db\ntoken: /run/token\npassword: ${DB}", ""),
            (r#"{"password": "${DB}", "token": "/run/token"}"#, ""),
            ("token: /var/run/secrets/My-App/token_1.txt\npassword=/pw", ""),
            (
                "secret_access_key = /JalrXUtnFEMI/K7MDENG/bPxRfiCY\npassword=/k3#x!9a",
                "/JalrXUtnFEMI/K7MDENG/bPxRfiCY /k3#x!9a",
            ),
            ("=:", ""),
        ] {
            let found = within(text.as_bytes());
            let found = Vec::from_iter(found.iter().map(|(_, it)| String::from_utf8_lossy(it.expose())));
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }
}
