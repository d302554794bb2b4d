//! Seeded histories of the embedded store and of kine's database, in which Secrets with marked values are migrated, and
//! their free pages are then reused bit by bit. `COFFER_SEEDS` sets the number of histories.

use std::path::PathBuf;
use std::sync::Arc;

use coffer_config::encryption::Transformers;
use coffer_keys::audit::snapshot::HashCheck;
use coffer_keys::audit::{Auditor, live};
use coffer_keys::backup::Backup;
use coffer_sim::{SeededRandom, SimClock};
use coffer_store::embedded::{DATA_FILE, Embedded, EmbeddedOptions};
use coffer_store::kv::{Kv as _, Op, SharedValue, Txn};
use memchr::memmem;
use prost::encoding::encode_varint;
use rusqlite::Connection;
use tempfile::TempDir;

use crate::audit::{IDENTITY, provider, transformers};

/// What recurs throughout the value of every Secret.
const MARK: &str = "made-up-mark";

const KINE_SCHEMA: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
    CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name INTEGER, created INTEGER, deleted INTEGER,
        create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB, old_value BLOB);
    CREATE INDEX kine_name_index ON kine (name)";
const KINE_PUT: &str = "INSERT INTO kine SELECT NULL, ?1, max(id) IS NULL, 0, 0, ifnull(max(id), 0), 0, ?2, value \
    FROM kine WHERE name = ?1";

enum Database {
    Embedded(Embedded),
    Kine(Connection),
}

/// A database in a directory, and the keys of its server.
struct Cluster {
    database: Database,
    directory: TempDir,
    keys: Transformers,
    revision: i64,
}

impl Cluster {
    async fn new(is_kine: bool) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let database = if is_kine {
            let connection = Connection::open(directory.path().join(DATA_FILE)).expect("a database");
            connection.execute_batch(KINE_SCHEMA).expect("a table");
            Database::Kine(connection)
        } else {
            let options =
                EmbeddedOptions { reserve_bytes: 0, ..EmbeddedOptions::new(Arc::new(SimClock::default())) };
            Database::Embedded(Embedded::open(directory.path(), options).await.expect("a store"))
        };
        let keys = transformers(&[("secrets", &format!("{}, {IDENTITY}", provider("aesgcm", "one", 1)))]);
        Self { database, directory, keys, revision: 0 }
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join(DATA_FILE)
    }

    async fn put(&mut self, key: &str, value: Vec<u8>) {
        match &self.database {
            Database::Embedded(store) => {
                let put = Op::Put { key: key.to_owned().into(), value: SharedValue(value.into()), lease: 0 };
                let written = store.txn(Txn { success: vec![put], ..Txn::default() }).await;
                self.revision = written.expect("written").revision;
            }
            Database::Kine(connection) => drop(connection.execute(KINE_PUT, (key, value)).expect("written")),
        }
    }

    async fn put_encrypted(&mut self, key: &str, object: &[u8]) {
        let stored = self.keys.transformer_for("", "secrets").to_storage(object, key.as_bytes());
        self.put(key, stored.expect("encrypted")).await;
    }

    /// Discards the history, and leaves its bytes in the file.
    async fn compact(&mut self) {
        match &self.database {
            Database::Embedded(store) => store.compact(self.revision).await.expect("compacted"),
            Database::Kine(connection) => connection
                .execute_batch(
                    "DELETE FROM kine WHERE id NOT IN (SELECT max(id) FROM kine GROUP BY name);
                     PRAGMA wal_checkpoint(TRUNCATE)",
                )
                .expect("compacted"),
        }
        // The embedded store removes the rows with its next commit, and is idle afterwards.
        self.put("/registry/health", b"{}".to_vec()).await;
    }

    async fn defragment(&self) {
        match &self.database {
            Database::Embedded(store) => drop(store.defragment().await.expect("defragmented")),
            Database::Kine(connection) => {
                connection.execute_batch("VACUUM; PRAGMA wal_checkpoint(TRUNCATE)").expect("vacuumed");
            }
        }
    }

    fn has_mark(&self) -> bool {
        let files = std::fs::read_dir(self.directory.path()).expect("a directory");
        let mut contents = files.map(|file| std::fs::read(file.expect("a file").path()).expect("read"));
        contents.any(|content| memmem::find(&content, MARK.as_bytes()).is_some())
    }

    /// Audits the file, and a running embedded store too, which must agree.
    async fn is_clean(&self) -> bool {
        let auditor = Auditor::new("/registry", Some(self.keys.clone())).expect("a prefix");
        let backup = Backup::open(&self.file(), &std::env::temp_dir()).expect("a backup");
        let report = backup.audit(&auditor, HashCheck::Check, &mut |_, _| {}).expect("a report");
        assert!(!report.has_live_problem(), "{report:?}");
        if let Database::Embedded(store) = &self.database {
            let running = live::audit(&[store], &auditor, &mut |_, _| {}).await.expect("a report");
            assert_eq!(running.clean, report.clean, "{running:?} {report:?}");
        }
        report.clean
    }
}

