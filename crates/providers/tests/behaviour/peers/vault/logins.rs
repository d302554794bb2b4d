//! Login methods and the life of a token.

use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_providers::contract::{FailureKind, Find, ProviderError, Validation};
use coffer_sim::mocks::{MockServer, Request, Response};
use coffer_types::time::Clock as _;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::json;

use super::Server;
use crate::world::{World, read};

const SUBJECT: &str = "system:serviceaccount:team:app";

#[tokio::test]
async fn role_id_wins_over_role_ref() {
    let (world, server) = (World::default(), Server::shared());
    let mut auth = server.app_role(&world, "both", json!({}));
    auth["appRole"]["roleRef"] = world.secret("role", "id", "wrong");
    server.assert_login(&world, auth.clone()).await;
    let role_id = auth["appRole"].as_object_mut().unwrap().remove("roleId").unwrap();
    assert!(matches!(
        world.open("vault", &server.login_spec(auth.clone())).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    world.secret("role", "id", role_id.as_str().unwrap());
    server.assert_login(&world, auth).await;
}

#[tokio::test]
async fn passwords_and_certificates_log_in() {
    let (world, server) = (World::default(), Server::shared());
    server.enable("userpass");
    server.put("auth/userpass/users/ann", json!({"password": " with spaces ", "token_policies": "app"}));
    let user = json!({"username": "ann", "secretRef": world.secret("ann", "password", " with spaces ")});
    server.assert_login(&world, json!({"userPass": user})).await;

    server.enable("cert");
    server.put("auth/cert/certs/app", json!({"certificate": server.pem("ca.crt"), "token_policies": "app"}));
    let [certificate, key] =
        ["admin.crt", "admin.key"].map(|file| world.secret("tls", file, server.pem(file)));
    for (provider, role) in [("vault", ""), ("vault", "app"), ("openBao", "app")] {
        server
            .assert_login_with(
                provider,
                &world,
                json!({"cert": {"vaultRole": role, "clientCert": certificate, "secretRef": key}}),
            )
            .await;
    }
}

#[tokio::test]
async fn jwts_log_in() {
    let (world, server) = (World::default(), Server::shared());
    let token = service_account_token(&world, &server);
    server.enable("jwt");
    server.put(
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [server.pem("sa.pub")], "jwt_supported_algs": ["ES256"]}),
    );
    let role =
        json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "app"});
    server.put("auth/jwt/role/app", role);
    let stored = json!({"jwt": {"role": "app", "secretRef": world.secret("jwt", "token", &token)}});
    for provider in ["vault", "openBao"] {
        server.assert_login_with(provider, &world, stored.clone()).await;
    }
    let source = json!({"serviceAccountRef": world.service_account("app", &[], &token)});
    server
        .assert_login(&world, json!({"jwt": {"role": "app", "kubernetesServiceAccountToken": source}}))
        .await;
    assert_eq!(*world.cluster.token_requests.lock(), [(vec!["vault".to_owned()], 600)]);
}

#[tokio::test]
async fn service_account_tokens_of_each_source_log_in() {
    let (world, server) = (World::default(), Server::shared());
    let token = service_account_token(&world, &server);
    let reviewer = MockServer::https(|request: &Request| {
        let status =
            json!({"authenticated": true, "audiences": ["vault"], "user": {"username": SUBJECT, "uid": "1"}});
        request.path.ends_with("/tokenreviews").then(|| Response::json(201, &json!({"status": status})))
    });
    server.enable("kubernetes");
    let config = json!({
        "kubernetes_host": reviewer.url(), "kubernetes_ca_cert": reviewer.ca_pem(),
        "pem_keys": [server.pem("sa.pub")], "disable_local_ca_jwt": true,
    });
    server.put("auth/kubernetes/config", config);
    let role = json!({
        "bound_service_account_names": "app", "bound_service_account_namespaces": "team",
        "audience": "vault", "token_policies": "app",
    });
    server.put("auth/kubernetes/role/app", role);

    let by_account = json!({"role": "app", "serviceAccountRef": world.service_account("app", &[], &token)});
    server.assert_login(&world, json!({"kubernetes": by_account})).await;
    // Without permission to request tokens, the account's own Secret is used.
    world.cluster.tokens.lock().clear();
    world.secret("legacy", "token", &token);
    world.cluster.accounts.lock().get_mut("app").unwrap().secrets.push("legacy".to_owned());
    server.assert_login(&world, json!({"kubernetes": by_account})).await;
    server
        .assert_login(&world, json!({"kubernetes": {"role": "app", "secretRef": {"name": "legacy"}}}))
        .await;
    world.service_account("operator", &[], &token);
    server.assert_login(&world, json!({"kubernetes": {"role": "app"}})).await;
}

