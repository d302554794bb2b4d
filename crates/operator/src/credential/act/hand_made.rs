//! Keeps track of the credential that a Secret had before Coffer issued one, until its server rejects it.
//!
//! The companion keeps its login, which is tried at each check interval. An emergency that names it ends it if the
//! generator may, and is otherwise incomplete. One that cannot be tried is forgotten after an emergency has reported it.
//!
//! The password of a PostgreSQL role is removed only if an emergency names it, a successor is delivered, it is not the
//! administrator's, and the statement runs in a session that has logged in with it.

use std::collections::HashMap;
use std::time::Duration;

use coffer_model::annotations::hand_made::{HandMade, Validity};
use coffer_model::annotations::rotation::{Fate, Rotation};
use coffer_model::secret::SecretMap;
use coffer_providers::login::Outcome;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

use super::revoke;
use crate::credential::ledger::Ledger;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::{Owner, check_interval};
use crate::credential::ledger::saved::contains;
use crate::credential::observe::sessions::IssuedLogin;
use crate::credential::plan;
use crate::internal::{self, replaced};

/// The keys of a login that say where it is valid.
pub(super) const SERVER: [&str; 3] = ["host", "port", "database"];
/// The keys that say whose it is.
const ACCOUNT: [&str; 2] = ["username", "password"];
/// The time between two logins if the operator's periodic checks are off.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The time until an emergency tries again to end the password.
const RETRY: Duration = Duration::from_secs(30);

/// For each ExternalSecret, the generation in which its hand-made login was last tried, and when it is due again.
pub(crate) type Checks = Mutex<HashMap<ObjectKey, (u64, Timestamp)>>;

