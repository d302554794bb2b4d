//! The login check: a changed credential is delivered only after its server has accepted it.
//!
//! Each attempt with the new credential is followed by one with the present one. Its rejection makes the change a
//! cut-over, and its success resets the count of failures by which a server locks that account.

mod setting;

use std::time::Duration;

use coffer_model::annotations::login::Checked;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::contract::{ProviderContext, ProviderError};
use coffer_providers::login::{Outcome, Sessions, Target};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::events::Severity;

pub(super) use self::setting::Setting;
use self::setting::{Authority, Login};
use super::controller::Controller;
use super::end::{End, failed};
use super::machine::Ending;
use super::target::Wanted;
use crate::generated::{Generation, writer};
use crate::generator::Resolved;

/// The pause after the first failure. It triples with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause while the server is unreachable.
const MAX_OUTAGE_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause while it rejects the login.
const MAX_PAUSE: Duration = Duration::from_secs(900);
/// During a pause, the present credential is tried after a tenth of the time so far, within these limits.
const WATCH: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
const AUTHORITY_KEY: &str = "ca.crt";

/// A credential, and the way to try it.
#[derive(Clone)]
enum Probe {
    Annotated(Box<(Setting, Login)>),
    Generated(Resolved, SecretMap),
}

impl Probe {
    /// `None` if its generator has no check.
    async fn run(&self, context: &ProviderContext) -> Option<Outcome> {
        match self {
            Self::Annotated(both) => Some(both.0.try_login(&both.1, context).await),
            Self::Generated(by, values) => {
                let checked = by.generator().check(by.spec(), values, context).await;
                checked.unwrap_or_else(|error| Some(Outcome::Unreachable(error.to_string())))
            }
        }
    }
}

impl Setting {
    pub(super) async fn try_login(&self, login: &Login, context: &ProviderContext) -> Outcome {
        match self.target(login, context).await {
            Ok(target) => target.try_login(&login.credential, context).await,
            Err(error) => Outcome::Unreachable(error.to_string()),
        }
    }

    pub(super) async fn sessions(&self, login: &Login, context: &ProviderContext) -> Option<Sessions> {
        match self.target(login, context).await {
            Ok(target) => target.sessions(&login.credential, context).await,
            Err(error) => Some(Sessions::Unknown(error.to_string())),
        }
    }

    async fn target(&self, login: &Login, context: &ProviderContext) -> Result<Target, ProviderError> {
        let pem = match &self.authority {
            None => return Ok(login.target.clone()),
            Some(Authority::ConfigMap(name)) => {
                context.config_map_key(None, name, AUTHORITY_KEY).await?.into_bytes()
            }
            Some(Authority::Secret(name)) => {
                let data = context.secret_data(None, name).await?;
                let missing =
                    || ProviderError::Config(format!("Secret {name:?} has no key {AUTHORITY_KEY:?}"));
                data.get(AUTHORITY_KEY).ok_or_else(missing)?.expose().to_vec()
            }
        };
        Ok(login.target.clone().with_authority(pem))
    }
}

/// A credential that a write would replace.
pub(super) struct Change {
    /// Or why the values have none.
    new: Result<Probe, String>,
    present: Option<Probe>,
    /// Whether a rotation revokes the present one.
    is_revocable: bool,
    /// Whether the target was deleted. Its server may need it to start, and no working value is at stake.
    is_repair: bool,
}

impl Change {
    /// Of the login that the annotation describes. The keys of others are sent to no server.
    pub(super) fn annotated(
        object: &ExternalSecret,
        existing: Option<&Secret>,
        wanted: &Wanted,
    ) -> Option<Self> {
        let setting = Setting::of(object).ok()??;
        let login = |secret: &Secret| {
            let mut own = secret.data.clone();
            own.retain(|key, _| wanted.own.keys.binary_search(key).is_ok());
            setting.login(&own)
        };
        let (new, present) = (login(&wanted.secret), existing.and_then(|it| login(it).ok()));
        let probe = |login| Probe::Annotated(Box::new((setting.clone(), login)));
        (present.is_none() || present.as_ref() != new.as_ref().ok()).then(|| Self {
            is_repair: new.is_ok() && existing.is_none() && writer::has_synced(object),
            new: new.map(probe),
            present: present.filter(|_| writer::has_synced(object)).map(probe),
            is_revocable: false,
        })
    }

    /// Of the generator entry `index`.
    pub(super) fn generated(
        (index, by): (&usize, &Resolved),
        present: Option<&Generation>,
        new: Option<&Generation>,
    ) -> Option<Self> {
        let [present, new] =
            [present, new].map(|it| it?.entries.iter().find(|it| it.source.index == *index && !it.opaque));
        let new = new.filter(|new| present.is_none_or(|it| it.values != new.values))?;
        let present = present.filter(|it| it.source.generator == new.source.generator);
        Some(Self {
            new: Ok(Probe::Generated(by.clone(), new.values.clone())),
            present: present.map(|it| Probe::Generated(by.clone(), it.values.clone())),
            is_revocable: new.revocable,
            is_repair: false,
        })
    }
}