#[tokio::test]
async fn forbidden_keys_do_not_multiply_logins() {
    let server = Server::shared();
    let world = World::default();
    let clients =
        world.open("vault", &server.login_spec(server.app_role(&world, "denied", json!({})))).await.unwrap();
    let logins_after_reads = async || {
        for _ in 0..5 {
            assert!(matches!(
                read(&clients, "forbidden", "").await,
                Err(ProviderError { kind: FailureKind::Auth, .. })
            ));
        }
        assert_eq!(clients.reader.validate().await, Ok(Validation::Ready));
        world.cluster.calls.lock().iter().filter(|(call, _)| *call == "Login").count()
    };
    assert_eq!(logins_after_reads().await, 1);
    // From now on, tokens may not even look themselves up.
    server.put("auth/denied/role/app", json!({"token_policies": "nothing", "token_no_default_policy": true}));
    server.put("sys/leases/revoke-prefix/auth/denied", json!({}));
    assert_eq!(logins_after_reads().await, 2);
}

#[tokio::test]
async fn replaced_and_closed_tokens_are_revoked() {
    let (world, server) = (World::default(), Server::shared());
    let auth = server.app_role(&world, "revoked", json!({"token_ttl": "1h"}));
    let clients = world.open("vault", &server.login_spec(auth)).await.unwrap();
    let token_after = async |seconds| {
        world.clock.advance(Duration::from_secs(seconds));
        read(&clients, "proof", "value").await.unwrap();
        world.network.reset().pop().unwrap().headers()["x-vault-token"].to_str().unwrap().to_owned()
    };
    let is_valid = |token: &str| server.call("PUT", "auth/token/lookup", &json!({"token": token})).is_ok();
    let first = token_after(0).await;
    assert_eq!(token_after(359).await, first);
    let second = token_after(1).await;
    assert_eq!((is_valid(&first), is_valid(&second)), (false, true));
    clients.reader.close().await;
    assert!(!is_valid(&second));
}

#[tokio::test]
async fn a_token_with_few_uses_serves_many_concurrent_reads() {
    let server = Server::shared();
    for (version, logins) in [(1, 30), (2, 6)] {
        let (world, mount) = (World::default(), format!("uses{version}"));
        server.mount(&mount, version);
        let path = format!("{mount}/{}k", if version == 2 { "data/" } else { "" });
        server.put(&path, json!({"data": {"a": "b"}}));
        let mut spec = server.spec(&world, &mount, version);
        spec["auth"] = server.app_role(&world, &mount, json!({"token_num_uses": 5}));
        let clients = world.open("vault", &spec).await.unwrap();
        let reads = futures::future::join_all((0..30).map(|_| read(&clients, "k", ""))).await;
        assert_eq!(reads.iter().filter(|read| read.is_ok()).count(), 30, "{reads:?}");
        assert_eq!(world.cluster.calls.lock().iter().filter(|(call, _)| *call == "Login").count(), logins);
    }
}

#[tokio::test]
async fn open_bao_finds_nothing_in_an_empty_folder() {
    let (world, server) = (World::default(), Server::shared());
    let find = Find { path: Some("nothing-here".to_owned()), name: Some(".*".to_owned()), ..Find::default() };
    for (mount, is_mounted) in [("login", true), ("no-such-mount", false)] {
        let clients = world.open("openBao", &server.spec(&world, mount, 1)).await.unwrap();
        let found = clients.reader.get_all_secrets(&find).await;
        assert_eq!(found.map(|found| found.len()).ok(), is_mounted.then_some(0));
    }
}

fn service_account_token(world: &World, server: &Server) -> String {
    let now = world.clock.now().as_second();
    let account = json!({"namespace": "team", "serviceaccount": {"name": "app", "uid": "1"}});
    let claims =
        json!({"sub": SUBJECT, "aud": ["vault"], "iat": now, "exp": now + 600, "kubernetes.io": account});
    let signed = [json!({"alg": "ES256"}), claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let key = PrivatePkcs8KeyDer::from_pem_slice(server.pem("sa.key").as_bytes()).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_pkcs8_der()).unwrap();
    let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}
