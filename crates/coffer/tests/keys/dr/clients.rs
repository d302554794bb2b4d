//! Clients that use the Secrets of a site while the runbooks run.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use coffer_runtime::client::Sources;
use coffer_runtime::clock::SystemClock;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::site::Site;

/// These Secrets always exist. Half of them change only by migration.
pub(super) const SECRETS: usize = 10;

#[derive(Clone, Copy)]
pub(super) enum Work {
    /// Creates the Secrets.
    Fill,
    /// Updates Secrets, and creates and deletes another.
    Write,
    /// Lists the Secrets of all namespaces.
    List,
}

/// A thread that repeats some [`Work`] until it is finished.
pub(super) struct Client {
    thread: JoinHandle<usize>,
    stop: DropGuard,
}

impl Client {
    pub(super) fn start(site: &Site, work: Work) -> Self {
        Self::on(&site.kubeconfig, work)
    }

    pub(super) fn on(kubeconfig: &Path, work: Work) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let sources = Sources { kubeconfig: Some(kubeconfig.to_owned()), ..Sources::default() };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || run(&sources, work, &stopped));
        Self { thread, stop: stop.drop_guard() }
    }

    /// Stops the client, and returns its number of rounds. Panics if any request failed.
    pub(super) fn finish(self) -> usize {
        drop(self.stop);
        self.thread.join().expect("every request succeeded")
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(sources: &Sources, work: Work, stop: &CancellationToken) -> usize {
    let mut config = sources.load().expect("a kubeconfig");
    // A retry would hide a server that cannot decrypt for a moment.
    config.retry = false;
    let client = config.connect(Arc::new(SystemClock::new())).await.expect("a client");
    let shop: Api<Secret> = Api::namespaced(client.clone(), "shop");
    let all: Api<Secret> = Api::all(client);
    let mut round = 0;
    loop {
        match work {
            Work::Fill => {
                for number in 0..SECRETS {
                    write(&shop, &format!("kept-{number}"), 0).await;
                }
            }
            Work::Write => {
                write(&shop, &format!("kept-{}", round % (SECRETS / 2)), round).await;
                write(&shop, "passing", round).await;
                shop.delete("passing", &Default::default()).await.expect("deleted");
            }
            Work::List => {
                let listed = all.list(&Default::default()).await.expect("listed");
                let names = listed.iter().filter_map(|secret| secret.metadata.name.as_deref());
                assert_eq!(names.filter(|name| name.starts_with("kept-")).count(), SECRETS);
            }
        }
        round += 1;
        if stop.run_until_cancelled(tokio::time::sleep(Duration::from_millis(400))).await.is_none() {
            return round;
        }
    }
}

async fn write(shop: &Api<Secret>, name: &str, round: usize) {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"round": round.to_string()}});
    shop.patch(name, &PatchParams::apply("test").force(), &Patch::Apply(secret)).await.expect("written");
}
