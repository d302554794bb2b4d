//! `coffer keys export`, `recover` and `doctor` on `coffer up`.

use coffer_sim::peers::{Process, run};
use rustix::process::Signal;

use super::fixture::coffer;

pub(crate) const RECIPIENT: &str = "age1jx9c5wcxs9he3nhsfum2ukdz0c6zh3xgnf58w0wcu7vftu9zp92qvgc82k";
pub(crate) const IDENTITY: &str =
    "AGE-SECRET-KEY-15863ZCA4P67EMWNLXUJNXWE5HHLZFKF8HW29DMY5GUZ2Z27UWNRSPHDK4H";

#[test]
fn an_export_outlives_its_node_and_recovers_a_backup_from_before_the_first_rotation() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    let check = |line: &str, code: i32, expected: &str| {
        let ran = run(coffer(at).env("KUBECONFIG", "data/kubeconfig").args(line.split(' ')));
        let shown = ran.stdout + &ran.stderr;
        assert!(ran.code == code && shown.contains(expected), "{line}: {}\n{shown}", ran.code);
        assert!(!shown.contains(IDENTITY), "{line}");
    };

    let arguments = ["up", "--data-dir", "data", "--listen", "127.0.0.1:0", "--escrow-recipient", RECIPIENT];
    let mut up = Process::start("up", coffer(at).args(arguments), at);
    up.wait_until(|| std::fs::read_to_string(at.join("up.log")).is_ok_and(|log| log.contains("is up")));
    std::fs::write(at.join("identity"), IDENTITY).expect("written");

    check("keys root create --root-file root.key", 0, "Created Secret");
    check("snapshot save before.db", 0, "");
    check("keys doctor", 0, "fix: set it up with: coffer keys init");

    // With one revision, the rotation prunes the adopted key.
    check("keys init --resources secrets --keep 1 --prune-delay 0s --rate 1000", 0, "");
    check("keys status --wait", 0, "");
    check("keys doctor", 0, "Passed   Audit");
    check("snapshot save after.db", 0, "");
    check("keys doctor --standby-kubeconfig data/kubeconfig", 1, "the same UID on both sites");

    let export = format!("keys export --config data/encryption.yaml --recipient {RECIPIENT}");
    check(&format!("{export} --out keys.age"), 0, "Wrote 2 keys and 1 root to keys.age, encrypted.");
    check(&format!("{export} --out keys.age"), 2, "keys.age exists");
    check("keys export --config data/encryption.yaml --out unprotected", 2, "--plain");
    check(&format!("keys export --recipient {IDENTITY} --out mistaken"), 2, "not an age public key");
    check(&format!("up --data-dir other --escrow-recipient {IDENTITY}"), 2, "not an age public key");
    check(&format!("up --data-dir other --escrow-recipient {}", [RECIPIENT; 9].join(",")), 2, "at most 8");

    // A new node gets only the current file.
    std::fs::copy(at.join("data/encryption.yaml"), at.join("new.yaml")).expect("copied");
    check("keys export --config new.yaml --dry-run", 1, "the export lacks aesgcm/key1");
    check("keys export --config new.yaml --merge keys.age --identity identity --dry-run", 0, "2 keys");

    up.signal(Signal::INT);
    assert_eq!(up.wait(), 0, "{}", up.log());
    check("keys doctor", 4, "Unknown");
    check(&format!("{export} --out down.age"), 4, "Wrote 2 keys and 0 roots");
    check(&format!("{export} --out offline.age --offline"), 0, "Wrote 2 keys and 0 roots");

    let recover = "keys recover --snapshot before.db --dry-run";
    check(&format!("{recover} --identity identity"), 0, "decrypts every encrypted value");
    check(
        &format!("{recover} --identity identity --escrow-from after.db"),
        0,
        "decrypts every encrypted value",
    );
    check("audit --snapshot after.db --identity identity", 0, "Clean");
    check(
        &format!("{recover} --config new.yaml"),
        1,
        "none of the backup's keys was recovered: it needs aesgcm/key1",
    );
    check(&format!("{recover} --export down.age"), 1, "add --identity");
    check(&format!("{recover} --export down.age --identity identity"), 0, "decrypts every encrypted value");
}

/// Each fixture is an etcd snapshot with one Secret, and an escrow of version 1 in one of its two locations.
#[test]
fn stored_escrows_stay_readable() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("identity"), format!("# pasted\r\n \r\n  {IDENTITY} "))
        .expect("written");
    for name in ["report", "copy"] {
        let snapshot = format!("{}/tests/command_line/escrow/{name}-v1.db.gz", env!("CARGO_MANIFEST_DIR"));
        let arguments = ["keys", "recover", "--identity=identity", "--dry-run", "--snapshot", &snapshot];
        let ran = run(coffer(directory.path()).args(arguments));
        assert!(ran.code == 0 && ran.stdout.contains("key_1"), "{ran:?}");
    }
}
