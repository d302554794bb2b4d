//! Snapshots, defragmentation and the detection of lost writes.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_sim::SimClock;
use coffer_sim::marks::position;
use coffer_store::embedded::{DATA_FILE, Embedded, EmbeddedOptions, OpenError, SnapshotFile, StoreFile};
use coffer_store::kv::{Kv, KvError, RangeRequest};
use futures::TryStreamExt as _;

use super::helpers::{delete, events, prefix, put, put_with_lease, read, run, show, watch};

async fn open(directory: &Path) -> Result<Embedded, OpenError> {
    Embedded::open(directory, EmbeddedOptions::new(Arc::new(SimClock::default()))).await
}

#[tokio::test]
async fn a_snapshot_restores_keys_and_leases_and_detects_any_damage() {
    let directory = tempfile::tempdir().expect("a directory");
    let [source, file, target] = ["source", "file", "target"].map(|name| directory.path().join(name));
    let kv = open(&source).await.expect("opened");
    let lease = kv.lease_grant(Duration::from_secs(60)).await.expect("granted");
    run(&kv, vec![put_with_lease("/leased", "1", lease)]).await.expect("written");
    for key in ["/a", "/a", "/deleted"] {
        put(&kv, key, "2").await;
    }
    delete(&kv, "/deleted").await;

    let expected = read(&kv, prefix("/")).await;
    let chunks = kv.snapshot().await.expect("started");
    put(&kv, "/a", "too late").await;
    let good = chunks.try_collect::<Vec<_>>().await.expect("streamed").concat();

    let verify = |bytes: &[u8]| fs::write(&file, bytes).and_then(|()| SnapshotFile::open(File::open(&file)?));
    for at in 0..good.len() {
        let mut flipped = good.clone();
        flipped[at] ^= 1;
        assert!(verify(&flipped).is_err() && verify(&good[..at]).is_err(), "byte {at}");
    }

    let snapshot = verify(&good).expect("valid");
    assert_eq!(snapshot.restore(&target, 100).expect("restored"), expected.revision + 100);
    assert!(matches!(snapshot.restore(&target, 100), Err(OpenError::Exists { .. })));

    let kv = open(&target).await.expect("opened");
    assert_eq!(read(&kv, prefix("/")).await.items, expected.items);
    let lost = kv.range(RangeRequest { revision: expected.revision + 1, ..prefix("/") }).await;
    assert!(matches!(lost, Err(KvError::Compacted(_))));
    kv.lease_revoke(lease).await.expect("the lease is restored");
    assert_eq!(show(&read(&kv, prefix("/")).await), ["/a=2@3.4.2"]);
}

#[tokio::test]
async fn defragmenting_keeps_watches_and_later_writes_but_fails_an_overtaken_snapshot() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = open(directory.path()).await.expect("opened");
    put(&kv, "/a", "old value").await;
    let overtaken = kv.snapshot().await.expect("started");
    put(&kv, "/a", "1").await;
    let mut watch = watch(&kv, "/", 0).await;

    assert_eq!(kv.defragment().await.expect("defragmented").revision, 3);
    assert!(overtaken.try_collect::<Vec<_>>().await.is_err());
    assert_eq!(position(&fs::read(directory.path().join(DATA_FILE)).expect("read"), b"old value"), None);

    // The new file cannot be created.
    fs::create_dir(directory.path().join("store.db.new")).expect("created");
    assert!(kv.defragment().await.is_err());
    put(&kv, "/b", "2").await;
    assert_eq!(events(&mut watch, 1).await, ["PUT /b=2@4.4.1"]);
    drop(kv);
    let kv = open(directory.path()).await.expect("opened");
    assert_eq!(show(&read(&kv, prefix("/")).await), ["/a=1@2.3.2", "/b=2@4.4.1"]);
}

#[tokio::test]
async fn damage_to_the_last_commit_never_brings_the_previous_value_back() {
    for crashed in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        let file = directory.path().join(DATA_FILE);
        let kv = open(at).await.expect("opened");
        put(&kv, "/a", "previous password").await;
        put(&kv, "/a", "current password").await;
        if !crashed {
            kv.close().await;
        }

        let mut bytes = fs::read(&file).expect("read");
        drop(kv);
        let damaged = position(&bytes, b"current password").expect("stored");
        bytes[damaged] ^= 1;
        fs::write(&file, bytes).expect("written");

        for error in [StoreFile::open(at).err(), open(at).await.err(), open(at).await.err()] {
            match (crashed, error) {
                (false, Some(OpenError::Corrupt { .. }))
                | (true, Some(OpenError::LostWrites { found: 2, acknowledged: 3, .. })) => {}
                other => panic!("{other:?}"),
            }
        }
        fs::remove_file(&file).expect("removed");
        assert!(matches!(open(at).await, Err(OpenError::Missing { .. })));
    }
}
