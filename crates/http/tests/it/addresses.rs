//! Which addresses of a name are tried, and which are never.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coffer_http::dial::first_to_connect;
use coffer_http::{ErrorKind, NameResolver, Network, remote_only};
use coffer_sim::mocks::MockServer;
use coffer_types::time::Clock as _;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Dials servers that are given as (delay in seconds, whether it accepts). Returns the index of the server whose
/// connection or error is the result, and the seconds that have passed.
fn dial(servers: &[(u32, bool)]) -> (Result<u16, String>, u64) {
    let clock = &SimClock::new(Timestamp::UNIX_EPOCH);
    let addresses =
        Vec::from_iter((0..).take(servers.len()).map(|port| SocketAddr::from(([127, 0, 0, 1], port))));
    let mut dialling = Box::pin(first_to_connect(&addresses, SECOND, clock, |address| async move {
        let (seconds, accepts) = servers[usize::from(address.port())];
        clock.sleep(SECOND * seconds).await;
        if accepts { Ok(address.port()) } else { Err(io::Error::other(address.port().to_string())) }
    }));
    loop {
        if let Poll::Ready(result) = dialling.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return (result.map_err(|error| error.to_string()), clock.monotonic().as_secs());
        }
        clock.advance(SECOND);
    }
}

#[test]
fn a_silent_address_delays_the_next_one_only_briefly() {
    let silent = (120, false);
    assert_eq!(dial(&[(0, true), (0, true)]), (Ok(0), 0));
    assert_eq!(dial(&[(0, false), (0, true)]), (Ok(1), 0));
    assert_eq!(dial(&[silent, silent, (0, true)]), (Ok(2), 2));
    assert_eq!(dial(&[(5, true), silent]), (Ok(0), 5));
    assert_eq!(dial(&[silent, (0, false)]), (Err("1".to_owned()), 120));
    assert_eq!(dial(&[]), (Err("the name has no address".to_owned()), 0));
}

struct Loopback;

#[async_trait::async_trait]
impl NameResolver for Loopback {
    async fn addresses(&self, _: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![([127, 0, 0, 1], port).into()])
    }
}

fn network(proxies: Proxies) -> Arc<dyn Network> {
    let clock = Arc::new(SimClock::new(Timestamp::UNIX_EPOCH));
    Arc::new(SystemNetwork::new(proxies, clock).with_resolver(Arc::new(Loopback)))
}

async fn status(network: &dyn Network, url: &str) -> Result<u16, ErrorKind> {
    let response = network.transport(Options::default()).expect("a transport").exchange(get(url)).await;
    response.map(|it| it.status).map_err(|error| error.kind())
}

#[tokio::test]
async fn a_remote_only_network_reaches_no_local_address_even_over_an_open_connection() {
    let server = MockServer::http(always(Response::new(200, "")));
    let trusted = network(Proxies::default());
    let restricted = remote_only(trusted.clone());
    for url in [server.url(), &server.url().replace("127.0.0.1", "store.test")] {
        assert_eq!(status(&*trusted, url).await, Ok(200));
        assert_eq!(status(&*restricted, url).await, Err(ErrorKind::LocalAddress));
    }
    assert_eq!(server.requests().len(), 2);

    assert_eq!(trusted.addresses("db.test", 5432).await.unwrap().len(), 1);
    assert_eq!(
        restricted.addresses("db.test", 5432).await.unwrap_err().kind(),
        io::ErrorKind::PermissionDenied
    );
}

#[tokio::test]
async fn a_remote_only_network_uses_a_local_proxy() {
    let proxy = MockServer::http(always(Response::new(200, "")));
    let restricted =
        remote_only(network(Proxies::fixed(&proxy.url().replace("127.0.0.1", "proxy.test")).unwrap()));
    assert_eq!(status(&*restricted, "http://store.test/").await, Ok(200));
    assert_eq!(status(&*restricted, proxy.url()).await, Err(ErrorKind::LocalAddress));
}
