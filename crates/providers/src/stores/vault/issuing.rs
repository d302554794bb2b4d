//! Keeps a read-only caller from the paths at which a GET issues a credential.
//!
//! A `v1` store can name any engine, and plugins are unknown, so only the engines that are known to be harmless are read.

use parking_lot::Mutex;

use super::Api;
use crate::contract::Result;

/// The types of the engines in which no GET issues anything.
const HARMLESS: [&str; 9] =
    ["approle", "cubbyhole", "generic", "kv", "ns_cubbyhole", "pki", "ssh", "totp", "transit"];
/// The folders in which an engine returns the present password of a static role.
const STATIC_ROLES: [&str; 2] = ["static-cred/", "static-creds/"];

/// The path and the type of each mount that a client has looked up.
#[derive(Default)]
pub(super) struct Engines(Mutex<Vec<(String, String)>>);

impl Engines {
    /// Fails if the caller is read-only and a GET of `path` may issue a credential.
    pub(super) async fn admit(&self, api: &Api, path: &str) -> Result<()> {
        let context = api.context();
        if !context.is_read_only() {
            return Ok(());
        }
        let known = self.0.lock().iter().find(|(mount, _)| path.starts_with(mount)).cloned();
        let (mount, engine) = match known {
            Some(known) => known,
            None => {
                let found = api.mount_of(path).await?;
                let (Some(mount), Some(engine)) = (found["path"].as_str(), found["type"].as_str()) else {
                    return context.allow_effect(
                        "the path may issue a credential: sys/internal/ui/mounts does not show its engine. Check that \
                         the mount exists, and that the login's policy covers it",
                    );
                };
                // With this option, each read of a KV engine creates a lease.
                let is_leased = found["options"]["leased_passthrough"] == "true";
                let found = (
                    mount.to_owned(),
                    if is_leased { format!("leased {engine}") } else { engine.to_owned() },
                );
                if mount.ends_with('/') && path.starts_with(mount) {
                    self.0.lock().push(found.clone());
                }
                found
            }
        };

        // The path may begin with a namespace, which the mount's does not.
        let rest = path.split_once(&mount).map_or("", |(_, rest)| rest);
        if HARMLESS.contains(&&*engine) || STATIC_ROLES.iter().any(|it| rest.starts_with(it)) {
            return Ok(());
        }
        context
            .allow_effect(&format!("in an engine of the type {engine}, each read can issue a new credential"))
    }
}
