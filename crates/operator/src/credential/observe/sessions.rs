//! Asks the server for the sessions of an earlier user. Their absence proves nothing.

use coffer_model::annotations::rotation::{Fate, Generation};
use coffer_providers::login::Sessions;
use coffer_runtime::api::{ApiError, ObjectKey};

use super::login::{LoginContext, Setting};
use crate::credential::ledger;
use crate::credential::ledger::companion::{Companion, has_checked_successor};
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::stored::StoredState;

impl Owner<'_> {
    /// Describes the sessions that a kept generation has or may have.
    pub(crate) async fn open_sessions(&self, companion: &Companion) -> Result<Option<String>, ApiError> {
        // After a cut-over, the earlier credential has ended already.
        let Some(current) = companion.record.current().filter(|it| !it.cut_over) else {
            return Ok(None);
        };
        let kept = companion.record.previous().iter().filter(|it| it.fate == Fate::Kept);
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
        let shared = self.shared;
        let mut all = Vec::new();
        for name in earlier.states.iter().filter(|it| !current.states.contains(it)) {
            let key = ObjectKey::new(&self.object.key.namespace, name);
            let Some(object) = ledger::get(shared, &key).await? else { continue };
            let stored = StoredState::new(shared, &key, &object);
            if let Some(by) = Box::pin(super::identity::generator_of(shared, &key, &object)).await? {
                // After a failover, only the new address answers.
                let by = stored.present(&by).await?.map_or(by, |(_, present)| present);
                let (_, context) = stored.cleanup_context(self.saved(name).await?.as_ref());
                let sessions =
                    by.generator().sessions(by.spec(), &stored.spec.state, &by.context(&context)).await;
                all.extend(sessions.unwrap_or_else(|error| Some(Sessions::Unknown(error.to_string()))));
            }
        }
        if all.is_empty()
            && let Ok(Some(setting)) = Setting::of(self.object)
            && let [Some(old), Some(new)] = [earlier, current].map(|it| setting.login(companion.values(it)?).ok())
            // A server cannot tell the sessions of two passwords apart.
            && old.credential.username != new.credential.username
        {
            all.extend(setting.sessions(&old, &LoginContext::new(shared, self.object)).await);
        }
        Ok(all)
    }
}
