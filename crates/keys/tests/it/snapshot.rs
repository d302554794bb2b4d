//! Audits of a snapshot file that is committed, so that they need no running etcd.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use coffer_config::encryption::Transformers;
use coffer_keys::audit::snapshot::{self, HashCheck};
use coffer_keys::audit::{Auditor, Report};
use coffer_store::snapshot::{ReadAt, Snapshot};

/// A snapshot from etcd 3.7 with one Secret, which was written twice in plaintext and then deleted.
const FILE: &[u8] = include_bytes!("../../../store/tests/golden/few-records.db");

/// A file that counts the bytes that are read from it.
struct Counted<'c>(&'c AtomicU64);

impl ReadAt for Counted<'_> {
    fn length(&self) -> io::Result<u64> {
        FILE.length()
    }

    fn read_exactly(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.fetch_add(out.len() as u64, Ordering::SeqCst);
        FILE.read_exactly(offset, out)
    }
}

/// Audits the file. Returns the report, the number of bytes read, and the total that the progress announced.
fn audit(transformers: Option<Transformers>) -> (Report, u64, u64) {
    let read = AtomicU64::new(0);
    let snapshot = Snapshot::open(Counted(&read)).expect("a snapshot");
    let auditor = Auditor::new("/registry", transformers).expect("a prefix");
    read.store(0, Ordering::SeqCst);
    let mut announced = 0;
    let report = snapshot::audit(&snapshot, &auditor, HashCheck::Skip, &mut |_, total| announced = total);
    drop(snapshot);
    (report.expect("a report"), read.into_inner(), announced)
}

/// With keys, a second pass reads the pages with live values, but this file has none.
#[test]
fn without_keys_the_file_is_read_once() {
    // The hash in the last 32 bytes is not read.
    let content = FILE.len() as u64 - 32;
    let (without_keys, read, announced) = audit(None);
    assert_eq!((read, announced), (content, FILE.len() as u64));
    let (with_keys, read, announced) = audit(Some(Transformers::identity()));
    assert_eq!((read, announced), (content, 2 * FILE.len() as u64));

    // The deleted Secret is not live, but both of its values remain in the history.
    for report in [without_keys, with_keys] {
        let copies = &report.copies[0];
        assert_eq!((copies.resource.as_str(), copies.live, copies.old_revisions), ("secrets", 0, Some(2)));
        assert!(!report.clean && report.revision == 4, "{report:?}");
    }
}
