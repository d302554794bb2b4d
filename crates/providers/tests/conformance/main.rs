//! The Vault tests against HashiCorp Vault, with the logins that OpenBao lacks: `cargo xtask conformance vault`.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

#[path = "../behaviour/network.rs"]
mod network;
#[path = "../behaviour/subject.rs"]
mod subject;
#[path = "../behaviour/suite.rs"]
mod suite;
#[path = "../behaviour/vault/mod.rs"]
mod vault;
#[path = "../behaviour/world.rs"]
mod world;

use std::process::Command;

use coffer_sim::peers::{Moto, Process, free_port, program};
use serde_json::json;
use vault::Server;
use world::World;

const VAULT_PROGRAM: &str = "vault";

#[tokio::test]
async fn an_aws_identity_logs_in() {
    let (mut world, server, moto) = (World::default(), Server::shared(), Moto::start());
    world
        .environment
        .variables
        .extend(moto.environment().into_iter().map(|(name, value)| (name.to_owned(), value)));
    let (id, secret) = moto.require_signatures();
    server.enable("aws");
    let config = json!({
        "sts_endpoint": moto.url(), "iam_endpoint": moto.url(), "endpoint": moto.url(),
        "sts_region": "us-east-1", "iam_server_id_header_value": "vault.test",
        "access_key": id, "secret_key": secret,
    });
    server.put("auth/aws/config/client", config);
    let role = json!({
        "auth_type": "iam", "bound_iam_principal_arn": "arn:aws:iam::123456789012:*",
        "resolve_aws_unique_ids": false, "token_policies": "app",
    });
    server.put("auth/aws/role/app", role);
    let keys = json!({
        "accessKeyIDSecretRef": world.secret("aws", "id", id),
        "secretAccessKeySecretRef": world.secret("aws", "secret", secret),
    });
    let auth = json!({"iam": {"vaultRole": "app", "vaultAwsIamServerID": "vault.test", "secretRef": keys}});
    server.assert_login(&world, auth.clone()).await;
    world.secret("aws", "secret", "wrong");
    assert!(world.open("vault", &server.login_spec(auth)).await.is_err());
}

#[tokio::test]
async fn an_ldap_user_logs_in() {
    let (world, server, directory) = (World::default(), Server::shared(), tempfile::tempdir().unwrap());
    let (config, address) = (directory.path().join("slapd.conf"), format!("127.0.0.1:{}", free_port()));
    let database = "database ldif\nsuffix cn=people\nrootdn cn=ann,cn=people\nrootpw hunter2";
    std::fs::write(&config, format!("{database}\ndirectory {}\n", directory.path().display())).unwrap();
    let url = format!("ldap://{address}");
    let mut command = Command::new(program("slapd"));
    let mut slapd =
        Process::start("slapd", command.args(["-d", "none", "-h", &url, "-f"]).arg(config), directory.path());
    slapd.wait_until(|| std::net::TcpStream::connect(&address).is_ok());
    server.enable("ldap");
    let config =
        json!({"url": url, "userdn": "cn=people", "username_as_alias": true, "token_policies": "app"});
    server.put("auth/ldap/config", config);
    let auth = json!({"ldap": {"username": "ann", "secretRef": world.secret("ann", "password", "hunter2")}});
    server.assert_login(&world, auth.clone()).await;
    world.secret("ann", "password", "wrong");
    assert!(world.open("vault", &server.login_spec(auth)).await.is_err());
}
