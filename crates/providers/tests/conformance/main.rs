//! The Vault tests against HashiCorp Vault, with the logins that OpenBao lacks: `cargo xtask conformance vault`.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

#[path = "../behaviour/injection.rs"]
mod injection;
#[path = "../behaviour/network.rs"]
mod network;
#[path = "../behaviour/subject.rs"]
mod subject;
#[path = "../behaviour/suite.rs"]
mod suite;
#[path = "../behaviour/peers/vault/mod.rs"]
mod vault;
#[path = "../behaviour/world.rs"]
mod world;

use std::path::Path;
use std::process::Command;

use coffer_sim::peers::{Moto, Process, free_port, program, run};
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
    let (_slapd, url) = start_ldap(directory.path());
    server.enable("ldap");
    let config =
        json!({"url": url, "userdn": "cn=people", "username_as_alias": true, "token_policies": "app"});
    server.put("auth/ldap/config", config);
    let auth = json!({"ldap": {"username": "ann", "secretRef": world.secret("ann", "password", "hunter2")}});
    server.assert_login(&world, auth.clone()).await;
    world.secret("ann", "password", "wrong");
    assert!(world.open("vault", &server.login_spec(auth)).await.is_err());
}

/// Starts OpenLDAP with one user and returns its URL.
fn start_ldap(directory: &Path) -> (Process, String) {
    let config = "objectclass ( 2.5.6.14 NAME 'device' SUP top STRUCTURAL MUST cn MAY userPassword )\n\
                  database ldif\nsuffix cn=ann,cn=people\ndirectory .\n";
    let user = "dn: cn=ann,cn=people\nobjectClass: device\ncn: ann\nuserPassword: hunter2\n";
    std::fs::write(directory.join("slapd.conf"), config).unwrap();
    std::fs::write(directory.join("user"), user).unwrap();
    // The Debian package is only unpacked, together with its libraries.
    let executable = program("slapd").canonicalize().unwrap();
    let libraries = executable.with_file_name(format!("../lib/{}-linux-gnu", std::env::consts::ARCH));
    let slapd = |arguments: [&str; 4]| {
        let mut command = Command::new(&executable);
        command
            .current_dir(directory)
            .env("LD_LIBRARY_PATH", &libraries)
            .args(arguments)
            .args(["-f", "slapd.conf"]);
        command
    };
    let added = run(&mut slapd(["-T", "add", "-l", "user"]));
    assert_eq!(added.code, 0, "{}", added.stderr);
    let address = format!("127.0.0.1:{}", free_port());
    let url = format!("ldap://{address}");
    let mut process = Process::start("slapd", &mut slapd(["-d", "none", "-h", &url]), directory);
    process.wait_until(|| std::net::TcpStream::connect(&address).is_ok());
    (process, url)
}
