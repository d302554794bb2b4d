//! Which programs still log in with a replaced login, and when each has stopped. Pure.
//!
//! The first list of a watch has the sessions from before the last known holder had gone. Any other session proves
//! that its client has the old password. So does an earlier one from a pod that has only ever had a later login in its
//! Secret, and does not use that. The first row that applies says when such a client stops counting:
//!
//! | The client | It stops counting |
//! |---|---|
//! | Its pod and its workload are gone. | At once, and the settling time begins again. |
//! | It has used a later login beside the old one, as a pooler does. | After [`SHARED_QUIET`] without a new session. |
//! | It begins to use a later login, or its workload does after its pod has gone. | At once, and the settling time begins again. |
//! | Any other. | After [`QUIET`] without a session. |
//!
//! Only watched time counts, so neither an outage nor a jump of the clock ends a hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::sessions::Client;
use coffer_providers::login::{Origin, Session, SessionList};
use coffer_trace::holders::PodAddress;
use coffer_types::time::Timestamp;

/// A client stops holding a replaced login after the server has been watched for this long without a session of it.
const QUIET: Duration = Duration::from_secs(24 * 3600);
/// Replaces [`QUIET`] for a client that also uses a later login, as a pooler does. Recorded quiet times are rounded
/// down to multiples of it, so that a hold causes few writes.
const SHARED_QUIET: Duration = Duration::from_secs(300);
/// A pooler can open a few connections at once for a client that has just gone. Connections within this time count as
/// one.
const BURST: Duration = Duration::from_secs(2);
/// A longer gap between two lists of a server's sessions counts as only this much time in which it was watched.
const MAX_GAP: Duration = Duration::from_secs(5);
/// An address can pass to another pod, so only a client that was seen this recently is looked up.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(60);
/// The most clients of one login that are tracked. A further one replaces the one that has been quiet for longest.
const MAX_CLIENTS: usize = 10;
/// The most peers that are cached as users of a later login, and as sources of stray sessions.
const MAX_PEERS: usize = 1000;

/// All that a server shows about the other end of a session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    address: String,
    application: String,
}

impl Peer {
    fn of(session: &Session) -> Self {
        Self { address: session.address.clone(), application: session.application.clone() }
    }

    /// Whether this may be the same peer as `other`. A pooler's connection has no application name until a client uses
    /// it.
    fn may_be(&self, other: &Self) -> bool {
        self.address == other.address
            && (self.application.is_empty() || self.application == other.application)
    }
}

/// A client that holds the old login.
struct Tracked {
    client: Client,
    /// The watched time since the client was last seen with the old login.
    quiet: Duration,
}

impl Tracked {
    fn peer(&self) -> Peer {
        Peer { address: self.client.address.clone(), application: self.client.application.clone() }
    }

    /// Whether the client was in a pod that is no longer among `pods`.
    fn has_lost_pod(&self, pods: &[PodAddress]) -> bool {
        let Client { pod, address, .. } = &self.client;
        !pod.is_empty() && !pods.iter().any(|it| it.pod == *pod && it.address == *address)
    }
}

/// Tracks the clients of one replaced login across the server's lists of sessions.
#[derive(Default)]
pub(crate) struct Clients {
    /// The name of the login's GeneratorState, or "" for a hand-made login.
    state: String,
    /// When the target lost the login.
    replaced: Timestamp,
    tracked: Vec<Tracked>,
    /// The monotonic time of the last list, with the IDs of its sessions that no longer count as new.
    last: Option<(Duration, BTreeSet<u64>)>,
    /// The watched time since the start, or since a client has last left.
    watched: Duration,
    /// The peers that have used a later login.
    successor_peers: BTreeSet<Peer>,
    /// When each peer that also uses a later login first opened a session with the old one.
    first_strays: BTreeMap<Peer, Duration>,
    /// Whether a session has had an address, which may be that of a pod.
    has_seen_address: bool,
    /// The addresses of the namespace's pods. `None` until they have been listed.
    pods: Option<Vec<PodAddress>>,
}

impl Clients {
    /// Starts to track the replaced login of the GeneratorState `state`, with the clients that the companion has
    /// `recorded`.
    pub(crate) fn new(state: String, replaced: Timestamp, recorded: Vec<Client>) -> Self {
        let track = |client: Client| Tracked { quiet: Duration::from_secs(client.quiet_seconds), client };
        Self { state, replaced, tracked: recorded.into_iter().map(track).collect(), ..Self::default() }
    }

