//! Renders what a refresh has fetched, and reports on its delivery.

use std::collections::BTreeMap;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::hash;
use coffer_resolver::fetch::Fetched;
use coffer_resolver::spec::Spec;
use coffer_runtime::events::Severity;
use futures::FutureExt as _;

use super::Refresh;
use crate::api::conditions::LACKS_ENTRIES;
use crate::credential::act::issue::{Delivery, Run};
use crate::credential::ledger::owner::has_moved;
use crate::external_secret::end::{End, absent_optional_entries, failed};
use crate::external_secret::machine::{self, Ending};
use crate::external_secret::observe::Target;
use crate::external_secret::produce::{self, Product};
use crate::external_secret::refusal::{Hold, named};
use crate::external_secret::standing;
use crate::generated::{self, Entry, NextGeneration, Stored, Trigger};
use crate::generator::Resolved;

impl Refresh<'_> {
    /// Renders the fetched values, writes the target, and records the events and the source versions. `stored` has the
    /// generated values from before the refresh, `next` those that it keeps, and `values` what it has read and newly
    /// generated. `run` tracks the issued credentials.
    pub(super) async fn deliver(
        self,
        stored: &mut Stored,
        next: NextGeneration,
        values: (Fetched, Vec<Entry>),
        (run, generators): (&Run, &BTreeMap<usize, Resolved>),
    ) -> Result<End, Hold> {
        let Self { controller, object, spec, credential_status, .. } = self;
        let shared = &controller.shared;
        let (fetched, _) = &values;
        self.report_absent_entries(fetched);

        // Read the template's other inputs.
        let sources = match controller.load_sources(object, spec).await {
            Ok(sources) => sources,
            Err(why) => {
                return Ok(failed(Ending::TemplateFailed, format!("could not apply template: {why}")));
            }
        };
        // A target that is not a Secret is an input of its own template.
        let target = match spec.target.manifest {
            Some(_) => Target::read(shared, object, spec).await,
            None => Ok(Target::default()),
        };
        let target = match target {
            Ok(target) => target,
            Err(error) => {
                return Ok(failed(
                    Ending::TargetUnreadable,
                    format!("failed to get target resource: {error}"),
                ));
            }
        };
        target.generic.iter().for_each(|(resource, _)| controller.watch(resource));

        // Render the content, and add the description of its credentials that the target gets as an annotation.
        let mut product =
            produce::render(shared, (object, spec), next, values, &sources, target.object()).boxed().await?;
        product.credentials = credential_status.credentials(run, &product.fetched, shared.clock.now());
        controller.with_memory(object, |memory| {
            memory.sources = product.templates.as_ref().map(hash::digest);
            memory.has_credentials |= product.credentials.as_ref().is_some_and(Credentials::has_deadline);
        });

        let restores_wiped_values =
            product.trigger.is_none() && stored.delivered().is_some() && stored.is_wiped();

        // Write the target, and remember the cause for the rotation's history. Requests are annotations that ask for
        // new values. Those that were already served are noted first, so that an event can name the new ones.
        let earlier_requests =
            stored.current().map(|generation| generation.requests.clone()).unwrap_or_default();
        let written = self.write(stored, &product, target, (run, generators)).boxed().await;
        let trigger = standing::trigger(self.why, product.trigger, has_moved(shared, object, spec));
        controller.with_memory(object, |memory| memory.trigger = trigger);
        let mut end = written.unwrap_or_else(|error| failed(Ending::WriteFailed, error.message));

        // After a delivery of generated values, count the next refresh from their issue. An event explains a delivery
        // that the user may not expect.
        if let Some(generation) = product.generation.as_ref().filter(|_| end.delivery == Delivery::Complete) {
            end.since = (generation.interval.is_some() || !spec.is_periodic()).then_some(generation.since);
            if product.trigger == Some(Trigger::TargetDeleted) && generation.interval.is_none() {
                let text =
                    format!("secret {} was deleted, so new values were generated", object.target().name);
                controller.event(object, Severity::Warning, "Regenerated", text);
            } else if product.trigger == Some(Trigger::Requested)
                && let Some(text) =
                    generated::explain(&object.annotations, &(&generation.requests - &earlier_requests))
            {
                controller.event(object, Severity::Normal, "ValuesRequested", text);
            } else if restores_wiped_values {
                let text = "generated values were emptied or removed, and have been put back. Leave their keys out of other manifests";
                controller.event(object, Severity::Warning, "ValuesPutBack", text);
            }
        }

        if end.ending == Ending::Synced {
            note_incomplete_sync(&mut end.message, spec, &product);
        }

        // This precedes the status, so that whoever sees the sync sees its versions.
        self.record_source_versions(&product, end.ending).await;
        Ok(end)
    }

    /// Records an event for each entry that the store lacks.
    fn report_absent_entries(self, fetched: &Fetched) {
        let Self { controller, object, spec, .. } = self;
        for entry in &fetched.absent {
            controller.event(object, Severity::Normal, "MissingProviderSecret", entry.describe_absence(spec));
        }
    }

    /// Annotates the ExternalSecret with the versions of the remote secrets that its target now has. A failure is only
    /// logged. One with a generator gets none: under ESO, a tool that removed the annotation would cause new passwords.
    async fn record_source_versions(self, product: &Product, ending: Ending) {
        let Self { controller, object, spec, .. } = self;
        let should_record =
            controller.shared.settings.record_source_versions && machine::holds_what_was_read(ending);
        let annotation = product.fetched.versions.annotation().filter(|_| !spec.has_generators());
        if let Err(error) =
            controller.patch_metadata(object, should_record.then_some(annotation.as_deref())).await
        {
            let (name, namespace) = (&object.key.name, &object.key.namespace);
            tracing::warn!(name, namespace, %error, "cannot update the metadata of an ExternalSecret");
        }
    }
}

/// Adds to the Ready `message` of a successful sync which entries the store lacks, and which values are still the
/// imported ones.
fn note_incomplete_sync(message: &mut String, spec: &Spec, product: &Product) {
    if !product.fetched.absent.is_empty() {
        *message = format!("; {} {}", product.fetched.absent.len(), LACKS_ENTRIES);
    }
    *message += &absent_optional_entries(spec, &product.fetched);

    let kept = Vec::from_iter(product.generation.iter().flat_map(|it| it.imported.values.keys().cloned()));
    if !kept.is_empty() {
        *message += &format!("; kept as imported until new values are generated: {}", named(&kept));
    }
}
