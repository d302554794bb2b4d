//! Adopting, writing and proving a node's file.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use coffer_keys::rotation::Error;
use coffer_keys::rotation::agent::{NodeFile, Proof};
use coffer_keys::rotation::file::KeyFile;
use coffer_keys::rotation::layout::{KeyId, Plan, Rule};
use coffer_types::time::Timestamp;
use tempfile::TempDir;

/// A file that a user wrote, with several ciphers, a colon in a key's name, two keys of one name and a KMS plugin.
const USERS_FILE: &str = r#"
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [events]
  providers: [{identity: {}}]
- resources: [secrets, deployments.apps]
  providers:
  - aescbc: {keys: [{name: "a:1", secret: AAAAAAAAAAAAAAAAAAAAAA==}, {name: "no", secret: BBBBBBBBBBBBBBBBBBBBBA==}]}
  - aescbc: {keys: [{name: "no", secret: CCCCCCCCCCCCCCCCCCCCCA==}]}
  - kms: {apiVersion: v2, name: vault, endpoint: "unix:///run/kms.sock", timeout: 7s}
- resources: ["*.batch"]
  providers: [{secretbox: {keys: [{name: box, secret: DDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDDA=}]}}]
"#;

/// A directory with [`USERS_FILE`], and the path of that file.
fn node() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("encryption-provider.conf");
    std::fs::write(&path, USERS_FILE).expect("written");
    (directory, path)
}

/// Adds `key_<revision>` for reading to the rules of `resources`, as an agent does.
fn add_key(path: &Path, revision: u64, resources: &[&str]) -> Result<NodeFile, Error> {
    let mut file = NodeFile::read(path)?;
    let key = file.keys.add_revision(revision, &format!("{revision:042}A=").into());
    let resources = resources.iter().map(ToString::to_string).collect();
    let rules = Plan { resources, keys: vec![key], ..Plan::default() }.apply(&file.keys.rules);
    file.write(&rules, revision, Timestamp::UNIX_EPOCH)
}

#[test]
fn adoption_keeps_every_key_and_every_write_key() {
    const SECRETS: &str = "secrets,deployments.apps: aescbc/a:1 key_1 aescbc/no aescbc/no kms/vault";
    for (resources, rest) in [
        (&["secrets", "configmaps"][..], "*.batch: secretbox/box; configmaps: identity key_1"),
        (&["secrets", "jobs.batch"], "*.batch: secretbox/box key_1"),
        (&["*.*"], "*.batch: secretbox/box key_1; *.*: identity key_1"),
    ] {
        let (_directory, path) = node();
        let file = add_key(&path, 1, resources).expect("written");

        let show = |rule: &Rule| {
            let keys: Vec<String> = rule.keys.iter().map(KeyId::to_string).collect();
            format!("{}: {}", rule.resources.join(","), keys.join(" "))
        };
        let shown: Vec<String> = file.keys.rules.iter().map(show).collect();
        assert_eq!(shown.join("; "), format!("events: identity; {SECRETS}; {rest}"));
        assert!(String::from_utf8_lossy(file.content.expose()).contains(r#""timeout":"7s""#));
        assert_eq!(add_key(&path, 1, resources).expect("unchanged").content, file.content);
    }
}

#[test]
fn a_reader_sees_only_whole_files_whose_keys_are_in_the_history() {
    let (directory, path) = node();
    let history = directory.path().join("encryption-provider-history.bak");
    std::fs::write(directory.path().join("encryption-provider-coffer.tmp"), "left by a crash")
        .expect("written");
    std::fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("changed");
    add_key(&path, 1, &["secrets"]).expect("written");

    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            (2..=12).for_each(|revision| drop(add_key(&path, revision, &["secrets"]).expect("written")))
        });
        loop {
            let file = KeyFile::parse("file", &std::fs::read(&path).expect("present")).expect("whole");
            let recorded = KeyFile::default().add_history(&std::fs::read(&history).expect("present"));
            assert_eq!(file.rules.len(), 3);
            assert!(file.keys().all(|key| key.check_value.is_empty() || recorded.contains(key)));
            if writer.is_finished() {
                break;
            }
        }
    });

    let backups = directory.path().join("encryption-provider-bak");
    let mut copies: Vec<PathBuf> =
        backups.read_dir().expect("listed").map(|entry| entry.expect("an entry").path()).collect();
    copies.sort();
    assert_eq!(copies.len(), 12);
    assert_eq!(std::fs::read_to_string(&copies[0]).expect("read"), USERS_FILE);
    let modes = [&path, &history, &copies[0], &backups]
        .map(|path| path.metadata().expect("present").permissions().mode() & 0o777);
    assert_eq!(modes, [0o640, 0o600, 0o600, 0o700]);
}

