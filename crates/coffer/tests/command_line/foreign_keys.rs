//! `coffer up` with an encryption configuration that decrypts none of the stored Secrets.

use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::{Process, run};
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
    let restore = "  restore the keys that they were written under from a backup, or specify another store\n";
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
