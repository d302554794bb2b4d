//! Rotation of the audit log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_server::audit_file::{AuditFile, Rotation};
use coffer_sim::SimClock;
use coffer_sim::peers::until;

/// Writes the lines `1` to `7` into a directory with empty `existing` files, and waits for the `expected` files.
fn check(rotation: Rotation, existing: &[&str], expected: &[(&str, &str)]) {
    let directory = tempfile::tempdir().expect("a directory");
    existing.iter().for_each(|name| std::fs::write(directory.path().join(name), "").expect("written"));
    let clock = Arc::new(SimClock::new("2026-01-02T03:04:05Z".parse().expect("a time")));
    let mut log = AuditFile::open(&directory.path().join("audit.log"), rotation, clock).expect("opened");
    (b'1'..=b'7').for_each(|line| log.write(&[line]).expect("written"));
    let expected =
        BTreeMap::from_iter(expected.iter().map(|(name, content)| (name.to_string(), content.to_string())));
    until(&format!("{expected:?}"), || files(directory.path()).filter(|files| *files == expected));
}

fn files(directory: &Path) -> Option<BTreeMap<String, String>> {
    let files = directory.read_dir().ok()?.flatten().map(|entry| {
        let (name, file) = (entry.file_name().into_string().ok()?, std::fs::File::open(entry.path()).ok()?);
        let content = match name.ends_with(".gz") {
            true => std::io::read_to_string(flate2::read::GzDecoder::new(file)),
            false => std::io::read_to_string(file),
        };
        Some((name, content.ok()?))
    });
    files.collect()
}

#[test]
fn the_newest_backups_are_kept_and_compressed() {
    check(
        Rotation { max_bytes: 2, max_backups: 2, compress: true, ..Rotation::default() },
        &[],
        &[
            ("audit-2026-01-02T03-04-05.001.log.gz", "34"),
            ("audit-2026-01-02T03-04-05.002.log.gz", "56"),
            ("audit.log", "7"),
        ],
    );
}

#[test]
fn only_expired_backups_of_this_log_are_deleted() {
    let kept = [
        "audit-2026-01-01T12-00-00.000.log",
        "other-2020-01-01T00-00-00.000.log",
        "audit-2020-01-01T00-00-00.000.log.keep",
    ];
    check(
        Rotation { max_age: Duration::from_hours(24), ..Rotation::default() },
        &[&kept[..], &["audit-2026-01-01T00-00-00.000.log"]].concat(),
        &[&kept.map(|name| (name, ""))[..], &[("audit.log", "1234567")]].concat(),
    );
}
