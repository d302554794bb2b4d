//! Decides on the write of a rendered target, checks its logins, and acts.

use std::collections::BTreeMap;

use coffer_model::annotations::login::Checked;
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::spec::{CreationPolicy, DeletionPolicy, Spec};
use coffer_runtime::api::{ApiError, ObjectKey};
use futures::FutureExt as _;

use super::Refresh;
use crate::credential::act::in_place::PasswordChange;
use crate::credential::act::issue::{Delivery, Run};
use crate::credential::act::undo::keep_original;
use crate::credential::ledger::companion;
use crate::credential::observe::login::Change;
use crate::external_secret::decide::{Action, Decision, decide};
use crate::external_secret::end::{End, refused};
use crate::external_secret::indexes::Link;
use crate::external_secret::machine::{self, Ending, Step, Why};
use crate::external_secret::observe::{Observed, Target};
use crate::external_secret::produce::Product;
use crate::generated::{Stored, writer};
use crate::generator::Resolved;

impl Refresh<'_> {
    /// Decides what to do with the rendered `product`, checks its logins, and acts on the decision. `stored` has the
    /// generated values. `target` has been read already only if it is generic, that is, not a Secret.
    ///
    /// A Secret is read only now, so that a slow store causes no conflict. It is not read at all if the caches show
    /// that nothing would change.
    pub(super) async fn write(
        self,
        stored: &mut Stored,
        product: &Product,
        mut target: Target,
        (run, generators): (&Run, &BTreeMap<usize, Resolved>),
    ) -> Result<End, ApiError> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let key = object.target();
        let earlier_targets = self.earlier_targets();
        let fingerprint = product.fingerprint(object);

        // Return early if the policies leave the Secret alone, or if its present version is remembered to have this
        // content. Otherwise read it, if it exists or may have to be deleted.
        if target.generic.is_none() {
            let version = self.target_version(&key).await?;
            let seen = version
                .as_ref()
                .and_then(|it| controller.with_memory(object, |memory| memory.seen(&key, it)));
            let has_same_content = fingerprint.is_some() && seen.is_some_and(|it| it.content == fingerprint);
            let exists = version.is_some() || stored.target.is_some();
            match machine::fetched(product.is_empty, spec.target.deletion, spec.target.creation, exists) {
                Step::Leave(ending) if ending != Ending::DeletionRefused => return Ok(ending.into()),
                Step::Write { .. }
                    if has_same_content && earlier_targets.is_empty() && stored.current().is_none() =>
                {
                    return Ok(End::written(&key.name).with_delivery(Delivery::Complete));
                }
                _ if exists || product.is_empty && spec.target.deletion == DeletionPolicy::Delete => {
                    target = Target::read(&controller.shared, object, spec).await?;
                }
                _ => {}
            }
        }

        // Start again if the target's generated values have changed since the start of the refresh, because the new
        // ones were chosen for the target as it was then.
        if writer::generates(spec)
            && spec.target.creation != CreationPolicy::None
            && !stored.describes(target.secret.as_ref())
        {
            return Ok(Ending::Conflict.into());
        }

        // Decide. `own` is what this process last knew to be its part of the Secret. Values that a user has undone are
        // held back, except in a first sync, or in an unscheduled refresh after an edit has requested them again.
        let mut observed =
            Observed::read(&controller.shared, (object, spec), stored, target, &earlier_targets).await?;
        observed.own = controller.with_memory(object, |memory| memory.own.clone());
        observed.undone = credential_status.undone.as_ref().filter(|undone| {
            matches!(why, Why::Due | Why::Expiring)
                || why != Why::NeverSynced && companion::stays_undone(object, undone)
        });
        let decision = decide(&observed, product);
        let target = observed.target;
        let mut decision = match decision {
            Ok(decision) => decision,
            Err(refusal) => return Ok(refused(&key.name, &refusal)),
        };

        // Log in with the credentials that have changed, and act only if that passes.
        let changed = |entry| Change::generated(entry, stored.current(), product.generation.as_ref());
        let changes = generators.iter().filter_map(changed).collect();
        let in_place = match self.check(&mut decision, &target, changes, run).boxed().await {
            Ok(in_place) => in_place,
            Err(end) => return Ok(end),
        };

        // If a rotation is taking over from hand-made values, they are saved first so that it can be undone.
        if let Some(original) =
            target.secret.as_ref().filter(|_| credential_status.reach.is_cluster() && !object.is_bound())
            && let Some(values) = replaced_values(spec, original, &decision)
        {
            keep_original(&controller.shared, object, values).boxed().await?;
        }
        Ok(controller.act((object, spec), (decision, in_place), &target, stored, fingerprint).await)
    }

    /// The resourceVersion of the target Secret `key`, if that exists. It comes from the cache unless that is stale.
    async fn target_version(self, key: &ObjectKey) -> Result<Option<String>, ApiError> {
        let Self { controller, object, spec, .. } = self;
        let cache = &controller.shared.caches.secrets;
        let version = if cache.is_stale() {
            let secret = Target::read(&controller.shared, object, spec).await?.secret;
            secret.and_then(|secret| secret.metadata.resource_version)
        } else {
            cache.get_versioned(key).map(|(version, _)| version)
        };
        Ok(version)
    }

    /// Tries the credentials that `decision` would deliver, and adds the result to its write. A password that replaces
    /// the only one of its account cannot be tried yet, so this returns its change once that may be made.
    async fn check(
        self,
        decision: &mut Decision,
        target: &Target,
        mut changes: Vec<Change>,
        run: &Run,
    ) -> Result<Option<PasswordChange>, End> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let existing = target.secret.as_ref();
        let mut in_place = Vec::from_iter(changes.extract_if(.., |it| it.is_in_place()));
        let inactive = run.inactive_passwords();

        for action in &mut decision.actions {
            let wanted = match action {
                Action::Write(wanted)
                    if !inactive.is_empty() || existing.is_none_or(|it| it.data != wanted.secret.data) =>
                {
                    wanted
                }
                Action::WriteGeneric(_) => {
                    return controller.check_logins((object, spec), changes).await.map(|_| None);
                }
                _ => continue,
            };

            // The annotation's login waits if its server gets the new values only with their delivery.
            let mut is_pending =
                existing.is_some_and(|it| Checked::of(&it.metadata) == Some(Checked::Pending));
            match Change::annotated(object, existing, (&wanted.secret, &wanted.own.keys)) {
                Some(change) if change.is_after_delivery() => {
                    // A password that the server has yet to accept has no holder, and neither has an edit by hand.
                    let is_rotation = credential_status.reach.is_cluster()
                        && controller.shared.rotations_in(&object.key.namespace).is_some();
                    let is_emergency =
                        credential_status.has_leaked_values || controller.has_leaked_credential(object);
                    if let Some(existing) = existing
                        && is_rotation
                        && !(is_pending || is_emergency || why == Why::Drifted)
                    {
                        let present = change.present.as_ref();
                        controller
                            .permit_delivery_to_server(object, (existing, &wanted.secret), present)
                            .await?;
                    }
                    is_pending = existing.is_some() || change.is_repair
                }
                Some(change) if inactive.is_empty() || change.new.is_err() => {
                    is_pending = false;
                    changes.push(change);
                }
                _ => {}
            }

            let checked = match controller.check_logins((object, spec), changes).await? {
                _ if !inactive.is_empty() => Some(Checked::CutOver),
                _ if is_pending && credential_status.reach.is_cluster() => Some(Checked::Pending),
                // A repair replaces an edit by hand, not the value that the pods have.
                Some(_) if why == Why::Drifted => Some(Checked::Accepted),
                checked => checked,
            };
            if let Some(checked) = checked {
                checked.write(&mut wanted.secret.metadata);
            }
            let issued = in_place.pop().and_then(|it| it.present);
            return controller.permit_change(object, (inactive, issued), existing, &wanted.secret).await;
        }
        Ok(None)
    }

    /// The Secrets that the ExternalSecret controls under earlier target names.
    fn earlier_targets(self) -> Vec<ObjectKey> {
        let Self { controller, object, spec, .. } = self;
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        let mut keys = controller.indexes.lock().get(&object.key.namespace, &Link::OwnerLabel(&label));
        let is_controlled = |key: &ObjectKey| {
            controller.shared.caches.secrets.get(key).is_some_and(|it| it.controller == object.uid)
        };
        keys.retain(|key| spec.target.manifest.is_none() && *key != object.target() && is_controlled(key));
        keys
    }
}

/// The values of `target` that the write of `decision` takes over. `None` if it changes none of them.
fn replaced_values(spec: &Spec, target: &Secret, decision: &Decision) -> Option<SecretMap> {
    let wanted = decision
        .actions
        .iter()
        .find_map(|it| if let Action::Write(wanted) = it { Some(wanted) } else { None })?;
    let mut values = target.data.clone();
    values.retain(|key, _| !spec.target.creation.keeps_foreign_keys() || wanted.own.keys.contains(key));
    values
        .iter()
        .any(|(key, value)| !value.is_empty() && wanted.secret.data.get(key) != Some(value))
        .then_some(values)
}
