//! The cluster's part of an export: it adds the cluster's keys and roots, finds the keys that are still missing,
//! and records the export in an annotation.

use std::collections::{BTreeMap, BTreeSet};

use coffer_crypto::check_value::root_check_value;
use coffer_runtime::api::{Api, ApiError, SECRETS};
use coffer_types::SecretBytes;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::{Collection, Written};
use crate::rotation::Error;
use crate::rotation::kinds::{self, BUNDLES, CONFIG_NAME, CONFIGS, Config, ROOT_SECRET, annotation, text};
use crate::rotation::layout::KeyId;
use crate::rotation::material::{KeySecret, Seed, derive_bundle, read_root};
use crate::rotation::report::EXPORTED;

/// The most attempts to record an export in the EtcdEncryptionConfig's annotation. Each report of an agent can cause a
/// conflict.
const ATTEMPTS: usize = 20;

/// Which of the cluster's encryption keys an export lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// The keys that the collection lacks.
    pub missing: Vec<Missing>,
    /// The reasons for which more keys may be missing.
    pub unknown: Vec<String>,
}

/// An encryption key that the cluster knows of, and that an export lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Missing {
    /// The key's name, such as `key_3` or `aescbc/key1`, or `root` for the secret from which keys are derived.
    pub name: String,
    /// A digest that identifies the key, or `None` if the cluster knows only its name.
    pub check_value: Option<String>,
    /// The nodes that have the key. If only its name is known, the nodes whose histories may have it.
    pub nodes: Vec<String>,
}

impl Collection {
    /// Adds the cluster's key Secrets, root secrets and derived keys, as far as they are readable, and returns what is
    /// still missing. Call it after adding the local files.
    pub async fn add_cluster(&mut self, api: &Api) -> Coverage {
        let mut coverage = Coverage::default();
        let config = match Config::get(api).await {
            Ok(config) => Some(config),
            Err(Error::NotConfigured) => None,
            Err(error) => {
                coverage.unknown.push(format!("cannot read the EtcdEncryptionConfig: {error}"));
                if matches!(error, Error::Api(ApiError { code: 0 | 401, .. })) {
                    return coverage;
                }
                None
            }
        };

        for key in coverage.or_record_unknown("the key Secrets", KeySecret::list(api).await) {
            self.keys.add_revision(key.revision, &key.secret);
        }

        let configured = config.as_ref().map(|config| config.spec.deterministic.root_secret());
        for name in BTreeSet::from([ROOT_SECRET, configured.unwrap_or(ROOT_SECRET)]) {
            let root =
                coverage.or_record_unknown("a root Secret", read_root(api, name).await.map(Result::ok));
            root.into_iter().for_each(|root| self.add_root(root));
        }

        let bundles = match kinds::list(api, &BUNDLES, "").await {
            Err(error) if error.is_not_found() => Vec::new(),
            result => coverage.or_record_unknown("the seed bundles", result),
        };
        let underived = self.add_derived_keys(bundles);
        if !underived.is_empty() {
            let roots = coverage.or_record_unknown("the earlier roots", roots_of(api, &underived).await);
            roots.into_iter().for_each(|root| self.add_root(root));
        }

        let underived = self.add_derived_keys(underived);
        coverage.missing = self.missing(config.as_ref(), &underived);
        coverage
    }

    /// Derives and adds the key of each seed bundle, and returns the bundles that fit none of the root secrets.
    fn add_derived_keys(&mut self, mut bundles: Vec<Json>) -> Vec<Json> {
        bundles.retain(|bundle| {
            let mut is_derived = false;
            for key in self.roots.iter().filter_map(|root| derive_bundle(bundle, root).ok()) {
                self.keys.add_revision(key.revision, &key.secret);
                is_derived = true;
            }
            !is_derived
        });
        bundles
    }