    /// The clients in the form that the companion records, with rounded quiet times.
    pub(crate) fn recorded(&self) -> Vec<Client> {
        let record = |Tracked { client, quiet }: &Tracked| {
            let mut client = client.clone();
            client.quiet_seconds = quiet.as_secs() - quiet.as_secs() % SHARED_QUIET.as_secs();
            client
        };
        self.tracked.iter().map(record).collect()
    }

    /// Whether the server has been watched for a whole `settling_time` since the start, or since a client last left.
    pub(crate) fn has_settled(&self, settling_time: Duration) -> bool {
        settling_time <= self.watched
    }

    /// Makes the next list of sessions count as a first one, whose sessions may be old and so reveal no client. After a
    /// broken connection, the address may lead to another server.
    pub(crate) fn interrupt(&mut self) {
        self.last = None;
    }

    /// Updates the clients from a list of sessions that arrived at the monotonic time `now`. Returns whether it shows a
    /// new client.
    pub(crate) fn observe(&mut self, list: &SessionList, now: Duration) -> bool {
        let (then, known) =
            self.last.take().unwrap_or_else(|| (now, list.watched.iter().map(|it| it.id).collect()));
        let elapsed = now.saturating_sub(then).min(MAX_GAP);
        self.watched += elapsed;
        for tracked in &mut self.tracked {
            tracked.quiet = tracked.quiet.saturating_add(elapsed);
        }

        for session in list.successors.iter().filter(|it| it.origin != Origin::Coffer) {
            if self.successor_peers.len() < MAX_PEERS {
                self.successor_peers.insert(Peer::of(session));
            }
        }
        self.release_switched(now);

        let mut has_further_client = false;
        for session in list.watched.iter().filter(|it| it.origin == Origin::Client) {
            self.has_seen_address |= !session.address.is_empty();
            has_further_client |= self.note(Peer::of(session), !known.contains(&session.id), now);
        }
        self.tracked.retain(|it| it.quiet < if it.client.shared { SHARED_QUIET } else { QUIET });

        // An ID that has left the list is forgotten, because the server may give it to a later session.
        let is_decided =
            |session: &&Session| session.origin != Origin::Unclear || known.contains(&session.id);
        self.last = Some((now, list.watched.iter().filter(is_decided).map(|it| it.id).collect()));
        has_further_client
    }

    /// Notes an open session of the old login. Returns whether its `peer` has become a client.
    fn note(&mut self, peer: Peer, is_new: bool, now: Duration) -> bool {
        if let Some(tracked) = self.tracked.iter_mut().find(|it| it.peer() == peer) {
            // A pooler can keep an idle session for ever.
            if is_new || !tracked.client.shared {
                tracked.quiet = Duration::ZERO;
            }
            return false;
        }
        if !is_new && !self.is_later_consumer(&peer) {
            return false;
        }

        let is_shared = self.successor_peers.iter().any(|it| peer.may_be(it));
        if is_shared && !is_new {
            return false;
        }
        if is_shared && now < *self.first_strays.entry(peer.clone()).or_insert(now) + BURST {
            if MAX_PEERS < self.first_strays.len() {
                self.first_strays.pop_first();
            }
            return false;
        }

        if MAX_CLIENTS <= self.tracked.len() {
            self.tracked.sort_by_key(|it| it.quiet);
            self.tracked.pop();
        }
        let mut client = Client::default();
        client.state.clone_from(&self.state);
        client.address = peer.address;
        client.application = peer.application;
        client.shared = is_shared;
        self.tracked.push(Tracked { client, quiet: Duration::ZERO });
        true
    }

    /// Whether `peer` is a pod that started using the Secret after the login was replaced, and so cannot have the old
    /// login from that Secret.
    ///
    /// A pooler that was restarted meanwhile has sessions of earlier holders, but does not use their Secret.
    fn is_later_consumer(&self, peer: &Peer) -> bool {
        let mut pods = self.pods.iter().flatten().filter(|pod| pod.address == peer.address);
        pods.any(|pod| Some(self.replaced) <= pod.consumer_since)
    }

