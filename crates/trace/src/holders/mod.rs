//! Answers who still has a value that a Secret has replaced.
//!
//! | Scope | Used | Searches | Modules |
//! |---|---|---|---|
//! | the cluster | by a rotation | all that a trace does, and restarts the holders | `search`, `findings`, `hidden`, `cut_over`, `restarts` |
//! | one namespace | by any other revocation | its objects by value, their mirrors, and the processes of both | `nearby` |
//!
//! Both return a [`Holder`]. `forecast` runs the first for a command. This module revokes nothing.

mod addresses;
mod cut_over;
mod findings;
pub mod forecast;
mod hidden;
mod holder;
mod inquiry;
mod inspection;
pub mod names;
pub mod nearby;
mod restarts;
mod search;
mod trouble;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::workload::listing::workloads;
use coffer_model::eso::generator::{OWN_GROUP, OWN_KINDS};
use coffer_model::{HolderName, ObjectRef};
use coffer_resolver::TrustedNamespaces;
use coffer_restart::{Request, SharedReadings};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Clock;
use kube::Client;
use parking_lot::Mutex;

pub use self::addresses::PodAddress;
pub use self::cut_over::CutOver;
pub use self::findings::failed_lists;
use self::hidden::Hidden;
pub use self::holder::{Holder, Unlisted};
pub use self::inquiry::{Held, Inquiry, Rollout, Sighting, StaleCopy};
pub use self::inspection::Inspection;
use crate::report::gather::{self, PassThread, Passes};
use crate::search::copies::isolation::Isolation;
use crate::search::copies::values::ValueSearch;
use crate::search::holders::table::ReferenceTable;
use crate::search::holders::unchecked::Acknowledgement;
use crate::search::options::Options;

/// Searches a cluster for the holders of rotated values, and restarts them.
#[derive(Clone)]
pub struct HolderSearch {
    client: Client,
    clock: Arc<dyn Clock>,
    passes: Passes,
    readings: SharedReadings,
    hidden: Hidden,
    /// The copies that have held the cut-over of each Secret. Their pods keep the password when they are corrected.
    blocking_copies: Arc<Mutex<BTreeMap<ObjectKey, BTreeSet<ObjectRef>>>>,
    /// The kubelets' `syncFrequency`.
    pub kubelet_sync_period: Duration,
    /// The holders that an administrator has acknowledged, so that no rotation waits for them.
    pub acknowledged: Vec<Acknowledgement>,
    /// The table of the special cases in which objects refer to Secrets.
    pub reference_table: Arc<ReferenceTable>,
    /// The only namespaces that are searched. If it is empty, all are.
    pub searched_namespaces: Vec<String>,
    /// The namespaces whose values are searched for in other namespaces too.
    pub trusted_namespaces: TrustedNamespaces,
    /// The settings for the restarts of a rotation. The namespace and the Secret are filled in for each rollout.
    pub request: Request,
}

impl HolderSearch {
    /// Creates a search with the default settings. It starts a task that ends when the last clone is dropped.
    pub fn new(client: Client, clock: Arc<dyn Clock>) -> Self {
        Self::on(PassThread::Own, client, clock)
    }

    /// Like [`Self::new`], with the searches of the cluster on this `thread`.
    pub fn on(thread: PassThread, client: Client, clock: Arc<dyn Clock>) -> Self {
        Self {
            passes: Passes::start(client.clone(), clock.clone(), thread),
            readings: SharedReadings::default(),
            hidden: Hidden::default(),
            blocking_copies: Arc::default(),
            kubelet_sync_period: Options::new(clock.clone()).kubelet_sync_period,
            acknowledged: Vec::new(),
            reference_table: ReferenceTable::built_in(),
            searched_namespaces: Vec::new(),
            trusted_namespaces: TrustedNamespaces::default(),
            request: Request::default(),
            client,
            clock,
        }
    }

    /// Whether a pod that has not ended uses `secret`. `None` if the lookup fails.
    pub async fn is_consumed(&self, secret: &ObjectKey) -> Option<bool> {
        Box::pin(gather::is_used(&self.client, secret, &*self.clock)).await
    }

    /// The Secrets and ConfigMaps that have a value of `secret` now.
    ///
    /// # Errors
    /// If the request for the Secret fails.
    pub async fn copies(&self, secret: &ObjectKey) -> Result<Vec<HolderName>, ApiError> {
        let options = searching(self.options_in(&secret.namespace), &secret.name, false);
        let trace = self.passes.trace(secret.clone(), options).await?;
        self.hidden.note(&trace);
        Ok(names::copies(&trace, |_| true).map(|it| HolderName::new(it, &secret.namespace)).collect())
    }

    /// The manifests of the workloads in `namespace`, and of the pods that belong to none, each with its `kind`.
    ///
    /// # Errors
    /// If a list fails.
    pub async fn workloads(&self, namespace: &str) -> Result<Vec<serde_json::Value>, ApiError> {
        workloads(&self.client, namespace).await
    }

    /// The addresses of the live pods in the namespace of `secret`, except for those that use their node's.
    ///
    /// # Errors
    /// If a list fails.
    pub async fn pod_addresses(&self, secret: &ObjectKey) -> Result<Vec<PodAddress>, ApiError> {
        addresses::pod_addresses(&self.client, secret).await
    }

    /// The options for tracing a Secret of `namespace`. Unless that namespace is trusted, only whole, long values are
    /// compared with those of others.
    fn options_in(&self, namespace: &str) -> Options {
        let mut options = self.options();
        options.isolation = (!self.trusted_namespaces.contains(namespace)).then(|| Isolation::new(namespace));
        options
    }

    /// The options for a trace with these settings. They have no copies from earlier traces.
    fn options(&self) -> Options {
        let mut options = Options::new(self.clock.clone());
        options.kubelet_sync_period = self.kubelet_sync_period;
        options.restart_readings = self.readings.clone();
        options.acknowledged.clone_from(&self.acknowledged);
        options.reference_table = self.reference_table.clone();
        options.searched_namespaces.clone_from(&self.searched_namespaces);
        // Encryption at rest keeps no credential in use, and the chart's role may not ask about it.
        options.queries_at_rest = false;
        options
    }
}

/// Extends `options` to the thorough search for the Secret named `secret`, after which a current verdict allows a
/// revocation. `rereads_files` says that programs pick up changes of mounted files without a restart.
pub fn searching(mut options: Options, secret: &str, rereads_files: bool) -> Options {
    // Coffer's generators read their administrator's Secret at each request.
    let generators = OWN_KINDS.iter().map(|(kind, _)| format!("*:{kind}.{OWN_GROUP}/*"));
    options.acknowledged.extend(generators.filter_map(|it| it.parse().ok()));
    options.follow_copies = true;
    options.probation = coffer_inventory::pod::health::PROBATION;
    options.value_search = Some(Arc::new(ValueSearch::new(Vec::new())));
    options.awaited = vec![secret.to_owned()];
    options.file_reads = file_reads(rereads_files);
    options.annotation_passes_old_values = true;
    options.doubts_claims = true;
    options
}

/// A rotation applies what its ExternalSecret declares to the pods of copies too.
fn file_reads(rereads_files: bool) -> FileReads {
    if rereads_files { FileReads::Repeated } else { FileReads::Once }
}
