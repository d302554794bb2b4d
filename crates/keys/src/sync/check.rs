//! Compares the stores without writing to either.

mod left_out;
mod orphans;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_store::kv::{KeyValue, Revision};
pub(super) use left_out::{jobs_left_out, left_out};
use serde::Serialize;

use super::checkpoint::{Checkpoint, require_active, require_data};
use super::diff::{Diff, Entry};
use super::gate::Gate;
use super::readability::Readability;
use super::rules::BUNDLES;
use super::{Error, KeyProof, Link, Rules, Side, printable, volumes};
use crate::health::Health;
use crate::pair::Problem;

/// How many keys a [`Finding`] lists.
const MAX_LISTED: usize = 1000;
/// How many keys of each finding `coffer sync pair` and `failover` print while they wait, and how many conflicts are
/// described.
const MAX_NAMED: usize = 10;
/// How long a running replicator gets to reach the revision at which the check began.
const CATCH_UP: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(50);

/// The etcd keys in which the two sites differ in one way, such as those that the Standby lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The number of such keys.
    pub count: usize,
    /// The first 1,000 of the keys.
    pub keys: Vec<String>,
}

impl Finding {
    /// Formats a heading with the count, followed by at most `max_keys` keys.
    fn lines(&self, kind: &str, max_keys: usize) -> Vec<String> {
        let mut lines = vec![format!("LOCAL ETCD {kind} keys: {}", self.count)];
        lines.extend(self.keys.iter().take(max_keys).map(|key| format!("  {key}")));

        let more = self.count.saturating_sub(self.keys.len().min(max_keys));
        if 0 < more {
            lines.push(format!("  and {more} more"));
        }
        lines
    }

    fn add(&mut self, item: &KeyValue) {
        self.add_key(printable(&item.key));
    }

    fn add_key(&mut self, key: String) {
        self.count += 1;
        if self.count <= MAX_LISTED {
            self.keys.push(key);
        }
    }
}

/// The result of comparing the Active's etcd (the source) with the Standby's (the target).
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Differences {
    /// Whether the check found neither a difference nor a problem.
    pub consistent: bool,
    /// The revision of the source that was compared.
    pub source_revision: Revision,
    /// The number of replicated keys in the source.
    pub compared: usize,
    /// The number of replicated keys in the source, by the origin of the rule that selects them.
    pub keys_by_rule: BTreeMap<String, usize>,
    /// The namespaces that are neither replicated nor compared.
    pub local_namespaces: Vec<String>,
    /// The replication rules and namespace settings that were taken over from the source's time as the Standby.
    pub inherited: Vec<String>,
    /// Whether the stores were compared under the running replicator's rules, which differ from those given to the
    /// check.
    pub recorded_rules: bool,
    /// Keys that only the source has.
    pub missed: Finding,
    /// Keys that only the target has.
    pub surplus: Finding,
    /// Keys whose values differ.
    pub different: Finding,
    /// Values in the target that the Standby is not proven to decrypt.
    pub undecryptable: Finding,
    /// The Standby's own objects whose owners no longer exist.
    pub orphaned: Finding,
    /// The Services that share an address or a node port on the Standby.
    pub conflicting: Finding,
    /// One sentence for each of the first conflicts, which names the Services and what they share.
    pub conflicts: Vec<String>,
    /// Whether the Standby's API server decrypts what the Standby stores.
    pub(super) readability: Readability,
    /// The number of keys in which the Standby's own controllers caused the only difference.
    pub left_to_controllers: usize,
    /// Sentences on what is not replicated although no ignore rule names it, and would be missing after a failover.
    pub left_out: Vec<String>,
    /// False if the encryption keys were assumed to be equal.
    pub keys_verified: bool,
    /// Why the replicator does not, or soon will not, copy some values, such as a key that the Standby lacks.
    pub problem: Option<Problem>,
    /// Whether a differing value is encrypted, and the check had no encryption keys with which to compare its content.
    #[serde(skip)]
    pub(super) lacks_keys: bool,
}

