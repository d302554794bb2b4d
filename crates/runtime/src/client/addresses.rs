//! The order in which the addresses of an API server's name are tried.
//!
//! The HTTP library tries them one after another, and a machine that is off takes seconds to time out. A caller with
//! a short deadline, such as the leader election, would give up before the second address had its turn. So a
//! connection starts with the address that responded last, or else with another one than the previous attempt did.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Resolves the API server's name, and puts the address that is most likely to respond first. Clones share what they
/// have learned.
#[derive(Clone, Default)]
pub(super) struct Resolver {
    /// The host to resolve instead of the URL's, which then only names the server for TLS.
    host: Option<String>,
    attempts: Arc<Mutex<Attempts>>,
}

#[derive(Default)]
struct Attempts {
    /// The address that sent the last response, which the next connection tries first. `None` once that has happened.
    responded: Option<IpAddr>,
    /// The address that the last connection tried first. If there was no response, the next one begins after it.
    began_with: Option<IpAddr>,
}

impl Resolver {
    /// Creates a resolver that looks up `host`, if there is one, instead of the name in a request's URL.
    pub(super) fn of_host(host: Option<String>) -> Self {
        Self { host, attempts: Arc::default() }
    }

    pub(super) fn record_response(&self, from: SocketAddr) {
        self.attempts.lock().responded = Some(from.ip());
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let Self { host, attempts } = self.clone();
        // The host of a URL has brackets if it is an IPv6 address, and only this form accepts them.
        let authority = format!("{}:0", host.as_deref().unwrap_or(name.as_str()));
        Box::pin(async move {
            let mut addresses = Vec::from_iter(tokio::net::lookup_host(authority).await?);
            attempts.lock().order(&mut addresses);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

impl Attempts {
    /// Rotates a server's addresses for a new connection. The first is the one that responded last, or else the one
    /// after that with which the previous attempt began.
    fn order(&mut self, addresses: &mut [SocketAddr]) {
        let position = |wanted: Option<IpAddr>| addresses.iter().position(|it| Some(it.ip()) == wanted);
        let after_previous = position(self.began_with).map(|index| (index + 1) % addresses.len());
        let first = position(self.responded.take()).or(after_previous).unwrap_or(0);

        addresses.rotate_left(first);
        self.began_with = addresses.first().map(SocketAddr::ip);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_starts_with_the_address_that_responded_or_else_with_the_next() {
        let address = |last: u8| SocketAddr::from(([127, 0, 0, last], 0));
        let mut attempts = Attempts::default();
        // The address that responded before the attempt, the name's addresses, and the order of the attempt.
        let steps: [(Option<u8>, &[u8], &[u8]); 7] = [
            (None, &[1, 2, 3], &[1, 2, 3]),
            (None, &[1, 2, 3], &[2, 3, 1]),
            (Some(3), &[1, 2, 3], &[3, 1, 2]),
            (Some(3), &[2, 3, 1], &[3, 1, 2]),
            (None, &[1, 2, 3], &[1, 2, 3]),
            (Some(1), &[4, 5], &[4, 5]),
            (None, &[], &[]),
        ];
        for (responded, resolved, expected) in steps {
            if let Some(last) = responded {
                attempts.responded = Some(address(last).ip());
            }
            let mut addresses = Vec::from_iter(resolved.iter().copied().map(address));
            attempts.order(&mut addresses);
            assert_eq!(addresses, Vec::from_iter(expected.iter().copied().map(address)));
        }
    }
}