    /// Stops tracking the clients that now use a later login, or whose workload does after their pod has gone.
    fn release_switched(&mut self, now: Duration) {
        let has_switched = |tracked: &mut Tracked| {
            let mut successors = self.successor_peers.iter();
            match self.pods.as_deref() {
                _ if tracked.client.shared => false,
                Some(pods) if tracked.has_lost_pod(pods) => {
                    let mut heirs = pods.iter().filter(|it| it.workload == tracked.client.workload);
                    heirs.any(|heir| successors.clone().any(|it| it.address == heir.address))
                }
                // Its address may belong to another pod by now.
                None if !tracked.client.pod.is_empty() => false,
                _ => {
                    let peer = tracked.peer();
                    successors.any(|it| peer.may_be(it))
                }
            }
        };

        for tracked in self.tracked.extract_if(.., has_switched) {
            // If it comes back, that is no stray connection of a pooler.
            self.first_strays.insert(tracked.peer(), now.saturating_sub(BURST));
            self.watched = Duration::ZERO;
        }
    }

    /// Whether a list of the namespace's pods could reveal a client, name one, or end its hold.
    pub(crate) fn needs_pods(&self) -> bool {
        let may_be_named = |it: &Tracked| !it.client.address.is_empty() && it.quiet < ADDRESS_LIFETIME;
        let is_first_lookup = self.has_seen_address && self.pods.is_none();
        is_first_lookup || self.tracked.iter().any(|it| !it.client.pod.is_empty() || may_be_named(it))
    }

    /// Notes the pod and the workload of each client whose address is among `pods`. Returns whether a client's pod has
    /// gone.
    pub(crate) fn locate(&mut self, pods: Vec<PodAddress>) -> bool {
        for Tracked { client, .. } in self.tracked.iter_mut().filter(|it| it.quiet < ADDRESS_LIFETIME) {
            let found = pods.iter().find(|it| it.address == client.address);
            if let Some(found) = found.filter(|_| client.pod.is_empty()) {
                client.pod.clone_from(&found.pod);
                client.workload.clone_from(&found.workload);
            }
        }

        let has_lost_pod = self.tracked.iter().any(|it| it.has_lost_pod(&pods));
        self.pods = Some(pods);
        has_lost_pod
    }

