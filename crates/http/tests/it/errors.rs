//! Each kind of error, from a real failure.

use std::error::Error as _;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use coffer_http::tls::{Trust, client_config};
use coffer_http::{
    CertificateFailure, ErrorKind, Tls, TlsFailure, Transport, TransportError, client_builder,
};
use coffer_sim::peers::free_port;
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection};

use super::*;

/// The body of every request.
const BODY: &[u8] = b"ping";

/// Runs `script` on one connection, then waits for the client to close it. Returns the address.
fn serve(script: impl FnOnce(&mut TcpStream) -> io::Result<()> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        let mut stream = listener.accept()?.0;
        script(&mut stream)?;
        io::copy(&mut stream, &mut io::sink())
    });
    address
}

/// Responds to the client's first bytes with `response`, and ends its side of the connection.
fn respond(response: &[u8]) -> String {
    let response = response.to_vec();
    serve(move |stream| {
        stream.read_exact(&mut [0])?;
        stream.write_all(&response)?;
        stream.shutdown(std::net::Shutdown::Write)
    })
}

/// A TLS server that sends a fatal alert once it has the request, and the PEM of its certificate.
fn serve_tls(name: &str, protocol: &str, change: fn(&mut CertificateParams)) -> (String, String) {
    let mut parameters = CertificateParams::new([name.to_owned()]).expect("a name");
    change(&mut parameters);
    let key = KeyPair::generate().expect("a key");
    let certificate = parameters.self_signed(&key).expect("a certificate");

    let mut config =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .expect("a key pair");
    config.alpn_protocols = vec![protocol.into()];
    let mut connection = ServerConnection::new(config.into()).expect("a connection");

    let address = serve(move |stream| {
        let mut received = Vec::new();
        let mut byte = [0];
        while !received.ends_with(BODY) {
            rustls::Stream::new(&mut connection, stream).read_exact(&mut byte)?;
            received.extend(byte);
        }
        // A record that cannot be decrypted makes rustls send the alert.
        connection.read_tls(&mut &[&[23, 3, 3, 0, 32][..], &[0; 32]].concat()[..])?;
        connection.process_new_packets().expect_err("an invalid record");
        connection.complete_io(stream).map(drop)
    });
    (format!("https://{address}"), certificate.pem())
}

async fn failure(proxies: Proxies, options: Options, url: &str) -> TransportError {
    let request = http::Request::post(url).body(BODY.to_vec()).expect("a request");
    client(proxies, options).exchange(request).await.err().expect("a failure")
}

#[tokio::test]
async fn connection_failures_have_a_kind() {
    let tls = |response: &[u8]| format!("https://{}", respond(response));
    let alert = |code: u8| tls(&[21, 3, 3, 0, 2, 2, code]);
    let tls_1_0_hello = [&[22, 3, 1, 0, 42, 2, 0, 0, 38, 3, 1][..], &[7; 32], &[0, 0, 0x2f, 0]].concat();
    let large = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab";
    for (url, kind, is_unsent) in [
        ("ftp://127.0.0.1/".to_owned(), ErrorKind::InvalidRequest, false),
        // No query can hold a label of 64 bytes, so no name server is contacted.
        (format!("http://{}.invalid", "a".repeat(64)), ErrorKind::Dns, true),
        (format!("http://127.0.0.1:{}", free_port()), ErrorKind::ConnectionRefused, true),
        (format!("http://{}", respond(b"")), ErrorKind::Connection, false),
        (format!("http://{}", respond(large)), ErrorKind::TooLarge, false),
        (tls(b"HTTP/1.1 400 Bad Request\r\n\r\n"), ErrorKind::Tls(TlsFailure::NotTls), true),
        (tls(b""), ErrorKind::Tls(TlsFailure::Closed), true),
        (alert(40), ErrorKind::Tls(TlsFailure::HandshakeAlert), true),
        (alert(70), ErrorKind::Tls(TlsFailure::Alert), true),
        (tls(&tls_1_0_hello), ErrorKind::Tls(TlsFailure::Incompatible), true),
    ] {
        let options = Options { body_limit: 1, ..Options::default() };
        let error = failure(Proxies::default(), options, &url).await;
        assert_eq!((error.kind(), error.is_unsent()), (kind, is_unsent), "{error:?}");
    }
}

#[tokio::test]
async fn certificate_failures_have_a_kind() {
    let server = |name, change| serve_tls(name, "h2", change);
    let other_ca = server("127.0.0.1", |it| it.distinguished_name.push(DnType::CommonName, "other")).1;
    for ((url, authority), expected) in [
        ((server("127.0.0.1", |_| {}).0, other_ca), CertificateFailure::UnknownIssuer),
        (server("vault", |_| {}), CertificateFailure::WrongName),
        (
            server("127.0.0.1", |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)),
            CertificateFailure::Expired,
        ),
        (
            server("127.0.0.1", |it| it.not_before = rcgen::date_time_ymd(3001, 1, 1)),
            CertificateFailure::Invalid,
        ),
    ] {
        let tls = Tls { authority: Some(authority.into()), identity: None };
        let error = failure(Proxies::default(), tls.into(), &url).await;
        assert_eq!(error.kind(), ErrorKind::Certificate(expected), "{error:?}");
    }
}

#[tokio::test]
async fn an_alert_after_the_request_is_recognized_in_both_http_versions() {
    for protocol in ["http/1.1", "h2"] {
        let (url, authority) = serve_tls("127.0.0.1", protocol, |_| {});
        let tls = Tls { authority: Some(authority.into()), identity: None };
        let error = failure(Proxies::default(), tls.into(), &url).await;
        assert_eq!(
            (error.kind(), error.is_unsent()),
            (ErrorKind::Tls(TlsFailure::Alert), false),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_proxys_failure_is_not_the_servers() {
    let fixed = |address: String| Proxies::fixed(&address).unwrap();
    for (proxies, kind) in [
        (fixed(format!("127.0.0.1:{}", free_port())), ErrorKind::Proxy),
        (fixed(respond(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")), ErrorKind::Proxy),
        (fixed(format!("socks5://{}", respond(b""))), ErrorKind::Proxy),
        (Proxies::from_variables(|_| Some("ftp://p".to_owned())), ErrorKind::InvalidProxy),
    ] {
        let error = failure(proxies, Options::default(), "https://store.invalid").await;
        assert_eq!(error.kind(), kind, "{error:?}");
    }
}

#[tokio::test]
async fn a_handshake_without_a_response_is_a_connection_timeout() {
    let tls = client_config(Trust::new(None).unwrap(), None).unwrap();
    let client =
        client_builder(tls, Arc::default()).connect_timeout(Duration::from_millis(1)).build().unwrap();
    let error = client.get(format!("https://{}", serve(|_| Ok(())))).send().await.unwrap_err();
    assert_eq!(TransportError::from(error).kind(), ErrorKind::ConnectionTimeout);
}

#[tokio::test]
async fn an_error_keeps_its_source_and_its_message_but_not_its_url() {
    let url = format!("http://127.0.0.1:{}/?token=hunter2", free_port());
    let error = failure(Proxies::default(), Options::default(), &url).await;
    assert!(error.source().unwrap().is::<reqwest::Error>());
    assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
    let message = error.to_string();
    assert!(message.starts_with("client error (Connect): tcp connect error: "), "{message}");
}
