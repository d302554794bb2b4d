//! A Vault or OpenBao development server with an HTTP and a TLS listener.

use std::process::Command;
use std::sync::{Arc, Weak};

use coffer_sim::peers::{Pki, Process, free_port, program, request, until};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::world::World;

const ROOT_TOKEN: &str = "the-root-token";

pub(crate) struct Server {
    pub(crate) url: String,
    pub(crate) tls_url: String,
    pki: Pki,
    _process: Process,
    _directory: TempDir,
}

impl Server {
    /// The server of all tests that are running. Each test uses its own mounts.
    pub(crate) fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        let server = shared.upgrade().unwrap_or_else(|| Arc::new(Self::start()));
        *shared = Arc::downgrade(&server);
        server
    }

    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let pki = Pki::create(directory.path());
        let [plain, tls, cluster] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let (certificate, key) = (pki.path("apiserver.crt"), pki.path("apiserver.key"));
        let listener = json!({"address": tls, "cluster_address": cluster, "tls_cert_file": certificate, "tls_key_file": key});
        std::fs::write(pki.path("config.json"), json!({"listener": {"tcp": listener}}).to_string()).unwrap();
        let mut command = Command::new(program(crate::VAULT_PROGRAM));
        command
            .env_clear()
            .env("HOME", directory.path())
            // Bundled cloud SDKs must not look for an instance metadata service.
            .envs([("AWS_EC2_METADATA_DISABLED", "true"), ("SNOWFLAKE_DISABLE_PLATFORM_DETECTION", "true")])
            .env("GCE_METADATA_HOST", &plain)
            .args([
                "server",
                "-dev",
                "-dev-no-store-token",
                "-dev-root-token-id",
                ROOT_TOKEN,
                "-dev-listen-address",
                &plain,
                "-config",
            ])
            .arg(pki.path("config.json"));
        let mut process = Process::start(crate::VAULT_PROGRAM, &mut command, directory.path());
        let url = format!("http://{plain}");
        process.wait_until(|| {
            let mounts = request(&url, "GET", "/v1/sys/mounts", &[("X-Vault-Token", ROOT_TOKEN)], "");
            mounts.is_some_and(|response| response.status == 200)
        });
        let server =
            Self { url, tls_url: format!("https://{tls}"), pki, _process: process, _directory: directory };
        let policy = json!({"path": {
            "*": {"capabilities": ["create", "read", "update", "delete", "list"]},
            "login/forbidden": {"capabilities": ["deny"]},
        }});
        server.put("sys/policies/acl/app", json!({"policy": policy.to_string()}));
        server.mount("login", 1);
        server.put("login/proof", json!({"value": "logged in"}));
        server
    }

    /// Calls the API as root. The error is the response body.
    pub(crate) fn call(&self, method: &str, path: &str, body: &Json) -> Result<Json, String> {
        let headers = [("X-Vault-Token", ROOT_TOKEN)];
        let response =
            request(&self.url, method, &format!("/v1/{path}"), &headers, &body.to_string()).unwrap();
        if response.status < 300 {
            Ok(serde_json::from_str(&response.body).unwrap_or_default())
        } else {
            Err(response.body)
        }
    }

    pub(crate) fn put(&self, path: &str, body: Json) -> Json {
        self.call("PUT", path, &body).expect(path)
    }

    /// The `data` at `path`, or null.
    pub(crate) fn get(&self, path: &str) -> Json {
        self.call("GET", path, &json!({})).unwrap_or_default()["data"].take()
    }

    pub(crate) fn mount(&self, path: &str, version: u8) {
        self.put(
            &format!("sys/mounts/{path}"),
            json!({"type": "kv", "options": {"version": version.to_string()}}),
        );
        if version == 2 {
            until("the KV engine", || self.call("GET", &format!("{path}/config"), &json!({})).ok());
        }
    }

    pub(crate) fn enable(&self, method: &str) {
        self.put(&format!("sys/auth/{method}"), json!({"type": method}));
    }

    /// Creates an AppRole with `settings` at its own mount, and returns the store's `auth`.
    pub(crate) fn app_role(&self, world: &World, mount: &str, mut settings: Json) -> Json {
        let role = format!("auth/{mount}/role/app");
        self.put(&format!("sys/auth/{mount}"), json!({"type": "approle"}));
        settings["token_policies"] = "app".into();
        self.put(&role, settings);
        let secret = self.put(&format!("{role}/secret-id"), json!({}));
        let secret = world.secret(mount, "id", secret["data"]["secret_id"].as_str().unwrap());
        json!({"appRole": {"path": mount, "roleId": self.get(&format!("{role}/role-id"))["role_id"], "secretRef": secret}})
    }

    /// A store with the root token.
    pub(crate) fn spec(&self, world: &World, path: &str, version: u8) -> Json {
        let auth = json!({"tokenSecretRef": world.secret("root", "token", ROOT_TOKEN)});
        json!({"server": self.url, "path": path, "version": format!("v{version}"), "auth": auth})
    }

    /// A store that holds `proof` and `forbidden`.
    pub(crate) fn login_spec(&self, auth: Json) -> Json {
        json!({"server": self.tls_url, "caBundle": self.pem("ca.crt"), "path": "login", "version": "v1", "auth": auth})
    }

    pub(crate) async fn assert_login(&self, world: &World, auth: Json) {
        self.assert_login_with("vault", world, auth).await;
    }

    pub(crate) async fn assert_login_with(&self, provider: &str, world: &World, auth: Json) {
        let clients = world.open(provider, &self.login_spec(auth)).await.unwrap();
        assert_eq!(crate::world::read(&clients, "proof", "value").await.unwrap(), "logged in");
    }

    pub(crate) fn pem(&self, file: &str) -> String {
        std::fs::read_to_string(self.pki.path(file)).unwrap()
    }
}
