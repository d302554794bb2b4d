//! Which values of a hand-made Secret may be the password of an account. Pure.

use std::cmp::Reverse;

use coffer_types::SecretBytes;

use super::Credential;
use super::connection_string::{ConnectionString, Part, Protocol};
use super::words::mentions_password;
use crate::contract::SecretMap;

/// How many values are tried as the account's password. More failures could lock the account.
const MAX_GUESSES: usize = 2;

/// A login that may work.
pub struct Guess {
    /// The target's value as it is, which may be a whole URL.
    pub value: SecretBytes,
    /// The login that this value amounts to.
    pub credential: Credential,
}

/// The passwords that `target` may have for `user`, with the likeliest first.
pub fn guesses(user: &str, target: &SecretMap) -> Vec<Guess> {
    let mut found = Vec::new();
    for (key, value) in target {
        let key = key.to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| key.contains(word));
        let parsed = str::from_utf8(value.expose()).ok().and_then(ConnectionString::parse);
        let is_url = parsed.is_some();
        let credential = match parsed {
            Some(found) if found.protocol == Some(Protocol::Redis) => None,
            Some(found) => found.value(Part::Password).map(|password| {
                Credential::new(found.value(Part::User).as_deref().unwrap_or(user), password.into())
            }),
            None => mentions_password(&key).then(|| Credential::new(user, value.clone())),
        };
        if let Some(credential) =
            credential.filter(|it| it.username == user && is_searchable(it.password.expose()))
        {
            let rank = Reverse((is_url, has(&["db", "database", "sql"]), Reverse(key.len())));
            found.push((rank, Guess { value: value.clone(), credential }));
        }
    }
    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, guess)| guess).take(MAX_GUESSES).collect()
}

/// Whether the search for a credential's holders can find `value`. That search (`Needle::distinctive`) skips a
/// value that is short or looks like a word.
pub(crate) fn is_searchable(value: &[u8]) -> bool {
    let is_word = value.iter().all(u8::is_ascii_lowercase) || value.iter().all(u8::is_ascii_uppercase);
    value.len() >= if is_word { 16 } else { 8 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_likeliest_passwords_of_a_target_are_tried() {
        let target = [
            ("OTHER_URL", "mysql://other:value-of-other@db/shop"),
            ("URL", "mysql://app:value%2Fof-url@db/shop"),
            ("db-pass", "changeme"),
            ("mysql-password", "value-of-user"),
            ("mysql-root-password", "value-of-root"),
            ("smtp-pass", "value-of-mail"),
        ];
        let target = target.map(|(key, value)| (key.to_owned(), value.to_owned().into())).into();
        let guesses = guesses("app", &target);
        let tried = guesses.iter().map(|it| str::from_utf8(it.credential.password.expose()).unwrap());
        assert_eq!(Vec::from_iter(tried), ["value/of-url", "value-of-user"]);
    }

    #[test]
    fn a_password_that_is_only_in_a_jdbc_string_is_tried() {
        let url = "jdbc:mariadb://db:3306/shop?user=app&password=value%2Fof-url";
        let guesses = guesses("app", &[("URL".to_owned(), url.to_owned().into())].into());
        assert_eq!(guesses[0].credential.password.expose(), b"value/of-url");
    }
}
