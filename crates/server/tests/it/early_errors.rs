//! Errors that are known before the request body has arrived, and the media type of the key set.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_auth::tokens::discovery::{CACHE_CONTROL, JWKS_CONTENT_TYPE, JWKS_PATH};
use coffer_runtime::clock::SystemClock;
use coffer_server::api::Route;
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::StreamBody;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncWriteExt as _;

use crate::support::{ADMIN_TOKEN, Client, USER_TOKEN, secured, secured_with};
use crate::wire_client::{Listening, listening, read_until_closed};

const PATH: &str = "/apis/unknown.example/v1/things";
/// Tokens, each with the status code that a POST to [`PATH`] gets before its body is read.
const CASES: [(&str, u16); 3] = [(ADMIN_TOKEN, 404), (USER_TOKEN, 403), ("wrong", 401)];

/// The delay between the head and the body.
const DELAY: Duration = Duration::from_millis(100);

/// Starts a server whose timeouts never expire.
async fn patient_server() -> Listening {
    let clock = Arc::new(coffer_sim::SimClock::default());
    listening(secured_with(clock, Vec::new()).await).await
}

/// Builds the head of a POST with a body of two bytes. `more` has further header lines.
fn head(token: &str, more: &str) -> String {
    format!(
        "POST {PATH} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\ncontent-length: 2\r\n{more}\r\n"
    )
}

#[tokio::test]
async fn an_http1_connection_survives_an_early_error() {
    let server = patient_server().await;
    for (token, code) in CASES {
        let mut stream = server.connect(b"http/1.1").await;
        for part in [&head(token, ""), "{}", "GET /livez HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"] {
            stream.write_all(part.as_bytes()).await.expect("sent");
            tokio::time::sleep(DELAY).await;
        }
        let responses = String::from_utf8(read_until_closed(&mut stream).await).expect("UTF-8");
        assert!(
            responses.starts_with(&format!("HTTP/1.1 {code}")) && responses.ends_with("ok"),
            "{responses}"
        );
    }
}

#[tokio::test]
async fn a_body_that_never_arrives_ends_the_connection_with_notice() {
    let server = listening(secured().await).await;
    for more in ["", "expect: 100-continue\r\n"] {
        let response = server.send(&head("wrong", more)).await;
        assert!(response.starts_with("HTTP/1.1 401") && response.contains("connection: close"), "{response}");
    }
}

#[tokio::test]
async fn an_http2_upload_is_not_reset_by_an_early_error() {
    let stream = TokioIo::new(patient_server().await.connect(b"h2").await);
    let (mut client, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.expect("h2");
    tokio::spawn(connection);
    for (token, code) in CASES {
        let (sent, was_sent) = tokio::sync::oneshot::channel();
        let body = futures::stream::once(async move {
            tokio::time::sleep(DELAY).await;
            sent.send(()).expect("a receiver");
            Ok::<_, Infallible>(Frame::data(Bytes::from("{}")))
        });
        let request = http::Request::post(format!("https://x{PATH}"))
            .header("authorization", format!("Bearer {token}"));
        let response =
            client.send_request(request.body(StreamBody::new(body.boxed())).expect("a request")).await;
        assert_eq!((response.expect("a response").status().as_u16(), was_sent.await), (code, Ok(())));
    }
}

#[tokio::test]
async fn the_key_set_is_served_to_clients_that_accept_only_its_media_type() {
    let route = Route::fixed(JWKS_PATH, JWKS_CONTENT_TYPE, CACHE_CONTROL, b"{}".to_vec());
    let api = secured_with(Arc::new(SystemClock::new()), vec![route]).await;
    let admin = Client::in_groups(&api, "admin", &["system:masters"]);
    for (accept, code) in
        [("application/jwk-set+json", 200), ("a/b, application/jwk-set+json;q=0.5", 200), ("a/b", 406)]
    {
        assert_eq!(admin.send("GET", JWKS_PATH, &[("accept", accept)], b"").await.code, code, "{accept}");
    }
}
