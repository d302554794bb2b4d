//! `coffer keys plan`, `rotate`, `approve`, `rollback`, `pause` and `resume`.

use coffer_keys::rotation::control::{self, Request};
use coffer_keys::rotation::report::{Report, orphaned_file};
use coffer_keys::rotation::role::Role;
use coffer_keys::rotation::saved_keys;
use coffer_runtime::random::SystemRandom;
use coffer_types::time::Clock;
use serde_json::json;

use super::cluster::{Cluster, Escrow, paused};
use super::flags::rotation::{Approve, Change, Pause, Rollback, Rotate, Wait};
use super::output as print;
use super::serve::is_embedded;
use crate::exit::{Exit, Failure};
use crate::flags::Output;
use crate::print::{put, say};

/// Previews the next rotation, or the effects of `coffer keys init` if rotation is not set up.
pub(super) async fn plan(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    if cluster.report_if_set_up().await?.is_none()
        && !is_embedded(&cluster.server).await
        && orphaned_file(&cluster.api).await.is_none()
    {
        let config = cluster.check(control::preview(&cluster.api, &json!({})).await)?;
        let effects = cluster.check(control::effects(&cluster.api, &config, None).await)?;
        let text = format!(
            "Rotation is not set up yet, so this plan has the defaults of coffer keys init.\n{}\n\n\
             To see the change of each rule, run on a node: coffer keys init --dry-run --config FILE -o name\n",
            print::effects(&effects)
        );
        if cluster.global.output != Output::Table {
            say(text.trim_end());
        }
        return print::by_output(cluster.global, &config, &text, "").map(|()| Exit::Done);
    }

    let change = Change { wait: Wait { wait: false, timeout: None }, dry_run: true };
    rotate(cluster, &Rotate { emergency: false, no_escrow: false, change }).await
}

/// Requests a rotation of the encryption key. On a `coffer up` where rotation is not set up yet, it sets that up
/// instead.
pub(super) async fn rotate(cluster: &Cluster<'_>, flags: &Rotate) -> Result<Exit, Failure> {
    if cluster.report_if_set_up().await?.is_none() && is_embedded(&cluster.server).await {
        return set_up(cluster, flags).await;
    }

    let mut report = active_report(cluster).await?;
    cluster.check_escrow(saved_keys::Change::Rotate, escrow(flags)).await?;
    if !flags.emergency && !flags.change.dry_run {
        report = cluster.after_queued_rollback(report, flags.change.wait.timeout).await?;
    }
    if flags.emergency {
        report.target_revision = None;
        report.deterministic = None;
    }
    let request = if flags.emergency { Request::Emergency } else { Request::Rotate };
    submit(cluster, &report, request, &flags.change).await
}

fn escrow(flags: &Rotate) -> Escrow {
    match flags {
        Rotate { no_escrow: true, .. } => Escrow::Waived,
        Rotate { emergency: true, .. } => Escrow::Emergency,
        Rotate { change: Change { dry_run: true, .. }, .. } => Escrow::DryRun,
        _ => Escrow::Required,
    }
}

/// Sets up rotation on `coffer up` without a schedule, which starts the first one. The delays are short, because the
/// one local server needs no throttling and rejects a file that would lose a key.
async fn set_up(cluster: &Cluster<'_>, rotate: &Rotate) -> Result<Exit, Failure> {
    let spec = json!({"resources": ["secrets"], "rotationInterval": "0s", "pruneDelay": "1s", "migration": {"qps": 1000}});
    let config = cluster.check(control::preview(&cluster.api, &spec).await)?;
    cluster.check_escrow(saved_keys::Change::Configure(&config), escrow(rotate)).await?;

    let flags = &rotate.change;
    if flags.dry_run {
        let text = "Rotation is not set up yet. The first rotation installs its CRDs, adds a new key to encryption.yaml,\n\
                    re-encrypts the stored objects and copies the old keys to encryption-history.bak.\n";
        return print::by_output(cluster.global, &config, text, "").map(|()| Exit::Done);
    }

    cluster.check(control::configure(&cluster.api, &cluster.clock, &spec).await)?;
    say("coffer: to rotate on a schedule too, run: coffer keys init --rotation-interval 168h");
    conclude(cluster, &flags.wait, None, "Started the first rotation.").await
}

/// Requests an earlier key as the write key: the one of `--to`, or else the previous write key.
pub(super) async fn rollback(cluster: &Cluster<'_>, flags: &Rollback) -> Result<Exit, Failure> {
    let report = active_report(cluster).await?;
    let loaded = || report.keys.iter().filter(|key| key.loaded).filter_map(|key| key.revision);
    let limit = report.revision + u64::from(report.target_revision.is_some() || report.queued().is_some());
    let is_recorded = |event: &str, revision| {
        report.history.iter().any(|entry| entry.event == event && entry.keys == format!("key_{revision}"))
    };

    let revision = match flags.to {
        Some(to) if report.keys.iter().all(|key| key.revision != Some(to)) => {
            Err(format!("key_{to} is in no configuration; it was pruned, or never created"))
        }
        Some(to) => {
            loaded().find(|revision| *revision == to).ok_or(format!("key_{to} is not loaded on every node"))
        }
        None => report
            .unfinished_rollback()
            .or_else(|| last_write_key(loaded().filter(|revision| *revision < limit), is_recorded))
            .ok_or("no earlier revision has been the write key; --to selects any loaded one".to_owned()),
    };
    let revision =
        revision.map_err(|cause| Failure::problem(cause).next("coffer keys status lists the keys"))?;
    submit(cluster, &report, Request::Rollback(revision), &flags.change).await
}

