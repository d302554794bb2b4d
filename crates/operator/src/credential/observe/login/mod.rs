//! The logins in the values of a target, and the ways to try them.
//!
//! While a changed credential waits for its check, so do the other values of its Secret. If only other keys change,
//! nothing is tried. Alongside one generator of leases or tokens, `coffer.dev/check-login` is assumed to describe that
//! generator's credential.
//!
//! After a failure, the same values are tried again at intervals that grow to a minute, or after a rejection to 16
//! minutes. No store is read meanwhile. After four rejections of one account, checks and surveys pause for 16 minutes,
//! because OpenBao locks an account at the fifth. That does not apply to a database in `coffer.dev/check-login`. The
//! `login` request of an `HttpCredential` pauses as long, in one namespace, after two rejections in a row.

mod hosts;
mod setting;

use std::sync::Arc;
use std::time::Duration;

use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::contract::{ProviderContext, ProviderError};
use coffer_providers::login::{Authentication, Outcome, Sessions, Target};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::SECRETS;

pub(crate) use self::setting::Setting;
use self::setting::{Authority, Login};
pub use self::setting::{awaited_server, cut_over_of_server};
use crate::context::lockouts::LoginId;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::context::view::View;
use crate::generated::{Generation, writer};
use crate::generator::Resolved;

/// The shortest time between two reconciles while refreshes [pause](Pause) after a failed login check. If they try the
/// present credential, that time is a tenth of the pause's age.
const MIN_WATCH: Duration = Duration::from_secs(2);
/// The longest time between two reconciles while refreshes [pause](Pause) after a failed login check.
const MAX_WATCH: Duration = Duration::from_secs(60);
/// The key of the CA certificate in the ConfigMap or Secret that `coffer.dev/check-login` names.
const AUTHORITY_KEY: &str = "ca.crt";

/// What the login checks of one ExternalSecret need.
pub(crate) struct LoginContext<'a> {
    view: &'a Shared,
    object: &'a ExternalSecret,
    pub(crate) provider: ProviderContext,
}

impl<'a> LoginContext<'a> {
    pub(crate) fn new(view: &'a Shared, object: &'a ExternalSecret) -> Self {
        Self { view, object, provider: view.resolver.connections.generator_context(&object.key.namespace).1 }
    }

    /// Fails if the namespace is isolated and may not check `target`. For another namespace, this only notes that
    /// isolation would forbid the check.
    async fn admit(&self, login: &Login) -> Result<(), ProviderError> {
        let namespace = &self.object.key.namespace;
        let is_isolated = self.view.is_isolated(namespace);
        match hosts::objection(self.view, namespace, &login.target.host(), is_isolated).await {
            Some(_) if hosts::is_generated(self.view, self.object, login).await => {}
            Some(why) if is_isolated => {
                return Err(ProviderError::config(format!("the namespace is isolated, and {why}")));
            }
            Some(why) => self.view.note_reliance(&self.object.reference(), why),
            None => {}
        }
        Ok(())
    }
}

/// Notes whether isolation would forbid the login check of `object`. It does not log in.
pub(crate) async fn rehearse(view: &View, object: &ExternalSecret) {
    let Ok(Some(setting)) = Setting::of(object) else { return };
    // The rehearsal of the target reports a failure of this read.
    let secret = view.api.get::<Secret>(&SECRETS, &object.target()).await.ok().flatten();
    let Ok((target, _)) = setting.server(&secret.map(|it| it.data).unwrap_or_default()) else { return };
    if let Some(why) = hosts::objection(view, &object.key.namespace, &target.host(), true).await
        && !hosts::has_generator_for(view, object, &target.host()).await
    {
        view.note_reliance(&object.reference(), why);
    }
}

/// A credential, and the way to test whether it can log in.
#[derive(Clone)]
pub(crate) enum Probe {
    /// The login that `coffer.dev/check-login` describes.
    Annotated(Box<(Setting, Login)>),
    /// The output of a generator, which that generator checks.
    Generated(Resolved, SecretMap),
}

