//! The Chef provider against goiardi, an independent Chef server.

use std::process::Command;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::SigningKey;
use coffer_sim::peers::{Process, free_port, program, request};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, remote_ref, shown};

#[tokio::test]
async fn passes_the_suite_against_goiardi() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port().to_string());
    let url = format!("http://127.0.0.1:{port}");
    let mut command = Command::new(program("goiardi"));
    command
        .args(["-I", "127.0.0.1", "-H", "127.0.0.1", "-P", &port, "-A", "--conf-root"])
        .arg(directory.path());
    let mut process = Process::start("goiardi", &mut command, directory.path());
    process.wait_until(|| request(&url, "GET", "/", &[], "").is_some());
    let key = std::fs::read_to_string(directory.path().join("admin.pem")).unwrap();
    let (world, server) = (World::default(), Goiardi { url, key });
    world.secret("chef", "key", &server.key);
    assert_eq!(server.send("POST", "/data", &json!({"name": "app"})), 201);
    suite::run(&world, &server).await;

    let reader = world.open("chef", &server.spec()).await.unwrap().reader;
    let bag = shown(&reader.get_secret_map(&remote_ref("app", "")).await.unwrap());
    assert_eq!(bag["empty"], r#"{"id":"empty","value":""}"#);
    world.secret("chef", "key", &SigningKey::shared().private_pem);
    let reader = world.open("chef", &server.spec()).await.unwrap().reader;
    assert!(matches!(reader.validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

struct Goiardi {
    url: String,
    key: String,
}

impl Goiardi {
    fn send(&self, method: &str, path: &str, body: &Json) -> u16 {
        let (body, time) = (body.to_string(), format!("{:.0}", jiff::Timestamp::now()));
        let hash = BASE64_STANDARD.encode(digest(&SHA256, body.as_bytes()));
        let text = format!(
            "Method:{method}\nPath:{path}\nX-Ops-Content-Hash:{hash}\nX-Ops-Sign:version=1.3\n\
             X-Ops-Timestamp:{time}\nX-Ops-UserId:admin\nX-Ops-Server-API-Version:1"
        );
        let key = RsaKeyPair::from_der(pem::parse(&self.key).unwrap().contents()).unwrap();
        let mut signature = vec![0; key.public_modulus_len()];
        key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature).unwrap();
        let headers = [
            ("accept", "application/json"),
            ("x-ops-authorization-1", &BASE64_STANDARD.encode(signature)),
            ("x-ops-content-hash", &hash),
            ("x-ops-server-api-version", "1"),
            ("x-ops-sign", "version=1.3"),
            ("x-ops-timestamp", &time),
            ("x-ops-userid", "admin"),
        ];
        request(&self.url, method, path, &headers, &body).unwrap().status
    }
}

impl Subject for Goiardi {
    fn key(&self) -> &'static str {
        "chef"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty]
    }

    fn spec(&self) -> Json {
        let auth = json!({"secretRef": {"privateKeySecretRef": {"name": "chef", "key": "key"}}});
        json!({"serverUrl": format!("{}/", self.url), "username": "admin", "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let item = json!({"id": name, "value": std::str::from_utf8(value).unwrap()});
        if self.send("POST", "/data/app", &item) != 201 {
            assert_eq!(self.send("PUT", &format!("/data/app/{name}"), &item), 200);
        }
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("app/{name}"), "value")
    }
}
