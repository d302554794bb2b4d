//! The search for the holders of a credential without a rotation, once no destination has it any more.
//!
//! It finds the processes that have read the credential from there, its copies, and their processes. In the
//! credential's namespace, copies are found by value. Elsewhere, only a mirror counts, and only by the times of its
//! writes, because a comparison of values would let every tenant test guesses of the others' secrets.

mod copies;
mod possession;
mod processes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_inventory::cluster::Inventory;
use coffer_inventory::shared::Readings;
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Clock;
use kube::Client;

use self::copies::{CopySearch, Found};
pub use self::possession::{Copies, Possession, mirror_source};
pub use self::processes::pause;
use super::{Holder, Unlisted};

/// A Secret or ConfigMap that has had a credential, with the Unix time by which it has lost that, if it is known.
pub type Former = (ObjectRef, Option<i64>);

/// A credential whose holders are searched for.
pub struct Replaced {
    /// Its GeneratorState.
    pub state: ObjectKey,
    /// The Unix time of its issue.
    pub issued: i64,
    /// The objects to which it was delivered. They are no copies, but can have mirrors.
    pub origins: Vec<Former>,
    /// The Unix time by which the origins without a time have lost it, if that is known.
    pub lost: Option<i64>,
    /// The copies that earlier searches have found.
    pub copies: Copies,
    /// Whether an earlier search has found a holder, and so has recorded the copies.
    pub was_held: bool,
    /// Whether somebody waits for the deletion of its GeneratorState, so that copies are searched for more often.
    pub is_deleted: bool,
}

/// What the operator's records and caches tell the search for one credential. Each is asked only when it is needed.
#[async_trait]
pub trait Records: Sync {
    /// Whether the credential has saved values that can be searched for.
    async fn has_values(&self) -> Result<bool, ApiError>;

    /// The values that identify each credential of its namespace, by the name of the GeneratorState.
    async fn values(&self) -> Result<BTreeMap<String, SecretMap>, ApiError>;

    /// The names of the GeneratorStates that were issued later for the same destination.
    fn successors(&self) -> Vec<String>;

    /// Each Secret that declares itself a mirror, with its [`mirror_source`].
    fn mirror_sources(&self) -> BTreeMap<ObjectKey, ObjectKey>;

    /// Whether the writers of `secret` declare that every program reads its mounted files again.
    fn rereads_files(&self, secret: &ObjectKey) -> bool;
}

/// Searches one namespace at a time. All credentials of a namespace share its readings.
pub struct Nearby {
    client: Client,
    clock: Arc<dyn Clock>,
    kubelet_sync_period: Duration,
    /// The latest list of the processes of each namespace.
    processes: Readings<Inventory>,
    /// The latest list of the processes of each namespace together with their workloads.
    workloads: Readings<Inventory>,
    copies: Readings<Result<Found, Unlisted>>,
}

impl Nearby {
    /// Creates a search for a cluster whose kubelets have this `syncFrequency`. This sends no request.
    pub fn new(client: Client, clock: Arc<dyn Clock>, kubelet_sync_period: Duration) -> Self {
        Self {
            client,
            clock,
            kubelet_sync_period,
            processes: Readings::default(),
            workloads: Readings::default(),
            copies: Readings::default(),
        }
    }

    /// Finds a holder of `credential`. If it has searched for copies, it also returns all that have to be recorded.
    pub async fn search(
        &self,
        credential: &Replaced,
        records: &dyn Records,
    ) -> (Option<Holder>, Option<Copies>) {
        // The first search records the copies while they exist. Later ones wait until the known processes are gone.
        if credential.was_held
            && let holder @ Some(_) = self.process(credential, &credential.copies, records).await
        {
            return (holder, None);
        }

        let copies = match CopySearch::new(self, credential, records).all().await {
            Ok(copies) => copies,
            Err(unlisted) => {
                let process = self.process(credential, &credential.copies, records).await;
                return (process.or(Some(unlisted.into())), None);
            }
        };
        let copy = copies.iter().find(|(_, it)| **it == Possession::Has).map(|(copy, _)| {
            let is_at_home = copy.namespace.as_ref() == Some(&credential.state.namespace);
            if is_at_home { Holder::Copy(copy.clone()) } else { Holder::MirrorElsewhere }
        });
        (self.process(credential, &copies, records).await.or(copy), Some(copies))
    }

    /// The recorded copies of `credential`, with the present mirrors of its origins. An origin without a time still has
    /// the credential.
    ///
    /// # Errors
    /// If a mirror or its source cannot be read.
    pub async fn mirrors(&self, credential: &Replaced, records: &dyn Records) -> Result<Copies, Unlisted> {
        CopySearch::new(self, credential, records).only_mirrors().await
    }
}
