//! One push or deletion of one PushSecret: observe, decide, act.

use std::sync::Arc;

use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::Actor;
use super::decide::decide;
use super::deletion::Removal;
use super::observe::Observer;
use super::observed::{Observed, Occasion, Value};
use super::queue::PushSecrets;
use super::status::StatusWriter;
use super::stores::Stores;
use crate::credential::act::issue::{Delivery, Run};
use crate::credential::ledger::record::Destination;
use crate::credential::observe::pushed;
use crate::push_record::error::Error;
use crate::push_record::object::{ERRORED, PUSH_SECRETS, PushSecret};
use crate::{generated, internal};

/// How a push has ended without an error.
pub(super) enum Finished {
    /// The stores have the values. `kept` says whether an address keeps another value than the source's. If
    /// generated values have an interval of their own, the next push counts from `since`.
    Pushed {
        kept: bool,
        since: Option<Timestamp>,
    },
    NoSource,
    SourceDeleted {
        is_complete: bool,
    },
    /// Nothing is left to do, or no store or generator of this operator's class is involved.
    Skipped,
}

/// One reconcile of a PushSecret. It holds the locks of its remote secrets, so the status has to be saved before it
/// is dropped.
pub(super) struct Reconcile<'a> {
    pub(super) observer: Observer<'a>,
    pub(super) status: StatusWriter<'a>,
    pub(super) run: Run,
}

impl<'a> Reconcile<'a> {
    /// Prepares the reconcile of `cached`. `imported` is the same object with its receipts converted to the present
    /// form.
    pub(super) fn new(
        all: &'a PushSecrets,
        cached: Arc<PushSecret>,
        imported: Arc<PushSecret>,
        stop: &'a CancellationToken,
    ) -> Self {
        let run = new_run(all, &cached);
        let mut status = StatusWriter::new(all, cached);
        status.ledger = imported.ledger.clone();
        let stores = Stores::select(&all.shared, imported, stop);
        Self { observer: Observer::new(stores, &all.cache, Some((&all.shared, &all.locks))), status, run }
    }

    pub(super) fn object(&self) -> Arc<PushSecret> {
        self.observer.stores.object.clone()
    }

    /// Observes, generates the values that are needed, writes to the stores, and then removes what is unwanted.
    ///
    /// `all` is the state that the reconciles of all PushSecrets share, and a `ledger` has the receipts of one.
    pub(super) async fn push(&mut self) -> Result<Finished, Error> {
        let all = self.status.all;
        let object = self.object();
        let Some(observed) = Box::pin(self.observer.push()).await? else { return Ok(Finished::Skipped) };
        if observed.occasion == Occasion::SourceDeleted && object.ledger.is_empty() {
            return Ok(Finished::Skipped);
        }
        // Start over if the receipts have changed: another PushSecret may have handed one over during the wait for a
        // lock.
        if all.cache.get(&object.meta.key()).is_some_and(|now| now.ledger != self.status.current.ledger) {
            all.push_again(&object);
            return Ok(Finished::Skipped);
        }

        // Note which source Secrets were read. If they contain revocable credentials (tokens), add the finalizer before
        // any is pushed. Then run the generator, if a write needs its values.
        let secrets = &self.observer.values.secrets;
        all.source_changes
            .read(&object.meta.key(), secrets.iter().map(|it| it.secret.name.clone()).collect());
        let has_tokens = secrets.iter().flat_map(|it| &it.tokens).any(|it| it.has_names());
        self.status.keep_finalizer(Some(has_tokens)).await.map_err(Error::api("update the finalizer"))?;
        let observed = Box::pin(self.store_values(observed)).await?;

        // Decide and act. The status starts from the observed receipts, and stops listing the values that were left in
        // a store more than a day ago.
        let decision = decide(&observed);
        self.status.ledger = observed.object.ledger.clone();
        self.status.ledger.expire_left(all.shared.clock.now());
        Box::pin(self.actor().push(&decision)).await?;
        let is_complete = Box::pin(self.actor().remove(&decision)).await?;

        // Push again if a deleted address may be an alias of a wanted one, which restores what went missing. Two
        // addresses can name one value in ways that no provider reveals.
        let may_have_deleted_wanted = |removal: &Removal<'_>| match removal {
            Removal::Delete(proof) => {
                observed.targets.iter().any(|it| it.location.may_alias(proof.location()))
            }
            _ => false,
        };
        if decision.removals.iter().flat_map(|(_, removal)| removal).any(may_have_deleted_wanted) {
            all.push_again(&object);
        }

