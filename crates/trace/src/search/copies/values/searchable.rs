//! Whether the copies of a password can be found. Pure.

use coffer_inventory::credentials::complete;
use coffer_types::SecretBytes;

use super::Needle;

/// Where a search finds the copies of a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Searchable {
    /// It is too short or too plain for any search.
    Nowhere,
    /// A search for an isolated namespace does not compare it with the values of other namespaces. It is short, or
    /// looks like a text around a short credential.
    WithoutIsolation,
    /// Every search compares it.
    Always,
}

impl Searchable {
    /// Classifies `password`.
    pub fn of(password: &SecretBytes) -> Self {
        let is_whole = |value: &SecretBytes| value.expose() == password.expose().trim_ascii();
        match Needle::distinctive(password) {
            None => Self::Nowhere,
            Some(_) if complete::values(password.expose()).iter().any(is_whole) => Self::Always,
            Some(_) => Self::WithoutIsolation,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_password_that_isolation_compares_is_always_searchable() {
        for (password, expected) in [
            ("secret", Searchable::Nowhere),
            ("Winter2024-x", Searchable::WithoutIsolation),
            ("shopuser:Winter2024-x", Searchable::WithoutIsolation),
            ("7Kq2xWv97Kq2xWv97Kq2xWv9", Searchable::Always),
        ] {
            assert_eq!(Searchable::of(&password.to_owned().into()), expected, "{password}");
        }
    }
}
