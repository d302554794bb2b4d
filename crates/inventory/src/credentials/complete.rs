//! The complete credentials in a value, without a name, a user or a host. Pure.
//!
//! Whoever may compare a guess with these can confirm only a whole, long credential. No part of one is among them, and
//! no text around a short one, because the rest of such a text is usually known: `--requirepass=hunter2` has 21 bytes,
//! of which only seven have to be guessed.

use coffer_types::SecretBytes;
use memchr::memmem;

use super::assignment::{Assignment, until};
use super::{Clue, MAX_EACH, MAX_NAME_BYTES, basic_password, find, is_indirect, login, within};
use crate::words::names_inner_credential;

/// The length of the shortest credential that cannot be guessed.
pub const MIN_BYTES: usize = 20;
/// The most credentials that are taken from one value.
const MAX_VALUES: usize = 256;
/// How far the end of a setting's value is searched for, before it is taken to be that of its line.
const MAX_SETTING_BYTES: usize = 1024;
/// One of these marks a text with `USER:PASSWORD@` as a connection string. A random password can have that form too.
const ADDRESS_MARKS: [&str; 3] = ["://", "@tcp(", "@unix("];
/// The shortest name of a user or a flag. A random password often starts like a shorter one.
const MIN_NAME_BYTES: usize = 5;
/// The shortest host with its port and path. A random password often ends like a shorter one.
const MIN_HOST_BYTES: usize = 8;

/// The credentials of at least [`MIN_BYTES`] inside `text`, and `text` itself if it may be one.
pub fn values(text: &[u8]) -> Vec<SecretBytes> {
    let text = text.trim_ascii();
    let is_long = |value: &SecretBytes| MIN_BYTES <= value.len();
    let is_unguessable = |value: &SecretBytes| {
        let text = value.expose();
        is_long(value) && !is_command(text) && inner(text).iter().chain(&suspected(text)).all(is_long)
    };
    let found = inner(text);
    let whole = (!found.is_empty() || !has_several_parts(text)).then(|| text.to_vec().into());
    found.into_iter().take(MAX_VALUES).chain(whole).filter(is_unguessable).collect()
}

/// Whether `text` has several words or ends with a host. Any part of it can be a short credential that nothing marks.
fn has_several_parts(text: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(text) else { return false };
    let is_host = |it: &str| {
        MIN_HOST_BYTES <= it.len()
            && it.split('/').next().is_some_and(|host| {
                host.contains(['.', ':'])
                    && host
                        .bytes()
                        .all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || b".-:".contains(&it))
            })
    };
    let has_words = text.contains(char::is_whitespace) && !text.contains("-----BEGIN ");
    has_words || text.rsplit_once('@').is_some_and(|(_, end)| is_host(end))
}

/// The credentials inside `text`, of any length.
fn inner(text: &[u8]) -> Vec<SecretBytes> {
    let accident = accident(text);
    let lines = text.split(|byte| *byte == b'\n').filter_map(setting);
    let settings = Vec::from_iter(lines.take(MAX_EACH));
    let is_cut = |value: &SecretBytes| settings.iter().any(|it| it.starts_with(value.expose()));
    let mut found = find::inner_values(text);
    found.retain(|it| !is_cut(it) && Some(it) != accident.as_ref());

    let bearers = memmem::find_iter(text, b"Bearer ").map(|at| until(&text[at + 7..], b" \t\r\n\"',;\\"));
    let others = settings.iter().copied().chain(bearers.take(MAX_EACH)).chain(user_password(text));
    let others = others.chain(arguments(text).take(MAX_EACH));
    found.extend(others.filter(|it| !it.is_empty() && !is_indirect(it)).map(|it| it.to_vec().into()));
    found
}

/// What may be a credential inside `text` too, but is too doubtful to stand for one.
fn suspected(text: &[u8]) -> Vec<SecretBytes> {
    let accident = accident(text);
    let is_printable = |it: &SecretBytes| it.expose().iter().all(u8::is_ascii_graphic);
    let encoded = basic_password(&text.to_vec().into()).filter(is_printable);
    // A setting's value does not end where that of a connection string would.
    let line = setting(text).filter(|_| !text.contains(&b'\n'));
    let is_whole = |(clue, value): &(Clue, SecretBytes)| match clue {
        Clue::Login => Some(value) != accident.as_ref(),
        _ => line.is_none_or(|it| !it.starts_with(value.expose())),
    };
    let found = within(text).into_iter().filter(is_whole).map(|(_, value)| value);
    found.chain(encoded).filter(|it| !it.is_empty()).collect()
}

/// The end of a random password that only looks like `USER:PASSWORD@HOST`.
fn accident(text: &[u8]) -> Option<SecretBytes> {
    login(text).filter(|_| !has_address(text))
}

fn has_address(text: &[u8]) -> bool {
    ADDRESS_MARKS.iter().any(|mark| memmem::find(text, mark.as_bytes()).is_some())
}