    /// Lists the encryption keys that the cluster knows of and this export lacks. `underived` are the seed bundles
    /// whose key could not be derived from any known root secret.
    ///
    /// A seed bundle is the public input from which one key is derived. A check value is a digest that identifies a
    /// key.
    fn missing(&self, config: Option<&Config>, underived: &[Json]) -> Vec<Missing> {
        let reports = config.map(Config::nodes).unwrap_or_default();
        // Maps each key in the agents' reports or in the manager's plan to the nodes that have it.
        let mut holders: BTreeMap<&KeyId, BTreeSet<&String>> = BTreeMap::new();
        for (node, report) in &reports {
            // After its file was overwritten, a server may be the last holder of a key.
            let rules = report.rules.iter().chain(report.served().unwrap_or_default());
            for key in rules.flat_map(|rule| &rule.keys).chain(report.known()) {
                holders.entry(key).or_default().insert(node);
            }
        }
        for key in config.iter().flat_map(|config| &config.status.rotation.plan.keys) {
            holders.entry(key).or_default();
        }

        // Of these, the keys that have a check value and are not in the export are missing.
        holders.retain(|key, _| !key.check_value.is_empty() && !self.keys.has(key));
        let identified = holders.iter().map(|(key, nodes)| Missing {
            name: key.to_string(),
            check_value: Some(key.check_value.clone()),
            nodes: nodes.iter().copied().cloned().collect(),
        });

        // A key that no report lists is known only by its name, from a revision or from the history.
        let revisions = reports.iter().map(|(_, report)| report.highest_revision);
        let revisions = revisions.chain(underived.iter().map(|bundle| Seed::of(bundle).revision));
        let mut names: BTreeSet<String> =
            revisions.filter(|revision| 0 < *revision).map(|revision| format!("key_{revision}")).collect();
        let entries = config.iter().flat_map(|config| &config.status.history);
        let entries = entries.filter(|entry| matches!(entry.event.as_str(), "Promoted" | "Pruned"));
        names.extend(entries.flat_map(|entry| entry.keys.split(", ")).map(str::to_owned));
        names.retain(|name| !matches!(name.as_str(), "" | "identity") && !name.starts_with("kms/"));
        // Names that the export has, or that are already listed above, are dropped.
        for name in self.keys.keys().chain(holders.keys().copied()).map(KeyId::to_string) {
            for part in name.split(", ") {
                names.remove(part);
            }
        }

        // Any node may have a key that is known only by name. The root secret comes last, if the export lacks it too.
        let nodes: Vec<String> = reports.iter().map(|(node, _)| node.clone()).collect();
        let named = names.into_iter().map(|name| Missing { name, check_value: None, nodes: nodes.clone() });
        identified.chain(named).chain(config.and_then(|config| self.missing_root(config))).collect()
    }

    /// Reports the cluster's root secret as missing, if keys are derived from one and the export lacks it.
    fn missing_root(&self, config: &Config) -> Option<Missing> {
        let group = &config.spec.derivation()?.group;
        let published = &config.status.keyring.root_check_value;
        let check_value = (!published.is_empty()).then(|| published.clone());
        let fits = |root: &SecretBytes| {
            check_value.is_none() || root_check_value(root.expose(), group) == check_value
        };
        (!self.roots.iter().any(fits)).then(|| Missing {
            name: "root".to_owned(),
            check_value,
            nodes: Vec::new(),
        })
    }
}

impl Coverage {
    /// The result for a cluster that cannot be read.
    pub fn unreachable(cause: String) -> Self {
        Self { missing: Vec::new(), unknown: vec![cause] }
    }

    /// Returns what was read. After a failure, it records that more keys may be missing, and returns the default.
    fn or_record_unknown<T: Default>(&mut self, what: &str, result: Result<T, ApiError>) -> T {
        result.map_err(|error| self.unknown.push(format!("cannot read {what}: {error}"))).unwrap_or_default()
    }
}

/// Searches the Secrets for root secrets from which earlier keys were derived. They have no label, so one is accepted
/// only if it matches the digest that one of `bundles` records.
async fn roots_of(api: &Api, bundles: &[Json]) -> Result<Vec<SecretBytes>, ApiError> {
    let mut roots = Vec::new();
    for secret in kinds::list(api, &SECRETS, "").await? {
        if secret["data"]["root-key"].is_string() {
            roots.extend(read_root(api, text(&secret, "/metadata/name")).await?);
        }
    }

    let with_check_value =
        bundles.iter().filter(|bundle| !annotation(bundle, "coffer.dev/root-check-value").is_empty());
    roots.retain(|root| with_check_value.clone().any(|bundle| derive_bundle(bundle, root).is_ok()));
    Ok(roots)
}

/// Records which keys were exported, as digests in the annotation `coffer.dev/exported-keys`, so that they no longer
/// count as unsaved. Returns `false` if rotation is not set up.
pub async fn record(api: &Api, written: &Written) -> Result<bool, Error> {
    let mut attempts = 1;
    loop {
        match try_record(api, written).await {
            Err(Error::NotConfigured) => return Ok(false),
            Err(error) if error.is_conflict() && attempts < ATTEMPTS => attempts += 1,
            result => return result.map(|()| true),
        }
    }
}

async fn try_record(api: &Api, written: &Written) -> Result<(), Error> {
    let config = Config::get(api).await?;
    let before: BTreeSet<String> = match annotation(&config.object, EXPORTED) {
        "" => BTreeSet::new(),
        listed => serde_json::from_str(listed).map_err(|_| {
            Error::Rejected(format!(
                "{EXPORTED} is not a JSON array of strings; remove it with: \
                 kubectl annotate eec {CONFIG_NAME} {EXPORTED}-"
            ))
        })?,
    };

    let after: BTreeSet<&String> = before.iter().chain(&written.check_values).collect();
    if after.len() == before.len() {
        return Ok(());
    }

    let version = &config.object["metadata"]["resourceVersion"];
    let annotations = json!({EXPORTED: json!(after).to_string()});
    let body = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
    Ok(kinds::patch(api, &CONFIGS, CONFIG_NAME, "", &body).await?)
}
