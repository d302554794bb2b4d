//! A database login that replaces itself: the passwords of a `user`, or the logins of a `role`.

mod hand_made;
mod in_place;
mod logins;
mod passwords;
#[cfg(feature = "redis")]
mod redis_user;
mod role;
mod role_password;
mod spec;
mod user;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use self::logins::{ORIGINAL, State};
use self::spec::Spec;
use self::user::Account;
use super::issuing;
use crate::contract::{
    Cause, CheckLogin, Claim, EndHandMade, FailureKind, FindOriginal, Generated, Generator,
    GeneratorCapabilities, GeneratorKind, Inspect, ListSessions, OpenSessions, Prepare, Prepared, Properties,
    ProviderContext, ProviderError, Relation, Result, Revoke, SecretMap, Survey, Tested, Witness, config,
    parse,
};
use crate::login::sql::{Connection, Database, Engine, Role};
use crate::login::{Credential, Outcome, SessionWatch, Sessions};

pub(super) fn kind() -> GeneratorKind {
    let details = "PostgreSQL 15 and 18, MariaDB 10.11, MySQL 8.4 and Redis 8.8.";
    GeneratorKind::of::<Spec>("DatabaseLogin", Tested { witness: Witness::RealServer, details })
        .with_parser(generator)
        .with_relation(relation)
}

fn generator(spec: &Json) -> Result<Arc<dyn Generator>> {
    let spec: Spec = parse(spec, "unable to parse spec")?;
    match spec.engine {
        Engine::Postgresql | Engine::Mysql => Ok(Arc::new(spec)),
        #[cfg(feature = "redis")]
        Engine::Redis => Ok(Arc::new(redis_user::RedisUser(spec))),
        #[cfg(not(feature = "redis"))]
        Engine::Redis => Err(config("this build of Coffer has no client for Redis")),
    }
}

/// Connects as the administrator, and runs `work` within the deadline.
async fn administer<T, F: Future<Output = Result<T>>>(
    spec: &Spec,
    context: &ProviderContext,
    work: impl FnOnce(Box<dyn Connection>) -> F,
) -> Result<T> {
    let database = spec.database(context).await?;
    let (administrator, _unchanged) = spec.borrow_administrator(context).await?;
    let connected = async {
        let server = database.connect(&administrator, Role::Administrator, context).await;
        let server = server.map_err(|error| match error {
            ProviderError { kind: FailureKind::Auth, .. } => ProviderError {
                message: format!("{error}. Check spec.database, and the Secret of spec.adminSecretRef"),
                ..error
            },
            other => other,
        });
        work(server.map_err(|error| error.context("cannot log in as the administrator"))?).await
    };
    database.with_deadline(context, connected).await
}

async fn disable(spec: &Spec, state: &Json, ends_sessions: bool, context: &ProviderContext) -> Result<()> {
    let state: State = parse(state, "invalid state")?;
    let has_connected = &AtomicBool::new(false);
    let work = |server| async move {
        has_connected.store(true, Ordering::Relaxed);
        match spec.user {
            Some(ref user) if spec.has_one_slot() => in_place::release(server, user, ends_sessions).await,
            Some(_) => Account::lock(server, spec, context).await?.remove(&state, ends_sessions).await,
            None if state.id == ORIGINAL => role_password::end(server, spec, ends_sessions, context).await,
            None => role::disable(server, spec, state, ends_sessions, context).await,
        }
    };
    administer(spec, context, work).await.map_err(|error| match error {
        _ if !has_connected.load(Ordering::Relaxed) => error.caused_by(Cause::NoConnection),
        ProviderError { kind: FailureKind::Retryable, .. } => error.caused_by(Cause::StatementFailed),
        _ => error,
    })
}

fn values(database: Database, username: &str, password: String) -> SecretMap {
    let values = [
        ("uri", database.uri(username, &password)),
        ("username", username.to_owned()),
        ("password", password),
        ("host", database.host),
        ("port", database.port.to_string()),
        ("database", database.name),
    ];
    values.map(|(key, value)| (key.to_owned(), SecretBytes::from(value))).into()
}

