//! Reads everything on which a decision depends.

use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, LEASES, ObjectKey};
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use serde_json::Value as Json;

use super::nodes;
use crate::pair::{self, Keyring, KmsReport, MarkerStatus, StandbyReport};
use crate::rotation::deadline::{KEY_LIST_TIMEOUT, within};
use crate::rotation::kinds::{BUNDLES, Config, NAMESPACE, STATES, list, text};
use crate::rotation::kms::{Probe, Standby};
use crate::rotation::layout::KeyId;
use crate::rotation::machine::{Bundle, Members, Node, Policy, Problem, View};
use crate::rotation::material::{KeySecret, Seed, derive_bundle, read_root};
use crate::rotation::role::Role;
use crate::rotation::spec::Deterministic;
use crate::rotation::status::{STALE_AFTER, is_recent};

/// The namespaces that count as not replicated to a Standby, if the replicator has published no list.
const ALWAYS_LOCAL: [&str; 2] = ["kube-system", "kube-public"];
/// The ConfigMap that each site publishes for itself in every namespace, so that it is not replicated.
const ROOT_CA: &str = "kube-root-ca.crt";

/// Everything that the key manager has read from the cluster for one step.
pub(super) struct Observed {
    pub(super) role: Role,
    pub(super) config: Config,
    pub(super) policy: Policy,
    pub(super) members: Members,
    /// The silent agents whose nodes have left the cluster.
    pub(super) departed: Vec<String>,
    /// Why the key Secrets and seed bundles could not be read. `secrets` and `derivation` are then empty.
    pub(super) unlisted: Option<Problem>,
    pub(super) secrets: Vec<KeySecret>,
    pub(super) derivation: Derivation,
    pub(super) peer: Peer,
    pub(super) now: Timestamp,
    // The remaining fields exist only for `Self::view`.
    monotonic: Duration,
    nodes: Vec<Node>,
    secret_ids: Vec<KeyId>,
    bundles: Vec<Bundle>,
}

/// The key Secrets, the root secret and the seed bundles. They are read separately, because the manager continues
/// without them if that fails.
#[derive(Default)]
pub(super) struct Keys {
    secrets: Vec<KeySecret>,
    derivation: Derivation,
}

/// The inputs of derived keys. It is empty with random keys.
#[derive(Default)]
pub(super) struct Derivation {
    pub(super) root: Option<Result<SecretBytes, Problem>>,
    /// The bundles of this site's group and dimension, in ascending order of revision.
    pub(super) bundles: Vec<OwnBundle>,
    /// The bundle with the highest revision, of any group.
    pub(super) newest: Option<Seed>,
    /// The derived keys that have a Secret, but whose seed bundle has been deleted.
    orphans: Vec<KeyId>,
}

/// A seed bundle from which this site derives a key, because it has the site's replication group and dimension.
pub(super) struct OwnBundle {
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) key: Result<KeySecret, Problem>,
    /// The bundle's EtcdKeySeedBundleState, or null if that does not exist yet.
    pub(super) state: Json,
}

/// What the replicator reports about the other site.
#[derive(Default)]
pub(super) struct Peer {
    pub(super) keyring: Option<Keyring>,
    pub(super) problem: Option<pair::Problem>,
    local_namespaces: Vec<String>,
    local_config_maps: Vec<String>,
    /// What the Standby can read of a shared KMS.
    pub(super) kms: Standby,
    /// Whether the Standby's report exists but is old or unreadable.
    pub(super) is_silent: bool,
    /// Whether a replicator holds its Lease on this site.
    pub(super) replicating: bool,
}

