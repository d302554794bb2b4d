//! Compares the storage metrics of kube-apiserver and Coffer after the same requests.
//!
//! Names, types, label names and bucket bounds must be equal. So must the counts for Secrets that depend only on the
//! requests. The exceptions are in [`MISSING`], [`ONLY_COFFER`] and [`DIFFERENT_COUNTS`], each with its reason. An
//! exception that no longer applies fails the test too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Pki, block_on, client};
use kube::Client;
use serde::{Deserialize, Serialize};

use crate::quiet;
use crate::upstream::recorded;

/// The prefixes of the storage metrics.
const STORAGE: &[&str] = &[
    "etcd_",
    "apiserver_storage_",
    "apiserver_resource_",
    "apiserver_watch_cache_",
    "watch_cache_",
    "apiserver_watch_events_dispatch_",
    "apiserver_init_events_",
    "apiserver_terminated_watchers_",
    "apiserver_encryption_config_",
];

/// The metrics that only kube-apiserver has, each with the reason.
const MISSING: &[(&str, &str)] = &[];

/// The metrics that kube-apiserver defines but does not expose in this test, each with the reason.
const ONLY_COFFER: &[(&str, &str)] = &[
    ("apiserver_terminated_watchers_total", STARTS_AT_ZERO),
    ("apiserver_storage_decode_errors_total", STARTS_AT_ZERO),
    ("apiserver_watch_cache_initialization_errors_total", STARTS_AT_ZERO),
    ("watch_cache_capacity_increase_total", STARTS_AT_ZERO),
    ("watch_cache_capacity_decrease_total", STARTS_AT_ZERO),
];

/// Coffer exposes these counters at zero, so that a rate includes their first increment.
const STARTS_AT_ZERO: &str = "kube-apiserver shows it once it has counted something, Coffer from the start";

/// The metrics whose values for Secrets are compared.
const COUNTED: &[&str] = &[
    "etcd_requests_total",
    "etcd_request_duration_seconds_count",
    "etcd_request_errors_total",
    "apiserver_storage_events_received_total",
    "apiserver_storage_decode_errors_total",
    "apiserver_storage_list_total",
    "apiserver_storage_list_fetched_objects_total",
    "apiserver_storage_list_evaluated_objects_total",
    "apiserver_storage_list_returned_objects_total",
    "apiserver_storage_list_duration_seconds_count",
    "apiserver_storage_transformation_operations_total",
    "apiserver_init_events_total",
    "apiserver_terminated_watchers_total",
    "apiserver_watch_cache_events_received_total",
    "apiserver_watch_cache_initializations_total",
    "apiserver_watch_cache_initialization_errors_total",
    "apiserver_watch_cache_consistent_read_total",
    "watch_cache_capacity",
    "watch_cache_capacity_increase_total",
    "watch_cache_capacity_decrease_total",
];

/// The series whose values differ, each with kube-apiserver's value, Coffer's value and the reason.
const DIFFERENT_COUNTS: &[(&str, f64, f64, &str)] = &[];

