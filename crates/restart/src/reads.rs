//! Which version of each key a container has. Pure. Times are Unix seconds.
//!
//! [`coffer_inventory::consumers::reads`] says when it has read them, and the record has the versions. Shortly after a
//! change, the container may have either version: it then counts as lacking the new one, and also as trying it.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::consumers::reads;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::pod::uses::{OtherKeys, Use, UseKind};
use coffer_inventory::pod::{Pod, Run};
use coffer_inventory::text;

use crate::record::history::Version;
use crate::record::{Record, Value};
use crate::symptoms;

/// One container's use of one key of a Secret or ConfigMap, with the range of versions that it can have received.
pub(crate) struct Read<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) input: &'a Input,
    key: &'a str,
    /// The key's versions on record, oldest first.
    versions: &'a [Version],
    pub(crate) present: &'a Version,
    /// The container's last start, or else the pod's creation.
    pub(crate) at: i64,
    /// The oldest version that it can have, unless it has started before all that are on record.
    oldest: Option<&'a Version>,
    /// The newest version that it can have, or is about to get.
    newest: Option<&'a Version>,
    /// Whether the pod spec shows that the key reaches the container. That is not so if only an annotation names
    /// the object, or if another source may override the key.
    pub(crate) is_received: bool,
    /// Whether the container keeps the value that it has. One that has stopped reads it again when it starts.
    pub(crate) is_kept: bool,
    /// Whether it is a file that the kubelet updates while the container runs.
    pub(crate) is_updated: bool,
}

/// Works out which versions of each key `pod` can have, by comparing its containers' start times with the history in
/// the restart `record`. There is one entry for each use and key. `annotated` has the Secrets and ConfigMaps that its
/// workload's annotations name, which every container is presumed to read through the API.
pub(crate) fn of<'a>(
    pod: &'a Pod,
    annotated: &[&Input],
    record: &'a Record,
    now: i64,
    kubelet_sync_period: Duration,
) -> Vec<Read<'a>> {
    // Gather the uses that the annotations imply, except in finished init containers, and those that the spec states.
    let containers = pod.containers.iter().filter(|(_, run)| !matches!(run, Run::Initialized(_)));
    let implied =
        Vec::from_iter(containers.flat_map(|(name, _)| annotated.iter().map(|it| Use::implicit(it, name))));
    let stated =
        pod.uses.iter().filter(|it| it.is_read_by_container() && !pod.ignores(it)).map(|it| (it, true));
    let is_about_to_start = symptoms::is_coming(pod, now);

    let mut reads = Vec::new();
    for (usage, is_stated) in stated.chain(implied.iter().map(|it| (it, false))) {
        let Some((input, history)) = record.inputs.get_key_value(&usage.input()) else { continue };

        // A container that has stopped counts with its last start, because it may have failed with what it read then.
        let run = pod.run(&usage.container).unwrap_or(Run::Stopped);
        let exit = pod.health.exits.iter().find(|it| it.container == usage.container);
        let at = match run {
            Run::Running(at) | Run::Initialized(at) => at,
            Run::Stopped => exit.map_or(pod.created, |it| it.started),
        };
        let read = reads::Read::at_start(pod, usage, at, kubelet_sync_period);
        let at = read.at;

        // Later sources in the spec can override a variable or a file, so gather their key names.
        let overrides = OtherKeys::from_iter(usage.layers().filter_map(|(other, _)| {
            let keys = record.inputs.get(&other)?.keys_since(pod.created);
            Some(((other.kind.resource().plural, other.name), keys))
        }));
        let names = Vec::from_iter(history.keys.keys().map(String::as_str));
        let used_keys = BTreeSet::from_iter(usage.bindings(&names, &OtherKeys::new()).into_values());

        // For each used key, find the `oldest` and the `newest` version that the container can have.
        for (key, versions) in history.keys.iter().filter(|(key, _)| used_keys.contains(*key)) {
            let Some(present) = versions.last() else { continue };
            // The newest version that was written early enough to have reached the container for certain.
            let certain = versions.iter().rfind(|it| read.follows(it.since));
            let has_started = run != Run::Stopped || pod.health.has_images();
            reads.push(Read {
                pod,
                input,
                key,
                versions,
                present,
                at,
                oldest: certain.or(versions.first().filter(|it| it.since <= at)),
                newest: match has_started {
                    true => versions.iter().rfind(|it| it.since <= at),
                    false => is_about_to_start.then_some(present),
                },
                // Whether the spec shows that the key reaches the container, whether the container keeps the value that
                // it has, and whether the kubelet updates it.
                is_received: is_stated && usage.delivers(key, &overrides),
                is_kept: run != Run::Stopped,
                is_updated: usage.kind == UseKind::File && matches!(run, Run::Running(_)),
            });
        }
    }
    reads
}

impl Read<'_> {
    /// Whether the record shows a change of the key that the container does not have, or may have just missed.
    pub(crate) fn lacks(&self) -> bool {
        let candidates = [self.oldest.or(self.versions.first()), self.newest];
        candidates.into_iter().flatten().any(|it| !it.is_same(self.present))
    }

    /// Whether the container [lacks](Self::lacks) a change, or has started before the first version on record.
    pub(crate) fn may_lack(&self) -> bool {
        self.lacks() || self.oldest.is_none()
    }

    /// The present values that a restart would or may give the container for the first time.
    pub(crate) fn lacked(&self) -> impl Iterator<Item = Value> {
        let has = |value: &Value| self.has(value) && self.may_have(value);
        self.may_lack().then(|| self.present_values()).into_iter().flatten().filter(move |it| !has(it))
    }

    pub(crate) fn present_values(&self) -> impl Iterator<Item = Value> {
        self.present.values(self.input, self.key)
    }

    /// The values that the container is certain to have.
    pub(crate) fn values(&self) -> impl Iterator<Item = Value> {
        self.oldest.into_iter().flat_map(|it| it.values(self.input, self.key)).filter(|it| self.may_have(it))
    }

    fn has(&self, value: &Value) -> bool {
        self.oldest.is_some_and(|it| it.fingerprints.contains(&value.fingerprint))
    }

    pub(crate) fn may_have(&self, value: &Value) -> bool {
        self.is_of(value) && self.newest.is_some_and(|it| it.fingerprints.contains(&value.fingerprint))
    }

    pub(crate) fn is_of(&self, value: &Value) -> bool {
        *self.input == value.input && self.key == value.key
    }

    /// The time of the key's first change after both the container's start and `time`, or else that of its present
    /// version.
    pub(crate) fn first_change(&self, time: i64) -> i64 {
        self.versions.iter().find(|it| self.at.max(time) < it.since).unwrap_or(self.present).since
    }

    /// The message that says why the container's version of this key is stale, and so a reason for a restart.
    pub(crate) fn describe(&self) -> String {
        let Self { key, at, .. } = self;
        let Input { kind, name, .. } = self.input;
        let since = self.present.since;

        let event = match kind {
            InputKind::ProviderClass => format!("{key} got a new version"),
            _ if self.present.is_absent => format!("key {key} was removed"),
            _ if self.lacks() => format!("key {key} changed"),
            _ => format!("the manager of key {key} last wrote"),
        };
        let verdict = if self.lacks() && *at < since { "stale" } else { "possibly stale" };
        match *at < since {
            true => format!("{verdict}: started {} before {event} ({kind} {name})", text::span(since - at)),
            false => {
                format!("{verdict}: started only {} after {event} ({kind} {name})", text::span(at - since))
            }
        }
    }
}
