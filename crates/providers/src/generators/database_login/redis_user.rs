//! An ACL user of Redis or Valkey, whose two passwords take turns. It always keeps one.
//!
//! The server takes its password from the target when it starts, and forgets every change of its ACL. So it can keep no
//! mark. Instead, the hash of each password that Coffer chooses starts with [`MARK`], and that hash identifies it. Any
//! other password is the `original`, whose hash is not recorded because it would allow guesses.
//!
//! A server that starts during a rotation knows only one password:
//!
//! - After the delivery, that is the new one, and the rotation becomes a cut-over.
//! - Before it, that is the old one. The next attempt adds the new one again. If the delivery was already under way, the
//!   next login adds it with the old password, which the rotation's companion Secret still has.

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};

use super::logins::{ORIGINAL, State};
use super::spec::Spec;
use super::{credential, issuing, text, values};
use crate::contract::{
    Cause, CheckLogin, Claim, FailureKind, FindOriginal, Generated, Generator, GeneratorCapabilities,
    Inspect, OpenSessions, Prepare, Prepared, Properties, ProviderContext, ProviderError, Result, Revoke,
    SecretMap, Survey, ValidCredential, config, parse,
};
use crate::login::connection_string::{ConnectionString, Part};
use crate::login::guesses::is_searchable;
use crate::login::redis::{RedisServer, Session};
use crate::login::{Credential, Outcome};

/// The start of the hash of each password that Coffer chooses. Finding one takes 65,536 attempts on average.
const MARK: [u8; 2] = [0xc0, 0xff];
/// The number of digits of its hash that identify a password.
const ID_LENGTH: usize = 32;
/// The number of those digits by which a leftover password is named.
const NAME_LENGTH: usize = 12;
/// The end of the name of the Secret in which a rotation keeps the earlier values of its target.
const COMPANION: &str = ".previous";

/// A `DatabaseLogin` with the engine `redis`.
pub(super) struct RedisUser(pub(super) Spec);

/// A connection of the administrator, with what the server has about the user.
struct Account {
    session: Session,
    hashes: Vec<String>,
    /// The hash of the password with which the connection has logged in, if that is the user's own.
    own_hash: Option<String>,
}

#[async_trait]
impl Generator for RedisUser {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        self.0.issue(context).await
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            prepare: Some(self),
            check_login: Some(self),
            revoke: Some(self),
            inspect: Some(self),
            find_original: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        self.0.properties()
    }
}

impl RedisUser {
    fn name(&self) -> &str {
        self.0.user.as_deref().unwrap_or_default()
    }

    /// The state of the password with `hash`. It has no claim, so that the server's list gives the same state.
    fn state(&self, hash: &str) -> Json {
        let claim = Claim::new(String::new(), String::new());
        json!(State { username: self.name().to_owned(), id: id(hash).to_owned(), claim })
    }

    /// Connects as the administrator, and runs `work` within the deadline.
    async fn administer<T, F: Future<Output = Result<T>>>(
        &self,
        context: &ProviderContext,
        work: impl FnOnce(Account) -> F,
    ) -> Result<T> {
        let database = self.0.database(context).await?;
        let administrator = self.0.administrator(context).await?;
        let connected = async {
            let login = self.log_in(&RedisServer::of(&database), administrator, context).await;
            let (mut session, used) = login.map_err(|error| {
                error.context("cannot log in as the administrator").caused_by(Cause::NoConnection)
            })?;
            let hashes = session.password_hashes(self.name()).await?;
            let own_hash = self.0.rotates(&used).then(|| hash(used.password.expose()));
            work(Account { session, hashes, own_hash }).await
        };
        database.with_deadline(context, connected).await
    }

