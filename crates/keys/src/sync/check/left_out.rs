//! Describes what a failover would lack although no rule ignores it.

use coffer_store::kv::KeyValue;

use super::super::diff::{Diff, Entry};
use super::super::owners::Lineage;
use super::super::{Error, Link, Rules, printable};
use crate::pages::Pages;
use crate::pair::{Problem, Reason};

const JOBS: &[&str] = &["cronjobs/", "jobs/"];
/// The kinds besides Jobs and volumes that people create, and that only Coffer's first release replicated by default.
/// The check reports their objects as left out.
const OTHER_KINDS: &[&str] = &[
    "devicetaintrules/",
    "groupsnapshot.storage.k8s.io/volumegroupsnapshotcontents/",
    "groupsnapshot.storage.k8s.io/volumegroupsnapshots/",
    "persistentvolumeclaims/",
    "resourceclaims/",
    "snapshot.storage.k8s.io/volumesnapshotcontents/",
    "snapshot.storage.k8s.io/volumesnapshots/",
];

/// Counts of the objects that are not replicated by default, because the Standby's controllers could harm the Active
/// with them, as by running a Job twice or deleting a volume's data.
#[derive(Default)]
struct Omitted {
    /// How many of the objects the source has.
    source: usize,
    /// How many of the objects the target has.
    target: usize,
    /// How many of the objects both sites have with the same UID, because an earlier release copied them.
    copies: usize,
    /// How many PersistentVolumes a sync rule selects, but that are left out because they have no replicated claim.
    unclaimed: usize,
}

/// Returns one message for each group of objects that is not replicated, with the remedy.
pub(in crate::sync) async fn left_out(link: &Link, rules: &Rules) -> Result<Vec<String>, Error> {
    let mut messages = job_messages(&count_omitted(link, rules, JOBS).await?);
    messages.extend(volume_messages(&count_omitted(link, rules, &["persistentvolumes/"]).await?));

    if let Some(first) = rules.allow_list() {
        messages.push(format!(
            "Only keys with a sync rule are replicated, because of {} at {}. \
             To replicate the rest, add the sync prefix {}.",
            first.pattern, first.origin, link.root
        ));
    }
    for rule in rules.ignored_but_fenced() {
        messages.push(format!(
            "The fence also holds the Standby's own Jobs below {}, which {} ignores. \
             To run them, add their namespace to --local-namespaces, which stops all its replication.",
            rule.pattern, rule.origin
        ));
    }

    let root = &link.root;
    for path in OTHER_KINDS {
        let keys = count_omitted(link, rules, &[path]).await?.source;
        if keys > 0 {
            messages.push(format!(
                "Keys below {root}{path} that are not replicated, because no sync prefix names them: {keys}."
            ));
        }
    }
    Ok(messages)
}

fn job_messages(jobs: &Omitted) -> Vec<String> {
    let mut messages = Vec::new();
    if jobs.source > 0 {
        messages.push(format!(
            "Jobs and CronJobs that are not replicated, because the Standby has no fence: {}. \
             Apply deploy/sync/fence.yaml there. If you have, repeat this check with the permission to create \
             ConfigMaps in kube-public, and if that changes nothing, restart its API servers.",
            jobs.source
        ));
    }
    if jobs.target > 0 {
        messages.push(format!(
            "Jobs and CronJobs that still run on the Standby, such as copies made by an earlier version: {}. \
             The fence stops them.",
            jobs.target
        ));
    }
    messages
}

fn volume_messages(volumes: &Omitted) -> Vec<String> {
    let mut messages = Vec::new();
    if volumes.source > 0 {
        messages.push(format!(
            "PersistentVolumes that are not replicated, because no sync prefix names them: {}.",
            volumes.source
        ));
    }
    if volumes.unclaimed > 0 {
        messages.push(format!(
            "PersistentVolumes that are not replicated, because they are unbound or because their claims are not: {}.",
            volumes.unclaimed
        ));
    }
    if volumes.copies > 0 {
        messages.push(format!(
            "Earlier copies of PersistentVolumes, whose data the Standby can delete: {}. \
             Set their reclaim policy to Retain there.",
            volumes.copies
        ));
    }
    messages
}

/// Returns a problem if an allow list matches no key of the source but leaves some out, as after a typing error.
pub(super) async fn nothing_selected(link: &Link, rules: &Rules) -> Result<Option<Problem>, Error> {
    let Some(first) = rules.allow_list() else { return Ok(None) };
    for rule in rules.restricting() {
        let mut pages = Pages::new(rule.literal(), true);
        while let Some((page, _)) = pages.next(&*link.source).await.map_err(Error::Source)? {
            if page.iter().any(|item| rule.matches(&item.key)) {
                return Ok(None);
            }
        }
    }

    let all = rules.without_allow_list();
    let is_left_out = |entry: &&Entry| !matches!(entry, Entry::Surplus(_)) && !rules.copies(entry.key());
    for span in all.stages().concat() {
        let mut diff = Diff::new(span, 0, 0);
        while let Some(entries) = diff.next(link, &all).await? {
            if let Some(entry) = entries.iter().find(is_left_out) {
                let message = format!(
                    "the allow list that begins with {} at {} matches no key of the source, and leaves out keys \
                     such as {}; correct the prefix, or remove it",
                    first.pattern,
                    first.origin,
                    printable(entry.key())
                );
                return Ok(Some(Problem { reason: Reason::NothingSelected, message }));
            }
        }
    }
    Ok(None)
}

/// Counts the Active's Jobs and CronJobs that are not replicated, because the Standby lacks the admission policy that
/// would keep them from running there.
pub(in crate::sync) async fn jobs_left_out(link: &Link, rules: &Rules) -> Result<usize, Error> {
    Ok(count_omitted(link, rules, JOBS).await?.source)
}

/// Counts the objects below `paths` that are not replicated only because their kind is left out by default.
async fn count_omitted(link: &Link, rules: &Rules, paths: &[&str]) -> Result<Omitted, Error> {
    let unguarded = rules.unguarded();
    let uid = |item: &KeyValue| Lineage::of(&item.value).map(|lineage| lineage.uid);

    let mut count = Omitted::default();
    for path in paths {
        let mut diff = Diff::new(rules.span(path), 0, 0);
        while let Some(entries) = diff.next(link, &unguarded).await? {
            for entry in entries {
                let is_missed = matches!(entry, Entry::Missed(_));
                if rules.copies(entry.key()) {
                    count.unclaimed += usize::from(is_missed && rules.lacks_claim(entry.item()));
                    continue;
                }

                match &entry {
                    Entry::Missed(item) => {
                        count.source +=
                            usize::from(rules.lacks_claim(item) || !rules.left_to_controllers(&entry));
                    }
                    Entry::Surplus(_) => count.target += 1,
                    Entry::Both { source, target } => {
                        count.source += 1;
                        count.target += 1;
                        count.copies += usize::from(uid(source) == uid(target));
                    }
                }
            }
        }
    }
    Ok(count)
}
