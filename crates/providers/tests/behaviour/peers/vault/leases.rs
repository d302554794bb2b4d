//! A token outlives its client if a lease may depend on it.

use std::time::Duration;

use coffer_http::TransportError;
use coffer_providers::contract::Clients;
use coffer_providers::registry;
use coffer_sim::mocks::{MockServer, Request, Response};
use futures::FutureExt as _;
use serde_json::{Value as Json, json};

use super::Server;
use crate::world::{WithSpec as _, World, read};

/// A store on a RabbitMQ engine at `mount`, whose `creds/worker` creates a user with a lease.
async fn rabbit_store(world: &World, server: &Server, mount: &str, url: &str, role: Json) -> Clients {
    server.put(&format!("sys/mounts/{mount}"), json!({"type": "rabbitmq"}));
    let connection =
        json!({"connection_uri": url, "username": "u", "password": "p", "verify_connection": false});
    server.put(&format!("{mount}/config/connection"), connection);
    server.put(&format!("{mount}/roles/worker"), json!({"tags": "worker"}));
    let mut spec = server.spec(world, mount, 1);
    spec["auth"] = server.app_role(world, mount, role);
    world.open("vault", &spec).await.unwrap()
}

/// The token of the last request.
fn last_token(world: &World) -> String {
    world.network.reset().pop().unwrap().headers()["x-vault-token"].to_str().unwrap().to_owned()
}

fn is_valid(server: &Server, token: &str) -> bool {
    server.call("PUT", "auth/token/lookup", &json!({"token": token})).is_ok()
}

#[tokio::test]
async fn a_token_with_a_lease_survives_its_replacement_and_shutdown() {
    let server = Server::shared();
    let rabbit = MockServer::http(|_: &Request| Some(Response::new(204, "")));
    // A token is replaced early, so that its leases get most of its lifetime, and never has its last use.
    for (mount, role, wait) in
        [("aging", json!({"token_ttl": "1h"}), 360), ("counted", json!({"token_num_uses": 2}), 0)]
    {
        let world = World::default();
        let clients = rabbit_store(&world, &server, mount, rabbit.url(), role).await;
        let mut tokens = Vec::new();
        for _ in 0..2 {
            read(&clients, "creds/worker", "username").await.unwrap();
            tokens.push(last_token(&world));
            world.clock.advance(Duration::from_secs(wait));
        }
        clients.reader.close().await;
        assert!(tokens[0] != tokens[1] && tokens.iter().all(|token| is_valid(&server, token)), "{mount}");
    }
    assert!(rabbit.requests().iter().all(|sent| sent.request.method != "DELETE"));
}

#[tokio::test]
async fn a_token_is_revoked_only_if_every_response_ruled_out_a_lease() {
    let (world, server) = (World::default(), Server::shared());
    let spec = server.login_spec(server.app_role(&world, "doubted", json!({})));
    for (fault, survives) in [
        (Ok(Response::json(404, &json!({"errors": []}))), false),
        (Ok(Response::json(200, &json!({"lease_id": "", "auth": null, "data": {}}))), false),
        (Ok(Response::json(200, &json!({"wrap_info": {"token": "t"}, "request_id": ""}))), true),
        (Ok(Response::new(200, r#"{"lease_id":"#)), true),
        (Ok(Response::new(504, "")), true),
        (Err(TransportError::timed_out(30)), true),
    ] {
        let clients = world.open("vault", &spec).await.unwrap();
        world.network.inject(0..usize::MAX, fault);
        read(&clients, "proof", "value").await.unwrap_err();
        let token = last_token(&world);
        clients.reader.close().await;
        assert_eq!(is_valid(&server, &token), survives);
    }

    let clients = world.open("vault", &spec).await.unwrap();
    assert!(read(&clients, "proof", "value").now_or_never().is_none());
    let token = last_token(&world);
    clients.reader.close().await;
    assert!(is_valid(&server, &token), "a cancelled request may have created a lease");
}

#[tokio::test]
async fn a_failed_generator_revokes_its_token_only_without_a_child() {
    let (world, server) = (World::default(), Server::shared());
    let provider = server.login_spec(server.app_role(&world, "failing", json!({})));
    // The first response has no `data`, which is the default `resultType`.
    for (path, survives) in [("auth/token/create", true), ("no/such/path", false)] {
        let spec = json!({"provider": provider, "path": path, "method": "POST"});
        let generator = registry::generator("VaultDynamicSecret").unwrap();
        assert!(generator.issue(&spec, &world.context()).await.is_err());
        assert_eq!(is_valid(&server, &last_token(&world)), survives, "{path}");
    }
}

#[tokio::test]
async fn a_token_from_a_caching_proxy_is_never_revoked() {
    let (world, server) = (World::default(), Server::shared());
    let spec = server.login_spec(server.app_role(&world, "cached", json!({})));
    let login = Response::json(200, &json!({"auth": {"client_token": "shared"}}));
    world.network.inject(0..1, Ok(login.header("x-cache", "MISS")));
    world.open("vault", &spec).await.unwrap().reader.close().await;
    assert_eq!(world.network.reset().len(), 1);
}