/// Returns the newest of the key `revisions` that has been the write key, as the default for a rollback. A key that was
/// created but never used for writes is skipped, because it may lack approval.
fn last_write_key(
    revisions: impl Iterator<Item = u64>,
    is_recorded: impl Fn(&str, u64) -> bool,
) -> Option<u64> {
    revisions
        .filter(|revision| is_recorded("Promoted", *revision) || !is_recorded("Started", *revision))
        // A former Standby has recorded promotions, but no start.
        .max_by_key(|revision| (is_recorded("Promoted", *revision), *revision))
}

pub(super) async fn approve(cluster: &Cluster<'_>, flags: &Approve) -> Result<Exit, Failure> {
    let report = active_report(cluster).await?;
    let pending = report.target_revision.filter(|_| report.deterministic.is_some());
    let revision = pending.ok_or_else(|| Failure::problem("no key is waiting for approval"))?;
    if let Some(other) = flags.revision.filter(|named| *named != revision) {
        return Err(Failure::problem(format!("the pending revision is {revision}, not {other}")));
    }

    warn(cluster, &report);
    if flags.change.dry_run {
        return print::preview(cluster.global, &report.preview(None)).map(|()| Exit::Done);
    }
    cluster.check(control::approve(&cluster.api, revision).await)?;
    conclude(cluster, &flags.change.wait, None, &format!("Approved key_{revision}.")).await
}

pub(super) async fn pause(cluster: &Cluster<'_>, flags: &Pause, paused: bool) -> Result<Exit, Failure> {
    if flags.dry_run {
        return print::status(cluster.global, &cluster.report().await?, cluster.clock.now())
            .map(|()| Exit::Done);
    }
    cluster.check(control::set_paused(&cluster.api, paused).await)?;
    let text = if paused { "Paused. Continue with: coffer keys resume\n" } else { "Resumed.\n" };
    print::by_output(cluster.global, &cluster.report().await?, text, "").map(|()| Exit::Done)
}

/// Returns the key manager's report before a change of keys. Fails on a cluster that does not choose its keys: a
/// Standby, or one with a KMS.
async fn active_report(cluster: &Cluster<'_>) -> Result<Report, Failure> {
    let report = cluster.report().await?;
    if report.kms.is_some() {
        return Err(Failure::problem("this cluster follows a KMS, so Coffer creates no keys")
            .next("rotate the key in the KMS, and watch the migration with: coffer keys status"));
    }
    match report.role {
        Some(Role::Standby) => Err(Failure::problem("this cluster is the Standby")
            .next("run the command on the Active; after a failover, first run: coffer keys status --wait")),
        _ => Ok(report),
    }
}

/// Submits a `request` for a rotation or rollback to the key manager, or only previews it in a dry run.
async fn submit(
    cluster: &Cluster<'_>,
    report: &Report,
    request: Request,
    flags: &Change,
) -> Result<Exit, Failure> {
    let preview = report.preview(match request {
        Request::Rollback(revision) => Some(revision),
        Request::Rotate | Request::Emergency => None,
    });
    warn(cluster, report);
    if flags.dry_run {
        return print::preview(cluster.global, &preview).map(|()| Exit::Done);
    }
    if report.paused {
        return Err(paused());
    }

    let id = match covering_request(report, request) {
        Some(id) => id.to_owned(),
        None => cluster.check(control::request(&cluster.api, request, &SystemRandom::new()).await)?,
    };
    conclude(cluster, &flags.wait, Some(&id), &format!("Requested {} as the write key.", preview.key)).await
}

/// Returns the ID of an unfinished request to the key manager that already does what `request` would. Submitting a new
/// one would replace it.
fn covering_request(report: &Report, request: Request) -> Option<&str> {
    match (request, report.queued()) {
        (Request::Rotate, Some(Request::Rotate | Request::Emergency)) => report.pending_request.as_deref(),
        (Request::Rollback(_), Some(queued)) if queued == request => report.pending_request.as_deref(),
        (Request::Rollback(revision), None)
            if report.unfinished_rollback() == Some(revision) && report.rejection.is_none() =>
        {
            Some(&report.last_request)
        }
        _ => None,
    }
}

fn warn(cluster: &Cluster<'_>, report: &Report) {
    for warning in report.verdict(cluster.clock.now()).warnings {
        say(&format!("coffer: warning: {warning}"));
    }
    for condition in report.conditions.iter().filter(|condition| condition.status != "True") {
        say(&format!("coffer: warning: {}: {}", condition.reason, condition.message));
    }
}

/// Ends a command that has submitted a change. It prints `done` or the status, and with `--wait` it first waits.
async fn conclude(
    cluster: &Cluster<'_>,
    flags: &Wait,
    request: Option<&str>,
    done: &str,
) -> Result<Exit, Failure> {
    if !flags.wait && cluster.global.output == Output::Table {
        return put(&format!("{done} Follow it with: coffer keys status --wait\n")).map(|()| Exit::Done);
    }

    let report =
        if flags.wait { cluster.wait(flags.timeout, request).await? } else { cluster.report().await? };
    print::status(cluster.global, &report, cluster.clock.now())?;
    Ok(if flags.wait { report.verdict(cluster.clock.now()).health.into() } else { Exit::Done })
}

#[cfg(test)]
mod tests {
    use super::last_write_key;

    #[test]
    fn a_rollback_skips_a_key_that_never_wrote() {
        let choose =
            |history: &[(&str, u64)]| last_write_key(1..3, |event, key| history.contains(&(event, key)));
        assert_eq!(choose(&[]), Some(2));
        assert_eq!(choose(&[("Started", 2)]), Some(1));
        assert_eq!(choose(&[("Promoted", 1)]), Some(1));
        assert_eq!(choose(&[("Promoted", 1), ("Started", 2), ("Promoted", 2)]), Some(2));
        assert_eq!(choose(&[("Started", 1), ("Started", 2)]), None);
    }
}
