//! Gathers the facts about the earlier credentials of an owner without a rotation, and carries out the verdicts.
//!
//! Such an owner does not look at pods, so a credential's age stands for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::lease::within_term;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::{Issued, Run};
use crate::context::schedule;
use crate::credential::decide::{Facts, Hold, Phase, decide};
use crate::generator::readers::{self, Lag, Readers};
use crate::generator_state::{self, Holder, State, with_readers};
use crate::push_record::copies::Copies;

/// The GeneratorStates that no delivery retires.
#[derive(Clone, Default)]
pub(crate) enum Reserved {
    #[default]
    None,
    States(BTreeSet<String>),
    /// The record that would name them cannot be read or written.
    All,
}

impl Reserved {
    fn contains(&self, name: &str) -> bool {
        match self {
            Self::None => false,
            Self::States(names) => names.contains(name),
            Self::All => true,
        }
    }
}

/// The pause between two looks at a stale cache.
const STALE_PAUSE: Duration = Duration::from_secs(5);

/// A live credential of the owner, other than the one that was just delivered.
pub(super) struct Earlier {
    state: Arc<State>,
    name: String,
    version: String,
    /// Whether it is older than the last confirmed one that is old enough. Pods may still use the others.
    is_due: bool,
}

impl Run {
    /// Returns the credentials that only a stale cache keeps.
    pub(super) async fn confirm_and_retire(&self) -> Result<Vec<Earlier>, ApiError> {
        let earlier: Vec<_> = self.superseded.iter().flat_map(|key| self.earlier(key)).collect();
        let own: Vec<_> = self.undelivered.issued.values().filter_map(Issued::state_name).collect();
        let copies = match self.is_traced || own.is_empty() && earlier.is_empty() {
            true => None,
            false => Some(Copies::read(&self.shared, &self.owner.namespace).await),
        };
        let present = secret_of(&self.holder);
        let recorded = earlier.iter().flat_map(|it| &it.state.readers).cloned().collect();
        let readers = copies.iter().flatten().next().map(|copies| self.readers(copies, present, &recorded));
        // One patch, so that no kill leaves a confirmed credential without its readers.
        let confirmation = match readers.map(|it| it.ids(None)).filter(|it| !it.is_empty()) {
            Some(ids) => with_readers(super::confirmation(), &ids),
            None => super::confirmation(),
        };
        for name in &own {
            self.patch(name, &confirmation).await?;
        }
        let Some(copies) = copies.transpose()? else { return Ok(Vec::new()) };
        self.retire(earlier, &copies).await
    }

    /// Returns the credentials that only a stale cache keeps.
    async fn retire(&self, earlier: Vec<Earlier>, copies: &Copies) -> Result<Vec<Earlier>, ApiError> {
        let recorded = earlier.iter().flat_map(|it| &it.state.readers).cloned().collect();
        let caches = self.shared.caches.require_current();
        let mut readers = BTreeMap::new();
        let mut postponed = Vec::new();
        for earlier in earlier {
            let secret = secret_of(earlier.state.holder.as_ref().unwrap_or(&self.holder));
            let readers = readers
                .entry(secret.map(str::to_owned))
                .or_insert_with(|| self.readers(copies, secret, &recorded));
            let (hold, patch) = self.hold((&earlier.name, &earlier.state), earlier.is_due, copies, readers);
            let hold = hold.or(caches.err().map(Hold::Stale));
            if let Some(Hold::Stale(stale)) = hold {
                let message =
                    format!("the credential of GeneratorState {} stays valid while {stale}", earlier.name);
                self.shared.recorder.record(&self.owner, Severity::Normal, "RevocationWaits", &message);
                postponed.push(earlier);
                continue;
            }
            let Some(mut patch) = self.advance(&earlier.state, (hold, patch), readers) else { continue };
            patch["metadata"]["resourceVersion"] = earlier.version.as_str().into();
            match self.patch(&earlier.name, &patch).await {
                Err(error) if !error.is_conflict() => return Err(error),
                // A state that changed since it was cached waits for the next delivery.
                _ => {}
            }
        }
        Ok(postponed)
    }

    /// Decides about `postponed` again when the caches are current, because the next delivery may be far away.
    pub(super) fn retire_later(self, mut postponed: Vec<Earlier>) {
        if postponed.is_empty() {
            return;
        }
        let count = |run: &Self| run.superseded.iter().map(|key| run.earlier(key).len()).sum::<usize>();
        let known = count(&self);
        tokio::spawn(within_term(async move {
            // A later delivery adds a credential, and takes over.
            while !postponed.is_empty() && count(&self) <= known {
                self.shared.clock.sleep(STALE_PAUSE).await;
                let may_decide = self.shared.caches.require_current().is_ok() && !*self.shared.idle.borrow();
                if may_decide && let Ok(copies) = Copies::read(&self.shared, &self.owner.namespace).await {
                    postponed = self.retire(postponed, &copies).await.unwrap_or_else(|error| {
tracing::warn!(namespace = self.owner.namespace, name = self.owner.name, %error, "a replaced credential stays valid until the next delivery");
Vec::new()
});
                }
            }
        }));
    }