/// A length-delimited field in protobuf.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut encoded);
    encoded.extend(content);
    encoded
}

/// A Secret or ConfigMap in `ns` as the API server stores it. Its one value repeats `word` between random numbers, up
/// to one of four sizes: from a small part of a page to several pages.
fn object(kind: &str, name: &str, word: &str, random: &SeededRandom) -> Vec<u8> {
    let size = [50, 1_500, 6_000, 16_000][random.below(4) as usize];
    let value = String::from_iter(
        (0..=(size + random.below(size)) / 32).map(|_| format!("{word}{:020}", random.next_u64())),
    );

    let metadata = [field(1, name.as_bytes()), field(3, b"ns")].concat();
    let mut message =
        [field(1, &metadata), field(2, &[field(1, b"k"), field(2, value.as_bytes())].concat())].concat();
    if kind == "Secret" {
        message.extend(field(3, b"Opaque"));
    }
    let type_meta = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &type_meta), field(2, &message), field(3, b""), field(4, b"")].concat()
}

/// Runs one history, and returns how many of its audits saw a file with a mark.
async fn check(is_kine: bool, had_plaintext: bool, random: &SeededRandom) -> usize {
    let mut cluster = Cluster::new(is_kine).await;
    for number in 0..=random.below(2) {
        let key = format!("/registry/secrets/ns/s{number}");
        let secret = object("Secret", &format!("s{number}"), MARK, random);
        if had_plaintext {
            cluster.put(&key, secret.clone()).await;
        }
        // kine's row also has the value that it has replaced, until the next write.
        cluster.put_encrypted(&key, &secret).await;
        cluster.put_encrypted(&key, &secret).await;
    }

    let mut marked = 0;
    for step in 0..6 {
        let (is_clean, has_mark) = (cluster.is_clean().await, cluster.has_mark());
        assert!(!(is_clean && has_mark), "the audit of step {step} is clean over a mark");
        assert!(is_clean || had_plaintext, "the audit of step {step} has a false finding");
        marked += usize::from(has_mark);

        let name = format!("c{}", random.below(4));
        let config_map = object("ConfigMap", &name, "is-no-secret", random);
        cluster.put(&format!("/registry/configmaps/ns/{name}"), config_map).await;
        cluster.compact().await;
    }

    cluster.defragment().await;
    assert!(cluster.is_clean().await && !cluster.has_mark(), "a defragmented file is clean");
    marked
}

async fn check_histories(is_kine: bool) {
    let count = std::env::var("COFFER_SEEDS").map_or(6, |count| count.parse().expect("a number"));
    let random = SeededRandom::of_test();
    let mut marked = 0;
    for history in 0..count {
        marked += check(is_kine, history % 3 != 0, &random).await;
    }
    assert!(count < marked, "too few files had a mark: {marked}");
}

#[tokio::test]
async fn the_embedded_store_is_clean_only_if_its_file_has_no_mark() {
    check_histories(false).await;
}

#[tokio::test]
async fn kines_database_is_clean_only_if_its_files_have_no_mark() {
    check_histories(true).await;
}
