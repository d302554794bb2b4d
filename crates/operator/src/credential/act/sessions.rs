//! Watches the sessions of the replaced logins while a search finds no holder, in a task that only reports.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::sessions::Client;
use coffer_providers::contract::ProviderError;
use coffer_resolver::login_keys::Consumer;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio_util::task::AbortOnDropHandle;

use crate::credential::holders::Holders;
use crate::credential::observe::sessions::SessionSource;
use crate::credential::plan::clients::Clients;
use crate::credential::plan::findings::shortened;
use crate::credential::plan::sessions::{Coverage, Finding, WatchedLogin};

/// The pause after a failure, and that between two lists of the pods, is a tenth of the time so far, within these limits.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// A watch that has had no connection for this long is blind. It keeps its place in the queue.
const CONNECTION_WAIT: Duration = Duration::from_secs(30);
/// No session is seen while the pods are listed, so that has a limit.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A task ends when this changes.
#[derive(PartialEq)]
pub(crate) struct Subject {
    /// See `Report::clear_since`. The sessions of an earlier time may be those of a known holder.
    pub(crate) clear_since: Duration,
    pub(crate) logins: Vec<WatchedLogin>,
}

/// One login at the start of a task.
pub(crate) struct Assignment {
    pub(crate) login: WatchedLogin,
    /// `None` if nothing can list its sessions.
    pub(crate) source: Option<SessionSource>,
    pub(crate) recorded: Vec<Client>,
}

/// What all watches of one rotation work with.
pub(crate) struct Watcher {
    /// The rotated Secret.
    pub(crate) secret: ObjectKey,
    pub(crate) holders: Arc<dyn Holders>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settling_time: Duration,
}

/// A running task. Dropping this ends it.
pub(crate) struct Watches {
    pub(crate) subject: Subject,
    findings: Arc<Mutex<Vec<Finding>>>,
    task: AbortOnDropHandle<()>,
}

impl Watches {
    /// `changed` is called after each change of the findings. The task ends with `interruption`.
    pub(crate) fn start(
        clear_since: Duration,
        assignments: Vec<Assignment>,
        watcher: Watcher,
        changed: impl Fn() + Send + Sync + 'static,
        interruption: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let subject =
            Subject { clear_since, logins: assignments.iter().map(|it| it.login.clone()).collect() };
        let first_finding = |it: &Assignment| Finding {
            login: it.login.clone(),
            clients: it.recorded.clone(),
            coverage: Coverage::Partial,
        };
        let findings = Arc::new(Mutex::new(Vec::from_iter(assignments.iter().map(first_finding))));

        let shared = findings.clone();
        let task = tokio::spawn(coffer_runtime::lease::within_term(async move {
            let publish = |clients: Vec<Client>, coverage: Coverage, login: &WatchedLogin| {
                let new = Finding { login: login.clone(), clients, coverage };
                let mut all = shared.lock();
                if let Some(old) = all.iter_mut().find(|it| it.login == *login && **it != new) {
                    *old = new;
                    changed();
                }
            };
            let watches = assignments.into_iter().map(|assignment| watcher.run(assignment, &publish));
            let work = async {
                futures::future::join_all(watches).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = interruption => changed(),
                () = work => {}
            }
        }));
        Self { subject, findings, task: AbortOnDropHandle::new(task) }
    }

    /// `None` if the task has ended.
    pub(crate) fn findings(&self) -> Option<Vec<Finding>> {
        (!self.task.is_finished()).then(|| self.findings.lock().clone())
    }
}

type Publish<'a> = &'a (dyn Fn(Vec<Client>, Coverage, &WatchedLogin) + Sync);

