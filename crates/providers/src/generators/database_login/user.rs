//! An existing account whose two passwords take turns. Nothing else about it changes, and it always keeps one.

use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::administer;
use super::logins::{self, State};
use super::passwords::{Keeper, Mark, Password, fingerprint};
use super::spec::Spec;
use crate::contract::{
    Cause, Generated, ProviderContext, ProviderError, Result, SecretMap, ValidCredential, config,
};
use crate::login::Outcome;
use crate::login::guesses::{Guess, guesses};
use crate::login::sql::{Connection, TwoPasswords, User};

/// The number of characters of its ID by which a leftover password is named.
const NAME_LENGTH: usize = 8;

/// A MySQL or MariaDB account whose two passwords Coffer rotates, with its mark. No other connection of Coffer changes
/// them while this value exists.
pub(super) struct Account<'a> {
    server: Box<dyn TwoPasswords>,
    context: &'a ProviderContext,
    namespace: &'a str,
    user: User,
    mark: Mark,
    passwords: Vec<Password>,
}

impl<'a> Account<'a> {
    pub(super) async fn lock(
        server: Box<dyn Connection>,
        spec: &Spec,
        context: &'a ProviderContext,
    ) -> Result<Self> {
        let (Some(mut server), Some(name)) = (server.with_two_passwords(), &spec.user) else {
            return Err(config("user needs a server that has two passwords for an account"));
        };
        server.lock(name).await?;
        let Some(user) = server.user(name, spec.user_host.as_deref()).await? else {
            let host =
                spec.user_host.as_ref().map(|it| format!(" with the userHost {it:?}")).unwrap_or_default();
            // A renamed account keeps its passwords.
            let error = config(format!("user: the account {name:?}{host} does not exist"));
            return Err(error.caused_by(Cause::StaysValid));
        };

        // Without a readable mark, all passwords are somebody else's.
        let text = server.read_mark(&mark_name(&user)).await?.unwrap_or_default();
        let mut mark: Mark = serde_json::from_str(&text).unwrap_or_default();
        let passwords = mark.compare(&user);
        Ok(Self { server, context, namespace: context.namespace(None)?, user, mark, passwords })
    }

    /// Returns the states of the account's two passwords if both are still needed, so that one has to be revoked before
    /// another is added.
    pub(super) fn occupants(&self) -> Result<Option<Vec<Json>>> {
        self.require_no_other_owner()?;
        Ok(self.kept_at_issue().is_none().then(|| self.passwords.iter().map(|it| json!(it.state)).collect()))
    }

    /// Fails if the account could not get another password, even after one was released.
    pub(super) async fn check_issue(&mut self, spec: &Spec) -> Result<()> {
        self.server.require_rights(&spec.role).await?;
        self.require_no_other_owner()
    }

    /// Adds `password` to the account as its second one, and records it in the mark under the ID in `state`. It can be
    /// repeated.
    pub(super) async fn add(mut self, state: &State, password: &str) -> Result<()> {
        self.require_no_other_owner()?;
        // On MySQL, repeating the statement would evict the password that is in use.
        if self.has(state) {
            return self.write_mark().await;
        }
        let Some(kept) = self.kept_at_issue() else {
            let error = ProviderError::retryable(
                "somebody else has just given the account a second password".to_owned(),
            );
            return Err(error.caused_by(Cause::NameTaken));
        };

        let kept = self.passwords.swap_remove(kept);
        if !self.passwords.is_empty() {
            self.keep_only(&kept.hash).await?;
        }
        self.namespace.clone_into(&mut self.mark.namespace);
        self.mark.begin(state, &kept, logins::due(self.context.clock().now()));
        self.write_mark().await?;

        self.server.add_password(&self.user, password).await?;
        self.read_again().await?;
        self.write_mark().await?;
        self.has(state).then_some(()).ok_or_else(|| unchanged(&self.user))
    }

    /// Removes the password of `state`, unless it is the account's last.
    pub(super) async fn remove(mut self, state: &State, ends_sessions: bool) -> Result<()> {
        let name = self.user.name.clone();
        let stays_valid = |why: String| Err(config(why).caused_by(Cause::StaysValid));
        let is_own = self.mark.namespace == self.namespace;

        // An interrupted undo leaves the same password in both places.
        if is_own
            && let [primary, secondary] = &self.user.hashes[..]
            && primary == secondary
        {
            self.keep_only(&primary.clone()).await?;
        }
        if self.has(state) {
            if !is_own {
                return stays_valid(format!("the account {name:?} lacks the mark of this namespace"));
            }
            match self.passwords.iter().find(|it| it.state.id != state.id).map(|it| it.hash.clone()) {
                Some(other) => self.keep_only(&other).await?,
                None => {
                    self.set_due(state, None).await?;
                    return stays_valid(format!(
                        "Coffer never removes the last password of the account {name:?}"
                    ));
                }
            }
        } else if !self.mark.explains_absence(&state.id)
            && self.passwords.iter().any(|it| it.keeper == Keeper::Unknown)
        {
            return stays_valid(format!(
                "the mark of the account {name:?} does not say which password this is"
            ));
        }

        if ends_sessions && is_own { self.server.end_sessions(&name).await } else { Ok(()) }
    }