fn text<'a>(values: &'a SecretMap, key: &str) -> Result<&'a str> {
    let text = values.get(key).and_then(|it| str::from_utf8(it.expose()).ok()).filter(|it| !it.is_empty());
    text.ok_or_else(|| config(format!("the generated values have no {key}")))
}

fn credential(values: &SecretMap) -> Result<Credential> {
    Ok(Credential::new(text(values, "username")?, text(values, "password")?.to_owned().into()))
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, _: &ProviderContext) -> Result<Generated> {
        Err(config("a database login has to be prepared and recorded before it is activated"))
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            prepare: Some(self),
            check_login: Some(self),
            list_sessions: Some(self),
            revoke: Some(self),
            inspect: Some(self),
            find_original: Some(self),
            end_hand_made: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        Properties {
            capacity: Some(2),
            account: self.user.clone(),
            changes_in_place: self.has_one_slot(),
            administrator_secret: self.administrator_secret(),
            shares_administrator: self.has_shared_administrator(),
            delivery_delay: self.delivery_delay.map(Duration::from).unwrap_or_default(),
            replaces_rejected: self.replace_when_rejected,
            needs_confirmation: false,
        }
    }
}

#[async_trait]
impl Prepare for Spec {
    async fn prepare(&self, claim: &Claim, context: &ProviderContext) -> Result<Prepared> {
        self.database(context).await?;
        self.require_lasting_administrator(claim, context).await?;
        let username = match &self.user {
            None => {
                let work = |mut server: Box<dyn Connection>| async move {
                    role::free_name(&mut *server, self, context).await
                };
                administer(self, context, work).await?
            }
            Some(user) if self.has_one_slot() => {
                let work = |mut server: Box<dyn Connection>| async move {
                    // An emergency skips this check, so that enabling the account does not revive a leaked password.
                    if !claim.is_emergency {
                        in_place::require_login(&mut *server, user).await?;
                    }
                    in_place::check_issue(server, user).await
                };
                administer(self, context, work).await?;
                user.clone()
            }
            Some(user) => {
                let work = |server| async { Account::lock(server, self, context).await?.occupants() };
                if let Some(valid) = administer(self, context, work).await? {
                    return Ok(Prepared::Full(valid));
                }
                user.clone()
            }
        };

        let data = values(
            self.database(context).await?,
            &(username.clone() + &self.username_suffix),
            issuing::password(context)?,
        );
        let state = State { username, id: issuing::random(context)?, claim: claim.clone() };
        Ok(Prepared::Ready(Generated::with_state(data, json!(state))))
    }

    async fn activate(&self, prepared: &Generated, context: &ProviderContext) -> Result<()> {
        let state = || parse(prepared.state.as_ref().unwrap_or(&Json::Null), "invalid state");
        let password = text(&prepared.data, "password")?;

        let work = |server| async {
            match self.user {
                Some(ref user) if self.has_one_slot() => {
                    in_place::change(server, user, password, self.password_format).await.map(|()| Vec::new())
                }
                Some(_) => Account::lock(server, self, context)
                    .await?
                    .add(&state()?, password)
                    .await
                    .map(|()| Vec::new()),
                None => role::enable(server, self, &state()?, password, context).await,
            }
        };
        for warning in administer(self, context, work).await? {
            context.warn(&warning);
        }
        Ok(())
    }
}

#[async_trait]
impl CheckLogin for Spec {
    async fn check_login(&self, values: &SecretMap, context: &ProviderContext) -> Result<Outcome> {
        let credential = credential(values)?;
        let database = self.database(context).await?;

        // After an edit of the generator, the present login can belong to another role.
        let name = credential.username.strip_suffix(&self.username_suffix).unwrap_or_default();
        if self.user.is_some() || !logins::is_login_of(self, name) {
            return Ok(database.try_login(&credential, context).await);
        }

        let has_connected = AtomicBool::new(false);
        let check = async {
            let mut server = database.connect(&credential, Role::Application, context).await?;
            has_connected.store(true, Ordering::Relaxed);
            role::check_login(&mut *server, self, name, context).await
        };
        Ok(match Outcome::of(database.with_deadline(context, check).await) {
            // The login has worked, so an inspection that fails or runs out of time must not withhold it.
            Outcome::Unreachable(_) if has_connected.load(Ordering::Relaxed) => Outcome::Accepted,
            outcome => outcome,
        })
    }
}

