//! Lists the sessions of a login ten times a second, because many programs connect only for one request.
//!
//! All watches of one administrator on one server read the same [`Feed`], which has one connection. No watch takes one
//! of the slots that issues, checks and revocations need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::Credential;
use super::host_names::HostNames;
use super::slots::{self, Purpose};
use super::sql::{Connection, Database, Identity, Role, failure};
use crate::contract::{ProviderContext, Result};

/// How often a database's sessions are listed while they are watched. Many programs connect only for one request.
const INTERVAL: Duration = Duration::from_millis(100);
/// How many characters of a database client's address are kept. It may be a host name.
const MAX_ADDRESS: usize = 253;
/// How many characters of a database client's application name are kept.
const MAX_APPLICATION: usize = 64;

/// An open session on a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Session {
    /// The server's ID of the session. No other open session has it, but a later one may.
    pub id: u64,
    /// Who has opened it.
    pub origin: Origin,
    /// The client's address without a port, or "" if the server does not show it. If the server shows a host name that
    /// has no address, it is that name.
    pub address: String,
    /// The name that the client has given, or "".
    pub application: String,
}

impl Session {
    /// Creates a session. The client chooses `address` and `application`, so they are cut to one short line.
    pub fn new(id: u64, origin: Origin, address: &str, application: &str) -> Self {
        let printable = |text: &str, limit| text.chars().filter(|it| !it.is_control()).take(limit).collect();
        let address = printable(address, MAX_ADDRESS);
        Self { id, origin, address, application: printable(application, MAX_APPLICATION) }
    }
}

/// Who has opened a [`Session`]. The server's own processes are not listed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// A program that has logged in.
    #[default]
    Client,
    /// Coffer's operator has opened the session, from this cluster or another.
    Coffer,
    /// A client, or a worker of the server that helps with another session's query. A later list may say which.
    Unclear,
}

/// The sessions that were open at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionList {
    /// The sessions of the watched login.
    pub watched: Vec<Session>,
    /// The sessions of the logins that have replaced the watched one.
    pub successors: Vec<Session>,
}

/// Lists the sessions of one login again and again. Dropping it ends the watch.
#[async_trait]
pub trait SessionWatch: Send {
    /// Waits for the next list, for a limited time. After an error, the watch is of no further use.
    async fn next(&mut self) -> Result<SessionList>;
}

/// One list of a database's sessions, with the `users` for which it was made.
struct Sample {
    users: BTreeSet<String>,
    sessions: Vec<(String, Session)>,
}

/// The database users whose sessions are being watched, each with the number of its watches.
type Users = Arc<Mutex<BTreeMap<String, usize>>>;

/// One database connection that lists sessions again and again for several watches. It has no task: whichever watch
/// needs the next list first drives the connection.
struct Feed {
    users: Users,
    progress: tokio::sync::Mutex<Progress>,
    _slot: OwnedSemaphorePermit,
}

struct Progress {
    /// The successive lists of sessions. As a stream, it keeps its pending query if the watch that has begun it is
    /// dropped.
    samples: BoxStream<'static, Result<Sample>>,
    count: u64,
    /// The latest list of sessions, or the error that has ended the listing.
    last: Option<Result<Arc<Sample>>>,
}

/// The host, port, server and user by which watches find a connection that they can share. Two databases behind one
/// pooler can be on different servers, so the address alone does not suffice.
type FeedKey = (String, u16, Identity);

static FEEDS: Mutex<BTreeMap<FeedKey, Weak<Feed>>> = Mutex::new(BTreeMap::new());

impl Feed {
    fn find(key: &FeedKey) -> Option<Arc<Self>> {
        let mut feeds = FEEDS.lock();
        feeds.retain(|_, feed| 0 < feed.strong_count());
        feeds.get(key)?.upgrade()
    }

    fn start(
        key: &FeedKey,
        database: Database,
        connection: Box<dyn Connection>,
        slot: OwnedSemaphorePermit,
        context: ProviderContext,
    ) -> Arc<Self> {
        let users = Users::default();
        let lister = Lister {
            database,
            connection,
            context,
            users: users.clone(),
            host_names: HostNames::default(),
            due: Duration::ZERO,
        };
        let samples = futures::stream::unfold(lister, |mut lister| async move {
            let sample = lister.next().await;
            Some((sample, lister))
        });

        let progress = Progress { samples: samples.boxed(), count: 0, last: None };
        let feed = Arc::new(Self { users, progress: progress.into(), _slot: slot });
        FEEDS.lock().insert(key.clone(), Arc::downgrade(&feed));
        feed
    }

