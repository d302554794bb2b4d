//! Decides which settings a PostgreSQL login gets.
//!
//! PostgreSQL applies only the settings of the role that logs in, so each issue copies them to the login.
//!
//! | A setting of the login that | is |
//! |---|---|
//! | somebody has made on it | kept |
//! | its predecessor has, unless it is a copy from the role | copied from there |
//! | the role has | copied from the role |
//! | Coffer has copied, and whose source is gone | reset |

#[cfg(feature = "postgresql")]
pub(super) mod copy;

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Key {
    ConnectionLimit,
    Parameter {
        name: String,
        /// The database in which the parameter applies, or `None` for all databases.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        database: Option<String>,
    },
}

impl Key {
    /// The same setting for all databases, which this one overrides.
    fn general(&self) -> Self {
        match self {
            Self::ConnectionLimit => Self::ConnectionLimit,
            Self::Parameter { name, .. } => Self::Parameter { name: name.clone(), database: None },
        }
    }

    /// Whether this setting is a connection limit of 0, which disables one user and must not spread to another.
    fn disables(&self, value: &str) -> bool {
        *self == Self::ConnectionLimit && value == "0"
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConnectionLimit => formatter.write_str("CONNECTION LIMIT"),
            Self::Parameter { name, database: None } => write!(formatter, "{name:?}"),
            Self::Parameter { name, database: Some(database) } => {
                write!(formatter, "{name:?} in the database {database:?}")
            }
        }
    }
}

type Settings = BTreeMap<Key, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Source {
    Role,
    Predecessor,
}

/// A PostgreSQL setting that Coffer has copied to a login from its role or from the login that it replaced. The login's
/// mark records it, to tell it from a setting that a person has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copied {
    setting: Key,
    from: Source,
    /// A digest of the copied value, which shows whether somebody has changed it since. The value itself can be long or
    /// confidential.
    digest: String,
}

impl Copied {
    pub(crate) fn is_from_predecessor(&self) -> bool {
        self.from == Source::Predecessor
    }
}

fn digest_of(value: &str) -> String {
    HEXLOWER.encode(&digest(&SHA256, value.as_bytes()).as_ref()[..8])
}

/// The settings that a PostgreSQL login has on the server, and the record of those that Coffer has copied to it.
struct Login<'a> {
    settings: Settings,
    copied: &'a [Copied],
}

impl Login<'_> {
    /// Where Coffer has copied the present value from. `None` if there is no value, or somebody else has set it.
    fn source(&self, key: &Key) -> Option<Source> {
        let digest = digest_of(self.settings.get(key)?);
        self.copied.iter().find(|it| it.setting == *key && it.digest == digest).map(|it| it.from)
    }

    fn is_manual(&self, key: &Key) -> bool {
        self.settings.contains_key(key) && self.source(key).is_none()
    }

    fn copy_from_role(&self, key: &Key) -> Option<&String> {
        self.settings.get(key).filter(|_| self.source(key) == Some(Source::Role))
    }
}

/// The changes to a PostgreSQL login's settings that are made when it is issued.
struct Plan {
    /// The new value of each setting that changes. `None` resets it.
    changes: BTreeMap<Key, Option<String>>,
    /// The manual settings that keep the login from getting the value that it would otherwise have.
    conflicts: Vec<Key>,
    sources: BTreeMap<Key, Source>,
}

/// Decides which settings a PostgreSQL `login` gets when it is issued, since it inherits none. What somebody has set on
/// it stays. Other settings come from the `predecessor` that it replaces, unless they were copies from the `role`, and
/// else from the `role`. A copy whose source is gone is reset.
///
/// A setting's key applies to one database or, in its `general` form, to all. A value `disables` a user if it is a
/// connection limit of 0, which must not spread to another. A change to `None` is a reset.
fn plan(role: &Settings, login: &Login<'_>, predecessor: &Login<'_>) -> Plan {
    // Collect the value that each setting should have, with where it comes from.
    let mut wanted = BTreeMap::new();
    for (key, value) in &predecessor.settings {
        if predecessor.source(key) != Some(Source::Role) && !key.disables(value) {
            wanted.insert(key, (Source::Predecessor, value));
        }
    }

    for (key, value) in role {
        // A copy for one database would override what somebody has set for all of them.
        let general = key.general();
        let is_general_inherited = matches!(wanted.get(&general), Some((Source::Predecessor, _)));
        let would_override = general != *key && (is_general_inherited || login.is_manual(&general));
        if would_override {
            continue;
        }

        // The logins keep the limit that the role had before it was disabled.
        let value = match key.disables(value) {
            true => predecessor.copy_from_role(key).or_else(|| login.copy_from_role(key)),
            false => Some(value),
        };
        if let Some(value) = value {
            wanted.entry(key).or_insert((Source::Role, value));
        }
    }

    // Compare that with the login. A manual setting, which Coffer has not copied, is never changed.
    let mut plan = Plan { changes: BTreeMap::new(), conflicts: Vec::new(), sources: BTreeMap::new() };
    for key in login.settings.keys() {
        if !login.is_manual(key) && !wanted.contains_key(key) {
            plan.changes.insert(key.clone(), None);
        }
    }
    for (key, (source, value)) in wanted {
        plan.sources.insert(key.clone(), source);
        if login.settings.get(key) == Some(value) {
            continue;
        }
        if login.is_manual(key) {
            plan.conflicts.push(key.clone());
        } else {
            plan.changes.insert(key.clone(), Some(value.clone()));
        }
    }
    plan
}

