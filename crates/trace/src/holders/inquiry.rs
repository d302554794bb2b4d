//! What a rotation asks about the holders of an earlier value, and the results.

use std::ops::RangeInclusive;

use async_trait::async_trait;
use coffer_providers::contract::SecretMap;
use coffer_restart::RestartListener;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

/// A request to find and restart whatever still holds an earlier value of a Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inquiry {
    /// The rotated Secret. Its companion has the earlier values.
    pub secret: ObjectKey,
    /// When the Secret got its current value. A restart that has failed or was reverted since then is not repeated.
    pub since: Timestamp,
    /// Whether every program reads its mounted files again, as `coffer.dev/files-reread` declares.
    pub rereads_files: bool,
    /// Whether the earlier credentials have ended or are about to, so that no restart waits for its window or for the
    /// repair of another workload.
    pub is_urgent: bool,
    /// Whether the server already rejects the previous value. All workloads then restart at once, before the first
    /// search.
    pub is_cut_over: bool,
    /// The holders that the last [`Sighting::Holders`] has named. A copy among them may have been deleted since.
    pub known: Vec<String>,
    /// Further earlier values, which the companion lacks: those of a deleted ExternalSecret or a lost companion.
    pub issued: Vec<SecretMap>,
    /// The secrets among `issued` that a person has created, and that the rotation revokes.
    pub hand_made: Vec<SecretBytes>,
    /// Values whose copies do not count as holders, because they are revoked or the Secret still has them under another
    /// key.
    pub ignored: Vec<SecretBytes>,
    /// Whether the Secret was deleted for good. Only the holders of `issued` count then, and nothing is restarted.
    pub is_deleted: bool,
    /// The host of a server that takes its password from the Secret, while it has yet to accept the current value. Only
    /// the workloads behind that Service are restarted then.
    pub awaited_server: Option<String>,
}

/// A planned change after which the password in a Secret stops working at once.
pub struct CutOver {
    /// The Secret.
    pub secret: ObjectKey,
    /// The keys that contain the password.
    pub keys: Vec<String>,
    /// The password that will end.
    pub password: SecretBytes,
    /// Whether a person has chosen that password, and nobody has confirmed that isolation hides no copy of it.
    pub may_be_hidden: bool,
    /// Whether every program reads its mounted files again, as `coffer.dev/files-reread` declares.
    pub rereads_files: bool,
}

impl Inquiry {
    /// Whether the earlier credential keeps working, so that a workload loses nothing by waiting for its turn.
    pub fn is_paced(&self) -> bool {
        !self.is_urgent && !self.is_cut_over && self.awaited_server.is_none()
    }
}

/// Finds the pods, workloads and copies that use a Secret.
#[async_trait]
pub trait Holders: Send + Sync {
    /// Creates the [`Inspection`] for `inquiry`. This sends no request.
    fn inspect(&self, inquiry: Inquiry) -> Box<dyn Inspection>;

    /// Describes a holder of the password that would not get a new one right after `cut_over`, with its remedy. A
    /// failed search counts as one.
    async fn obstacle_to(&self, cut_over: &CutOver) -> Option<String>;

    /// Whether a pod that has not ended uses `secret`. `None` if the lookup fails.
    async fn is_consumed(&self, secret: &ObjectKey) -> Option<bool>;

    /// The Secrets and ConfigMaps that have a value of `secret` now, as [`Inquiry::known`] names them.
    async fn copies(&self, secret: &ObjectKey) -> Result<Vec<String>, ApiError>;

    /// The manifests of the workloads in `namespace`, and of the pods that belong to none, each with its `kind`.
    async fn workloads(&self, namespace: &str) -> Result<Vec<serde_json::Value>, ApiError>;

    /// The addresses of the pods in the namespace of `secret` that have not ended, except for those that use their node's.
    async fn pod_addresses(&self, secret: &ObjectKey) -> Result<Vec<PodAddress>, ApiError>;
}

