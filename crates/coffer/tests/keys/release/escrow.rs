//! The escrows and exports of each release still decrypt its stores.

use std::process::Command;

use coffer_sim::peers::{program, run};
use serde::de::IgnoredAny;

use super::{Release, unpack};

/// The releases that have escrows and exports.
const COMMITS: [&str; 5] = ["db8ef8e2", "12a8b946", "9e0fa4e8", "23e8d210", "ce552992"];

#[test]
fn the_identity_recovers_a_released_store() {
    for commit in COMMITS {
        assert_recovers(&open(commit), "--identity=identity");
        // This one has an encrypted report, and a copy of the escrow under a key of its own.
        assert_recovers(&open(&format!("{commit}-unfinished")), "--identity=identity");
    }
}

/// The stores of `peers/release/escrow.py` have no report, whose escrow would hide an unreadable Lease.
#[test]
fn a_released_lease_or_its_copy_recovers_a_store() {
    for archive in ["12a8b946-escrow", "9e0fa4e8-escrow", "23e8d210-escrow", "ce552992-escrow"] {
        for data_directory in ["data", "encrypted-leases"] {
            assert_recovers_directory(&open(archive), data_directory, "--identity=identity");
        }
    }
}

#[test]
fn a_released_export_recovers_its_store() {
    for release in COMMITS.map(open) {
        // With the identity, Coffer could take the keys from the escrow instead.
        let mut age = Command::new(program("age"));
        age.args(["--decrypt", "--identity=identity", "--output=keys.json", "keys.age"]);
        let decrypted = run(age.current_dir(&release.directory));
        assert_eq!(decrypted.code, 0, "{}", decrypted.stderr);

        assert_recovers(&release, "--export=keys.json");
    }
}

#[test]
fn the_next_key_is_escrowed_to_the_released_recipient() {
    for release in COMMITS.map(open) {
        let mut server = release.start();
        let rotation = release.run("keys rotate --wait -o name");
        assert!(rotation.code == 0 && rotation.stdout.starts_with("key_3\n"), "{rotation:?}");
        server.terminate();

        assert_recovers(&release, "--identity=identity");
    }
}

fn open(archive: &str) -> Release {
    let (directory, IgnoredAny) = unpack(archive);
    Release { directory, key_commands: &[] }
}

fn assert_recovers(release: &Release, keys: &str) {
    assert_recovers_directory(release, "data", keys);
}

/// Recovers the keys of the store in `directory`, and audits it with them. `keys` is the flag for the only source of
/// keys.
fn assert_recovers_directory(release: &Release, directory: &str, keys: &str) {
    let recovery = release
        .run(&format!("keys recover --snapshot={directory}/store/store.db {keys} --out=recovered.yaml"));
    assert_eq!(recovery.code, 0, "{}{}", recovery.stdout, recovery.stderr);

    release.assert_clean_audit(&format!("--data-dir={directory} --config=recovered.yaml"));
}
