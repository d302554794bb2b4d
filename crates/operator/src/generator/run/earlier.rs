//! Gathers the facts about the earlier credentials of an owner without a rotation, and carries out the verdicts.
//!
//! Such an owner does not look at pods, so a credential's age stands for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::{Issued, Run};
use crate::credential::decide::{Facts, Hold, Phase, decide};
use crate::expiry;
use crate::generator::readers::{self, Lag, Readers};
use crate::generator_state::{self, Holder, State, with_readers};
use crate::push_secret::Copies;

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

/// A live credential of the owner, other than the one that was just delivered.
struct Earlier {
    state: Arc<State>,
    name: String,
    version: String,
    /// Whether it is older than the last confirmed one that is old enough. Pods may still use the others.
    is_due: bool,
}

impl Run {
    pub(super) async fn confirm_and_retire(&self) -> Result<(), ApiError> {
        let earlier: Vec<_> = self.superseded.iter().flat_map(|key| self.earlier(key)).collect();
        let own: Vec<_> = self.undelivered.issued.values().filter_map(Issued::state_name).collect();
        let copies = match self.is_traced || own.is_empty() && earlier.is_empty() {
            true => None,
            false => Some(Copies::read(&self.shared, &self.owner.namespace).await),
        };
        let present = secret_of(&self.holder);
        let recorded = earlier.iter().flat_map(|it| &it.state.readers).cloned().collect();
        let mut readers = BTreeMap::from_iter(
            copies.iter().flatten().map(|copies| (present, self.readers(copies, present, &recorded))),
        );
        // One patch, so that no kill leaves a confirmed credential without its readers.
        let confirmation = match readers.get(&present).map(|it| it.ids(None)).filter(|it| !it.is_empty()) {
            Some(ids) => with_readers(super::confirmation(), &ids),
            None => super::confirmation(),
        };
        for name in &own {
            self.patch(name, &confirmation).await?;
        }
        let Some(copies) = copies.transpose()? else { return Ok(()) };
        for earlier in &earlier {
            let secret = secret_of(earlier.state.holder.as_ref().unwrap_or(&self.holder));
            let readers = readers.entry(secret).or_insert_with(|| self.readers(&copies, secret, &recorded));
            readers
                .verify_claims(&self.shared, &ObjectKey::new(&self.owner.namespace, &earlier.name))
                .await?;
            let Some(mut patch) = self.advance(earlier, &copies, readers) else { continue };
            patch["metadata"]["resourceVersion"] = earlier.version.as_str().into();
            match self.patch(&earlier.name, &patch).await {
                Err(error) if !error.is_conflict() => return Err(error),
                // A state that changed since it was cached waits for the next delivery.
                _ => {}
            }
        }
        Ok(())
    }

    /// The patch that retires `earlier`, or records what that will depend on.
    fn advance(&self, earlier: &Earlier, copies: &Copies, readers: &Readers) -> Option<Json> {
        let Earlier { state, name, is_due, .. } = earlier;
        let (hold, patch) = self.hold((name, state), *is_due, copies, readers);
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
        wait <= expiry::span(issued, self.shared.clock.now())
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
        let in_use = self.undelivered.issued.get(key).and_then(|it| Some(expiry::span(it.at, it.due()?)));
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
