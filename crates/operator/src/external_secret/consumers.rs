//! Checks that workloads read the user name as well as the password, before a generator issues a login with a new
//! name.
//!
//! A consumer that would fail holds only the first delivery into a Secret that exists. Once pods have worked with an
//! issued credential, the name evidently reaches them, and withholding its successor would do more harm.

use coffer_model::annotations::login::REJECTED;
use coffer_model::secret::Secret;
use coffer_resolver::login_keys::{self, Consumer, LoginKeys, PasswordOnly};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::machine;
use super::refusal::Hold;
use crate::generated::{NextGeneration, Stored};
use crate::generator;

/// The most workloads that a Rotation object warns about for reading a login's password but not its user name.
const MAX_WARNINGS: usize = 10;

impl Controller {
    /// Looks for workloads that would get a new login's password but not its user name. One of them holds the first
    /// delivery, and causes a warning before a later one.
    pub(super) async fn check_consumers(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
        next: &NextGeneration,
    ) -> Option<Hold> {
        let target = stored.target.as_ref()?;
        // An emergency does not wait for that.
        let hold = self.exempt_redis_servers(object, spec, target).await;
        if hold.is_some() && !self.has_leaked_credential(object) {
            return hold;
        }
        if self.has_leaked_credential(object) || machine::has_reason(&object.status, REJECTED) {
            return None;
        }

        let found = self.password_only_consumers(object, spec, target, next).await;
        let has_issued_before = login_keys::has_issued_credential(target)
            || stored.delivered().is_some_and(|it| it.entries.iter().any(|entry| entry.revocable));

        // Before the first delivery, the Ready condition names the consumers, so they need no warnings.
        let warned = found.iter().filter(|_| has_issued_before).take(MAX_WARNINGS);
        let warnings = warned.map(PasswordOnly::warning).collect();
        self.with_memory(object, |memory| memory.password_only = Some(warnings));

        let mut found = found.into_iter();
        let first = Box::new(found.next()?);
        let hold = Hold::PasswordOnly { first, others: found.map(|it| it.consumer).collect() };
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
            let engine = &self.shared.resolver.engine;
            LoginKeys::in_target((object, target), *index, (generator.kind(), generator.spec()), engine)
        }));
        if logins.is_empty() {
            return Vec::new();
        }

        // A hold needs evidence about a workload, so a failure to list workloads holds nothing.
        let workloads = rotations.holders.workloads(namespace).await.unwrap_or_else(|error| {
            let text = format!("not checked: whether each consumer reads the user name: {}", error.message);
            self.event(object, Severity::Warning, "ConsumersNotChecked", text);
            Vec::new()
        });
        login_keys::password_only_consumers(
            &logins,
            &Vec::from_iter(workloads.iter().filter_map(Consumer::of)),
        )
    }
}