    /// Logs in as `administrator`, and returns the login that the server accepts.
    async fn log_in(
        &self,
        server: &RedisServer,
        administrator: Credential,
        context: &ProviderContext,
    ) -> Result<(Session, Credential)> {
        let rejection = match open(server, &administrator, context).await {
            Err(error) if error.kind == FailureKind::Auth => error,
            result => return result,
        };

        // The server may have started with the earlier password while the Secret got this one.
        let lost = hash(administrator.password.expose());
        let may_be_lost = id(&lost) != ORIGINAL && self.0.rotates(&administrator) && !context.is_read_only();
        let Some(secret) = self.0.administrator_secret().filter(|_| may_be_lost) else {
            return Err(rejection);
        };
        let companion = context.secret_data(None, &(secret.name + COMPANION)).await;
        let Some(earlier) = companion.ok().and_then(|it| it.get(&secret.password_key).cloned()) else {
            return Err(rejection);
        };
        let earlier = Credential::new(&administrator.username, earlier);
        let (mut session, _) = open(server, &earlier, context).await?;
        session.add_password(self.name(), &lost).await?;
        context.warn("the server has started with the earlier password, so the present one was added again");
        Ok((session, administrator))
    }
}

/// Logs in, and returns the login that has worked. A server that reads its password from a file drops the line break
/// that `echo` adds.
async fn open(
    server: &RedisServer,
    login: &Credential,
    context: &ProviderContext,
) -> Result<(Session, Credential)> {
    let trimmed = Credential::new(&login.username, login.password.expose().trim_ascii_end().to_vec().into());
    match server.administer(login, context).await {
        Err(error) if error.kind == FailureKind::Auth && trimmed != *login => {
            Ok((server.administer(&trimmed, context).await?, trimmed))
        }
        result => Ok((result?, login.clone())),
    }
}

fn hash(password: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, password).as_ref())
}

/// What identifies the password with `hash` in a state.
fn id(hash: &str) -> &str {
    hash.get(..ID_LENGTH).filter(|it| it.starts_with(&HEXLOWER.encode(&MARK))).unwrap_or(ORIGINAL)
}

/// Appends the first number to `random` with which its hash has the mark.
fn marked(random: &str) -> String {
    let mut candidates = (0_u64..).map(|number| format!("{random}{number}"));
    candidates.find(|it| digest(&SHA256, it.as_bytes()).as_ref().starts_with(&MARK)).unwrap_or_default()
}

#[async_trait]
impl Prepare for RedisUser {
    async fn prepare(&self, claim: &Claim, context: &ProviderContext) -> Result<Prepared> {
        let database = self.0.database(context).await?;
        self.0.require_lasting_administrator(claim, context).await?;
        let work = |mut account: Account| async move {
            account.session.require_single_server().await.map(|()| account.hashes)
        };
        let hashes = self.administer(context, work).await?;
        if 1 < hashes.len() {
            return Ok(Prepared::Full(hashes.iter().map(|it| self.state(it)).collect()));
        }

        let password = marked(&issuing::password(context)?);
        let state = self.state(&hash(password.as_bytes()));
        Ok(Prepared::Ready(Generated::with_state(values(database, self.name(), password), state)))
    }

    async fn activate(&self, prepared: &Generated, context: &ProviderContext) -> Result<()> {
        let new = hash(text(&prepared.data, "password")?.as_bytes());
        let work = |mut account: Account| async move {
            if account.hashes.contains(&new) {
                return Ok(());
            }
            if 1 < account.hashes.len() {
                let error =
                    ProviderError::retryable("somebody else has just given the user a second password");
                return Err(error.caused_by(Cause::NameTaken));
            }
            account.session.add_password(self.name(), &new).await
        };
        self.administer(context, work).await
    }
}

#[async_trait]
impl CheckLogin for RedisUser {
    async fn check_login(&self, values: &SecretMap, context: &ProviderContext) -> Result<Outcome> {
        let login = credential(values)?;
        let outcome = self.0.database(context).await?.try_login(&login, context).await;

        // The administrator's login adds a delivered password that the server has lost.
        let is_restored = matches!(outcome, Outcome::Rejected(_))
            && self.0.administrator(context).await.is_ok_and(|it| it == login)
            && self.administer(context, |_| async { Ok(()) }).await.is_ok();
        Ok(if is_restored { Outcome::Accepted } else { outcome })
    }
}