/// One address of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAddress {
    /// The IP address.
    pub address: String,
    /// The pod's name.
    pub pod: String,
    /// `KIND/NAME` of the item of [`Holders::workloads`] that stands for the pod.
    pub workload: String,
    /// When the pod was created, if it uses the rotated Secret.
    pub consumer_since: Option<Timestamp>,
}

impl PodAddress {
    /// The address of a pod that does not use the rotated Secret.
    pub fn new(address: String, pod: String, workload: String) -> Self {
        Self { address, pod, workload, consumer_since: None }
    }
}

/// The searches and restarts for one [`Inquiry`]. Its calls can be cancelled and repeated.
#[async_trait]
pub trait Inspection: Send {
    /// Looks for whoever may hold an earlier value. A failure counts as a holder.
    async fn search(&mut self) -> Sighting;

    /// For each holder of the last search, the Unix times between which it has read the Secret. It holds no value that
    /// the Secret had at another time. `None` unless all holders are copies or pods that no longer read the Secret.
    fn stale_reads(&self) -> Option<Vec<RangeInclusive<i64>>>;

    /// The copies of the Secret that the last search has found to be stale, or to have stale consumers.
    fn stale_copies(&self) -> Vec<StaleCopy>;

    /// `KIND/NAME` of the workload that has failed, if it is known. Call this after [`Rollout::Failed`].
    fn failed_workload(&self) -> Option<String> {
        None
    }

    /// Registers `listener`, which is called for each workload restart that [`Self::restart`] or
    /// [`Self::restart_copies`] begins.
    fn on_restart(&mut self, _listener: RestartListener) {}

    /// Sets the copies of the rotated Secret whose stale consumers [`Self::restart`] also restarts, after those of the
    /// rotated Secret itself. This call restarts nothing.
    fn include_copies(&mut self, _secrets: Vec<ObjectKey>) {}

    /// Restarts the stale consumers of these copies of the rotated Secret now, for all copies concurrently. It is for
    /// copies that cannot wait for their turn, because the earlier credential has ended or is about to. It reports
    /// nothing, but a later [`Self::restart`] sees the result.
    async fn restart_copies(&mut self, _secrets: Vec<ObjectKey>) {}

    /// Restarts the stale workloads of the rotated Secret, then those of the copies from [`Self::include_copies`], and
    /// describes each step to `progress`. It is called again after a workload has failed. Unless the earlier credential
    /// has ended or the rotation is urgent, it has to leave the others alone until that workload works.
    async fn restart(&mut self, progress: &mut (dyn for<'a> FnMut(&'a str) + Send)) -> Rollout;
}

/// A Secret that has or had a value of the rotated one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaleCopy {
    /// The copy.
    pub secret: ObjectKey,
    /// If it is false, the copy has the new value and only its consumers are stale.
    pub lacks_value: bool,
}

impl StaleCopy {
    /// A copy in `secret`.
    pub fn new(secret: ObjectKey, lacks_value: bool) -> Self {
        Self { secret, lacks_value }
    }
}

/// What a search for the holders of a Secret's earlier values has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sighting {
    /// Nobody holds an earlier value, and every consumer works.
    Nobody {
        /// Whether a pod runs with the current value.
        is_in_use: bool,
    },
    /// Nobody holds an earlier value, but a workload will need the current one, and no pod has worked with it yet.
    Untried,
    /// Somebody may hold an earlier value.
    Holders {
        /// A description of the first holder.
        obstacle: String,
        /// The names of the objects that may hold one.
        names: Vec<String>,
    },
    /// Somebody may hold an earlier value, and neither a restart nor time will change that.
    Stuck {
        /// A description of the first such holder, with what a person can do.
        obstacle: String,
        /// The names of the objects that may hold one.
        names: Vec<String>,
    },
}

/// How far the restarts of the workloads with an earlier value have come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rollout {
    /// No workload needs a restart any more.
    Complete,
    /// A workload cannot be restarted now, for this reason.
    Incomplete(String),
    /// A workload cannot be restarted until a person acts, for this reason.
    Stuck(String),
    /// A workload has failed with the new value. Unless the inquiry is urgent, the others were left alone.
    Failed(String),
}
