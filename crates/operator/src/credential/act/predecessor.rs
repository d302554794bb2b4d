//! Checks that the replaced credential still works while it has holders. If the server rejects it, this records a
//! cut-over, so that all holders restart at once.

use std::collections::HashMap;

use coffer_model::annotations::login::Checked;
use coffer_model::annotations::rotation::{Generation, Rotation};
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

use super::revoke;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::{Owner, check_interval};
use crate::credential::ledger::saved::keys_containing;
use crate::credential::observe::login::{LoginContext, Setting};
use crate::credential::plan::predecessor::{CheckResult, Checks, are_accepted, relied_on};

/// For each ExternalSecret with an unfinished rotation, when to check next that the replaced credential still logs in.
pub(crate) type AllChecks = Mutex<HashMap<ObjectKey, Checks>>;

impl Owner<'_> {
    /// Logs in with the replaced credential if a check is due, and returns the time of the next check. `target` must
    /// have the companion's current values.
    pub(crate) async fn check_predecessor(
        &self,
        all: &AllChecks,
        companion: &mut Companion,
        target: &mut Secret,
    ) -> Result<Option<Timestamp>, ApiError> {
        let interval = check_interval(self.shared, Some(self.object));
        let record = &companion.record;
        let is_active = self.policy.rotates() && !self.policy.pauses(record) && !interval.is_zero();
        let Some((earlier, current)) = relied_on(record).zip(record.current()).filter(|_| is_active) else {
            return Ok(None);
        };

        let key = &self.object.key;
        let known = all.lock().get(key).copied().filter(|it| it.generation == current.number);
        let checks = known.unwrap_or_else(|| Checks::new(current, interval));
        if self.shared.clock.now() < checks.due {
            return Ok(Some(checks.due));
        }

        let result = self.try_both(companion, earlier, current).await;
        if let Some(next) = checks.after(result, interval, self.shared.clock.now()) {
            all.lock().insert(key.clone(), next);
            return Ok(Some(next.due));
        }

        let number = earlier.number;
        self.record_cut_over(companion, target).await?;
        // A client gains nothing from a login that the server rejects.
        for generation in companion.record.generations.iter_mut().filter(|it| it.number == number) {
            generation.clients.clear();
            generation.rejected = true;
        }
        let text = format!("the server rejects generation {number}, so all its holders restart at once");
        self.event(Severity::Warning, "PredecessorRejected", text);
        Ok(None)
    }

    /// When a cut-over begins, finds the leaked passwords of `coffer.dev/check-login` that the server rejects. They are
    /// erased from the target's copies, and a generation without another secret has ended. `stored` is the record
    /// before this step.
    pub(crate) async fn note_rejected_leaks(&self, companion: &mut Companion, stored: &Rotation) {
        let cut_over = |record: &Rotation| record.current().filter(|it| it.cut_over).map(|it| it.number);
        let record = &companion.record;
        let is_new = cut_over(record).is_some() && cut_over(record) != cut_over(stored);
        let Some(setting) = Setting::of(self.object).ok().flatten().filter(|_| is_new) else { return };

        let mut ended = Vec::new();
        for generation in record.previous().iter().filter(|it| self.policy.has_leaked(it)) {
            if let Some((values, current)) = companion.values(generation).zip(companion.current_values())
                && let Ok(login) = setting.login(values)
                && let outcome = setting.try_login(&login, &LoginContext::new(self.shared, self.object)).await
                && matches!(outcome, Outcome::Rejected(_))
            {
                let password = &login.credential.password;
                revoke::erase_copies(self.shared, &self.object.target(), std::iter::once(password)).await;
                // A value that a store delivers unchanged can be a secret too.
                if !self.spec.reads_stores() && differs_only_in(password, values, current) {
                    ended.push(generation.number);
                }
            }
        }
        companion.record.ended_leaks.extend(ended);
    }

    /// Logs in with the current generation and then with the earlier one. A missing database or a server's rule rejects
    /// every login, so the earlier one is tried only if the current one works.
    async fn try_both(
        &self,
        companion: &Companion,
        earlier: &Generation,
        current: &Generation,
    ) -> CheckResult {
        let Some((old, new)) = companion.values(earlier).zip(companion.values(current)) else {
            return CheckResult::Nothing;
        };
        if !are_accepted(&self.try_generation(current, new).await) {
            return CheckResult::Nothing;
        }
        let mut outcomes = self.try_generation(earlier, old).await;

        // A Redis server that restarts forgets the hand-made password too.
        if outcomes.is_empty() {
            let logins = self.current_logins(companion).await.unwrap_or_default();
            for (issued, generated) in logins.iter().filter(|(it, _)| it.resolved.spec()["engine"] == "redis")
            {
                if let Some(login) = issued.replaced_login(generated, old, new) {
                    outcomes.extend(issued.check(&login).await);
                }
            }
        }
        CheckResult::of(&outcomes)
    }

    /// Records the cut-over twice: in the target's annotation for the restarts of other controllers, and in the
    /// companion for this rotation.
    pub(super) async fn record_cut_over(
        &self,
        companion: &mut Companion,
        target: &mut Secret,
    ) -> Result<(), ApiError> {
        let mut wanted = target.clone();
        Checked::CutOver.write(&mut wanted.metadata);
        let manager = managed::field_manager(self.object, Some(target));
        *target = self.shared.api.update(&SECRETS, &self.object.target(), &wanted, &manager).await?;

        if let Some(current) = companion.record.generations.last_mut() {
            current.cut_over = true;
        }
        Ok(())
    }
}

/// Whether each value of `earlier` that `current` has replaced contains `password`.
fn differs_only_in(password: &SecretBytes, earlier: &SecretMap, current: &SecretMap) -> bool {
    let with_password = keys_containing(earlier, password);
    earlier.iter().all(|(key, value)| current.get(key) == Some(value) || with_password.contains(key))
}
