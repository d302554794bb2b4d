//! Carries out a [`Decision`].
//!
//! The event `ValuesReplaced` is a warning, unless a password with an interval was due or requested, or a rotation
//! takes the Secret over and drops no key.
//!
//! An `Owner` also copies a Secret that no operator has written when it takes it over, because it will be deleted with
//! the ExternalSecret, and one with values of others before it is deleted. The event is then `ValuesCopied`, and a
//! deletion waits for the copy.

use coffer_model::Object;
use coffer_model::secret::{Secret, SecretMap};
use coffer_resolver::managed;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ObjectKey, Resource, SECRETS};
use coffer_runtime::events::Severity;
use serde_json::Value as Json;

use super::controller::Controller;
use super::decide::{Action, Cause, Controlled, Decision};
use super::end::{End, delivery_after, failed};
use super::generic;
use super::machine::Ending;
use super::observe::Target;
use super::refusal::named;
use super::target::{self, Wanted};
use crate::context::shared::FIELD_MANAGER;
use crate::credential::act::in_place::PasswordChange;
use crate::credential::act::issue::Delivery;
use crate::credential::ledger::owner::is_annotated;
use crate::generated::{Generation, Location, Stored};
use crate::internal;
use crate::internal::replaced::{self, Displaced};
use crate::internal::retention::{Note, Origin};

impl Controller {
    /// Performs the actions that a refresh has decided on, in order, and stops at the first one that fails. Returns how
    /// the refresh has ended. `stored` is the record of the generated values. `in_place` is the change on the server
    /// that directly precedes the write.
    ///
    /// `fingerprint` identifies the rendered content. It is cached with the written Secret, so that a later refresh
    /// with the same content need not read that Secret.
    pub(super) async fn act(
        &self,
        (object, spec): (&ExternalSecret, &Spec),
        (Decision { actions, ending }, mut in_place): (Decision, Option<PasswordChange>),
        target: &Target,
        stored: &mut Stored,
        fingerprint: Option<u64>,
    ) -> End {
        // A generic target is one of another kind than Secret.
        let generic_resource = target.generic.as_ref().map(|(resource, _)| resource);
        let mut end = End::from(ending);
        let mut target_uid = String::new();
        // A backup gets a warning, unless replacing a hand-made credential is the purpose of this write.
        let copy_severity =
            if is_plain_takeover(object, spec, &actions) { Severity::Normal } else { Severity::Warning };

        for action in actions {
            let result = match action {
                // Back up the values that are about to be lost, and name their keys in an event.
                Action::Copy { subject, keys, data, origin, cause } => {
                    let is_renewed = matches!(cause, Cause::Renewed);
                    let (keys, name) = (named(&keys), &subject.name);
                    let loss = format!("a sync drops or replaces {keys} in {name}");
                    let (severity, reason, what) = match cause {
                        Cause::Displaced => (copy_severity, "ValuesReplaced", loss),
                        Cause::Renewed => (Severity::Normal, "ValuesReplaced", loss),
                        Cause::Vanished(entries) => {
                            let what = format!(
                                "the store does not have the optional {}, and {loss}",
                                named(&entries)
                            );
                            (Severity::Warning, "OptionalEntryMissing", what)
                        }
                        Cause::Adopted => {
                            let what = format!(
                                "secret {name}, with {keys}, will be deleted with this ExternalSecret"
                            );
                            (Severity::Normal, "ValuesCopied", what)
                        }
                    };
                    let note = Note { is_renewed, ..note(object, origin) };
                    self.keep_copy(object, (&subject, &data, note), (severity, reason, &what))
                        .await
                        .map_err(End::from)
                }
                // Record new generated values as pending before the write, so that a crash loses none.
                Action::Store(generation) => {
                    stored.section.pending = Some(*generation);
                    stored.save(&self.shared, object).await.map_err(End::from)
                }
                // Write the Secret. An immutable one that exists keeps its values, so nothing is delivered to it.
                Action::Write(wanted) => {
                    let fingerprint = fingerprint.filter(|_| ending == Ending::Synced);
                    let existing = target.secret.as_ref();
                    let written = match in_place.take() {
                        Some(change) => {
                            Box::pin(self.change_and_put(object, change, existing, *wanted)).await
                        }
                        None => self.put(object, existing, *wanted, fingerprint).await,
                    };
                    written.map(|uid| {
                        target_uid = uid;
                        end.binding = Some(object.target().name);
                        if target.secret.is_none() || !spec.target.immutable {
                            end.delivery = Delivery::Complete;
                        }
                    })
                }
                Action::WriteGeneric(wanted) => {
                    let written = self
                        .put_generic(
                            object,
                            generic_resource.unwrap_or(&SECRETS),
                            &wanted,
                            target.secret.is_some(),
                        )
                        .await;
                    written.map(|uid| {
                        target_uid = uid;
                        end.delivery = Delivery::Complete;
                    })
                }
                // After the write, record the pending values as the current ones, or that the target has none.
                Action::Confirm { has_values } => {
                    let delivered = stored.section.pending.take().filter(|_| has_values);
                    stored.section.current = delivered
                        .map(|generation| Generation { target_uid: target_uid.clone(), ..generation });
                    stored.location = Location::Target;
                    stored.save(&self.shared, object).await.map_err(End::from)
                }
                // Delete the target, or a Secret that was the target before a rename. `proof` names a version that this
                // ExternalSecret wrote and controls.
                Action::DeleteTarget(proof) => {
                    let cause = "due to DeletionPolicy=Delete";
                    self.delete(object, generic_resource, &proof, Ending::DeleteFailed, cause).await
                }
                Action::DeleteEarlier(proof) => {
                    self.delete(object, None, &proof, Ending::SweepFailed, "because it was orphaned").await
                }
            };

            // A failure after the write still has to say that the values were delivered.
            match result {
                Ok(()) => {}
                Err(failure) if end.delivery == Delivery::Complete => {
                    return failure.with_delivery(end.delivery);
                }
                Err(failure) => return failure,
            }
        }
        end
    }