/// Chooses the revisions of the source and the target that the check compares.
///
/// The source is read at the last revision that was replicated (the checkpoint) if possible, so that changes in transit
/// are no differences. If the checkpoint is older than the start of the check, a running replicator gets a moment to
/// catch up.
async fn revisions_to_compare(link: &Link) -> Result<(Revision, Revision), Error> {
    let began = link.source_revision(0).await?;
    let deadline = link.clock.monotonic() + CATCH_UP;
    loop {
        match Checkpoint::read(link).await? {
            (Some(checkpoint), target) if checkpoint.complete && checkpoint.revision >= began => {
                let applies = checkpoint.verify(link).await.is_ok();
                return Ok((if applies { checkpoint.revision } else { began }, target));
            }
            (Some(checkpoint), _) if checkpoint.complete && link.clock.monotonic() < deadline => {
                link.clock.sleep(POLL).await;
            }
            (_, target) => return Ok((began, target)),
        }
    }
}

/// Compares the replicated keys of both sites' etcd once. It also searches the Standby for objects whose owners are
/// gone, and for Services that share an address or a node port.
///
/// `link` has the connections to the Active's etcd (the source) and the Standby's (the target).
pub(super) async fn check(link: &Link, rules: &Rules) -> Result<Differences, Error> {
    require_data(link).await?;
    require_active(link).await?;

    let (source_revision, target_revision) = revisions_to_compare(link).await?;
    // The gate knows both sites' encryption keys, and so whether the Standby can decrypt a value.
    let gate = Gate::read(link).await?;
    let mut found = Differences {
        source_revision,
        local_namespaces: rules.local_namespaces().to_vec(),
        inherited: rules.inherited(),
        keys_verified: !matches!(link.proof, KeyProof::Assumed),
        left_out: left_out(link, rules).await?,
        problem: gate.predict_problem(link).await?,
        ..Differences::default()
    };

    // Compare each range of replicated keys. `record` notes a difference. Each key that the source has is also counted
    // under the rule that selects it, and the first value that the Standby could not read becomes the `problem`.
    for span in rules.stages().concat() {
        let mut diff = Diff::new(span, source_revision, target_revision);
        while let Some(entries) = diff.next(link, rules).await? {
            for entry in entries {
                // Each site creates the volumes of its own Pods' ephemeral claims, so those are no difference.
                let ephemeral = volumes::is_ephemeral(link, &gate, &entry).await?;
                let Some(source) = found.record(link, rules, &gate, entry, ephemeral) else { continue };
                found.compared += 1;
                *found.keys_by_rule.entry(rules.explain(&source.key).origin.to_owned()).or_default() += 1;
                if found.problem.is_none()
                    && let Err(problem) = gate.admit(link, Side::Source, &source.key, &source.value)
                {
                    found.problem = Some(gate.diagnose(link, &source.value, problem).await?);
                }
            }
        }
    }

    // Finally, check for an allow list that matches nothing, for orphans, and for conflicting Services.
    if found.problem.is_none() {
        found.problem = left_out::nothing_selected(link, rules).await?;
    }
    found.orphaned = orphans::find(link, rules, &gate, target_revision).await?;
    found.record_conflicts(services::conflicts(link, rules, &gate, target_revision).await?);
    found.conclude();
    Ok(found)
}

