//! Describes what a failover would lack although no rule ignores it.

use coffer_store::kv::KeyValue;

use super::super::diff::{Diff, Entry};
use super::super::owners::Lineage;
use super::super::pair::{Problem, Reason};
use super::super::{Error, Link, Rules, printable};
use crate::pages::Pages;

const JOBS: &[&str] = &["cronjobs/", "jobs/"];
/// The other kinds that people create and the first release copied.
const OTHER_KINDS: &[&str] = &[
    "devicetaintrules/",
    "groupsnapshot.storage.k8s.io/volumegroupsnapshotcontents/",
    "groupsnapshot.storage.k8s.io/volumegroupsnapshots/",
    "persistentvolumeclaims/",
    "resourceclaims/",
    "snapshot.storage.k8s.io/volumesnapshotcontents/",
    "snapshot.storage.k8s.io/volumesnapshots/",
];

/// The objects that are left out only to protect the Active.
#[derive(Default)]
struct Count {
    source: usize,
    target: usize,
    /// Those that both sites have with one UID.
    copies: usize,
    /// Volumes that a rule asks for, but that cannot be copied.
    unclaimed: usize,
}

/// One message for each omission, with its remedy.
pub(in crate::sync) async fn left_out(link: &Link, rules: &Rules) -> Result<Vec<String>, Error> {
    let jobs = count(link, rules, JOBS).await?;
    let volumes = count(link, rules, &["persistentvolumes/"]).await?;
    let messages = [
        (jobs.source > 0).then(|| {
            format!(
                "Jobs and CronJobs that are not replicated, because the Standby has no fence: {}. \
                 Apply deploy/sync/fence.yaml there. If you have, repeat this check with the permission to create \
                 ConfigMaps in kube-public, and if that changes nothing, restart its API servers.",
                jobs.source
            )
        }),
        (jobs.target > 0).then(|| {
            format!(
                "Jobs and CronJobs that still run on the Standby, such as copies made by an earlier version: {}. \
                 The fence stops them.",
                jobs.target
            )
        }),
        (volumes.source > 0).then(|| {
            format!("PersistentVolumes that are not replicated, because no sync prefix names them: {}.", volumes.source)
        }),
        (volumes.unclaimed > 0).then(|| {
            format!("PersistentVolumes that are not replicated, because they are unbound or because their claims are not: {}.", volumes.unclaimed)
        }),
        (volumes.copies > 0).then(|| {
            format!(
                "Earlier copies of PersistentVolumes, whose data the Standby can delete: {}. \
                 Set their reclaim policy to Retain there.",
                volumes.copies
            )
        }),
        rules.allow_list().map(|first| {
            format!(
                "Only keys with a sync rule are replicated, because of {} at {}. \
                 To replicate the rest, add the sync prefix {}.",
                first.pattern, first.origin, link.root
            )
        }),
    ];
    let mut messages: Vec<String> = messages.into_iter().flatten().collect();
    messages.extend(rules.ignored_but_fenced().map(|rule| {
        format!(
            "The fence also holds the Standby's own Jobs below {}, which {} ignores. \
             To run them, add their namespace to --local-namespaces, which stops all its replication.",
            rule.pattern, rule.origin
        )
    }));
    for path in OTHER_KINDS {
        let (root, keys) = (&link.root, count(link, rules, &[path]).await?.source);
        messages.extend((keys > 0).then(|| {
            format!(
                "Keys below {root}{path} that are not replicated, because no sync prefix names them: {keys}."
            )
        }));
    }
    Ok(messages)
}

/// The problem of an allow list that matches no key of the source and leaves some out, as after a typing error.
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

/// The number of the source's Jobs and CronJobs that are left out for lack of the fence.
pub(in crate::sync) async fn jobs_left_out(link: &Link, rules: &Rules) -> Result<usize, Error> {
    Ok(count(link, rules, JOBS).await?.source)
}

async fn count(link: &Link, rules: &Rules, paths: &[&str]) -> Result<Count, Error> {
    let (unguarded, mut count) = (rules.unguarded(), Count::default());
    let uid = |item: &KeyValue| Lineage::of(&item.value).map(|lineage| lineage.uid);
    for path in paths {
        let mut diff = Diff::new(rules.span(path), 0, 0);
        while let Some(entries) = diff.next(link, &unguarded).await? {
            for entry in entries {
                let (Entry::Missed(item) | Entry::Surplus(item) | Entry::Both { source: item, .. }) = &entry;
                if rules.copies(&item.key) {
                    count.unclaimed +=
                        usize::from(matches!(entry, Entry::Missed(_)) && rules.lacks_claim(item));
                    continue;
                }
                count.source += usize::from(match entry {
                    Entry::Missed(_) => rules.lacks_claim(item) || !rules.left_to_controllers(&entry),
                    Entry::Surplus(_) => false,
                    Entry::Both { .. } => true,
                });
                count.target += usize::from(!matches!(entry, Entry::Missed(_)));
                count.copies += usize::from(
                    matches!(&entry, Entry::Both { source, target } if uid(source) == uid(target)),
                );
            }
        }
    }
    Ok(count)
}
