//! Retires the credentials that a delivery has replaced, for an owner without a rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Reference;
use coffer_runtime::lease::within_term;

use super::{Issued, Run};
use crate::context::schedule;
use crate::credential::ledger::record::{self, Destination};
use crate::credential::ledger::{self, Edit, Ledger, Records};
use crate::credential::observe::pushed::PushedCopies;
use crate::credential::observe::readers::Readers;
use crate::credential::observe::search::Search;
use crate::credential::observe::target::has_secret;
use crate::credential::plan::previous::IssueFacts;
use crate::credential::plan::{Action, Hold, Occasion, Presence, Seen};
use crate::credential::report;

/// The pause between two checks of whether a stale cache is current again.
const STALE_PAUSE: Duration = Duration::from_secs(5);

/// The credentials of one generator entry that a delivery has replaced.
pub(super) struct ReplacedCredentials {
    issue: IssueFacts,
    ledger: Ledger,
    /// Whether the generator entry has issued a new credential. If not, its generator was removed from the spec.
    has_successor: bool,
    /// The resource versions of the GeneratorStates that have no final action yet, by name.
    undecided: BTreeMap<String, String>,
}

impl Run {
    /// Records that the credentials of this run were delivered, and retires those that they replace. Returns the
    /// replaced credentials whose decision has to wait, because a cache is stale.
    pub(super) async fn confirm_and_retire(&self) -> Result<Vec<ReplacedCredentials>, ApiError> {
        let mut earlier = Vec::from_iter(self.superseded.iter().map(|key| self.earlier(key)));
        earlier.retain(|it| !it.undecided.is_empty());
        let own: Vec<_> = self.undelivered.issued.values().filter_map(Issued::state_name).collect();
        let has_no_credentials = own.is_empty() && earlier.is_empty();
        let copies = if self.reach.is_cluster() || has_no_credentials {
            None
        } else {
            Some(PushedCopies::read(&self.shared, &self.owner.namespace).await)
        };

        // The readers go into the same write, so that a kill cannot leave a confirmed credential without them.
        let mut confirmation = vec![Edit::Confirm];
        if let Some(Ok(copies)) = &copies {
            let ids = self.readers(copies, self.destination.secret(), &recorded_readers(&earlier)).ids(None);
            if !ids.is_empty() {
                confirmation.push(Edit::Readers(ids));
            }
        }
        for name in &own {
            self.edit(name, &confirmation).await?;
        }

        let Some(copies) = copies.transpose()? else { return Ok(Vec::new()) };
        self.retire(earlier, &copies).await
    }

    /// Finds who may still hold each `earlier` credential, and carries out the plan for it. Returns the credentials
    /// whose decision has to wait, because a cache is stale.
    ///
    /// `copies` has what the namespace's PushSecrets have written to stores. A reader is another ExternalSecret or
    /// PushSecret that may have read a credential from where it was delivered.
    async fn retire(
        &self,
        mut earlier: Vec<ReplacedCredentials>,
        copies: &PushedCopies,
    ) -> Result<Vec<ReplacedCredentials>, ApiError> {
        let recorded_reader_ids = recorded_readers(&earlier);
        let stale_cache_hold = self.shared.caches.require_current().err().map(Hold::Stale);
        let mut readers_by_secret = BTreeMap::new();
        for ReplacedCredentials { issue, ledger, undecided, has_successor } in &mut earlier {
            // For each credential of this generator entry, find its holder and whether the target still has it.
            let mut observations = BTreeMap::new();
            for name in undecided.keys() {
                let record = &ledger.records[name];
                let key = ObjectKey::new(&self.owner.namespace, name);
                let destination = record.destination.as_ref().unwrap_or(&self.destination);
                let secret = destination.secret();
                let readers = readers_by_secret
                    .entry(secret.map(str::to_owned))
                    .or_insert_with(|| self.readers(copies, secret, &recorded_reader_ids));
                let holder = readers.holder(copies, (&key, record), secret).or(stale_cache_hold.clone());

                // If the entry no longer has a generator, a store can deliver any of its credentials to the target.
                let is_delivered = match secret.filter(|_| !*has_successor) {
                    Some(secret) => {
                        has_secret(&self.shared.api, &ObjectKey::new(&key.namespace, secret), &key).await?
                    }
                    None => false,
                };

                let presence = Presence::delivered_if(is_delivered);
                let reader_ids = Some(readers.ids(Some(record)));
                let mut seen = Seen { presence, holder, readers: reader_ids, ..Seen::default() };

                // The search lists the namespace, so it runs only for a credential that would otherwise end.
                let observed = [(name.clone(), seen.clone())].into();
                match self.plan(ledger, Occasion::Delivery(issue), observed).remove(name) {
                    Some(Action::Order(_)) => {
                        let destination = Some(destination);
                        let search =
                            Search { view: &self.shared, state: &key, record, destination, lost: None };
                        let found = Box::pin(search.run(readers)).await;
                        seen.holder = found.holder;
                        seen.copies = found.copies;
                    }
                    // A pod that is starting may still read a lease, so `held` searches for its holders later.
                    Some(Action::Expire(_)) => seen.holder = Some(Hold::Unsearched),
                    _ => {}
                }
                observations.insert(name.clone(), seen);
            }

            // Decide which of them to keep or revoke. Those that have to wait for the caches stay in `undecided`.
            let actions = self.plan(ledger, Occasion::Delivery(issue), observations);
            self.write_decisions(actions, undecided).await?;
        }

        earlier.retain(|it| !it.undecided.is_empty());
        Ok(earlier)
    }

