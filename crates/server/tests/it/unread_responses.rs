//! A request's slot and deadline last until its response has been sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_runtime::clock::SystemClock;
use coffer_server::api::{ApiServer, Route};
use coffer_server::serve::MAX_READS;
use coffer_types::time::{Clock, Sleep, Timestamp};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use crate::support::{ADMIN_TOKEN, Client, secured_with, server, wait};
use crate::wire_client::{listening, read_until_closed};

/// More than the buffers of a connection and of the kernel hold.
const HUGE: usize = 32 * 1024 * 1024;

/// A timeout that no other sleep of the server comes near.
const TIMEOUT: &str = "timeout=55s";

#[tokio::test]
async fn an_unread_response_keeps_its_slot() {
    let api = server().await;
    let client = Client::new(&api);
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = format!(r#"{{"metadata":{{"name":"s"}},"data":{{"k":"{}"}}}}"#, "QUJD".repeat(25_000));
    assert_eq!(client.post(secrets, &secret).await.code, 201);

    let mut unread = Vec::new();
    for _ in 0..MAX_READS {
        unread.push(client.open("GET", secrets, &[], b"").await);
    }
    assert!(unread.iter().all(|response| response.status() == 200));
    assert_eq!(client.get(secrets).await.code, 429);

    unread.pop().expect("a response").into_body().collect().await.expect("its body");
    assert_eq!(client.get(secrets).await.code, 200);
}

/// The real clock, except that a test ends the sleeps of about [`TIMEOUT`], and can count them.
struct Deadlines {
    real: SystemClock,
    have_passed: watch::Sender<bool>,
}

impl Clock for Deadlines {
    fn now(&self) -> Timestamp {
        self.real.now()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        if !(33..55).contains(&duration.as_secs()) {
            return self.real.sleep(duration);
        }
        let mut have_passed = self.have_passed.subscribe();
        Box::pin(async move {
            have_passed.wait_for(|have_passed| *have_passed).await.expect("the clock");
        })
    }
}

/// A server with the document `/huge`.
async fn server_with_deadlines() -> (ApiServer, Arc<Deadlines>) {
    let clock = Arc::new(Deadlines { real: SystemClock::new(), have_passed: watch::Sender::new(false) });
    let huge = Route::new("/huge", "text/plain", Box::new(|_| Box::pin(async { Ok(vec![b'x'; HUGE]) })));
    (secured_with(clock.clone(), vec![huge]).await, clock)
}

/// Lets the deadline of the one open response pass, and waits until its timer is gone.
async fn pass_deadline(clock: &Deadlines) {
    wait(|| clock.have_passed.receiver_count() == 1).await;
    clock.have_passed.send_replace(true);
    wait(|| clock.have_passed.receiver_count() == 0).await;
}

#[tokio::test]
async fn an_unread_response_loses_its_http1_connection_at_the_deadline() {
    let (api, clock) = server_with_deadlines().await;
    let listening = listening(api).await;
    let mut stream = listening.connect(b"http/1.1").await;
    let request =
        format!("GET /huge?{TIMEOUT} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {ADMIN_TOKEN}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.expect("a response");
    assert_eq!(&start, b"HTTP/1.1 200");

    pass_deadline(&clock).await;

    assert!(read_until_closed(&mut stream).await.len() < HUGE);
}

#[tokio::test]
async fn an_unread_response_loses_only_its_http2_stream_at_the_deadline() {
    let (api, clock) = server_with_deadlines().await;
    let listening = listening(api).await;
    let stream = TokioIo::new(listening.connect(b"h2").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.expect("a connection");
    tokio::spawn(connection);
    let mut get = async |path: &str| {
        let request = http::Request::get(format!("https://x{path}"));
        let request = request.header("authorization", format!("Bearer {ADMIN_TOKEN}"));
        sender
            .send_request(request.body(Empty::<Bytes>::new()).expect("a request"))
            .await
            .expect("a response")
    };
    let unread = get(&format!("/huge?{TIMEOUT}")).await;
    assert_eq!(unread.status(), 200);

    pass_deadline(&clock).await;

    assert!(unread.into_body().collect().await.is_err());
    assert_eq!(get("/livez/ping?timeout=30s").await.status(), 200);
}

#[tokio::test]
async fn a_response_that_was_read_leaves_no_deadline_on_its_connection() {
    let (api, clock) = server_with_deadlines().await;
    let listening = listening(api).await;
    let stream = TokioIo::new(listening.connect(b"http/1.1").await);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.expect("a connection");
    tokio::spawn(connection);
    let request = http::Request::get(format!("/huge?{TIMEOUT}")).header("host", "x");
    let request = request.header("authorization", format!("Bearer {ADMIN_TOKEN}"));

    let response = sender.send_request(request.body(Empty::<Bytes>::new()).expect("a request")).await;
    let body = response.expect("a response").into_body().collect().await.expect("a body");

    assert_eq!(body.to_bytes().len(), HUGE);
    assert_eq!(clock.have_passed.receiver_count(), 0);
    assert!(!sender.is_closed());
}
