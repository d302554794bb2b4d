//! Delivers Secrets and ConfigMaps to a plain process, as variables and files. This is the library behind `coffer run`.

mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::process::Held;
use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Sleep};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::data_object::DataObject;
use crate::env::limits;
use crate::manager::table::{Key, Kind};
use crate::manager::{Immutable, ObjectManager, Strategy};
use crate::volume::payload::{FileProjection, Payload};
pub use directory::Directory;

/// How often the Secrets and ConfigMaps of `coffer run` are read again, which repairs lost events and serves a user who
/// may not watch.
const POLL: Duration = Duration::from_secs(30);

/// The Secrets and ConfigMaps that a process gets, and in which form.
#[derive(Default)]
pub struct Request {
    /// The objects of which every key becomes a variable. A later object overrides an earlier one.
    pub env_from: Vec<Key>,
    /// Single variables by name, each with the object and key of its value. They override the variables of `env_from`.
    pub env: BTreeMap<String, (Key, String)>,
    /// The objects of which every key becomes a file.
    pub mounts: Vec<Key>,
    /// Whether to watch for changes.
    pub watch: bool,
}

/// The variables and files that a process gets from its Secrets and ConfigMaps at one moment.
#[derive(PartialEq)]
pub struct Values {
    variables: BTreeMap<String, SecretBytes>,
    /// The files of each mounted object, by the object's name.
    volumes: BTreeMap<String, Payload>,
}

impl Values {
    /// Whether `other` has the same environment variables, whatever its files are.
    pub fn has_variables_of(&self, other: &Self) -> bool {
        self.variables == other.variables
    }

    /// Returns the environment variables, or an error if the kernel would not start a process with them.
    pub fn variables(&self) -> Result<Vec<(String, SecretBytes)>, String> {
        // The kernel limits arguments and environment to a quarter of the stack limit, but at most 6 MiB.
        let stack = rustix::process::getrlimit(rustix::process::Resource::Stack).current.unwrap_or(u64::MAX);
        let variables = Vec::from_iter(self.variables.clone());
        limits::check(&variables, &[], (stack / 4).clamp(128 << 10, 6 << 20) as usize).map(|()| variables)
    }
}

/// Keeps the variables and files that a process gets from Secrets and ConfigMaps up to date.
pub struct Subscription {
    request: Request,
    keys: BTreeSet<Key>,
    /// The last version of each object that had all the keys that `env` names. It is kept after the object is deleted.
    known: BTreeMap<Key, Arc<DataObject>>,
    manager: ObjectManager,
    changed: UnboundedReceiver<Key>,
    clock: Arc<dyn Clock>,
    poll: Sleep,
}

impl Subscription {
    /// Reads every object once and, if the request says so, starts watching them. The read needs only the permission
    /// `get`.
    pub async fn start(
        client: kube::Client,
        clock: Arc<dyn Clock>,
        request: Request,
    ) -> Result<Self, ApiError> {
        let strategy = if request.watch { Strategy::Watch } else { Strategy::Get };
        let (manager, changed) = ObjectManager::new(client, clock.clone(), strategy, Immutable::KeepWatching);

        let of_variables = request.env.values().map(|(object, _)| object);
        let keys: BTreeSet<Key> =
            request.env_from.iter().chain(of_variables).chain(&request.mounts).cloned().collect();
        manager.register("", keys.clone());

        let subscription =
            Self { request, keys, known: BTreeMap::new(), manager, changed, poll: clock.sleep(POLL), clock };
        for key in &subscription.keys {
            subscription.manager.fetch(key).await?;
        }
        Ok(subscription)
    }

    /// Returns the newest values, and a message for each object or requested key that is missing.
    ///
    /// Such an object keeps all its last values, so that no process gets a mix of two versions. The other objects are
    /// still updated.
    pub fn values(&mut self) -> (Values, Vec<String>) {
        let missing = self.update_known();
        (self.known_values(), missing)
    }

    /// Stores each object's newest version in `known` if it has all requested keys. Returns a message for each missing
    /// object or key.
    fn update_known(&mut self) -> Vec<String> {
        let mut missing = Vec::new();
        for key in &self.keys {
            match self.manager.get(key) {
                Ok(object) => {
                    let chosen = self.request.env.values().filter(|(from, _)| from == key);
                    let absent = BTreeSet::from_iter(
                        chosen.map(|(_, name)| name).filter(|name| !object.data.contains_key(*name)),
                    );
                    if absent.is_empty() {
                        self.known.insert(key.clone(), object);
                    }
                    missing.extend(absent.iter().map(|name| {
                        format!("{:?} has no key {name:?} in namespace {}", key.name, key.namespace)
                    }));
                }
                Err(error) => missing.push(format!("{error} in namespace {}", key.namespace)),
            }
        }
        missing
    }

    /// Builds the variables and files from the objects in `known`.
    fn known_values(&self) -> Values {
        let mut values = Values { variables: BTreeMap::new(), volumes: BTreeMap::new() };
        for object in self.request.env_from.iter().filter_map(|key| self.known.get(key)) {
            values.variables.extend(object.data.clone());
        }
        for (name, (object, key)) in &self.request.env {
            if let Some(value) = self.known.get(object).and_then(|found| found.data.get(key)) {
                values.variables.insert(name.clone(), value.clone());
            }
        }

        for object in self.request.mounts.iter().filter_map(|key| self.known.get(key)) {
            let files = object.data.clone().into_iter().chain(object.binary_data.clone());
            let files =
                files.map(|(name, content)| (name, FileProjection { content, mode: 0o400, owner: None }));
            values.volumes.insert(object.name.clone(), files.collect());
        }
        values
    }

    /// The versions and keys of the Secrets behind the last [`Self::values`]. Unless the command `is_restarted` for a
    /// change, its files follow the Secrets while it runs.
    pub fn held(&self, is_restarted: bool) -> Vec<Held> {
        let Request { env_from, env, mounts, .. } = &self.request;
        let mut held = Vec::new();
        for (key, object) in self.known.iter().filter(|(key, _)| key.kind == Kind::Secret) {
            let of = |keys, follows| Held {
                secret: key.name.clone(),
                resource_version: object.resource_version.clone(),
                keys,
                follows,
            };
            let is_mounted = mounts.contains(key);
            let chosen = env.values().filter(|(from, _)| from == key).map(|(_, name)| name.clone());
            let chosen = Vec::from_iter(chosen);
            if env_from.contains(key) || is_mounted && is_restarted {
                held.push(of(Vec::new(), false));
            } else if !chosen.is_empty() {
                held.push(of(chosen, false));
            }
            if is_mounted && !is_restarted {
                held.push(of(Vec::new(), true));
            }
        }
        held
    }

    /// Completes when the values may have changed. It is safe to cancel.
    pub async fn changed(&mut self) {
        tokio::select! {
            Some(_) = self.changed.recv() => {}
            () = &mut self.poll, if self.request.watch => {
                self.poll = self.clock.sleep(POLL);
                for key in self.keys.clone() {
                    let manager = self.manager.clone();
                    tokio::spawn(async move { manager.fetch(&key).await });
                }
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.manager.close();
    }
}
