//! Vault features that need OpenBao's namespaces, or that no available server has.

use coffer_http::{ErrorKind, TransportError};
use coffer_providers::registry;
use coffer_sim::mocks::{Response, SigningKey, verify_rs256};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, World, read, scope};

/// Accepts every request.
fn server(world: &World, mut spec: Json) -> Json {
    let body = json!({"auth": {"client_token": "issued"}, "data": {"data": {"k": "v"}}});
    world.network.route("vault.test", move |_| Response::json(200, &body).header("x-vault-index", "state"));
    spec["server"] = "https://vault.test".into();
    spec
}

#[tokio::test]
async fn a_store_without_auth_sends_no_token() {
    let mut world = World::default();
    world.environment.variables.insert("VAULT_TOKEN".to_owned(), "the operator's".to_owned());
    for provider in ["vault", "openBao"] {
        let clients = world.open(provider, &server(&world, json!({}))).await.unwrap();
        assert_eq!(read(&clients, "a/b", "k").await.unwrap(), "v");
        assert!(!world.network.reset()[0].headers().contains_key("x-vault-token"));
    }
}

#[tokio::test]
async fn consistency_headers_follow_the_login() {
    let world = World::default();
    let auth = json!({"ldap": {"username": "ann@corp", "secretRef": world.secret("ann", "password", "p")}});
    let spec =
        json!({"auth": auth, "readYourWrites": true, "forwardInconsistent": true, "headers": {"x-own": "1"}});
    let clients = world.open("vault", &server(&world, spec)).await.unwrap();
    assert_eq!(world.network.reset()[0].uri().path(), "/v1/auth/ldap/login/ann%40corp");
    world.network.inject(0..1, Ok(Response::new(412, "")));
    read(&clients, "a/b", "k").await.unwrap();
    let sent = world.network.reset().remove(1);
    let headers = ["x-vault-index", "x-vault-inconsistent", "x-own"].map(|name| &sent.headers()[name]);
    assert_eq!(headers, ["state", "forward-active-node", "1"]);
}

#[tokio::test]
async fn a_google_key_signs_the_login() {
    let (world, key) = (World::default(), SigningKey::shared());
    let file = json!({"type": "service_account", "client_email": "app@p.test", "private_key_id": "1", "private_key": key.private_pem});
    let secret = json!({"secretAccessKeySecretRef": world.secret("gcp", "key", file.to_string())});
    world
        .open("vault", &server(&world, json!({"auth": {"gcp": {"role": "app", "secretRef": secret}}})))
        .await
        .unwrap();
    let login = world.network.reset().remove(0);
    assert_eq!(login.uri().path(), "/v1/auth/gcp/login");
    let body: Json = serde_json::from_slice(login.body()).unwrap();
    let claims = verify_rs256(body["jwt"].as_str().unwrap(), &key.public_der).unwrap();
    assert_eq!([&body["role"], &claims["aud"], &claims["sub"]], ["app", "vault/app", "app@p.test"]);
}

#[tokio::test]
async fn errors_have_vaults_format_without_the_credentials() {
    let world = World::default();
    let auth = json!({"appRole": {"roleId": "r", "secretRef": world.secret("role", "id", "hunter2")}});
    world.network.inject(0..1, Ok(Response::json(400, &json!({"errors": ["invalid secret id hunter2"]}))));
    let error = world.open("vault", &server(&world, json!({"auth": auth}))).await.err().unwrap();
    assert_eq!(
        error.to_string(),
        "Error making API request.\n\nURL: PUT https://vault.test/v1/auth/approle/login\n\
         Code: 400. Errors:\n\n* invalid secret id [redacted]"
    );
}

#[tokio::test]
async fn tls_references_without_a_namespace_prevent_sharing() {
    let (world, directory) = (World::default(), tempfile::tempdir().unwrap());
    let pki = coffer_sim::peers::Pki::create(directory.path());
    world.secret("tls", "tls.crt", std::fs::read(pki.path("admin.crt")).unwrap());
    world.secret("tls", "tls.key", std::fs::read(pki.path("admin.key")).unwrap());
    for (selector, shared) in
        [(json!({"name": "tls"}), false), (json!({"name": "tls", "namespace": NAMESPACE}), true)]
    {
        let spec = server(&world, json!({"tls": {"certSecretRef": selector, "keySecretRef": selector}}));
        let context = world.context_for(scope(true, NAMESPACE));
        registry::store("vault").unwrap().open(&spec, &context).await.unwrap();
        assert_eq!(context.try_share(), shared);
    }
}

