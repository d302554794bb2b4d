//! The mark of an account with two passwords, which says which issue has set each of them. Pure.

use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::logins::{ORIGINAL, State};
use crate::contract::Claim;
use crate::login::sql::User;

/// How many earlier passwords an account's mark remembers, so that a repeated revocation has the same result.
const MAX_ENDED: usize = 8;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Mark {
    #[serde(rename = "coffer.dev/namespace")]
    pub(super) namespace: String,
    /// The passwords that Coffer has set or begun to set on this account, with the latest last.
    #[serde(rename = "coffer.dev/issues")]
    issues: Vec<Issue>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Issue {
    #[serde(flatten)]
    state: State,
    setting: Setting,
    /// The Unix time until which the operator has promised to keep the password, which it extends regularly. `None`
    /// once Coffer no longer needs the password.
    pub(super) due: Option<i64>,
    /// Whether Coffer has begun to remove its password.
    #[serde(rename = "removed")]
    pub(super) is_removed: bool,
}

/// How far Coffer has come in adding a password to an account. MySQL salts a password itself, so the hash is known only
/// after the statement.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Setting {
    /// The password is about to be added alongside the hash with this fingerprint.
    Beside(String),
    /// The password is set, and its hash has this fingerprint.
    Done(String),
    Cancelled,
}

/// A password that the server accepts.
pub(super) struct Password {
    pub(super) hash: SecretBytes,
    pub(super) state: State,
    pub(super) keeper: Keeper,
}

/// Who still needs one of a database account's passwords, which decides whether a rotation may replace it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Keeper {
    /// Coffer has not set the password.
    Unknown,
    /// An operator keeps the password, and has promised to until this Unix time.
    Operator(i64),
    /// Coffer no longer needs the password, but has left it because it was the account's last.
    Nobody,
}

pub(super) fn fingerprint(bytes: &[u8]) -> String {
    HEXLOWER.encode(&digest(&SHA256, bytes).as_ref()[..16])
}

impl Mark {
    pub(super) fn issue(&mut self, id: &str) -> Option<&mut Issue> {
        self.issues.iter_mut().find(|it| it.state.id == id)
    }

    /// Whether the account's mark explains why the password with this `id` is not on the server: Coffer has removed it,
    /// or never set it. If not, somebody else may have set the same password with another salt.
    pub(super) fn explains_absence(&self, id: &str) -> bool {
        self.issues.iter().any(|it| it.state.id == id && (it.is_removed || it.setting == Setting::Cancelled))
    }

    /// Notes in the account's mark that the password of `state` is about to be added beside `kept`, so that an
    /// interrupted attempt can be recognized. The operator promises to keep it until the Unix time `due`.
    pub(super) fn begin(&mut self, state: &State, kept: &Password, due: i64) {
        self.issues.retain(|it| it.state.id != state.id);
        if MAX_ENDED < self.issues.len()
            && let Some(oldest) = self.issues.iter().position(|it| it.state.id != kept.state.id)
        {
            self.issues.remove(oldest);
        }
        let setting = Setting::Beside(fingerprint(kept.hash.expose()));
        self.issues.push(Issue { state: state.clone(), setting, due: Some(due), is_removed: false });
    }

    /// Matches the password hashes that `user` has on the server with the account's mark, and returns each password
    /// with who set it. For each password that Coffer had begun to add, it records whether that happened.
    pub(super) fn compare(&mut self, user: &User) -> Vec<Password> {
        let mut hashes = user.hashes.clone();
        hashes.dedup();
        let present = Vec::from_iter(hashes.iter().map(|it| fingerprint(it.expose())));
        for issue in &mut self.issues {
            if let Setting::Beside(kept) = &issue.setting {
                let added = present.iter().find(|it| *it != kept).filter(|_| present.contains(kept));
                issue.setting = added.cloned().map_or(Setting::Cancelled, Setting::Done);
            }
        }

        let password = |(hash, setting)| match self.issues.iter().find(|it| it.setting == setting) {
            Some(issue) => Password {
                hash,
                state: issue.state.clone(),
                keeper: issue.due.map_or(Keeper::Nobody, Keeper::Operator),
            },
            None => {
                let claim = Claim::new(String::new(), String::new());
                let state = State { username: user.name.clone(), id: ORIGINAL.to_owned(), claim };
                Password { hash, state, keeper: Keeper::Unknown }
            }
        };
        hashes.into_iter().zip(present.into_iter().map(Setting::Done)).map(password).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(mark: &mut Mark, hashes: &[&str]) -> Vec<Password> {
        let hashes = hashes.iter().map(|it| (*it).to_owned().into()).collect();
        mark.compare(&User { name: "app".to_owned(), host: "%".to_owned(), plugin: String::new(), hashes })
    }

    fn begin(mark: &mut Mark, id: &str, kept: &str) {
        let kept = compare(mark, &[kept]).remove(0);
        mark.begin(&State { id: id.to_owned(), ..kept.state.clone() }, &kept, 0);
    }

    #[test]
    fn an_interrupted_issue_owns_only_a_password_that_was_added_beside_the_kept_one() {
        for (hashes, expected) in [
            (&["old"][..], &["original"][..]),
            (&["old", "old"], &["original"]),
            (&["new", "old"], &["1", "original"]),
            (&["reset"], &["original"]),
        ] {
            let mut mark = Mark::default();
            begin(&mut mark, "1", "old");
            let mut stored = serde_json::from_str(&serde_json::to_string(&mark).unwrap()).unwrap();
            assert_eq!(
                Vec::from_iter(compare(&mut stored, hashes).into_iter().map(|it| it.state.id)),
                expected
            );
        }
    }

    #[test]
    fn a_password_that_somebody_else_has_set_again_is_not_known_to_be_gone() {
        let mut mark = Mark::default();
        begin(&mut mark, "1", "old");
        compare(&mut mark, &["new", "old"]);
        compare(&mut mark, &["new with another salt"]);
        assert!(!mark.explains_absence("1"));
    }

    #[test]
    fn many_undone_issues_do_not_displace_the_live_one() {
        let mut mark = Mark::default();
        begin(&mut mark, "live", "old");
        compare(&mut mark, &["new", "old"]);
        (0..20).for_each(|id| begin(&mut mark, &id.to_string(), "new"));
        assert_eq!(compare(&mut mark, &["new"])[0].state.id, "live");
        assert_eq!(mark.issues.len(), MAX_ENDED + 1);
    }
}
