//! Traces Secrets from their external source to their consumers, and restarts the stale consumers.
//!
//! [`gather::report`] reports on named Secrets and [`listing`] on all. `cluster` lists the objects, `secret` dates
//! each key, `holders` and `copies` search the rest of the cluster, `consumers`, `health` and `source` give their
//! verdicts, `judge` concludes, and `facts` builds the report.
//! Values are compared in memory: no report has a value or a digest. This crate prints nothing.
//!
//! ```
//! use std::sync::Arc;
//!
//! use coffer_runtime::clock::SystemClock;
//! use coffer_trace::{Options, Verdict, gather, target};
//!
//! /// Whether everything that was traced for `targets` has the current values.
//! async fn is_current(client: &kube::Client, targets: &[target::Target]) -> Result<bool, kube::Error> {
//!     let names = target::secrets(client, "default", targets).await?;
//!     let options = Options::new(Arc::new(SystemClock::new()));
//!     Ok(gather::report(client, "default", &names, &options).await?.verdict == Verdict::Current)
//! }
//!
//! // Targets have kubectl's spellings. A Deployment stands for all the Secrets that it uses.
//! let targets = target::parse(&["secret/db".to_owned(), "deploy/web".to_owned()])?;
//! assert!(targets[0].is_one_secret() && !targets[1].is_one_secret());
//! # Ok::<(), String>(())
//! ```

mod age;
mod cluster;
mod consumers;
mod copies;
mod course;
pub mod csi;
mod facts;
pub mod gather;
mod health;
mod holders;
mod input;
mod judge;
mod lifetimes;
mod links;
mod losses;
mod mode;
pub mod monitor;
mod overview;
mod owner;
mod problem;
mod recent;
mod report;
pub mod restart;
mod row;
mod secret;
mod source;
mod standing;
pub mod target;
pub mod text;
mod under_way;
mod vacancy;
pub mod wait;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::{Proxies, SystemNetwork};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_runtime::events::Reference as EventSubject;
use coffer_types::time::{Clock, Timestamp};

pub use age::{Age, Basis};
pub use consumers::starts::PodStart;
pub use consumers::uses::UseKind;
pub use copies::TracedCopy;
pub use copies::isolation::Isolation;
pub use copies::locate::{Location, Locations, locate};
pub use copies::values::{InvalidValue, Value, ValueSearch, has_same_credentials};
pub use course::Course;
pub use facts::{Trace, Traces};
pub use holders::Confidence;
pub use holders::table::{InvalidTable, ReferenceTable, names_credential};
pub use holders::unchecked::{Acknowledgement, InvalidAcknowledgement, UncheckedHolder};
pub use input::{Input, InputKind};
pub use judge::summarize;
pub use links::Link;
pub use overview::{listing, overview};
pub use owner::OwnerCondition;
pub use problem::{Problem, ProblemKind};
pub use recent::RecentReads;
pub use report::{
    AtRest, Consumer, Entry, Evidence, Finding, Life, Overview, Part, Reference, Row, Search, SearchResult,
    SecretFacts, Severity, Source, State, ValueCopy, Verdict, Workload,
};
pub use row::{ListedRotation, ListedSecret, Listing};
pub use standing::{Outlook, Standing};
pub use under_way::UnderWay;

/// Receives a workload whose restart has begun, and the reason.
pub type RestartListener = Arc<dyn Fn(&EventSubject, &str) + Send + Sync>;
/// Receives the number of Secrets that are done, and that of all.
pub type ProgressListener = Arc<dyn Fn(u64, u64) + Send + Sync>;