#[tokio::test]
async fn open_bao_logs_in_with_a_service_account_but_never_as_the_operator() {
    let world = World::default();
    world.service_account("operator", &[], "the operator's");
    world.secret("stored", "token", "jwt");
    let account = world.service_account("app", &[], "jwt");
    let open = async |auth: Json| {
        world.open("openBao", &server(&world, json!({"auth": {"kubernetes": auth}}))).await
    };
    for (auth, mount) in [
        (json!({"role": "r", "path": "east", "serviceAccountRef": account}), "east"),
        (json!({"role": "r", "secretRef": {"name": "stored"}}), "kubernetes"),
    ] {
        assert_eq!(read(&open(auth).await.unwrap(), "a", "k").await.unwrap(), "v");
        let login = world.network.reset().remove(0);
        assert_eq!(login.uri().path(), format!("/v1/auth/{mount}/login"));
        assert_eq!(serde_json::from_slice::<Json>(login.body()).unwrap(), json!({"role": "r", "jwt": "jwt"}));
    }
    assert!(open(json!({"role": "r"})).await.err().unwrap().to_string().contains("exactly one"));
}

#[tokio::test]
async fn only_a_rejection_blames_the_credentials() {
    let world = World::default();
    let auth = json!({"tokenSecretRef": world.secret("vault", "token", "made-up")});
    let spec = server(&world, json!({"auth": auth}));
    let refused = TransportError::new(ErrorKind::ConnectionRefused, "connection refused");
    let denied = Response::json(403, &json!({"errors": ["permission denied"]}));
    for (fault, is_rejected) in [(Err(refused), false), (Ok(denied), true)] {
        world.network.reset();
        let clients = world.open("vault", &spec).await.unwrap();
        world.network.inject(0..usize::MAX, fault);
        let message = clients.reader.validate().await.map(drop).unwrap_err().message;
        assert_eq!(message.contains("invalid vault credentials"), is_rejected, "{message}");
    }
}

#[cfg(feature = "peers")]
mod peers {
    use super::*;

    #[tokio::test]
    async fn an_empty_auth_namespace_is_the_root() {
        let (world, server) = (World::default(), crate::peers::vault::Server::shared());
        server.put("sys/namespaces/child", json!({}));
        server.put("child/sys/mounts/login", json!({"type": "kv"}));
        server.put("child/login/proof", json!({"value": "in the child"}));
        let mut spec = server.login_spec(server.app_role(&world, "parent", json!({})));
        spec["namespace"] = "child".into();
        assert!(world.open("vault", &spec).await.is_err());
        spec["auth"]["namespace"] = "".into();
        for provider in ["vault", "openBao"] {
            let clients = world.open(provider, &spec).await.unwrap();
            assert_eq!(read(&clients, "proof", "value").await.unwrap(), "in the child");
        }
    }
}

#[tokio::test]
async fn open_bao_sends_extra_headers_but_none_of_its_own() {
    let world = World::default();
    let clients =
        world.open("openBao", &server(&world, json!({"headers": {"X-Team": "shop"}}))).await.unwrap();
    read(&clients, "a/b", "k").await.unwrap();
    assert_eq!(world.network.reset()[0].headers()["x-team"], "shop");
    let own = server(&world, json!({"headers": {"X-Vault-Token": "other"}}));
    assert_eq!(world.open("openBao", &own).await.err().unwrap().message, "X-Vault-* headers are not allowed");
}

#[tokio::test]
async fn open_bao_has_the_logins_of_vault() {
    let world = World::default();
    let secret = world.secret("login", "value", "made-up");
    let keys = json!({"accessKeyIDSecretRef": secret, "secretAccessKeySecretRef": secret});
    let file = json!({"type": "service_account", "client_email": "a@p.test", "private_key_id": "1", "private_key": SigningKey::shared().private_pem});
    let key = json!({"secretAccessKeySecretRef": world.secret("gcp", "key", file.to_string())});
    for (auth, path) in [
        (json!({"ldap": {"username": "ann", "secretRef": secret}}), "/v1/auth/ldap/login/ann"),
        (json!({"iam": {"vaultRole": "app", "secretRef": keys}}), "/v1/auth/aws/login"),
        (json!({"gcp": {"role": "app", "secretRef": key}}), "/v1/auth/gcp/login"),
    ] {
        world.open("openBao", &server(&world, json!({"auth": auth}))).await.unwrap();
        assert_eq!(world.network.reset()[0].uri().path(), path);
    }
}

#[tokio::test]
async fn a_google_login_that_names_a_service_account_never_uses_the_operators_identity() {
    let world = World::default();
    let auth = json!({"gcp": {"role": "app", "serviceAccountRef": world.service_account("app", &[], "jwt")}});
    let error = world.open("vault", &server(&world, json!({"auth": auth}))).await.err().unwrap();
    assert!(error.message.contains("move it into workloadIdentity"), "{error}");
    assert!(world.network.reset().is_empty());
}