    /// Returns a list of sessions that is newer than the one numbered `seen`, with its own number. It queries the
    /// server unless another watch already has.
    async fn sample_after(&self, seen: u64) -> Result<(u64, Arc<Sample>)> {
        let mut progress = self.progress.lock().await;
        let has_failed = matches!(progress.last, Some(Err(_)));
        if progress.count <= seen && !has_failed {
            progress.last = progress.samples.next().await.map(|sample| sample.map(Arc::new));
            progress.count += 1;
        }

        let sample = progress.last.clone().unwrap_or_else(|| Err(failure(&"the connection is closed")));
        if sample.is_err() {
            FEEDS.lock().retain(|_, feed| !std::ptr::eq(feed.as_ptr(), self));
        }
        Ok((progress.count, sample?))
    }
}

struct Lister {
    database: Database,
    connection: Box<dyn Connection>,
    context: ProviderContext,
    users: Users,
    host_names: HostNames,
    /// The monotonic time of the next list.
    due: Duration,
}

impl Lister {
    async fn next(&mut self) -> Result<Sample> {
        let clock = self.context.clock();
        clock.sleep(self.due.saturating_sub(clock.monotonic())).await;
        self.due = clock.monotonic() + INTERVAL;

        let users = BTreeSet::from_iter(self.users.lock().keys().cloned());
        let list = self.connection.list_sessions(&users);
        let mut sessions = self.database.without_slot(&self.context, list).await?;
        self.host_names.resolve(&mut sessions, &*self.context.network(), &**clock).await;
        Ok(Sample { users, sessions })
    }
}

struct Watch {
    feed: Arc<Feed>,
    user: String,
    successors: Vec<String>,
    /// The number of the last list of sessions that this watch has read.
    seen: u64,
}

impl Watch {
    fn new(feed: Arc<Feed>, user: String, successors: Vec<String>) -> Self {
        for name in successors.iter().chain([&user]) {
            *feed.users.lock().entry(name.clone()).or_default() += 1;
        }
        Self { feed, user, successors, seen: 0 }
    }

    fn users(&self) -> impl Iterator<Item = &String> {
        self.successors.iter().chain([&self.user])
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut users = self.feed.users.lock();
        for name in self.users() {
            users.entry(name.clone()).and_modify(|watches| *watches -= 1);
        }
        users.retain(|_, watches| 0 < *watches);
    }
}

#[async_trait]
impl SessionWatch for Watch {
    async fn next(&mut self) -> Result<SessionList> {
        loop {
            let (number, sample) = self.feed.sample_after(self.seen).await?;
            // The sample that a new watch finds can be old, or lack its users.
            let is_first = self.seen == 0 && 1 < number;
            self.seen = number;
            if is_first || !self.users().all(|name| sample.users.contains(name)) {
                continue;
            }

            let mut list = SessionList::default();
            for (user, session) in &sample.sessions {
                if *user == self.user {
                    list.watched.push(session.clone());
                } else if self.successors.contains(user) {
                    list.successors.push(session.clone());
                }
            }
            return Ok(list);
        }
    }
}

impl Database {
    /// Starts to watch the sessions of `user` and of its `successors`, the logins that have replaced it. Without
    /// `user`, it watches those of the user of `credential`.
    ///
    /// Watches with the same login share one connection. If other logins take all the connections that watches may
    /// have, this waits without a time limit.
    pub(crate) async fn watch_sessions(
        &self,
        credential: &Credential,
        user: Option<String>,
        successors: Vec<String>,
        context: &ProviderContext,
    ) -> Result<Box<dyn SessionWatch>> {
        let role = if user.is_some() { Role::Administrator } else { Role::Application };
        let admissions = slots::of(&self.host, self.port, Purpose::Admission);
        let feeds = slots::of(&self.host, self.port, Purpose::Feed);

        let mut awaited_slot = None;
        loop {
            // Each watch logs in itself, so that none shares a connection to which its own credential gives no access.
            let admission = admissions.acquire().await;
            let login = async {
                let mut connection = self.connect(credential, role, context).await?;
                let identity = connection.begin_watch(role).await?;
                Ok((connection, identity))
            };
            let (connection, identity) = self.without_slot(context, login).await?;

            let watched = user.clone().unwrap_or_else(|| identity.user.clone());
            let key = (self.host.to_ascii_lowercase(), self.port, identity);
            let feed = Feed::find(&key).or_else(|| {
                let slot = awaited_slot.take().or_else(|| feeds.clone().try_acquire_owned().ok())?;
                Some(Feed::start(&key, self.clone(), connection, slot, context.clone()))
            });
            if let Some(feed) = feed {
                return Ok(Box::new(Watch::new(feed, watched, successors)));
            }

            drop(admission);
            awaited_slot = feeds.clone().acquire_owned().await.ok();
        }
    }
}
