//! Turns the evidence into findings, from source to consumer, and into one verdict. Pure.

use std::collections::BTreeMap;

use crate::cluster::{Inventory, kinds};
use crate::copies::SAME_REMOTE_KEY;
use crate::gather::Subject;
use crate::secret::Secret;
use crate::text::{self, count};
use crate::{AtRest, Consumer, Evidence, Life, Options, Search, SearchResult, Source, State, Verdict};

pub(crate) const SOURCE_VALUE: &str = "the source's value";
pub(crate) const AT_REST: &str = "encryption at rest";

pub(crate) struct Judge<'a> {
    pub(crate) subject: &'a Subject,
    pub(crate) inventory: &'a Inventory,
    pub(crate) options: &'a Options,
}

#[derive(Default)]
struct Findings {
    broken: Vec<String>,
    undetermined: Vec<String>,
    warnings: Vec<String>,
    not_checked: Vec<String>,
}

impl Findings {
    fn skipped(&mut self, part: &str) {
        if !self.not_checked.iter().any(|known| known == part) {
            self.not_checked.push(part.to_owned());
        }
    }
}

impl Judge<'_> {
    pub(crate) fn conclude(&self, life: Life) -> Life {
        let mut found = Findings::default();
        life.sources().for_each(|source| self.source(source, &mut found));
        if life.source.is_none() {
            self.other_owner(&life, &mut found);
        }
        self.secret(&life, &mut found);
        self.at_rest(&life.at_rest, &mut found);
        self.consumers(&life, &mut found);
        self.elsewhere(&life, &mut found);
        let Findings { broken, undetermined, warnings, mut not_checked } = found;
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
            found.broken.push(format!("{external} is not ready: {why}; see: {describe}"));
        } else if source.overdue {
            let last = &source.last_sync;
            found.broken.push(format!(
                "{external} is overdue: its last sync was at {last}; check that the operator is running"
            ));
        } else if source.outdated {
            found.broken.push(format!("{external} was changed after its last sync"));
        }
        let annotate = self
            .command("kubectl annotate externalsecret", &[external.trim_start_matches("ExternalSecret/")]);
        let refresh = format!("to refresh now: {annotate} force-sync=$(date +%s) --overwrite");
        match source.verdict {
            Verdict::Stale | Verdict::Unknown if source.edited => {
                found
                    .broken
                    .push(format!("the Secret was edited after {external} wrote it: {evidence}; {refresh}"));
            }
            Verdict::Stale if source.entries.iter().any(|entry| entry.gone) => {
                found.broken.push(format!("{external}: {evidence}"));
            }
            Verdict::Stale if self.subject.secret.is_some() => {
                found.broken.push(format!("{external} is not refreshed yet: {evidence}; {refresh}"));
            }
            Verdict::Unknown if self.options.source.is_some() => {
                found.undetermined.push(format!("{external}: {evidence}"))
            }
            Verdict::Current if source.edited => {
                found.broken.push(format!("the Secret was edited after {external} wrote it"))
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
            found.undetermined.push(format!("{finding}; use --skip-source to check only the cluster"));
        }
    }

    fn secret(&self, life: &Life, found: &mut Findings) {
        let key = &self.subject.key;
        found.broken.extend(match &life.secret {
            None if self.subject.unreadable => Some(format!("secret {key} is stored but cannot be read")),
            None if life.source.is_none() && life.consumers.is_empty() && life.references.is_empty() => {
                Some(format!("secret {key} does not exist; use -n to select another namespace"))
            }
            None => Some(format!("secret {key} does not exist")),
            Some(secret) => secret.deleting.then(|| format!("secret {key} is being deleted")),
        });
        let expiry = self.subject.secret.as_ref().and_then(Secret::certificate_expiry);
        match expiry.and_then(|expiry| certificate(expiry, self.inventory, self.options)) {
            Some((Verdict::Stale, finding)) => found.broken.push(finding),
            Some((_, finding)) => found.warnings.push(finding),
            None => {}
        }
    }

    fn at_rest(&self, at_rest: &AtRest, found: &mut Findings) {
        let specified = self.options.at_rest.contains_key(&self.subject.key.name);
        match at_rest {
            AtRest::Encrypted { provider, key, readable: false, .. } if specified => found.broken.push(format!(
                "the stored copy is under {provider} key {key}, which the encryption configuration does not \
                 decrypt: check that it is the server's, and do not restart the server without that key"
            )),
            AtRest::Unknown { why } if specified && self.subject.secret.is_some() => {
                found.undetermined.push(why.clone());
                found.skipped(AT_REST);
            }
            AtRest::Plaintext => {
                found
                    .broken
                    .push("the stored copy is plaintext: configure encryption, then rewrite it".to_owned());
            }
            AtRest::Encrypted { provider, key, readable: false, .. } => found.broken.push(format!(
                "the stored copy is under {provider} key {key}, and none of the server's keys decrypts it: \
                 put that key back into the encryption configuration and start the server again"
            )),
            AtRest::Encrypted { key, only_in_memory: true, .. } => found.broken.push(format!(
                "the stored copy is under {key}, which is only in the server's memory: \
                 do not restart the server; see: coffer audit --api-server"
            )),
            AtRest::Encrypted { key, stale: true, .. } => found.broken.push(format!(
                "the stored copy is under {key}, which is not the write key; rewrite it: {} | {}",
                self.command("kubectl get secret", &[&self.subject.key.name, "-o", "yaml"]),
                self.command("kubectl replace", &["-f", "-"]),
            )),
            AtRest::Encrypted { .. } => {}
            AtRest::Unverified { .. } => found.skipped("whether the stored copy decrypts"),
            AtRest::Unknown { .. } => found.skipped(AT_REST),
        }
    }

    fn consumers(&self, life: &Life, found: &mut Findings) {
        if let Some(error) = self.inventory.failure(&kinds::PODS) {
            found.undetermined.push(format!("the consumers are unknown: {error}"));
        }
        let failed = failed(&self.inventory.searched).filter(|search| search.resource != kinds::PODS.plural);
        found
            .undetermined
            .extend(failed.map(|it| format!("the list of {} failed: {}", it.resource, it.message)));
        let fixes: BTreeMap<_, _> = life.workloads.iter().map(|it| (&it.name, it.fix.as_str())).collect();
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
                    found.undetermined.push(format!("{who}: {message}"));
                    found.skipped("the values that some pods hold");
                }
                State::Silent | State::Missing => found.broken.push(format!("{who}: {message}")),
                State::Stale => {
                    let holds = if group[0].certain { "holds" } else { "may hold" };
                    found.broken.push(
                        match fixes.get(workload).filter(|fix| group[0].needs_restart && !fix.is_empty()) {
                            Some(fix) => format!("{who} {holds} an older value: restart it: {fix}"),
                            None if !group[0].needs_restart && group[0].evidence == Evidence::Exec => {
                                format!("{who} {holds} an older value: {message}; wait for the kubelet's next sync")
                            }
                            None => format!("{who} {holds} an older value: {message}"),
                        },
                    );
                }
            }
        }
    }

    fn elsewhere(&self, life: &Life, found: &mut Findings) {
        for reference in life.references.iter().filter(|reference| !reference.missing.is_empty()) {
            if !life.consumers.iter().any(|it| it.workload == reference.object && it.state == State::Missing)
            {
                found.broken.push(format!(
                    "{} ({}): missing {}",
                    reference.object, reference.usage, reference.missing
                ));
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
                (Verdict::Stale, true) => found.broken.push(line),
                (Verdict::Unknown, true) => found.undetermined.push(line),
                (Verdict::Stale, false) if is_sibling || copy.fix.is_empty() => found.warnings.push(line),
                (Verdict::Stale, false) => found.warnings.push(format!("{line}; to remove it: {}", copy.fix)),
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