impl Observed {
    /// Completes one observation for the key manager: reads the API servers and the other site's state, and combines
    /// them with the settings, role and keys that the caller has read.
    ///
    /// `role` says whether this site is the Active or the Standby, and `marker` is the ConfigMap that makes it a
    /// Standby.
    pub(super) async fn read(
        api: &Api,
        clock: &dyn Clock,
        (config, policy): (Config, Policy),
        (role, marker): (Role, Json),
        keys: Result<Keys, ApiError>,
    ) -> Result<Self, ApiError> {
        let now = clock.now();
        // `members` has the agents' reports, and `departed` names the silent agents whose nodes have left the cluster.
        let (members, departed) = nodes::read(api, &config, now).await?;

        // If the keys could not be listed, continue without them, and keep the cause in `unlisted`. One value that a
        // server cannot decrypt breaks every list of its resource, and the manager must be able to repair that.
        let (Keys { secrets, derivation }, unlisted) = match keys {
            Ok(keys) => (keys, None),
            Err(error) => (Keys::default(), Some(secrets_unreadable(&config, &error))),
        };

        // The replicator describes the other site: in a report on the Active, and in the marker ConfigMap on the
        // Standby.
        let peer = match role {
            Role::Active => Peer::read_standby(api, now).await.unwrap_or_else(|_| Peer::silent()),
            Role::Standby => Peer::from_marker(&marker),
        };
        let peer = Peer { replicating: is_replicating(api, now).await?, ..peer };

        // Prepare the state machine's input, which has only the IDs of keys and never their bytes. A bundle is the
        // public seed from which one key is derived.
        let bundles = derivation.bundles.iter().map(|bundle| Bundle {
            revision: bundle.revision,
            key: bundle.key.as_ref().map(|key| key.id.clone()).map_err(Problem::clone),
            approved: bundle.state["spec"]["approved"] == true,
        });
        let bundles = bundles.collect();
        let nodes = members.nodes();
        let secret_ids = secrets.iter().map(|key| key.id.clone()).collect();
        let monotonic = clock.monotonic();

        Ok(Self {
            role,
            config,
            policy,
            members,
            departed,
            unlisted,
            secrets,
            derivation,
            peer,
            now,
            monotonic,
            nodes,
            secret_ids,
            bundles,
        })
    }

    pub(super) fn view(&self) -> View<'_> {
        let newest_bundle = self.derivation.newest.as_ref().map_or(0, |seed| seed.revision);
        View {
            role: self.role,
            policy: &self.policy,
            state: &self.config.status.rotation,
            nodes: &self.nodes,
            secrets: &self.secret_ids,
            orphans: &self.derivation.orphans,
            bundles: &self.bundles,
            highest_seen: self.members.highest_revision().max(newest_bundle),
            peer: self.peer.keyring.as_ref(),
            replicating: self.peer.replicating,
            request: self.config.request(),
            now: self.now,
            monotonic: self.monotonic,
        }
    }

    /// Looks up a key's bytes, from its Secret or as derived from its seed bundle.
    pub(super) fn key(&self, id: &KeyId) -> Option<&KeySecret> {
        let derived = self.derivation.bundles.iter().filter_map(|bundle| bundle.key.as_ref().ok());
        self.secrets.iter().chain(derived).find(|key| key.id == *id)
    }
}

/// Describes a failure to list the keys, with the advice that fits the site's kind of keys.
fn secrets_unreadable(config: &Config, error: &ApiError) -> Problem {
    let message = if config.spec.follows_kms() {
        format!("cannot list Secrets: {error}; check that the KMS plugin has every key in use")
    } else {
        format!(
            "cannot read the key Secrets or seed bundles: {error}; if the API server cannot decrypt a \
             Secret, append a history file that has its key to the history file on each node"
        )
    };
    Problem::new("SecretsUnreadable", message)
}

impl Keys {
    pub(super) async fn read(api: &Api, clock: &dyn Clock, config: &Config) -> Result<Self, ApiError> {
        let read = async {
            let secrets = KeySecret::list(api).await?;
            let derivation = match config.spec.derivation() {
                Some(settings) => Derivation::read(api, settings, &secrets).await?,
                None => Derivation::default(),
            };
            Ok(Self { secrets, derivation })
        };
        within(clock, KEY_LIST_TIMEOUT, read).await
    }
}

impl Derivation {
    async fn read(api: &Api, settings: &Deterministic, secrets: &[KeySecret]) -> Result<Self, ApiError> {
        let root = read_root(api, settings.root_secret()).await?;
        let objects = list(api, &BUNDLES, "").await?;
        let states = list(api, &STATES, "").await?;
        let mut all: Vec<(Seed, &Json)> = objects.iter().map(|object| (Seed::of(object), object)).collect();
        all.sort_by_key(|(seed, _)| seed.revision);

        let bundles = all.iter().filter(|(seed, _)| seed.belongs_to(settings)).map(|(seed, object)| {
            let name = text(object, "/metadata/name");
            OwnBundle {
                name: name.to_owned(),
                revision: seed.revision,
                key: root.as_ref().map_err(Problem::clone).and_then(|root| derive_bundle(object, root)),
                state: states
                    .iter()
                    .find(|state| state["metadata"]["name"] == name)
                    .cloned()
                    .unwrap_or_default(),
            }
        });

        let is_gone = |seed: &Seed| seed.belongs_to(settings) && all.iter().all(|(other, _)| other != seed);
        let orphans = secrets.iter().filter(|key| key.seed.as_ref().is_some_and(is_gone));
        Ok(Self {
            bundles: bundles.collect(),
            orphans: orphans.map(|key| key.id.clone()).collect(),
            newest: all.last().map(|(seed, _)| seed.clone()),
            root: Some(root),
        })
    }
}

