//! The words that mean "password" in the name of a key, a variable or a setting. Pure.

/// The names of a login's password, in lower case.
pub const PASSWORD: [&str; 4] = ["password", "passwd", "pass", "pwd"];

/// Whether the lower-case `letters` of a name end in a word for a password or a passphrase.
pub fn ends_with_password(letters: &str) -> bool {
    PASSWORD.iter().chain(&["passphrase"]).any(|word| letters.ends_with(word))
}

/// Whether one lower-case `word` of a name means a password, as `pgpassword` does and `bypass` does not.
pub fn is_password(word: &str) -> bool {
    ["pass", "requirepass", "pw"].contains(&word) || ends_with_password(word) && !word.ends_with("pass")
}

/// Whether a word for a password occurs anywhere in `name`.
pub fn mentions_password(name: &str) -> bool {
    let name = name.to_lowercase();
    PASSWORD.iter().any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_only_ends_in_pass_is_no_password() {
        assert!(["pgpassword", "passwd", "keypassphrase", "pw", "requirepass"].into_iter().all(is_password));
        assert!(!["bypass", "compass", "passport"].into_iter().any(is_password));
    }
}
