//! Loads the audit policy and opens the audit log.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_config::audit::Policy;
use coffer_runtime::clock::SystemClock;
use coffer_server::audit_file::{AuditFile, Rotation};
use coffer_server::audit_log::Sink;
use coffer_store::platform::DirBuilderExt as _;

use crate::cmd::apiserver::flags::AuditLogFlags;
use crate::config_files::read_for;
use crate::exit::Failure;
use crate::print::say;

/// Creates the directory of the log, as kube-apiserver does.
pub(crate) fn create_directory(flags: &AuditLogFlags) -> Result<(), Failure> {
    let log = flags.audit_log_path.as_deref().filter(|_| flags.audit_policy_file.is_some());
    let Some(directory) = log.and_then(Path::parent) else { return Ok(()) };
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(|error| {
        Failure::unreachable(format!("--audit-log-path: cannot create {}: {error}", directory.display()))
            .next("specify a file in a writable directory")
    })
}

/// Reads `--audit-policy-file` and opens `--audit-log-path`. Returns `None` unless both are given.
pub(crate) fn open(flags: &AuditLogFlags) -> Result<Option<(Policy, Sink)>, Failure> {
    let (Some(policy), Some(log)) = (&flags.audit_policy_file, &flags.audit_log_path) else {
        if flags.audit_log_path.is_some() {
            say("coffer: --audit-log-path is ignored: no events are recorded without --audit-policy-file");
        }
        return Ok(None);
    };

    let policy = Policy::parse(&read_for("--audit-policy-file", policy)?).map_err(|why| {
        Failure::problem(format!("loading audit policy file: {why}: from file {}", policy.display())).next(
            "a minimal policy is: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}",
        )
    })?;
    if policy.asks_for_bodies() {
        say(
            "coffer: the audit log contains no bodies: the levels Request and RequestResponse are logged as Metadata",
        );
    }
    Ok(Some((policy, sink(log, rotation(flags))?)))
}

/// Returns the settings for rotating the log. kube-apiserver's defaults apply only once one of the flags is set, so
/// that no log is deleted unexpectedly.
fn rotation(flags: &AuditLogFlags) -> Rotation {
    match (
        flags.audit_log_maxsize,
        flags.audit_log_maxbackup,
        flags.audit_log_maxage,
        flags.audit_log_compress,
    ) {
        (None, None, None, false) => Rotation::default(),
        (mebibytes, backups, days, compress) => Rotation {
            max_bytes: u64::from(mebibytes.unwrap_or(100)) << 20,
            max_backups: backups.unwrap_or(100) as usize,
            max_age: Duration::from_hours(24) * days.unwrap_or(366),
            compress,
        },
    }
}

fn sink(log: &Path, rotation: Rotation) -> Result<Sink, Failure> {
    if log == Path::new("-") {
        return Ok(Box::new(|line| io::stdout().lock().write_all(line)));
    }
    let file = AuditFile::open(log, rotation, Arc::new(SystemClock::new())).map_err(|error| {
        Failure::unreachable(format!("--audit-log-path {}: {error}", log.display()))
            .next("specify a file in an existing, writable directory")
    })?;
    // The lock keeps long lines from interleaving when the log is a pipe.
    let file = parking_lot::Mutex::new(file);
    Ok(Box::new(move |line| file.lock().write(line)))
}