impl Watcher {
    async fn run(&self, Assignment { login, source, recorded }: Assignment, publish: Publish<'_>) {
        let Some(source) = source else { return publish(Vec::new(), Coverage::Complete, &login) };
        let begun = self.clock.monotonic();
        let clients = Clients::new(login.state.clone(), login.replaced, recorded);
        let mut watch = LoginWatch { watcher: self, login: &login, publish, clients, begun };

        loop {
            let Err(end) = watch.run(&source).await;
            let End::Failed(error) = end else { return publish(Vec::new(), Coverage::Complete, &login) };
            watch.clients.interrupt();
            watch.report(Some(error.to_string()));

            // A hand-made login watches with its own password, and further attempts could lock its account.
            if !login.is_due {
                return;
            }
            self.clock.sleep(watch.pause()).await;
        }
    }
}

/// Why a connection gives no further lists.
enum End {
    /// Sessions say nothing about the credential.
    NoSessions,
    Failed(ProviderError),
}

/// The watch of one login, across connections.
struct LoginWatch<'a> {
    watcher: &'a Watcher,
    login: &'a WatchedLogin,
    publish: Publish<'a>,
    clients: Clients,
    /// A monotonic time.
    begun: Duration,
}

impl LoginWatch<'_> {
    async fn run(&mut self, source: &SessionSource) -> Result<Infallible, End> {
        let clock = self.watcher.clock.clone();
        let mut opening = Box::pin(source.watch());
        let opened = tokio::select! {
            biased;
            opened = &mut opening => opened,
            () = clock.sleep(CONNECTION_WAIT) => {
                self.report(Some("the watches of other logins take all connections to the server".to_owned()));
                opening.await
            }
        };
        let mut sessions = opened.map_err(End::Failed)?.ok_or(End::NoSessions)?;

        let mut next_lookup = Duration::ZERO;
        // A server that fails after each first list adds no watched time, so it has to stay blind.
        let mut is_first = true;
        loop {
            let list = sessions.next().await.map_err(End::Failed)?;
            let has_further_client = self.clients.observe(&list, clock.monotonic());

            if self.clients.needs_pods() && (has_further_client || next_lookup <= clock.monotonic()) {
                // A failed lookup names nobody and releases nobody, and is repeated later.
                tokio::select! {
                    biased;
                    _ = self.look_up_pods() => {}
                    () = clock.sleep(LOOKUP_TIMEOUT) => {}
                }
                next_lookup = clock.monotonic() + self.pause();
            }
            if !std::mem::take(&mut is_first) {
                self.report(None);
            }
        }
    }

    async fn look_up_pods(&mut self) -> Result<(), ApiError> {
        let Watcher { holders, secret, .. } = self.watcher;
        let has_lost_pod = self.clients.locate(holders.pod_addresses(secret).await?);
        if has_lost_pod {
            self.clients.release_departed(&unfinished(&holders.workloads(&secret.namespace).await?));
        }
        Ok(())
    }

    fn report(&self, failure: Option<String>) {
        let clients = self.clients.recorded();
        let has_settled = self.clients.has_settled(self.watcher.settling_time);
        let coverage = match failure {
            // A hold cannot end without lists, so its message gives the cause.
            Some(why) if !has_settled || !clients.is_empty() => Coverage::Blind(shortened(&why)),
            _ if has_settled => Coverage::Complete,
            _ => Coverage::Partial,
        };
        (self.publish)(clients, coverage, self.login);
    }

    fn pause(&self) -> Duration {
        (self.watcher.clock.monotonic().saturating_sub(self.begun) / 10).clamp(PAUSE.0, PAUSE.1)
    }
}

/// `KIND/NAME` of the workloads that can still start a pod.
fn unfinished(manifests: &[Json]) -> BTreeSet<String> {
    let name = |it: &Json| Some(format!("{}/{}", it["kind"].as_str()?, it["metadata"]["name"].as_str()?));
    let has_finished = |it: &&Json| Consumer::of(it).is_some_and(|consumer| consumer.has_finished());
    manifests.iter().filter(|it| !has_finished(it)).filter_map(name).collect()
}