    /// Releases the clients whose pod has gone, and whose workload is not among `workloads`.
    pub(crate) fn release_departed(&mut self, workloads: &BTreeSet<String>) {
        let Some(pods) = &self.pods else { return };
        let before = self.tracked.len();
        self.tracked.retain(|it| !it.has_lost_pod(pods) || workloads.contains(&it.client.workload));

        // Another workload may have taken its place, and its volume.
        if self.tracked.len() < before {
            self.watched = Duration::ZERO;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTLING_TIME: Duration = Duration::from_secs(30);

    /// Feeds lists of sessions to the [`Clients`] under test, on its own clock.
    #[derive(Default)]
    struct Server {
        clients: Clients,
        now: Duration,
    }

    impl Server {
        /// Shows the same sessions once a second.
        fn show(&mut self, seconds: u64, watched: &[Session], successors: &[Session]) {
            let list = SessionList { watched: watched.to_vec(), successors: successors.to_vec() };
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                self.clients.observe(&list, self.now);
            }
        }

        fn addresses(&self) -> Vec<String> {
            self.clients.recorded().into_iter().map(|it| it.address).collect()
        }

        /// The client at the address `a` has logged in once.
        fn with_client() -> Self {
            let mut server = Self::default();
            server.show(1, &[], &[]);
            server.show(1, &[session(1, "a")], &[]);
            assert_eq!(server.addresses(), ["a"]);
            server
        }
    }

    fn session(id: u64, address: &str) -> Session {
        Session::new(id, Origin::Client, address, "")
    }

    fn pod(address: &str, name: &str, workload: &str) -> PodAddress {
        PodAddress {
            address: address.into(),
            pod: name.into(),
            workload: workload.into(),
            consumer_since: None,
        }
    }

    #[test]
    fn only_a_session_that_a_client_opens_after_the_first_list_counts() {
        let of = |origin| vec![Session::new(1, origin, "a", "")];
        for (case, lists, expected) in [
            ("from before", vec![of(Origin::Client), of(Origin::Client)], 0),
            ("later", vec![vec![], of(Origin::Client)], 1),
            ("a reused ID", vec![of(Origin::Client), vec![], of(Origin::Client)], 1),
            ("Coffer's", vec![vec![], of(Origin::Coffer)], 0),
            ("Coffer's, reset by a pooler", vec![vec![], of(Origin::Coffer), of(Origin::Client)], 0),
            ("a worker", vec![vec![], of(Origin::Unclear), vec![]], 0),
            ("no worker after all", vec![vec![], of(Origin::Unclear), of(Origin::Client)], 1),
            ("an earlier leader", vec![of(Origin::Client), of(Origin::Unclear), of(Origin::Client)], 0),
        ] {
            let mut server = Server::default();
            for list in lists {
                server.show(1, &list, &[]);
            }
            assert_eq!(server.addresses().len(), expected, "{case}");
        }
    }

    #[test]
    fn the_sessions_that_are_open_after_an_outage_prove_nothing_and_its_time_does_not_count() {
        let mut server = Server::default();
        server.show(10, &[session(1, "a")], &[]);
        server.clients.interrupt();
        server.now += QUIET;
        server.show(10, &[session(2, "a")], &[]);
        assert!(server.addresses().is_empty() && !server.clients.has_settled(SETTLING_TIME));
    }

    #[test]
    fn a_pooler_counts_from_its_second_burst_until_five_minutes_after_its_last() {
        let in_use = [Session::new(9, Origin::Client, "pooler", "web")];
        let mut server = Server::default();
        server.show(1, &[], &in_use);
        server.show(1, &[session(1, "pooler")], &in_use);
        server.show(60, &[session(1, "pooler"), session(2, "pooler")], &in_use);
        assert!(server.addresses().is_empty() && server.clients.has_settled(SETTLING_TIME));

        server.show(300, &[session(3, "pooler")], &in_use);
        assert_eq!(server.addresses(), ["pooler"]);
        server.show(1, &[session(3, "pooler")], &in_use);
        assert!(server.addresses().is_empty());
    }

    #[test]
    fn a_client_is_released_by_its_own_use_of_the_new_login_and_returns_with_its_next_old_session() {
        let mut server = Server::with_client();
        server.show(60, &[], &[session(2, "b"), Session::new(3, Origin::Coffer, "a", "")]);
        assert_eq!(server.addresses(), ["a"]);

        server.show(1, &[], &[session(4, "a")]);
        assert!(server.addresses().is_empty() && !server.clients.has_settled(SETTLING_TIME));
        server.show(1, &[session(5, "a")], &[]);
        assert_eq!(server.addresses(), ["a"]);
    }

    #[test]
    fn a_day_of_quiet_is_counted_across_restarts_and_an_open_session_is_no_quiet() {
        let mut server = Server::with_client();
        server.show(3600, &[session(1, "a")], &[]);
        server.show(12 * 3600 + 10, &[], &[]);
        server.clients = Clients::new(String::new(), Timestamp::UNIX_EPOCH, server.clients.recorded());
        server.show(12 * 3600, &[], &[]);
        assert_eq!(server.addresses(), ["a"]);
        server.show(1, &[], &[]);
        assert!(server.addresses().is_empty());
    }

    #[test]
    fn a_client_in_a_pod_follows_its_workload_and_not_its_address() {
        for is_deleted in [false, true] {
            let mut server = Server::with_client();
            assert!(!server.clients.locate(vec![pod("a", "web-1", "Deployment/web")]));
            assert_eq!(server.clients.recorded()[0].to_string(), "pod web-1 of Deployment/web at a");

            let pods = vec![pod("a", "api-1", "Deployment/api"), pod("b", "web-2", "Deployment/web")];
            assert!(server.clients.locate(pods));
            server.clients.release_departed(&["Deployment/web".to_owned()].into());
            server.show(60, &[], &[session(2, "a")]);
            assert_eq!(server.addresses(), ["a"]);

            if is_deleted {
                server.clients.release_departed(&BTreeSet::new());
            } else {
                server.show(1, &[], &[session(3, "b")]);
            }
            assert!(server.addresses().is_empty() && !server.clients.has_settled(SETTLING_TIME));
        }
    }

    #[test]
    fn a_record_has_at_most_ten_clients_of_a_login() {
        let mut server = Server::default();
        for id in 0..30 {
            server.show(1, &[session(id, &id.to_string())], &[]);
        }
        assert_eq!(server.addresses().len(), MAX_CLIENTS);
        assert!(server.addresses().contains(&"29".to_owned()));
    }
}
