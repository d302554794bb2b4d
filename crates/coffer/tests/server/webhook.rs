//! A webhook server for tests: HTTP/1.1 over TLS, with one thread for each connection. It can also misbehave: respond
//! with anything, hang, never end its response, or redirect.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use coffer_sim::peers::Pki;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Converts objects to the given API version.
type Convert = fn(&str, Vec<Value>) -> Result<Vec<Value>, String>;

/// Returns the reply to a request, given its path and body.
type Handler = dyn Fn(&str, Value) -> Reply + Send + Sync;

/// How the webhook responds to a request.
pub(crate) enum Reply {
    /// Status 200 with a JSON body.
    Json(Value),
    /// Any response: the status code with its reason, more header lines, and the body.
    Raw(&'static str, &'static str, Vec<u8>),
    /// No response, for longer than any client waits.
    Hang,
    /// The start of a response, and then nothing.
    HangInside,
    /// No response, and the connection is closed.
    Close,
    /// A response whose body never ends.
    Flood,
}

/// A running webhook. It serves until the test process ends.
pub(crate) struct Webhook {
    pub(crate) pki: Pki,
    _directory: TempDir,
    port: u16,
}

impl Webhook {
    /// Starts a conversion webhook.
    pub(crate) fn converting(convert: Convert) -> Self {
        Self::start(move |_, review| Reply::Json(conversion(&review, convert)))
    }

    /// Starts a webhook that replies with what `handler` returns. For the path `/caller`, the body that the handler
    /// receives has the client's credentials in its member `caller`.
    pub(crate) fn start(handler: impl Fn(&str, Value) -> Reply + Send + Sync + 'static) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(directory.path());
        let chain = CertificateDer::from_pem_file(pki.path("apiserver.crt")).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(pki.path("apiserver.key")).expect("a key");

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(pki.path("ca.crt")).expect("a certificate")).expect("a root");
        let clients =
            rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(clients.allow_unauthenticated().build().expect("a verifier"))
            .with_single_cert(vec![chain], key)
            .expect("a configuration");
        let config = Arc::new(config);

        let handler: Arc<Handler> = Arc::new(handler);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (config, handler) = (Arc::clone(&config), Arc::clone(&handler));
                std::thread::spawn(move || serve(stream, config, &*handler));
            }
        });
        Self { pki, _directory: directory, port }
    }

    /// The URL of a path on this webhook.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }

    /// The CA certificate in base64, for the field `caBundle`.
    pub(crate) fn bundle(&self) -> String {
        let pem = std::fs::read(self.pki.path("ca.crt")).expect("a certificate");
        base64::engine::general_purpose::STANDARD.encode(pem)
    }
}

type Stream = rustls::StreamOwned<rustls::ServerConnection, TcpStream>;

/// Serves requests until the connection ends.
fn serve(stream: TcpStream, config: Arc<rustls::ServerConfig>, handler: &Handler) {
    let connection = rustls::ServerConnection::new(config).expect("a connection");
    let mut reader = BufReader::new(rustls::StreamOwned::new(connection, stream));
    loop {
        let mut length = 0;
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            match reader.read_line(&mut line) {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
            let line = line.trim_end().to_owned();
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().expect("a length");
            }
            if line.is_empty() && !head.is_empty() {
                break;
            }
            head.push(line);
        }

        let mut body = vec![0; length];
        if reader.read_exact(&mut body).is_err() {
            return;
        }

        let path = head[0].split_ascii_whitespace().nth(1).unwrap_or_default();
        let path = path.split('?').next().unwrap_or_default();
        // A client that follows a redirect sends no body.
        let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if path == "/caller" {
            let mut headers = head.iter().filter_map(|line| line.split_once(": "));
            let header =
                headers.find(|(name, _)| name.eq_ignore_ascii_case("authorization")).map(|(_, value)| value);
            body["caller"] =
                json!({"header": header, "certificate": reader.get_ref().conn.peer_certificates().is_some()});
        }

        if send(reader.get_mut(), handler(path, body)).is_none() {
            return;
        }
    }
}

/// Writes a reply. Returns `None` if the connection is to be closed.
fn send(stream: &mut Stream, reply: Reply) -> Option<()> {
    let (code, headers, body) = match reply {
        Reply::Json(body) => ("200 OK", "content-type: application/json\r\n", body.to_string().into_bytes()),
        Reply::Raw(code, headers, body) => (code, headers, body),
        Reply::Hang => {
            std::thread::sleep(HANG_TIME);
            return None;
        }
        Reply::HangInside => {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{").ok()?;
            stream.flush().ok()?;
            std::thread::sleep(HANG_TIME);
            return None;
        }
        Reply::Close => return None,
        Reply::Flood => {
            stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").ok()?;
            let chunk = format!("1000\r\n{}\r\n", " ".repeat(0x1000));
            loop {
                stream.write_all(chunk.as_bytes()).and_then(|()| stream.flush()).ok()?;
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    };

    let head = format!("HTTP/1.1 {code}\r\n{headers}content-length: {}\r\n\r\n", body.len());
    stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body)).ok()?;
    stream.flush().ok()
}

/// How long a hanging webhook waits. A webhook's timeout can be at most 30 seconds.
const HANG_TIME: Duration = Duration::from_secs(35);

/// The response to a ConversionReview.
fn conversion(review: &Value, convert: Convert) -> Value {
    let request = &review["request"];
    let desired = request["desiredAPIVersion"].as_str().expect("a version");
    let objects = request["objects"].as_array().expect("objects").clone();
    let uid = &request["uid"];
    let response = match convert(desired, objects) {
        Ok(objects) => json!({"uid": uid, "convertedObjects": objects, "result": {"status": "Success"}}),
        Err(message) => json!({"uid": uid, "result": {"status": "Failure", "message": message}}),
    };
    json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response})
}
