//! The keys of both servers: their defaults, and a configuration that decrypts none of the stored Secrets.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use coffer_sim::marks::Mark;
use coffer_sim::peers::{Pki, Process, free_port, run, until};
use kube::{Client, Config, config::Kubeconfig};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::fixture::coffer;
use super::operator::call;

const UP: [&str; 5] = ["up", "--data-dir", "data", "--listen", "127.0.0.1:0"];
const SECRET: &str = "/api/v1/namespaces/default/secrets/app";
/// A configuration whose key has never been used for this store.
const FOREIGN: &str = "\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aesgcm: {keys: [{name: other, secret: QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE=}]}
";

fn start(directory: &Path, name: &str) -> Process {
    let mut process = Process::start(name, coffer(directory).args(UP), directory);
    let log = directory.join(format!("{name}.log"));
    process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("is up")));
    process
}

fn end(mut process: Process) {
    process.signal(Signal::INT);
    assert_eq!(process.wait(), 0, "{}", process.log());
}

async fn client(directory: &Path) -> Client {
    // Installing fails if another test of this process has already done it.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(directory.join("data/kubeconfig")).expect("valid");
    let config = Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await.expect("valid");
    Client::try_from(config).expect("a client")
}

async fn value(directory: &Path) -> Value {
    let secret = call(&client(directory).await, "GET", SECRET, Value::Null).await.expect("readable");
    secret["data"]["k"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn up_uses_no_configuration_that_decrypts_no_stored_secret() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    let file = at.join("data/encryption.yaml");
    let up = start(at, "first");
    let secret = json!({"metadata": {"name": "app"}, "data": {"k": "dmFsdWU="}});
    let own = client(at).await;
    call(&own, "POST", "/api/v1/namespaces/default/secrets", secret).await.expect("created");
    let keys = std::fs::read(&file).expect("made");

    // A running server rejects the file, reports that in its metrics, and keeps its keys.
    std::fs::write(&file, FOREIGN).expect("written");
    let metrics = || async {
        let request = http::Request::get("/metrics").body(Vec::new()).expect("a request");
        own.request_text(request).await.expect("metrics")
    };
    let reloads = "automatic_reloads_total";
    let mut text = String::new();
    for _ in 0..600 {
        text = metrics().await;
        let counted = text
            .lines()
            .any(|line| line.contains(reloads) && line.contains("failure") && !line.ends_with(" 0"));
        // The failure is counted before the gauge is set.
        if counted && text.contains("coffer_encryption_config_file_differs 1") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(text.contains("coffer_encryption_config_file_differs 1"), "{text}");
    assert_eq!(value(at).await, "dmFsdWU=");

    let change = json!({"data": {"k": "bmV3"}});
    let request = http::Request::patch(SECRET)
        .header("content-type", "application/merge-patch+json")
        .body(change.to_string().into_bytes())
        .expect("a request");
    own.request::<Value>(request).await.expect("written under the key in use");
    end(up);

    // A server does not start with a foreign key, and does not generate a new one if the file is missing.
    let path = file.display();
    let ran = run(coffer(at).args(UP));
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{}", ran.stderr);
    let (first, next) = ran.stderr.split_once('\n').expect("two lines");
    let expected = format!(
        "coffer: the store contains Secrets that no key of {path} decrypts, such as /registry/secrets/"
    );
    assert!(first.starts_with(&expected), "{first}");
    let restore = "  restore the keys that they were written under from a backup; for Secrets in plaintext, list the \
                   provider identity after a key\n";
    assert_eq!(next, restore);
    assert_eq!(std::fs::read_to_string(&file).expect("there"), FOREIGN, "the file stays as it was");

    std::fs::remove_file(&file).expect("removed");
    let ran = run(coffer(at).args(UP));
    let missing =
        format!("coffer: {path} is missing although {} holds data", at.join("data/store").display());
    assert!(ran.stderr.starts_with(&missing), "{}", ran.stderr);
    assert_eq!((ran.code, ran.stdout.as_str(), file.exists()), (1, "", false), "{}", ran.stderr);

    std::fs::write(&file, keys).expect("restored");
    let up = start(at, "restored");
    assert_eq!(value(at).await, "bmV3");
    end(up);
}

/// `coffer apiserver` on the embedded store in `data`.
struct Apiserver {
    directory: tempfile::TempDir,
    pki: Pki,
    port: u16,
}

impl Apiserver {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(&directory.path().join("pki"));
        let port = free_port();
        // `client` reads the kubeconfig from where `coffer up` has it.
        std::fs::create_dir(directory.path().join("data")).expect("created");
        let kubeconfig = pki.kubeconfig("admin", &format!("https://127.0.0.1:{port}"));
        std::fs::copy(kubeconfig, directory.path().join("data/kubeconfig")).expect("copied");
        Self { directory, pki, port }
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = coffer(self.directory.path());
        command.env("COFFER_LOG", "warn");
        command.args(["apiserver", "--data-dir=data", "--bind-address=127.0.0.1", "--controllers=none"]);
        command.arg(format!("--secure-port={}", self.port)).args(self.pki.server_flags()).args(flags);
        command
    }

    fn start(&self, name: &str, flags: &[&str]) -> Process {
        let mut process = Process::start(name, &mut self.command(flags), self.directory.path());
        let log = self.directory.path().join(format!("{name}.log"));
        process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("is ready")));
        process
    }

    async fn create_secret(&self, value: &str) {
        let secret = json!({"metadata": {"name": "app"}, "stringData": {"k": value}});
        let client = client(self.directory.path()).await;
        call(&client, "POST", "/api/v1/namespaces/default/secrets", secret).await.expect("created");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apiserver_encrypts_a_new_store_and_has_the_guards_of_up() {
    let server = Apiserver::new();
    let at = server.directory.path();
    let file = at.join("data/encryption.yaml");
    let process = server.start("first", &[]);
    let mark = Mark::new("made-up-password");
    server.create_secret(mark.text()).await;
    assert!(!process.log().contains("plaintext"), "{}", process.log());

    std::fs::write(&file, FOREIGN).expect("written");
    let rejection = "no provider in the file decrypts /registry/secrets/default/app";
    until("the rejection", || process.log().contains(rejection).then_some(()));
    end(process);
    mark.assert_absent("the store", std::fs::read(at.join("data/store.db")).expect("a store"));

    // Neither server hides one store behind another.
    let ran = run(coffer(at).args(UP));
    assert!(ran.code == 2 && ran.stderr.contains("directory of `coffer apiserver`"), "{ran:?}");
    std::fs::create_dir(at.join("data/store")).expect("up has created no store");
    std::fs::copy(at.join("data/store.db"), at.join("data/store/store.db")).expect("copied");
    let ran = run(&mut server.command(&[]));
    assert!(ran.code == 2 && ran.stderr.contains("has two stores"), "{ran:?}");
    std::fs::remove_dir_all(at.join("data/store")).expect("removed");

    let ran = run(&mut server.command(&[]));
    assert!(ran.code == 1 && ran.stderr.contains("Secrets that no key of data/encryption.yaml"), "{ran:?}");
    std::fs::remove_file(&file).expect("removed");
    let ran = run(&mut server.command(&[]));
    assert!(ran.code == 1 && ran.stderr.contains("the server has no keys") && !file.exists(), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apiserver_keeps_serving_a_store_without_encryption_and_gives_it_no_root() {
    let server = Apiserver::new();
    let at = server.directory.path();
    let (rule, _) = FOREIGN.split_once("aesgcm").expect("a provider");
    std::fs::write(at.join("plain.yaml"), format!("{rule}identity: {{}}\n")).expect("written");
    let process = server.start("first", &["--encryption-provider-config=plain.yaml"]);
    server.create_secret("value").await;
    end(process);

    let process = server.start("second", &[]);
    assert_eq!(value(at).await, "dmFsdWU=");
    assert!(process.log().contains("warning: Secrets are stored in plaintext"), "{}", process.log());
    assert!(!at.join("data/encryption.yaml").exists());
    let ran =
        run(coffer(at).args(["keys", "root", "create", "--root-file=root", "--kubeconfig=data/kubeconfig"]));
    assert!(ran.code == 1 && ran.stderr.contains("the root would be stored in plaintext"), "{ran:?}");
    end(process);
}
