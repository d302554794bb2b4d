//! The remote store: a mock of Vault's KV v2 engine and AppRole login, whose every response is delayed.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use coffer_sim::mocks::{Mock, MockServer, Request, Response};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

pub(crate) const ROLE_ID: &str = "operator";
pub(crate) const SECRET_ID: &str = "secret-of-the-operator";
const LATENCY: Duration = Duration::from_millis(20);
/// Longer than any run, so that no token expires.
const TOKEN_SECONDS: i64 = 24 * 60 * 60;

pub(crate) struct Vault {
    pub(crate) url: String,
    server: MockServer<Tokens>,
    _proxy: AbortOnDropHandle<()>,
}

impl Vault {
    pub(crate) async fn start() -> Self {
        let server = MockServer::http(Tokens::default());
        let address = server.url().trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a loopback port");
        let url = format!("http://{}", listener.local_addr().expect("a bound address"));
        let proxy = tokio::spawn(async move {
            loop {
                let (client, _) = listener.accept().await.expect("a connection");
                tokio::spawn(relay(client, address.clone()));
            }
        });
        Self { url, server, _proxy: AbortOnDropHandle::new(proxy) }
    }

    /// The number of requests so far. Panics if the mock did not model one of them.
    pub(crate) fn requests(&self) -> usize {
        assert_eq!(self.server.unknown(), [""; 0], "the store received requests that it does not model");
        self.server.requests().len()
    }

    pub(crate) fn logins(&self) -> usize {
        self.server.mock().issued
    }
}

/// The properties of the remote secret `name`. Every name exists.
pub(crate) fn properties(name: &str) -> [(&'static str, String); 3] {
    [("host", format!("{name}.db.example")), ("user", name.to_owned()), ("password", format!("{name:x>32}"))]
}

/// Forwards one connection. The mock sends each response in a single small write, which is therefore delayed once.
async fn relay(mut client: TcpStream, address: String) -> io::Result<()> {
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let responses = async {
        let mut buffer = [0; 4096];
        while let length @ 1.. = from_server.read(&mut buffer).await? {
            tokio::time::sleep(LATENCY).await;
            to_client.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = tokio::io::copy(&mut from_client, &mut to_server) => result.map(drop),
        result = responses => result,
    }
}

#[derive(Default)]
struct Tokens {
    issued: usize,
    valid: HashSet<String>,
}

impl Mock for Tokens {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let token = request.header("x-vault-token");
        Some(match request.path.as_str() {
            "/v1/auth/approle/login" => self.log_in(&request.json()),
            _ if !self.valid.contains(token) => {
                Response::json(403, &json!({"errors": ["permission denied"]}))
            }
            "/v1/auth/token/lookup-self" => {
                let expiry = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(TOKEN_SECONDS);
                data(&json!({"type": "service", "ttl": TOKEN_SECONDS, "expire_time": expiry.to_string()}))
            }
            "/v1/auth/token/revoke-self" => {
                self.valid.remove(token);
                Response::new(204, "")
            }
            path => {
                let values = Json::from_iter(properties(path.strip_prefix("/v1/secret/data/")?));
                let metadata = json!({"created_time": "2026-01-01T00:00:00Z", "custom_metadata": null, "deletion_time": "", "destroyed": false, "version": 1});
                data(&json!({"data": values, "metadata": metadata}))
            }
        })
    }
}

impl Tokens {
    fn log_in(&mut self, body: &Json) -> Response {
        if body["role_id"] != ROLE_ID || body["secret_id"] != SECRET_ID {
            return Response::json(400, &json!({"errors": ["invalid role or secret ID"]}));
        }
        self.issued += 1;
        let token = format!("hvs.{:024}", self.issued);
        let auth = json!({"client_token": token, "lease_duration": TOKEN_SECONDS, "renewable": true});
        self.valid.insert(token);
        Response::json(200, &json!({"auth": auth}))
    }
}

fn data(data: &Json) -> Response {
    let body = json!({"request_id": "00000000-0000-0000-0000-000000000000", "lease_id": "", "renewable": false, "lease_duration": 0, "data": data});
    Response::json(200, &body)
}