/// The requests that both servers get, each as its method, its path below the namespace and its body.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("POST", "secrets", r#"{"metadata":{"name":"a"},"data":{"k":"dg=="}}"#),
    ("POST", "secrets", r#"{"metadata":{"name":"b","labels":{"l":"b"}},"data":{"k":"dg=="}}"#),
    ("POST", "secrets", r#"{"metadata":{"name":"a"}}"#),
    ("GET", "secrets/a", ""),
    ("GET", "secrets/a?resourceVersion=0", ""),
    ("GET", "secrets/absent", ""),
    ("GET", "secrets", ""),
    ("GET", "secrets?resourceVersion=0", ""),
    ("GET", "secrets?labelSelector=l%3Db", ""),
    ("GET", "secrets?fieldSelector=metadata.name%3Db", ""),
    ("GET", "secrets?limit=1", ""),
    // `FIRST` stands for the revision of the first write. An earlier one may be from before the cache was filled.
    ("GET", "secrets?resourceVersion=FIRST&resourceVersionMatch=Exact", ""),
    // This revision is in the future, so the cache times out waiting for it.
    ("GET", "secrets?resourceVersion=99999999&resourceVersionMatch=NotOlderThan", ""),
    ("PATCH", "secrets/a", r#"{"metadata":{"labels":{"l":"a"}}}"#),
    ("PATCH", "secrets/a", r#"{"metadata":{"labels":{"l":"a"}}}"#),
    ("GET", "secrets?watch=1&timeoutSeconds=1&resourceVersion=0", ""),
    ("DELETE", "secrets/a", ""),
    (
        "POST",
        "events",
        r#"{"metadata":{"name":"e"},"involvedObject":{"namespace":"default","kind":"Secret","name":"a"},"reason":"r","type":"Normal"}"#,
    ),
];

/// The number of changes to Secrets that `REQUESTS` cause.
const CHANGES: f64 = 4.0;

/// The limit on waiting for a cache to see a change.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The type, label names and bucket bounds of a metric.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Family {
    kind: String,
    labels: BTreeSet<String>,
    bounds: BTreeSet<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Scrape {
    families: BTreeMap<String, Family>,
    /// The values of the series for Secrets, by their name and sorted labels.
    series: BTreeMap<String, f64>,
}

impl Scrape {
    fn parse(text: &str) -> Self {
        let mut scrape = Self::default();
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').expect("a type");
                scrape.families.entry(name.to_owned()).or_default().kind = kind.to_owned();
            } else if !line.starts_with('#') && !line.is_empty() {
                scrape.add(line);
            }
        }
        scrape.series.retain(|series, _| series.contains("resource=secrets"));
        scrape
    }

    fn add(&mut self, line: &str) {
        let (series, value) = line.rsplit_once(' ').expect("a value");
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.strip_suffix("\"}").unwrap_or_default();
        let labels: BTreeMap<&str, &str> =
            labels.split("\",").filter_map(|label| label.split_once("=\"")).collect();

        let base = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
        let family = match base.filter(|base| self.families.contains_key(*base)) {
            Some(base) => base,
            None => name,
        };
        let family = self.families.get_mut(family).expect("its type stands before it");
        family.labels.extend(labels.keys().filter(|label| **label != "le").map(|label| (*label).to_owned()));
        family.bounds.extend(labels.get("le").map(|bound| (*bound).to_owned()));

        let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}={value}")).collect();
        let value = value.parse().expect("a number");
        self.series.insert(format!("{name} {}", labels.join(",")), value);
    }

    /// The series of `COUNTED` for Secrets, with their values.
    fn counted(&self) -> BTreeMap<&str, f64> {
        let counted = |series: &str| {
            let (name, labels) = series.split_once(' ').expect("a name");
            let mut labels = labels.split(',');
            COUNTED.contains(&name)
                && labels.clone().any(|label| label == "resource=secrets")
                // The number of decryptions depends on how far the cache has caught up.
                && !labels.any(|label| label == "transformation_type=from_storage")
        };
        let counted = self.series.iter().filter(|(series, _)| counted(series));
        counted.map(|(series, value)| (series.as_str(), *value)).collect()
    }

    fn changes(&self) -> f64 {
        let series = "apiserver_storage_events_received_total group=,resource=secrets";
        self.series.get(series).copied().unwrap_or(0.0)
    }
}

async fn scrape(client: &Client) -> Scrape {
    let request = http::Request::get("/metrics").body(Vec::new()).expect("a request");
    Scrape::parse(&client.request_text(request).await.expect("metrics"))
}

fn resource_version(object: &str) -> String {
    let object: serde_json::Value = serde_json::from_str(object).expect("JSON");
    object["metadata"]["resourceVersion"].as_str().expect("a version").to_owned()
}

