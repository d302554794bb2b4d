//! The upstream side of a comparison: replayed from `recordings/`, or taken from a live kube-apiserver.
//!
//! `COFFER_LIVE=1` runs the server. `COFFER_UPDATE=1` runs it and rewrites the recording. A recording is gzipped
//! JSON, masked like Coffer's responses; read one with `zcat FILE | jq`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use coffer_sim::golden::updating;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::quiet;

/// What to do when a recording does not match its test.
pub(crate) const STALE: &str = "the recording is stale; run this test with COFFER_UPDATE=1";

#[derive(Serialize, Deserialize)]
struct Recording<T> {
    source: String,
    responses: T,
}

/// Whether comparisons start a kube-apiserver.
pub(crate) fn live() -> bool {
    updating() || std::env::var_os("COFFER_LIVE").is_some_and(|value| value == "1")
}

/// Returns the result of `observe`, which only runs in a live comparison.
pub(crate) fn recorded<T: Serialize + DeserializeOwned>(name: &str, observe: impl FnOnce() -> T) -> T {
    if !live() {
        return replay(name);
    }
    let recording = Recording { source: source(), responses: observe() };
    if updating() {
        let mut file =
            GzEncoder::new(std::fs::File::create(path(name)).expect("a file"), Compression::best());
        file.write_all(&serde_json::to_vec(&recording).expect("JSON")).expect("written");
        file.finish().expect("written");
    }
    recording.responses
}

/// Runs a scenario, which takes a kubeconfig, and returns the results of kube-apiserver and of `coffer up`.
pub(crate) fn both<T: Serialize + DeserializeOwned>(name: &str, scenario: impl Fn(&Path) -> T) -> (T, T) {
    (recorded(name, || on_kube_apiserver(&scenario)), scenario(Coffer::up(quiet, &[]).kubeconfig()))
}

/// Runs a scenario against a new kube-apiserver with default options.
pub(crate) fn on_kube_apiserver<T>(scenario: impl FnOnce(&Path) -> T) -> T {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    scenario(server.kubeconfig())
}

fn replay<T: DeserializeOwned>(name: &str) -> T {
    let file = std::fs::File::open(path(name)).expect(STALE);
    let json = std::io::read_to_string(GzDecoder::new(file)).expect("gzipped JSON");
    let recording: Recording<T> = serde_json::from_str(&json).expect(STALE);
    assert_eq!(recording.source, source(), "{STALE}");
    recording.responses
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/server/recordings/{name}.json.gz"))
}

/// The module and version that the kube-apiserver peer is built from.
fn source() -> String {
    let modules = include_str!("../../../../peers/go/kubernetes/go.mod");
    let (_, rest) = modules.split_once("k8s.io/kubernetes v").expect("the Kubernetes module");
    format!("k8s.io/kubernetes v{}", rest.split_whitespace().next().expect("a version"))
}
