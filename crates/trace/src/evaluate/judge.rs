//! Turns the evidence into findings, from source to consumer, and into one verdict. Pure.

use std::collections::BTreeMap;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::{Consumer, Holder};
use coffer_inventory::external::{Entry, External, Source};
use coffer_inventory::input::InputKind;
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::{Secret, Subject, lifetimes};
use coffer_inventory::text::{self, count};
use coffer_inventory::verdict::{Evidence, State, Verdict};
use coffer_inventory::{kinds, list};
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::COMPANION_TYPE;
use coffer_restart::Action;
use coffer_runtime::api::ObjectKey;

use super::facts::{Facts, Traces};
use super::under_way::{self, UnderWay};
use crate::csi::Mount;
use crate::output::Severity::{self, Problem, Undetermined, Warning};
use crate::output::standing::{Outlook, Standing};
use crate::output::summary::{self, CHECK_FILE};
use crate::output::{AtRest, Finding, Life, Part};
use crate::search::copies::{CopyKind, OtherCopy, TracedCopy};
use crate::search::holders::Match;
use crate::search::holders::unchecked::{self, Gap};
use crate::search::options::Options;

pub(crate) const SOURCE_VALUE: &str = "the source's value";
const ACKNOWLEDGE: &str = "if it works without the old value, add";
/// A finished rotation and a wrong file look the same, so this does not affect the verdict.
const UNFOUND: &str = "the given old value was found nowhere";
const UNFOUND_IN_HISTORY: &str = "the Secret's history has other earlier values, so the file may be wrong";
const UNFOUND_LATER: &str = "a finished rotation and a wrong file look alike once the history has ended, so log in with the file to confirm it";
/// Precedes the advice to force a refresh, which the operator does not block after an undo.
const UNDONE: &str =
    "; a rotation was undone, and a refresh delivers the undone value again if the store still has it";
pub(crate) const AT_REST: &str = "encryption at rest";

pub(crate) struct Judge<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) inventory: &'a Inventory,
    pub(crate) options: &'a Options,
}

/// The result of evaluating the [`Facts`].
#[derive(Default)]
pub(crate) struct Conclusion {
    pub(crate) standing: Standing,
    pub(crate) finding_standings: Vec<Standing>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) outlooks: Vec<Outlook>,
    pub(crate) copies: Vec<TracedCopy>,
    pub(crate) not_checked: Vec<String>,
    pub(crate) verdict: Verdict,
    pub(crate) summary: String,
}

#[derive(Default)]
struct Findings {
    /// The part that is being judged.
    part: Part,
    all: Vec<(Finding, Standing, Outlook)>,
    copies: Vec<TracedCopy>,
    not_checked: Vec<String>,
}

impl Findings {
    fn of(&mut self, part: Part) -> &mut Self {
        self.part = part;
        self
    }

    fn add(&mut self, severity: Severity, message: String) {
        self.with_fix(severity, message, "", "");
    }

    /// `action` is the purpose of the command `fix`.
    fn with_fix(&mut self, severity: Severity, message: String, action: &'static str, fix: &str) {
        self.all.push((
            Finding { severity, part: self.part, message, action, fix: fix.to_owned() },
            severity.into(),
            Outlook::Open,
        ));
    }

    /// Replaces the standing that the severity of the last finding implies.
    fn stands(&mut self, standing: Standing) {
        if let Some(last) = self.all.last_mut() {
            last.1 = standing;
        }
    }

    /// Replaces the outlook of the findings from number `first` on.
    fn expect(&mut self, first: usize, outlook: Outlook) {
        self.all[first..].iter_mut().for_each(|it| it.2 = outlook);
    }

    fn gap(&mut self, Gap { message, flag }: Gap) {
        let action = if flag.is_empty() { "" } else { "to pass without that, add" };
        self.with_fix(Undetermined, message, action, &flag);
    }

    fn skipped(&mut self, part: &str) {
        if !self.not_checked.iter().any(|known| known == part) {
            self.not_checked.push(part.to_owned());
        }
    }
}

