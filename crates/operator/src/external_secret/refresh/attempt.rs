//! Reads the stores and runs the generators, and settles the credentials that they have issued.

use std::collections::BTreeMap;

use coffer_providers::budget::Budget;
use coffer_resolver::stores::Freshness;
use coffer_runtime::events::Severity;
use futures::FutureExt as _;

use super::Refresh;
use crate::credential::act::issue::{Delivery, Issuer, Run};
use crate::credential::ledger::record::Destination;
use crate::credential::plan::previous::Reserved;
use crate::external_secret::end::{End, failed, fetch_failed};
use crate::external_secret::machine::{Ending, Why};
use crate::external_secret::produce;
use crate::external_secret::refusal::Hold;
use crate::generated::{Class, Entry, NextGeneration, Stored};
use crate::generator::{self, Resolved};

impl Refresh<'_> {
    /// Prepares the generators. The tokens that a failed attempt has issued are used again.
    async fn start(self, next: &NextGeneration) -> Run {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let mut run = Run::new(&controller.shared, object.reference(), Destination::target_of(object));
        run.labels = controller.shared.own_labels_for(object);
        if spec.target.manifest.is_none() && !spec.target.creation.keeps_foreign_keys() {
            run.replace_all();
        }
        if spec.is_periodic() {
            run.spare(spec.interval, why == Why::Due);
        }
        run.reach = credential_status.reach;
        // Nothing replaces the pods of a token that was issued once, so a rename and its undoing must not end it.
        let is_moved =
            !spec.is_periodic() && spec.target.manifest.is_none() && object.previous_target().is_some();
        run.reserved = if is_moved { Reserved::All } else { credential_status.reserved.clone() };

        let earlier = controller.with_memory(object, |memory| memory.undelivered.take());
        run.resume(
            earlier.map(|earlier| *earlier).unwrap_or_default(),
            &object.synced_version(None),
            spec.is_periodic().then_some(spec.interval),
        )
        .await;

        for entry in &next.generation.entries {
            let key = entry.source.index.to_string();
            if let Some(credential) = &entry.credential {
                run.keep_credential(key.clone(), credential.clone());
            }
            run.keep(key, next.generation.since, entry.values.clone(), entry.revocable);
        }
        run.discard_kept().await;
        run
    }

    /// Fetches the values and delivers them, then confirms or revokes the credentials that were issued on the way.
    /// `next` has the generated values that are kept, and `freshness` says how old a store's cached response may be.
    ///
    /// Returns `None` if the refresh was cancelled or is not this operator's. The error says that the template needs a
    /// generated value which is known only in its rendered form.
    pub(super) async fn attempt(
        self,
        stored: &mut Stored,
        mut next: NextGeneration,
        freshness: Freshness,
    ) -> Option<Result<End, Hold>> {
        let Self { controller, object, spec, credential_status, cancelled, .. } = self;
        let generators = generator::resolve_all(&controller.shared, object, spec).await?;
        let resolved = BTreeMap::from_iter(
            generators.iter().filter_map(|(index, it)| Some((*index, it.as_ref().ok()?.clone()))),
        );

        // Read the stores and run the generators, unless interrupted. `run` tracks the credentials that are issued.
        let mut run = self.start(&next).await;
        let interruption = run.interruption(cancelled);
        let mut issuer = Issuer { generators, run: &mut run };
        let fetched = tokio::select! {
            biased;
            () = interruption => None,
            fetched = produce::fetch(&controller.shared, (object, spec), &next, freshness, &mut issuer) => Some(fetched),
        };

        // Deliver the values, unless the refresh was cancelled or the object deleted meanwhile.
        let end = match fetched.filter(|_| !cancelled.is_cancelled() && controller.alive(object).is_some()) {
            Some(Ok((fetched, mut issued))) => {
                self.describe_issued(&mut issued, &run, &resolved);
                // If no value is kept, the interval starts with the oldest of the issued ones.
                if !next.has_values() {
                    next.generation.since = run.oldest().unwrap_or(controller.shared.clock.now());
                }
                let deliver = self.deliver(stored, next, (fetched, issued), (&run, &resolved)).boxed();
                Budget::current().interruptible(cancelled.cancelled(), deliver).await
            }
            // A generator waits for an unfinished rotation, while the target still has its values.
            Some(Err(error))
                if run.awaits_rotation && stored.delivered().is_some() && self.why != Why::Drifted =>
            {
                Some(Ok(failed(Ending::AwaitsRotation, error.to_string()).with_message(format!(": {error}"))))
            }
            Some(Err(error)) => Some(Ok(fetch_failed(spec, &error).with_expiry(credential_status.expires))),
            None => None,
        };

        // Tell the run whether its credentials have reached the target. Those that it hands back as undelivered are
        // remembered, so that a retry need not issue more.
        let delivery = match &end {
            None => Delivery::NotWanted,
            // Under a rotation, unwanted credentials count as `Rejected`, which keeps them for a retry. Their
            // revocation would wake the rotation, and that would issue the next credential at once.
            Some(Ok(end)) if end.delivery != Delivery::NotWanted || credential_status.reach.is_pods() => {
                end.delivery
            }
            Some(_) => Delivery::Rejected,
        };
        match run.finish(delivery).await {
            Ok(undelivered) => {
                controller.with_memory(object, |memory| memory.undelivered = undelivered.map(Box::new))
            }
            Err(why) => {
                controller.failed(object, &why);
                controller.event(object, Severity::Warning, "UpdateFailed", why);
            }
        }
        end
    }

    /// Completes each newly `issued` entry with its credential from `run`, its generator's digest, and whether it is a
    /// password or a token.
    fn describe_issued(self, issued: &mut [Entry], run: &Run, generators: &BTreeMap<usize, Resolved>) {
        let mut credentials = run.credentials().unwrap_or_default();
        for entry in issued {
            let key = entry.source.index.to_string();
            let generator = generators.get(&entry.source.index);
            let kind = generator.map(Resolved::kind).unwrap_or_default();
            entry.credential = credentials.remove(&key);
            entry.revocable = run.revocable().contains(&key);
            entry.issuer = generator.and_then(Resolved::digest);
            let is_credential = entry.revocable || entry.credential.is_some();
            entry.class = Class::of_value(kind, is_credential, self.spec.is_periodic());
        }
    }
}
