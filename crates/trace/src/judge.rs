//! Turns the evidence into findings, from source to consumer, and into one verdict. Pure.

use std::collections::BTreeMap;

use crate::Severity::{Problem, Undetermined, Warning};
use crate::cluster::{Inventory, kinds};
use crate::copies::SAME_REMOTE_KEY;
use crate::gather::Subject;
use crate::secret::Secret;
use crate::text::{self, count};
use crate::{
    AtRest, Consumer, Evidence, Finding, Life, Options, Part, Search, SearchResult, Severity, Source, State,
    Verdict,
};

pub(crate) const SOURCE_VALUE: &str = "the source's value";
pub(crate) const AT_REST: &str = "encryption at rest";

pub(crate) struct Judge<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) inventory: &'a Inventory,
    pub(crate) options: &'a Options,
}

#[derive(Default)]
struct Findings {
    /// The part that is being judged.
    part: Part,
    /// Each finding, and its line of text.
    all: Vec<(Finding, String)>,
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

    /// `lead` joins the message and the command in the line of text, such as `; see: `.
    fn with_fix(&mut self, severity: Severity, message: String, lead: &'static str, fix: &str) {
        let (line, action) = (format!("{message}{lead}{fix}"), lead.trim_matches([';', ':', ' ']));
        self.all.push((Finding { severity, part: self.part, message, action, fix: fix.to_owned() }, line));
    }

    fn lines(&self, severity: Severity) -> Vec<String> {
        self.all.iter().filter(|(it, _)| it.severity == severity).map(|(_, line)| line.clone()).collect()
    }

    fn skipped(&mut self, part: &str) {
        if !self.not_checked.iter().any(|known| known == part) {
            self.not_checked.push(part.to_owned());
        }
    }
}