    /// The patch that retires `state`, or records what that will depend on.
    fn advance(
        &self,
        state: &State,
        (hold, patch): (Option<Hold>, Option<Json>),
        readers: &Readers,
    ) -> Option<Json> {
        if let Some(proof) = decide(Facts::new(Phase::Replaced, hold)).proof() {
            let deadline =
                self.shared.clock.now().checked_add(self.shared.settings.generator_gc_grace_period);
            return Some(proof.deadline_patch(deadline.unwrap_or(Timestamp::MAX)));
        }

        let ids = readers.ids(Some(state));
        if ids == state.readers { patch } else { Some(with_readers(patch.unwrap_or_default(), &ids)) }
    }

    /// Who may have a replaced credential, and the patch without which that hold could not end.
    pub(super) fn hold(
        &self,
        (name, state): (&str, &State),
        is_due: bool,
        copies: &Copies,
        readers: &Readers,
    ) -> (Option<Hold>, Option<Json>) {
        let secret = secret_of(state.holder.as_ref().unwrap_or(&self.holder));
        let hold = match secret.and_then(|it| copies.holder(it, name, state)) {
            _ if self.is_traced || self.reserved.contains(name) => Hold::Rotation,
            _ if !is_due => Hold::Recent,
            _ if state.left => Hold::Stores { is_for_good: true },
            Some(pusher) => Hold::Pushed(pusher.to_owned()),
            None => match readers.lag(state) {
                Lag::None => return (self.shared.caches.require_current().err().map(Hold::Stale), None),
                Lag::Undated => {
                    return (
                        Some(Hold::Readers),
                        Some(generator_state::withdrawal_patch(self.shared.clock.now())),
                    );
                }
                Lag::Behind(reader) => {
                    self.report_lag(name, reader);
                    Hold::Readers
                }
            },
        };
        (Some(hold), None)
    }

    /// Whether a credential has been in use for so long that its pods have let go of its predecessor.
    pub(super) fn has_served(&self, issued: Timestamp, interval: Duration) -> bool {
        let wait = interval.saturating_sub(self.shared.settings.generator_gc_grace_period);
        wait <= schedule::span(issued, self.shared.clock.now())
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

    fn report_lag(&self, state: &str, reader: &ObjectKey) {
        tracing::info!(namespace = self.owner.namespace, state, %reader, "a replaced credential stays valid for a reader");
        let who = readers::describe(reader, &self.owner.namespace);
        let message = format!(
            "the credential of GeneratorState {state} stays valid, because {who} may have it and was not \
             refreshed since it was replaced"
        );
        self.shared.recorder.record(&self.owner, Severity::Normal, "RevocationWaits", &message);
    }

    /// The states of `key`. One whose holder is another object that still exists has no successor there, and stays.
    fn earlier(&self, key: &str) -> Vec<Earlier> {
        let (caches, namespace) = (&self.shared.caches, &self.owner.namespace);
        let own = self.undelivered.issued.get(key).and_then(Issued::state_name);
        let owner_key = generator_state::owner_key(&self.owner, key);
        let is_replaced = |holder: &Holder| match holder {
            _ if *holder == self.holder => true,
            Holder::Secret(name) => caches.secrets.get(&ObjectKey::new(namespace, name)).is_none(),
            _ => false,
        };
        let keys = caches.generator_states.select(namespace, |key, state| {
            let is_inherited =
                self.replaces_all && state.deleting && state.holder.as_ref() == Some(&self.holder);
            // An earlier PushSecret of this name may have left its credential at any address.
            let is_own = state.owner_key == owner_key
                && (self.holder != Holder::Stores
                    || state.owner.as_ref().is_some_and(|(_, uid)| *uid == self.owner.uid));
            ((is_own || is_inherited) && Some(key.name.as_str()) != own && !self.reserved.contains(&key.name))
                .then(|| key.clone())
        });
        let earlier =
            keys.into_iter().filter_map(|key| Some((caches.generator_states.get_versioned(&key)?, key.name)));
        let mut earlier: Vec<_> = earlier.map(|((version, state), name)| (state, name, version)).collect();
        earlier.retain(|(state, ..)| {
            // Only a rotation retires a lease.
            state.deadline.is_none()
                && !state.left
                && state.term.is_none()
                && state.holder.as_ref().is_none_or(is_replaced)
        });
        // Creating the owner again is no request for a new credential, so its pods may have any of the inherited ones.
        let is_of_owner = |state: &State| state.owner.as_ref().is_some_and(|(_, uid)| *uid == self.owner.uid);
        let confirmed = earlier.iter().filter(|(state, ..)| {
            state.confirmed && state.owner_key == owner_key && (is_of_owner(state) || !self.spared.is_zero())
        });
        // Credentials that expire follow each other faster than the interval, and would pile up.
        let in_use = self.undelivered.issued.get(key).and_then(|it| Some(schedule::span(it.at, it.due()?)));
        let spared = in_use.map_or(self.spared, |in_use| in_use.min(self.spared));
        let last =
            confirmed.filter_map(|(state, ..)| state.issued).filter(|it| self.has_served(*it, spared)).max();
        let judged = |(state, name, version): (Arc<State>, _, _)| Earlier {
            is_due: state.issued < last,
            state,
            name,
            version,
        };
        earlier.into_iter().map(judged).collect()
    }
}

pub(super) fn secret_of(holder: &Holder) -> Option<&str> {
    match holder {
        Holder::Secret(name) => Some(name),
        _ => None,
    }
}