impl Owner<'_> {
    /// Brings the record of the hand-made credential up to date, and returns when it is next tried. The target must
    /// have the current values of the companion, whose record was `stored` before this step.
    pub(crate) async fn follow_hand_made(
        &self,
        checks: &Checks,
        ledger: &mut Ledger,
        stored: &Rotation,
    ) -> Result<Option<Timestamp>, ApiError> {
        let Some(current) = ledger.companion.record.current() else { return Ok(None) };
        let number = current.number;
        let is_new = stored.current().is_none_or(|it| it.number != number);
        let is_emergency = !self.policy.leaked.is_empty();

        // It is no longer replaced if an undo has restored it, and a recognized original has a GeneratorState.
        let password = ledger.companion.hand_made.get("password");
        let is_delivered =
            password.zip(ledger.companion.current_values()).is_some_and(|(it, all)| contains(all, it));
        let is_restored = current.restores.is_some() && current.states.is_empty();
        if is_delivered || is_restored || ledger.records.values().any(|it| it.is_original && !it.is_copy) {
            forget(&mut ledger.companion);
            return Ok(None);
        }

        // Without the annotation, a takeover has left only a copy of the Secret.
        let may_be_copied =
            is_new && !current.states.is_empty() && (stored.generations.is_empty() || is_emergency);
        let record = &ledger.companion.record;
        if record.hand_made.is_none() && (record.left_valid().is_some() || may_be_copied) {
            self.find_hand_made(ledger, stored.generations.is_empty()).await?;
        }

        let companion = &mut ledger.companion;
        let Some(hand_made) = &mut companion.record.hand_made else { return Ok(None) };
        let is_acknowledged = hand_made.is_reported && !is_emergency;
        hand_made.is_reported = is_emergency;
        if companion.hand_made.is_empty() {
            if is_acknowledged {
                forget(companion);
            }
            return Ok(None);
        }

        let key = &self.object.key;
        let now = self.shared.clock.now();
        if let Some(&(_, due)) =
            checks.lock().get(key).filter(|(checked, due)| *checked == number && now < *due)
        {
            return Ok(Some(due));
        }

        self.check_hand_made(companion).await?;
        let pause = match plan::ends_hand_made(self.policy, &companion.record) {
            Some(_) => RETRY,
            None => {
                Some(check_interval(self.shared, Some(self.object))).filter(|it| !it.is_zero()).unwrap_or(DAY)
            }
        };
        let due = now.checked_add(pause).ok().filter(|_| companion.record.hand_made.is_some());
        let mut checks = checks.lock();
        checks.retain(|other, _| other != key && self.shared.caches.external_secrets.get(other).is_some());
        checks.extend(due.map(|due| (key.clone(), (number, due))));
        Ok(due)
    }

    /// Records the hand-made credential, with its login if the replaced generation or a copy of the Secret shows it.
    /// `is_first` says that the rotation's record begins with this step.
    async fn find_hand_made(&self, ledger: &mut Ledger, is_first: bool) -> Result<(), ApiError> {
        let companion = &ledger.companion;
        let target = self.object.target();
        let unissued = companion.record.left_valid();
        let mut candidates = Vec::from_iter(unissued.and_then(|it| companion.values(it)).cloned());
        match replaced::read_all(self.shared, &target).await {
            Err(internal::Error::Api(_, error)) => return Err(error),
            copies => candidates.extend(copies.unwrap_or_default()),
        }
        candidates.retain(|it| !it.is_empty());

        let mut logins = Vec::new();
        let mut has_other_secret = false;
        if let Some(new) = companion.current_values().filter(|_| !candidates.is_empty()) {
            // A copy can have a credential that Coffer has issued.
            for name in ledger.records.keys() {
                let issued = self.saved(name).await?.filter(|it| !it.is_rendered).unwrap_or_default();
                candidates.retain(|old| !issued.recognized_secrets().any(|it| contains(old, it)));
            }
            for (issued, generated) in self.current_logins(companion).await? {
                logins
                    .extend(candidates.iter().filter_map(|old| issued.replaced_login(&generated, old, new)));
            }
            logins.retain(|it| it.get("password").is_some_and(|it| !it.is_empty() && !contains(new, it)));

            // A value that cannot be tried counts only once, because its copy stays after a person has revoked it.
            let is_taken_over =
                replaced::notes(self.shared, &target).iter().any(|(_, it)| it.origin.is_adopted);
            let differs = |old: &SecretMap| {
                old.iter().any(|(key, it)| !it.is_empty() && new.get(key).is_some_and(|new| new != it))
            };
            has_other_secret = is_first && is_taken_over && candidates.iter().any(differs);
        }

        let mut login = logins.into_iter().next().unwrap_or_default();
        login.retain(|key, _| SERVER.contains(&key.as_str()) || ACCOUNT.contains(&key.as_str()));
        ledger.companion.record.hand_made =
            (unissued.is_some() || has_other_secret || !login.is_empty()).then(HandMade::default);
        ledger.companion.hand_made = login;
        Ok(())
    }

    /// Tries the hand-made login, and ends it if an emergency may.
    async fn check_hand_made(&self, companion: &mut Companion) -> Result<(), ApiError> {
        let has_its_server =
            |values: &SecretMap| SERVER.iter().all(|key| values.get(*key) == companion.hand_made.get(*key));
        let all = self.current_logins(companion).await?;
        let Some((issued, generated)) = all.iter().find(|(_, values)| has_its_server(values)) else {
            // The generator has another server now, or the ExternalSecret another source.
            companion.hand_made.clear();
            set_validity(companion, Validity::Untested);
            return Ok(());
        };

        let mut login = generated.clone();
        login.extend(companion.hand_made.clone());
        let mut outcome = issued.check(&login).await;
        if outcome == Some(Outcome::Accepted) {
            let IssuedLogin { resolved, context, .. } = issued;
            let may_end = resolved.may_end_hand_made(&login, context).await;
            set_validity(
                companion,
                if matches!(may_end, Ok(true)) { Validity::Endable } else { Validity::Works },
            );

            if let Some(proof) = plan::ends_hand_made(self.policy, &companion.record) {
                if let Err(error) = revoke::hand_made(issued, &login, &proof).await {
                    self.event(
                        Severity::Warning,
                        "RevocationFailed",
                        format!("cannot end the hand-made password: {error}"),
                    );
                }
                outcome = issued.check(&login).await;
            }
        }

        // Until the takeover has finished, a person can enable the login again for an undo. A missing database or a rule
        // of the server rejects every login.
        let is_emergency = !self.policy.leaked.is_empty();
        let is_restorable =
            !is_emergency && companion.record.left_valid().is_some_and(|it| it.fate == Fate::Kept);
        let is_rejected = matches!(outcome, Some(Outcome::Rejected(_))) && !is_restorable;
        if is_rejected && issued.check(generated).await == Some(Outcome::Accepted) {
            if is_emergency {
                revoke::erase_copies(self.shared, &self.object.target(), login.get("password").into_iter())
                    .await;
            }
            note_rejection(companion);
        }
        Ok(())
    }
}

fn set_validity(companion: &mut Companion, validity: Validity) {
    companion.record.hand_made.iter_mut().for_each(|it| it.validity = validity);
}

fn forget(companion: &mut Companion) {
    companion.record.hand_made = None;
    companion.hand_made.clear();
}

/// Forgets the rejected credential, and marks its generation as revoked.
fn note_rejection(companion: &mut Companion) {
    let number = companion.record.left_valid().map(|it| it.number);
    for generation in companion.record.generations.iter_mut().filter(|it| Some(it.number) == number) {
        generation.fate = Fate::Revoked;
        generation.spare = false;
        generation.clients.clear();
    }
    forget(companion);
}
