//! Limits, redirects and errors.

use coffer_http::{Answer, BODY_LIMIT, BodyGate, DEADLINE, ErrorKind, Transport, redact_url, request_url};
use coffer_sim::mocks::MockServer;

use super::*;

fn direct() -> Https {
    client(Proxies::default(), Options::default())
}

#[tokio::test]
async fn a_body_may_reach_the_limit_but_not_exceed_it() {
    for (size, expected) in [(BODY_LIMIT, Ok(BODY_LIMIT)), (BODY_LIMIT + 1, Err(ErrorKind::TooLarge))] {
        let server = MockServer::http(always(Response::new(200, vec![0; size])));
        assert_eq!(
            direct()
                .send(get(server.url()))
                .await
                .map(|response| response.body.len())
                .map_err(|it| it.kind()),
            expected
        );
    }
}

#[tokio::test]
async fn a_gate_sees_the_announced_size_and_can_reject_the_body() {
    let server = MockServer::http(always(Response::new(200, vec![0; 1_000_000])));
    for (limit, expected) in [(1_000_000, Ok(1_000_000)), (999_999, Err(ErrorKind::TooLarge))] {
        let (sender, sizes) = std::sync::mpsc::channel();
        let mut request = get(server.url());
        request
            .extensions_mut()
            .insert(BodyGate::new(move |size| sender.send(size).is_ok() && size <= limit));
        assert_eq!(
            direct().send(request).await.map(|response| response.body.len()).map_err(|it| it.kind()),
            expected
        );
        assert_eq!(sizes.recv(), Ok(1_000_000));
    }
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let clock = SimClock::new(Timestamp::UNIX_EPOCH);
    let client =
        SystemNetwork::new(Proxies::default(), Arc::new(clock.clone())).client(Options::default()).unwrap();
    let request = get(&format!("http://{}", listener.local_addr().unwrap()));
    let (result, ()) = tokio::join!(biased; client.exchange(request), async { clock.advance(DEADLINE) });
    let error = result.err().unwrap();
    assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::Deadline, "no response within 30 s"));
}

#[tokio::test]
async fn a_redirect_is_visible_but_not_followed() {
    let server = MockServer::http(always(Response::new(307, "").header("location", "/next")));
    assert_eq!(direct().send(get(server.url())).await.err().map(|it| it.kind()), Some(ErrorKind::Redirect));
    let response = direct().exchange(get(server.url())).await.unwrap();
    let target = response.redirect(get(server.url()).uri()).unwrap().unwrap();
    assert_eq!(target.to_string(), format!("{}/next", server.url()));
    assert_eq!(server.requests().len(), 2);
}

#[test]
fn a_redirect_cannot_leave_https() {
    for location in ["http://localhost/", "ftp://localhost/", "https://"] {
        let headers = Response::new(307, "").header("location", location).headers;
        let response = Answer { status: 307, headers, body: Vec::new().into() };
        assert!(response.redirect(get("https://localhost/").uri()).is_err(), "{location}");
    }
}

#[tokio::test]
async fn consecutive_requests_share_a_connection_but_no_headers() {
    let server = MockServer::http(always(Response::new(401, "challenge").header("set-cookie", "a=b")));
    let options = Options { single_connection: true, ..Options::default() };
    let client = client(Proxies::default(), options);
    client.send(get(&server.url().replace("://", "://ann:pw@"))).await.unwrap();
    client.send(get(server.url())).await.unwrap();
    let [first, second] = [0, 1].map(|index| server.requests()[index].request.clone());
    assert_eq!(first.connection, second.connection);
    assert_eq!(first.header("authorization"), "Basic YW5uOnB3");
    assert_eq!(second.headers.keys().collect::<Vec<_>>(), ["accept", "user-agent", "host"]);
}

#[tokio::test]
async fn errors_contain_no_password_or_query() {
    let server = MockServer::https(always(Response::new(200, "")));
    let url = server.url().replace("://", "://ann:hunter2@") + "/?token=hunter2";
    let error = direct().send(get(&url)).await.err().unwrap().to_string();
    assert!(error.contains("UnknownIssuer") && !error.contains("hunter2"), "{error}");
    for (url, expected) in [
        ("https://ann:hunter2@host:1/a?b=hunter2", "https://host:1/a"),
        ("ann:hun/ter@2@host", "host"),
        ("http://ann:hun#ter2@host", "http://[redacted]"),
    ] {
        assert_eq!(redact_url(url), expected);
    }
}

#[test]
fn a_path_is_never_rewritten_into_another() {
    for path in ["a/../b", "a/%2E%2e/b", "a/."] {
        assert!(request_url(&format!("http://host/{path}")).is_err(), "{path}");
    }
    assert_eq!(
        request_url(r"http://host/a\..\b//%2541?q=/../").unwrap().as_str(),
        "http://host/a%5C..%5Cb//%2541?q=/../"
    );
}
