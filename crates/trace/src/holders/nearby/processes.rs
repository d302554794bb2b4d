//! The running processes of a namespace: the containers of pods, and the commands of `coffer run`. All its replaced
//! values share one list of them, and [`reads`] says which value each process has.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::reads::{self, Assumptions, Read};
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::{PROGRAMS, RUNNING};
use coffer_inventory::secret::Secret;
use coffer_inventory::shared::Freshness;
use coffer_model::annotations::key_changes;
use coffer_runtime::api::{LEASES, ObjectKey};
use coffer_types::time::Timestamp;

use super::possession::{is_allowed_mirror, mirror_source};
use super::{Copies, Nearby, Possession, Records, Replaced};
use crate::holders::{Holder, Unlisted, names};

/// The shortest and the longest pause between two checks of the processes that hold a value.
const PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));

/// The pause between two checks of the holders of a value that was `lost` at this Unix time: a tenth of its age.
pub fn pause(lost: i64, now: Timestamp) -> Duration {
    (Duration::from_secs(now.as_second().abs_diff(lost)) / 10).clamp(PAUSES.0, PAUSES.1)
}

/// What is listed for the processes of a namespace.
#[derive(Clone, Copy)]
enum Listed {
    /// Only the pods and the Leases.
    Pods,
    /// Their workloads too, whose annotations can say that a pod holds nothing. A failure to list those is ignored.
    Workloads,
}

impl Nearby {
    /// Whether a running process may have read `secret` during these Unix `times`. The Secret need not exist any more.
    ///
    /// # Errors
    /// If the pods or the Leases cannot be listed.
    pub async fn was_read(&self, secret: &ObjectKey, times: RangeInclusive<i64>) -> Result<bool, Unlisted> {
        let running = self.running(&secret.namespace, *times.end(), Listed::Pods).await?;
        let reads = self.reads(&running, (InputKind::Secret, secret), false);
        Ok(reads.iter().any(|it| it.may_have_read(times.clone())))
    }

    /// A running process that has started while an origin of `credential` or one of its former `copies` had it.
    pub(super) async fn process(
        &self,
        credential: &Replaced,
        copies: &Copies,
        records: &dyn Records,
    ) -> Option<Holder> {
        let mut objects = credential.origins.clone();
        objects.extend(copies.iter().filter_map(|(copy, possession)| match possession {
            Possession::Has => None,
            Possession::LostBy(time) => Some((copy.clone(), Some(*time))),
        }));

        for (object, lost) in objects {
            let Some(input) = names::input(&object) else { continue };
            let key = ObjectKey::new(object.namespace.unwrap_or_default(), object.name);
            let running =
                match self.running(&key.namespace, lost.unwrap_or(i64::MAX), Listed::Workloads).await {
                    Ok(running) => running,
                    Err(unlisted) => return Some(unlisted.into()),
                };
            if self.reads(&running, (input.kind, &key), false).is_empty() {
                continue;
            }

            let present = Secret::get(&self.client, input.kind, &key).await.ok().flatten();
            let present = present.as_ref();
            let rereads_files = present.is_some_and(|it| {
                it.rereads_files() || input.kind == InputKind::Secret && records.rereads_files(&key)
            });
            // By its last write, an object has lost any value that it lacks now.
            let times = credential.issued..=lost.or_else(|| present?.written()).unwrap_or(i64::MAX);
            let source = self.source_of(present).await;
            let is_unaffected = |read: &Read<'_>| {
                present.is_some_and(|it| has_only_present_values(read, it, source.as_ref().unwrap_or(it)))
            };
            let holds = |read: &Read<'_>| read.may_have_read(times.clone()) && !is_unaffected(read);
            let reads = self.reads(&running, (input.kind, &key), rereads_files);
            if let Some(Read { pod, .. }) = reads.into_iter().find(holds) {
                return Some(match (key.namespace == credential.state.namespace, pod.is_process()) {
                    (true, true) => Holder::Command(pod.name.clone()),
                    (true, false) => Holder::Pod(pod.name.clone()),
                    (false, _) => Holder::ProcessElsewhere,
                });
            }
        }
        None
    }

    /// The Secret of which `object` is a mirror. Only its record shows which keys have changed.
    async fn source_of(&self, object: Option<&Secret>) -> Option<Secret> {
        let source = mirror_source(&mut object?.metadata.clone()).filter(|it| !it.namespace.is_empty())?;
        let source = Secret::get(&self.client, InputKind::Secret, &source).await.ok()??;
        is_allowed_mirror(&source, object?).then_some(source)
    }

    fn reads<'a>(
        &self,
        running: &'a Inventory,
        (kind, object): (InputKind, &ObjectKey),
        rereads_files: bool,
    ) -> Vec<Read<'a>> {
        let now = self.clock.now().as_second();
        let assumed = Assumptions { kubelet_sync_period: self.kubelet_sync_period, rereads_files, now };
        let pods = running.users_of(kind, object).into_iter();
        pods.flat_map(|pod| reads::of(pod, kind, &object.name, assumed)).collect()
    }

    /// The processes of `namespace` that can have a value which was `lost` by this Unix time.
    async fn running(&self, namespace: &str, lost: i64, listed: Listed) -> Result<Arc<Inventory>, Unlisted> {
        let (readings, kinds) = match listed {
            Listed::Pods => (&self.processes, RUNNING.to_vec()),
            Listed::Workloads => (&self.workloads, [&PROGRAMS[..], &[LEASES]].concat()),
        };
        let read = async {
            let inventory =
                Inventory::with_all_uses().fill(&self.client, &*self.clock, namespace, &kinds).await;
            let Some(cause) = RUNNING.iter().find_map(|it| inventory.failure(it)) else {
                return Ok(inventory);
            };
            tracing::warn!(namespace, cause, "cannot list the processes that may hold a replaced value");
            Err(Unlisted::PROCESSES)
        };

        let now = self.clock.now();
        // A container can still start with the value until the kubelets have updated their volumes.
        let updated = lost.saturating_add(reads::volume_lag(self.kubelet_sync_period));
        let after = if updated < now.as_second() { updated } else { lost };
        let freshness = Freshness { after, max_age: pause(lost, now) / 2 };
        readings.get_recent(&*self.clock, namespace, freshness, Box::pin(read)).await
    }
}

/// Whether `read` has taken only keys of `object` that it names, and that have not changed since. Its process then holds
/// nothing that the object has lost. One that takes all keys may have got one that was removed without a trace.
/// `source` has the times of the changes, and is `object` itself unless that is its mirror.
fn has_only_present_values(read: &Read<'_>, object: &Secret, source: &Secret) -> bool {
    let named = Vec::from_iter(read.usage.named_keys().map(|(key, _)| key));
    let changes = key_changes::read(&source.metadata, &Vec::from_iter(named.iter().map(String::as_str)));
    let is_unchanged = |key: &String| {
        object.data.get(key).is_some_and(|it| source.data.get(key) == Some(it))
            && changes.get(key).is_some_and(|it| read.follows(it.time.as_second()))
    };
    !read.usage.takes_any_key() && !named.is_empty() && named.iter().all(is_unchanged)
}