    /// Backs up `data` of `subject` in a separate Secret, and records an event that starts with `what` and names
    /// the backup. If the API server denies the backup, the event says so and this still succeeds.
    pub(super) async fn keep_copy(
        &self,
        object: &ExternalSecret,
        (subject, data, note): (&ObjectKey, &SecretMap, Note),
        (severity, reason, what): (Severity, &str, &str),
    ) -> Result<(), internal::Error> {
        let labels = &self.shared.own_labels_for(object);
        let text =
            match replaced::keep(&self.shared, Displaced { subject, data, labels, note, end: None }).await? {
                Some(copy) => format!("{what}. Secret {copy} has the earlier values"),
                None => format!("{what}. There is no copy, because the API server has denied it"),
            };
        self.event(object, severity, reason, text);
        Ok(())
    }

    /// Creates or updates the target Secret, unless `current` already is what is wanted. Returns the Secret's UID.
    ///
    /// `own` is the part of `secret` that `object` writes, and `fingerprint` identifies the rendered content. Both are
    /// remembered, so that later reconciles can detect drift and skip needless reads.
    pub(super) async fn put(
        &self,
        object: &ExternalSecret,
        current: Option<&Secret>,
        Wanted { secret, own, .. }: Wanted,
        fingerprint: Option<u64>,
    ) -> Result<String, End> {
        let api = &self.shared.api;
        let key = object.target();
        let manager = managed::field_manager(object, current);

        // Send the write. Its watch event often arrives before its response, so the guard keeps events from queueing
        // `object` meanwhile.
        let mut write_guard = self.writing(object);
        let announce = |reason, text: &str, written: Object| {
            self.event(object, Severity::Normal, reason, text);
            written.metadata
        };
        let written = match current {
            Some(current) if target::same(current, &secret) => Ok(current.metadata.clone()),
            Some(_) => api
                .update(&SECRETS, &key, &secret, &manager)
                .await
                .map(|it| announce("Updated", "secret updated", it)),
            None => api
                .create(&SECRETS, &key, "", &secret, &manager)
                .await
                .map(|it| announce("Created", "secret created", it)),
        };

        // A concurrent write only causes a retry. Any other error is reported without the rendered text that it may
        // quote, and with advice if the Secret's type has changed.
        let written = match written {
            Ok(written) => written,
            Err(error) if error.is_conflict() || error.is_already_exists() => {
                return Err(Ending::Conflict.into());
            }
            Err(error) => {
                let context =
                    current.map(|_| format!("unable to update secret {}: ", key.name)).unwrap_or_default();
                let remedy = current
                    .map(|it| super::end::changed_type(&error, object, it, &secret))
                    .unwrap_or_default();
                return Err(failed(
                    Ending::WriteFailed,
                    context + &super::end::rejection(&error, object, &secret) + &remedy,
                )
                .with_delivery(delivery_after(&error)));
            }
        };

        // Remember that this version is intact. The write has also repaired any key that a former writer of the same
        // Secret overwrote.
        self.with_memory(object, |memory| {
            memory.saw(&key, written.resource_version.as_deref().unwrap_or_default(), true, fingerprint);
            (memory.own, memory.has_lost_neighbour) = (Some(own), false);
        });
        write_guard.written = written.resource_version;
        Ok(written.uid.unwrap_or_default())
    }