impl Judge<'_> {
    pub(crate) fn conclude(&self, facts: &Facts<'_>) -> Conclusion {
        let mut found = Findings::default();
        self.stuck_changes(facts, found.of(Part::Workload));
        for (external, source) in &facts.sources {
            self.source(external, source, found.of(Part::Sync));
            self.pins(&external.object, source, facts, &mut found);
        }
        self.owner_conditions(facts, found.of(Part::Sync));
        if facts.sources.is_empty() {
            self.other_owner(facts, found.of(Part::Sync));
        }
        self.origin(facts, found.of(Part::Sync));
        self.secret(facts, found.of(Part::Secret));
        self.losses(facts, &mut found);
        if self.subject.kind == InputKind::Secret {
            self.at_rest(&facts.at_rest, found.of(Part::AtRest));
        }
        self.consumers(facts, found.of(Part::Workload));
        self.health(facts, found.of(Part::Workload));
        self.references(facts, found.of(Part::Elsewhere));
        self.copies(facts, found.of(Part::Elsewhere));
        self.unchecked(facts, found.of(Part::Elsewhere));
        if facts.has_unfound_value {
            let Subject { secret, earlier, .. } = self.subject;
            let has_changed = secret.as_ref().is_some_and(|now| earlier.iter().any(|it| it.data != now.data));
            let meaning = if has_changed { UNFOUND_IN_HISTORY } else { UNFOUND_LATER };
            found.add(Warning, format!("{UNFOUND}: {meaning}"));
        }
        let Findings { all, copies, mut not_checked, .. } = found;
        let (findings, finding_standings, outlooks): (Vec<Finding>, Vec<Standing>, Vec<Outlook>) =
            all.into_iter().collect();
        not_checked.extend(facts.not_checked.iter().cloned().chain(list::unsearched(&facts.searched)));
        let verdicts = findings.iter().map(|it| match it.severity {
            Problem => Verdict::Stale,
            Undetermined => Verdict::Unknown,
            Warning => Verdict::Current,
        });
        let verdict = verdicts.max().unwrap_or(Verdict::Current);
        let is_changing =
            facts.under_way.iter().any(|it| it.standing != Standing::Current) && !self.options.mode().waits();
        let least = if is_changing { Standing::InProgress } else { Standing::Current };
        let standing = finding_standings.iter().copied().fold(least, Standing::max);
        let number = |noun| count(finding_standings.iter().filter(|it| **it == standing).count(), noun);
        let result = match standing {
            Standing::Current if findings.is_empty() && not_checked.is_empty() => {
                "Everything that was traced is current".to_owned()
            }
            Standing::Current => "No problem was found".to_owned(),
            Standing::InProgress => "In progress: the change has not finished yet".to_owned(),
            Standing::Unknown => format!("Unknown: {} gave no result", number("check")),
            Standing::PossiblyStale => format!("Possibly stale: {} may have an older value", number("use")),
            Standing::Stale => format!("Found {}", number("problem")),
        };
        let summary = summary::with_gaps(&qualified(result, &findings), &not_checked);
        Conclusion { standing, finding_standings, findings, outlooks, copies, not_checked, verdict, summary }
    }

    /// They hold no wait, because a rotation waits for that very trace.
    fn stuck_changes(&self, facts: &Facts<'_>, found: &mut Findings) {
        for UnderWay { standing, title, message, fix, .. } in &facts.under_way {
            if *standing == Standing::Stale && !self.options.mode().waits() {
                found.with_fix(
                    Problem,
                    format!("{title}: {message}"),
                    if fix.is_empty() { "" } else { "next" },
                    fix,
                );
            }
        }
    }

    fn is_known_deleted(&self) -> bool {
        self.options.deleted.as_ref() == Some(&self.subject.key)
    }

    fn command(&self, program: &'static str, arguments: &[&str]) -> String {
        self.options.command(program, &self.subject.key.namespace, arguments)
    }

    fn source(&self, writer: &External, source: &Source, found: &mut Findings) {
        let (external, evidence) = (&writer.object, &source.evidence);
        if !source.ready {
            let why = if source.message.is_empty() { &source.reason } else { &source.message };
            let describe = self.command("kubectl describe", &[&external.to_string()]);
            found.with_fix(Problem, format!("{external} is not ready: {why}"), "see", &describe);
        } else if source.overdue {
            let last = &source.last_sync;
            found.add(
                Problem,
                format!(
                    "{external} is overdue: its last sync was at {last}; check that the operator is running"
                ),
            );
        } else if source.outdated {
            found.add(Problem, format!("{external} was changed after its last sync"));
        } else if writer.is_frozen() && source.verdict == Verdict::Unknown {
            found.add(Problem, format!("{external}: {}", source.message));
        }
        let annotate = self.command("kubectl annotate externalsecret", &[&external.name]);
        let (action, refresh) =
            (writer.refresh_action(), format!("{annotate} force-sync=$(date +%s) --overwrite"));
        let mut companions = self.subject.secret.iter().flat_map(|it| &it.lifetimes.companions);
        let caution =
            if companions.any(|it| it.owner == external.name && it.is_undone) { UNDONE } else { "" };
        match source.verdict {
            Verdict::Stale if !writer.can_be_forced() && self.subject.secret.is_some() => {
                let edit = if source.edited { ", which was edited" } else { "" };
                found.add(Problem, format!("{external} never refreshes its Secret{edit}: {evidence}"));
            }
            Verdict::Stale | Verdict::Unknown if source.edited => {
                let message = format!(
                    "the Secret was edited after {external} wrote it, and a refresh undoes that: {evidence}{caution}"
                );
                found.with_fix(Problem, message, action, &refresh);
            }
            Verdict::Stale if source.entries.iter().any(|entry| entry.gone) => {
                found.add(Problem, format!("{external}: {evidence}"));
            }
            Verdict::Stale if self.subject.secret.is_some() => {
                found.with_fix(
                    Problem,
                    format!("{external} is not refreshed yet: {evidence}{caution}"),
                    action,
                    &refresh,
                );
            }
            Verdict::Unknown if self.options.source.is_some() => {
                found.add(Undetermined, format!("{external}: {evidence}"))
            }
            Verdict::Current if source.edited => {
                found.add(Problem, format!("the Secret was edited after {external} wrote it"))
            }
            _ => {}
        }
        if source.verdict == Verdict::Unknown {
            found.skipped(SOURCE_VALUE);
        }
        if source.entries.iter().any(|entry| entry.generated) {
            found.skipped("generated values");
        }
    }

    fn pins(&self, external: &ObjectRef, source: &Source, facts: &Facts<'_>, found: &mut Findings) {
        for Entry { remote, version, .. } in source.entries.iter().filter(|entry| entry.pinned) {
            found.add(
                Warning,
                format!("{external} pins version {version} of {remote}, so a newer one does not arrive"),
            );
            found.skipped("newer versions of pinned values");
        }
        let pins = |has: &str| format!("the store {has} newer values than the versions that {external} pins");
        let message = match source.entries.iter().find_map(|entry| entry.newest) {
            _ if source.entries.iter().any(|entry| entry.renders_old_value) => {
                format!("the store still gives the old value to the template of {external}")
            }
            Some(Verdict::Stale) => pins("has"),
            Some(Verdict::Unknown) => pins("could not be read for"),
            Some(Verdict::Current) | None => return,
        };
        if !facts.acknowledged.covers(external) {
            let namespace = &self.subject.key.namespace;
            found.gap(Gap {
                message,
                flag: format!("--acknowledge {}", text::quote(&format!("{namespace}:{external}"))),
            });
        }
    }

    fn owner_conditions(&self, facts: &Facts<'_>, found: &mut Findings) {
        let Some((owner, status)) = facts.owner.as_ref().zip(facts.owner_status.as_ref()) else { return };
        let describe = self.command("kubectl describe", &[&status.argument]);
        for condition in status.conditions.iter().filter(|it| it.is_failure()) {
            found.with_fix(Problem, format!("{} reports {condition}", owner.object), "see", &describe);
        }
    }

    /// A Secret without a visible ExternalSecret can still have a source.
    fn other_owner(&self, facts: &Facts<'_>, found: &mut Findings) {
        let Some(secret) = &self.subject.secret else { return };
        if secret.kind == InputKind::ConfigMap {
            if facts.owner.as_ref().is_some_and(|it| it.has_source) {
                found.skipped(SOURCE_VALUE);
            }
            return;
        }
        if secret.secret_type == COMPANION_TYPE {
            return;
        }
        let csi = facts.referrers.iter().find(|it| *it.usage == Usage::CsiTarget).map(|it| it.object);
        let owner = facts.owner.as_ref().filter(|it| it.has_source).map(|it| &it.object).or(csi);
        let synced = secret.is_edited().is_some()
            || facts.owner.as_ref().is_some_and(|it| it.object.kind == kinds::EXTERNAL_SECRETS.kind);
        let writer = owner.map_or("an ExternalSecret".to_owned(), ToString::to_string);
        let finding = match (owner, self.inventory.failure(&kinds::EXTERNAL_SECRETS)) {
            (_, Some(error)) if synced => format!("{writer} writes the Secret and cannot be read: {error}"),
            (_, None) if synced => format!("{writer} wrote the Secret and no longer does"),
            (Some(owner), _) => format!("{owner} manages the Secret, and trace cannot read its source"),
            (None, _) => return,
        };
        found.skipped(SOURCE_VALUE);
        if self.options.source.is_some() {
            found.add(Undetermined, format!("{finding}; use --skip-source to check only the cluster"));
        }
    }

    fn origin(&self, facts: &Facts<'_>, found: &mut Findings) {
        match &facts.origin {
            Some((Verdict::Stale, message)) => found.add(Problem, message.clone()),
            Some((Verdict::Unknown, message)) => {
                found.skipped(SOURCE_VALUE);
                if self.options.source.is_some() {
                    found.add(Undetermined, format!("{message}; use --skip-source to check only this copy"));
                }
            }
            Some((Verdict::Current, _)) | None => {}
        }
    }

    fn secret(&self, facts: &Facts<'_>, found: &mut Findings) {
        let Subject { kind, key, .. } = self.subject;
        let object = format!("{} {key}", kind.lowercase());
        let is_unused = facts.sources.is_empty()
            && facts.holders.iter().all(|it| it.pod.finished)
            && facts.referrers.is_empty();
        let problem = match &facts.secret {
            None if self.subject.unreadable => Some(format!(
                "{object} is stored, but the API server cannot decrypt or decode it; coffer audit --etcd-servers URL --config FILE names a key to restore"
            )),
            None if self.is_known_deleted() => None,
            None if facts.dispensable => {
                found.add(Warning, format!("{object} does not exist, and every use of it is optional"));
                found.skipped(&format!("whether the {kind} existed earlier"));
                None
            }
            None if is_unused && *kind == InputKind::Secret && self.options.departed.contains_key(key) => {
                found.add(Warning, format!("{object} is gone, and nothing uses it any more"));
                None
            }
            None if is_unused => Some(format!("{object} does not exist; use -n to select another namespace")),
            None => Some(format!("{object} does not exist")),
            Some(secret) => secret.deleting.then(|| format!("{object} is being deleted")),
        };
        problem.into_iter().for_each(|message| found.add(Problem, message));
        if let Some(Secret { lifetimes, .. }) = &self.subject.secret {
            let expired = lifetimes.expires.and_then(|it| lifetimes::finding(it, self.inventory.now));
            expired.into_iter().for_each(|message| found.add(Problem, message));
            lifetimes.unread.iter().for_each(|name| found.skipped(&format!("the companion Secret {name}")));
        }
        let expiry = self.subject.secret.as_ref().and_then(Secret::certificate_expiry);
        match expiry.and_then(|expiry| certificate(expiry, self.inventory, self.options)) {
            Some((Verdict::Stale, finding)) => found.add(Problem, finding),
            Some((_, finding)) => found.add(Warning, finding),
            None => {}
        }
    }

    fn losses(&self, facts: &Facts<'_>, found: &mut Findings) {
        let revokes = self.options.mode().has_given_value();
        for (key, loss) in &facts.losses {
            // The longer name excuses no key of another object.
            let names = [format!("{}.{key}", self.subject.key.name), key.clone()];
            let [own, any] = names.map(|name| ObjectRef::new("Key", "", name));
            let (object, message) = (if facts.is_copy { &own } else { &any }, loss.describe(key));
            match revokes && !facts.acknowledged.covers(&own) && !facts.acknowledged.covers(&any) {
                true => found.gap(Gap {
                    message,
                    flag: format!("--acknowledge {}", text::quote(&object.to_string())),
                }),
                false => found.add(Warning, message),
            }
        }
    }

    fn at_rest(&self, at_rest: &AtRest, found: &mut Findings) {
        let specified = self.options.at_rest.contains_key(&self.subject.key.name);
        match at_rest {
            AtRest::Encrypted { provider, key, readable: false, .. } if specified => found.add(Problem, format!(
                "the stored copy is under {provider} key {key}, which the encryption configuration does not \
                 decrypt: check that it is the server's, and do not restart the server without that key"
            )),
            AtRest::Unknown { why } if specified && self.subject.secret.is_some() => {
                found.add(Undetermined, why.clone());
                found.skipped(AT_REST);
            }
            AtRest::Plaintext => {
                found.add(Problem, "the stored copy is plaintext: configure encryption, then rewrite it".to_owned());
            }
            AtRest::Encrypted { provider, key, readable: false, .. } => found.add(Problem, format!(
                "the stored copy is under {provider} key {key}, and none of the server's keys decrypts it: \
                 put that key back into the encryption configuration and start the server again"
            )),
            AtRest::Encrypted { key, only_in_memory: true, .. } => {
                let message = format!(
                    "the stored copy is under {key}, which is only in the server's memory: do not restart the server"
                );
                let audit = format!("coffer audit --api-server{}", self.options.quoted_connection_flags());
                found.with_fix(Problem, message, "see", &audit);
            }
            AtRest::Encrypted { key, stale: true, .. } => {
                let message = format!("the stored copy is under {key}, which is not the write key");
                let get = self.command("kubectl get secret", &[&self.subject.key.name, "-o", "yaml"]);
                let replace = self.command("kubectl replace", &["-f", "-"]);
                found.with_fix(Problem, message, "rewrite it", &format!("{get} | {replace}"));
            }
            AtRest::Encrypted { .. } => {}
            AtRest::Unverified { .. } => found.skipped("whether the stored copy decrypts"),
            AtRest::Unknown { .. } => found.skipped(AT_REST),
        }
    }

    fn consumers(&self, facts: &Facts<'_>, found: &mut Findings) {
        if let Some(error) = self.inventory.failure(&kinds::PODS) {
            found.add(Undetermined, format!("the consumers are unknown: {error}"));
        }
        let mut others = self.inventory.searched.clone();
        others.retain(|search| search.resource != kinds::PODS.plural);
        for gap in facts.acknowledged.failures(&others, self.options.mode().waits()) {
            found.gap(gap);
        }
        let decisions: BTreeMap<_, _> = facts.decisions.iter().map(|it| (it.workload, it)).collect();
        for group in groups(&facts.holders, |holder| &holder.consumer) {
            let (workload, first) = (&group[0].pod.workload, &group[0].consumer);
            let (usage, message) = (group[0].kind.at(&first.place), &first.message);
            let who = match workload.kind == kinds::PODS.kind {
                true => format!("pod {} ({usage})", first.pod),
                false => format!("{workload} ({}, {usage})", count(group.len(), "pod")),
            };
            let (restart, known) = (facts.restart_of(workload), found.all.len());
            match first.state {
                State::Current | State::Unknown if first.is_unhealthy() => {}
                State::Current if !first.certain && facts.secret.is_some() => {
                    found.skipped("the content of mounted files")
                }
                State::Current => {}
                State::Unknown => {
                    found.add(Undetermined, format!("{who}: {message}"));
                    found.stands(under_way::standing_of_use(group[0], restart));
                    found.skipped("the values that some pods hold");
                }
                State::Silent | State::Missing => found.add(Problem, format!("{who}: {message}")),
                State::Stale => {
                    let holds = if first.certain { "holds" } else { "may hold" };
                    let stale = format!("{who} {holds} an older value");
                    if let Some(Holder { pod, .. }) = group.iter().find(|it| it.may_be_cached) {
                        found.add(Problem, format!(
                            "{stale}: {message}; node {} may cache an immutable predecessor, so stop all pods there \
                             that use the {} before you start another",
                            pod.node, self.subject.kind
                        ));
                        continue;
                    }
                    let decision = decisions.get(workload).filter(|_| first.needs_restart);
                    // The rollout of a StatefulSet waits for such a pod instead of replacing it.
                    let now = self.inventory.now.as_second();
                    let is_down = |it: &&Holder<'_>| it.pod.health.is_down() || it.pod.health.has_failed(now);
                    let is_stalled = workload.kind == kinds::STATEFUL_SETS.kind && group.iter().any(is_down);
                    match decision.map(|it| (it.action, it.obstacle, &it.fix)) {
                        Some(_) if restart == Some(Standing::Stale) => {
                            found.add(Problem, format!("{stale}: {message}; its restart is on hold"));
                        }
                        Some((Action::InProgress, None, _)) if is_stalled => {
                            let why =
                                "a StatefulSet may not replace a pod that is not ready until you delete it";
                            found.add(Problem, format!("{stale}: {message}; {why}"));
                            continue;
                        }
                        Some((_, _, Some(_))) if restart.is_some() => {
                            found.add(Problem, format!("{stale}: {message}; its restart is under way"));
                        }
                        Some((_, _, Some(fix))) => found.with_fix(Problem, stale, "restart it", fix),
                        Some((_, Some(why), _)) => found.add(Problem, format!("{stale}: {message}; {why}")),
                        Some((Action::InProgress, ..)) => {
                            found.add(Problem, format!("{stale}: {message}; a rollout is replacing it"));
                        }
                        None if !first.needs_restart && first.evidence == Evidence::Exec => {
                            found.add(
                                Problem,
                                format!("{stale}: {message}; wait for the kubelet's next sync"),
                            );
                        }
                        _ => found.add(Problem, format!("{stale}: {message}")),
                    }
                    found.stands(under_way::standing_of_use(group[0], restart));
                }
            }
            if first.state == State::Stale || first.evidence == Evidence::SyncPeriod {
                found.expect(known, Outlook::Passing);
            }
        }
    }

    /// One finding for each workload and verdict, however many uses its pods have.
    fn health(&self, facts: &Facts<'_>, found: &mut Findings) {
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for Holder { pod, consumer, .. } in facts.holders.iter().filter(|it| it.consumer.is_unhealthy()) {
            groups.entry((&pod.workload, consumer.verdict)).or_default().insert(&pod.name, consumer);
        }
        for ((workload, verdict), pods) in groups {
            let Some(first) = pods.values().next() else { continue };
            let who = match workload.kind == kinds::PODS.kind {
                true => format!("pod {}", first.pod),
                false => format!("{workload} ({})", count(pods.len(), "pod")),
            };
            let severity = if verdict == Verdict::Stale { Problem } else { Undetermined };
            let describe = self.command("kubectl describe pod", &[&first.pod]);
            found.with_fix(
                severity,
                format!("{who} is {}: {}", first.label(), first.message),
                "see",
                &describe,
            );
            if severity == Undetermined && facts.restart_of(workload) == Some(Standing::InProgress) {
                found.stands(Standing::InProgress);
            }
        }
        for vacancy in &facts.vacancies {
            let describe = self.command("kubectl describe", &[&vacancy.workload.to_string()]);
            found.with_fix(Undetermined, vacancy.to_string(), "see", &describe);
            if facts.restart_of(vacancy.workload) == Some(Standing::InProgress) {
                found.stands(Standing::InProgress);
            }
        }
    }

    fn references(&self, facts: &Facts<'_>, found: &mut Findings) {
        for Referrer { object, usage, missing, .. } in &facts.referrers {
            let mut pods = facts.holders.iter().filter(|it| it.pod.workload == **object);
            if let Some(missing) = missing
                && !self.is_known_deleted()
                && !pods.any(|it| it.consumer.state == State::Missing)
            {
                found.add(Problem, format!("{object} ({usage}): missing {missing}"));
            }
        }
        if facts.referrers.iter().any(|it| it.object.kind == kinds::PUSH_SECRETS.kind) {
            found.skipped("pushed copies");
        }
    }

    fn copies(&self, facts: &Facts<'_>, found: &mut Findings) {
        for copy in &facts.copies {
            let place =
                if copy.namespace().is_empty() { String::new() } else { format!(" in {}", copy.namespace()) };
            let line = format!("{}{place}: {}", copy.object, copy.message);
            let counts = self.options.mode().waits() && !copy.kind.is_record();
            let is_acknowledged = match copy.is_flawed {
                true => facts.acknowledged.waives(&copy.object),
                false => facts.acknowledged.covers(&copy.object),
            };
            let known = found.all.len();
            match (copy.verdict, &copy.fix) {
                (Verdict::Current, _) => {}
                (Verdict::Stale, _)
                    if !copy.kind.is_record() && !facts.acknowledged.ignores(&copy.object) =>
                {
                    found.add(Problem, line)
                }
                (Verdict::Stale, Some(fix)) if copy.kind.is_record() => {
                    found.with_fix(Warning, line, "to remove it", fix)
                }
                (Verdict::Stale, _) => found.add(Warning, line),
                (Verdict::Unknown, _) if counts && !is_acknowledged => {
                    let name = unchecked::name(
                        &copy.object.to_string(),
                        copy.namespace(),
                        &self.subject.key.namespace,
                    );
                    found.with_fix(
                        Undetermined,
                        line,
                        ACKNOWLEDGE,
                        &format!("--acknowledge {}", text::quote(&name)),
                    );
                }
                (Verdict::Unknown, _) => found.skipped("some copies"),
            }
            found.copies.push(copy.traced((known < found.all.len()).then_some(known)));
            if self.awaits_refresh(copy, facts) {
                found.expect(known, Outlook::Passing);
            }
            if !counts && !copy.kind.is_record() {
                found.skipped(match copy.kind {
                    CopyKind::SameRemoteKey => "consumers of other Secrets with the same remote key",
                    _ => "consumers of copies",
                });
            }
        }
    }

    /// Whether a periodic refresh of a working ExternalSecret or PushSecret will bring `copy` the value.
    fn awaits_refresh(&self, copy: &OtherCopy, facts: &Facts<'_>) -> bool {
        // Only an object with an interval ever becomes overdue.
        let later = self.inventory.now + jiff::SignedDuration::from_hours(30 * 24);
        let is_pushed = facts.referrers.iter().filter(|it| *it.object == copy.object && !it.is_former).any(|it| {
            matches!(it.usage, Usage::Pushed(push) if push.ready && push.replaces && push.is_overdue(later))
        });
        let writers = self.inventory.writers(&ObjectKey::new(copy.namespace(), &copy.object.name));
        let is_pulled =
            matches!(copy.kind, CopyKind::SameRemoteKey | CopyKind::KubernetesProvider | CopyKind::Pushed)
                && !copy.keys.is_empty()
                && writers.iter().any(|it| it.source.ready && it.is_overdue(later));
        is_pushed || is_pulled
    }

    fn unchecked(&self, facts: &Facts<'_>, found: &mut Findings) {
        let home = &self.subject.key.namespace;
        unchecked::phrase(facts.unchecked.iter().map(|it| it.name(home)))
            .iter()
            .for_each(|it| found.skipped(it));
        let mut names = Vec::new();
        for Match { object, usage, .. } in &facts.records {
            let name =
                unchecked::name(&object.to_string(), object.namespace.as_deref().unwrap_or_default(), home);
            found.add(Warning, format!("{name}: {usage}"));
            names.push(name);
        }
        names.dedup();
        unchecked::phrase(names).iter().for_each(|it| found.skipped(&format!("whether anything reads {it}")));
        if !self.options.mode().waits() {
            return;
        }
        let known = found.all.len();
        for holder in facts.unchecked.iter().filter(|it| !it.acknowledged) {
            let (name, usage) = (holder.name(home), &holder.usage);
            let message = format!("{name} may hold an old value, which trace cannot check ({usage})");
            found.with_fix(
                Undetermined,
                message,
                ACKNOWLEDGE,
                &format!("--acknowledge {}", text::quote(&name)),
            );
        }
        found.expect(known, Outlook::NeedsPerson);
        for gap in facts.acknowledged.gaps(&self.inventory.searched, &facts.searched_widely) {
            found.gap(gap);
        }
    }
}