impl Plan {
    /// Returns the record of copied settings for the login's next mark. It describes the settings `after` the
    /// changes, because the server may reject or reformat one.
    fn record(&self, before: &Login<'_>, after: &Settings) -> Vec<Copied> {
        let copies = after.iter().filter(|(key, _)| !before.is_manual(key));
        let describe = |(key, value): (&Key, &String)| {
            let from = self.sources.get(key).copied().or_else(|| before.source(key))?;
            Some(Copied { setting: key.clone(), from, digest: digest_of(value) })
        };
        copies.filter_map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME[@DATABASE]=VALUE` items. Coffer has copied those that end with `<role` or `<predecessor`.
    fn parse(items: &str) -> (Settings, Vec<Copied>) {
        let mut settings = Settings::new();
        let mut copied = Vec::new();
        for item in items.split_whitespace() {
            let (item, source) = item.split_once('<').unwrap_or((item, ""));
            let (name, value) = item.split_once('=').unwrap();
            let key = match name.split_once('@') {
                None if name == "limit" => Key::ConnectionLimit,
                None => Key::Parameter { name: name.into(), database: None },
                Some((name, database)) => {
                    Key::Parameter { name: name.into(), database: Some(database.into()) }
                }
            };
            if !source.is_empty() {
                let from = if source == "role" { Source::Role } else { Source::Predecessor };
                copied.push(Copied { setting: key.clone(), from, digest: digest_of(value) });
            }
            settings.insert(key, value.to_owned());
        }
        (settings, copied)
    }

    #[test]
    fn a_login_gets_the_settings_of_its_role_and_predecessor_and_keeps_its_own() {
        // The role, the login, its predecessor, the result, and the number of conflicts.
        let cases = [
            ("x=1 y@shop=2 limit=7", "", "", "limit=7<role x=1<role y@shop=2<role", 0),
            ("x=2", "x=1<role y=1<role", "x=1<role y=1<role", "x=2<role", 0),
            ("x=1", "x=5 y=5", "x=1<role", "x=5 y=5", 1),
            ("x=1", "x=5", "x=5", "x=5", 0),
            ("x=1", "x=1<role", "x=5", "x=5<predecessor", 0),
            ("x=1", "", "x=5<predecessor", "x=5<predecessor", 0),
            ("x=1", "x=5<predecessor", "", "x=1<role", 0),
            ("", "x=5", "x=6", "x=5", 1),
            ("x@shop=1", "x=5 x@shop=1<role", "", "x=5", 0),
            ("x@shop=1", "", "x=5", "x=5<predecessor", 0),
            ("x=1 x@shop=2", "", "", "x=1<role x@shop=2<role", 0),
            ("limit=0", "", "", "", 0),
            ("limit=0", "limit=6<role", "limit=7<role", "limit=7<role", 0),
            ("limit=0", "limit=6<role", "", "limit=6<role", 0),
            ("limit=7", "", "limit=0", "limit=7<role", 0),
        ];
        for case @ (role, login, predecessor, result, conflicts) in cases {
            let (settings, copied) = parse(predecessor);
            let predecessor = Login { settings, copied: &copied };
            let (settings, copied) = parse(login);
            let login = Login { settings, copied: &copied };

            let plan = plan(&parse(role).0, &login, &predecessor);
            let mut after = login.settings.clone();
            for (key, value) in plan.changes.clone() {
                match value {
                    Some(value) => after.insert(key, value),
                    None => after.remove(&key),
                };
            }

            let record = plan.record(&login, &after);
            assert_eq!((after, record), parse(result), "{case:?}");
            assert_eq!(plan.conflicts.len(), conflicts, "{case:?}");
        }
    }

    #[test]
    fn a_copy_that_somebody_has_changed_is_kept() {
        let login = Login { settings: parse("x=5").0, copied: &parse("x=1<role").1 };
        let predecessor = Login { settings: Settings::new(), copied: &[] };

        let plan = plan(&Settings::new(), &login, &predecessor);

        assert!(plan.changes.is_empty());
        assert_eq!(plan.record(&login, &login.settings), []);
    }

    #[test]
    fn the_record_omits_a_rejected_copy_and_keeps_one_that_was_not_reset() {
        let (settings, copied) = parse("old=1<role");
        let login = Login { settings, copied: &copied };
        let predecessor = Login { settings: Settings::new(), copied: &[] };

        let plan = plan(&parse("new=1").0, &login, &predecessor);

        assert_eq!(plan.record(&login, &login.settings), copied);
    }
}
