//! Files that change while the server runs.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coffer_sim::mocks::{Fault, MockServer, Request, Response};
use coffer_sim::peers::{Pki, until};
use serde_json::{Value, json};

use super::authorizers::{Hook, SECRETS};
use super::issuers::MockIssuer;
use super::server::{Client, Files, Server, read};
use super::{Side, document, merged};

const CLIENTS: usize = 4;

#[test]
fn no_request_is_dropped_or_decided_by_two_files() {
    swap_under_load(10, 300);
}

/// Replaces the authorization file `swaps` times under load. Files with odd numbers are invalid and must be rejected.
///
/// Each valid file has two webhooks that are named after its number, and a 403 quotes both names.
/// The first webhook is called for every request, so that swaps happen in the middle of decisions.
fn swap_under_load(swaps: usize, requests: usize) {
    let files = Files::new();
    let hook = Hook::http(|_| Some(Response::json(200, &json!({"status": {"reason": "no"}}))));
    let chain = |number: usize, rest: &[&str]| {
        let first = files.webhook(
            &format!("first-{number}"),
            &hook,
            &json!({"cacheUnauthorizedRequests": false, "timeout": "30s"}),
        );
        let second = files.webhook(&format!("second-{number}"), &hook, &json!({"timeout": "30s"}));
        let rest = rest.iter().map(|name| json!({"type": name, "name": name.to_lowercase()}));
        let authorizers = Value::from_iter([first, second].into_iter().chain(rest));
        document("AuthorizationConfiguration", &json!({"authorizers": authorizers})).to_string()
    };
    let mut server =
        Server::start(Side::Coffer, &files, &[files.flag("authorization-config", chain(0, &["RBAC"]))]);
    let client = server.user("ann");
    let sent = AtomicUsize::new(0);

    for number in 1..=swaps {
        let content = match number % 10 {
            1 => chain(number, &["RBAC"])[..200].to_owned(),
            3 => chain(number, &["AlwaysAllow"]),
            5 => chain(number, &["RBAC", "Node"]),
            7 => chain(number, &["RBAC"]).replace(&format!("/second-{number}"), "/token-auth-file"),
            9 => String::new(),
            _ => chain(number, &["RBAC"]),
        };

        // The numbers of the valid files that are in effect before and after this swap.
        let before = (number - 1) / 2 * 2;
        let after = number / 2 * 2;
        let swapped = AtomicBool::new(false);
        let load = || {
            let mut last = before;
            while sent.load(Ordering::Relaxed) < number * requests / swaps || !swapped.load(Ordering::Relaxed)
            {
                let file = deciding_file(&client);
                assert!(file == last || file == after, "file {file} decided after file {last}");
                assert!(sent.fetch_add(1, Ordering::Relaxed) < requests + 100_000, "the reload never ended");
                last = file;
            }
        };

        std::thread::scope(|scope| {
            for _ in 0..CLIENTS {
                scope.spawn(load);
            }
            files.write("authorization-config", content);
            wait_for_reloads(&server, "authorization", [number / 2, number.div_ceil(2)]);
            swapped.store(true, Ordering::Relaxed);
        });
        assert_eq!(deciding_file(&client), after);
    }

    let log = server.coffer().expect("Coffer").log();
    assert!(log.contains("missing required types: [RBAC]"));
    assert!(
        log.contains("authorizer type Node is not allowed if it was not enabled at initial server startup")
    );
}

#[test]
fn issuers_change_only_when_the_new_file_works() {
    let files = Files::new();
    let issuer = MockIssuer::start();
    let config = |name: &str, changes: Value| {
        let jwt = json!({"issuer": merged(issuer.config(name), &changes), "claimMappings": {"username": {"claim": "sub", "prefix": ""}}});
        document("AuthenticationConfiguration", &json!({"jwt": [jwt]}))
    };
    let mut server =
        Server::start(Side::Coffer, &files, &[files.flag("authentication-config", config("old", json!({})))]);
    // A new token each time, because accepted ones are cached.
    let accepted = |server: &Server, id: &str| {
        ["old", "new"].map(|name| server.user(&issuer.token(name, &json!({"jti": id}))).whoami() != 401)
    };

    let bad_files = [
        (
            merged(config("new", json!({})), &json!({"anonymous": {}})),
            "anonymous: Forbidden: changed from initial configuration file",
        ),
        (config("new", json!({"egressSelectorType": "cluster"})), "remove egressSelectorType"),
        (
            config("new", json!({"discoveryURL": issuer.url("other/moved")})),
            "the discovery document names the issuer",
        ),
        (config("new", json!({})), "status code 503"),
    ];
    for (index, (content, error)) in bad_files.iter().enumerate() {
        issuer.0.inject(error.contains("503").then(|| Fault::Respond(Response::new(503, ""))));
        files.write("authentication-config", content);
        wait_for_reloads(&server, "authentication", [0, index + 1]);
        assert_eq!(accepted(&server, error), [true, false]);
        assert!(server.coffer().expect("Coffer").log().contains(error), "{error}");
    }

    issuer.0.inject(None);
    wait_for_reloads(&server, "authentication", [1, bad_files.len()]);
    assert_eq!(accepted(&server, "last"), [false, true]);
}

