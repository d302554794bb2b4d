//! Decides which value each use by a pod holds. Pure, except for `verify`.
//!
//! [`reads`] says when each process has read its values, and `timing` compares that with the changes of their keys.
//! These rules complete them:
//!
//! - A `subPath` of `.` mounts the whole volume, and counts as that.
//! - A `subPath` mount is presumed current if its pod has waited for the Secret to be created.
//! - A key does not count as used if a later projected source or `envFrom` entry overrides it, or if its volume has one
//!   mount and its file is under another. An overview does not read those later sources. A use that receives no key is
//!   *unused*.
//! - Files are not presumed current on a lost node, in a terminating pod or after a recent `FailedMount` event.
//! - A Secret that does not exist is only a warning if every use is optional and no ExternalSecret writes it.
//! - A command of `coffer run` is current if the version in its Lease has the present values. Once the history has
//!   ended, it is evaluated like a container.
//!
//! The evidence, best first:
//!
//! - **exec**, with `--verify`: the value in the container.
//! - **node report**, on Coffer's node: the version that was delivered.
//! - **history**, until etcd is compacted; at most 10 versions: which keys changed, and whether they changed back.
//! - **restart record, reported as history**, for the objects that restarts have compared: the same, without a time
//!   limit.
//! - **operator record**, after Coffer's operator updates the Secret: when each key changed.
//! - **`managedFields`**, unless they were removed: when the key's manager last wrote anything, including a label.
//!
//! A wait with `--old-value-file` does not use the restart record, because that lacks a value which came and went while
//! no restarter ran.
//!
//! Server-side apply can erase the time of a change from `managedFields`. If someone rotates a key by hand and a
//! pipeline then applies the same value, the key can return to the pipeline's manager, which keeps its older time.

pub mod caches;
mod consumer;
mod health;
pub mod reads;
pub mod settings;
pub mod starts;
#[cfg(test)]
mod tests;
mod timing;
pub mod verify;

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_model::annotations::report::{self, ConsumerState};
use coffer_runtime::api::ObjectKey;
use futures::StreamExt as _;
use kube::Client;

pub use self::consumer::Consumer;
use self::reads::Read;
use self::settings::{FileReads, Settings};
use crate::cluster::Inventory;
use crate::external::External;
use crate::input::{Input, InputKind};
use crate::pod::uses::{OtherKeys, Use, UseKind};
use crate::pod::{Pod, Run};
use crate::references::{Referrer, Usage};
use crate::secret::{self, Secret, Timeline};
use crate::verdict::{Evidence, State, Verdict};

/// The number of uses that are verified at once.
const CONCURRENT: usize = 8;
/// Seconds for which a FailedMount event counts. The kubelet repeats it at least every five minutes.
const MOUNT_FAILURE_AGE: i64 = 600;

/// One use of a Secret or ConfigMap by a pod: its entry in the report, and the typed values behind that entry.
pub struct Holder<'a> {
    pub pod: &'a Pod,
    pub kind: UseKind,
    pub input: Input,
    pub consumer: Consumer,
    /// Whether the use, if it is stale, may be so because its node caches a deleted, immutable object of the same name.
    pub may_be_cached: bool,
    /// Whether it is a mounted file that gets a new value without a restart.
    pub is_reread: bool,
}

/// Which value a use holds, and the evidence for that.
struct Finding {
    state: State,
    certain: bool,
    evidence: Evidence,
    message: String,
}

impl Finding {
    fn certain(state: State, evidence: Evidence, message: impl Into<String>) -> Self {
        Self { state, certain: true, evidence, message: message.into() }
    }

    fn likely(state: State, evidence: Evidence, message: impl Into<String>) -> Self {
        Self { certain: false, ..Self::certain(state, evidence, message) }
    }

    fn unknown(message: impl Into<String>) -> Self {
        Self::likely(State::Unknown, Evidence::None, message)
    }

