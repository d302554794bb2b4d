//! Frees a slot for a new credential, where a server or an owner can have only a few at a time.
//!
//! One ExternalSecret rotates an account with two passwords. Another gets an error until the first is deleted, or its
//! operator has been silent for a week. One with other settings, or in a namespace of the same name in another cluster,
//! takes the second slot instead, and then neither can rotate.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_model::annotations::credentials::Credential;
use coffer_providers::contract::{ProviderContext, Relation, SecretMap};
use coffer_runtime::api::ObjectKey;
use serde_json::Value as Json;

use super::Run;
use super::error::Error;
use crate::credential::ledger::record::{self, GENERATOR_STATES, Record};
use crate::credential::ledger::saved::Saved;
use crate::credential::ledger::{self, Edit, Ledger};
use crate::credential::observe::pushed::PushedCopies;
use crate::credential::observe::search::Search;
use crate::credential::observe::target::has_secret;
use crate::credential::plan::{Action, Hold, Occasion, Presence, Seen};
use crate::credential::report;
use crate::generated::writer;
use crate::generator::Resolved;

const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);
const REVOCATION_POLL: Duration = Duration::from_millis(250);

impl Run {
    /// Fails if another owner already rotates the account that the generator names. Each would take one of the
    /// account's two slots, and then neither could rotate.
    pub(super) async fn require_own_account(&self, resolved: &Resolved) -> Result<(), Error> {
        let Some(account) = resolved.properties().account else { return Ok(()) };

        let mut rival = None;
        for object in self.list(GENERATOR_STATES.path(&self.owner.namespace, "", "")).await? {
            let state = Record::of(&object);
            let is_same = Resolved::recorded(&self.shared, &object.spec["resource"])
                .is_some_and(|it| it.spec() == resolved.spec());
            let is_kept = !state.deleting && !state.is_copy && state.deadline.is_none();
            match state.owner.filter(|_| is_same && is_kept) {
                Some((_, uid)) if uid == self.owner.uid => return Ok(()),
                // An owner with the same target is a predecessor, not a rival.
                Some((name, _)) if state.destination.as_ref() != Some(&self.destination) => {
                    rival = Some(name)
                }
                _ => {}
            }
        }
        rival.map_or(Ok(()), |owner| Err(Error::Taken { owner, account }))
    }

    /// Has an old credential revoked, after a server has rejected an issue because the account has as many credentials
    /// as it allows.
    pub(super) async fn free_slot_on_server(
        &self,
        resolved: &Resolved,
        key: &str,
        context: &ProviderContext,
    ) -> Result<(), Error> {
        let valid =
            resolved.survey(&Json::Null, false, context).await?.map(|it| it.others).unwrap_or_default();
        // A revocation has freed a slot since the rejection.
        if valid.len() < 2 {
            return Ok(());
        }
        self.free_slot(key, &Vec::from_iter(valid.into_iter().map(|it| it.state))).await.map(drop)
    }

    /// Gives a recreated ExternalSecret the latest credential of the deleted one, because the server allows no further
    /// credential. Nothing is retired before a delivery, so waiting would not help.
    pub(super) async fn inherit(
        &mut self,
        resolved: &Resolved,
        key: &str,
    ) -> Result<Option<SecretMap>, Error> {
        let namespace = &self.owner.namespace;
        let owner = self.shared.caches.external_secrets.get(&ObjectKey::new(namespace, &self.owner.name));
        if self.reach.is_pods() || owner.is_none_or(|it| writer::has_synced(&it)) {
            return Ok(None);
        }

        let mut objects = self.list(GENERATOR_STATES.path(namespace, "", "")).await?;
        objects.retain(|object| {
            let state = Record::of(object);
            let is_left = state.is_left_in(&self.destination);
            let is_usable = state.deadline.is_none() && !state.is_copy && !state.is_original;
            is_left && is_usable && object.spec["resource"] == resolved.resource
        });
        let latest = objects.into_iter().max_by_key(|it| Record::of(it).issued);
        let Some(name) = latest.and_then(|it| it.metadata.name) else { return Ok(None) };
        let saved = Saved::read(&self.shared.api, &ObjectKey::new(namespace, &name)).await?;
        let Some((saved, _)) = saved.filter(|(it, _)| !it.is_rendered) else { return Ok(None) };

        let mut credential = Credential::new(self.shared.clock.now(), None);
        credential.state = name;
        self.continue_delivery(resolved, key, credential);
        self.undelivered.issued.entry(key.to_owned()).and_modify(|it| it.data = saved.values.clone());
        self.revocable.insert(key.to_owned());
        Ok(Some(saved.values))
    }

