//! Finds the server that has the sessions of a replaced login, and counts them. A login without sessions may still have
//! holders.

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
pub(crate) struct IssuedLogin {
    pub(crate) resolved: Resolved,
    pub(crate) context: ProviderContext,
    state: Json,
}

/// Who lists the sessions of one replaced login.
pub(crate) enum SessionSource {
    /// The administrator of the login's generator lists them, along with the sessions of the later logins that have
    /// these `spec.state` values.
    Issued(IssuedLogin, Vec<Json>),
    /// The login is hand-made, and the administrator of the credential that has replaced it lists its sessions.
    Replacement(IssuedLogin),
    /// The login is that of `coffer.dev/check-login`, and lists its own sessions.
    Annotated(std::sync::Arc<dyn Target>, Credential, ProviderContext),
}

impl SessionSource {
    /// Opens a watch of the sessions. `None` if sessions say nothing about this kind of credential.
    pub(crate) async fn watch(&self) -> Result<Option<Box<dyn SessionWatch>>, ProviderError> {
        match self {
            Self::Issued(IssuedLogin { resolved, context, state }, successors) => {
                resolved.watch_sessions(Some(state), successors, context).await
            }
            Self::Replacement(IssuedLogin { resolved, context, .. }) => {
                resolved.watch_sessions(None, &[], context).await
            }
            Self::Annotated(target, credential, context) => target.watch_sessions(credential, context).await,
        }
    }
}

impl Owner<'_> {
    /// A message about the first replaced, still valid generation whose login has open sessions on its server, or whose
    /// sessions are unknown. A generation that a known client holds anyway is skipped.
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
                });
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Counts the sessions of `earlier` through its generators. If they cannot, this queries the server of
    /// `coffer.dev/check-login`.
    async fn sessions(
        &self,
        companion: &Companion,
        earlier: &Generation,
        current: &Generation,
    ) -> Result<Vec<Sessions>, ApiError> {
        let mut all = Vec::new();
        for name in earlier.states.iter().filter(|it| !current.states.contains(it)) {
            if let Some(IssuedLogin { resolved, context, state }) = self.issued(name).await? {
                let sessions = resolved.sessions(&state, &context).await;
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

    /// Chooses who lists the sessions of `login`. `None` if no server can be queried about it.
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
            let key = self.sibling_key(name);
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
        Some(SessionSource::Annotated(target, old.credential, context.provider))
    }

    /// The credential of the GeneratorState `name`. `None` if the state is gone or its generator may not log in.
    pub(super) async fn issued(&self, name: &str) -> Result<Option<IssuedLogin>, ApiError> {
        let key = self.sibling_key(name);
        let Some(object) = ledger::get(self.shared, &key).await? else { return Ok(None) };
        let Some(resolved) = Box::pin(super::identity::generator_of(self.shared, &key, &object)).await?
        else {
            return Ok(None);
        };

        // After a failover, only the generator's new address responds.
        let stored = StoredState::new(self.shared, &key, &object);
        let resolved = stored.present(&resolved).await?.map_or(resolved, |(_, present)| present);
        let (_, context) = stored.cleanup_context(self.saved(name).await?.as_ref());
        Ok(Some(IssuedLogin { context: resolved.context(&context), resolved, state: stored.spec.state }))
    }
}