impl Life {
    /// The consumers, grouped where pods of one workload have the same use and result. No group is empty.
    pub fn consumer_groups(&self) -> Vec<Vec<&Consumer>> {
        groups(&self.consumers, |consumer| consumer)
    }
}

fn groups<'a, T>(items: &'a [T], consumer: impl Fn(&'a T) -> &'a Consumer) -> Vec<Vec<&'a T>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for item in items {
        let it = consumer(item);
        let result = (it.state as u8, it.verdict, it.certain);
        groups.entry((&it.workload, &it.kind, &it.place, result)).or_default().push(item);
    }
    groups.into_values().collect()
}

/// The finding on a certificate that has expired or expires soon. The console highlights a finding that starts with
/// "the certificate expires", because the released [`crate::output::Row`] cannot gain a field.
pub(crate) fn certificate(
    expiry: i64,
    inventory: &Inventory,
    options: &Options,
) -> Option<(Verdict, String)> {
    match expiry - inventory.now.as_second() {
        left @ ..0 => Some((Verdict::Stale, format!("the certificate expired {} ago", text::span(-left)))),
        left => (left.unsigned_abs() < options.expiry_warning.as_secs())
            .then(|| (Verdict::Current, format!("the certificate expires in {}", text::span(left)))),
    }
}

