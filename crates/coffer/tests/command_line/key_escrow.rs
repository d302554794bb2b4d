//! Escrow on `coffer up` without any rotation.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{Process, run, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::fixture::coffer;
use super::key_export::{IDENTITY, RECIPIENT};

const COMPLETE: &str = "The configuration decrypts every encrypted value.";
const LISTED: &str = "escrow lists the name of every key that it uses, for age1jx9c5";
const OTHER_RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// A directory with the file `identity`, in which commands run against the server of `data`.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a directory"));
        std::fs::create_dir(site.path("data")).expect("created");
        site.write("identity", IDENTITY);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Replaces a private file in one step, as a tool that manages it would.
    fn write(&self, name: &str, content: &str) {
        let unfinished = self.path("unfinished");
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(&unfinished).expect("created");
        std::fs::write(&unfinished, content).expect("written");
        std::fs::rename(unfinished, self.path(name)).expect("renamed");
    }

    fn configure(&self, rules: &Value) {
        let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules});
        self.write("data/encryption.yaml", &config.to_string());
    }

    /// Starts `coffer` with the arguments in `line`, and waits until its log contains `ready`.
    fn start(&self, line: &str, ready: &str) -> Process {
        let name = line.split(' ').next().expect("a command");
        let log = self.path(&format!("{name}.log"));
        let _ = std::fs::remove_file(&log);
        let mut process = Process::start(
            name,
            coffer(self.0.path()).env("COFFER_LOG", "warn").args(line.split_whitespace()),
            self.0.path(),
        );
        process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(ready)));
        process
    }

    fn up(&self, flags: &str) -> Process {
        self.start(&format!("up --data-dir data --listen 127.0.0.1:0 --poll-interval 200ms {flags}"), "is up")
    }

    /// Stops the server, deletes its data, and starts another from only the snapshot and the identity. `code` and
    /// `expected` are the exit code and a part of the output of `keys recover`.
    fn rebuild(&self, mut server: Process, snapshot: &str, code: i32, expected: &str) -> Process {
        server.signal(Signal::INT);
        assert_eq!(server.wait(), 0, "{}", server.log());
        std::fs::remove_dir_all(self.path("data")).expect("removed");

        self.check(&format!("snapshot restore {snapshot} --data-dir data"), 0, "restored");
        let recover =
            format!("keys recover --snapshot {snapshot} --identity identity --out data/encryption.yaml");
        let shown = self.check(&recover, code, expected);
        assert!(!shown.contains("recovered-"), "the write key was replaced: {shown}");
        self.up("")
    }

    /// Returns the exit code and all output.
    fn run(&self, line: &str) -> (i32, String) {
        let mut command = coffer(self.0.path());
        let ran = run(command.env("KUBECONFIG", "data/kubeconfig").args(line.split(' ')));
        (ran.code, ran.stdout + &ran.stderr)
    }

    /// Runs `line`, asserts its exit code and that the output contains `expected`, and returns the output.
    #[track_caller]
    fn check(&self, line: &str, code: i32, expected: &str) -> String {
        let (found, shown) = self.run(line);
        assert!(found == code && shown.contains(expected), "{line}: {found}\n{shown}");
        shown
    }

    /// Repeats `line` until it succeeds with `expected` in its output.
    fn until(&self, line: &str, expected: &str) {
        until(expected, || {
            let (code, shown) = self.run(line);
            (code == 0 && shown.contains(expected)).then_some(())
        });
    }

    fn create_secret(&self, name: &str) {
        self.check(&format!("keys root create --name {name} --root-file {name}.key"), 0, "Created Secret");
    }

    /// Reads the Secret through the server, and compares it with the file from which it was created.
    fn read_secret(&self, name: &str) {
        self.check(&format!("keys root check --name {name} --root-file {name}.key --group g"), 0, "");
    }
}

/// An `aescbc` provider with the key `keyN` for each number N in `keys`.
fn local(keys: &[u8]) -> Value {
    let key = |number: &u8| json!({"name": format!("key{number}"), "secret": STANDARD.encode([*number; 32])});
    json!({"aescbc": {"keys": Vec::from_iter(keys.iter().map(key))}})
}

fn secrets_under(keys: &[u8]) -> Value {
    json!([{"resources": ["secrets"], "providers": [local(keys)]}])
}

mod slow {
    use super::*;

