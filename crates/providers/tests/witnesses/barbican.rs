//! The Barbican provider against the real Barbican and Keystone.

use std::collections::BTreeMap;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Options;
use coffer_providers::client::Request;
use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::peers::{Process, free_port, program, request};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, remote_ref};

const PASSWORD: &str = "keystone-password";

#[tokio::test]
async fn passes_the_suite_against_barbican_and_keystone() {
    let (world, home, ports) = (World::default(), tempfile::tempdir().unwrap(), [free_port(), free_port()]);
    let [keystone, barbican] = ports.map(|port| format!("http://127.0.0.1:{port}"));
    let mut processes = [("keystone", ports[0]), ("barbican", ports[1])].map(|(service, port)| {
        let mut command = Command::new(program("barbican"));
        command.env_clear().env("HOME", home.path()).current_dir(home.path());
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_barbican.py"));
        Process::start(service, command.args([service, &port.to_string(), &keystone, PASSWORD]), home.path())
    });
    for (process, url) in processes.iter_mut().zip([&keystone, &barbican]) {
        process.wait_until(|| request(url, "GET", "/", &[], "").is_some());
    }
    let cloud = Cloud { token: token(&world, &keystone).await, keystone, barbican, ids: Mutex::default() };
    let service = cloud.post(&cloud.keystone, "/v3/services", &json!({"service": {"type": "key-manager"}}));
    let endpoint =
        json!({"service_id": service["service"]["id"], "interface": "public", "url": cloud.barbican});
    cloud.post(&cloud.keystone, "/v3/endpoints", &json!({"endpoint": endpoint}));
    world.secret("keystone", "password", PASSWORD);
    suite::run(&world, &cloud).await;

    // Barbican's pages have at most 100 secrets.
    (0..100).for_each(|number| cloud.seed(&format!("paged{number}"), b"value"));
    let reader = world.open("barbican", &cloud.spec()).await.unwrap().reader;
    assert_eq!(reader.get_all_secrets(&cloud.find("^paged")).await.unwrap().len(), 100);
    // `coffer store check` relies on this text.
    let error = reader.get_secret(&remote_ref("coffer-store-check", "")).await.unwrap_err();
    assert!(error.to_string().starts_with("no secret found"), "{error}");

    world.secret("keystone", "password", "wrong");
    assert!(matches!(
        world.open("barbican", &cloud.spec()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

async fn token(world: &World, keystone: &str) -> String {
    let domain = json!({"id": "default"});
    let user = json!({"name": "admin", "password": PASSWORD, "domain": domain});
    let identity = json!({"methods": ["password"], "password": {"user": user}});
    let body =
        json!({"auth": {"identity": identity, "scope": {"project": {"name": "admin", "domain": domain}}}});
    let http = world.context().http("Keystone", Options::default()).unwrap();
    let response = http.send("Login", Request::post(format!("{keystone}/v3/auth/tokens")).json(&body)).await;
    response.unwrap().header("x-subject-token").unwrap().to_owned()
}

struct Cloud {
    keystone: String,
    barbican: String,
    token: String,
    /// The UUID of the latest secret of each name.
    ids: Mutex<BTreeMap<String, String>>,
}

impl Cloud {
    fn post(&self, url: &str, path: &str, body: &Json) -> Json {
        let headers = [("content-type", "application/json"), ("x-auth-token", &self.token)];
        let response = request(url, "POST", path, &headers, &body.to_string()).unwrap();
        assert_eq!(response.status, 201, "{}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }
}

impl Subject for Cloud {
    fn key(&self) -> &'static str {
        "barbican"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Binary, Feature::Find]
    }

    fn spec(&self) -> Json {
        let password = json!({"secretRef": {"name": "keystone", "key": "password"}});
        let auth = json!({"username": {"value": "admin"}, "password": password});
        json!({"authURL": self.keystone, "tenantName": "admin", "domainName": "Default", "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let secret = json!({
            "name": name, "payload": BASE64_STANDARD.encode(value),
            "payload_content_type": "application/octet-stream", "payload_content_encoding": "base64",
        });
        let created = self.post(&self.barbican, "/v1/secrets", &secret);
        let (_, id) = created["secret_ref"].as_str().unwrap().rsplit_once('/').unwrap();
        self.ids.lock().insert(name.to_owned(), id.to_owned());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        let ids = self.ids.lock();
        remote_ref(&ids.get(name).cloned().unwrap_or_else(|| name.replace("existing", &ids["existing"])), "")
    }
}