    /// The finding for a use that holds no value, and so cannot be stale.
    fn holds_nothing(why: &str) -> Self {
        Self::certain(State::Current, Evidence::Pod, why)
    }

    /// The worst of the findings on the keys of one use.
    fn worst(all: impl Iterator<Item = Self>) -> Self {
        all.max_by_key(Self::severity).unwrap_or_else(|| Self::holds_nothing("it receives none of the keys"))
    }

    fn verdict(&self) -> Verdict {
        self.state.verdict()
    }

    /// A sort key with the order: current, presumed current, unknown, possibly stale, stale.
    fn severity(&self) -> (Verdict, bool) {
        (self.verdict(), self.certain != (self.state == State::Current))
    }
}

/// Evaluates the consumers of one Secret or ConfigMap. Its results borrow only from the inventory.
pub struct Evaluator<'a, 's> {
    inventory: &'a Inventory,
    settings: Settings<'s>,
    kind: InputKind,
    key: ObjectKey,
    secret: Option<&'s Timeline>,
    /// Whether `secret` is `None` although the Secret exists.
    pub unreadable: bool,
    /// Whether the Secret is absent now, but may have existed alongside one of the pods.
    deleted: bool,
    /// The keys that the Secret has or had.
    keys: Vec<&'s str>,
    /// Each use of the Secret, with its pod.
    pub uses: Vec<(&'a Pod, &'a Use)>,
    /// The nodes that may still cache a deleted, immutable Secret of this name, because a kubelet stops watching those.
    frozen: BTreeSet<&'a str>,
    /// The other Secrets and ConfigMaps whose keys can override those of this one. Only [`Self::all`] reads them.
    layers: BTreeMap<Input, Timeline>,
}

impl<'a, 's> Evaluator<'a, 's> {
    /// An evaluator for the Secret `key`. `secret` is its timeline, or `None` if it is absent or unreadable.
    pub fn new(
        inventory: &'a Inventory,
        settings: Settings<'s>,
        key: &ObjectKey,
        secret: Option<&'s Timeline>,
    ) -> Self {
        Self::of(InputKind::Secret, inventory, settings, key, secret)
    }

    /// An evaluator for the Secret or ConfigMap `key`. `secret` is its timeline, or `None` if it is absent or
    /// unreadable.
    pub fn of(
        kind: InputKind,
        inventory: &'a Inventory,
        settings: Settings<'s>,
        key: &ObjectKey,
        secret: Option<&'s Timeline>,
    ) -> Self {
        let pods = inventory.users_of(kind, key);
        let predates =
            |pod: &Pod| secret.is_some_and(|secret| secret.immutable && pod.created < secret.created);
        let remembered = settings.node_caches.frozen_nodes(kind, key);
        let frozen = pods
            .iter()
            .copied()
            .filter(|pod| {
                !pod.finished && !pod.is_process() && (predates(pod) || remembered.contains(&pod.node))
            })
            .map(|pod| pod.node.as_str())
            .chain(inventory.frozen_nodes.get(key).into_iter().flatten().map(String::as_str))
            .collect();

        let writers = if kind == InputKind::Secret { inventory.writers(key) } else { &[] };
        let is_annotated = secret.is_some_and(|it| it.rereads_files) || External::all_reread_files(writers);
        Self {
            inventory,
            settings: Settings { file_reads: settings.file_reads.if_annotated(is_annotated), ..settings },
            kind,
            key: key.clone(),
            secret,
            unreadable: false,
            deleted: false,
            keys: secret.into_iter().flat_map(|secret| secret.periods.keys()).map(String::as_str).collect(),
            frozen,
            layers: BTreeMap::new(),
            uses: pods
                .into_iter()
                .flat_map(|pod| pod.uses_of(kind, &key.name).into_iter().map(move |it| (pod, it)))
                .collect(),
        }
    }

