//! The report of an audit, and the tally from which it is built.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_crypto::Provider;
use coffer_store::kv::Revision;
use serde::{Deserialize, Serialize};

use super::free_pages::Search;
use super::verdict::{ValueInfo, Verdict};
use crate::health::Health;

/// What an audit found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The revision that was read. If a running store compacted it meanwhile, the one at which the rest was read.
    pub revision: Revision,
    /// Whether the audit had a configuration, and tried to decrypt every value with it.
    pub opened: bool,
    /// Whether nothing was found: every live value is stored as a write would store it now, and no former value is
    /// left in plaintext.
    pub clean: bool,
    /// The totals, ordered by resource, provider and key.
    pub copies: Vec<Copies>,
    /// Every live value that has a problem, ordered by etcd key. Readable values under an old key are counted in
    /// [`Copies::remaining`] instead.
    pub findings: Vec<Finding>,
    /// The plaintext that replaced and deleted values have left behind.
    #[serde(default)]
    pub residue: Residue,
}

/// What a store still has of values that were plaintext, although they should have been encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Residue {
    /// What stores the data, which decides how to remove the residue. A server of an earlier release does not say.
    pub engine: Option<Engine>,
    /// The number of such values in the history, by resource.
    pub old_revisions: BTreeMap<String, u64>,
    /// The resources that have no plaintext among the live values or in the history, but in the file's free pages.
    /// `None` if those cannot be read, as in a running etcd.
    pub in_free_pages: Option<BTreeSet<String>>,
    /// The size of the free pages that cannot be read, if etcd reports it.
    pub unread_bytes: Option<u64>,
}

impl Residue {
    /// Whether no plaintext was found.
    pub fn is_empty(&self) -> bool {
        self.old_revisions.is_empty() && self.in_free_pages.as_ref().is_none_or(BTreeSet::is_empty)
    }
}

/// The database that has the audited data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Engine {
    /// etcd, running or as a file.
    Etcd,
    /// Coffer's embedded store.
    Embedded,
    /// kine's SQLite database.
    Kine,
}

/// What an audit has learned about the free pages of its store.
pub(super) enum FreePages<'a> {
    /// They were searched.
    Read(Box<Search<'a>>),
    /// They cannot be read. This is their size in bytes, if it is known.
    Unread(Option<u64>),
}

impl Report {
    /// Returns `Healthy` if the audit is clean, and `Failed` otherwise.
    pub fn health(&self) -> Health {
        if self.clean { Health::Healthy } else { Health::Failed }
    }

    /// Adds the report of another prefix of the same store.
    pub fn merge(&mut self, other: Self) {
        self.revision = self.revision.max(other.revision);
        self.opened &= other.opened;
        self.clean &= other.clean;
        self.copies.extend(other.copies);
        self.copies.sort_by(|a, b| a.resource.cmp(&b.resource));
        self.findings.extend(other.findings);
        self.findings.sort();

        for (resource, count) in other.residue.old_revisions {
            *self.residue.old_revisions.entry(resource).or_default() += count;
        }
        if let Some(resources) = &mut self.residue.in_free_pages {
            resources.extend(other.residue.in_free_pages.into_iter().flatten());
        }
    }

    /// Whether a live value has a problem, or is not under the write key.
    pub fn has_live_problem(&self) -> bool {
        !self.findings.is_empty() || self.copies.iter().any(|copies| 0 < copies.old_key)
    }

    /// Whether the records alone show that the file has plaintext of `resource`.
    pub(crate) fn has_plaintext(&self, resource: &str) -> bool {
        let is_live = |copies: &Copies| {
            copies.resource == resource && copies.provider == Provider::Identity.name() && 0 < copies.live
        };
        self.residue.old_revisions.contains_key(resource) || self.copies.iter().any(is_live)
    }

    /// Completes the report of the records with what is known about the rest of the file.
    pub(super) fn with_free_pages(mut self, engine: Engine, pages: FreePages<'_>) -> Self {
        self.residue.engine = Some(engine);
        match pages {
            FreePages::Read(search) => {
                // The search of a whole file also finds the records.
                let mut resources = search.finish();
                resources.retain(|resource| !self.has_plaintext(resource));
                self.residue.in_free_pages = Some(resources);
            }
            FreePages::Unread(bytes) => self.residue.unread_bytes = bytes,
        }
        self.clean &= self.residue.is_empty();
        self
    }
}

