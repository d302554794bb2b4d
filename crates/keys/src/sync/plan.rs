//! What a full copy would destroy, as people read and approve it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use coffer_store::kv::Revision;
use serde::Serialize;

use super::checkpoint::{require_active, require_data};
use super::evidence::PairEvidence;
use super::survey::{Approved, Survey};
use super::{Error, Link, Options, Rules, printable};
use crate::pair::{Problem, Reason};

/// How many keys of each kind the printed plan lists. Its JSON form lists all.
const MAX_PRINTED: usize = 1000;

/// Identifies what one full copy would overwrite or delete. A user passes it to `--approve`, and it approves only one
/// copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanId {
    /// The revision of the source for which the plan was made.
    pub(super) revision: Revision,
    pub(super) digest: String,
}

impl PlanId {
    pub(super) const DIGITS: usize = 16;
}

impl fmt::Display for PlanId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.revision, self.digest)
    }
}

impl FromStr for PlanId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (revision, digest) = text.split_once('-').unwrap_or_default();
        let is_digest = digest.len() == Self::DIGITS && digest.bytes().all(|digit| digit.is_ascii_hexdigit());
        match revision.parse() {
            Ok(revision @ 1..) if is_digest => Ok(Self { revision, digest: digest.to_ascii_lowercase() }),
            _ => Err(Error::Misconfigured("expected the ID that `coffer sync plan` prints".to_owned())),
        }
    }
}

/// What a full copy would do to an etcd key of the Standby that is not proven to have come from the Active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Harm {
    /// An etcd key of the target that was not replicated from this source gets the source's value.
    Overwrite,
    /// A replicated etcd key of the target gets the source's value, which may be older.
    RollBack,
    /// The first full copy deletes an etcd key of the target that the source lacks.
    Delete,
    /// A full copy leaves alone an etcd key that only the target has. The key shows that the cluster that would become
    /// the Standby is in use, so source and target may be swapped.
    Demote,
    /// A full copy undoes an edit that was made to a replicated etcd key on the target.
    Revert,
    /// A full copy after the first deletes an etcd key of the target that the source lacks.
    Prune,
    /// A namespace, etcd key or prefix is no longer replicated, because a flag that the previous replicator had is
    /// omitted.
    Abandon,
    /// Copying back to a former Active overwrites an etcd key that has not changed since it was replicated, or a run of
    /// a CronJob.
    Update,
    /// Copying back to a former Active deletes an etcd key that has not changed since it was replicated, or a run of a
    /// CronJob.
    Expire,
}

impl Harm {
    /// Whether replication must wait for approval, because this harm suggests a wrong direction, history or rules.
    pub(super) fn stops(self) -> bool {
        !matches!(self, Self::Revert | Self::Prune)
    }

    /// Returns the verb that a plan's ID covers. An approval holds while the verb for a key stays the same.
    pub(super) fn action(self) -> &'static str {
        match self {
            Self::Overwrite | Self::RollBack | Self::Revert | Self::Update => "overwrite",
            Self::Delete | Self::Prune | Self::Expire => "delete",
            Self::Demote => "keep",
            Self::Abandon => "abandon",
        }
    }

    fn heading(self) -> &'static str {
        match self {
            Self::Overwrite => "Would overwrite keys that were not replicated from this source",
            Self::RollBack => "Would overwrite keys that may be newer than the source's; was it restored?",
            Self::Delete | Self::Prune => "Would delete keys that only the target has",
            Self::Demote => "Would make a Standby of a cluster that has keys of its own",
            Self::Abandon => "Would stop replicating what the last start's flags selected",
            Self::Update => "Would update runs of CronJobs, and keys from before the failover",
            Self::Expire => {
                "Would delete runs of CronJobs, and keys from before the failover that the source no longer has"
            }
            Self::Revert => "Would overwrite keys that were edited on the target",
        }
    }
}

/// What a full copy would overwrite or delete in the target, and whether that needs approval.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The value for `--approve`.
    pub id: String,
    /// The UID of the source's `kube-system` namespace.
    pub source: String,
    /// The UID of the target's `kube-system` namespace.
    pub target: String,
    /// Why the target's record of earlier replication does not apply, so that the replicator needs
    /// `--accept-new-source`.
    pub new_source: Option<String>,
    /// Whether the source is a replica of the target, and nobody has marked the target as a Standby.
    pub swapped: bool,
    /// Whether all replication waits for approval. If not, the replicator skips only the keys in `endangered`.
    pub stops: bool,
    /// The etcd keys that need approval, by what would happen to them.
    pub endangered: BTreeMap<Harm, Vec<String>>,
    /// The replication rules and namespace settings that were taken over from the source's time as the Standby.
    pub inherited: Vec<String>,
    /// Sentences on what was replicated while the sites had the opposite roles, and is left out now.
    pub no_longer_replicated: Vec<String>,
    /// Whether the source was a Standby whose rules were not recorded.
    pub rules_unknown: bool,
    /// A description of the previous replicator's flags, which the plan prints if some are missing now.
    #[serde(skip)]
    pub(super) last_flags: String,
}

