//! The settings of a trace. They also keep what earlier attempts of the same wait have found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Proxies, SystemNetwork};
use coffer_inventory::consumers::settings::{ContentObserver, FileReads, KUBELET_SYNC_PERIOD, Settings};
use coffer_inventory::recent::RecentReads;
use coffer_inventory::text;
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_restart::{RestartListener, SharedReadings};
use coffer_runtime::api::ObjectKey;
use coffer_types::terminal;
use coffer_types::time::{Clock, Timestamp};

use super::copies::isolation::Isolation;
use super::copies::memory::Memory;
use super::copies::values::ValueSearch;
use super::holders::table::ReferenceTable;
use super::holders::unchecked::Acknowledgement;
use crate::output::AtRest;

/// The Secrets that the workloads named in `coffer trace --wait` have stopped using, each with the names of those that
/// may have replaced it.
pub(crate) type Departed = BTreeMap<ObjectKey, BTreeSet<String>>;

/// A callback that receives the number of Secrets that are done, and their total number.
pub type ProgressListener = Arc<dyn Fn(u64, u64) + Send + Sync>;

/// The settings of a trace.
#[derive(Clone)]
pub struct Options {
    /// The clock for timeouts. The current time is taken from the API server where possible.
    pub clock: Arc<dyn Clock>,
    /// The network and environment for reading external stores. With `None`, the source is not checked.
    pub source: Option<Ambient>,
    /// A cache of recent comparisons with stores, for repeated traces. With `None`, every trace reads the stores.
    pub recent_reads: Option<Arc<RecentReads>>,
    /// Whether to read variables and files in the containers, through exec.
    pub verify: bool,
    /// Whether the consumers of copies, and the holders and copies that cannot be evaluated, count towards the verdict.
    /// These options and their clones then remember each copy, so use new ones for each wait.
    pub follow_copies: bool,
    /// The search of all Secrets and ConfigMaps for the values and for mirrors. With `None`, they are not read.
    pub value_search: Option<Arc<ValueSearch>>,
    /// The only namespaces that are searched for holders and copies, or none for all. They have to include the Secret's.
    pub searched_namespaces: Vec<String>,
    /// Keeps the result independent of the values in other namespaces, unless they name the Secret as their source. Only
    /// [`crate::Trace::hidden_copies`] depends on them.
    pub isolation: Option<Isolation>,
    /// Whether a Secret in another namespace counts as a copy only with more evidence than its own annotation or spec.
    /// Set it for a search that knows the earlier values, and so finds a true copy by them.
    pub doubts_claims: bool,
    /// When a rotation delivered the value, for its own restarts and traces. A workload or an aggregated API that was
    /// broken by then says nothing about the credential, and does not count.
    pub rotation_start: Option<Timestamp>,
    /// The special cases of the search for references and copies.
    pub reference_table: Arc<ReferenceTable>,
    /// The holders, copies and lists that do not count towards the verdict while they cannot be evaluated.
    pub acknowledged: Vec<Acknowledgement>,
    /// Whether an exact name in the Secret's annotation `coffer.dev/acknowledged-holders` also excuses an object in
    /// which an old value was found. Set it if the caller has no flag that fills `acknowledged`.
    pub annotation_passes_old_values: bool,
    /// The copies that do not count towards the verdict, even if they are stale.
    pub ignored_copies: Vec<Acknowledgement>,
    /// When programs are assumed to read their mounted files.
    pub file_reads: FileReads,
    /// How long a container without a readiness probe must have run before its pod counts as ready.
    pub probation: Duration,
    /// The names of the Secrets that are known to have existed, so that their absence is not excused as optional.
    pub awaited: Vec<String>,
    /// The kubelets' `syncFrequency`. Files are presumed current after twice this time.
    pub kubelet_sync_period: Duration,
    /// A certificate that expires within this time is reported.
    pub expiry_warning: Duration,
    /// The encryption at rest of the Secrets that the caller has read from etcd itself, with their revisions, by name.
    /// `None` if etcd lacks the Secret. For other Secrets, the API server is queried.
    pub at_rest: BTreeMap<String, Option<(i64, AtRest)>>,
    /// Whether the API server is asked how the Secret is encrypted at rest. Only Coffer's server supports that, and
    /// kube-apiserver denies it.
    pub queries_at_rest: bool,
    /// A Secret that was deleted on purpose. Only the holders of its values are findings, and its absence is none.
    pub deleted: Option<ObjectKey>,
    /// The label selector of the Secrets in a listing. A missing Secret has no labels, so it is then left out.
    pub selector: Option<String>,
    /// Flags that suggested commands need to reach the same cluster, such as `--context`.
    pub connection_flags: Vec<String>,
    /// Receives the progress of a listing while it reads containers or stores.
    pub on_progress: Option<ProgressListener>,
    /// Receives the progress of the restarts of [`coffer_restart::roll`].
    pub on_restart: Option<RestartListener>,
    /// What those restarts share with the other rollouts of the process.
    pub restart_readings: SharedReadings,
    /// The copies that earlier traces with `follow_copies` have found.
    pub(crate) copies: Arc<Memory>,
    /// The Secrets whose deletion is no problem once nothing uses them.
    pub(crate) departed: Departed,
}

