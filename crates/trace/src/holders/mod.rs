//! Answers who still has a value that a Secret has replaced.
//!
//! | Scope | Used | Searches | Modules |
//! |---|---|---|---|
//! | the cluster | by a rotation | all that a trace does, and restarts the holders | `search`, `findings`, `hidden`, `cut_over`, `restarts` |
//! | one namespace | by any other revocation | its objects by value; the operator adds the processes and the mirrors that it knows | `nearby` |
//!
//! `forecast` runs the first for a command. This module revokes nothing.

mod addresses;
mod cut_over;
mod findings;
pub mod forecast;
mod hidden;
mod inquiry;
pub mod names;
pub mod nearby;
mod restarts;
mod search;
mod trouble;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::workload::listing::workloads;
use coffer_model::eso::generator::{OWN_GROUP, OWN_KINDS};
use coffer_resolver::TrustedNamespaces;
use coffer_restart::{Request, RestartListener, SharedReadings};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Clock;
use kube::Client;

pub use self::cut_over::Obstacle;
pub use self::findings::failed_lists;
use self::hidden::Hidden;
pub use self::inquiry::{CutOver, Holders, Inquiry, Inspection, PodAddress, Rollout, Sighting, StaleCopy};
use self::restarts::Restarts;
use self::search::Search;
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

#[async_trait]
impl Holders for HolderSearch {
    async fn obstacle_to(&self, cut_over: &CutOver) -> Option<String> {
        self.obstacle(cut_over).await.map(|(Obstacle::Holder(why) | Obstacle::Doubt(why))| why)
    }

    async fn is_consumed(&self, secret: &ObjectKey) -> Option<bool> {
        gather::is_used(&self.client, secret, &*self.clock).await
    }

    async fn copies(&self, secret: &ObjectKey) -> Result<Vec<String>, ApiError> {
        let options = searching(self.options_in(&secret.namespace), &secret.name, false);
        let trace = self.passes.trace(secret.clone(), options).await?;
        self.hidden.note(&trace);
        Ok(names::copies(&trace, |_| true).map(|it| names::name(it, &secret.namespace)).collect())
    }

    async fn workloads(&self, namespace: &str) -> Result<Vec<serde_json::Value>, ApiError> {
        workloads(&self.client, namespace).await
    }

    async fn pod_addresses(&self, secret: &ObjectKey) -> Result<Vec<PodAddress>, ApiError> {
        addresses::pod_addresses(&self.client, secret).await
    }

    fn inspect(&self, inquiry: Inquiry) -> Box<dyn Inspection> {
        Box::new(RotationInspection {
            clock: self.clock.clone(),
            restarts: Restarts::new(self.clone(), &inquiry),
            search: Search::new(self.clone(), inquiry),
        })
    }
}

/// Searches for the holders of one rotation's earlier values and restarts them, when the operator asks.
struct RotationInspection {
    clock: Arc<dyn Clock>,
    search: Search,
    restarts: Restarts,
}

#[async_trait]
impl Inspection for RotationInspection {
    async fn search(&mut self) -> Sighting {
        self.search.run().await
    }

    fn stale_reads(&self) -> Option<Vec<RangeInclusive<i64>>> {
        self.search.stale_reads.clone()
    }

    fn stale_copies(&self) -> Vec<StaleCopy> {
        self.search.stale_copies.clone()
    }

    fn failed_workload(&self) -> Option<String> {
        self.restarts.failed_workload.clone()
    }

    fn on_restart(&mut self, listener: RestartListener) {
        self.restarts.options.on_restart = Some(listener);
    }

    fn include_copies(&mut self, secrets: Vec<ObjectKey>) {
        self.restarts.copies = secrets;
    }

    async fn restart_copies(&mut self, secrets: Vec<ObjectKey>) {
        self.restarts.run_side_by_side(secrets).await;
    }

    async fn restart(&mut self, progress: &mut (dyn for<'a> FnMut(&'a str) + Send)) -> Rollout {
        let begun = self.clock.monotonic();
        let rollout = self.restarts.run(progress).await;
        // New pods are expected to be unready while a restart waits for them.
        self.search.trouble.excuse(self.clock.monotonic().saturating_sub(begun));
        rollout
    }
}