    /// Creates a target that is not a Secret (`spec.target.manifest`), or updates it if it `exists`. Returns its UID.
    async fn put_generic(
        &self,
        object: &ExternalSecret,
        resource: &Resource,
        wanted: &Json,
        exists: bool,
    ) -> Result<String, End> {
        let api = &self.shared.api;
        let key = object.target();
        let (result, verb, reason): (Result<Json, _>, _, _) = if exists {
            (api.update(resource, &key, wanted, FIELD_MANAGER).await, "update", "Updated")
        } else {
            (api.create(resource, &key, "", wanted, FIELD_MANAGER).await, "create", "Created")
        };

        match result {
            // Remember the content as the API server has stored it, to detect drift later.
            Ok(stored) => {
                let hash = generic::content_hash(&stored).unwrap_or_default();
                self.with_memory(object, |memory| memory.generic_hash = Some(hash.into()));
                self.event(
                    object,
                    Severity::Normal,
                    reason,
                    format!("{reason} {} {}", resource.kind, key.name),
                );
                Ok(stored["metadata"]["uid"].as_str().unwrap_or_default().to_owned())
            }
            Err(error) if error.is_conflict() || error.is_already_exists() => Err(Ending::Conflict.into()),
            Err(error) => {
                // Tell from the error whether the write may have happened. Report a response without its message,
                // because the API server does not know that these fields are secret, and quotes them.
                let delivery = delivery_after(&error);
                let why = match error.code {
                    0 => error.message,
                    code => format!("the API server responded with {code} {}", error.reason),
                };
                Err(failed(Ending::WriteFailed, format!("failed to {verb} target resource: {why}"))
                    .with_delivery(delivery))
            }
        }
    }

    /// Deletes the version of a target that `proof` names, and records an event. Fails while the caches are stale.
    /// `generic` is the resource of a target that is not a Secret. An error other than a conflict ends the refresh with
    /// `failure`.
    async fn delete(
        &self,
        object: &ExternalSecret,
        generic: Option<&Resource>,
        proof: &Controlled,
        failure: Ending,
        cause: &str,
    ) -> Result<(), End> {
        let deleted = match self.shared.caches.require_current() {
            Ok(()) => {
                self.shared.api.delete(generic.unwrap_or(&SECRETS), proof.key(), proof.preconditions()).await
            }
            Err(stale) => Err(stale.into()),
        };

        match (deleted, generic) {
            (Ok(false), _) => {}
            (Ok(true), None) => {
                self.event(object, Severity::Normal, "Deleted", format!("secret deleted {cause}"))
            }
            (Ok(true), Some(resource)) => self.event(
                object,
                Severity::Normal,
                "Deleted",
                format!("Deleted {} {}", resource.kind, proof.key().name),
            ),
            (Err(error), _) if error.is_conflict() => return Err(Ending::Conflict.into()),
            (Err(error), _) => return Err(failed(failure, error.to_string())),
        }
        Ok(())
    }
}

/// Begins the note on a copy of values of this `origin`, which `writer` displaces.
pub(super) fn note(writer: &ExternalSecret, origin: Origin) -> Note {
    Note { origin, writer: writer.key.name.clone(), writer_uid: writer.uid.clone(), ..Note::default() }
}

/// Whether the `actions` are the first delivery of a rotation's generator, and drop no key.
///
/// Replacing a hand-made credential is then the purpose of the manifest, and the rotation can undo it.
fn is_plain_takeover(object: &ExternalSecret, spec: &Spec, actions: &[Action]) -> bool {
    let is_written = |key: &String| {
        actions.iter().any(|it| matches!(it, Action::Write(wanted) if wanted.secret.data.contains_key(key)))
    };
    let drops_key =
        |action: &Action| matches!(action, Action::Copy { keys, .. } if !keys.iter().all(is_written));
    let issues = spec.generators().any(|(_, generator)| !crate::generator::is_local(&generator.kind));

    issues && is_annotated(object) && !object.is_bound() && !actions.iter().any(drops_key)
}