    /// Evaluates each use of the Secret by a pod, and verifies it through exec if the settings say so.
    pub async fn all(&mut self, client: &Client, secret: Option<&Secret>) -> Vec<Holder<'a>> {
        if self.secret.is_none() && !self.unreadable {
            let optional =
                self.uses.iter().filter(|(pod, usage)| !pod.finished && usage.required().is_none());
            let revisions = optional.filter_map(|(pod, _)| pod.revision).collect();
            // An awaited Secret is known to have existed. Otherwise a compaction of its history would end the wait.
            self.deleted = self.settings.awaited.contains(&self.key.name)
                || Secret::existed(client, self.kind, &self.key, &revisions).await.unwrap_or(true);
        }

        self.read_layers(client).await;

        let holders =
            futures::stream::iter(0..self.uses.len()).map(|index| self.verified(client, secret, index));
        holders.buffered(CONCURRENT).collect().await
    }

    /// Reads the objects that follow the Secret in a projected volume or in `envFrom`. One that cannot be read
    /// overrides nothing.
    async fn read_layers(&mut self, client: &Client) {
        let running = self.uses.iter().filter(|(pod, _)| !pod.finished && self.secret.is_some());
        let inputs =
            BTreeSet::from_iter(running.flat_map(|(_, usage)| usage.layers()).map(|(input, _)| input));
        for input in inputs {
            let key = ObjectKey::new(&self.key.namespace, &input.name);
            if let Ok(Some(layer)) = Secret::get(client, input.kind, &key).await {
                self.layers.insert(input, Timeline::new(&layer, &[]));
            }
        }
    }

    /// Whether the Secret does not exist, and is named only by pods and pod templates that do not need it.
    pub fn is_dispensable(&self, referrers: &[Referrer<'_>]) -> bool {
        self.secret.is_none()
            && !self.unreadable
            && !(self.uses.is_empty() && referrers.is_empty())
            && self.uses.iter().all(|(_, usage)| usage.required().is_none())
            && referrers.iter().all(|it| matches!(it.usage, Usage::PodTemplate(..)) && it.missing.is_none())
    }

    /// The latest time at which one of `keys` can have changed.
    pub fn last_change(&self, keys: &[String]) -> Option<i64> {
        self.secret?.changes().filter(|(key, _)| keys.contains(key)).map(|(_, time)| time).max()
    }

    /// Evaluates one use from the API's objects alone, without an exec.
    pub fn infer(&self, pod: &'a Pod, usage: &Use) -> Holder<'a> {
        self.holder(pod, usage, self.find(pod, usage))
    }

    /// Evaluates `self.uses[index]`, and verifies it through exec if the settings say so.
    pub async fn verified(&self, client: &Client, secret: Option<&Secret>, index: usize) -> Holder<'a> {
        let (pod, usage) = self.uses[index];
        let inferred = self.find(pod, usage);
        let read = self.read_container(client, secret, pod, usage, &inferred).await;

        // The times say that the container has the Secret's only version, so a difference points to a predecessor.
        let should_have_only_version = inferred.state == State::Current
            && self.secret.is_some_and(|it| it.last_change() == Some(it.created));
        let differs = matches!(&read, Some(Ok(it)) if it.state == State::Stale);
        let is_on_frozen_node = self.secret.is_some() && self.frozen.contains(pod.node.as_str());
        let may_be_cached =
            pod.reported(usage).is_none() && (differs && should_have_only_version || is_on_frozen_node);

        let finding = match read {
            // The value may as well be a default from the image or a ConfigMap, which no restart removes.
            Some(Ok(finding)) if self.secret.is_none() && finding.verdict() == Verdict::Stale => {
                let kind = self.kind;
                Finding::unknown(format!(
                    "the container has a value where the absent optional {kind} would provide one"
                ))
            }
            Some(Ok(finding)) => finding,
            Some(Err(why)) => {
                let message = format!("not verified ({why}); {}", inferred.message);
                let proven = inferred.certain
                    && (inferred.state == State::Stale
                        || inferred.evidence == Evidence::NodeReport
                        || self.postdates_changes(pod, usage));
                if proven { Finding { message, ..inferred } } else { Finding::unknown(message) }
            }
            None => inferred,
        };
        Holder { may_be_cached, ..self.holder(pod, usage, finding) }
    }

    /// Compares the container's values with `secret` through exec. Returns `None` if the `inferred` finding needs no
    /// verification, and an error with the reason if the container could not be read.
    async fn read_container(
        &self,
        client: &Client,
        secret: Option<&Secret>,
        pod: &Pod,
        usage: &Use,
        inferred: &Finding,
    ) -> Option<Result<Finding, String>> {
        // A file does not show what a process read from it earlier.
        let may_have_read_earlier = usage.kind == UseKind::File
            && self.file_reads(pod).is_once()
            && inferred.verdict() != Verdict::Current;
        if may_have_read_earlier || pod.is_process() {
            return None;
        }

        let applies =
            self.settings.verify && !pod.finished && !pod.ignores(usage) && inferred.state != State::Missing;
        // The variables and files that the spec names can be left over from a Secret that no longer exists.
        let empty = Secret::default();
        let secret = secret.or_else(|| (!self.used_keys(pod, usage).is_empty()).then_some(&empty));
        match (secret.filter(|_| applies), pod.run(&usage.container)) {
            (Some(secret), Some(Run::Running(_))) => {
                let container =
                    verify::Container { client, settings: self.settings, pod, name: &usage.container };
                Some(container.compare(usage, secret, &self.keys).await)
            }
            (Some(_), Some(Run::Initialized(_))) if inferred.state != State::Current => {
                Some(Err("the container has ended".to_owned()))
            }
            _ => None,
        }
    }

    /// Whether the pod was created after the last change of every key that it uses, which depends on no node's
    /// clock. That proves nothing for an immutable Secret, whose predecessor a kubelet may have cached.
    fn postdates_changes(&self, pod: &Pod, usage: &Use) -> bool {
        let present = self.present(pod, usage);
        self.secret.is_some_and(|secret| {
            !secret.immutable
                && self.used_keys(pod, usage).iter().all(|key| present.following(key, secret).certain)
        })
    }

    /// Builds the report's entry for a use from its `finding`.
    fn holder(&self, pod: &'a Pod, usage: &Use, finding: Finding) -> Holder<'a> {
        let finding = self.with_updated_file(pod, usage, finding);
        let reported = pod.reported(usage);
        let has_lost_mount = reported.is_some_and(|it| it.resource_version == report::UNKNOWN_VERSION);
        let fixed = self.is_fixed(pod, usage)
            || has_lost_mount
            || (usage.kind == UseKind::File && self.frozen.contains(pod.node.as_str()));

        let consumer = Consumer {
            pod: pod.name.clone(),
            node: pod.node.clone(),
            kind: usage.kind,
            place: usage.place(),
            path: reported.map(|it| it.path.clone()).unwrap_or_default(),
            resource_version: reported.map(|it| it.resource_version.clone()).unwrap_or_default(),
            workload: pod.workload.to_string(),
            container: usage.container.clone(),
            keys: self.used_keys(pod, usage).into_iter().collect(),
            needs_restart: finding.state == State::Stale && fixed,
            verdict: finding.verdict(),
            state: finding.state,
            certain: finding.certain,
            evidence: finding.evidence,
            message: finding.message,
        };
        let is_reread = usage.kind == UseKind::File && !self.file_reads(pod).is_once();
        Holder { pod, kind: usage.kind, input: usage.input(), consumer, may_be_cached: false, is_reread }
    }

    /// Sets a current file apart if its program has started before the change, and may not read it again.
    fn with_updated_file(&self, pod: &Pod, usage: &Use, finding: Finding) -> Finding {
        let is_open = finding.state == State::Current
            && usage.kind == UseKind::File
            && matches!(pod.run(&usage.container), Some(Run::Running(_)))
            && self.file_reads(pod) == FileReads::Unknown;
        let at_start = self.secret.filter(|_| is_open).map(|secret| self.since_start(pod, usage, secret));
        match at_start {
            Some(Finding { state: State::Stale, message, .. }) => Finding::likely(
                State::FileUpdated,
                finding.evidence,
                format!("the file is current, but the program {message}"),
            ),
            _ => finding,
        }
    }

    fn file_reads(&self, pod: &Pod) -> FileReads {
        self.settings.file_reads.if_annotated(pod.rereads_files)
    }

    /// The keys that reach `pod` through `usage`.
    fn used_keys(&self, pod: &Pod, usage: &Use) -> BTreeSet<String> {
        usage.bindings(&self.keys, &self.overrides(pod, usage)).into_values().collect()
    }

    /// The keys of later sources that `usage` is known to have received. A key that was added too late has not replaced
    /// the Secret's value in the container.
    fn overrides(&self, pod: &Pod, usage: &Use) -> OtherKeys {
        let present = self.present(pod, usage);
        let is_updated = usage.kind == UseKind::File && !self.is_fixed(pod, usage);
        let received = |layer: &Timeline| {
            let has_arrived = |key: &&String| {
                let finding = present.following(key, layer);
                finding.state == State::Current && (finding.certain || is_updated)
            };
            layer.keys.iter().filter(has_arrived).cloned().collect()
        };
        let known = usage.layers().filter_map(|(input, _)| Some((self.layers.get(&input)?, input)));
        known.map(|(layer, input)| ((input.kind.resource().plural, input.name), received(layer))).collect()
    }

    /// Whether the use keeps the value that it had when it started.
    fn is_fixed(&self, pod: &Pod, usage: &Use) -> bool {
        match (usage.kind, pod.run(&usage.container)) {
            (UseKind::Environment | UseKind::SubPath, _) | (UseKind::File, Some(Run::Initialized(_))) => true,
            (UseKind::File, Some(Run::Running(_))) => self.file_reads(pod).is_once(),
            _ => false,
        }
    }

    /// Infers whether `usage`, one use of the Secret by `pod`, holds the present value. The evidence is the report in
    /// which Coffer's node lists what it has delivered, if there is a usable one, and otherwise timestamps.
    fn find(&self, pod: &Pod, usage: &Use) -> Finding {
        // First settle the cases in which there is no value to compare.
        if pod.finished {
            return Finding::holds_nothing("the pod has finished");
        }
        if let Some(finding) = self.missing_requirement(usage) {
            return finding;
        }
        if pod.ignores(usage) {
            return Finding::holds_nothing(&format!("its workload names the Secret in {IGNORED_SECRETS}"));
        }
        if pod.node.is_empty() && pod.containers.is_empty() {
            return Finding::holds_nothing("the pod is not scheduled yet");
        }
        let Some(secret) = self.secret else { return self.without_optional_secret(pod, usage) };
        let may_be_hidden = !usage.covered.is_empty() || usage.later_parts().next().is_some();
        if may_be_hidden && !self.keys.is_empty() && self.used_keys(pod, usage).is_empty() {
            return Finding::holds_nothing(
                "it receives none of the keys, because other sources or mounts override them",
            );
        }

        // Compare what the use holds with the Secret's history.
        let reported =
            pod.reported(usage).filter(|reported| self.report_decides(reported, pod, usage, secret));
        let finding = match reported {
            Some(reported) => self.by_report(reported, pod, usage, secret),
            None => self.by_time(pod, usage, secret),
        };
        if finding.verdict() == Verdict::Stale {
            return finding;
        }

        // Any finding but "stale" is in doubt if the pod's node has stopped reporting (`silence`), or may still cache a
        // deleted, immutable Secret of this name (`frozen`).
        let kind = self.kind;
        match &pod.silence {
            Some(why) if reported.is_some() || !finding.certain => {
                Finding::likely(State::Silent, Evidence::None, why)
            }
            _ if reported.is_none() && self.frozen.contains(pod.node.as_str()) => Finding::unknown(format!(
                "its node may cache an immutable predecessor of the {kind}, until no pod there uses it"
            )),
            _ => finding,
        }
    }

    /// The finding if the Secret is unreadable, or if the use requires a Secret or key that does not exist.
    fn missing_requirement(&self, usage: &Use) -> Option<Finding> {
        let kind = self.kind;
        // `optional` covers only a Secret that does not exist.
        let fault = if self.unreadable {
            format!("the {kind} is unreadable")
        } else {
            format!("missing {}", secret::missing(kind, self.secret, &usage.required()?)?)
        };

        let effect = match usage.kind {
            UseKind::PullCredential => "pulling a private image would fail",
            UseKind::SubPath => "a restart would fail or lose the file",
            _ => "a start or restart would fail",
        };
        Some(Finding::certain(State::Missing, Evidence::Pod, format!("{fault}: {effect}")))
    }

    /// The finding for a use of an optional Secret that does not exist. The pod may have values from before a deletion.
    fn without_optional_secret(&self, pod: &Pod, usage: &Use) -> Finding {
        let kind = self.kind;
        let absent = format!("the optional {kind} does not exist");
        let by_node = |state| Finding::certain(state, Evidence::NodeReport, &absent);
        match pod.reported(usage) {
            Some(reported) if reported.resource_version.is_empty() => by_node(State::Current),
            Some(_) => by_node(State::Stale),
            None if self.deleted || self.predates_deletion(pod) => Finding::unknown(format!(
                "the optional {kind} may have been deleted, and the pod may still have its values"
            )),
            None => Finding::likely(State::Current, Evidence::Pod, &absent),
        }
    }

    fn predates_deletion(&self, pod: &Pod) -> bool {
        self.inventory.deletions.get(&self.key).is_some_and(|deleted| pod.created <= *deleted)
    }

    /// Whether the node's report, and not the container's start, shows which value a use holds.
    fn report_decides(&self, reported: &report::Consumer, pod: &Pod, usage: &Use, secret: &Timeline) -> bool {
        // A command that does not watch keeps its version after an edit of a label, and the history may have ended.
        let version = &reported.resource_version;
        if pod.is_process() && *version != secret.version && !secret.changed_since.contains_key(version) {
            return false;
        }
        if usage.kind != UseKind::File || !self.is_fixed(pod, usage) {
            return true;
        }
        // A current file says nothing about what a program read earlier, but a stale one is stale for every reader.
        let is_running = matches!(pod.run(&usage.container), Some(Run::Running(_)));
        is_running
            && reported.state == ConsumerState::Stale
            && self.by_report(reported, pod, usage, secret).state == State::Stale
    }

    /// The finding from the resource version that Coffer's node reports to have delivered.
    fn by_report(&self, reported: &report::Consumer, pod: &Pod, usage: &Use, secret: &Timeline) -> Finding {
        let version = &reported.resource_version;
        let changed =
            secret.changed_since.get(version).map(|keys| !keys.is_disjoint(&self.used_keys(pod, usage)));
        let message = match reported.message.as_str() {
            "" => format!("the node delivered resourceVersion {version}"),
            message => message.to_owned(),
        };

        let state = match (reported.state, changed) {
            (ConsumerState::Missing, _) if reported.message.is_empty() => {
                return Finding::likely(
                    State::Unknown,
                    Evidence::NodeReport,
                    "the node has not delivered it yet",
                );
            }
            (ConsumerState::Missing, _) => State::Missing,
            (_, Some(false)) => State::Current,
            (ConsumerState::Current, _) if *version == secret.version => State::Current,
            (ConsumerState::Current, None) => {
                return Finding::likely(
                    State::Stale,
                    Evidence::NodeReport,
                    format!("{message}, and is behind"),
                );
            }
            _ => State::Stale,
        };
        Finding::certain(state, Evidence::NodeReport, message)
    }

    /// A read of the pod's volume that takes place now.
    fn present<'p>(&self, pod: &'p Pod, usage: &'p Use) -> Read<'p> {
        Read::at_present(pod, usage, self.inventory.now.as_second(), self.settings.kubelet_sync_period)
    }

    /// The worst finding on the keys that the processes of `usage` have read when they started.
    fn since_start(&self, pod: &Pod, usage: &Use, secret: &Timeline) -> Finding {
        let keys = self.used_keys(pod, usage);
        let reads = reads::at_starts(pod, usage, self.settings.kubelet_sync_period);
        // Of equal findings, the last wins, and that of the oldest process says most.
        Finding::worst(reads.iter().rev().flat_map(|read| keys.iter().map(|key| read.fixed(key, secret))))
    }

    /// Infers whether `usage`, one use of the Secret by `pod`, holds the present value, by comparing the times of the
    /// pod and its container with those at which the used keys changed.
    fn by_time(&self, pod: &Pod, usage: &Use, secret: &Timeline) -> Finding {
        let at_present = || {
            let read = self.present(pod, usage);
            Finding::worst(self.used_keys(pod, usage).iter().map(|key| read.following(key, secret)))
        };

        match (usage.kind, pod.run(&usage.container)) {
            (UseKind::PullCredential, _) => Finding::holds_nothing("the kubelet reads it for each pull"),
            (UseKind::VolumeCredential, _) => match at_present() {
                finding if finding.certain => finding,
                _ => Finding::unknown(
                    "the storage driver may keep the credential that it mounted the volume with",
                ),
            },
            _ if usage.container.is_empty() => Finding::holds_nothing("no container mounts the volume"),
            (_, None) => Finding::unknown("the node has not reported the container's state"),
            // An init container that has finished holds nothing itself, so it is at most likely to be stale.
            (_, Some(Run::Initialized(_))) => match self.since_start(pod, usage, secret) {
                Finding { state: State::Stale, evidence, message, .. } => Finding::likely(
                    State::Stale,
                    evidence,
                    format!("this init container {message}, and may have passed it on"),
                ),
                finding => finding,
            },
            // A running container keeps the value from its start in a variable, a subPath mount or a file that it reads
            // once.
            (_, Some(Run::Running(_))) if self.is_fixed(pod, usage) => {
                let finding = self.since_start(pod, usage, secret);
                let is_reached = match finding.state {
                    // The changed key may not reach the container, if a `subPathExpr` selects the keys or a later
                    // source can override them. The finding is then not certain.
                    State::Stale => {
                        !usage.is_expression
                            && (self.inventory.presumes_no_overrides || usage.overriders().is_empty())
                    }
                    _ => true,
                };
                Finding { certain: finding.certain && is_reached, ..finding }
            }
            // What remains is a file that the kubelet updates, or a container that is not running. That is judged like
            // such a file, because it may have started a moment ago. `obstacle` says why the kubelet may not update it.
            (kind, Some(_)) => {
                let finding = at_present();
                let reads_at_next_start =
                    kind == UseKind::Environment && finding.state == State::Current && pod.silence.is_none();
                if reads_at_next_start {
                    Finding::holds_nothing(&format!(
                        "the container is not running, and reads the {} when it starts",
                        self.kind
                    ))
                } else if finding.certain {
                    finding
                } else {
                    self.obstacle(pod, usage).map_or(finding, Finding::unknown)
                }
            }
        }
    }

    /// A reason why the kubelet does not update a volume.
    fn obstacle(&self, pod: &Pod, usage: &Use) -> Option<&'static str> {
        let failed = self.inventory.failed_mounts.get(&(pod.uid.clone(), usage.volume.clone()));
        let mut since = self.inventory.now.as_second() - MOUNT_FAILURE_AGE;
        if let Some(Run::Running(started)) = pod.run(&usage.container) {
            since = since.max(started);
        }
        if failed.is_some_and(|time| since < *time) {
            return Some("the kubelet recently failed to update the volume; see the pod's events");
        }
        pod.terminating.then_some("the pod is terminating, so the kubelet no longer updates it")
    }
}