impl Traces {
    /// The result of all reports in one line.
    pub fn summary(&self) -> String {
        let number = |kind| self.items.iter().filter(|trace| trace.kind == kind).count();
        let [secrets, maps] = InputKind::ALL.map(number);
        let kinds = [(secrets, "Secret"), (maps, "ConfigMap"), (self.csi_mounts.len(), "CSI mount")];
        let named =
            kinds.into_iter().filter(|(number, _)| 0 < *number).map(|(number, kind)| count(number, kind));
        let objects =
            named.reduce(|all, next| format!("{all} and {next}")).unwrap_or_else(|| count(0, "Secret"));
        summarize_all(
            &objects,
            self.items.iter().map(|trace| (&trace.life, trace.standing)),
            &self.csi_mounts,
        )
    }
}

/// The result of several reports in one line.
pub fn summarize(lives: &[Life]) -> String {
    summarize_all(
        &count(lives.len(), "Secret"),
        lives.iter().map(|it| (it, Standing::of(it.verdict, true))),
        &[],
    )
}

fn summarize_all<'a>(
    objects: &str,
    reports: impl Iterator<Item = (&'a Life, Standing)> + Clone,
    mounts: &[Mount],
) -> String {
    let (mut all, lives) = (Findings::default(), reports.clone().map(|it| it.0));
    lives.clone().flat_map(|life| &life.not_checked).for_each(|part| all.skipped(part));
    all.not_checked.extend(mounts.first().map(|_| "the stores and pods of CSI mounts".to_owned()));
    let standings = reports.map(|it| it.1).chain(mounts.iter().map(|it| Standing::of(it.verdict, true)));
    let result = counts(objects, &Vec::from_iter(standings));
    summary::with_gaps(&qualified(result, lives.flat_map(|life| &life.findings)), &all.not_checked)
}

/// Keeps a wrong file from looking like a clean `result`.
fn qualified<'a>(result: String, findings: impl IntoIterator<Item = &'a Finding>) -> String {
    match findings.into_iter().any(|it| it.message.starts_with(UNFOUND)) {
        true => format!("{result}, but {UNFOUND}. {CHECK_FILE}"),
        false => result,
    }
}

pub(crate) fn tally(standings: &[Standing], not_checked: &[String]) -> String {
    summary::with_gaps(&counts(&count(standings.len(), "Secret"), standings), not_checked)
}

fn counts(objects: &str, standings: &[Standing]) -> String {
    let parts = Standing::ALL.iter().filter_map(|wanted| {
        match (wanted, standings.iter().filter(|it| *it == wanted).count()) {
            (Standing::PossiblyStale | Standing::InProgress, 0) => None,
            (Standing::Stale, number) => Some(format!("{number} stale or broken")),
            (other, number) => Some(format!("{number} {}", other.label())),
        }
    });
    format!("{objects}: {}", Vec::from_iter(parts).join(", "))
}
