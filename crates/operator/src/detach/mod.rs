//! Prepares an uninstall, after which the CRDs can be deleted without the loss of a value.
//!
//! [`plan`] only reads, and its entries name everything that changes or is left. [`Plan::apply`] then writes in this
//! order, and stops at the first failure:
//!
//! 1. It frees the targets from their owners, so that the garbage collector leaves them (`owners`).
//! 2. It frees those of Coffer's own Secrets that are still needed, and deletes the others (`own_secrets`).
//! 3. It removes the finalizers, which can complete a deletion that was waiting for the operator.
//!
//! Each step rests only on objects that the earlier steps have made permanent, so a plan that is made after a kill
//! ends in the same state. Nothing is revoked, and no store is contacted. `credentials` names what stays valid.
//!
//! The caller has to make sure that no operator runs. It would undo these steps, and could outdate the plan.

mod credentials;
mod observe;
mod own_secrets;
mod owners;

use std::fmt;
use std::sync::Arc;

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS};
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use self::observe::Cluster;
use crate::context::shared::FIELD_MANAGER;
use crate::credential::ledger::saved;
use crate::internal;
use crate::leaving::finalizers::{self, Finalized, KNOWN_TO_ESO, UNKNOWN_TO_ESO};
use crate::leaving::{Entry, failed};

/// What detaching does with an object, or what becomes of a credential. A plan is sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The target loses the owner with which it would be deleted, and is no longer marked as synced.
    Free,
    /// The object loses the operator's finalizer.
    Release,
    /// One of Coffer's own Secrets is deleted.
    Delete,
    /// One of Coffer's own Secrets is left.
    Keep,
    /// A credential stays valid until a person revokes it.
    StaysValid,
    /// A credential ends by itself, and nothing renews or replaces it.
    Expires,
    /// A rotation has not ended, which holds the whole plan.
    Unfinished,
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Free => "free",
            Self::Release => "release",
            Self::Delete => "delete",
            Self::Keep => "keep",
            Self::StaysValid => "stays valid",
            Self::Expires => "expires",
            Self::Unfinished => "unfinished",
        })
    }
}

/// What an uninstall needs, and what it leaves.
#[derive(Serialize)]
pub struct Plan {
    /// One entry for each object that changes or is left, for each credential, and for each unfinished rotation.
    pub items: Vec<Entry<Outcome>>,
    #[serde(skip)]
    steps: Vec<Step>,
}

/// Why a plan was not carried out to its end.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Nothing was changed, because a rotation is unfinished.
    #[error("a rotation is unfinished")]
    Unfinished,
    /// A write has failed, and the later ones were not tried.
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// One write. It fails if its object has changed in a way that the plan has not seen.
enum Step {
    Patch { resource: Resource, key: ObjectKey, patch: Json },
    Delete { key: ObjectKey, version: String, has_finalizer: bool },
    Release(Finalized),
}

/// Finds out what an uninstall needs in `namespace`, or in the whole cluster if that is "". It changes nothing.
///
/// # Errors
/// If an object cannot be read, because it may be one that the deletion of the CRDs would take along.
pub fn plan(
    api: Api,
    clock: Arc<dyn Clock>,
    namespace: String,
) -> BoxFuture<'static, Result<Plan, ApiError>> {
    async move {
        let cluster = Cluster::read(&api, &*clock, &namespace).await?;
        let mut plan = Plan { items: credentials::entries(&cluster), steps: Vec::new() };

        owners::free_targets(&cluster, &mut plan);
        own_secrets::sort_out(&api, &cluster, &mut plan).await?;
        let kinds = [&KNOWN_TO_ESO[..], &UNKNOWN_TO_ESO].concat();
        for object in finalizers::find(&api, &kinds, &namespace).await? {
            let why = "its finalizer would block a deletion";
            plan.report(&object.resource, &object.key, Outcome::Release, why);
            plan.steps.push(Step::Release(object));
        }

        plan.items.sort_by(|left, right| (left.result, left).cmp(&(right.result, right)));
        Ok(plan)
    }
    .boxed()
}

impl Plan {
    /// The number of entries with this `outcome`.
    pub fn count(&self, outcome: Outcome) -> usize {
        self.items.iter().filter(|it| it.result == outcome).count()
    }

    /// Carries the plan out. With `force`, an unfinished rotation does not hold it.
    ///
    /// # Errors
    /// If a rotation is unfinished, or a write fails. A new plan then continues.
    pub fn apply(self, api: Api, force: bool) -> BoxFuture<'static, Result<(), Error>> {
        async move {
            if !force && 0 < self.count(Outcome::Unfinished) {
                return Err(Error::Unfinished);
            }
            for step in self.steps {
                step.run(&api).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn report(&mut self, resource: &Resource, key: &ObjectKey, outcome: Outcome, detail: impl Into<String>) {
        self.items.push(Entry::new(resource.kind, key, (outcome, detail.into())));
    }
}

impl Step {
    async fn run(self, api: &Api) -> Result<(), ApiError> {
        match self {
            Self::Patch { resource, key, patch } => {
                let written = api.merge_patch::<IgnoredAny>(&resource, &key, "", &patch, FIELD_MANAGER).await;
                written.map(drop).map_err(|error| failed("free", format!("{} {key}", resource.kind), error))
            }
            // The finalizer goes last, because its removal would change the version that the plan has read.
            Self::Delete { key, version, has_finalizer } => {
                let explain = |error| failed("delete", format!("{} {key}", SECRETS.kind), error);
                internal::delete(api, &key, &version).await.map_err(explain)?;
                if has_finalizer {
                    saved::remove_finalizer(api, &key).await.map_err(explain)?;
                }
                Ok(())
            }
            Self::Release(object) => object.release(api).await,
        }
    }
}
