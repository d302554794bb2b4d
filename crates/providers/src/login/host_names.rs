//! Finds the addresses of clients that a server lists by host name, as MySQL and MariaDB do by default. Only an address
//! shows which pod a client is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use coffer_http::Network;
use coffer_types::time::Clock;
use futures::future::join_all;

use super::Session;

/// How long the result of a lookup applies to new sessions. A StatefulSet's name passes to its next pod.
const LIFETIME: Duration = Duration::from_secs(2);
/// How long a name without an address is not looked up again.
const PAUSE: Duration = Duration::from_secs(20);
/// The time limit of a lookup, during which the watch sees no session.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most lookups for one list of sessions. The other names follow with the next lists.
const MAX_LOOKUPS: usize = 32;

/// The addresses behind the host names in the lists of one server.
#[derive(Default)]
pub(super) struct HostNames {
    /// The address of each session of the last list, by its ID and host name. It stays when the name moves or ends.
    sessions: BTreeMap<(u64, String), IpAddr>,
    /// The result of each recent lookup, with the monotonic time at which it expires.
    lookups: BTreeMap<String, (Option<IpAddr>, Duration)>,
}

impl HostNames {
    /// Replaces each host name in `sessions` with its address. A name without one stays.
    pub(super) async fn resolve(
        &mut self,
        sessions: &mut [(String, Session)],
        network: &dyn Network,
        clock: &dyn Clock,
    ) {
        let is_name = |host: &str| !host.is_empty() && host.parse::<IpAddr>().is_err();
        let named = Vec::from_iter(sessions.iter_mut().map(|(_, it)| it).filter(|it| is_name(&it.address)));

        let now = clock.monotonic();
        self.lookups.retain(|_, (_, expiry)| now < *expiry);
        let unknown =
            named.iter().filter(|it| self.address(it).is_none() && !self.lookups.contains_key(&it.address));
        let names = BTreeSet::from_iter(unknown.map(|it| it.address.clone()));
        let found = join_all(names.iter().take(MAX_LOOKUPS).map(|name| look_up(name, network, clock))).await;
        for (name, address) in names.into_iter().zip(found) {
            let lifetime = if address.is_some() { LIFETIME } else { PAUSE };
            self.lookups.insert(name, (address, clock.monotonic() + lifetime));
        }

        let mut resolved = BTreeMap::new();
        for session in named {
            if let Some(address) = self.address(session) {
                let name = std::mem::replace(&mut session.address, address.to_string());
                resolved.insert((session.id, name), address);
            }
        }
        self.sessions = resolved;
    }

    fn address(&self, Session { id, address: name, .. }: &Session) -> Option<IpAddr> {
        let known = self.sessions.get(&(*id, name.clone())).copied();
        known.or_else(|| spelled_address(name)).or_else(|| self.lookups.get(name)?.0)
    }
}

/// The address in a name such as `10-244-0-7.shop.default.svc.cluster.local` or `ip-10-0-1-5.ec2.internal`. A server
/// goes on using such a name after it has ended, and can cut off its end.
fn spelled_address(name: &str) -> Option<IpAddr> {
    let label = name.split('.').next()?;
    let label = label.strip_prefix("ip-").unwrap_or(label);
    [".", ":"].into_iter().find_map(|separator| label.replace('-', separator).parse().ok())
}

/// Any address of a pod identifies it, so this takes the lowest, which does not depend on the order of the response.
async fn look_up(name: &str, network: &dyn Network, clock: &dyn Clock) -> Option<IpAddr> {
    tokio::select! {
        biased;
        found = network.addresses(name, 0) => found.ok()?.iter().map(|it| it.ip().to_canonical()).min(),
        () = clock.sleep(TIMEOUT) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::sync::Arc;

    use async_trait::async_trait;
    use coffer_http::{Options, Transport, TransportError};
    use coffer_sim::clock::SimClock;
    use parking_lot::Mutex;

    use super::*;
    use crate::login::Origin;

    /// Knows one name, `db-0.db`, and records each lookup.
    #[derive(Default)]
    struct Dns {
        addresses: Mutex<Vec<&'static str>>,
        lookups: Mutex<Vec<String>>,
    }

    #[async_trait]
    impl Network for Dns {
        fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
            Err(TransportError::invalid("this network has only names"))
        }

        async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
            self.lookups.lock().push(host.to_owned());
            let address = |text: &&str| SocketAddr::new(text.parse().unwrap(), port);
            let found = (host == "db-0.db").then(|| self.addresses.lock().iter().map(address).collect());
            found.ok_or_else(|| io::ErrorKind::NotFound.into())
        }
    }

    /// Resolves one session for each of `hosts`, whose ID is its position.
    async fn resolve(names: &mut HostNames, dns: &Dns, clock: &SimClock, hosts: &[&str]) -> Vec<String> {
        let session = |(id, host): (u64, &&str)| (String::new(), Session::new(id, Origin::Client, host, ""));
        let mut sessions = Vec::from_iter((0..).zip(hosts).map(session));
        names.resolve(&mut sessions, dns, clock).await;
        sessions.into_iter().map(|(_, session)| session.address).collect()
    }

    #[tokio::test]
    async fn a_listed_host_becomes_an_address_with_at_most_one_lookup() {
        for (host, expected, lookups) in [
            ("", "", 0),
            ("10.0.0.7", "10.0.0.7", 0),
            ("10-244-0-7.shop.default.svc.clu", "10.244.0.7", 0),
            ("fd00-10-244--7.shop.default.svc.cluster.local", "fd00:10:244::7", 0),
            ("ip-10-0-1-5.ec2.internal", "10.0.1.5", 0),
            ("db-0.db", "10.0.0.8", 1),
            ("gone.db", "gone.db", 1),
        ] {
            let (mut names, dns, clock) = (HostNames::default(), Dns::default(), SimClock::default());
            *dns.addresses.lock() = vec!["fd00::8", "10.0.0.8"];
            for _ in 0..100 {
                assert_eq!(resolve(&mut names, &dns, &clock, &[host, host]).await, [expected; 2]);
                clock.advance(Duration::from_millis(100));
            }
            assert_eq!(dns.lookups.lock().len(), lookups, "{host}");
        }
    }

    #[tokio::test]
    async fn an_open_session_keeps_its_address_when_its_name_passes_to_another_pod() {
        let (mut names, dns, clock) = (HostNames::default(), Dns::default(), SimClock::default());
        *dns.addresses.lock() = vec!["10.0.0.8"];
        resolve(&mut names, &dns, &clock, &["db-0.db"]).await;

        *dns.addresses.lock() = vec!["10.0.0.9"];
        clock.advance(LIFETIME);
        assert_eq!(resolve(&mut names, &dns, &clock, &["db-0.db"; 2]).await, ["10.0.0.8", "10.0.0.9"]);
    }
}