/// A write starts from the cached object, so a stale cache would add requests to etcd.
async fn wait_until_cached(client: &Client, path: &str, written: &str) {
    let uri = format!("/api/v1/namespaces/default/{path}?resourceVersion=0");
    let until = std::time::Instant::now() + TIMEOUT;
    loop {
        let request = http::Request::get(uri.as_str()).body(Vec::new()).expect("a request");
        let cached = client.request_text(request).await.expect("the cached object");
        if resource_version(&cached) == resource_version(written) {
            return;
        }
        assert!(std::time::Instant::now() < until, "the cache has not seen the write to {path}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Sends `REQUESTS`, and returns the scrapes from before and after them.
async fn scrape_around_requests(kubeconfig: &Path) -> (Scrape, Scrape) {
    let client = client(kubeconfig).await;
    let before = scrape(&client).await;
    let mut first_write: Option<String> = None;
    for (method, path, body) in REQUESTS {
        let path = &path.replace("FIRST", first_write.as_deref().unwrap_or_default());
        let kind = if *method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder()
            .method(*method)
            .uri(format!("/api/v1/namespaces/default/{path}"))
            .header("content-type", kind)
            .body(body.as_bytes().to_vec())
            .expect("a request");
        // Some requests fail on purpose, on both servers.
        let response = client.request_text(request).await;
        if first_write.is_none() {
            first_write = Some(resource_version(&response.expect("created")));
        } else if *method == "PATCH" {
            wait_until_cached(&client, path, &response.expect("patched")).await;
        }
    }

    let until = std::time::Instant::now() + TIMEOUT;
    loop {
        let after = scrape(&client).await;
        // A scrape omits the size when etcd takes more than a second to report it.
        let size = after.families.get("apiserver_storage_size_bytes");
        let has_size = size.is_some_and(|family| !family.labels.is_empty());
        if has_size && before.changes() + CHANGES <= after.changes() {
            return (before, after);
        }
        let changes = after.changes();
        assert!(std::time::Instant::now() < until, "{changes} of {CHANGES} changes, size shown: {has_size}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn storage_metrics_are_those_of_kube_apiserver() {
    let directory = tempfile::tempdir().expect("a directory");
    let encryption = directory.path().join("encryption.yaml");
    let text = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
                - resources: [secrets]\n  providers:\n  \
                - aesgcm: {keys: [{name: one, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}\n";
    std::fs::write(&encryption, text).expect("written");
    let options = ApiserverOptions { encryption: Some(&encryption), ..ApiserverOptions::default() };

    let theirs = recorded("metrics", || {
        block_on(scrape_around_requests(KubeApiserver::start(&Etcd::start(), &options).kubeconfig()))
    });
    let etcd = Etcd::start();
    let coffer = Coffer::apiserver(quiet, &etcd, &Pki::create(directory.path()), &options);
    let ours = block_on(scrape_around_requests(coffer.kubeconfig()));
    let failures = [families(&theirs.1, &ours.1), counts(&theirs, &ours)].concat();
    assert!(failures.is_empty(), "\n{failures}");
}

/// Lists the storage metrics whose presence, type, labels or bounds differ unexpectedly.
fn families(theirs: &Scrape, ours: &Scrape) -> String {
    let mut failures = String::new();
    let about_storage = |name: &&String| STORAGE.iter().any(|start| name.starts_with(start));
    let named = |table: &[(&str, &str)], name: &str| table.iter().any(|(known, _)| *known == name);
    for name in theirs.families.keys().filter(about_storage) {
        let expected = &theirs.families[name];
        match (ours.families.get(name), named(MISSING, name)) {
            (None, true) => {}
            (None, false) => failures += &format!("{name}: missing: {expected:?}\n"),
            (Some(_), true) => failures += &format!("{name}: no longer missing\n"),
            (Some(found), false) if found == expected => {}
            (Some(found), false) => {
                failures += &format!("{name}:\n  stock  {expected:?}\n  coffer {found:?}\n")
            }
        }
    }

    for name in ours.families.keys().filter(about_storage) {
        let shown = theirs.families.contains_key(name);
        let series = &ours.families[name];
        if shown == named(ONLY_COFFER, name) {
            failures += &format!("{name}: shown by stock: {shown}: {series:?}\n");
        }
    }

    for (name, _) in MISSING.iter().chain(ONLY_COFFER) {
        if !theirs.families.contains_key(*name) && !ours.families.contains_key(*name) {
            failures += &format!("{name}: shown by nobody\n");
        }
    }
    failures
}

/// Lists the series that the requests have changed by unexpectedly different amounts.
fn counts(theirs: &(Scrape, Scrape), ours: &(Scrape, Scrape)) -> String {
    let grown = |(before, after): &(Scrape, Scrape)| -> BTreeMap<String, f64> {
        let before = before.counted();
        let grown = after.counted().into_iter().map(|(series, value)| {
            let gauge = series.starts_with("watch_cache_capacity ");
            (series.to_owned(), if gauge { value } else { value - before.get(series).unwrap_or(&0.0) })
        });
        grown.filter(|(_, value)| *value != 0.0).collect()
    };
    let theirs = grown(theirs);
    let ours = grown(ours);

    let mut failures = String::new();
    let all: BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
    for series in &all {
        let of = |grown: &BTreeMap<String, f64>| grown.get(*series).copied().unwrap_or(0.0);
        let expected = of(&theirs);
        let found = of(&ours);
        match DIFFERENT_COUNTS.iter().find(|(known, ..)| known == series) {
            None if expected == found => {}
            Some((_, stock, own, _)) if (*stock, *own) == (expected, found) && expected != found => {}
            known => failures += &format!("{series}: stock {expected}, coffer {found}; known {known:?}\n"),
        }
    }
    for (series, ..) in DIFFERENT_COUNTS {
        if !all.iter().any(|known| known == series) {
            failures += &format!("{series}: counted by nobody\n");
        }
    }
    failures
}