    /// Writes each action to its GeneratorState and removes that from `undecided`, unless it has to wait for the
    /// caches.
    async fn write_decisions(
        &self,
        actions: BTreeMap<String, Action>,
        undecided: &mut BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        for (name, action) in actions {
            report::events::revocation_waits(&self.shared, &self.owner, &name, &action);
            if matches!(action, Action::Keep(Hold::Stale(_), _)) {
                continue;
            }

            let version = undecided.remove(&name);
            let key = ObjectKey::new(&self.owner.namespace, name);
            match ledger::write_unchanged(&self.shared.api, &key, version.as_deref(), action.edits()).await {
                Err(error) if !error.is_conflict() && !error.is_not_found() => return Err(error),
                // A state that changed since it was cached waits for the next delivery.
                _ => {}
            }
        }
        Ok(())
    }

    /// Starts a task that retires the `postponed` credentials once the caches are current, because the next delivery
    /// may be far away.
    pub(super) fn retire_later(self, mut postponed: Vec<ReplacedCredentials>) {
        if postponed.is_empty() {
            return;
        }
        let count =
            |run: &Self| run.superseded.iter().map(|key| run.earlier(key).undecided.len()).sum::<usize>();
        let known = count(&self);

        tokio::spawn(within_term(async move {
            // If the count grows, a later delivery has added a credential and taken over.
            while !postponed.is_empty() && count(&self) <= known {
                self.shared.clock.sleep(STALE_PAUSE).await;
                let may_decide = self.shared.caches.require_current().is_ok() && !*self.shared.idle.borrow();
                if may_decide
                    && let Ok(copies) = PushedCopies::read(&self.shared, &self.owner.namespace).await
                {
                    postponed = self.retire(postponed, &copies).await.unwrap_or_else(|error| {
                        let Reference { namespace, name, .. } = &self.owner;
                        tracing::warn!(namespace, name, %error, "a replaced credential stays valid until the next delivery");
                        Vec::new()
                    });
                }
            }
        }));
    }

    /// The objects that may have read a credential from `secret`, or from the owner's stores if that is `None`.
    /// `recorded` has the IDs of the readers that the GeneratorStates already list.
    pub(super) fn readers(
        &self,
        copies: &PushedCopies,
        secret: Option<&str>,
        recorded: &BTreeSet<String>,
    ) -> Readers {
        let issuer = (self.owner.namespace.as_str(), self.owner.uid.as_str());
        Readers::find(&self.shared, copies, issuer, secret, &self.former_places, recorded)
    }

    /// The facts about this refresh from which the plan decides which older credentials of the generator entry `key`
    /// end.
    pub(super) fn facts(&self, key: &str) -> IssueFacts {
        IssueFacts {
            time: self.shared.clock.now(),
            owner_uid: self.owner.uid.clone(),
            owner_key: record::owner_key(&self.owner, key),
            destination: self.destination.clone(),
            reach: self.reach,
            interval: self.spared,
            grace_period: self.shared.settings.generator_gc_grace_period,
            reserved: self.reserved.clone(),
        }
    }

    /// The earlier credentials of the generator entry `key` that this delivery may retire. A credential in another
    /// destination that still exists has no successor there, and is left out.
    fn earlier(&self, key: &str) -> ReplacedCredentials {
        let caches = &self.shared.caches;
        let new = self.undelivered.issued.get(key);
        let mut issue = self.facts(key);
        // Credentials that expire can be replaced more often than the interval says, and would pile up.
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
        ReplacedCredentials { issue, ledger: Ledger::of(records), has_successor: new.is_some(), undecided }
    }
}

/// The IDs of the objects that may have read one of the `earlier` credentials, as their GeneratorStates record them.
fn recorded_readers(earlier: &[ReplacedCredentials]) -> BTreeSet<String> {
    earlier.iter().flat_map(|it| it.ledger.records.values()).flat_map(|it| &it.readers).cloned().collect()
}
