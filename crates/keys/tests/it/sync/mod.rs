//! The replicator between two embedded stores.

mod direction;
mod faulty;
mod inheritance;
mod keys;
mod log;
mod memory;
mod namesakes;
mod procedure;
mod replication;
mod rules;
mod simulation;
mod standby;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_keys::sync::{KeyProof, Link, Options, Replicator, Rules};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_store::kv::{KeyValue, Kv as _, Op, RangeRequest, Revision, SharedValue, Txn, prefix_end};
use tokio_util::task::AbortOnDropHandle;

use faulty::Store;

const ROOT: &str = "/registry/";

/// Two embedded stores, and the settings of the replicator between them.
struct Pair {
    source: Arc<Store>,
    target: Arc<Store>,
    options: Options,
    rules: Rules,
    proof: KeyProof,
}

/// A replicator in a task of its own, which ends when this is dropped.
struct Running {
    replicator: Arc<Replicator>,
    registry: Registry,
    task: AbortOnDropHandle<String>,
}

impl Pair {
    async fn new() -> Self {
        let mut options = Options::new("first".to_owned());
        options.poll_interval = Duration::from_millis(10);
        let source = Store::new().await;
        let target = Store::new().await;
        source.put("namespaces/kube-system", r#"{"metadata":{"uid":"active"}}"#).await;
        Self { source, target, options, rules: Rules::builtin(ROOT), proof: KeyProof::Published }
    }

    fn link(&self) -> Link {
        Link {
            source: self.source.clone(),
            target: self.target.clone(),
            root: ROOT.to_owned(),
            proof: self.proof.clone(),
            clock: Arc::new(SystemClock::new()),
        }
    }

    fn start(&self) -> Running {
        let registry = Registry::default();
        let replicator =
            Arc::new(Replicator::new(self.link(), self.rules.clone(), self.options.clone(), &registry));
        let moved = replicator.clone();
        let task = AbortOnDropHandle::new(tokio::spawn(async move { moved.run().await.to_string() }));
        Running { replicator, registry, task }
    }

    /// Waits until the replicator has applied everything that the source has now.
    async fn catch_up(&self, running: &Running) {
        let revision = self.source.put("events/shop/barrier", "").await;
        until("the replicator", async || running.metric("coffer_sync_applied_revision") >= revision as f64)
            .await;
    }

    async fn approve(&mut self) {
        let plan = coffer_keys::sync::plan(&self.link(), &self.rules, &self.options).await.expect("a plan");
        self.options.approve = Some(plan.id.parse().expect("an ID"));
    }

    /// Starts a replicator and waits until it has caught up.
    async fn synced(&self) -> Running {
        let running = self.start();
        self.catch_up(&running).await;
        running
    }
}

impl Running {
    fn metric(&self, name: &str) -> f64 {
        let text = self.registry.render();
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or_default()
    }

    async fn fails_with(self, expected: &str) {
        until(expected, async || self.task.is_finished()).await;
        let error = self.task.await.expect("no panic");
        assert!(error.contains(expected), "{error}");
    }
}

/// Polls until `condition` holds, and panics with `what` if it never does.
async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    for _ in 0..12_000 {
        if condition().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("waited too long for {what}");
}

fn key(path: &str) -> Bytes {
    format!("{ROOT}{path}").into()
}

fn put(path: &str, value: impl AsRef<[u8]>) -> Op {
    Op::Put { key: key(path), value: SharedValue(Bytes::copy_from_slice(value.as_ref())), lease: 0 }
}

impl Store {
    async fn write(&self, success: Vec<Op>) -> Revision {
        self.inner.txn(Txn { success, ..Txn::default() }).await.expect("written").revision
    }

    async fn put(&self, path: &str, value: impl AsRef<[u8]>) -> Revision {
        self.write(vec![put(path, value)]).await
    }

    async fn delete(&self, path: &str) -> Revision {
        self.write(vec![Op::Delete { key: key(path) }]).await
    }

    async fn items(&self, path: &str, revision: Revision) -> Vec<KeyValue> {
        let request = RangeRequest {
            start: key(path),
            end: prefix_end(&key(path)),
            revision,
            ..RangeRequest::default()
        };
        self.inner.range(request).await.expect("read").items
    }

    async fn content(&self, path: &str, revision: Revision) -> BTreeMap<Bytes, Bytes> {
        self.items(path, revision).await.into_iter().map(|item| (item.key, item.value)).collect()
    }

    /// Returns the keys below `path`, without that prefix.
    async fn names(&self, path: &str) -> Vec<String> {
        let name = |item: KeyValue| String::from_utf8_lossy(&item.key[key(path).len()..]).into_owned();
        self.items(path, 0).await.into_iter().map(name).collect()
    }
}