impl Probe {
    /// Tries to log in. Returns `None` if the generator has no check. While another rejection could lock the account,
    /// this returns the last rejection without a login.
    pub(crate) async fn run(&self, context: &LoginContext<'_>) -> Option<Outcome> {
        let lockouts = &context.view.lockouts;
        let login = self.id(context.object);
        if let Some((_, cause)) = lockouts.wait(login, context.view.clock.monotonic()) {
            return Some(Outcome::Rejected(cause));
        }

        let outcome = match self {
            Self::Annotated(both) => both.0.try_login(&both.1, context).await,
            Self::Generated(resolved, values) => resolved.check(values, &context.provider).await?,
        };

        match &outcome {
            Outcome::Accepted => lockouts.accepted(login),
            // A database's user is often created or enabled minutes later, and its checks have their own pauses.
            Outcome::Rejected(_) if matches!(self, Self::Annotated(both) if both.1.target.authentication() != Authentication::Http) =>
                {}
            Outcome::Rejected(cause) => lockouts.rejected(login, cause, context.view.clock.monotonic()),
            _ => {}
        }
        Some(outcome)
    }

    /// Forgets the account's rejected logins, so that it is tried again at once after its server has changed.
    pub(crate) fn end_rest(&self, context: &LoginContext<'_>) {
        context.view.lockouts.accepted(self.id(context.object));
    }

    /// How much longer logins wait after a rejection, so that they do not lock the account. `None` if they do not wait.
    pub(crate) fn rest(&self, context: &LoginContext<'_>) -> Option<Duration> {
        let wait = context.view.lockouts.wait(self.id(context.object), context.view.clock.monotonic());
        wait.map(|(left, _)| left)
    }

    /// Identifies the account and this attempt for the lockout protection.
    fn id(&self, object: &ExternalSecret) -> LoginId {
        let (account, secret) = match self {
            Self::Annotated(both) => {
                let Login { target, credential } = &both.1;
                (
                    hash::digest(&(target.to_string(), &credential.username)),
                    hash::digest(&credential.password.expose()),
                )
            }
            Self::Generated(resolved, values) => (
                hash::digest(&(resolved.digest(), values.get("username").map(|it| it.expose()))),
                hash::fingerprint(&(), values),
            ),
        };
        LoginId {
            account: hash::digest(&(&object.key.namespace, account)),
            attempt: hash::digest(&(secret, object.synced_version(None))),
        }
    }
}

impl Setting {
    pub(crate) async fn try_login(&self, login: &Login, context: &LoginContext<'_>) -> Outcome {
        match self.target(login, context).await {
            Ok(target) => target.try_login(&login.credential, &context.provider).await,
            Err(error) => Outcome::Unreachable(error.to_string()),
        }
    }

    pub(crate) async fn sessions(&self, login: &Login, context: &LoginContext<'_>) -> Option<Sessions> {
        match self.target(login, context).await {
            Ok(target) => target.sessions(&login.credential, &context.provider).await,
            Err(error) => Some(Sessions::Unknown(error.to_string())),
        }
    }

    /// The server of `login` with the CA that the annotation names. Fails if the namespace may not check that server.
    pub(super) async fn target(
        &self,
        login: &Login,
        context: &LoginContext<'_>,
    ) -> Result<Arc<dyn Target>, ProviderError> {
        context.admit(login).await?;
        let context = &context.provider;
        let pem = match &self.authority {
            None => return Ok(login.target.clone()),
            Some(Authority::ConfigMap(name)) => {
                context.config_map_key(None, name, AUTHORITY_KEY).await?.into_bytes()
            }
            Some(Authority::Secret(name)) => {
                let data = context.secret_data(None, name).await?;
                let missing =
                    || ProviderError::config(format!("Secret {name:?} has no key {AUTHORITY_KEY:?}"));
                data.get(AUTHORITY_KEY).ok_or_else(missing)?.expose().to_vec()
            }
        };
        Ok(login.target.with_authority(pem))
    }
}

/// A new credential that a write would put into the target, and the one that it would replace.
pub(crate) struct Change {
    /// The new credential, or why the new values contain no login.
    pub(crate) new: Result<Probe, String>,
    /// The credential that the target has now, if it is known.
    pub(crate) present: Option<Probe>,
    /// Whether Coffer revokes the credentials of this generator entry.
    pub(crate) is_revocable: bool,
    /// Whether the write restores a deleted target. The server may need that Secret to start, and no working value is
    /// at stake.
    pub(crate) is_repair: bool,
    /// The name of the present credential's GeneratorState.
    pub(crate) present_state: Option<String>,
    /// The lifetime of the new credential, if it expires.
    pub(crate) lifetime: Option<Duration>,
}