        Ok(match observed.occasion {
            Occasion::NoSource => Finished::NoSource,
            Occasion::SourceDeleted => Finished::SourceDeleted { is_complete },
            _ => {
                // Older credentials are retired only if every address has the new values.
                let kept = decision.keeps_other_values();
                Box::pin(self.end_delivery(!kept && !observed.targets.is_empty())).await?;
                Finished::Pushed {
                    kept,
                    since: self.observer.values.generation.as_ref().and_then(|it| it.start()),
                }
            }
        })
    }

    /// Generates the values that a write needs, and records them before any address receives them. Returns the
    /// observation to decide on, which is a new one if values were generated.
    async fn store_values(&mut self, observed: Observed) -> Result<Observed, Error> {
        let view = self.observer.stores.view;
        let object = &observed.object;
        let values = &mut self.observer.values;
        if !object.is_synced() {
            self.run.former_places = pushed::places_of(view, object, object.ledger.receipts());
        }
        let is_due = object.is_synced() && object.next_push(view.clock.now()).is_some_and(|it| it.is_zero());
        self.run.spare(object.interval, is_due);

        if values.state == Value::Known {
            values.resume(&mut self.run);
            values.store(view).await?;
        }
        if values.state != Value::Upcoming || !decide(&observed).needs_values() {
            return Ok(observed);
        }

        if let Err(error) = values.generate(view, &mut self.run).await {
            // A token that the record may have stays valid, because the retry would deliver it.
            let is_unstored = match &error {
                Error::Internal(cause) => {
                    matches!(&**cause, internal::Error::Api(_, it) if (400..500).contains(&it.code))
                }
                other => matches!(other, Error::Source(_)),
            };
            self.finish_run(if is_unstored { Delivery::NotWanted } else { Delivery::Uncertain }).await;
            return Err(error);
        }

        if let Some(last) = object.ledger.generation() {
            let new = &generated::requests(&object.meta.annotations) - &last.requests;
            if let Some(text) = generated::explain(&object.meta.annotations, &new) {
                self.status.all.event(&object.meta, Severity::Normal, "ValuesRequested", &text);
            }
        }
        self.observer.observe(observed.occasion).await
    }

    /// Ends the delivery of generated values. Retires older credentials if the new ones are `everywhere`, and erases
    /// the cluster's copy of the values once the receipts are saved.
    async fn end_delivery(&mut self, everywhere: bool) -> Result<(), Error> {
        if self.observer.values.generation.is_some() {
            self.status.save(json!({})).await.map_err(Error::api("update the status"))?;
        }
        self.finish_run(if everywhere { Delivery::Complete } else { Delivery::Uncertain }).await;
        self.observer.values.erase(self.observer.stores.view).await
    }

    async fn finish_run(&mut self, delivery: Delivery) {
        let all = self.status.all;
        let object = self.object();
        if let Err(why) = std::mem::replace(&mut self.run, new_run(all, &object)).finish(delivery).await {
            all.event(&object.meta, Severity::Warning, ERRORED, &why);
        }
    }

    /// Cleans up after a PushSecret that is being deleted, in the stores of this operator's class.
    pub(super) async fn delete(&mut self, may_orphan: bool) -> Result<(), Error> {
        let observed = Box::pin(self.observer.deletion(may_orphan))
            .await
            .map_err(|error| Error::Deletion(vec![error]))?;
        self.status.ledger = observed.object.ledger.clone();
        let removed = Box::pin(self.actor().remove(&decide(&observed))).await;
        if removed.is_err() {
            Box::pin(self.abandon_unreachable()).await?;
        }
        removed.map(drop)
    }

    /// Gives up on the stores that nobody can log in to any more, because their namespace is being deleted.
    async fn abandon_unreachable(&mut self) -> Result<(), Error> {
        let view = self.observer.stores.view;
        let object = self.object();
        if !view.is_terminating(&object.meta.namespace).await {
            return Ok(());
        }

        let ledger = self.status.ledger.clone();
        for id in object.status.synced_push_secrets.stores() {
            let is_lost = match self.observer.stores.get(id) {
                None => !object.store_key(id).cluster,
                Some(store) => {
                    let connections = &view.resolver.connections;
                    view.is_ours(&store)
                        && connections
                            .cleanup_writer(&store, &object.meta.namespace)
                            .await
                            .is_err_and(|why| why.lacks_login)
                }
            };
            let lost = Vec::from_iter(ledger.receipts().filter(|it| is_lost && it.store == *id));
            self.actor().leave(&lost).await?;
            for receipt in lost {
                // A terminating namespace accepts no event.
                tracing::error!(
                    push_secret = %object.meta.key(),
                    value = receipt.describe(),
                    "a pushed value stays in its store, because the login was deleted with the namespace; delete it by hand"
                );
            }
        }
        Ok(())
    }

    fn actor(&mut self) -> Actor<'_, 'a> {
        Actor { stores: &mut self.observer.stores, status: &mut self.status, run: &self.run }
    }
}

fn new_run(all: &PushSecrets, object: &PushSecret) -> Run {
    let mut run = Run::new(&all.shared, object.meta.reference(&PUSH_SECRETS), Destination::Stores);
    run.labels = all.shared.own_labels(&object.meta.labels);
    run
}
