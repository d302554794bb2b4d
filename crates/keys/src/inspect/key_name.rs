//! Finds the end of a key name. A colon ends it, but names may contain colons too.

use coffer_config::encryption::Transformers;
use coffer_crypto::{Provider, StoredUnder, describe};

/// How k3s and RKE2 end key names after the hour of an RFC 3339 time; `0` stands for any digit.
const TIME_ENDINGS: [&[u8]; 3] = [b":00:00Z:", b":00:00+00:00:", b":00:00-00:00:"];
const CBC_BLOCK: usize = 16;
/// How many bytes after the first colon are searched for the end of an aescbc key's name, which may contain colons.
const MAX_ENDING: usize = 64;

/// Returns the provider and full key name of a stored value, even if no configuration lists the key.
pub(crate) fn stored_under(stored: &[u8], config: Option<&Transformers>) -> Option<StoredUnder> {
    let mut under = config.map_or_else(|| describe(stored, &[]), |config| config.describe(stored))?;
    if under.provider != Provider::Identity {
        let rest = stored.get(under.provider.prefix().len() + under.key_name.len()..)?;
        let length = time_ending(rest).or_else(|| cbc_ending(under.provider, rest)).unwrap_or(0);
        under.key_name.extend(rest[..length].iter().copied().map(char::from));
    }
    Some(under)
}

/// k3s and RKE2 end key names with a time, which contains colons. If `rest` starts with the remainder of such a time,
/// returns how many more bytes belong to the name.
fn time_ending(rest: &[u8]) -> Option<usize> {
    let shape = || rest.iter().map(|byte| if byte.is_ascii_digit() { &b'0' } else { byte });
    TIME_ENDINGS
        .into_iter()
        .find(|ending| shape().take(ending.len()).eq(*ending))
        .map(|ending| ending.len() - 1)
}

/// Finds the end of an aescbc key's name, which may contain colons: it is the first colon that whole cipher blocks
/// follow. Returns how many bytes of `rest` belong to the name.
fn cbc_ending(provider: Provider, rest: &[u8]) -> Option<usize> {
    if provider != Provider::AesCbc {
        return None;
    }
    let mut name = rest.iter().take(MAX_ENDING).take_while(|byte| (b' '..=b'~').contains(*byte)).enumerate();
    name.position(|(at, byte)| *byte == b':' && (rest.len() - at - 1).is_multiple_of(CBC_BLOCK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_colons_and_take_no_ciphertext() {
        for (provider, name) in [
            (Provider::AesCbc, "aescbckey-2026-03-01T10:05:00Z"),
            (Provider::AesCbc, "prod:eu:2"),
            (Provider::AesCbc, "key1"),
            (Provider::Secretbox, "secretboxkey-2026-03-01T10:05:00+02:00"),
            (Provider::AesGcm, "2026-03-01T10:05:00-08:00"),
            (Provider::AesGcm, "key1"),
        ] {
            let stored = format!("{}{name}:{}", provider.prefix(), "abc:".repeat(12));
            assert_eq!(stored_under(stored.as_bytes(), None).expect("a known prefix").key_name, name);
        }
    }
}