/// Finds what a replicator with these rules and options would overwrite or delete. Writes nothing.
///
/// # Errors
/// A store cannot be read, or the source is empty or a Standby.
pub async fn plan(link: &Link, rules: &Rules, options: &Options) -> Result<Plan, Error> {
    require_data(link).await?;
    require_active(link).await?;
    let evidence =
        PairEvidence::read(link, rules, options.drop_inherited_rules).await?.compare_flags(link).await?;
    Ok(Survey::run(link, evidence, options, Approved::default()).await?.plan())
}

impl Plan {
    pub(super) fn new(
        evidence: &PairEvidence,
        id: String,
        keys: &BTreeMap<Bytes, Harm>,
        swapped: bool,
        stops: bool,
    ) -> Self {
        let mut endangered = BTreeMap::<Harm, Vec<String>>::new();
        for (key, harm) in keys {
            endangered.entry(*harm).or_default().push(printable(key));
        }

        Self {
            id,
            source: evidence.source.clone(),
            target: evidence.target.clone(),
            new_source: evidence.rejected.clone(),
            swapped,
            stops,
            endangered,
            inherited: evidence.rules.inherited(),
            no_longer_replicated: evidence.no_longer_replicated(),
            rules_unknown: evidence.rules_unknown && evidence.established.is_none(),
            last_flags: evidence.last_flags.clone(),
        }
    }

    /// Whether `--approve` changes what the replicator does.
    pub fn needs_approval(&self) -> bool {
        self.stops || !self.endangered.is_empty()
    }

    /// Whether something would no longer be replicated because a flag of the previous replicator was omitted.
    pub(super) fn lacks_flags(&self) -> bool {
        self.endangered.contains_key(&Harm::Abandon)
    }

    /// Summarizes the plan in one line for the log, the status and the check.
    pub(super) fn problem(&self) -> Problem {
        let mut keys = self.endangered.values().flatten();
        let subject = match (keys.next(), keys.count()) {
            (None, _) => "the direction".to_owned(),
            (Some(first), 0) => first.clone(),
            (Some(first), more) => format!("{first} and {more} more"),
        };
        let effect = if self.stops { "replication waits for approval of" } else { "a full copy leaves out" };
        let message = format!(
            "{effect} {subject}; review plan {} with `coffer sync plan`, and restart with --approve",
            self.id
        );
        Problem { reason: Reason::ApprovalRequired, message }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "Plan {} copies cluster {:?} to cluster {:?}.", self.id, self.source, self.target)?;
        if let Some(cause) = &self.new_source {
            writeln!(out, "It needs --accept-new-source: {cause}.")?;
        }
        if self.swapped {
            writeln!(
                out,
                "The source is a replica of the target, and the target is not marked as a Standby."
            )?;
        }
        if self.rules_unknown {
            writeln!(out, "The source was a Standby whose rules are not recorded; repeat its rules.")?;
        }

        list(out, "Inherited from the opposite direction", &self.inherited)?;
        self.no_longer_replicated.iter().try_for_each(|message| writeln!(out, "{message}"))?;
        self.endangered.iter().try_for_each(|(harm, keys)| list(out, harm.heading(), keys))?;

        if !self.needs_approval() {
            return write!(out, "Nothing needs approval.");
        }
        if self.lacks_flags() {
            let Self { id, last_flags, .. } = self;
            return write!(
                out,
                "The last replicator had {last_flags}. Repeat the command with the same flags.\n\
                 If you removed them on purpose, take a snapshot of the target and run with --approve {id}"
            );
        }

        let otherwise = if self.stops {
            "Check that source and target are not swapped. Nothing is copied without approval."
        } else {
            "Without approval, the rest is replicated."
        };
        writeln!(out, "{otherwise}\nTo keep a key, add it to ignore-equal.txt.")?;
        write!(out, "To go ahead, take a snapshot of the target and run with --approve {}", self.id)
    }
}

/// Writes a heading with a count and the indented lines, or nothing if there are no lines.
fn list(out: &mut fmt::Formatter<'_>, heading: &str, lines: &[String]) -> fmt::Result {
    if !lines.is_empty() {
        writeln!(out, "{heading} ({}):", lines.len())?;
    }
    lines.iter().take(MAX_PRINTED).try_for_each(|line| writeln!(out, "  {line}"))?;
    if lines.len() > MAX_PRINTED {
        writeln!(out, "  and {} more; `coffer sync plan -o name` lists all", lines.len() - MAX_PRINTED)?;
    }
    Ok(())
}
