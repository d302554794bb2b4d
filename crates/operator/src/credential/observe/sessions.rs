//! Finds the server that has the sessions of an earlier user, and counts them. Their absence proves nothing.

use coffer_model::annotations::rotation::{Fate, Generation};
use coffer_providers::contract::{ProviderContext, ProviderError};
use coffer_providers::login::{Credential, SessionWatch, Sessions, Target};
use coffer_runtime::api::ApiError;
use serde_json::Value as Json;

use super::login::{LoginContext, Setting};
use crate::credential::ledger;
use crate::credential::ledger::companion::{Companion, has_checked_successor};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::stored::StoredState;
use crate::credential::plan::sessions::{WatchedLogin, is_in_use};
use crate::generator::Resolved;

/// An issued credential, with the generator that may query its server.
pub(crate) struct Issued {
    pub(super) by: Resolved,
    pub(super) context: ProviderContext,
    state: Json,
}

/// The way to the sessions of one login.
pub(crate) enum SessionSource {
    /// Its generator's administrator lists them, and those of the logins with these later states.
    Issued(Issued, Vec<Json>),
    /// The administrator of the credential that has replaced a hand-made login lists them.
    Replacement(Issued),
    /// The login of `coffer.dev/check-login` lists its own.
    Annotated(Box<Target>, Credential, ProviderContext),
}

impl SessionSource {
    /// `None` if sessions say nothing about the credential.
    pub(crate) async fn watch(&self) -> Result<Option<Box<dyn SessionWatch>>, ProviderError> {
        match self {
            Self::Issued(Issued { by, context, state }, successors) => {
                by.generator().watch_sessions(by.spec(), Some(state), successors, context).await
            }
            Self::Replacement(Issued { by, context, .. }) => {
                by.generator().watch_sessions(by.spec(), None, &[], context).await
            }
            Self::Annotated(target, credential, context) => target.watch_sessions(credential, context).await,
        }
    }
}

impl Owner<'_> {
    /// Describes the sessions that a kept generation has or may have, unless a client holds it anyway.
    pub(crate) async fn open_sessions(&self, companion: &Companion) -> Result<Option<String>, ApiError> {
        // After a cut-over, the earlier credential has ended already.
        let Some(current) = companion.record.current().filter(|it| !it.cut_over) else {
            return Ok(None);
        };
        let kept = companion.record.previous().iter().filter(|it| it.fate == Fate::Kept && !is_in_use(it));
        for earlier in kept.filter(|it| has_checked_successor(&companion.record, it)) {
            let number = earlier.number;
            let found =
                self.sessions(companion, earlier, current).await?.into_iter().find_map(|it| match it {
                    Sessions::Count(0) => None,
                    Sessions::Count(count) => {
                        Some(format!("the user of generation {number} has open sessions: {count}"))
                    }
                    Sessions::Unknown(why) => {
                        Some(format!("the sessions of generation {number} are unknown: {why}"))
                    }
                    _ => Some("its sessions are unknown".to_owned()),
                });
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// What the generators of `earlier` say, or else the server of the annotation.
    async fn sessions(
        &self,
        companion: &Companion,
        earlier: &Generation,
        current: &Generation,
    ) -> Result<Vec<Sessions>, ApiError> {
        let mut all = Vec::new();
        for name in earlier.states.iter().filter(|it| !current.states.contains(it)) {
            if let Some(Issued { by, context, state }) = self.issued(name).await? {
                let sessions = by.generator().sessions(by.spec(), &state, &context).await;
                all.extend(sessions.unwrap_or_else(|error| Some(Sessions::Unknown(error.to_string()))));
            }
        }
        if all.is_empty()
            && let Ok(Some(setting)) = Setting::of(self.object)
            && let Some(old) = setting.replaced_user(companion.values(earlier), companion.values(current))
        {
            all.extend(setting.sessions(&old, &LoginContext::new(self.shared, self.object)).await);
        }
        Ok(all)
    }

    /// `None` if no server can be queried about `login`.
    pub(crate) async fn session_source(
        &self,
        companion: &Companion,
        login: &WatchedLogin,
    ) -> Result<Option<SessionSource>, ApiError> {
        let generations = &companion.record.generations;
        let later = generations.iter().filter(|it| login.generation < it.number && !it.fate.has_ended());
        let mut later_states = later.flat_map(|it| &it.states).filter(|it| **it != login.state);

        if login.state.is_empty() {
            return match later_states.next() {
                Some(name) => Ok(self.issued(name).await?.map(SessionSource::Replacement)),
                None => Ok(self.annotated_source(companion, login.generation).await),
            };
        }

        let Some(issued) = self.issued(&login.state).await? else { return Ok(None) };
        let mut successors = Vec::new();
        for name in Vec::from_iter(later_states) {
            let key = self.beside(name);
            let object = ledger::get(self.shared, &key).await?;
            successors.extend(object.map(|it| StoredState::new(self.shared, &key, &it).spec.state));
        }
        Ok(Some(SessionSource::Issued(issued, successors)))
    }

    async fn annotated_source(&self, companion: &Companion, generation: u64) -> Option<SessionSource> {
        let current = companion.record.current().filter(|it| !it.cut_over)?;
        let earlier = companion.record.previous().iter().find(|it| it.number == generation && !it.failed)?;
        let setting = Setting::of(self.object).ok()??;
        let old = setting.replaced_user(companion.values(earlier), companion.values(current))?;

        let context = LoginContext::new(self.shared, self.object);
        let target = setting.target(&old, &context).await.ok()?;
        Some(SessionSource::Annotated(Box::new(target), old.credential, context.provider))
    }

    /// The credential of the GeneratorState `name`.
    pub(super) async fn issued(&self, name: &str) -> Result<Option<Issued>, ApiError> {
        let key = self.beside(name);
        let Some(object) = ledger::get(self.shared, &key).await? else { return Ok(None) };
        let Some(by) = Box::pin(super::identity::generator_of(self.shared, &key, &object)).await? else {
            return Ok(None);
        };

        // After a failover, only the new address answers.
        let stored = StoredState::new(self.shared, &key, &object);
        let by = stored.present(&by).await?.map_or(by, |(_, present)| present);
        let (_, context) = stored.cleanup_context(self.saved(name).await?.as_ref());
        Ok(Some(Issued { context: by.context(&context), by, state: stored.spec.state }))
    }
}