#[test]
fn a_replaced_client_ca_applies_to_open_connections() {
    let files = Files::new();
    let mut server = Server::start(Side::Coffer, &files, &[]);
    let next = Pki::create(&files.0.path().join("next"));
    let clients = [server.holder(server.pki(), "old"), server.holder(&next, "new")];
    let codes = || clients.each_ref().map(|client| client.get("/version").0);

    files.write("pki/ca.crt", "damaged");
    until("the error", || server.coffer()?.log().find("cannot reload the file"));
    assert_eq!(codes(), [200, 401]);

    files.write("pki/ca.crt", read(&next, "ca.crt"));
    until("the new CA", || (codes() == [401, 200]).then_some(()));
    until("the recovery", || server.coffer()?.log().find("valid again"));
}

#[test]
fn the_token_file_and_the_ca_of_an_issuer_are_reloaded() {
    let files = Files::new();
    let issuer = MockIssuer::start();
    let foreign = Pki::create(&files.0.path().join("foreign"));
    let flags = [
        files.flag("oidc-ca-file", read(&foreign, "ca.crt")),
        format!("--oidc-issuer-url={}", issuer.url("plain")),
        "--oidc-client-id=cluster".to_owned(),
    ];
    let mut server = Server::start(Side::Coffer, &files, &flags);
    let clients = ["added", &issuer.token("plain", &json!({}))].map(|token| server.user(token));
    let accepted = || clients.each_ref().map(|client| client.whoami() != 401);
    assert_eq!(accepted(), [false, false]);

    files.write("token-auth-file", "damaged");
    until("the error", || server.coffer()?.log().find("cannot reload the file"));
    assert_ne!(server.user("bob").whoami(), 401);

    files.write("token-auth-file", "added,new,new-uid\n");
    files.write("oidc-ca-file", issuer.0.ca_pem());
    until("both files", || (accepted() == [true, true]).then_some(()));
    until("the revocation", || (server.user("ann").whoami() == 401).then_some(()));
}

#[test]
fn the_ca_of_kubelets_is_reloaded() {
    let files = Files::new();
    let kubelet = MockServer::https(|_: &Request| Some(Response::json(200, &json!({"log": "line"}))));
    let pki = Pki::create(&files.0.path().join("kubelets"));
    let flags = [
        files.flag("kubelet-client-certificate", read(&pki, "admin.crt")),
        files.flag("kubelet-client-key", read(&pki, "admin.key")),
        files.flag("kubelet-certificate-authority", read(&pki, "ca.crt")),
    ];
    let server = Server::start(Side::Coffer, &files, &flags);
    let admin = server.user("admin");

    let (host, port) = kubelet.url().trim_start_matches("https://").split_once(':').expect("a port");
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": host}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port.parse::<u16>().expect("a number")}},
    });
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}, "status": status}));
    admin.wait_for("/api/v1/namespaces/default/serviceaccounts/default", 200);
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "app"}]});
    admin.create("/api/v1/namespaces/default/pods", &json!({"metadata": {"name": "p"}, "spec": spec}));

    let log = || admin.get("/api/v1/namespaces/default/pods/p/log");
    let (code, error) = log();
    assert!(code == 500 && error.to_string().contains("certificate"), "{error}");
    files.write("kubelet-certificate-authority", kubelet.ca_pem());
    assert_eq!(log(), (200, json!({"log": "line"})));
}

/// Sends a request that is denied, and returns the number of the file whose webhooks denied it.
fn deciding_file(client: &Client) -> usize {
    let (code, status) = client.get(SECRETS);
    assert_eq!(code, 403, "{status}");
    let number =
        |name| status["message"].as_str()?.split_once(name)?.1.split_once(':')?.0.parse::<usize>().ok();
    assert_eq!(number("first-"), number("second-"), "{status}");
    number("first-").expect("the reasons of both webhooks")
}

fn wait_for_reloads(server: &Server, kind: &str, successes_and_failures: [usize; 2]) {
    until("the reload", || {
        let lines = server.metrics(&format!("apiserver_{kind}_config_controller_automatic_reloads_total"));
        let count =
            |status| lines.iter().find(|line| line.contains(status))?.rsplit(' ').next()?.parse().ok();
        (["success", "failure"].map(|status| count(status).unwrap_or(0_usize)) == successes_and_failures)
            .then_some(())
    });
}

/// CI runs the same code with 10 swaps.
mod long {
    use super::*;

    #[test]
    fn fifty_swaps_under_ten_thousand_requests() {
        swap_under_load(50, 10_000);
    }
}
