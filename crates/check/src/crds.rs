//! Whether the API server serves the operator's kinds. Discovery says so, and every user may read it.

use std::collections::{BTreeMap, BTreeSet};

use coffer_resolver::{EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError, Resource};
use kube::Client;
use serde::Deserialize;

use crate::report::{Finding, Part, Severity};

/// The advice on how to install the CRDs.
pub const INSTALL: &str =
    "install the CRDs with installCRDs=true in the chart, or start the operator with --install-crds";
/// The CRDs without which no operator starts. One that serves a single namespace needs no ClusterSecretStore.
const REQUIRED: [Resource; 2] = [EXTERNAL_SECRETS, SECRET_STORES];
/// How many missing CRDs a message names.
const MAX_NAMED: usize = 4;

/// The operator's CRDs in a cluster.
pub(super) struct Crds {
    pub(super) total: usize,
    /// The names of the CRDs that are not served, such as `externalsecrets.external-secrets.io`.
    pub(super) missing: Result<Vec<String>, ApiError>,
}

impl Crds {
    /// Finds out through API discovery which of the operator's CRDs the cluster serves.
    ///
    /// # Errors
    /// If the API server cannot be reached, or rejects the credentials.
    pub(super) async fn read(client: &Client) -> Result<Self, ApiError> {
        let expected = expected();
        let total = expected.values().map(Vec::len).sum();

        let mut missing = Vec::new();
        for ((group, version), plurals) in expected {
            let served = match served(client, &format!("{group}/{version}")).await {
                Ok(served) => served,
                Err(error) if error.code == 403 => return Ok(Self { total, missing: Err(error) }),
                Err(error) => return Err(error),
            };
            let absent = plurals.into_iter().filter(|plural| !served.contains(plural));
            missing.extend(absent.map(|plural| format!("{plural}.{group}")));
        }
        Ok(Self { total, missing: Ok(missing) })
    }

    /// Whether the CRDs that the operator needs to start are installed. This is also true if discovery was denied.
    pub(super) fn has_required(&self) -> bool {
        self.missing_required().is_empty()
    }

    fn missing_required(&self) -> Vec<String> {
        let names = REQUIRED.iter().map(|resource| format!("{}.{}", resource.plural, resource.group));
        names.filter(|name| self.missing.as_ref().is_ok_and(|missing| missing.contains(name))).collect()
    }

    pub(super) fn finding(&self) -> Finding {
        let missing = match &self.missing {
            Ok(missing) => missing,
            Err(error) => return Finding::unreadable(Part::Crds, "the API groups", error),
        };
        if missing.is_empty() {
            return Finding::new(Part::Crds, Severity::Ok, format!("all {} are installed", self.total));
        }

        let required = self.missing_required();
        if !required.is_empty() {
            let message = format!("the cluster does not serve {} as v1", required.join(" and "));
            return Finding::new(Part::Crds, Severity::Error, message).remedy(INSTALL);
        }

        let mut names = missing[..missing.len().min(MAX_NAMED)].join(", ");
        if MAX_NAMED < missing.len() {
            names += &format!(" and {} more", missing.len() - MAX_NAMED);
        }
        let message = format!("these kinds cannot be used, because their CRDs are missing: {names}");
        Finding::new(Part::Crds, Severity::Warning, message).remedy(format!("if you need them, {INSTALL}"))
    }
}

/// Returns the plural names of the operator's kinds, by their group and version.
fn expected() -> BTreeMap<(String, String), Vec<String>> {
    let mut expected = BTreeMap::<_, Vec<String>>::new();
    for crd in coffer_operator::crd::each(false) {
        let text = |pointer| crd.pointer(pointer).and_then(|it| it.as_str()).unwrap_or_default().to_owned();
        let group_version = (text("/spec/group"), text("/spec/versions/0/name"));
        expected.entry(group_version).or_default().push(text("/spec/names/plural"));
    }
    expected
}

/// Returns the names of the resources that the server has in `api_version`, which are none if it lacks that version.
pub(super) async fn served(client: &Client, api_version: &str) -> Result<BTreeSet<String>, ApiError> {
    #[derive(Deserialize)]
    struct Discovery {
        resources: Vec<Named>,
    }
    #[derive(Deserialize)]
    struct Named {
        name: String,
    }

    let request = http::Request::get(format!("/apis/{api_version}")).body(Vec::new());
    let request = request.map_err(|error| ApiError::unreachable(error.to_string()))?;
    match Api::new(client.clone()).request::<Discovery>(request).await {
        Ok(discovery) => Ok(discovery.resources.into_iter().map(|it| it.name).collect()),
        Err(error) if error.is_not_found() => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}
