//! After a delivery without a rotation, observes the credentials that it has replaced and carries out their plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Reference;
use coffer_runtime::lease::within_term;

use super::{Issued, Run};
use crate::context::schedule;
use crate::credential::ledger::record::{self, Destination};
use crate::credential::ledger::{self, Edit, Ledger, Records};
use crate::credential::observe::pushed::Copies;
use crate::credential::observe::readers::Readers;
use crate::credential::observe::target::has_secret;
use crate::credential::plan::by_age::Issue;
use crate::credential::plan::{Action, Hold, Occasion, Presence, Seen};
use crate::credential::report;

/// The pause between two looks at a stale cache.
const STALE_PAUSE: Duration = Duration::from_secs(5);

/// The credentials of one generator entry that a delivery has replaced.
pub(super) struct Earlier {
    issue: Issue,
    ledger: Ledger,
    /// Whether the entry still has a generator.
    has_successor: bool,
    /// The resource versions of those that have no final action yet, by their names.
    undecided: BTreeMap<String, String>,
}

impl Run {
    /// Returns the credentials that only a stale cache keeps.
    pub(super) async fn confirm_and_retire(&self) -> Result<Vec<Earlier>, ApiError> {
        let mut earlier = Vec::from_iter(self.superseded.iter().map(|key| self.earlier(key)));
        earlier.retain(|it| !it.undecided.is_empty());
        let own: Vec<_> = self.undelivered.issued.values().filter_map(Issued::state_name).collect();
        let copies = match self.retirement.awaits_holders() || own.is_empty() && earlier.is_empty() {
            true => None,
            false => Some(Copies::read(&self.shared, &self.owner.namespace).await),
        };

        // One write, so that no kill leaves a confirmed credential without its readers.
        let mut confirmation = vec![Edit::Confirm];
        if let Some(Ok(copies)) = &copies {
            let ids = self.readers(copies, self.destination.secret(), &recorded_readers(&earlier)).ids(None);
            confirmation.extend((!ids.is_empty()).then_some(Edit::Readers(ids)));
        }
        for name in &own {
            self.edit(name, &confirmation).await?;
        }
        let Some(copies) = copies.transpose()? else { return Ok(Vec::new()) };
        self.retire(earlier, &copies).await
    }

    /// Returns the credentials that only a stale cache keeps.
    async fn retire(&self, mut earlier: Vec<Earlier>, copies: &Copies) -> Result<Vec<Earlier>, ApiError> {
        let recorded = recorded_readers(&earlier);
        let stale = self.shared.caches.require_current().err().map(Hold::Stale);
        let mut readers = BTreeMap::new();
        for Earlier { issue, ledger, undecided, has_successor } in &mut earlier {
            let mut credentials = BTreeMap::new();
            for name in undecided.keys() {
                let record = &ledger.records[name];
                let key = ObjectKey::new(&self.owner.namespace, name);
                let secret = record.destination.as_ref().unwrap_or(&self.destination).secret();
                let readers = readers
                    .entry(secret.map(str::to_owned))
                    .or_insert_with(|| self.readers(copies, secret, &recorded));
                let holder = readers.holder(&self.shared, copies, (&key, record), secret).or(stale.clone());
                // After a change of its source, a store can deliver any of them.
                let is_delivered = match secret.filter(|_| !*has_successor) {
                    Some(secret) => {
                        has_secret(&self.shared.api, &ObjectKey::new(&key.namespace, secret), &key).await?
                    }
                    None => false,
                };
                let presence = Presence::delivered_if(is_delivered);
                credentials.insert(
                    name.clone(),
                    Seen { presence, holder, readers: Some(readers.ids(Some(record))), ..Seen::default() },
                );
            }

            for (name, action) in self.plan(ledger, Occasion::Delivery(issue), credentials) {
                report::events::revocation_waits(&self.shared, &self.owner, &name, &action);
                if matches!(action, Action::Keep(Hold::Stale(_), _)) {
                    continue;
                }
                let version = undecided.remove(&name);
                let key = ObjectKey::new(&self.owner.namespace, name);
                match ledger::write_unchanged(&self.shared.api, &key, version.as_deref(), action.edits())
                    .await
                {
                    Err(error) if !error.is_conflict() && !error.is_not_found() => return Err(error),
                    // A state that changed since it was cached waits for the next delivery.
                    _ => {}
                }
            }
        }
        earlier.retain(|it| !it.undecided.is_empty());
        Ok(earlier)
    }

