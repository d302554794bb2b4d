//! Tries values that their server takes from the target, until it accepts them. The rotation then cuts over.

use std::collections::HashMap;

use coffer_model::annotations::login::{Checked, RESULT};
use coffer_model::annotations::rotation::{Generation, Unaccepted};
use coffer_model::secret::Secret;
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;
use crate::credential::observe::login::{LoginContext, Setting};
use crate::credential::plan::after_delivery;

/// For each ExternalSecret, the generation that was last tried, and when it is due again.
pub(crate) type Checks = Mutex<HashMap<ObjectKey, (u64, Timestamp)>>;

impl Owner<'_> {
    /// Logs in with the current values if their server has yet to accept them, and returns the time of the next
    /// attempt. `target` must have those values.
    pub(crate) async fn await_server(
        &self,
        checks: &Checks,
        companion: &mut Companion,
        target: &mut Secret,
    ) -> Result<Option<Timestamp>, ApiError> {
        let is_pending = Checked::of(&target.metadata) == Some(Checked::Pending);
        let Some(current) = companion.record.current().filter(|it| is_pending || it.unaccepted.is_some())
        else {
            return Ok(None);
        };
        let Some(setting) = Setting::of(self.object).ok().flatten().filter(|_| self.policy.rotates()) else {
            return self.end_wait(companion, target).await.map(|()| None);
        };

        let key = &self.object.key;
        let now = self.shared.clock.now();
        let due = checks
            .lock()
            .get(key)
            .filter(|(number, due)| *number == current.number && now < *due)
            .map(|it| it.1);
        if due.is_some() {
            return Ok(due);
        }

        let outcome = self.try_login(&setting, companion, current).await;
        if outcome == Outcome::Accepted {
            let mut is_rejected = false;
            if let Some(replaced) = companion.record.previous().last() {
                is_rejected =
                    matches!(self.try_login(&setting, companion, replaced).await, Outcome::Rejected(_));
            }
            self.record_cut_over(companion, target).await?;
            companion.record.halt.clear();
            if let [.., replaced, _] = companion.record.generations.as_mut_slice() {
                replaced.rejected = is_rejected;
            }
            if let Some(current) = companion.record.generations.last_mut() {
                (current.unaccepted, current.logged_in, current.failed) = (None, true, false);
            }
            return Ok(None);
        }

        // A login that works also resets the count of failures by which a server locks the account.
        let mut has_fallback = false;
        if let Some(earlier) = after_delivery::earlier(&companion.record, now) {
            has_fallback = self.try_login(&setting, companion, earlier).await == Outcome::Accepted;
        }
        let is_late = after_delivery::is_late(current, now) && !self.policy.pauses(&companion.record);
        if let (true, Outcome::Rejected(why) | Outcome::Unreachable(why)) = (is_late, &outcome) {
            self.event(
                Severity::Warning,
                "ServerHasNotAccepted",
                format!("the new values do not log in: {why}"),
            );
        }

        let next = after_delivery::next_login(current, self.shared.clock.now());
        checks.lock().insert(key.clone(), (current.number, next));
        if let Some(current) = companion.record.generations.last_mut() {
            current.unaccepted =
                Some(if is_late && has_fallback { Unaccepted::TimedOut } else { Unaccepted::Awaited });
        }
        Ok(Some(next))
    }

    async fn try_login(&self, setting: &Setting, companion: &Companion, generation: &Generation) -> Outcome {
        match setting.login(companion.values(generation).unwrap_or(&Default::default())) {
            Ok(login) => setting.try_login(&login, &LoginContext::new(self.shared, self.object)).await,
            Err(why) => Outcome::Unreachable(why),
        }
    }

    /// Treats the current values as unchecked, because the check or the rotation was removed.
    async fn end_wait(&self, companion: &mut Companion, target: &mut Secret) -> Result<(), ApiError> {
        let mut wanted = target.clone();
        wanted.metadata.annotations.get_or_insert_default().remove(RESULT);
        let manager = managed::field_manager(self.object, Some(target));
        *target = self.shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;
        if let Some(current) = companion.record.generations.last_mut() {
            current.unaccepted = None;
        }
        Ok(())
    }
}