#[async_trait]
impl ListSessions for Spec {
    async fn sessions(&self, state: &Json, context: &ProviderContext) -> Result<Option<Sessions>> {
        let State { username, .. } = parse(state, "invalid state")?;
        // A server cannot distinguish the sessions of one user's two passwords.
        if self.user.is_some() || !logins::is_login_of(self, &username) {
            return Ok(None);
        }
        let count =
            administer(self, context, |mut server| async move { server.sessions(Some(&username)).await });
        Ok(Some(Sessions::of(count.await)))
    }

    async fn watch_sessions(
        &self,
        state: Option<&Json>,
        successors: &[Json],
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        let login = |state: &Json| {
            let State { username, id, .. } = parse(state, "invalid state").ok()?;
            let is_original = id == ORIGINAL && username == self.role;
            (is_original || logins::is_login_of(self, &username)).then_some(username)
        };
        // A hand-made login normally has the name of the role. The sessions of two passwords of a `user` look alike.
        let user = state.map_or_else(|| Some(self.role.clone()), login);
        let Some(user) = user.filter(|_| self.user.is_none()) else { return Ok(None) };

        let successors = successors.iter().filter_map(login).collect();
        let database = self.database(context).await?;
        let administrator = self.administrator(context).await?;
        database.watch_sessions(&administrator, Some(user), successors, context).await.map(Some)
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, state: &Json, sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        disable(self, state, sessions == OpenSessions::End, context).await
    }
}

#[async_trait]
impl Inspect for Spec {
    async fn check_issue(&self, context: &ProviderContext) -> Result<()> {
        let work = |mut server: Box<dyn Connection>| async move {
            match self.user {
                Some(ref user) if self.has_one_slot() => in_place::check_issue(server, user).await,
                Some(_) => Account::lock(server, self, context).await?.check_issue(self).await,
                None => role::check_issue(&mut *server, self, context).await,
            }
        };
        administer(self, context, work).await
    }

    async fn survey(
        &self,
        state: &Json,
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        let state = &parse(state, "invalid state")?;
        // The check comes last, because its failure can leave a transaction aborted.
        let work = |mut server: Box<dyn Connection>| async move {
            Ok(match self.user {
                Some(ref user) if self.has_one_slot() => (
                    Vec::new(),
                    if checks_issue { Some(in_place::check_issue(server, user).await) } else { None },
                ),
                Some(_) => {
                    let mut account = Account::lock(server, self, context).await?;
                    let others = account.survey(state).await?;
                    (others, if checks_issue { Some(account.check_issue(self).await) } else { None })
                }
                None => {
                    let others = role::survey(&mut *server, self, state, context).await?;
                    (
                        others,
                        if checks_issue {
                            Some(role::check_issue(&mut *server, self, context).await)
                        } else {
                            None
                        },
                    )
                }
            })
        };
        let (others, mut check) = administer(self, context, work).await?;
        if let Some(Err(error)) = check {
            check = Some(Err(error.context(&self.database(context).await?.to_string())));
        }
        Ok(Some(Survey { others, check }))
    }
}

#[async_trait]
impl FindOriginal for Spec {
    async fn original(&self, target: &SecretMap, context: &ProviderContext) -> Result<Option<Generated>> {
        match self.retire_original {
            true => role_password::find(self, target, context).await,
            false => user::find_original(self, target, context).await,
        }
    }
}

#[async_trait]
impl EndHandMade for Spec {
    async fn may_end_hand_made(&self, login: &SecretMap, context: &ProviderContext) -> Result<bool> {
        hand_made::may_end(self, &credential(login)?, context).await
    }

    async fn end_hand_made(&self, login: &SecretMap, context: &ProviderContext) -> Result<()> {
        hand_made::end(self, &credential(login)?, context).await
    }
}

fn relation(issued: &Json, present: &Json) -> Relation {
    match [issued, present].map(|spec| parse::<Spec>(spec, "invalid spec")) {
        [Ok(issued), Ok(present)] => issued.relation(&present),
        _ => Relation::Unrelated,
    }
}
