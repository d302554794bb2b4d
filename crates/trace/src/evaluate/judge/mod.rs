//! Turns the evidence into findings, from source to consumer, and into one verdict. Pure.
//!
//! The modules here choose each finding's severity, [`Cause`] and [`Remedy`]. The sentences are rendered last.

mod elsewhere;
mod secret;
mod source;
mod workloads;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::list;
use coffer_inventory::secret::Subject;

pub(crate) use self::secret::{certificate, credential, token};
use super::cause::Cause;
use super::facts::{Conclusion, Facts};
use super::remedy::Remedy;
use crate::output::finding::{self, Finding, Part, Severity};
use crate::output::standing::{Outlook, Standing};
use crate::output::summary;
use crate::search::holders::unchecked::Gap;
use crate::search::options::Options;

const SOURCE_VALUE: &str = "the source's value";
pub(crate) const AT_REST: &str = "encryption at rest";

/// Evaluates the [`Facts`] about one Secret or ConfigMap.
pub(crate) struct Judge<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) inventory: &'a Inventory,
    pub(crate) options: &'a Options,
}

/// A finding before its message is rendered.
struct TypedFinding<'a> {
    part: Part,
    severity: Severity,
    cause: Cause<'a>,
    remedy: Option<Remedy<'a>>,
    standing: Standing,
    outlook: Outlook,
}

#[derive(Default)]
struct Findings<'a> {
    /// The position between store and pods that is being evaluated. New findings are assigned to it.
    part: Part,
    all: Vec<TypedFinding<'a>>,
    not_checked: Vec<String>,
    has_unread_source: bool,
}

impl<'a> Findings<'a> {
    /// Adds a finding without a remedy. Its urgency follows from `severity`, and it is left open whether it ends
    /// without a person. The caller may change all three.
    fn add(&mut self, severity: Severity, cause: Cause<'a>) -> &mut TypedFinding<'a> {
        let standing = severity.into();
        self.all.push_mut(TypedFinding {
            part: self.part,
            severity,
            cause,
            remedy: None,
            standing,
            outlook: Outlook::Open,
        })
    }

    fn add_gap(&mut self, Gap { cause, waiver }: Gap) {
        self.add(Severity::Undetermined, Cause::List(cause)).remedy = waiver.map(Remedy::AcceptGap);
    }

    fn skipped_source(&mut self) {
        self.has_unread_source = true;
        self.skipped(SOURCE_VALUE);
    }

    /// Adds `part` to the report's list of what was not checked, unless it is there already.
    fn skipped(&mut self, part: &str) {
        if !self.not_checked.iter().any(|known| known == part) {
            self.not_checked.push(part.to_owned());
        }
    }
}

impl<'a> Judge<'a> {
    pub(crate) fn conclude(&self, facts: &'a Facts<'a>) -> Conclusion {
        let Findings { all, mut not_checked, has_unread_source, .. } = self.find(facts);
        not_checked.extend(facts.not_checked.iter().cloned());
        not_checked.extend(list::unsearched(&facts.searched));

        let findings = Vec::from_iter(all.iter().map(|it| self.render(it)));
        let (verdict, standing) = finding::conclusion(&findings);
        let standing = standing.max(self.standing_of_changes(facts));
        let standings = Vec::from_iter(findings.iter().map(|it| it.standing));
        let result = summary::of_one(standing, &standings, not_checked.is_empty());

        Conclusion {
            findings,
            standing,
            not_checked,
            has_unread_source,
            verdict,
            result: summary::qualified(result, facts.has_unfound_value),
        }
    }

    fn find(&self, facts: &'a Facts<'a>) -> Findings<'a> {
        let mut found = Findings { part: Part::Workload, ..Findings::default() };
        self.stuck_changes(facts, &mut found);

        found.part = Part::Sync;
        self.sources(facts, &mut found);

        found.part = Part::Secret;
        self.secret(facts, &mut found);

        found.part = Part::AtRest;
        self.at_rest(&facts.at_rest, &mut found);

        found.part = Part::Workload;
        self.workloads(facts, &mut found);

        found.part = Part::Elsewhere;
        self.elsewhere(facts, &mut found);
        found
    }

    /// Reports the rotations and restarts that need a person. A trace that waits for the old value to go out of use
    /// leaves them out, because the rotation itself may be waiting for that trace.
    fn stuck_changes(&self, facts: &'a Facts<'a>, found: &mut Findings<'a>) {
        if self.options.mode().waits() {
            return;
        }
        for change in facts.under_way.iter().filter(|it| it.standing == Standing::Stale) {
            let finding = found.add(Severity::Problem, Cause::StuckChange(change));
            if !change.fix.is_empty() {
                finding.remedy = Some(Remedy::ContinueChange { command: &change.fix });
            }
        }
    }

    /// Returns `InProgress` while a rotation or restart is under way, so that a report says so even without a
    /// finding.
    fn standing_of_changes(&self, facts: &Facts<'_>) -> Standing {
        let is_changing = facts.under_way.iter().any(|it| it.standing != Standing::Current);
        if is_changing && !self.options.mode().waits() { Standing::InProgress } else { Standing::Current }
    }

    /// Whether the caller knows that the Secret was deleted on purpose.
    fn is_known_deleted(&self) -> bool {
        self.options.deleted.as_ref() == Some(&self.subject.key)
    }

    fn render(&self, finding: &TypedFinding<'_>) -> Finding {
        let remedy = finding.remedy.as_ref();
        Finding {
            severity: finding.severity,
            part: finding.part,
            message: finding.cause.to_string(),
            action: remedy.map_or("", Remedy::purpose),
            fix: remedy.map(|it| it.command(&self.subject.key, self.options)).unwrap_or_default(),
            kind: finding.cause.kind(),
            standing: finding.standing,
            outlook: finding.outlook,
            waiver: remedy.and_then(Remedy::waiver).cloned(),
        }
    }
}