/// The wait after a failed check, in which no store or generator is called. Its times are monotonic.
#[derive(Clone)]
pub(super) struct Pause {
    /// That of the ExternalSecret, and whether its target exists. A change of either ends the pause.
    version: (String, bool),
    since: Duration,
    length: Duration,
    until: Duration,
    /// The present credential, while it works. Its rejection suggests that the server has the new one now.
    watched: Option<Probe>,
}

impl Pause {
    pub(super) fn next_look(&self, now: Duration) -> Duration {
        let watch = self.watched.as_ref().map_or(WATCH.1, |_| now.saturating_sub(self.since) / 10);
        watch.clamp(WATCH.0, WATCH.1).min(self.until.saturating_sub(now))
    }
}

impl Controller {
    pub(super) fn login_context(&self, object: &ExternalSecret) -> ProviderContext {
        self.shared.resolver.connections.generator_context(&object.key.namespace).1
    }

    /// Tries each of `changes`. Returns `None` if none has logged in, or one that a rotation revokes has no check.
    pub(super) async fn check_logins(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        changes: Vec<Change>,
    ) -> Result<Option<Checked>, End> {
        let (mut checked, mut untried, mut annotated) = (None, 0, 0);
        for Change { new, present, is_revocable, is_repair } in changes {
            let (context, is_annotated) =
                (self.login_context(object), matches!(new, Ok(Probe::Annotated(_))));
            annotated += usize::from(is_annotated);
            let outcome = match new {
                Ok(probe) => probe.run(&context).await,
                Err(why) => Some(Outcome::Unreachable(why)),
            };
            let before = match (&outcome, &present) {
                (Some(Outcome::Accepted | Outcome::Rejected(_)), Some(probe)) => probe.run(&context).await,
                _ => None,
            };
            match outcome {
                None => untried += usize::from(is_revocable),
                Some(Outcome::Accepted) if matches!(before, Some(Outcome::Rejected(_))) => {
                    checked = Some(Checked::CutOver);
                }
                Some(Outcome::Accepted) => checked = checked.or(Some(Checked::Accepted)),
                Some(Outcome::Rejected(why)) => {
                    let longest =
                        writer::interval(spec).map_or(MAX_PAUSE, |it| it.clamp(MAX_OUTAGE_PAUSE, MAX_PAUSE));
                    self.pause(
                        object,
                        longest,
                        present.filter(|_| is_annotated && before == Some(Outcome::Accepted)),
                    );
                    return Err(undelivered(format!("the server has rejected the new values: {why}")));
                }
                Some(Outcome::Unreachable(why)) if is_repair => {
                    let text = format!("the deleted target is written again without a login: {why}");
                    self.event(object, Severity::Warning, "LoginSkipped", text);
                    return Ok(None);
                }
                Some(Outcome::Unreachable(why)) => {
                    self.pause(object, MAX_OUTAGE_PAUSE, None);
                    return Err(undelivered(format!("the new values could not be tried: {why}")));
                }
                Some(_) => return Err(undelivered("the new values have not logged in".to_owned())),
            }
        }
        // The annotation speaks for one generator.
        let covers_all_revocable = untried <= annotated;
        Ok(checked.filter(|it| *it == Checked::CutOver || covers_all_revocable))
    }

    fn pause_version(&self, object: &ExternalSecret) -> (String, bool) {
        (object.synced_version(None), self.shared.caches.secrets.get(&object.target()).is_some())
    }

    fn pause(&self, object: &ExternalSecret, longest: Duration, watched: Option<Probe>) {
        let (version, now) = (self.pause_version(object), self.shared.clock.monotonic());
        self.remember(object, |memory| {
            let earlier = memory.pause.take().filter(|it| it.version == version);
            let (since, length) =
                earlier.map_or((now, FIRST_PAUSE), |it| (it.since, longest.min(it.length * 3)));
            memory.pause = Some(Box::new(Pause { version, since, length, until: now + length, watched }));
        });
    }

    /// The time until the next look, if a refresh has to wait after a failed check.
    pub(super) async fn paused(&self, object: &ExternalSecret) -> Option<Duration> {
        let pause = self.remember(object, |memory| memory.pause.clone())?;
        if pause.version != self.pause_version(object) || pause.until <= self.shared.clock.monotonic() {
            return None;
        }
        if let Some(probe) = &pause.watched
            && let Some(Outcome::Rejected(_)) = probe.run(&self.login_context(object)).await
        {
            self.remember(object, |memory| memory.pause = None);
            return None;
        }
        Some(pause.next_look(self.shared.clock.monotonic()))
    }
}

fn undelivered(why: String) -> End {
    failed(Ending::LoginFailed, &why).saying(why)
}
