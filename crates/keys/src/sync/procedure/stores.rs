//! Reads from the two etcds what the procedures need to know about earlier and unfinished replication.

use coffer_store::kv::Revision;

use super::decide::Past;
use super::secrets::SecretComparison;
use super::site::Site;
use crate::sync::checkpoint::Checkpoint;
use crate::sync::cluster::{verify, verify_target};
use crate::sync::diff::{Diff, Entry};
use crate::sync::evidence::PairEvidence;
use crate::sync::gate::Gate;
use crate::sync::rules::BUNDLES;
use crate::sync::{Error, Link, Rules, Side, printable, volumes};

/// Reads what both sites' etcd proves about earlier replication between them, after checking that each kubeconfig
/// selects its etcd's cluster.
pub(super) async fn past(link: &Link, rules: &Rules, [active, standby]: [&Site; 2]) -> Result<Past, Error> {
    verify_target(link, &standby.api).await?;
    verify(link, &active.api, Side::Source, "--source-kubeconfig and --source-etcd-servers").await?;
    let evidence = PairEvidence::read(link, rules, false).await?;

    // Each checkpoint records the revision of the other site's, which shows which one is newer. If the order is
    // unknown, the target's does not count as older.
    let (is_older, promoted) = match Checkpoint::read(link).await {
        Ok((None, _)) => (true, false),
        Ok((Some(own), _)) => (
            own.record.as_ref().is_some_and(|record| record.peer_at < evidence.carried.peer_at),
            own.precedes_promotion(link).await?,
        ),
        Err(Error::NewSource(_)) => (false, false),
        Err(error) => return Err(error),
    };

    let record = evidence.established.as_ref().and_then(|pair| pair.checkpoint.record.as_ref());
    Ok(Past {
        established: evidence.established.is_some(),
        reversed: evidence.reversed && is_older,
        returning: evidence.reversed,
        promoted,
        pruning: record.is_some_and(|record| record.prunable != 0),
        rejected: evidence.rejected.is_some(),
        copied_at: evidence.stored_at,
    })
}

/// Returns a key whose change after revision `compared` of the source has not reached the target.
pub(super) async fn late_change(
    link: &Link,
    rules: &Rules,
    sites: [&Site; 2],
    compared: Revision,
) -> Result<Option<String>, Error> {
    let evidence = PairEvidence::read(link, rules, false).await?;
    let latest = link.source_revision(0).await?;
    let is_late = |entry: &&Entry| {
        let differs = match entry {
            Entry::Missed(_) => true,
            Entry::Surplus(target) => !target.key.starts_with(&link.key(BUNDLES)),
            Entry::Both { source, target } => compared < source.mod_revision && source.value != target.value,
        };
        differs && !evidence.rules.left_to_controllers(entry)
    };

    let gate = Gate::read(link).await?;
    let mut secrets = SecretComparison::new(link, &evidence.rules, sites);
    for span in evidence.rules.stages().concat() {
        let mut diff = Diff::new(span, latest, evidence.target_revision);
        while let Some(entries) = diff.next(link, &evidence.rules).await? {
            for entry in entries.iter().filter(is_late) {
                let key = printable(entry.key());
                let agrees = matches!(entry, Entry::Both { .. }) && secrets.agree(&key).await?;
                if !agrees && !volumes::is_ephemeral(link, &gate, entry).await? {
                    return Ok(Some(key));
                }
            }
        }
    }
    Ok(None)
}