impl Options {
    /// The defaults, which contact only the API server.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            source: None,
            recent_reads: None,
            verify: false,
            follow_copies: false,
            value_search: None,
            searched_namespaces: Vec::new(),
            isolation: None,
            doubts_claims: false,
            rotation_start: None,
            reference_table: ReferenceTable::built_in(),
            acknowledged: Vec::new(),
            annotation_passes_old_values: false,
            ignored_copies: Vec::new(),
            file_reads: FileReads::Unknown,
            probation: Duration::ZERO,
            awaited: Vec::new(),
            kubelet_sync_period: KUBELET_SYNC_PERIOD,
            expiry_warning: Duration::from_secs(30 * 86_400),
            at_rest: BTreeMap::new(),
            queries_at_rest: true,
            deleted: None,
            selector: None,
            connection_flags: Vec::new(),
            on_progress: None,
            on_restart: None,
            restart_readings: SharedReadings::default(),
            copies: Arc::default(),
            departed: BTreeMap::new(),
        }
    }

    /// Also reads external stores. They get no variables or files: a store that somebody else wrote must not
    /// receive the caller's cloud credentials.
    pub fn with_source(self, proxies: Proxies) -> Self {
        let environment = Arc::new(StaticEnvironment::without_identity());
        let network = Arc::new(SystemNetwork::new(proxies, self.clock.clone()));
        Self { source: Some(Ambient { network, environment }), ..self }
    }

    /// Returns `connection_flags` quoted for a shell, each after a space.
    pub fn quoted_connection_flags(&self) -> String {
        self.connection_flags.iter().fold(String::new(), |line, word| line + " " + &terminal::quote(word))
    }

    /// A command line in which everything but `program` is quoted for a shell.
    pub(crate) fn command(&self, program: &'static str, namespace: &str, arguments: &[&str]) -> String {
        text::command(program, &self.connection_flags, namespace, arguments)
    }

    /// The part of these options that decides which value a pod holds.
    pub(crate) fn for_consumers(&self) -> Settings<'_> {
        Settings {
            clock: &*self.clock,
            verify: self.verify,
            file_reads: self.file_reads,
            kubelet_sync_period: self.kubelet_sync_period,
            awaited: &self.awaited,
            node_caches: &self.copies.node_caches,
            observer: self.value_search.as_deref().map(|it| it as &dyn ContentObserver),
        }
    }

    /// The part of these options that restarts use.
    pub fn for_restarts(&self) -> coffer_restart::Options {
        let mut options = coffer_restart::Options::new(self.clock.clone());
        options.verify = self.verify;
        options.file_reads = self.file_reads;
        options.kubelet_sync_period = self.kubelet_sync_period;
        options.awaited.clone_from(&self.awaited);
        options.is_rotation = self.rotation_start.is_some();
        options.connection_flags.clone_from(&self.connection_flags);
        options.on_restart.clone_from(&self.on_restart);
        options.readings = self.restart_readings.clone();
        options.node_caches = self.copies.node_caches.clone();
        options.observer = self.value_search.clone().map(|it| it as Arc<dyn ContentObserver>);
        options
    }
}