    #[test]
    fn snapshots_around_a_change_by_another_tool_are_recovered_or_name_the_missing_key() {
        let site = Site::new();
        let escrow = format!("--escrow-recipient {RECIPIENT}");
        site.configure(&secrets_under(&[1]));
        let server = site.up(&escrow);
        site.create_secret("one");
        site.check("snapshot save first.db", 0, LISTED);
        site.check("keys doctor", 0, "the keys of local are escrowed to age1");

        // The rebuilt server has no recipient, so its escrow stays as it was.
        let server = site.rebuild(server, "first.db", 0, COMPLETE);
        site.read_secret("one");
        site.configure(&secrets_under(&[2, 1]));
        site.until("snapshot save between.db", "saved");
        site.create_secret("two");
        site.check("snapshot save between.db", 0, "escrow lacks aescbc/key2");
        site.check("audit --snapshot between.db", 0, "escrow lacks aescbc/key2");
        site.check("audit --snapshot first.db", 0, "test it with: coffer keys recover");
        site.check(
            "keys recover --snapshot between.db --identity identity --dry-run",
            1,
            "other keys: aescbc/key2.",
        );

        // The first key leaves the file while nothing watches it, and the second while the escrow is kept.
        site.check("keys migrate secrets", 0, "");
        drop(server);
        site.configure(&secrets_under(&[2]));
        let server = site.up(&escrow);
        site.configure(&secrets_under(&[3, 2]));
        site.until("snapshot save changed.db", "saved");
        site.check("keys migrate secrets", 0, "");
        site.configure(&secrets_under(&[3]));
        site.until("snapshot save changed.db", LISTED);
        site.check("audit --snapshot changed.db --identity identity", 0, "Clean");
        site.check(
            "keys recover --snapshot between.db --escrow-from changed.db --identity identity --dry-run",
            0,
            COMPLETE,
        );

        // A later escrow that never had the first key adds to the snapshot's own.
        let replaced = Site::new();
        replaced.configure(&secrets_under(&[2]));
        let _replacement = replaced.up(&escrow);
        replaced.check("snapshot save later.db", 0, LISTED);
        std::fs::copy(replaced.path("later.db"), site.path("later.db")).expect("copied");
        site.check(
            "keys recover --snapshot between.db --escrow-from later.db --identity identity --dry-run",
            0,
            COMPLETE,
        );

        let _server = site.rebuild(server, "changed.db", 0, COMPLETE);
        site.read_secret("one");
        site.read_secret("two");
    }

    #[test]
    fn what_a_replaced_identity_still_opens_is_reported() {
        let site = Site::new();
        site.configure(&secrets_under(&[2, 1]));
        let server = site.up(&format!("--escrow-recipient {RECIPIENT}"));
        site.create_secret("one");
        drop(server);

        site.configure(&secrets_under(&[2]));
        let _server = site.up(&format!("--escrow-recipient {OTHER_RECIPIENT}"));
        site.check("keys doctor", 0, "a former recipient can still read aescbc/key2 in new backups");
        site.check("snapshot save new.db", 0, OTHER_RECIPIENT);
        let warning = format!("its current keys are encrypted to {OTHER_RECIPIENT}");
        site.check("keys recover --snapshot new.db --identity identity --dry-run", 0, &warning);
        site.check("audit --snapshot new.db --identity identity", 0, &warning);
    }

    #[test]
    fn only_an_agent_is_advised_to_add_escrow_only_and_none_has_no_gauge() {
        let site = Site::new();
        site.configure(&secrets_under(&[1]));
        let obstacle = site.path("data/encryption-recipients.txt");
        std::fs::create_dir(&obstacle).expect("created");
        let up = "up --data-dir data --listen 127.0.0.1:0 --escrow-recipient none";
        assert!(!site.check(up, 1, "encryption-recipients.txt").contains("--escrow-only"));

        std::fs::remove_dir(&obstacle).expect("removed");
        let _server = site.up("");
        std::fs::create_dir(&obstacle).expect("created");
        let agent =
            "keys agent --kubeconfig data/kubeconfig --config data/encryption.yaml --escrow-recipient none";
        site.check(agent, 1, "add --escrow-only");

        let agent = site.start(&format!("{agent} --escrow-only --listen 127.0.0.1:0"), "metrics at http://");
        let get = |path: &str| {
            let log = agent.log();
            let address = log.split("metrics at http://").nth(1).and_then(|rest| rest.lines().next());
            let mut stream = TcpStream::connect(address.expect("an address")).expect("connected");
            write!(stream, "GET {path} HTTP/1.1\r\nhost: agent\r\nconnection: close\r\n\r\n").expect("sent");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("a response");
            response.starts_with("HTTP/1.1 200").then_some(response)
        };
        until("the agent is ready", || get("/readyz"));
        assert!(!get("/metrics").expect("metrics").contains("coffer_keys_escrow_current"));
    }