    /// Has the oldest credential revoked before another is issued, if an ExternalSecret or PushSecret without a
    /// rotation has as many as its generator allows at a time. Those that a process holds do not count.
    pub(super) async fn keep_to_capacity(&self, resolved: &Resolved, key: &str) -> Result<(), Error> {
        let owner_key = record::owner_key(&self.owner, key);
        let mut objects = self.list(record::list_path(&self.owner, key)).await?;
        objects.retain(|object| {
            let state = Record::of(object);
            let issuer = Resolved::recorded(&self.shared, &object.spec["resource"]);
            let is_kept = state.confirmed && !state.is_copy && state.deadline.is_none();
            let is_same_server = issuer.is_some_and(|it| it.relation(resolved) == Relation::SameServer);
            state.owner_key == owner_key && is_kept && is_same_server
        });
        let capacity = resolved.properties().capacity.unwrap_or(usize::MAX);
        if objects.len() < capacity {
            return Ok(());
        }

        let valid = Vec::from_iter(objects.iter().map(|it| it.spec["state"].clone()));
        let own = objects.iter().filter(|it| Record::of(it).owner_uid() == self.owner.uid).count();
        match self.free_slot(key, &valid).await {
            Err(Error::InUse(_)) => Ok(()),
            // Credentials that a predecessor has left must not block a delivery.
            Err(Error::Held(_)) if own < capacity => Ok(()),
            result => result.map(drop),
        }
    }

    /// Makes room on a full server: has the oldest of the `valid` credentials revoked before its successor is
    /// delivered, instead of afterwards. Returns the name of its GeneratorState, or fails if that credential is still
    /// needed.
    pub(super) async fn free_slot(&self, key: &str, valid: &[Json]) -> Result<String, Error> {
        let namespace = &self.owner.namespace;
        let objects = self.list(GENERATOR_STATES.path(namespace, "", "")).await?;
        let recorded = Vec::from_iter(valid.iter().filter_map(|credential| {
            objects.iter().find(|it| it.spec["state"] == *credential && !Record::of(it).is_copy)
        }));
        let has_leftover = recorded.len() < valid.len();
        let ledger = Ledger::of(ledger::records(recorded));

        let copies = PushedCopies::read(&self.shared, namespace).await?;
        let mut credentials = BTreeMap::new();
        for (name, record) in &ledger.records {
            if has_leftover && record.leftovers.is_empty() {
                self.edit(name, &[Edit::SurveyWanted]).await?;
            }
            credentials.insert(name.clone(), self.observe_slot(&copies, name, record).await?);
        }
        let holders = BTreeMap::from_iter(credentials.iter().filter_map(|(name, seen): (&String, &Seen)| {
            Some((name.clone(), seen.holder.clone().filter(Hold::is_of_processes)?))
        }));

        let occasion = Occasion::FullServer { issue: &self.facts(key), has_leftover };
        let (name, action) = self.plan(&ledger, occasion, credentials).pop_first().ok_or(Error::Foreign)?;
        self.edit(&name, action.edits()).await?;
        report::events::revocation_waits(&self.shared, &self.owner, &name, &action);
        match action {
            Action::Order(_) => self.await_revocation(&ObjectKey::new(namespace, &name)).await.map(|()| name),
            Action::Keep(Hold::Current, _) if self.reach.is_cluster() => Err(Error::Shared),
            Action::Keep(hold, _)
                if let Some(holder) =
                    holders.get(&name).filter(|_| !matches!(hold, Hold::Current | Hold::Rotation)) =>
            {
                Err(Error::InUse(holder.with_remedies(&name)))
            }
            _ => Err(Error::Held(name)),
        }
    }

    /// Finds whether the destination still has the credential of the GeneratorState `name`, and who else may hold it.
    async fn observe_slot(&self, copies: &PushedCopies, name: &str, record: &Record) -> Result<Seen, Error> {
        let namespace = &self.owner.namespace;
        let state = ObjectKey::new(namespace, name);
        let destination = record.destination.as_ref().unwrap_or(&self.destination);
        let secret = destination.secret();

        let mut is_delivered = self.is_in_secret(name, record).await? == Some(true);
        if let Some(secret) = secret.filter(|_| !is_delivered) {
            is_delivered = has_secret(&self.shared.api, &ObjectKey::new(namespace, secret), &state).await?;
        }

        let is_leaked = ledger::is_leaked(&self.shared, &state, record);
        let readers = self.readers(copies, secret, &record.readers);
        // A rotation has its own search.
        let seen = match readers.holder(copies, (&state, record), secret) {
            _ if self.reach.is_cluster() || is_delivered => Seen::default(),
            holder @ Some(_) => Seen { holder, ..Seen::default() },
            None => {
                let destination = Some(destination);
                let search = Search { view: &self.shared, state: &state, record, destination, lost: None };
                Box::pin(search.run(&readers)).await
            }
        };
        Ok(Seen { presence: Presence::delivered_if(is_delivered), is_leaked, ..seen })
    }

    /// Waits until the GeneratorState `key` is gone. Fails if its revocation fails or takes too long.
    async fn await_revocation(&self, key: &ObjectKey) -> Result<(), Error> {
        let end = self.shared.clock.monotonic() + REVOCATION_TIMEOUT;
        while let Some(state) = ledger::get(&self.shared, key).await? {
            if let Some(failure) = Record::of(&state).failure {
                return Err(Error::Unrevoked(key.name.clone(), failure.message));
            }
            if end <= self.shared.clock.monotonic() {
                return Err(Error::Revoking(key.name.clone()));
            }
            self.shared.clock.sleep(REVOCATION_POLL).await;
        }
        Ok(())
    }
}
