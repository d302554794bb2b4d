//! The findings about whatever writes the Secret.

use coffer_inventory::external::{External, Source};
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds;
use coffer_inventory::references::Usage;
use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;

use super::{Findings, Judge};
use crate::evaluate::cause::{Cause, OwnerCause, SyncCause};
use crate::evaluate::facts::Facts;
use crate::evaluate::remedy::Remedy;
use crate::output::finding::Severity::{Problem, Undetermined, Warning};
use crate::output::waiver::Waiver;

impl<'a> Judge<'a> {
    pub(super) fn sources(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        for (external, source) in &facts.sources {
            sync_status(external, source, found);
            self.comparison(external, source, found);
            self.pins(&external.object, source, facts, found);
        }
        owner_conditions(facts, found);
        if facts.sources.is_empty() {
            self.other_owner(facts, found);
        }
        self.origin(facts, found);
    }

    /// Reports what the comparison of the Secret with the stores of `external` has shown.
    fn comparison(&self, external: &'a External, source: &'a Source, found: &mut Findings<'a>) {
        let exists = self.subject.secret.is_some();
        let evidence = source.evidence.as_str();
        let mut companions = self.subject.secret.iter().flat_map(|it| &it.lifetimes.companions);
        let follows_undo = companions.any(|it| it.owner == external.object.name && it.is_undone);

        let mut add = |severity, cause, remedy| {
            found.add(severity, Cause::Sync(&external.object, cause)).remedy = remedy
        };
        let refresh =
            Some(if source.paused { Remedy::Resume(&external.object) } else { Remedy::Refresh(external) });
        match source.verdict {
            Verdict::Stale if exists && !external.can_be_forced() => {
                add(Problem, SyncCause::NeverRefreshes { was_edited: source.edited, evidence }, None);
            }
            Verdict::Stale | Verdict::Unknown if source.edited => {
                add(Problem, SyncCause::EditWillBeUndone { evidence, follows_undo }, refresh);
            }
            Verdict::Stale if source.entries.iter().any(|entry| entry.gone) => {
                add(Problem, SyncCause::RemoteValueGone { evidence }, None);
            }
            Verdict::Stale if exists => {
                add(Problem, SyncCause::NotRefreshed { evidence, follows_undo }, refresh)
            }
            Verdict::Unknown if self.options.source.is_some() => {
                add(Undetermined, SyncCause::NotCompared { evidence }, None);
            }
            Verdict::Current if source.edited => add(Problem, SyncCause::Edited, None),
            Verdict::Current | Verdict::Unknown | Verdict::Stale => {}
        }

        if source.verdict == Verdict::Unknown {
            found.skipped_source();
        }
        if source.entries.iter().any(|entry| entry.generated) {
            found.skipped("generated values");
        }
    }

    /// Reports a pinned version or a template that can keep an old value in use although the Secret is in sync.
    fn pins(&self, external: &'a ObjectRef, source: &'a Source, facts: &Facts<'_>, found: &mut Findings<'a>) {
        for entry in source.entries.iter().filter(|entry| entry.pinned) {
            found.add(Warning, Cause::Sync(external, SyncCause::Pinned(entry)));
            found.skipped("newer versions of pinned values");
        }

        let cause = match source.entries.iter().find_map(|entry| entry.newest) {
            _ if source.entries.iter().any(|entry| entry.renders_old_value) => {
                SyncCause::TemplateGetsOldValue
            }
            Some(Verdict::Stale) => SyncCause::PinsAreOutdated,
            Some(Verdict::Unknown) => SyncCause::PinsAreNotCompared,
            Some(Verdict::Current) | None => return,
        };
        if !facts.acknowledged.covers(external) {
            let waiver = Waiver::of_holder(&format!("{}:{external}", self.subject.key.namespace));
            found.add(Undetermined, Cause::Sync(external, cause)).remedy = Some(Remedy::AcceptGap(waiver));
        }
    }

    /// Reports the source of a Secret that no visible ExternalSecret writes, such as another controller or a CSI
    /// driver.
    fn other_owner(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        let Some(secret) = &self.subject.secret else { return };
        let owner = facts.owner.as_ref().filter(|it| it.has_source).map(|it| &it.object);
        if secret.kind == InputKind::ConfigMap {
            if owner.is_some() {
                found.skipped_source();
            }
            return;
        }
        if secret.is_companion() {
            return;
        }

        let csi_class = facts.referrers.iter().find(|it| *it.usage == Usage::CsiTarget).map(|it| it.object);
        let writer = owner.or(csi_class);
        let has_external_owner =
            facts.owner.as_ref().is_some_and(|it| it.object.kind == kinds::EXTERNAL_SECRETS.kind);
        let was_synced = secret.is_edited().is_some() || has_external_owner;

        let cause = match (writer, self.inventory.failure(&kinds::EXTERNAL_SECRETS)) {
            (_, Some(error)) if was_synced => OwnerCause::WriterUnreadable { writer, error },
            (_, None) if was_synced => OwnerCause::WriterGone { writer },
            (Some(owner), _) => OwnerCause::SourceUnreadable { owner },
            (None, _) => return,
        };
        found.skipped_source();
        if self.options.source.is_some() {
            found.add(Undetermined, Cause::Owner(cause));
        }
    }

    /// Reports the result of the comparison with the Secret from which this one is copied.
    fn origin(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        match &facts.origin {
            Some((Verdict::Stale, description)) => {
                found.add(Problem, Cause::OriginDiffers(description));
            }
            Some((Verdict::Unknown, description)) => {
                found.skipped_source();
                if self.options.source.is_some() {
                    found.add(Undetermined, Cause::OriginUnknown(description));
                }
            }
            Some((Verdict::Current, _)) | None => {}
        }
    }
}

/// Reports an ExternalSecret whose status shows a failed, late or outdated sync.
fn sync_status<'a>(external: &'a External, source: &'a Source, found: &mut Findings<'a>) {
    let object = &external.object;
    if !source.ready {
        let why = if source.message.is_empty() { &source.reason } else { &source.message };
        found.add(Problem, Cause::Sync(object, SyncCause::NotReady { why })).remedy =
            Some(Remedy::Describe(object));
    } else if source.overdue {
        found.add(Problem, Cause::Sync(object, SyncCause::Overdue { last_sync: &source.last_sync }));
    } else if source.outdated {
        found.add(Problem, Cause::Sync(object, SyncCause::Outdated));
    } else if external.is_frozen() && source.verdict == Verdict::Unknown {
        found.add(Problem, Cause::Sync(object, SyncCause::Frozen { message: &source.message }));
    }
}

fn owner_conditions<'a>(facts: &'a Facts<'a>, found: &mut Findings<'a>) {
    let (Some(owner), Some(status)) = (&facts.owner, &facts.owner_status) else { return };
    for condition in status.conditions.iter().filter(|it| it.is_failure()) {
        let finding = found.add(Problem, Cause::Owner(OwnerCause::Fails { owner: &owner.object, condition }));
        finding.remedy = Some(Remedy::DescribeCustomResource(&status.argument));
    }
}