/// The settings of a trace.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// For timeouts. The current time is taken from the API server where possible.
    pub clock: Arc<dyn Clock>,
    /// The network and environment for reading external stores. With `None`, the source is not checked.
    pub source: Option<Ambient>,
    /// Comparisons to reuse. With `None`, every trace reads the stores.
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
    /// Keeps the result independent of the values in other namespaces, unless they name the Secret as their source.
    pub isolation: Option<Isolation>,
    /// Whether a Secret of another namespace needs more than its own claim to count as a copy. For a search that knows
    /// the earlier values, and so finds a true copy by them.
    pub doubts_claims: bool,
    /// When a rotation delivered the value, for its own restarts and traces. A workload or an aggregated API that was
    /// broken by then says nothing about the credential, and does not count.
    pub rotation_start: Option<Timestamp>,
    /// The special cases of the search for references and copies.
    pub reference_table: Arc<ReferenceTable>,
    /// The holders, copies and lists that do not count towards the verdict while they cannot be evaluated.
    pub acknowledged: Vec<Acknowledgement>,
    /// Whether an item of the Secret's annotation that has no wildcard also passes an object in which an old value was
    /// found. For a caller that has no flag for `acknowledged`.
    pub annotation_passes_old_values: bool,
    /// The copies that do not count towards the verdict, even if they are stale.
    pub ignored_copies: Vec<Acknowledgement>,
    /// Whether processes are assumed to read mounted files only when they start.
    pub files_read_once: bool,
    /// How long a container without a readiness probe must have run before its pod counts as ready.
    pub probation: Duration,
    /// The names of the Secrets that are known to have existed, so that their absence is not neutral.
    pub awaited: Vec<String>,
    /// The kubelets' `syncFrequency`. Files are presumed current after twice this time.
    pub kubelet_sync_period: Duration,
    /// A certificate that expires within this time is reported.
    pub expiry_warning: Duration,
    /// Stored copies that the caller looked up in a store, with their revisions, by Secret name. `None` if the
    /// store has none. For other Secrets, the API server is queried.
    pub at_rest: BTreeMap<String, Option<(i64, AtRest)>>,
    /// Whether the API server is asked about the stored copy. Only Coffer's knows, and kube-apiserver denies it.
    pub queries_at_rest: bool,
    /// A Secret that was deleted on purpose. Only the holders of its values are findings, and its absence is none.
    pub deleted: Option<coffer_runtime::api::ObjectKey>,
    /// The label selector of the Secrets in a listing. A missing Secret has no labels, so it is then left out.
    pub selector: Option<String>,
    /// Flags that suggested commands need to reach the same cluster, such as `--context`.
    pub connection_flags: Vec<String>,
    /// Whether a listing asks the stores for the dates of their versions. It needs `source`.
    pub dates_versions: bool,
    /// Follows a listing while it reads containers or stores.
    pub on_progress: Option<ProgressListener>,
    /// Follows [`restart::roll`].
    pub on_restart: Option<RestartListener>,
    /// The copies that earlier traces with `follow_copies` have found.
    pub(crate) copies: Arc<copies::memory::Memory>,
    /// The Secrets whose deletion is no problem once nothing uses them.
    pub(crate) departed: course::Departed,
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
            files_read_once: false,
            probation: Duration::ZERO,
            awaited: Vec::new(),
            kubelet_sync_period: Duration::from_secs(60),
            expiry_warning: Duration::from_secs(30 * 86_400),
            at_rest: BTreeMap::new(),
            queries_at_rest: true,
            deleted: None,
            selector: None,
            connection_flags: Vec::new(),
            dates_versions: false,
            on_progress: None,
            on_restart: None,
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

    /// `connection_flags` for a shell, each after a space.
    pub fn quoted_connection_flags(&self) -> String {
        self.connection_flags.iter().fold(String::new(), |line, word| line + " " + &text::quote(word))
    }

    /// A command line in which everything but `program` is quoted for a shell.
    pub(crate) fn command(&self, program: &'static str, namespace: &str, arguments: &[&str]) -> String {
        let start = program.to_owned() + &self.quoted_connection_flags();
        let scope: &[&str] = if namespace.is_empty() { &["-A"] } else { &["-n", namespace] };
        scope.iter().chain(arguments).fold(start, |line, word| line + " " + &text::quote(word))
    }
}