impl Judge<'_> {
    pub(crate) fn conclude(&self, life: Life) -> Life {
        let mut found = Findings::default();
        life.sources().for_each(|source| self.source(source, found.of(Part::Sync)));
        if life.source.is_none() {
            self.other_owner(&life, found.of(Part::Sync));
        }
        self.secret(&life, found.of(Part::Secret));
        self.at_rest(&life.at_rest, found.of(Part::AtRest));
        self.consumers(&life, found.of(Part::Workload));
        self.elsewhere(&life, found.of(Part::Elsewhere));
        let [broken, undetermined, warnings] = [Problem, Undetermined, Warning].map(|it| found.lines(it));
        let Findings { all, mut not_checked, .. } = found;
        not_checked.extend(life.not_checked.iter().cloned().chain(unsearched(&life.searched)));
        let (verdict, result) = match (broken.len(), undetermined.len()) {
            (0, 0) if not_checked.is_empty() && warnings.is_empty() => {
                (Verdict::Current, "Everything that was traced is current".to_owned())
            }
            (0, 0) => (Verdict::Current, "No problem was found".to_owned()),
            (0, open) => (Verdict::Unknown, format!("Unknown: {} gave no result", count(open, "check"))),
            (problems, _) => (Verdict::Stale, format!("Found {}", count(problems, "problem"))),
        };
        Life {
            verdict,
            summary: summary(&result, &not_checked),
            broken,
            undetermined,
            warnings,
            findings: all.into_iter().map(|(finding, _)| finding).collect(),
            not_checked,
            ..life
        }
    }

    fn command(&self, program: &'static str, arguments: &[&str]) -> String {
        self.options.command(program, &self.subject.key.namespace, arguments)
    }

    fn source(&self, source: &Source, found: &mut Findings) {
        let Source { external_secret: external, evidence, .. } = source;
        if !source.ready {
            let why = if source.message.is_empty() { &source.reason } else { &source.message };
            let describe = self.command("kubectl describe", &[external]);
            found.with_fix(Problem, format!("{external} is not ready: {why}"), "; see: ", &describe);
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
        }
        let annotate = self
            .command("kubectl annotate externalsecret", &[external.trim_start_matches("ExternalSecret/")]);
        let (lead, refresh) =
            ("; to refresh now: ", format!("{annotate} force-sync=$(date +%s) --overwrite"));
        match source.verdict {
            Verdict::Stale | Verdict::Unknown if source.edited => {
                let message = format!("the Secret was edited after {external} wrote it: {evidence}");
                found.with_fix(Problem, message, lead, &refresh);
            }
            Verdict::Stale if source.entries.iter().any(|entry| entry.gone) => {
                found.add(Problem, format!("{external}: {evidence}"));
            }
            Verdict::Stale if self.subject.secret.is_some() => {
                found.with_fix(
                    Problem,
                    format!("{external} is not refreshed yet: {evidence}"),
                    lead,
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

    /// A Secret without a visible ExternalSecret can still have a source.
    fn other_owner(&self, life: &Life, found: &mut Findings) {
        let Some(secret) = &self.subject.secret else { return };
        let csi = life
            .references
            .iter()
            .map(|it| it.object.clone())
            .find(|it| it.starts_with("SecretProviderClass/"));
        let owner = secret.owner().filter(|(_, has_source)| *has_source).map(|(owner, _)| owner).or(csi);
        let synced = secret.is_edited().is_some() || life.owner.starts_with("ExternalSecret/");
        let finding = match (owner, self.inventory.failure(&kinds::EXTERNAL_SECRETS)) {
            (owner, Some(error)) if synced => {
                format!(
                    "{} writes the Secret and cannot be read: {error}",
                    owner.as_deref().unwrap_or("an ExternalSecret")
                )
            }
            (owner, None) if synced => {
                format!(
                    "{} wrote the Secret and no longer does",
                    owner.as_deref().unwrap_or("an ExternalSecret")
                )
            }
            (Some(owner), _) => format!("{owner} manages the Secret, and trace cannot read its source"),
            (None, _) => return,
        };
        found.skipped(SOURCE_VALUE);
        if self.options.source.is_some() {
            found.add(Undetermined, format!("{finding}; use --skip-source to check only the cluster"));
        }
    }

    fn secret(&self, life: &Life, found: &mut Findings) {
        let key = &self.subject.key;
        let problem = match &life.secret {
            None if self.subject.unreadable => Some(format!(
                "secret {key} is stored, but the API server cannot decrypt or decode it; coffer audit --etcd-servers URL --config FILE names a key to restore"
            )),
            None if life.source.is_none() && life.consumers.is_empty() && life.references.is_empty() => {
                Some(format!("secret {key} does not exist; use -n to select another namespace"))
            }
            None => Some(format!("secret {key} does not exist")),
            Some(secret) => secret.deleting.then(|| format!("secret {key} is being deleted")),
        };
        problem.into_iter().for_each(|message| found.add(Problem, message));
        let expiry = self.subject.secret.as_ref().and_then(Secret::certificate_expiry);
        match expiry.and_then(|expiry| certificate(expiry, self.inventory, self.options)) {
            Some((Verdict::Stale, finding)) => found.add(Problem, finding),
            Some((_, finding)) => found.add(Warning, finding),
            None => {}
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
                found.with_fix(Problem, message, "; see: ", &audit);
            }
            AtRest::Encrypted { key, stale: true, .. } => {
                let message = format!("the stored copy is under {key}, which is not the write key");
                let get = self.command("kubectl get secret", &[&self.subject.key.name, "-o", "yaml"]);
                let replace = self.command("kubectl replace", &["-f", "-"]);
                found.with_fix(Problem, message, "; rewrite it: ", &format!("{get} | {replace}"));
            }
            AtRest::Encrypted { .. } => {}
            AtRest::Unverified { .. } => found.skipped("whether the stored copy decrypts"),
            AtRest::Unknown { .. } => found.skipped(AT_REST),
        }
    }

    fn consumers(&self, life: &Life, found: &mut Findings) {
        if let Some(error) = self.inventory.failure(&kinds::PODS) {
            found.add(Undetermined, format!("the consumers are unknown: {error}"));
        }
        let failed = failed(&self.inventory.searched).filter(|search| search.resource != kinds::PODS.plural);
        for Search { resource, message, .. } in failed {
            found.add(Undetermined, format!("the list of {resource} failed: {message}"));
        }
        let workloads: BTreeMap<_, _> = life.workloads.iter().map(|it| (&it.name, it)).collect();
        for group in life.consumer_groups() {
            let Consumer { workload, kind, place, message, pod, .. } = group[0];
            let usage = format!("{kind} {place}");
            let who = match workload.starts_with("Pod/") {
                true => format!("pod {pod} ({})", usage.trim_end()),
                false => format!("{workload} ({}, {})", count(group.len(), "pod"), usage.trim_end()),
            };
            match group[0].state {
                State::Current if group[0].evidence == Evidence::SyncPeriod => {
                    found.skipped("the content of mounted files")
                }
                State::Current => {}
                State::Unknown => {
                    found.add(Undetermined, format!("{who}: {message}"));
                    found.skipped("the values that some pods hold");
                }
                State::Silent | State::Missing => found.add(Problem, format!("{who}: {message}")),
                State::Stale => {
                    let holds = if group[0].certain { "holds" } else { "may hold" };
                    let stale = format!("{who} {holds} an older value");
                    match workloads.get(workload).filter(|_| group[0].needs_restart) {
                        Some(it) if !it.fix.is_empty() => {
                            found.with_fix(Problem, stale, ": restart it: ", &it.fix)
                        }
                        Some(it) if it.restarting => {
                            found.add(Problem, format!("{stale}: {message}; a rollout is replacing it"));
                        }
                        None if !group[0].needs_restart && group[0].evidence == Evidence::Exec => {
                            found.add(
                                Problem,
                                format!("{stale}: {message}; wait for the kubelet's next sync"),
                            );
                        }
                        _ => found.add(Problem, format!("{stale}: {message}")),
                    }
                }
            }
        }
    }

    fn elsewhere(&self, life: &Life, found: &mut Findings) {
        for reference in life.references.iter().filter(|reference| !reference.missing.is_empty()) {
            if !life.consumers.iter().any(|it| it.workload == reference.object && it.state == State::Missing)
            {
                found.add(
                    Problem,
                    format!("{} ({}): missing {}", reference.object, reference.usage, reference.missing),
                );
            }
        }
        if life.references.iter().any(|reference| reference.object.starts_with("PushSecret/")) {
            found.skipped("pushed copies");
        }
        if life.references.iter().any(|reference| reference.usage == "TLS certificate") {
            found.skipped("the certificate that is served");
        }
        for copy in &life.copies {
            let is_sibling = copy.kind == SAME_REMOTE_KEY;
            let line = format!("{} in {}: {}", copy.object, copy.namespace, copy.message);
            match (copy.verdict, is_sibling && self.options.follow_copies) {
                (Verdict::Current, _) => {}
                (Verdict::Stale, true) => found.add(Problem, line),
                (Verdict::Unknown, true) => found.add(Undetermined, line),
                (Verdict::Stale, false) if is_sibling || copy.fix.is_empty() => found.add(Warning, line),
                (Verdict::Stale, false) => found.with_fix(Warning, line, "; to remove it: ", &copy.fix),
                (Verdict::Unknown, false) => found.skipped("some copies"),
            }
            if is_sibling && !self.options.follow_copies {
                found.skipped("consumers of other Secrets with the same remote key");
            }
        }
    }
}

impl Life {
    /// The consumers, grouped where pods of one workload have the same use and result. No group is empty.
    pub fn consumer_groups(&self) -> Vec<Vec<&Consumer>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for it in &self.consumers {
            groups
                .entry((&it.workload, &it.kind, &it.place, it.state as u8, it.certain))
                .or_default()
                .push(it);
        }
        groups.into_values().collect()
    }
}

/// The finding on a certificate that has expired or expires soon.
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

/// The lists that ended in an error. Unlike a missing permission, that is not a scope which the caller chose.
pub(crate) fn failed(searched: &[Search]) -> impl Iterator<Item = &Search> {
    searched.iter().filter(|search| search.result == SearchResult::Failed)
}

/// The resources whose lists are incomplete.
pub(crate) fn unsearched(searched: &[Search]) -> Vec<String> {
    let resources = searched.chunk_by(|one, other| one.resource == other.resource);
    let incomplete =
        resources.filter(|attempts| attempts[0].is_incomplete()).map(|attempts| match attempts {
            [_, local] if !local.is_incomplete() => format!("{} in other namespaces", local.resource),
            _ => attempts[0].resource.to_owned(),
        });
    incomplete.collect()
}

/// The result of several reports in one line.
pub fn summarize(lives: &[Life]) -> String {
    let mut all = Findings::default();
    lives.iter().flat_map(|life| &life.not_checked).for_each(|part| all.skipped(part));
    tally(&lives.iter().map(|life| life.verdict).collect::<Vec<_>>(), &all.not_checked)
}

pub(crate) fn tally(verdicts: &[Verdict], not_checked: &[String]) -> String {
    let [stale, unknown, current] = [Verdict::Stale, Verdict::Unknown, Verdict::Current]
        .map(|wanted| verdicts.iter().filter(|verdict| **verdict == wanted).count());
    let secrets = count(verdicts.len(), "Secret");
    summary(&format!("{secrets}: {stale} stale or broken, {unknown} unknown, {current} current"), not_checked)
}

fn summary(result: &str, not_checked: &[String]) -> String {
    match not_checked {
        [] => format!("{result}."),
        parts => format!("{result}. Not checked: {}.", parts.join(", ")),
    }
}
