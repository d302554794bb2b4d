//! Watches the server for sessions of the replaced logins while the searches find no holder. It runs in a task that
//! writes no record and only publishes its findings.
//!
//! The watch runs between the two searches. It does not run when a deletion revokes a login, or while a pod without a
//! controller holds an older one. It ignores the sessions that look like Coffer's own: those with the application name
//! `coffer` on PostgreSQL, or the database `information_schema` on MySQL. It misses a client that shares a pooler's
//! connection, or an address and an application name, with a user of the new login.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::sessions::Client;
use coffer_providers::contract::ProviderError;
use coffer_resolver::login_keys::Consumer;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_trace::holders::HolderSearch;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio_util::task::AbortOnDropHandle;

use crate::credential::observe::sessions::SessionSource;
use crate::credential::plan::clients::Clients;
use crate::credential::plan::findings::shortened;
use crate::credential::plan::sessions::{Coverage, Finding, WatchedLogin};

/// The shortest pause of a session watch after a failure, and between two lists of the pods. The pause is a tenth of
/// the watch's age.
const MIN_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause of a session watch after a failure, and between two lists of the pods.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// A session watch that has waited this long for a connection reports that it cannot see the sessions, and continues to
/// wait.
const CONNECTION_WAIT: Duration = Duration::from_secs(30);
/// The time limit for listing the pods, during which the watch sees no session.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The replaced logins whose sessions a task watches. The task is replaced when this changes.
#[derive(PartialEq)]
pub(crate) struct Subject {
    /// Since when the searches have found no holder. Sessions from before may be those of a known holder.
    pub(crate) clear_since: Duration,
    pub(crate) logins: Vec<WatchedLogin>,
}

/// One replaced login whose sessions on the server a new task has to watch.
pub(crate) struct Assignment {
    pub(crate) login: WatchedLogin,
    /// Where the login's sessions are listed. `None` if nothing can list them.
    pub(crate) source: Option<SessionSource>,
    /// The clients of the login that the companion has recorded.
    pub(crate) recorded: Vec<Client>,
}

/// The settings and services that the session watches of one rotation share.
pub(crate) struct Watcher {
    /// The rotated Secret.
    pub(crate) secret: ObjectKey,
    pub(crate) holders: HolderSearch,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settling_time: Duration,
}

/// The handle of the task that watches the logins of one rotation. Dropping it aborts the task.
pub(crate) struct Watches {
    pub(crate) subject: Subject,
    findings: Arc<Mutex<Vec<Finding>>>,
    task: AbortOnDropHandle<()>,
}

impl Watches {
    /// Spawns the task. It calls `changed` after each change of its findings, and ends when `interruption` completes.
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

    /// The latest finding for each login. `None` if the task has ended.
    pub(crate) fn findings(&self) -> Option<Vec<Finding>> {
        (!self.task.is_finished()).then(|| self.findings.lock().clone())
    }
}

/// Receives the clients that still use a replaced login, and whether the watch would have seen any other.
type Publish<'a> = &'a (dyn Fn(Vec<Client>, Coverage, &WatchedLogin) + Sync);

impl Watcher {
    /// Watches the server's sessions for clients of one replaced login, and reconnects after a failure if the login is
    /// due for revocation.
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

/// Why a connection that lists a server's sessions has ended.
enum End {
    /// The server's sessions say nothing about this kind of credential.
    NoSessions,
    Failed(ProviderError),
}

/// The watch of one replaced login's sessions, across connections to its server.
struct LoginWatch<'a> {
    watcher: &'a Watcher,
    login: &'a WatchedLogin,
    publish: Publish<'a>,
    clients: Clients,
    /// The monotonic time at which the watch began.
    begun: Duration,
}

impl LoginWatch<'_> {
    /// Opens one connection, and reports the clients after each list of sessions until that connection ends.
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
        // The first list is not reported. A server that fails after it adds no watched time, so the watch stays blind.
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

    /// Finds the pods behind the clients' addresses, and releases the clients whose pod and workload are gone.
    async fn look_up_pods(&mut self) -> Result<(), ApiError> {
        let Watcher { holders, secret, .. } = self.watcher;
        let has_lost_pod = self.clients.locate(holders.pod_addresses(secret).await?);
        if has_lost_pod {
            self.clients.release_departed(&unfinished(&holders.workloads(&secret.namespace).await?));
        }
        Ok(())
    }

    /// Publishes the login's clients, and whether the watch would have seen any other. `failure` says why the sessions
    /// cannot be listed now.
    fn report(&self, failure: Option<String>) {
        let clients = self.clients.recorded();
        let has_settled = self.clients.has_settled(self.watcher.settling_time);
        let coverage = match failure {
            // A client's hold cannot end without lists, so the message of that hold gives the cause.
            Some(why) if !has_settled || !clients.is_empty() => Coverage::Blind(shortened(&why)),
            _ if has_settled => Coverage::Complete,
            _ => Coverage::Partial,
        };
        (self.publish)(clients, coverage, self.login);
    }

    fn pause(&self) -> Duration {
        (self.watcher.clock.monotonic().saturating_sub(self.begun) / 10).clamp(MIN_PAUSE, MAX_PAUSE)
    }
}

/// `KIND/NAME` of the workloads that can still start a pod.
fn unfinished(manifests: &[Json]) -> BTreeSet<String> {
    let name = |it: &Json| Some(format!("{}/{}", it["kind"].as_str()?, it["metadata"]["name"].as_str()?));
    let has_finished = |it: &&Json| Consumer::of(it).is_some_and(|consumer| consumer.has_finished());
    manifests.iter().filter(|it| !has_finished(it)).filter_map(name).collect()
}
