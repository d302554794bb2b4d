//! The evidence in the two etcds.

use coffer_store::kv::Revision;

use super::decide::Past;
use super::secrets::Secrets;
use super::site::Site;
use crate::sync::checkpoint::Checkpoint;
use crate::sync::cluster::{verify, verify_target};
use crate::sync::diff::{Diff, Entry};
use crate::sync::footing::Footing;
use crate::sync::gate::Gate;
use crate::sync::rules::BUNDLES;
use crate::sync::{Error, Link, Rules, Side, printable, volumes};

/// Also checks that each kubeconfig selects the cluster of its etcd.
pub(super) async fn past(link: &Link, rules: &Rules, [active, standby]: [&Site; 2]) -> Result<Past, Error> {
    verify_target(link, &standby.api).await?;
    verify(link, &active.api, Side::Source, "--source-kubeconfig and --source-etcd-servers").await?;
    let footing = Footing::read(link, rules, false).await?;
    // A checkpoint records the other site's, which orders the two. An unknown order proves nothing.
    let (is_older, promoted) = match Checkpoint::read(link).await {
        Ok((None, _)) => (true, false),
        Ok((Some(own), _)) => (
            own.record.as_ref().is_some_and(|record| record.peer_at < footing.carried.peer_at),
            own.precedes_promotion(link).await?,
        ),
        Err(Error::NewSource(_)) => (false, false),
        Err(error) => return Err(error),
    };
    let record = footing.established.as_ref().and_then(|pair| pair.checkpoint.record.as_ref());
    Ok(Past {
        established: footing.established.is_some(),
        reversed: footing.reversed && is_older,
        returning: footing.reversed,
        promoted,
        pruning: record.is_some_and(|record| record.prunable != 0),
        rejected: footing.rejected.is_some(),
        copied_at: footing.stored_at,
    })
}

/// A key whose change after revision `compared` of the source has not reached the target.
pub(super) async fn late_change(
    link: &Link,
    rules: &Rules,
    sites: [&Site; 2],
    compared: Revision,
) -> Result<Option<String>, Error> {
    let (footing, latest) = (Footing::read(link, rules, false).await?, link.source_revision(0).await?);
    let is_late = |entry: &&Entry| {
        let differs = match entry {
            Entry::Missed(_) => true,
            Entry::Surplus(target) => !target.key.starts_with(&link.key(BUNDLES)),
            Entry::Both { source, target } => compared < source.mod_revision && source.value != target.value,
        };
        differs && !footing.rules.left_to_controllers(entry)
    };
    let (gate, mut secrets) = (Gate::read(link).await?, Secrets::new(link, &footing.rules, sites));
    for span in footing.rules.stages().concat() {
        let mut diff = Diff::new(span, latest, footing.target_revision);
        while let Some(entries) = diff.next(link, &footing.rules).await? {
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
