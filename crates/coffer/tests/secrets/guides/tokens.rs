//! The guide to short-lived tokens, against OpenBao's JWT login.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_sim::peers::{OpenBao, Process, request, until};

use super::{Cluster, Guide};

/// Follows the guide. Its generator reaches OpenBao at `url`.
fn follow(guide: Guide, bao: &OpenBao, url: &str) -> (Cluster, Process) {
    let cluster =
        Cluster::start(vec![("BAO_ADDR", bao.url().to_owned()), ("BAO_TOKEN", OpenBao::TOKEN.to_owned())]);
    std::fs::copy(cluster.server.pki().path("sa.pub"), cluster.home.path().join("sa.pub")).expect("copied");
    let operator = cluster.start_operator(&[]);

    let guide = guide.with("https://bao.example.com", url);
    cluster.shell(guide.first_block("sh"));
    cluster.follow(&guide, "token.yaml");
    (cluster, operator)
}

#[test]
fn the_example_logs_in_and_an_audience_of_the_api_server_does_not() {
    let bao = OpenBao::start();
    let (cluster, _operator) = follow(Guide::read("short-lived-tokens"), &bao, bao.url());
    cluster.assert_needs_coffer("openbao", "coffer.dev/identity");
    assert!(cluster.coffer(&["trace", "secret/openbao", "-o", "json"]).stdout.contains("credentialExpires"));

    let identity = format!("coffer.dev/identity=shop audience={}", super::SECOND_AUDIENCE);
    cluster.kubectl.ok(&["annotate", "--overwrite", "webhook/openbao", &identity]);
    cluster.kubectl.ok(&["annotate", "externalsecret/openbao", "force-sync=1"]);
    let failure = until("the failure", || cluster.failure("default", "openbao"));
    assert!(failure.contains("the API server accepts the audience"), "{failure}");
}

/// A program that reads the Secret before each request.
struct Client<'a> {
    cluster: &'a Cluster,
    bao: &'a OpenBao,
    /// The tokens that it has used, the oldest first.
    tokens: Vec<String>,
}

impl Client<'_> {
    /// Sends requests until `is_done`, and fails if OpenBao rejects one.
    fn work_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let api = self.cluster.kubectl.api();
        until(what, || {
            let secret = api.object("/api/v1/namespaces/default/secrets/openbao").expect("the Secret");
            let token =
                BASE64_STANDARD.decode(secret["data"]["token"].as_str().expect("a token")).expect("base64");
            let token = String::from_utf8(token).expect("text");
            assert!(self.is_valid(&token), "the Secret has a dead token while waiting for {what}");

            if self.tokens.last() != Some(&token) {
                self.tokens.push(token);
            }
            is_done(self).then_some(())
        });
    }

    fn is_valid(&self, token: &str) -> bool {
        let response =
            request(self.bao.url(), "GET", "/v1/auth/token/lookup-self", &[("X-Vault-Token", token)], "");
        response.expect("OpenBao responds").status == 200
    }
}

/// Forwards connections to a server, and breaks them while it is down.
struct Relay {
    url: String,
    is_down: Arc<AtomicBool>,
}

impl Relay {
    fn start(server_url: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let relay = Self { url, is_down: Arc::default() };

        let address = server_url.trim_start_matches("http://").to_owned();
        let is_down = relay.is_down.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(&address) else { return };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let [from, to] = [from, to].map(|stream| stream.try_clone().expect("a socket"));
                    let is_down = is_down.clone();
                    std::thread::spawn(move || forward(from, to, &is_down));
                }
            }
        });
        relay
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, is_down: &AtomicBool) {
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if is_down.load(Ordering::Relaxed) || to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    drop(to.shutdown(Shutdown::Both));
}

/// CI exchanges one token with OpenBao. operator/controllers has the expiries, the outage and the restart.
mod long {
    use super::*;

    #[test]
    fn a_client_works_across_five_expiries_an_outage_and_a_restart() {
        let bao = OpenBao::start();
        let relay = Relay::start(bao.url());
        // Each token is replaced 45 seconds before its end, which outlasts a stalled process.
        let guide = Guide::read("short-lived-tokens").with("token_ttl=15m", "token_ttl=60s").with(
            "metadata: {name: openbao}",
            "metadata: {name: openbao, annotations: {coffer.dev/refresh-at: 25%}}",
        );
        let (cluster, mut operator) = follow(guide, &bao, &relay.url);
        let mut client = Client { cluster: &cluster, bao: &bao, tokens: Vec::new() };
        client.work_until("a second token", |client| client.tokens.len() == 2);

        relay.is_down.store(true, Ordering::Relaxed);
        client.work_until("the report of the outage", |_| {
            cluster.failure("default", "openbao").is_some_and(|message| message.contains("valid only until"))
        });
        relay.is_down.store(false, Ordering::Relaxed);
        client.work_until("the recovery", |_| cluster.failure("default", "openbao").is_none());

        operator.kill();
        let _operator = cluster.start_operator(&[]);
        for number in 0..5 {
            client.work_until("an expiry", |client| {
                client.tokens.get(number).is_some_and(|it| !client.is_valid(it))
            });
        }
    }
}
