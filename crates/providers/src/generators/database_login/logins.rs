//! The logins of one role, their marks, and which of them can be issued. Pure.

use std::collections::BTreeMap;

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::spec::Spec;
use crate::contract::{Claim, Result, config};
use crate::login::settings::Copied;
use crate::login::sql::{Account, Progress};

/// The most enabled logins of one role, over all namespaces and clusters. The limit ends a loop that keeps losing
/// their records.
const MAX_ENABLED: usize = 100;
/// The most letters in the suffix of a login's name, as in `ROLE_abc`. A list of all such logins still fits a
/// connection's response limit.
const MAX_SUFFIX: usize = 3;
/// For how many whole days an operator's confirmation that it still keeps a database login holds. After that, the login
/// is reported as overdue.
const DUE_DAYS: i64 = 7;
/// How many further logins are issued before the name of a leaked one is reused. A pooler would let its old clients in
/// again under that name.
const LEAKED_REST: u64 = 20;
const SECONDS_PER_DAY: i64 = 86_400;
/// The ID of a password that Coffer has not set. A digest would allow guesses at the password, because a GeneratorState
/// is not secret.
pub(super) const ORIGINAL: &str = "original";

/// Identifies one issued database credential. It is stored in the GeneratorState, so that the credential can be
/// revoked.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) username: String,
    /// A random ID of this credential, so that a late revocation leaves a later one with the same user name alone.
    pub(super) id: String,
    pub(super) claim: Claim,
}

/// Coffer's note on a database login, which the server stores and which says who owns it. The namespace never comes
/// from a GeneratorState, which a tenant can write.
///
/// Earlier releases write only the namespace and the state, and ignore the other members.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Mark {
    #[serde(rename = "coffer.dev/namespace")]
    pub(super) namespace: String,
    #[serde(flatten)]
    pub(super) state: State,
    #[serde(rename = "coffer.dev/copied", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) copied: Vec<Copied>,
    #[serde(rename = "coffer.dev/database", default, skip_serializing_if = "Option::is_none")]
    pub(super) database: Option<String>,
    /// A counter that orders the logins of one namespace by when they were issued.
    #[serde(rename = "coffer.dev/serial", default)]
    pub(super) serial: u64,
    /// The Unix time until which the operator has promised to keep the login. It extends this regularly, so a past time
    /// suggests a leftover.
    #[serde(rename = "coffer.dev/due", default, skip_serializing_if = "Option::is_none")]
    pub(super) due: Option<i64>,
    /// Whether it was Coffer that disabled the login. Somebody else may have done so on purpose.
    #[serde(rename = "coffer.dev/retired", default, skip_serializing_if = "Option::is_none")]
    pub(super) is_retired: Option<bool>,
    /// If the login was disabled because it had leaked, the namespace's highest `serial` at that time. Its name is not
    /// reused until many more logins were issued.
    #[serde(rename = "coffer.dev/leaked", default, skip_serializing_if = "Option::is_none")]
    pub(super) leaked_at: Option<u64>,
    /// Whether pods of the namespace may still have the role's own password, which this login replaces.
    #[serde(rename = "needsOriginal", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) needs_original: bool,
}

impl Mark {
    pub(super) fn encode(&self) -> String {
        json!(self).to_string()
    }
}

/// Returns the Unix time until which an operator promises to keep a login that it confirms `now`. It changes once a
/// day, so an idle login causes no more writes than that.
pub(super) fn due(now: Timestamp) -> i64 {
    (now.as_second() / SECONDS_PER_DAY + 1 + DUE_DAYS) * SECONDS_PER_DAY
}

pub(super) struct Login {
    pub(super) is_enabled: bool,
    pub(super) mark: Option<Mark>,
}

/// The logins of a role, as one namespace sees them.
pub(super) struct Logins<'a> {
    spec: &'a Spec,
    namespace: &'a str,
    by_name: BTreeMap<String, Login>,
}