    /// Renews the date in the mark until which the operator promises to keep the password of `state`. Returns the
    /// account's other password, which may be a leftover.
    pub(super) async fn survey(&mut self, state: &State) -> Result<Vec<ValidCredential>> {
        if self.mark.namespace != self.namespace {
            return Ok(Vec::new());
        }
        self.set_due(state, Some(logins::due(self.context.clock().now()))).await?;

        let describe = |password: &Password| ValidCredential {
            name: password.state.id.chars().take(NAME_LENGTH).collect(),
            owner: password.state.claim.owner.clone(),
            is_overdue: matches!(password.keeper, Keeper::Operator(_)) && !self.is_kept(password),
            takes_last_slot: self.kept_at_issue().is_none(),
            state: json!(password.state),
            ..ValidCredential::default()
        };
        Ok(self.passwords.iter().filter(|it| it.state.id != state.id).map(describe).collect())
    }

    fn has(&self, state: &State) -> bool {
        self.passwords.iter().any(|it| it.state.id == state.id)
    }

    fn is_kept(&self, password: &Password) -> bool {
        matches!(password.keeper, Keeper::Operator(due) if self.context.clock().now().as_second() < due)
    }

    /// Fails if another namespace rotates this account. Two owners would take one password each, and neither could
    /// rotate.
    fn require_no_other_owner(&self) -> Result<()> {
        if self.mark.namespace != self.namespace && self.passwords.iter().any(|it| self.is_kept(it)) {
            return Err(config(format!(
                "user: the namespace {} rotates the account {:?}. Delete its ExternalSecret, or use another account",
                self.mark.namespace, self.user.name
            )));
        }
        Ok(())
    }

    /// Returns the position of the password that stays alongside a new one. `None` if both are needed.
    fn kept_at_issue(&self) -> Option<usize> {
        match self.passwords[..] {
            [_] | [_, Password { keeper: Keeper::Nobody, .. }] => Some(0),
            [Password { keeper: Keeper::Nobody, .. }, _] => Some(1),
            _ => None,
        }
    }

    /// Removes every password of the account but the one with `hash`.
    async fn keep_only(&mut self, hash: &SecretBytes) -> Result<()> {
        for password in self.passwords.iter().filter(|it| it.hash != *hash) {
            if let Some(issue) = self.mark.issue(&password.state.id) {
                issue.is_removed = true;
            }
        }
        // The mark is written first, because an interrupted issue is recognized only while the password alongside
        // it exists.
        self.write_mark().await?;
        self.server.keep_only(&self.user, hash).await?;
        self.read_again().await?;
        self.passwords.iter().all(|it| it.hash == *hash).then_some(()).ok_or_else(|| unchanged(&self.user))
    }

    async fn set_due(&mut self, state: &State, due: Option<i64>) -> Result<()> {
        let Some(issue) = self.mark.issue(&state.id).filter(|it| it.due != due) else { return Ok(()) };
        issue.due = due;
        self.write_mark().await
    }

    async fn read_again(&mut self) -> Result<()> {
        let user = self.server.user(&self.user.name, Some(&self.user.host)).await?;
        self.user = user.ok_or_else(|| unchanged(&self.user))?;
        self.passwords = self.mark.compare(&self.user);
        Ok(())
    }

    async fn write_mark(&mut self) -> Result<()> {
        self.server.write_mark(&mark_name(&self.user), &json!(self.mark).to_string()).await
    }
}

/// Returns the key of the account's mark. It is a digest, because a name with its host can be longer than the
/// table's key.
fn mark_name(user: &User) -> String {
    format!("@{}", fingerprint(json!([user.name, user.host]).to_string().as_bytes()))
}

fn unchanged(user: &User) -> ProviderError {
    ProviderError::retryable(format!(
        "the server did not change the passwords of the account {:?}",
        user.name
    ))
}

/// Finds the account's password from before Coffer in `target`, a Secret's data, by logging in with likely values. The
/// first rotation can then retire it.
pub(super) async fn find_original(
    spec: &Spec,
    target: &SecretMap,
    context: &ProviderContext,
) -> Result<Option<Generated>> {
    let Some(user) = spec.user.as_ref().filter(|_| !spec.has_one_slot()) else { return Ok(None) };
    let work = |server| async { Ok(Account::lock(server, spec, context).await?.passwords) };
    let passwords = administer(spec, context, work).await?;
    let Some(original) = passwords.iter().find(|it| !matches!(it.keeper, Keeper::Operator(_))) else {
        return Ok(None);
    };

    let database = spec.database(context).await?;
    for Guess { value, credential } in guesses(&format!("{user}{}", spec.username_suffix), target) {
        match database.try_login(&credential, context).await {
            Outcome::Accepted => {
                let data = SecretMap::from([("password".to_owned(), value)]);
                return Ok(Some(Generated::with_state(data, json!(original.state))));
            }
            Outcome::Rejected(_) => {}
            Outcome::Unreachable(why) => return Err(ProviderError::retryable(why)),
        }
    }
    Ok(None)
}