#[async_trait]
impl Revoke for RedisUser {
    async fn revoke(&self, state: &Json, sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        let state: State = parse(state, "invalid state")?;
        let name = self.name();
        let stays_valid = |why: String| Err(config(why).caused_by(Cause::StaysValid));

        let work = |Account { mut session, hashes, own_hash }: Account| async move {
            match Vec::from_iter(hashes.iter().filter(|it| id(it) == state.id))[..] {
                [] => {}
                [_] if hashes.len() == 1 => {
                    return stays_valid(format!(
                        "Coffer never removes the last password of the user {name:?}"
                    ));
                }
                [hash] if own_hash.as_ref() == Some(hash) => {
                    let error =
                        ProviderError::retryable("the Secret of adminSecretRef still has this password");
                    return Err(error.caused_by(Cause::StatementFailed));
                }
                [hash] => session.remove_password(name, hash).await?,
                _ => {
                    return stays_valid(format!(
                        "the user {name:?} has several passwords that Coffer has not set"
                    ));
                }
            }
            if sessions == OpenSessions::End { session.end_sessions(name).await } else { Ok(()) }
        };
        self.administer(context, work).await
    }
}

#[async_trait]
impl Inspect for RedisUser {
    async fn check_issue(&self, context: &ProviderContext) -> Result<()> {
        let work = |mut account: Account| async move { account.session.require_single_server().await };
        self.administer(context, work).await
    }

    async fn survey(
        &self,
        state: &Json,
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        let state: State = parse(state, "invalid state")?;
        let work = |Account { mut session, hashes, .. }: Account| async move {
            let describe = |hash: &String| ValidCredential {
                name: id(hash).chars().take(NAME_LENGTH).collect(),
                takes_last_slot: 1 < hashes.len(),
                state: self.state(hash),
                ..ValidCredential::default()
            };
            let others = hashes.iter().filter(|it| id(it) != state.id).map(describe).collect();
            let check = if checks_issue { Some(session.require_single_server().await) } else { None };
            Ok(Some(Survey { others, check }))
        };
        self.administer(context, work).await
    }
}

#[async_trait]
impl FindOriginal for RedisUser {
    async fn original(&self, target: &SecretMap, context: &ProviderContext) -> Result<Option<Generated>> {
        let hashes = self.administer(context, |account| async { Ok(account.hashes) }).await?;
        let found = target.values().flat_map(passwords_in).filter_map(|(password, literal)| {
            let hash = hash(password.expose());
            (hashes.contains(&hash) && is_searchable(password.expose())).then_some((literal, hash))
        });

        // A key with only the password is preferred, because its copies can have other URLs.
        let shortest = found.min_by_key(|(literal, _)| literal.expose().len());
        Ok(shortest.map(|(literal, hash)| {
            Generated::with_state([("password".to_owned(), literal)].into(), self.state(&hash))
        }))
    }
}

/// The passwords that `value` may stand for, each with the text that has it literally.
fn passwords_in(value: &SecretBytes) -> Vec<(SecretBytes, SecretBytes)> {
    let trimmed = SecretBytes::from(value.expose().trim_ascii_end().to_vec());
    let url = str::from_utf8(value.expose()).ok().and_then(ConnectionString::parse);
    let in_url = url.and_then(|it| it.value(Part::Password)).map(|it| (it.into(), value.clone()));
    [(value.clone(), trimmed.clone()), (trimmed.clone(), trimmed)].into_iter().chain(in_url).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hash_of_a_chosen_password_is_recorded() {
        let chosen = hash(marked("0123456789abcdef_aZ9").as_bytes());
        assert_eq!(id(&chosen), &chosen[..ID_LENGTH]);
        assert_eq!(id(&hash(b"Made-by-hand-7")), ORIGINAL);
    }
}
