//! How the status of a KMS v2 plugin changes the write key.
//!
//! | Plugin | Reported key ID | Write key | Action |
//! |---|---|---|---|
//! | healthy | valid | has that ID | Extend the write key by three minutes. |
//! | healthy | valid | has another ID, or is missing | Generate a seed. |
//! | unhealthy | valid | is missing | Generate a seed, so that reads work. |
//! | unhealthy | valid | exists | Keep the write key until it expires. |
//! | any | invalid | any | Keep the write key until it expires. |
//!
//! The fourth row differs from upstream, which keeps extending the key of an unhealthy plugin until
//! servers can no longer read each other's values (kubernetes/kubernetes#138950).

use std::time::Duration;

/// How long a write key stays valid after the last healthy status that reported its key ID.
pub(crate) const WRITE_WINDOW: Duration = Duration::from_secs(3 * 60);

/// Whether the plugin reports that it is healthy, in a supported API version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Health {
    /// The plugin is healthy.
    Well,
    /// The plugin is unhealthy, or its API version is unsupported or has changed.
    Unwell,
}

/// Whether the key ID in the plugin's status is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Named {
    /// The key ID is valid.
    Usable,
    /// The key ID is empty or too long.
    Unusable,
}

/// How the current write key relates to the key ID in the plugin's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Held {
    /// There is no write key yet.
    Nothing,
    /// The write key was encrypted under the reported key ID.
    Same,
    /// The write key was encrypted under another key ID.
    Other,
}

/// What a KMS v2 provider does with its write key after it has polled the plugin's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Leave the write key and its expiry unchanged.
    Keep,
    /// Let the write key write for another [`WRITE_WINDOW`], even if it has expired.
    Extend,
    /// Generate a seed and have the plugin encrypt it.
    Generate,
}

/// What a KMS v2 provider does with its write key, for each combination of the plugin's health, its key ID and the
/// current write key.
pub const TABLE: [(Health, Named, Held, Action); 12] = [
    (Health::Well, Named::Usable, Held::Nothing, Action::Generate),
    (Health::Well, Named::Usable, Held::Same, Action::Extend),
    (Health::Well, Named::Usable, Held::Other, Action::Generate),
    (Health::Well, Named::Unusable, Held::Nothing, Action::Keep),
    (Health::Well, Named::Unusable, Held::Same, Action::Keep),
    (Health::Well, Named::Unusable, Held::Other, Action::Keep),
    (Health::Unwell, Named::Usable, Held::Nothing, Action::Generate),
    (Health::Unwell, Named::Usable, Held::Same, Action::Keep),
    (Health::Unwell, Named::Usable, Held::Other, Action::Keep),
    (Health::Unwell, Named::Unusable, Held::Nothing, Action::Keep),
    (Health::Unwell, Named::Unusable, Held::Same, Action::Keep),
    (Health::Unwell, Named::Unusable, Held::Other, Action::Keep),
];

/// Looks up the action for a plugin's status in [`TABLE`].
pub fn action(health: Health, named: Named, held: Held) -> Action {
    let row = TABLE.iter().find(|row| (row.0, row.1, row.2) == (health, named, held));
    row.map_or(Action::Keep, |row| row.3)
}

/// Whether a new seed becomes the write key, which requires that the plugin encrypted it under the key ID of its
/// status. The two can differ during a rotation, and the next status poll then tries again.
pub fn installs(named_in_status: &str, encrypted_under: &str) -> bool {
    named_in_status == encrypted_under
}

/// Whether a write key with this expiry is still valid at `now`.
pub fn may_write(now: Duration, expires: Duration) -> bool {
    now <= expires
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_in_the_table_once() {
        for health in [Health::Well, Health::Unwell] {
            for named in [Named::Usable, Named::Unusable] {
                for held in [Held::Nothing, Held::Same, Held::Other] {
                    let rows = TABLE.iter().filter(|row| (row.0, row.1, row.2) == (health, named, held));
                    assert_eq!(rows.count(), 1, "{health:?} {named:?} {held:?}");
                }
            }
        }
    }

    #[test]
    fn only_a_healthy_plugin_extends_the_write_key() {
        for (health, named, held, action) in TABLE {
            if health == Health::Unwell && held != Held::Nothing {
                assert_eq!(action, Action::Keep, "{named:?} {held:?}");
            }
            if named == Named::Unusable {
                assert_eq!(action, Action::Keep, "{health:?} {held:?}");
            }
            if action == Action::Extend {
                assert_eq!((health, held), (Health::Well, Held::Same));
            }
        }
    }

    #[test]
    fn a_key_writes_up_to_its_time() {
        let second = Duration::from_secs(1);
        assert!(may_write(second, second));
        assert!(!may_write(second + Duration::from_nanos(1), second));
    }
}
