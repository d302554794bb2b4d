//! The findings about references, copies and other holders. `search::holds` has the rules for them.

use coffer_inventory::kinds;
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::Subject;
use coffer_inventory::verdict::State;
use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;

use super::{Findings, Judge};
use crate::evaluate::cause::Cause;
use crate::evaluate::facts::Facts;
use crate::evaluate::remedy::Remedy;
use crate::output::finding::Severity::{Problem, Undetermined, Warning};
use crate::output::standing::Outlook;
use crate::output::waiver::Waiver;
use crate::search::copies::{CopyKind, OtherCopy};
use crate::search::holders::{Match, unchecked};
use crate::search::holds::{self, CopyEffect};

impl<'a> Judge<'a> {
    pub(super) fn elsewhere(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        self.references(facts, found);
        for copy in &facts.copies {
            self.copy(copy, facts, found);
        }

        let home = &self.subject.key.namespace;
        if let Some(holders) = unchecked::phrase(facts.unchecked.iter().map(|it| it.name(home))) {
            found.skipped(&holders);
        }
        self.records(facts, found);
        if self.options.mode().waits() {
            self.unchecked_holders(facts, found);
        }

        if facts.has_unfound_value {
            let Subject { secret, earlier, .. } = self.subject;
            let has_changed = secret.as_ref().is_some_and(|now| earlier.iter().any(|it| it.data != now.data));
            found.add(Warning, Cause::OldValueNotFound { has_changed });
        }
    }

    /// Reports the objects that require a key which the Secret lacks, unless one of their pods is reported for that.
    fn references(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        for Referrer { object, usage, missing, .. } in &facts.referrers {
            let mut pods = facts.holders.iter().filter(|it| it.pod.workload == **object);
            if let Some(missing) = missing
                && !self.is_known_deleted()
                && !pods.any(|it| it.consumer.state == State::Missing)
            {
                found.add(Problem, Cause::MissingForReference { object, usage, missing });
            }
        }
        if facts.referrers.iter().any(|it| it.object.kind == kinds::PUSH_SECRETS.kind) {
            found.skipped("pushed copies");
        }
    }

    fn copy(&self, copy: &'a OtherCopy, facts: &Facts<'_>, found: &mut Findings<'a>) {
        let mode = self.options.mode();
        let reported = match holds::effect_of_copy(copy, mode, &facts.acknowledged) {
            CopyEffect::Nothing => None,
            CopyEffect::Holds => Some((Problem, None)),
            CopyEffect::HoldsUntilAcknowledged => Some((
                Undetermined,
                Some(Remedy::AcknowledgeHolder(Waiver::of_holder(&self.name_of(&copy.object)))),
            )),
            CopyEffect::Warning => {
                let removal = copy.fix.as_deref().filter(|_| copy.kind.is_record());
                Some((Warning, removal.map(|command| Remedy::RemoveRecord { command })))
            }
            CopyEffect::NotChecked => {
                found.skipped("some copies");
                None
            }
        };

        if let Some((severity, remedy)) = reported {
            let finding = found.add(severity, Cause::Copy(copy));
            finding.remedy = remedy;
            if self.awaits_refresh(copy, facts) {
                finding.outlook = Outlook::Passing;
            }
        }

        if !mode.waits() && !copy.kind.is_record() {
            found.skipped(match copy.kind {
                CopyKind::SameRemoteKey => "consumers of other Secrets with the same remote key",
                _ => "consumers of copies",
            });
        }
    }

    /// Whether a periodic refresh of a working ExternalSecret or PushSecret will bring `copy` the value.
    fn awaits_refresh(&self, copy: &OtherCopy, facts: &Facts<'_>) -> bool {
        // Only an object with an interval ever becomes overdue.
        let later = self.inventory.now + jiff::SignedDuration::from_hours(30 * 24);

        let is_pushed_periodically = |referrer: &Referrer<'_>| match referrer.usage {
            Usage::Pushed(push) => push.ready && push.replaces && push.is_overdue(later),
            _ => false,
        };
        let mut pushers = facts.referrers.iter().filter(|it| *it.object == copy.object && !it.is_former);
        let is_pushed = pushers.any(is_pushed_periodically);

        let writers = self.inventory.writers(&ObjectKey::new(copy.namespace(), &copy.object.name));
        let has_store =
            matches!(copy.kind, CopyKind::SameRemoteKey | CopyKind::KubernetesProvider | CopyKind::Pushed);
        let is_pulled = has_store
            && !copy.keys.is_empty()
            && writers.iter().any(|it| it.source.ready && it.is_overdue(later));

        is_pushed || is_pulled
    }

    /// Warns about the objects that keep an old value where normally nothing reads it.
    fn records(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        let mut names = Vec::new();
        for Match { object, usage, .. } in &facts.records {
            let name = self.name_of(object);
            names.push(name.clone());
            found.add(Warning, Cause::OldValueInRecord { name, usage });
        }

        names.dedup();
        if let Some(values) = unchecked::phrase(names) {
            found.skipped(&format!("whether anything reads {values}"));
        }
    }

    /// Reports the possible holders that trace cannot evaluate and the list requests that were incomplete, unless a
    /// person has acknowledged them.
    fn unchecked_holders(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        for holder in facts.unchecked.iter().filter(|it| !it.acknowledged) {
            let name = holder.name(&self.subject.key.namespace);
            let remedy = Remedy::AcknowledgeHolder(Waiver::of_holder(&name));

            let finding = found.add(Undetermined, Cause::UncheckedHolder { name, holder });
            finding.remedy = Some(remedy);
            finding.outlook = Outlook::NeedsPerson;
        }
        for gap in facts.acknowledged.gaps(&self.inventory.searched, &facts.searched_widely) {
            found.add_gap(gap);
        }
    }

    /// Returns the name by which `--acknowledge` refers to `object`, relative to the traced Secret's namespace.
    fn name_of(&self, object: &ObjectRef) -> String {
        let namespace = object.namespace.as_deref().unwrap_or_default();
        unchecked::name(&object.to_string(), namespace, &self.subject.key.namespace)
    }
}