impl<'a> Logins<'a> {
    pub(super) fn new(spec: &'a Spec, namespace: &'a str, accounts: Vec<Account>) -> Self {
        let own = accounts.into_iter().filter(|account| is_login_of(spec, &account.name));
        let by_name = own.map(|Account { name, is_enabled, mark }| {
            (name, Login { is_enabled, mark: serde_json::from_str(&mark).ok() })
        });
        Self { spec, namespace, by_name: by_name.collect() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Login> {
        self.by_name.get(name)
    }

    /// The marks of this namespace, each with whether its login is enabled.
    pub(super) fn own(&self) -> impl Iterator<Item = (&Mark, bool)> {
        let marked = self.by_name.iter().filter_map(|(name, login)| {
            let mark = login.mark.as_ref().filter(|it| it.state.username == *name)?;
            Some((mark, login.is_enabled))
        });
        marked.filter(|(mark, _)| mark.namespace == self.namespace)
    }

    /// Another namespace whose pods may still have the role's own password.
    pub(super) fn other_that_needs_original(&self) -> Option<&str> {
        let mut marks = self.by_name.values().filter(|it| it.is_enabled).filter_map(|it| it.mark.as_ref());
        marks.find(|it| it.needs_original && it.namespace != self.namespace).map(|it| it.namespace.as_str())
    }

    pub(super) fn last_serial(&self) -> u64 {
        self.own().map(|(mark, _)| mark.serial).max().unwrap_or_default()
    }

    /// Chooses the name of the role's next login: the first that does not exist, or whose disabled login can be used
    /// again.
    pub(super) fn free_name(&self) -> Result<String> {
        let role = &self.spec.role;
        let enabled = self.by_name.values().filter(|it| it.is_enabled && it.mark.is_some());
        if MAX_ENABLED <= enabled.count() {
            return Err(config(format!(
                "the role {role:?} has {MAX_ENABLED} enabled logins, which is the limit. Revoke its leftovers, or use \
                 another role"
            )));
        }

        let room = self.spec.suffix_room().min(MAX_SUFFIX);
        let suffixes = (0..).map(suffix).take_while(|it| it.len() <= room);
        let mut names = suffixes.map(|suffix| self.spec.prefix() + &suffix);
        let free = names.find(|name| self.get(name).is_none_or(|login| self.is_reusable(login)));
        free.ok_or_else(|| {
            config(format!("the role {role:?} has no name left for a login. Drop its disabled logins"))
        })
    }

    /// Returns whether the login that `state` is about to enable is absent, disabled or already enabled by an earlier
    /// attempt. `None` if its name belongs to something else.
    pub(super) fn progress(&self, state: &State) -> Option<Progress> {
        let Some(login) = self.get(&state.username) else {
            return is_login_of(self.spec, &state.username).then_some(Progress::Absent);
        };
        let mark = login.mark.as_ref()?;
        let is_same_issue = mark.namespace == self.namespace && mark.state.id == state.id;
        match login.is_enabled {
            true => is_same_issue.then_some(Progress::Enabled),
            false => (is_same_issue || self.is_reusable(login)).then_some(Progress::Disabled),
        }
    }

    /// Returns the mark of the login that the new one in `state` replaces, and whose settings it gets: the latest for
    /// the same target Secret, if there is one.
    pub(super) fn predecessor(&self, state: &State) -> Option<&Mark> {
        let others = self.own().filter(|(mark, _)| mark.state.username != state.username);
        let likeness = |(mark, is_enabled): &(&Mark, bool)| {
            (mark.state.claim.target == state.claim.target, *is_enabled, mark.serial)
        };
        others.max_by_key(likeness).map(|(mark, _)| mark)
    }

    /// Whether a disabled login may be issued again. A login keeps its grants and its views, so it never passes to
    /// another namespace or database.
    fn is_reusable(&self, login: &Login) -> bool {
        let Some(mark) = login.mark.as_ref().filter(|_| !login.is_enabled) else { return false };
        mark.namespace == self.namespace
            && mark.database.as_ref().is_none_or(|it| *it == self.spec.database)
            && mark.is_retired != Some(false)
            && mark.leaked_at.is_none_or(|it| it.saturating_add(LEAKED_REST) <= self.last_serial())
    }
}

/// Whether `name` has the form of a login of the role. Another role can have a name with the same prefix.
pub(super) fn is_login_of(spec: &Spec, name: &str) -> bool {
    name.strip_prefix(&spec.prefix()).is_some_and(|suffix| {
        (1..=MAX_SUFFIX).contains(&suffix.len()) && suffix.bytes().all(|it| it.is_ascii_lowercase())
    })
}

/// Returns the suffix of a role's login with this index: `a` to `z`, then `aa` and so on.
fn suffix(index: usize) -> String {
    const LETTERS: &[u8; 26] = b"abcdefghijklmnopqrstuvwxyz";
    let mut text = (index / LETTERS.len()).checked_sub(1).map(suffix).unwrap_or_default();
    text.push(LETTERS[index % LETTERS.len()].into());
    text
}

#[cfg(test)]
mod tests {
    use serde_json::Value as Json;

    use super::*;

    /// The free name if the role has `count` logins, whose marks are those of db8ef8e2 with these `members`.
    fn free_name(role: &str, count: usize, is_enabled: bool, members: &Json) -> Result<String> {
        let spec = json!({"engine": "mysql", "host": "db", "database": "shop", "role": role,
            "adminSecretRef": {"name": "admin"}});
        let spec = serde_json::from_value(spec).unwrap();
        let account = |index| {
            let name = format!("{role}_{}", suffix(index));
            let mut mark = json!({"coffer.dev/namespace": "ns", "username": name, "id": "1",
                "claim": {"owner": "ExternalSecret/db", "target": "Secret/db"}});
            mark.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
            Account { name, is_enabled, mark: mark.to_string() }
        };
        Logins::new(&spec, "ns", (0..count).map(account).collect()).free_name()
    }

    #[test]
    fn only_a_login_that_coffer_has_retired_for_this_namespace_and_database_is_used_again() {
        for (is_enabled, members, expected) in [
            (false, json!({}), "app_a"),
            (false, json!({"coffer.dev/retired": true, "coffer.dev/database": "shop"}), "app_a"),
            (true, json!({"coffer.dev/retired": true}), "app_b"),
            (false, json!({"coffer.dev/retired": false}), "app_b"),
            (false, json!({"coffer.dev/leaked": 1, "coffer.dev/serial": 20}), "app_b"),
            (false, json!({"coffer.dev/leaked": 1, "coffer.dev/serial": 21}), "app_a"),
            (false, json!({"coffer.dev/database": "billing"}), "app_b"),
            (false, json!({"coffer.dev/namespace": "other"}), "app_b"),
            (false, json!({"coffer.dev/namespace": null}), "app_b"),
        ] {
            assert_eq!(free_name("app", 1, is_enabled, &members).unwrap(), expected, "{members}");
        }
    }

    #[test]
    fn the_names_and_the_enabled_logins_of_a_role_are_limited() {
        let foreign = json!({"coffer.dev/namespace": "other"});
        let longest = "r".repeat(30);
        for (role, count, is_enabled, expected) in [
            ("app", 26, false, "app_aa"),
            ("app", 702, false, "app_aaa"),
            ("app", 99, true, "app_cv"),
            ("app", 100, true, "use another role"),
            (&longest, 25, false, "r_z"),
            (&longest, 26, false, "Drop its disabled logins"),
        ] {
            let found = free_name(role, count, is_enabled, &foreign).unwrap_or_else(|it| it.to_string());
            assert!(found.ends_with(expected), "{found}");
        }
    }
}
