//! `coffer keys export`, `recover` and `doctor` on `coffer up`.

use std::path::Path;

use coffer_sim::pages;
use coffer_sim::peers::{Process, run, until};
use rustix::process::Signal;

use super::fixture::coffer;

pub(crate) const RECIPIENT: &str = "age1jx9c5wcxs9he3nhsfum2ukdz0c6zh3xgnf58w0wcu7vftu9zp92qvgc82k";
pub(crate) const IDENTITY: &str =
    "AGE-SECRET-KEY-15863ZCA4P67EMWNLXUJNXWE5HHLZFKF8HW29DMY5GUZ2Z27UWNRSPHDK4H";

/// The `coffer` commands of the `sh` block at `index` in the standalone guide's section on backups.
fn guide(index: usize) -> Vec<String> {
    let page = std::fs::read_to_string(pages::path("docs/server/standalone.md")).expect("the guide");
    let section = page.split("\n## ").find(|section| section.starts_with("Back up")).expect("the section");
    let block = section.split("```sh\n").nth(index + 1).and_then(|rest| rest.split("```").next());
    let commands = block.expect("a block").lines().filter_map(|line| line.strip_prefix("coffer "));
    commands.map(|line| line.replace(r#""$(age-keygen -y identity.txt)""#, RECIPIENT)).collect()
}

fn start(at: &Path, line: &str) -> Process {
    let mut up = Process::start("up", coffer(at).args(line.split(' ')).arg("--listen=127.0.0.1:0"), at);
    let is_up = |up: &Process| up.log().contains("is up");
    until("the server", || (is_up(&up) || up.ended().is_some()).then_some(()));
    assert!(is_up(&up), "{}", up.log());
    up
}

#[track_caller]
fn shown(at: &Path, line: &str, code: i32) -> String {
    let ran = run(coffer(at).env("KUBECONFIG", "coffer-data/kubeconfig").args(line.split(' ')));
    assert_eq!(ran.code, code, "{line}: {ran:?}");
    ran.stdout + &ran.stderr
}

mod slow {
    use super::*;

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

        let arguments =
            ["up", "--data-dir", "data", "--listen", "127.0.0.1:0", "--escrow-recipient", RECIPIENT];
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
        check(
            &format!("up --data-dir other --escrow-recipient {}", [RECIPIENT; 9].join(",")),
            2,
            "at most 8",
        );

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
        check(
            &format!("{recover} --export down.age --identity identity"),
            0,
            "decrypts every encrypted value",
        );
    }

    #[test]
    fn the_standalone_guide_restores_a_backup_from_after_three_rotations() {
        let machines = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let [old, new] = machines.each_ref().map(|machine| machine.path());
        let [up, rotate, save] =
            <[String; 3]>::try_from([guide(0), guide(1)].concat()).expect("three commands");

        let mut server = start(old, "up");
        std::fs::write(old.join(".env"), "PASSWORD=example\n").expect("written");
        shown(old, "import secret/db", 0);
        let saved = std::fs::read(old.join("coffer-data/encryption.yaml")).expect("the keys");
        for line in [&rotate, "keys init"] {
            assert!(shown(old, line, 1).contains("create an identity with age-keygen and save it"));
        }
        assert!(saved == std::fs::read(old.join("coffer-data/encryption.yaml")).expect("the keys"));
        server.terminate();
        server.wait();

        std::fs::remove_file(old.join("up.log")).expect("a log");
        let _server = start(old, &up);
        let statuses = [(); 3].map(|()| shown(old, &rotate, 0));
        assert!(statuses[2].contains("key_3") && !statuses[2].contains("Next rotation"), "{}", statuses[2]);
        shown(old, &save, 0);

        std::fs::copy(old.join("backup.snapshot"), new.join("backup.snapshot")).expect("copied");
        std::fs::write(new.join("identity.txt"), IDENTITY).expect("written");
        let [restore, recover, up] = <[String; 3]>::try_from(guide(2)).expect("three commands");
        shown(new, &restore, 0);
        shown(new, &recover, 0);

        // The backup's own escrow is only seconds old, but nobody keeps it here.
        let mut forgetful = start(new, "up");
        assert!(shown(new, &rotate, 1).contains("there is no escrow"));
        forgetful.terminate();
        forgetful.wait();
        std::fs::remove_file(new.join("up.log")).expect("a log");

        let _restored = start(new, &up);
        assert!(shown(new, &rotate, 0).contains("key_4"));
        assert!(shown(new, "run --env-from secret/db -- /usr/bin/printenv PASSWORD", 0).contains("example"));
    }

    #[test]
    fn without_escrow_only_an_emergency_a_waiver_or_an_existing_schedule_rotates() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        let _server = start(at, "up");

        assert!(shown(at, "keys rotate --dry-run", 0).contains("there is no escrow"));
        let status = shown(at, "keys rotate --emergency --wait", 0);
        assert!(status.contains("backups may need") && !status.contains("Next rotation"), "{status}");
        shown(at, "keys rotate", 1);
        shown(at, "keys rotate --no-escrow --wait", 0);

        shown(at, "keys init --keep 3", 0);
        shown(at, "keys init --rotation-interval 168h", 1);
        shown(at, "keys init --rotation-interval 168h --no-escrow", 0);
        assert!(shown(at, "keys rotate --wait", 0).contains("Next rotation"));
        shown(at, "keys init --rotation-interval 24h", 0);
    }

    #[test]
    fn an_audit_notices_the_end_of_a_snapshot() {
        let directory = tempfile::tempdir().expect("a directory");
        let whole =
            std::fs::read(pages::path("crates/store/tests/golden/few-records.db")).expect("a snapshot");
        let audit = |content: &[u8], code| {
            std::fs::write(directory.path().join("etcd.db"), content).expect("written");
            let ran = run(coffer(directory.path()).args(["audit", "--snapshot=etcd.db"]));
            assert_eq!(ran.code, code, "{ran:?}");
            ran.stdout + &ran.stderr
        };

        // The file's history has a Secret in plaintext, which is a finding.
        assert!(!audit(&whole, 1).contains("SHA-256"));
        assert!(audit(&whole[..whole.len() - 32], 1).contains("none was checked"));
        std::fs::write(directory.path().join("identity"), IDENTITY).expect("written");
        let recover = ["keys", "recover", "--snapshot=etcd.db", "--identity=identity", "--dry-run"];
        assert!(run(coffer(directory.path()).args(recover)).stderr.contains("none was checked"));
        assert!(audit(&whole[..whole.len() - 7], 3).contains("damaged"));
    }

    /// Each fixture is an etcd snapshot with one Secret, and an escrow of version 1 in one of its two locations.
    #[test]
    fn stored_escrows_stay_readable() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("identity"), format!("# pasted\r\n \r\n  {IDENTITY} "))
            .expect("written");
        for name in ["report", "copy"] {
            let snapshot =
                format!("{}/tests/command_line/escrow/{name}-v1.db.gz", env!("CARGO_MANIFEST_DIR"));
            let arguments = ["keys", "recover", "--identity=identity", "--dry-run", "--snapshot", &snapshot];
            let ran = run(coffer(directory.path()).args(arguments));
            assert!(ran.code == 0 && ran.stdout.contains("key_1"), "{ran:?}");
        }
    }
}