impl Change {
    /// The change of the login that `coffer.dev/check-login` describes, or `None` if it stays the same. Only `own_keys`
    /// are read, so the keys of other writers are sent to no server.
    pub(crate) fn annotated(
        object: &ExternalSecret,
        existing: Option<&Secret>,
        (wanted, own_keys): (&Secret, &[String]),
    ) -> Option<Self> {
        let setting = Setting::of(object).ok()??;
        let login = |secret: &Secret| {
            let mut own = secret.data.clone();
            own.retain(|key, _| own_keys.binary_search(key).is_ok());
            setting.login(&own)
        };
        let new = login(wanted);
        let present = existing.and_then(|it| login(it).ok());
        let probe = |login| Probe::Annotated(Box::new((setting.clone(), login)));
        (present.is_none() || present.as_ref() != new.as_ref().ok()).then(|| Self {
            is_repair: new.is_ok() && existing.is_none() && writer::has_synced(object),
            new: new.map(probe),
            present: present.filter(|_| writer::has_synced(object)).map(probe),
            is_revocable: false,
            present_state: None,
            lifetime: None,
        })
    }

    /// Whether the new credential is that of an annotation with `after-delivery`.
    pub(crate) fn is_after_delivery(&self) -> bool {
        matches!(&self.new, Ok(Probe::Annotated(both)) if both.0.is_after_delivery)
    }

    /// Whether the new credential replaces the only password of its account.
    pub(crate) fn is_in_place(&self) -> bool {
        matches!(&self.new, Ok(Probe::Generated(resolved, _)) if resolved.changes_in_place())
    }

    /// The change of the generator entry `index` between two generations, or `None` if its values stay the same.
    pub(crate) fn generated(
        (index, resolved): (&usize, &Resolved),
        present: Option<&Generation>,
        new: Option<&Generation>,
    ) -> Option<Self> {
        let [present, new] =
            [present, new].map(|it| it?.entries.iter().find(|it| it.source.index == *index && !it.opaque));
        let new = new.filter(|new| present.is_none_or(|it| it.values != new.values))?;
        let present = present.filter(|it| it.source.generator == new.source.generator);
        Some(Self {
            new: Ok(Probe::Generated(resolved.clone(), new.values.clone())),
            present: present.map(|it| Probe::Generated(resolved.clone(), it.values.clone())),
            is_revocable: new.revocable,
            is_repair: false,
            lifetime: new.credential.as_ref().and_then(|it| Some(schedule::span(it.since, it.term?.expires))),
            present_state: present.and_then(|it| Some(it.credential.as_ref()?.state.clone())),
        })
    }
}

/// The wait after a failed login check, in which an ExternalSecret calls no store or generator. Its times are
/// monotonic.
#[derive(Clone)]
pub(crate) struct Pause {
    /// The version of the ExternalSecret, and whether its target exists. A change of either ends the pause.
    pub(crate) version: (String, bool),
    pub(crate) since: Duration,
    pub(crate) length: Duration,
    pub(crate) until: Duration,
    /// The present credential, while it works. Its rejection suggests that the server has the new one now.
    pub(crate) watched: Option<Probe>,
}

impl Pause {
    /// The time until the next reconcile during the wait after a failed login check. That reconcile tries the `watched`
    /// credential if there is one.
    pub(crate) fn next_look(&self, now: Duration) -> Duration {
        let watch = self.watched.as_ref().map_or(MAX_WATCH, |_| now.saturating_sub(self.since) / 10);
        watch.clamp(MIN_WATCH, MAX_WATCH).min(self.until.saturating_sub(now))
    }
}

/// New credentials that have passed their checks.
pub(crate) struct Accepted {
    pub(crate) digest: u64,
    /// The monotonic time at which the credentials first passed their checks.
    pub(crate) since: Duration,
}

/// The periodic checks of the current credentials.
#[derive(Clone)]
pub(crate) struct Checks {
    /// A digest of the checked credentials. When it changes, the count of rejections starts again.
    pub(crate) subject: u64,
    /// The monotonic time of the next check. `None` if nothing can check these credentials.
    pub(crate) next: Option<Duration>,
    /// The number of rejections since the last successful login.
    pub(crate) rejections: u32,
    /// What the server has said at the last rejection.
    pub(crate) cause: String,
}