/// The totals for the stored values of one resource under one encryption key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Copies {
    /// `secrets` or `deployments.apps`; "" for keys that belong to no resource.
    pub resource: String,
    /// `identity`, `aescbc`, `aesgcm`, `secretbox`, `kms v1` or `kms v2`; `unknown` for an unrecognized prefix.
    pub provider: String,
    /// The name of the key or plugin; empty for identity.
    pub key: String,
    /// The key ID of a KMS v2 plugin; empty for other providers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_id: String,
    /// The number of live values.
    pub live: u64,
    /// The total size of the live values.
    pub bytes: u64,
    /// The number of replaced or deleted values in the history, which a stolen file would still reveal.
    /// `None` if the history cannot be read: a running etcd shows it only to users who may watch all keys.
    pub old_revisions: Option<u64>,
    /// The number of live values that are readable, but that a write would now store under another key.
    pub old_key: u64,
    /// The values of `old_key` by namespace. Cluster-scoped objects are counted under the empty string.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub remaining: BTreeMap<String, u64>,
}

/// A live value that has a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The value's key in etcd.
    pub etcd_key: String,
    /// What is wrong.
    pub problem: Problem,
    /// The resource, such as `secrets` or `deployments.apps`.
    pub resource: String,
    /// `<namespace>/<name>` or `<name>`.
    pub name: String,
    /// The provider that stored the value, such as `identity` or `aesgcm`; `unknown` for an unrecognized prefix.
    pub provider: String,
    /// The name of the encryption key or KMS plugin; empty for identity.
    pub key: String,
    /// The key ID of a KMS v2 plugin; empty for other providers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_id: String,
    /// Whether the configuration has a key with that name, which does not decrypt the value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wrong_key: bool,
    /// The details of the problem; may be empty.
    pub reason: String,
}

impl Finding {
    /// Hides the name of an OpenShift OAuth token object, which is the token's digest, or formerly the token itself.
    fn redact_token(&mut self) {
        const REDACTED: &str = "REDACTED";
        if !self.resource.ends_with("tokens.oauth.openshift.io") {
            return;
        }
        self.etcd_key = format!("{}{REDACTED}", self.etcd_key.strip_suffix(&self.name).unwrap_or_default());
        REDACTED.clone_into(&mut self.name);
        if self.problem == Problem::Misplaced {
            "it is another object".clone_into(&mut self.reason);
        }
    }
}

/// What is wrong with a live value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Problem {
    /// The value is not encrypted, although it should be.
    Plaintext,
    /// No key of the configuration decrypts the value.
    Undecryptable,
    /// The value is not an object in any known encoding.
    Undecodable,
    /// The value belongs under another etcd key.
    Misplaced,
}

impl Problem {
    /// Returns the name under which the problem is printed.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "plaintext",
            Self::Undecryptable => "undecryptable",
            Self::Undecodable => "undecodable",
            Self::Misplaced => "misplaced",
        }
    }
}

/// The index of a [`Copies`] in a [`Tally`]. It is small, because a snapshot's audit stores one for every key.
pub(super) type GroupId = u32;

/// The counts and findings of an audit in progress.
#[derive(Debug, Default)]
pub(super) struct Tally {
    groups: Vec<Copies>,
    ids: HashMap<String, GroupId>,
    /// The key into `ids` for the current value. It is a field so that its buffer is reused.
    lookup_key: String,
    /// The row that counted the previous value. It is tried first, because the values of one resource are adjacent.
    last: GroupId,
    findings: Vec<Finding>,
    /// The number of replaced or deleted values that should not be plaintext and are, by row.
    exposed: HashMap<GroupId, u64>,
}