#[test]
fn the_file_stays_unless_the_new_one_is_valid_and_the_old_one_is_saved() {
    let (directory, path) = node();
    assert!(
        add_key(&path, 1, &["Secrets"]).is_err_and(|error| error.to_string().contains("capital letters"))
    );
    std::fs::write(directory.path().join("encryption-provider-bak"), "").expect("written");
    assert!(
        add_key(&path, 1, &["secrets"])
            .is_err_and(|error| error.to_string().contains("encryption-provider-bak"))
    );
    assert_eq!(std::fs::read_to_string(&path).expect("read"), USERS_FILE);
}

#[test]
fn the_file_keeps_its_owner_group_and_mode() {
    for mode in [0o400, 0o600, 0o640] {
        let (_directory, path) = node();
        // Only root can choose any group. For other users this fails, and the test checks only the mode.
        let _ = chown(&path, None, Some(65534));
        std::fs::set_permissions(&path, Permissions::from_mode(mode)).expect("changed");
        let access = || path.metadata().map(|file| (file.uid(), file.gid(), file.mode())).expect("present");
        let before = access();

        add_key(&path, 1, &["secrets"]).and_then(NodeFile::pad).expect("written");
        assert_eq!(access(), before);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_file_keeps_its_access_control_list_and_inherits_none() {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    const ACL: &str = "system.posix_acl_access";
    // The owner writes, one named user reads, and the group has no access although the mask allows reading.
    let user = rustix::process::getuid().as_raw();
    // Each entry is a tag, the permission bits and an ID, after the format's version 2.
    let entries = [(1, 6, u32::MAX), (2, 4, user), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
    let words = entries.into_iter().flat_map(|(tag, access, id)| [tag | (access << 16), id]);
    let acl: Vec<u8> = [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect();

    for on_file in [true, false] {
        let (directory, path) = node();
        std::fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("changed");
        let (holder, name) =
            if on_file { (&*path, ACL) } else { (directory.path(), "system.posix_acl_default") };
        setxattr(holder, name, &acl, XattrFlags::empty()).expect("a file system with ACLs");
        setxattr(&path, "user.note", b"kept", XattrFlags::empty()).expect("set");

        let access = || {
            let values = [ACL, "user.note"].map(|name| {
                let mut value = [0; 64];
                getxattr(&path, name, &mut value[..]).map(|length| value[..length].to_vec())
            });
            (values, path.metadata().expect("present").mode())
        };

        let before = access();
        add_key(&path, 1, &["secrets"]).and_then(NodeFile::pad).expect("written");
        assert_eq!(access(), before);
    }
}

#[test]
fn a_copied_file_stays_as_it_is_and_starts_a_history() {
    let (directory, path) = node();
    let history = directory.path().join("encryption-provider-history.bak");
    let padded = add_key(&path, 1, &["secrets"]).and_then(NodeFile::pad).expect("written");
    std::fs::remove_file(&history).expect("removed");
    assert_eq!(add_key(&path, 1, &["secrets"]).expect("unchanged").content, padded.content);
    assert_eq!(KeyFile::default().add_history(&std::fs::read(&history).expect("read")).len(), 5);
}

#[test]
fn a_torn_history_line_costs_no_later_key() {
    let (directory, path) = node();
    let history = directory.path().join("encryption-provider-history.bak");
    std::fs::write(&history, r#"{"keyName":"a"#).expect("written");
    add_key(&path, 1, &["secrets"]).expect("written");
    assert_eq!(KeyFile::default().add_history(&std::fs::read(&history).expect("read")).len(), 5);
}

#[test]
fn a_load_is_proven_by_the_hash_or_by_a_later_reload() {
    let info = "apiserver_encryption_config_controller_last_config_info";
    let reload = "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds";
    let started = "process_start_time_seconds 1002";
    for (metrics, expected) in [
        (
            format!("{info}{{apiserver_id_hash=\"id\",hash=\"old\"}} 1\n{reload}{{status=\"success\"}} 2000"),
            "old",
        ),
        (format!("{reload}{{apiserver_id_hash=\"id\",status=\"success\"}} 1.002e+03"), "new"),
        (format!("{reload}{{status=\"success\"}} 1000.5\n{reload}{{status=\"failure\"}} 2000"), ""),
        (format!("{started}\napiserver_storage_transformation_operations_total{{status=\"OK\"}} 1"), "new"),
        (started.to_owned(), ""),
        ("404 page not found".to_owned(), ""),
    ] {
        assert_eq!(Proof::read(&metrics, "new", 1000).loaded_hash, expected, "{metrics}");
    }
}

#[test]
fn a_leftover_that_cannot_be_removed_is_reported_with_its_cause() {
    let (directory, path) = node();
    std::fs::create_dir(directory.path().join("encryption-provider-coffer.tmp")).expect("a directory");

    let error = add_key(&path, 1, &["secrets"]).expect_err("a failure").to_string();
    assert!(error.contains("Is a directory"), "{error}");
}
