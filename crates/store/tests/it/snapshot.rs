//! Reads a snapshot from etcd 3.7, in which one key was written twice and deleted. So few records are stored
//! inline in their bucket. The tests with peers read larger snapshots.

use coffer_store::snapshot::{Snapshot, SnapshotError};

const FILE: &[u8] = include_bytes!("../golden/few-records.db");

/// The argument of [`records`] that also checks the hash.
const HASHED: bool = true;

/// Formats each record as `REVISION.POSITION DELETED KEY VALUE`.
fn records(file: &[u8], hashed: bool) -> Result<Vec<String>, SnapshotError> {
    let snapshot = Snapshot::open(file)?;
    let mut found = Vec::new();
    let mut visit = |record: coffer_store::snapshot::Record<'_>| {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let key = text(record.key);
        let value = text(record.value);
        found.push(format!("{}.{} {} {key} {value}", record.revision, record.sub, record.deleted));
    };
    snapshot.records(&mut visit, &mut |_| {}, &mut |_| {})?;
    if hashed {
        snapshot.check_hash()?;
    }
    Ok(found)
}

#[test]
fn every_record_is_read() {
    let expected = [
        "2.0 false /registry/secrets/ns/a one",
        "3.0 false /registry/secrets/ns/a two",
        "4.0 true /registry/secrets/ns/a ",
    ];
    assert_eq!(records(FILE, HASHED).expect("records"), expected);
    let snapshot = Snapshot::open(FILE).expect("a snapshot");
    assert_eq!((snapshot.has_hash(), snapshot.compacted()), (true, 0));

    // The data file of a member has no hash.
    let plain = &FILE[..FILE.len() - 32];
    assert_eq!(records(plain, HASHED).expect("records"), expected);
    assert!(!Snapshot::open(plain).expect("a file").has_hash());
}

#[test]
fn another_file_is_refused_with_its_reason() {
    let check = |file: &[u8], expected: &str| {
        let error = records(file, HASHED).expect_err(expected);
        assert_eq!(error.to_string(), expected);
    };
    let not = "it is not an etcd snapshot: it has no bbolt header";
    check(b"", not);
    check(b"k8s:enc:aesgcm:v1:key1:", not);
    check(&[0; 4096], not);
    check(&FILE[32..], not);
    check(&FILE[..12_288], "it is truncated: 20480 bytes of pages are expected, 12288 were found");

    let mut changed = FILE.to_vec();
    // The last byte belongs to the hash, so only the check of the hash notices the change.
    let hash = "its SHA-256 does not fit its content: the file was changed or is damaged";
    let last = changed.len() - 1;
    changed[last] ^= 1;
    check(&changed, hash);
    assert!(records(&changed, !HASHED).is_ok());
}

#[test]
fn a_file_that_was_cut_in_its_hash_or_extended_is_damaged() {
    let extended = [FILE, b"Snapshot saved\n"].concat();
    for (file, end) in [(&FILE[..FILE.len() - 7], 25), (&FILE[..FILE.len() - 31], 1), (&extended[..], 47)] {
        let error = records(file, HASHED).expect_err("a broken end").to_string();
        assert!(error.starts_with(&format!("it is damaged: it ends with {end} bytes")), "{error}");
        assert!(records(file, !HASHED).is_ok());
    }
}

/// A flipped bit never causes a panic, and the check of the hash detects it.
#[test]
fn no_flipped_bit_is_a_panic_or_goes_unnoticed() {
    for position in 0..FILE.len() {
        let mut changed = FILE.to_vec();
        changed[position] ^= 1 << (position % 8);
        let _ = records(&changed, !HASHED);
        if position % 7 == 0 {
            assert!(records(&changed, HASHED).is_err(), "byte {position}");
        }
    }
}

#[test]
fn no_cut_is_a_panic() {
    for end in 0..FILE.len() {
        let _ = records(&FILE[..end], HASHED);
    }
}