impl Differences {
    /// Returns the findings about replicated keys, each with the name under which it is printed.
    pub fn findings(&self) -> [(&'static str, &Finding); 4] {
        [
            ("missed", &self.missed),
            ("surplus", &self.surplus),
            ("different", &self.different),
            ("undecryptable", &self.undecryptable),
        ]
    }

    /// Returns the verdict. It is unknown if the Standby's keys are only assumed, and its API server has not allowed the
    /// reads that would prove them.
    pub fn health(&self) -> Health {
        match self.consistent {
            false => Health::Failed,
            true if !self.keys_verified && self.readability.caveat().is_some() => Health::Unknown,
            true => Health::Healthy,
        }
    }

    /// Returns [`Self::findings`], followed by the orphaned objects and the conflicting Services.
    pub fn all_findings(&self) -> impl Iterator<Item = (&'static str, &Finding)> {
        self.findings().into_iter().chain([("orphaned", &self.orphaned), ("conflicting", &self.conflicting)])
    }

    fn record_conflicts(&mut self, conflicts: Vec<services::Conflict>) {
        self.conflicts = conflicts.iter().take(MAX_NAMED).map(ToString::to_string).collect();
        for key in BTreeSet::from_iter(conflicts.into_iter().flat_map(|conflict| conflict.keys)) {
            self.conflicting.add_key(key);
        }
    }

    /// Stores the result of test reads through the Standby's API server. Values that it failed to read are
    /// undecryptable.
    pub(super) fn record_readability(&mut self, readability: Readability) {
        if let Readability::Failed { values } = &readability {
            for value in values {
                if !self.undecryptable.keys.contains(&value.key) {
                    self.undecryptable.add_key(value.key.clone());
                }
            }
        }
        self.readability = readability;
        self.conclude();
    }

    /// Derives `consistent` from the other fields. Call it after any of them has changed.
    pub(super) fn conclude(&mut self) {
        self.consistent = self.problem.is_none()
            && self.readability.failure().is_none()
            && self.all_findings().all(|(_, keys)| keys.count == 0);
    }

    /// Explains why the sites are not consistent. The lines stay the same while the cause does, so they print once.
    pub(super) fn obstacle(&self) -> Option<String> {
        let found = self.all_findings().filter(|(_, finding)| 0 < finding.count);
        let mut lines = Vec::from_iter(found.flat_map(|(kind, finding)| finding.lines(kind, MAX_NAMED)));
        lines.extend(self.advice());
        (!self.consistent).then(|| lines.join("\n") + "\n`coffer sync check` prints the whole report.")
    }

    /// Returns the lines below the lists of keys: details of the failures, how to fix them, and the problem.
    fn advice(&self) -> Vec<String> {
        let advice = [
            (
                self.lacks_keys,
                "Some different values are encrypted. To compare their content, add --encryption-provider-config.",
            ),
            (
                0 < self.orphaned.count,
                "Orphaned objects have no owner left. Delete them on the Standby, or ignore them with a rule.",
            ),
            (
                0 < self.conflicting.count,
                "Recreate one Service of each conflict with another address or node port.",
            ),
            (
                matches!(self.readability, Readability::Failed { .. }),
                "Both sites need the same provider name, and every version of its key.",
            ),
            (
                self.problem.is_none() && 0 < self.missed.count,
                "If missed keys were deleted on the Standby, restart `coffer sync run` to copy them again.",
            ),
            (
                self.problem.is_none() && 0 < self.different.count + self.surplus.count,
                "`coffer sync plan` shows how to overwrite different keys and, with --prune, delete surplus keys.\n\
                 To keep the Standby's version of a key, add the key to ignore-equal.txt.",
            ),
        ];

        let advice = advice.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
        let details = self.conflicts.iter().cloned().chain(self.readability.failure());
        details.chain(advice).chain(self.problem.as_ref().map(Problem::to_string)).collect()
    }

    /// Records whether one etcd key is missing, surplus, different or undecryptable on the Standby, and returns the
    /// source's item if the source has the key.
    ///
    /// `ephemeral` says that the entry is the volume of a Pod's ephemeral claim, which each site creates for itself.
    fn record(
        &mut self,
        link: &Link,
        rules: &Rules,
        gate: &Gate,
        entry: Entry,
        ephemeral: bool,
    ) -> Option<KeyValue> {
        let is_equal = matches!(&entry, Entry::Both { source, target } if source.value == target.value);
        // A difference that the Standby's own controllers cause is only counted, and is no finding.
        let explained = ephemeral || (!is_equal && rules.left_to_controllers(&entry));
        let mut add = |finding: &mut Finding, item: &KeyValue, explained: bool| {
            if explained { self.left_to_controllers += 1 } else { finding.add(item) }
        };

        // Record the difference. `writer` is the site whose encryption key protects the target's value. Values whose
        // bytes differ are compared again after decryption, and `lacks_keys` notes that the check had no keys for that.
        let (source, target, writer) = match entry {
            Entry::Missed(source) => {
                add(&mut self.missed, &source, explained);
                return Some(source);
            }
            // A seed bundle, the public input from which a key is derived, stays after the Active has deleted it,
            // because backups may need that key.
            Entry::Surplus(target) if target.key.starts_with(&link.key(BUNDLES)) => return None,
            Entry::Surplus(target) => {
                add(&mut self.surplus, &target, explained);
                (None, target, Side::Target)
            }
            Entry::Both { source, target } if is_equal => (Some(source), target, Side::Source),
            Entry::Both { source, target } => {
                let [source_plain, target_plain] =
                    [&source, &target].map(|item| gate.decrypt(link, &item.key, &item.value));
                let has_same_content = source_plain.is_some() && source_plain == target_plain;
                if !has_same_content {
                    let explained_once_decrypted =
                        source_plain.zip(target_plain).is_some_and(|(one, other)| {
                            rules.differ_by_controllers(&source.key, one.expose(), other.expose())
                        });
                    add(&mut self.different, &target, explained || explained_once_decrypted);
                    self.lacks_keys |= !matches!(link.proof, KeyProof::Decryption(_))
                        && [&source, &target].iter().any(|item| item.value.starts_with(ENCRYPTED_PREFIX));
                }
                (Some(source), target, Side::Target)
            }
        };

        // The gate admits only values that the Standby is proven to decrypt.
        if gate.admit(link, writer, &target.key, &target.value).is_err() {
            self.undecryptable.add(&target);
        }
        source
    }
}

/// Prints the report of `coffer sync check`. Its first two headings are those of Alauda's replication monitor, because
/// existing runbooks search for them.
impl fmt::Display for Differences {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let was_read = matches!(self.readability, Readability::Proven | Readability::Failed { .. });
        for (kind, finding) in self.all_findings() {
            let is_printed_when_empty = !matches!(kind, "orphaned" | "conflicting");
            if kind == "undecryptable" && !self.keys_verified && !was_read {
                writeln!(out, "LOCAL ETCD {kind} keys: not checked")?;
            } else if is_printed_when_empty || 0 < finding.count {
                writeln!(out, "{}", finding.lines(kind, MAX_LISTED).join("\n"))?;
            }
        }

        writeln!(out, "Namespaces that are not replicated: {}", self.local_namespaces.join(", "))?;
        if !self.inherited.is_empty() {
            writeln!(out, "Inherited from the opposite direction: {}", self.inherited.join(", "))?;
        }
        if self.recorded_rules {
            writeln!(
                out,
                "The replicator recorded other rules than this check was given; this report uses its rules."
            )?;
        }
        if self.left_to_controllers > 0 {
            writeln!(out, "Keys that only the Standby's controllers changed: {}", self.left_to_controllers)?;
        }
        if let Some(caveat) = self.readability.caveat() {
            writeln!(out, "{caveat}")?;
        }
        self.left_out.iter().chain(&self.advice()).try_for_each(|message| writeln!(out, "{message}"))?;

        let verdict = match self.health() {
            Health::Healthy => "Consistent",
            Health::Failed => "Not consistent",
            Health::Pending | Health::Unknown => "Equal, but not proven readable",
        };
        writeln!(
            out,
            "{verdict}: compared {} keys at source revision {}.",
            self.compared, self.source_revision
        )
    }
}
