//! Snapshots, restores and defragmentation of `coffer up`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_sim::peers::{Coffer, client, until};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;

use super::{NEW, OLD, PASSWORD, check, config, object, write};
use crate::quiet;

const WRITERS: u64 = 4;
/// Each writer creates this many Secrets, then replaces them in turn.
const NAMES: u64 = 50;

/// The sequence number of the last write to each Secret.
type Versions = BTreeMap<String, u64>;

async fn keep_writing(secrets: Api<Secret>, writer: u64, acknowledged: Arc<Mutex<Versions>>) {
    for sequence in 0.. {
        let name = format!("s{writer}-{}", sequence % NAMES);
        let secret =
            json!({"metadata": {"name": name}, "stringData": {"sequence": format!("{sequence:02000}")}});
        let secret = serde_json::from_value(secret).expect("a Secret");
        let written = match sequence < NAMES {
            true => secrets.create(&PostParams::default(), &secret).await,
            false => secrets.replace(&name, &PostParams::default(), &secret).await,
        };
        written.expect("every write succeeds");
        acknowledged.lock().insert(name, sequence);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Lists the stored versions. Returns `None` if the request fails, as when an overloaded machine misses the deadline
/// of the TLS handshake.
async fn versions(kubeconfig: &Path) -> Option<Versions> {
    let secrets = Api::<Secret>::default_namespaced(client(kubeconfig).await);
    let version = |secret: Secret| {
        Some((secret.metadata.name?, str::from_utf8(&secret.data?.get("sequence")?.0).ok()?.parse().ok()?))
    };
    Some(secrets.list(&ListParams::default()).await.ok()?.into_iter().filter_map(version).collect())
}

/// Takes two snapshots by default. `cargo xtask conformance backup` raises that to 50 with `COFFER_SNAPSHOTS`.
#[test]
fn snapshots_under_write_load_restore_every_acknowledged_write() {
    let count = std::env::var("COFFER_SNAPSHOTS").map_or(2, |count| count.parse().expect("a number"));
    let mut coffer = Coffer::up(quiet, &[]);
    let at = coffer.directory().to_owned();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let secrets = Api::default_namespaced(runtime.block_on(client(coffer.kubeconfig())));
    let acknowledged = Arc::new(Mutex::new(Versions::new()));
    let writers = Vec::from_iter(
        (0..WRITERS).map(|writer| runtime.spawn(keep_writing(secrets.clone(), writer, acknowledged.clone()))),
    );

    let mut expected: Vec<Versions> = Vec::new();
    for number in 0..count {
        if number % 10 == 1 {
            check(&at, &[("coffer defrag --data-dir data", 0, "Purged")]);
        }
        expected.push(until("more writes", || {
            Some(acknowledged.lock().clone()).filter(|now| !now.is_empty() && Some(now) != expected.last())
        }));
        check(&at, &[(&format!("coffer snapshot save s{number} --kubeconfig data/kubeconfig"), 0, "saved")]);
    }

    for writer in writers {
        writer.abort();
        assert!(runtime.block_on(writer).is_err_and(|error| error.is_cancelled()), "a write failed");
    }

    for (number, expected) in expected.iter().enumerate() {
        coffer.end();
        check(
            &at,
            &[(
                &format!("rm -r data/store; coffer snapshot restore s{number} --data-dir data"),
                0,
                "restored",
            )],
        );
        coffer.restart();
        let restored = until("the list", || runtime.block_on(versions(coffer.kubeconfig())));
        let lost =
            Vec::from_iter(expected.iter().filter(|(name, version)| restored.get(*name) < Some(version)));
        assert!(lost.is_empty(), "snapshot {number} lacks {lost:?}");
    }
}

#[test]
fn old_plaintext_is_purged_and_a_lost_store_is_restored() {
    let mut coffer = Coffer::up(quiet, &[]);
    let at = &coffer.directory().to_owned();
    let plaintext = format!("grep -rqs {PASSWORD} data/store");

    write(at, "data/encryption.yaml", config("secrets", &[]));
    super::servers::await_reload(&coffer);
    coffer.kubectl().apply(&object("Secret", "db").to_string());
    write(at, "data/encryption.yaml", config("secrets", &[NEW]));
    super::servers::await_reload(&coffer);

    check(
        at,
        &[
            ("coffer keys migrate --kubeconfig data/kubeconfig", 0, "coffer defrag"),
            (
                "coffer snapshot save - --data-dir data | gzip >s.gz; coffer snapshot save s --data-dir data; stat -c %a s",
                0,
                "600",
            ),
            (&format!("grep -q {PASSWORD} s"), 1, ""),
            (&plaintext, 0, ""),
            ("coffer audit --data-dir data", 1, "To remove former values: coffer defrag"),
            ("coffer defrag --kubeconfig data/kubeconfig", 0, "Purged"),
            (&plaintext, 1, ""),
            ("coffer audit --data-dir data", 0, "Clean"),
            ("coffer audit --snapshot s.gz --config data/encryption.yaml", 0, "Clean"),
            ("coffer snapshot save data/encryption.yaml --data-dir data", 2, "not a valid snapshot"),
            ("coffer snapshot restore s --data-dir data", 1, "already exists"),
            ("head -c -1 s | coffer snapshot restore - --data-dir cut", 3, "truncated"),
            (
                "sed s,secrets/default,secrets/defaulx, s | coffer snapshot restore - --data-dir cut",
                3,
                "checksum",
            ),
            ("test -e cut", 1, ""),
        ],
    );

    write(at, "data/encryption.yaml", config("secrets", &[OLD]));
    let trace = "coffer trace db --kubeconfig data/kubeconfig";
    let warning = "only in the server's memory: do not restart";
    check(at, &[(trace, 1, warning), (&format!("{trace} --data-dir data"), 1, warning)]);
    write(at, "data/encryption.yaml", config("secrets", &[NEW]));

    for path in ["/coffer/v1/actions/snapshot", "/coffer/v1/actions/defrag"] {
        assert!(coffer.kubectl().run(&["get", "--raw", path]).stderr.contains("MethodNotAllowed"));
        let denied = coffer.kubectl().run(&["create", "--as=someone", "--raw", path, "-f", "/dev/null"]);
        assert!(denied.stderr.contains("Forbidden"), "{}", denied.stderr);
    }

    coffer.kubectl().ok(&["create", "configmap", "last", "--from-literal=k=the-last-commit"]);
    coffer.end();
    let up = "coffer up --data-dir data --listen 127.0.0.1:0";
    check(
        at,
        &[
            (
                "cp -r data/store copy; chmod -R a-w copy; coffer audit --data-dir copy --config data/encryption.yaml",
                0,
                "Clean",
            ),
            ("coffer snapshot save s --data-dir copy; diff -r copy data/store", 0, "saved"),
            ("tar c copy/store.db | coffer audit --snapshot -", 0, "No Secret is plaintext"),
            ("chmod -R u+w copy; coffer defrag --data-dir copy", 0, "Purged"),
            // Without the marker, only a clean shutdown distinguishes this from an unfinished commit.
            (
                "sed -i s/the-last-commit/the-last-commiu/g data/store/store.db; rm data/store/store.revision",
                0,
                "",
            ),
            ("coffer audit --data-dir data", 1, "is not a readable store"),
            (up, 1, "is not a readable store"),
            (up, 1, "is not a readable store"),
            (&format!(": >data/store/store.db; {up}"), 1, "it is empty"),
            (&format!("rm data/store/store.db; {up}"), 1, "is missing"),
            (&format!("rm -r data/store; mv data/encryption.yaml keys; {up}"), 1, "is missing"),
            ("test ! -e data/encryption.yaml; mv keys data/encryption.yaml", 0, ""),
            ("coffer snapshot restore s.gz --data-dir data", 0, "restored"),
        ],
    );
    coffer.restart();
    assert!(
        coffer.kubectl().ok(&["get", "secret", "db", "-o", "go-template={{.data.password | base64decode}}"])
            == PASSWORD
    );
}