impl Peer {
    /// Whether an object on the Standby is that site's own, and not replicated. The Secret that tests the Standby's KMS
    /// is replicated although the rest of its namespace is not.
    pub(super) fn is_local(&self, resource: &str, namespace: &str, name: &str) -> bool {
        if resource == "configmaps"
            && (name == ROOT_CA || self.local_config_maps.iter().any(|local| local == name))
        {
            return true;
        }
        let is_local_namespace = match self.local_namespaces.as_slice() {
            [] => ALWAYS_LOCAL.contains(&namespace),
            listed => listed.iter().any(|local| local == namespace),
        };
        is_local_namespace && (namespace, name) != (NAMESPACE, pair::KMS_PROBE)
    }

    fn silent() -> Self {
        Self { is_silent: true, kms: Standby::Silent, ..Self::default() }
    }

    /// On a Standby: the Active, as the replicator describes it in the marker ConfigMap.
    fn from_marker(marker: &Json) -> Self {
        let status: MarkerStatus = serde_json::from_str(payload(marker)).unwrap_or_default();
        // An Active that lists no key has not adopted its file yet.
        let keyring = status.source.filter(|source| !source.keys.is_empty());
        Self {
            keyring,
            problem: status.problem,
            local_namespaces: status.local_namespaces,
            local_config_maps: status.local_config_maps,
            ..Self::default()
        }
    }

    /// On an Active: the Standby, as the replicator describes it in its report.
    async fn read_standby(api: &Api, now: Timestamp) -> Result<Self, ApiError> {
        let key = ObjectKey::new(pair::NAMESPACE, pair::REPORT);
        let Some(object) = api.get::<Json>(&CONFIG_MAPS, &key).await? else { return Ok(Self::default()) };

        if payload(&object) == pair::NO_REPORT {
            return Ok(Self { kms: Standby::Unreported, ..Self::default() });
        }

        let report = serde_json::from_str::<StandbyReport>(payload(&object)).ok();
        let Some(report) =
            report.filter(|report| is_recent(report.observed_at.parse().ok(), now, STALE_AFTER))
        else {
            return Ok(Self::silent());
        };

        let kms = match KmsReport::of(payload(&object)) {
            Some(KmsReport { key_id, failure, key_ids_in_use, write_hashes }) => {
                Standby::Probed(Probe { key_id, failure, key_ids_in_use, write_hashes })
            }
            None => Standby::Unprobed,
        };
        Ok(Self { keyring: Some(report.keyring), problem: report.problem, kms, ..Self::default() })
    }
}

/// Whether a replicator holds its Lease on this site.
async fn is_replicating(api: &Api, now: Timestamp) -> Result<bool, ApiError> {
    let lease: Json = api.get(&LEASES, &ObjectKey::new(NAMESPACE, pair::LEASE)).await?.unwrap_or_default();
    let duration = Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or(0));
    Ok(!text(&lease, "/spec/holderIdentity").is_empty()
        && is_recent(text(&lease, "/spec/renewTime").parse().ok(), now, duration))
}

fn payload(config_map: &Json) -> &str {
    config_map["data"][pair::DATA_KEY].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_standby_rewrites_the_config_maps_that_its_preset_leaves_out() {
        let status = json!({"localNamespaces": ["kube-system"], "localConfigMaps": ["istio-ca-root-cert"]});
        let peer = Peer::from_marker(&json!({"data": {pair::DATA_KEY: status.to_string()}}));
        for (resource, name, expected) in [
            ("configmaps", "istio-ca-root-cert", true),
            ("configmaps", ROOT_CA, true),
            ("configmaps", "settings", false),
            ("secrets", "istio-ca-root-cert", false),
        ] {
            assert_eq!(peer.is_local(resource, "shop", name), expected, "{resource}/{name}");
        }
    }
}
