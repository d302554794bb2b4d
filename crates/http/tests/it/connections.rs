//! When a connection is used again. The server says on which connection each request has arrived.

use std::time::Duration;

use coffer_sim::mocks::{Fault, MockServer};

use super::*;

/// Sends a request, and returns whether it has opened a connection.
async fn connects(client: &Https, server: &MockServer<impl Mock>) -> bool {
    let earlier = Vec::from_iter(server.requests().iter().map(|it| it.request.connection));
    client.send(get(server.url())).await.expect("a response");
    !earlier.contains(&server.requests().last().expect("a request").request.connection)
}

#[tokio::test]
async fn a_busy_connection_is_replaced_every_30_seconds_except_in_an_ntlm_handshake() {
    for (single_connection, expected) in [(false, &[0, 30, 60][..]), (true, &[0])] {
        let server = MockServer::http(always(Response::new(200, "")));
        let clock = SimClock::new(Timestamp::UNIX_EPOCH);
        let options = Options { single_connection, ..Options::default() };
        let client = SystemNetwork::new(Proxies::default(), Arc::new(clock.clone())).client(options).unwrap();

        let mut opened = Vec::new();
        for second in 0..=60 {
            if connects(&client, &server).await {
                opened.push(second);
            }
            clock.advance(Duration::from_secs(1));
        }
        assert_eq!(opened, expected);
    }
}

#[tokio::test]
async fn a_server_error_replaces_the_connection_to_that_server_only() {
    for (status, expected) in [(404, false), (429, false), (500, true), (503, true)] {
        let [failing, other] = [(); 2].map(|()| MockServer::http(always(Response::new(200, ""))));
        let client = client(Proxies::default(), Options::default());
        failing.inject(Some(Fault::Respond(Response::new(status, ""))));
        assert!(connects(&client, &other).await);
        assert!(connects(&client, &failing).await);

        assert_eq!(connects(&client, &failing).await, expected, "{status}");
        assert!(!connects(&client, &other).await, "{status}");
    }
}

#[tokio::test]
async fn a_new_client_shares_only_a_connection_of_the_last_second() {
    let server = MockServer::http(always(Response::new(200, "")));
    let clock = SimClock::new(Timestamp::UNIX_EPOCH);
    let network = SystemNetwork::new(Proxies::default(), Arc::new(clock.clone()));
    for expected in [true, false, true] {
        assert_eq!(connects(&network.client(Options::default()).unwrap(), &server).await, expected);
        clock.advance(Duration::from_secs(1));
    }
}