    #[test]
    fn an_escrow_without_a_list_of_keys_is_not_reported_as_complete() {
        let site = Site::new();
        let snapshot = format!("{}/tests/command_line/escrow/copy-v1.db.gz", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(snapshot, site.path("old.db")).expect("copied");
        let shown: String = site.run("audit --snapshot old.db -o json").1.split_whitespace().collect();
        assert!(shown.contains(r#""recipients":[],"missing":["key_1""#), "{shown}");
    }

    #[test]
    fn a_kms_plugin_is_restored_and_named() {
        let site = Site::new();
        let endpoint = format!("unix://{}", site.path("kms.sock").display());
        site.write("kek", &format!("one: {}\n", STANDARD.encode([9; 32])));
        let _plugin =
            site.start(&format!("kms-plugin --key-file kek --listen {endpoint}"), "the KMS plugin serves");
        let kms =
            json!({"kms": {"apiVersion": "v2", "name": "vault", "endpoint": endpoint, "timeout": "1m"}});
        site.configure(&json!([
            {"resources": ["secrets"], "providers": [kms]},
            {"resources": ["serviceaccounts"], "providers": [local(&[1])]},
        ]));
        let server = site.up(&format!("--escrow-recipient {RECIPIENT}"));
        site.create_secret("one");
        site.check("keys doctor", 0, "backups also need kms/vault");
        site.until("audit --api-server", "aescbc");
        site.check("snapshot save kms.db", 0, "restoring it also needs kms/vault");

        let _server =
            site.rebuild(server, "kms.db", 4, &format!("start the KMS plugin kms/vault at {endpoint}"));
        site.read_secret("one");
        site.check("audit --snapshot kms.db --config data/encryption.yaml", 0, "Clean");
    }

    #[test]
    fn a_wildcard_gets_a_copy_and_a_forgotten_prefix_is_named() {
        let site = Site::new();
        site.configure(&json!([{"resources": ["*.*"], "providers": [local(&[1])]}]));
        let server = site.up(&format!("--etcd-prefix /tenant --escrow-recipient {RECIPIENT}"));
        site.check("snapshot save all.db", 0, LISTED);
        assert!(server.log().contains("the file encrypts the Lease"), "{}", server.log());
        site.check("keys doctor", 0, "a copy, which the doctor cannot see");
        site.check(
            "keys recover --snapshot all.db --identity identity --etcd-prefix /tenant --dry-run",
            0,
            COMPLETE,
        );
        for line in [
            "keys recover --snapshot all.db --identity identity --dry-run",
            "keys recover --snapshot all.db --config data/encryption.yaml --dry-run",
            "audit --snapshot all.db --identity identity",
        ] {
            site.check(line, 1, "stored under /tenant; specify that with --etcd-prefix");
        }

        drop(server);
        let _server = site.up("--etcd-prefix /tenant --escrow-recipient none");
        site.check("snapshot save ended.db", 0, "has no escrow, so restoring it needs the encryption keys");
        site.check("audit --snapshot ended.db --etcd-prefix /tenant", 0, "the snapshot has no escrow");
        site.check(
            "keys recover --snapshot ended.db --identity identity --etcd-prefix /tenant --dry-run",
            1,
            "has no escrow",
        );
    }

    #[test]
    fn an_identity_may_be_piped_and_other_files_get_their_own_advice() {
        let site = Site::new();
        let snapshot = format!("{}/tests/command_line/escrow/report-v1.db.gz", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(snapshot, site.path("old.db")).expect("copied");
        let mut command = coffer(site.0.path());
        command.args(["keys", "recover", "--snapshot=old.db", "--identity=-", "--dry-run"]);
        let piped =
            command.stdin(std::fs::File::open(site.path("identity")).expect("a file")).output().expect("ran");
        assert!(piped.status.success(), "{piped:?}");
        site.check(
            "keys recover --snapshot - --identity - --dry-run",
            2,
            "cannot both come from standard input",
        );

        for (content, advice) in [
            ("age-encryption.org/v1\n-> scrypt c2FsdA 18\n", "age --decrypt FILE | coffer … --identity -"),
            ("-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n", "age --decrypt FILE | coffer … --identity -"),
            ("# a token\nAGE-PLUGIN-YUBIKEY-1QQQ\n", "the identity of an age plugin"),
            (RECIPIENT, "has a public key"),
        ] {
            site.write("other", content);
            site.check("keys recover --snapshot old.db --identity other --dry-run", 1, advice);
        }
    }
}
