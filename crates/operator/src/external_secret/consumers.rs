//! Applies the rule that a consumer has to read what changes, before a generator issues a credential with a new name.
//!
//! A consumer that would fail holds only the first delivery into a Secret that exists. Once pods have worked with an
//! issued credential, the name evidently reaches them, and withholding its successor would do more harm.

use coffer_model::annotations::credentials::Credentials;
use coffer_model::secret::Secret;
use coffer_resolver::login_keys::{Consumer, LoginKeys, Outputs, PasswordOnly};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::machine;
use super::refusal::Hold;
use crate::credential::ledger;
use crate::generated::{NextGeneration, Stored};
use crate::generator;

impl Controller {
    /// Holds the first delivery if a consumer would fail with it, and warns before a later one.
    pub(super) async fn check_consumers(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
        next: &NextGeneration,
    ) -> Option<Hold> {
        let target = stored.target.as_ref()?;
        let is_emergency = ledger::leaked(object).any(|name| !name.is_empty());
        if is_emergency || machine::has_reason(&object.status, machine::REJECTED) {
            return None;
        }

        let mut found = self.password_only_consumers(object, spec, target, next).await.into_iter();
        let first = found.next()?;
        let hold =
            Hold::PasswordOnly { first: Box::new(first), others: found.map(|it| it.consumer).collect() };

        let has_issued_before = Credentials::all(&target.metadata).any(|it| !it.entries.is_empty())
            || stored.delivered().is_some_and(|it| it.entries.iter().any(|entry| entry.revocable));
        if has_issued_before {
            self.event(object, Severity::Warning, "PasswordOnlyConsumer", hold.to_string());
            return None;
        }
        Some(hold)
    }

    /// The workloads that would get the password of a credential that is about to be issued, but not its name.
    async fn password_only_consumers(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        target: &Secret,
        next: &NextGeneration,
    ) -> Vec<PasswordOnly> {
        let namespace = &object.key.namespace;
        let Some(rotations) = self.shared.rotations_in(namespace) else { return Vec::new() };

        let generators = generator::resolve_all(&self.shared, object, spec).await.unwrap_or_default();
        let keeps_values = |index: usize| next.generation.entries.iter().any(|it| it.source.index == index);
        let issuing = generators.iter().filter(|(index, _)| !keeps_values(**index));
        let logins = Vec::from_iter(issuing.filter_map(|(index, generator)| {
            let generator = generator.as_ref().ok()?;
            let outputs = Outputs::of_generator(generator.kind(), generator.spec())?;
            let keys = LoginKeys::of(object, *index, outputs, &self.shared.resolver.engine)?;
            Some(keys.in_existing_secret(|key| target.data.contains_key(key)))
        }));
        if logins.is_empty() {
            return Vec::new();
        }

        // A hold needs evidence about a workload, so a list that fails holds nothing.
        let workloads = rotations.holders.workloads(namespace).await.unwrap_or_else(|error| {
            let text = format!("not checked: whether each consumer reads the user name: {}", error.message);
            self.event(object, Severity::Warning, "ConsumersNotChecked", text);
            Vec::new()
        });
        let consumers = workloads.iter().filter_map(Consumer::of).filter(|it| !it.has_finished());
        consumers.filter_map(|consumer| logins.iter().find_map(|it| it.password_only(&consumer))).collect()
    }
}
