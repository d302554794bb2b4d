//! The two files of the audit log.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use coffer_config::audit::Policy;
use coffer_server::audit_log::Sink;

use super::store;
use crate::cli::AuditLogFlags;
use crate::exit::Failure;
use crate::say;

/// Reads `--audit-policy-file` and opens `--audit-log-path`, where they are given.
pub(crate) fn open(flags: &AuditLogFlags) -> Result<Option<(Policy, Sink)>, Failure> {
    let (Some(policy), Some(log)) = (&flags.audit_policy_file, &flags.audit_log_path) else {
        return Ok(None);
    };
    let policy = Policy::parse(&store::read("--audit-policy-file", policy)?).map_err(|why| {
        Failure::problem(format!("loading audit policy file: {why}: from file {}", policy.display())).next(
            "a minimal policy is: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}",
        )
    })?;
    if policy.asks_for_bodies() {
        say(
            "coffer: the audit log contains no bodies: the levels Request and RequestResponse are logged as Metadata",
        );
    }
    Ok(Some((policy, sink(log)?)))
}

fn sink(log: &Path) -> Result<Sink, Failure> {
    if log == Path::new("-") {
        return Ok(Box::new(|line| io::stdout().lock().write_all(line)));
    }
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(log).map_err(|error| {
        Failure::unreachable(format!("--audit-log-path {}: {error}", log.display()))
            .next("specify a file in an existing, writable directory")
    })?;
    // A pipe mixes long lines that are written together.
    let file = parking_lot::Mutex::new(file);
    Ok(Box::new(move |line| file.lock().write_all(line)))
}
