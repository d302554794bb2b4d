//! Delays a retirement while the server has sessions of an earlier user. Their absence proves nothing.

use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Generation};
use coffer_model::eso::generator::StateSpec;
use coffer_model::{Object, eso};
use coffer_providers::login::Sessions;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::time::rfc3339;

use super::Case;
use super::companion::Companion;
use crate::credential;
use crate::external_secret::holder_search::Report;
use crate::external_secret::login::Setting;
use crate::generator_state::GENERATOR_STATES;

/// A pooler can keep an idle session for ever.
const MAX_WAIT: Duration = Duration::from_secs(300);

impl Case<'_> {
    /// Takes the proof out of `report` for as long as sessions delay it.
    pub(super) async fn await_sessions(
        &self,
        companion: &mut Companion,
        report: &mut Report,
    ) -> Result<(), ApiError> {
        let record = &companion.record;
        let Some(current) = record.current().filter(|it| it.logged_in && report.proof.is_some()) else {
            return Ok(());
        };
        let mut found = None;
        // After a cut-over, the earlier credential has ended already.
        for earlier in record.previous().iter().filter(|it| it.fate == Fate::Kept && !current.cut_over) {
            let number = earlier.number;
            found =
                found.or(self.sessions(companion, earlier, current).await?.into_iter().find_map(
                    |it| match it {
                        Sessions::Count(0) => None,
                        Sessions::Count(count) => {
                            Some(format!("the user of generation {number} has open sessions: {count}"))
                        }
                        Sessions::Unknown(why) => {
                            Some(format!("the sessions of generation {number} are unknown: {why}"))
                        }
                        _ => Some("its sessions are unknown".to_owned()),
                    },
                ));
        }
        let Some((found, current)) = found.zip(companion.record.generations.last_mut()) else {
            return Ok(());
        };
        let now = self.controller.shared.clock.now();
        let latest = now.checked_add(MAX_WAIT).unwrap_or(now);
        let end =
            *current.sessions_deadline.insert(current.sessions_deadline.map_or(latest, |it| it.min(latest)));
        if now < end {
            (report.proof, report.obstacle) = (None, format!("{found}; the wait ends at {}", rfc3339(end)));
        } else {
            let text = format!("the rotation continues, although {found}");
            self.controller.event(self.object, Severity::Warning, "SessionsRemain", text);
        }
        Ok(())
    }

    /// What the generators of `earlier` say, or else the server of the annotation.
    async fn sessions(
        &self,
        companion: &Companion,
        earlier: &Generation,
        current: &Generation,
    ) -> Result<Vec<Sessions>, ApiError> {
        let (shared, context) = (&self.controller.shared, self.controller.login_context(self.object));
        let mut all = Vec::new();
        for name in earlier.states.iter().filter(|it| !current.states.contains(it)) {
            let key = ObjectKey::new(&self.object.key.namespace, name);
            let Some(object) = shared.api.get::<Object>(&GENERATOR_STATES, &key).await? else { continue };
            let StateSpec { state, .. } = eso::decode_partly(&object.spec);
            if let Some(by) = Box::pin(credential::generator_of(shared, &key, &object)).await? {
                let sessions =
                    by.generator().sessions(by.spec(), &state, &by.context(&context.provider)).await;
                all.extend(sessions.unwrap_or_else(|error| Some(Sessions::Unknown(error.to_string()))));
            }
        }
        if all.is_empty()
            && let Ok(Some(setting)) = Setting::of(self.object)
            && let [Some(old), Some(new)] = [earlier, current].map(|it| setting.login(companion.values(it)?).ok())
            // A server cannot tell the sessions of two passwords apart.
            && old.credential.username != new.credential.username
        {
            all.extend(setting.sessions(&old, &context).await);
        }
        Ok(all)
    }
}