/// The value of a line that sets a credential without quotes, as in an INI, `.env` or YAML file. It includes spaces, `&`
/// and `;`, unless a comment or another setting follows them.
fn setting(line: &[u8]) -> Option<&[u8]> {
    let assignment = Assignment::first(line.trim_ascii()).filter(|it| !it.is_quoted())?;
    let name = assignment.name().filter(|it| names_inner_credential(it))?;
    let rest = assignment.after.trim_ascii();
    let ends_at = |at: usize| match &rest[at..] {
        [b' ', b'#' | b';', ..] | [b';'] => true,
        [b' ' | b';' | b'&', next @ ..] => Assignment::first(&next[..next.len().min(MAX_NAME_BYTES)])
            .is_some_and(|it| {
                let is_name = it.before.iter().all(|it| it.is_ascii_alphabetic() || b" _-".contains(it));
                it.sign == b'=' && is_name && 3 <= it.before.len()
            }),
        _ => false,
    };
    let starts_line =
        matches!(assignment.before.trim_ascii_end().strip_suffix(name.as_bytes())?, b"" | b"export ");
    let end = || (0..rest.len().min(MAX_SETTING_BYTES)).find(|at| ends_at(*at)).unwrap_or(rest.len());
    starts_line.then(|| &rest[..end()]).filter(|it| !it.is_empty())
}

/// The words of a command line that follow a flag such as `--token`.
fn arguments(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let words = || text.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
    words().zip(words().skip(1)).filter_map(|(flag, word)| {
        let name = str::from_utf8(flag.strip_prefix(b"--")?).ok()?;
        let takes_credential = is_name(name.as_bytes()) && names_inner_credential(name);
        let quoted = [b"\"", b"'"].into_iter().find_map(|it| word.strip_prefix(it)?.strip_suffix(it));
        (takes_credential && !word.starts_with(b"--")).then(|| quoted.unwrap_or(word))
    })
}

/// The password of a text that is `USER:PASSWORD`.
fn user_password(text: &[u8]) -> Option<&[u8]> {
    let Assignment { before: user, sign, after: password } = Assignment::first(text)?;
    let is_word = !password.iter().any(|it| it.is_ascii_whitespace() || *it == b':');
    (sign == b':' && is_name(user) && is_word && !has_address(text)).then_some(password)
}

/// Whether `text` has the flags of a command line, of which any can take a password.
fn is_command(text: &[u8]) -> bool {
    let is_word = !text.iter().any(u8::is_ascii_whitespace);
    text.split(u8::is_ascii_whitespace).any(|word| match word {
        [b'-', b'-', flag @ ..] if is_word => flag.contains(&b'=') && is_name(until(flag, b"=")),
        [b'-', b'-', first, ..] | [b'-', first, ..] => !is_word && first.is_ascii_lowercase(),
        _ => false,
    }) && memmem::find(text, b"-----BEGIN ").is_none()
}

fn is_name(text: &[u8]) -> bool {
    MIN_NAME_BYTES <= text.len()
        && text[0].is_ascii_lowercase()
        && text.iter().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || b"._-".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: &str = "Zq7madeUp4Lx9-b81f02c6d5e34a77";

    fn found(text: &str) -> Vec<String> {
        values(text.as_bytes()).iter().map(|it| String::from_utf8_lossy(it.expose()).into_owned()).collect()
    }

    #[test]
    fn a_long_credential_is_taken_whole_from_a_file() {
        let symbols = "Zq7madeUp4Lx9-b81f02c6&d5 e3;4a77";
        for (form, value) in [
            ("[api]\nurl = https://api.example.test\ntoken = {}\ntimeout = 30\n", LONG),
            ("db:\r\n  password: {} # rotated\r\n  host: db\r\n", symbols),
            ("A=1\nexport DB_PASSWORD={}\n", symbols),
            ("{\"apiKey\": \"{}\", \"password\": \"short\"}", symbols),
            ("Password={};Server=db", LONG),
            ("password={} host=db", LONG),
            ("headers:\n  Authorization: Bearer {}\n", LONG),
            ("db:5432:shop:app:{}", LONG),
            ("redis-server --requirepass={} --save 1", LONG),
            ("backup --token {} --verbose", LONG),
            ("redis-server --requirepass '{}'", LONG),
            ("<server><password>{}</password></server>", LONG),
            ("shop-app:{}", LONG),
        ] {
            let text = form.replace("{}", value);
            let mut inside = found(&text);
            inside.retain(|it| it != text.trim_ascii());
            inside.dedup();
            assert_eq!(inside, [value], "{form}");
        }
    }

    #[test]
    fn a_text_around_a_short_credential_is_no_value() {
        for text in [
            "--requirepass=hunter2",
            "--unknown-flag=hunter2",
            "redis-server --requirepass hunter2",
            "redis-cli -h redis.shop.svc -a hunter2",
            "postgres://app:hunter2@db.shop.svc/shop",
            "[api]\nurl = https://api.example.test\ntoken = hunter2\n",
            "[api]\nurl = https://api.example.test\npassword = 1234\n",
            "Authorization: Bearer hunter2",
            "administrator:hunter2",
            "YWRtaW5pc3RyYXRvcjpodW50ZXIy",
            "{\"auth\": \"YWRtaW5pc3RyYXRvcjpodW50ZXIy\"}",
            "token: https://app:hunter2@db.shop.svc",
            "db.shop.svc:5432:shop:app:hunter2",
            "machine db.shop.svc user app pw hunter2",
            "app/hunter2@db.shop.svc:1521/XE",
            "app:hunter2@db.shop.svc:5432",
        ] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }

    #[test]
    fn a_random_password_is_never_split() {
        for text in [
            "q7Rw:0-b81f02c6d5e34a77c19e@Ok2I",
            "-q7Rw=b81f02c6d5e34a77c19e",
            "ab:b81f02c6d5e34a77c19e0",
            LONG,
        ] {
            assert_eq!(found(text), [text]);
        }
    }
}