    /// Decides about `postponed` again when the caches are current, because the next delivery may be far away.
    pub(super) fn retire_later(self, mut postponed: Vec<Earlier>) {
        if postponed.is_empty() {
            return;
        }
        let count =
            |run: &Self| run.superseded.iter().map(|key| run.earlier(key).undecided.len()).sum::<usize>();
        let known = count(&self);
        tokio::spawn(within_term(async move {
            // A later delivery adds a credential, and takes over.
            while !postponed.is_empty() && count(&self) <= known {
                self.shared.clock.sleep(STALE_PAUSE).await;
                let may_decide = self.shared.caches.require_current().is_ok() && !*self.shared.idle.borrow();
                if may_decide && let Ok(copies) = Copies::read(&self.shared, &self.owner.namespace).await {
                    postponed = self.retire(postponed, &copies).await.unwrap_or_else(|error| {
                        let Reference { namespace, name, .. } = &self.owner;
                        tracing::warn!(namespace, name, %error, "a replaced credential stays valid until the next delivery");
                        Vec::new()
                    });
                }
            }
        }));
    }

    pub(super) fn readers(
        &self,
        copies: &Copies,
        secret: Option<&str>,
        recorded: &BTreeSet<String>,
    ) -> Readers {
        let issuer = (self.owner.namespace.as_str(), self.owner.uid.as_str());
        Readers::find(&self.shared, copies, issuer, secret, &self.former_places, recorded)
    }

    /// The facts about this run that the plan needs for the generator entry `key`.
    pub(super) fn facts(&self, key: &str) -> Issue {
        Issue {
            time: self.shared.clock.now(),
            owner_uid: self.owner.uid.clone(),
            owner_key: record::owner_key(&self.owner, key),
            destination: self.destination.clone(),
            retirement: self.retirement,
            interval: self.spared,
            grace_period: self.shared.settings.generator_gc_grace_period,
            reserved: self.reserved.clone(),
        }
    }

    /// The states of `key`. One whose destination is another object that still exists has no successor there, and stays.
    fn earlier(&self, key: &str) -> Earlier {
        let caches = &self.shared.caches;
        let new = self.undelivered.issued.get(key);
        let mut issue = self.facts(key);
        // Credentials that expire follow each other faster than the interval, and would pile up.
        if let Some(in_use) = new.and_then(|it| Some(schedule::span(it.at, it.due()?))) {
            issue.interval = issue.interval.min(in_use);
        }

        let keys = caches.generator_states.select(&self.owner.namespace, |key, record| {
            let is_inherited = self.replaces_all && record.deleting && record.is_left_in(&self.destination);
            // An earlier PushSecret of this name may have left its credential at any address.
            let is_own = record.owner_key == issue.owner_key
                && (self.destination != Destination::Stores || record.owner_uid() == self.owner.uid);
            let is_new = Some(key.name.as_str()) == new.and_then(Issued::state_name);
            ((is_own || is_inherited) && !is_new).then(|| key.clone())
        });
        let is_replaced = |destination: &Destination| {
            let is_deleted =
                |name: &str| caches.secrets.get(&ObjectKey::new(&self.owner.namespace, name)).is_none();
            *destination == self.destination || destination.secret().is_some_and(is_deleted)
        };

        let mut records = Records::new();
        let mut undecided = BTreeMap::new();
        for key in keys {
            if let Some((version, record)) = caches.generator_states.get_versioned(&key)
                && issue.may_retire(&key.name, &record)
                && record.destination.as_ref().is_none_or(is_replaced)
            {
                undecided.insert(key.name.clone(), version);
                records.insert(key.name, record);
            }
        }
        Earlier { issue, ledger: Ledger::of(records), has_successor: new.is_some(), undecided }
    }
}

fn recorded_readers(earlier: &[Earlier]) -> BTreeSet<String> {
    earlier.iter().flat_map(|it| it.ledger.records.values()).flat_map(|it| &it.readers).cloned().collect()
}