impl Tally {
    /// Returns the row of the audit's totals that counts a value's resource, provider and key, and creates the row if
    /// it is new.
    pub(super) fn group(&mut self, info: &ValueInfo<'_>) -> GroupId {
        use std::fmt::Write as _;

        let (provider, key) = match &info.under {
            Some(under) => (under.provider.name(), under.key_name.as_str()),
            None => ("unknown", ""),
        };
        let is_same_group = |last: &&Copies| {
            let resource =
                info.resource.map_or(last.resource.is_empty(), |resource| resource.is(&last.resource));
            resource && last.provider == provider && last.key == key && last.key_id == info.key_id
        };
        // Adjacent values usually share a row, so the previous one is tried before the map.
        if self.groups.get(self.last as usize).filter(is_same_group).is_some() {
            return self.last;
        }

        // Look the row up in the map, under its resource, provider, key name and key ID, joined by NULs.
        self.lookup_key.clear();
        if let Some(resource) = info.resource {
            // Writing to a string cannot fail.
            let _ = write!(self.lookup_key, "{resource}");
        }
        let resource_length = self.lookup_key.len();
        let _ = write!(self.lookup_key, "\0{provider}\0{key}\0{}", info.key_id);
        if let Some(id) = self.ids.get(&self.lookup_key) {
            self.last = *id;
            return *id;
        }

        let id = GroupId::try_from(self.groups.len()).unwrap_or(GroupId::MAX);
        self.groups.push(Copies {
            resource: self.lookup_key[..resource_length].to_owned(),
            provider: provider.to_owned(),
            key: key.to_owned(),
            key_id: info.key_id.clone(),
            ..Copies::default()
        });
        self.ids.insert(self.lookup_key.clone(), id);
        self.last = id;
        id
    }

    /// Counts a live value, and adds a finding if its verdict is a problem.
    pub(super) fn count_live(
        &mut self,
        group: GroupId,
        etcd_key: &str,
        name: &str,
        bytes: usize,
        verdict: Verdict,
    ) {
        let Some(copies) = self.groups.get_mut(group as usize) else { return };
        copies.live += 1;
        copies.bytes += bytes as u64;

        let wrong_key = matches!(&verdict, Verdict::Undecryptable(error) if error.cause == coffer_crypto::Cause::WrongKey);
        let (problem, reason) = match verdict {
            Verdict::Good => return,
            Verdict::OldKey => {
                copies.old_key += 1;
                let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
                *copies.remaining.entry(namespace.to_owned()).or_default() += 1;
                return;
            }
            Verdict::Plaintext => (Problem::Plaintext, String::new()),
            Verdict::Undecryptable(error) => (Problem::Undecryptable, error.message),
            Verdict::Undecodable => {
                (Problem::Undecodable, "it is not an object in any known encoding".to_owned())
            }
            Verdict::Misplaced(own) => (Problem::Misplaced, format!("it is the object {own}")),
        };

        self.findings.push(Finding {
            etcd_key: etcd_key.to_owned(),
            problem,
            wrong_key,
            resource: copies.resource.clone(),
            name: name.to_owned(),
            provider: copies.provider.clone(),
            key: copies.key.clone(),
            key_id: copies.key_id.clone(),
            reason,
        });
    }

    /// Counts a value that has been replaced or deleted. `is_exposed` says that it should not be plaintext, and is.
    pub(super) fn count_old(&mut self, group: GroupId, is_exposed: bool) {
        if is_exposed {
            *self.exposed.entry(group).or_default() += 1;
        }
        if let Some(copies) = self.groups.get_mut(group as usize) {
            *copies.old_revisions.get_or_insert_default() += 1;
        }
    }

    /// Changes the finding for an undecryptable value, because it has decrypted under the etcd key `from`.
    pub(super) fn mark_moved(&mut self, etcd_key: &str, from: &str) {
        for finding in self.findings.iter_mut().filter(|finding| finding.etcd_key == etcd_key) {
            finding.problem = Problem::Misplaced;
            finding.reason = format!("it was stored as {from}");
        }
    }

    /// Builds the report. `opened` says whether the audit had keys, and `history` whether it saw old revisions.
    pub(super) fn finish(self, revision: Revision, opened: bool, history: bool) -> Report {
        let Self { mut groups, mut findings, exposed, .. } = self;
        let by_resource =
            |(group, count): (GroupId, u64)| Some((groups.get(group as usize)?.resource.clone(), count));
        let old_revisions = exposed.into_iter().filter_map(by_resource).collect();
        let residue = Residue { old_revisions, ..Residue::default() };

        for copies in &mut groups {
            copies.old_revisions = history.then(|| copies.old_revisions.unwrap_or(0));
        }
        groups.sort_by(|a, b| {
            (&a.resource, &a.provider, &a.key, &a.key_id).cmp(&(&b.resource, &b.provider, &b.key, &b.key_id))
        });
        findings.iter_mut().for_each(Finding::redact_token);
        findings.sort();

        let report = Report { revision, opened, clean: false, copies: groups, findings, residue };
        Report { clean: !report.has_live_problem() && report.residue.is_empty(), ..report }
    }
}
