//! The search for the holders of a credential without a rotation, once no destination or reader has it any more: the
//! processes that have read it from there, its copies, and their processes.

use coffer_inventory::consumers::reads::Read;
use coffer_inventory::input::InputKind;
use coffer_inventory::secret::Secret;
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_trace::holders::names;
use coffer_trace::holders::nearby::{self, Possession, Unlisted};

use super::copies::CopySearch;
use super::readers::Readers;
use crate::context::processes::Listed;
use crate::context::view::View;
use crate::credential::ledger::record::{Copies, Destination, Record, encode_copies};
use crate::credential::plan::{Hold, Seen};

/// The search for the holders of one replaced credential.
pub(crate) struct Search<'a> {
    pub(crate) view: &'a View,
    pub(crate) state: &'a ObjectKey,
    pub(crate) record: &'a Record,
    pub(crate) destination: Option<&'a Destination>,
    /// The Unix time by which the destination has lost the credential, if that is known but not recorded yet.
    pub(crate) lost: Option<i64>,
}

/// A Secret or ConfigMap that has had the credential, with the Unix time by which it has lost that, if it is known.
type Former = (ObjectRef, Option<i64>);

impl Search<'_> {
    /// Finds a holder, and the copies to record.
    pub(crate) async fn run(&self, readers: &Readers) -> Seen {
        let Self { view, state, record, .. } = *self;
        let held = |hold| Seen { holder: Some(hold), ..Seen::default() };
        if let Err(stale) = view.caches.require_current() {
            return held(Hold::Stale(stale));
        }

        // The first search records the copies while they exist. Later ones wait until the known processes are gone.
        let origins = self.origins(readers);
        let known = || origins.iter().cloned().chain(former(&record.copies(&state.namespace))).collect();
        if record.awaits_processes()
            && let Some(hold) = self.process(known()).await
        {
            return held(hold);
        }

        let copies = match self.copies(&origins).await {
            Ok(copies) => copies,
            Err(unlisted) => {
                return held(self.process(known()).await.unwrap_or(Hold::UnknownCopies(unlisted)));
            }
        };
        let process = self.process(origins.iter().cloned().chain(former(&copies)).collect()).await;
        let copy = copies.iter().find(|(_, it)| **it == Possession::Has).map(|(copy, _)| {
            let is_at_home = copy.namespace.as_ref() == Some(&state.namespace);
            Hold::Copy(if is_at_home { copy.to_string() } else { "a mirror in another namespace".to_owned() })
        });
        Seen {
            holder: process.or(copy),
            copies: Some(encode_copies(&copies, &state.namespace)),
            ..Seen::default()
        }
    }

    /// The recorded copies with the mirrors of the destination, which may still have the credential.
    pub(crate) async fn mirrors(&self) -> Result<Vec<String>, Unlisted> {
        let possession = self.record.replacement.map_or(Possession::Has, |it| Possession::LostBy(it.since));
        let origins = Copies::from_iter(self.target().map(|it| (it, possession)));
        let mut search = CopySearch::new(self.view, (self.state, self.record), &origins);
        search.mirrors().await?;
        Ok(encode_copies(&search.copies, &self.state.namespace))
    }

    /// The destination, if pods can read it.
    fn target(&self) -> Option<ObjectRef> {
        let (kind, name) = match self.destination? {
            Destination::Secret(name) => (SECRETS.kind, name),
            Destination::Object { kind, name, .. } => (kind.as_str(), name),
            Destination::Stores => return None,
        };
        Some(ObjectRef::new(kind, &self.state.namespace, name)).filter(|it| names::input(it).is_some())
    }

    /// The target, and the Secrets of the readers.
    fn origins(&self, readers: &Readers) -> Vec<Former> {
        let replacement = self.record.replacement;
        let target = self.target().map(|it| (it, replacement.map(|it| it.since)));
        let read = readers.secrets(self.record).map(|key| {
            (
                ObjectRef::new(SECRETS.kind, &key.namespace, &key.name),
                replacement.and_then(|it| it.readers_since),
            )
        });
        target.into_iter().chain(read).collect()
    }

    async fn copies(&self, origins: &[Former]) -> Result<Copies, Unlisted> {
        let unrecorded = self.lost.unwrap_or_else(|| self.view.clock.now().as_second());
        let times = origins.iter().map(|(_, lost)| lost.unwrap_or(unrecorded));
        let origins =
            origins.iter().map(|(it, _)| it.clone()).zip(times.clone().map(Possession::LostBy)).collect();

        let mut search = CopySearch::new(self.view, (self.state, self.record), &origins);
        search.by_value(times.max().unwrap_or(unrecorded)).await?;
        let reached = search.mirrors().await?;
        Ok(search.finish(&reached))
    }

    /// A running process that has started while one of the `objects` had the credential.
    async fn process(&self, objects: Vec<Former>) -> Option<Hold> {
        let Self { view, state, record, .. } = *self;
        for (object, lost) in objects {
            let Some(input) = names::input(&object) else { continue };
            let key = ObjectKey::new(object.namespace.unwrap_or_default(), object.name);
            let Ok(running) = view.running(&key.namespace, lost, Listed::Workloads).await else {
                return Some(Hold::UnknownPods);
            };
            if running.reads(input.kind, &key).is_empty() {
                continue;
            }

            let present = Secret::get(view.api.client(), input.kind, &key).await.ok().flatten();
            let present = present.as_ref();
            let running = running.rereading_files(present.is_some_and(|it| rereads_files(view, it)));
            // By its last write, an object has lost any value that it lacks now.
            let times = record.issued_second()..=lost.or_else(|| present?.written()).unwrap_or(i64::MAX);
            let holds = |read: &Read<'_>| {
                read.may_have_read(times.clone())
                    && !present.is_some_and(|it| nearby::has_only_present_values(read, it))
            };
            if let Some(Read { pod, .. }) = running.reads(input.kind, &key).into_iter().find(holds) {
                return Some(Hold::Process(match (key.namespace == state.namespace, pod.is_process()) {
                    (true, true) => format!("the command of Lease {}", pod.name),
                    (true, false) => format!("pod {}", pod.name),
                    (false, _) => "a pod in another namespace".to_owned(),
                }));
            }
        }
        None
    }
}

/// The copies that have lost the credential.
fn former(copies: &Copies) -> Vec<Former> {
    let lost = |(copy, possession): (&ObjectRef, &Possession)| match possession {
        Possession::Has => None,
        Possession::LostBy(time) => Some((copy.clone(), Some(*time))),
    };
    copies.iter().filter_map(lost).collect()
}

/// Whether `object` or all its ExternalSecrets say that every program reads its mounted files again.
fn rereads_files(view: &View, object: &Secret) -> bool {
    let key = object.key();
    let writers = view.caches.external_secrets.select(&key.namespace, |_, it| {
        (object.kind == InputKind::Secret && it.targets_secret(&key))
            .then(|| rotation::rereads_files(&it.annotations))
    });
    object.rereads_files() || !writers.is_empty() && !writers.contains(&false)
}
