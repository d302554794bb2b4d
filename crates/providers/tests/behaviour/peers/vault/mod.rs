//! `vault`, `openBao` and `VaultDynamicSecret` against a real server.

mod dynamic;
mod history;
mod kv;
mod leases;
mod logins;
mod server;

use std::sync::Arc;

use coffer_providers::contract::RemoteRef;
use serde_json::{Value as Json, json};
pub(crate) use server::Server;

use crate::subject::Feature::{Absent, Delete, Empty, Exists, Find, Login, Ownership, Push, Read};
use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, remote_ref};

#[tokio::test]
async fn kv_v1_passes_the_suite() {
    run(false, "suite1", 1).await;
}

#[tokio::test]
async fn kv_v2_passes_the_suite() {
    run(false, "suite2", 2).await;
}

#[tokio::test]
async fn the_open_bao_provider_passes_the_suite() {
    run(true, "suite3", 2).await;
}

async fn run(open_bao: bool, mount: &'static str, version: u8) {
    let (world, server) = (World::default(), Server::shared());
    server.mount(mount, version);
    let mut spec = server.spec(&world, mount, version);
    spec["auth"] = server.app_role(&world, mount, json!({}));
    suite::run(&world, &Engine { server, open_bao, mount, version, spec }).await;
}

struct Engine {
    server: Arc<Server>,
    open_bao: bool,
    mount: &'static str,
    version: u8,
    spec: Json,
}

impl Engine {
    fn path(&self, name: &str) -> String {
        format!("{}/{}{name}", self.mount, if self.version == 2 { "data/" } else { "" })
    }
}

impl Subject for Engine {
    fn key(&self) -> &'static str {
        match self.open_bao {
            false => "vault",
            true => "openBao",
        }
    }

    fn features(&self) -> &'static [Feature] {
        &[Read, Absent, Empty, Find, Push, Exists, Delete, Ownership, Login]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let data = json!({"value": str::from_utf8(value).unwrap()});
        self.server.put(&self.path(name), if self.version == 2 { json!({"data": data}) } else { data });
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let data = self.server.get(&self.path(name));
        data.get("data").unwrap_or(&data)["value"].as_str().map(Vec::from)
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "value")
    }

    fn expire_tokens(&self) {
        self.server.put(&format!("sys/leases/revoke-prefix/auth/{}", self.mount), json!({}));
    }
}
