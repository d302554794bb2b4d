//! The restart controller's watches, and the work that their events cause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::kinds;
use coffer_inventory::object::Object;
use coffer_inventory::secret::Secret;
use coffer_inventory::watch::{self, Phase, Watch};
use coffer_inventory::workload::Controller;
use coffer_inventory::workload::reloader::Choice;
use coffer_model::json::{items, members, string};
use coffer_runtime::api::Resource;
use coffer_runtime::informer::Change;
use futures::future::{BoxFuture, join_all};
use kube::api::DynamicObject;
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::Restarter;
use crate::annotation::Annotation;
use crate::content::Content;
use crate::store::RECORD;

/// The delay between a watch event of a workload and reconciling its namespace, in which further events are collected.
const WAKE: Duration = Duration::from_secs(1);

/// What the watches know about one namespace.
#[derive(Default)]
pub(super) struct Cache {
    /// All workloads, by `KIND/NAME`. One that is never restarted can still be the first to get a value.
    pub(super) workloads: BTreeMap<String, Arc<Controller>>,
    /// The Secrets and ConfigMaps. An object's content is kept only once a workload may be restarted for it.
    pub(super) objects: BTreeMap<Input, Option<Arc<Content>>>,
    /// The last rotation of each SecretProviderClass: the versions in one mount before and after.
    pub(super) rotations: BTreeMap<Input, [Arc<Content>; 2]>,
    /// The Secret with the restart record, from the watch's first list. It saves a request when the namespace is first
    /// reconciled.
    pub(super) listed_record: Option<Box<Secret>>,
    pub(super) has_had_round: bool,
}

impl Cache {
    /// Renews the inherited Reloader annotations after a change of the workload `name`: its own if it is an Argo Rollout
    /// that takes its template from another workload, and those of the Rollouts that take it from this one.
    fn link(&mut self, name: &str) {
        let linked = self.workloads.iter().filter_map(|(key, workload)| {
            let lender = workload.lender.as_ref().map(|it| format!("{}/{}", it.kind, it.name))?;
            (key == name || lender == name).then(|| {
                let mut borrower = Controller::clone(workload);
                borrower.policy.inherit(self.workloads.get(&lender).map(|it| &it.policy));
                (key.clone(), Arc::new(borrower))
            })
        });
        let linked = Vec::from_iter(linked);
        self.workloads.extend(linked);
    }
}

/// The versions that the CSI driver has mounted in one pod.
struct Mount {
    class: Input,
    uid: Option<String>,
    versions: Arc<Content>,
}

/// Runs all watches for ever. Secrets and ConfigMaps are listed after the workloads, so that it is known which ones are
/// needed.
pub(super) async fn run(restarter: &Restarter) {
    let kinds = restarter.kinds();
    let listed = kinds::CONTROLLERS.map(|_| CancellationToken::new());
    let workloads =
        kinds::CONTROLLERS.into_iter().zip(&listed).map(|(it, listed)| restarter.watch_workloads(it, listed));

    let inputs = async {
        join_all(listed.iter().map(CancellationToken::cancelled)).await;
        let listed = Vec::from_iter(kinds.iter().map(|_| CancellationToken::new()));
        let watches = Vec::from_iter(kinds.iter().zip(&listed).map(|(kind, listed)| match kind {
            InputKind::ProviderClass => restarter.watch_mounts(listed),
            _ => restarter.watch_inputs(*kind, listed),
        }));
        tokio::join!(join_all(watches), async {
            join_all(listed.iter().map(CancellationToken::cancelled)).await;
            restarter.listed.cancel();
        });
    };
    tokio::join!(join_all(workloads), inputs);
}

impl Restarter {
    fn watch(&self, resource: Resource) -> Watch<'_> {
        Watch {
            client: self.api.client(),
            clock: &*self.options.clock,
            namespace: &self.settings.namespace,
            resource,
            outages: if resource == kinds::ROLLOUTS { &self.rollout_outages } else { &self.watch_outages },
        }
    }

    /// Returns the callback for the state changes of the watch of `resource`. It exports each state as a metric, and
    /// cancels `listed` once the controller need not wait for the watch's first list.
    fn reporter(&self, resource: Resource, listed: &CancellationToken) -> impl Fn(Phase) {
        let last = Mutex::new(Phase::Listing);
        self.notices.watch(resource.plural, Phase::Listing);
        move |phase| {
            if std::mem::replace(&mut *last.lock(), phase) == phase {
                return;
            }
            if phase.is_complete() && !listed.is_cancelled() {
                tracing::info!(resource = resource.plural, state = phase.name(), "restarts are watching");
            }

            let is_optional = [kinds::ROLLOUTS, kinds::CSI_POD_STATUSES, *InputKind::ConfigMap.resource()]
                .contains(&resource);
            if phase.is_complete() || (is_optional && phase != Phase::Listing) {
                listed.cancel();
            }

            let name = resource.plural;
            // Argo CD alone serves the group, and then a role without Rollouts looks the same.
            let is_expected = resource == kinds::ROLLOUTS && phase == Phase::Forbidden;
            self.notices.watch(name, if is_expected { Phase::NotInstalled } else { phase });
        }
    }

    /// Calls `edit` on the cache of `namespace`, unless that namespace is ignored. A cache that ends up empty is
    /// removed.
    fn cache(&self, namespace: &str, edit: impl FnOnce(&mut Cache)) {
        if !self.settings.ignored_namespaces.contains(namespace) {
            let mut caches = self.caches.lock();
            let cache = caches.entry(namespace.to_owned()).or_default();
            edit(cache);
            if cache.workloads.is_empty() && cache.objects.is_empty() && cache.listed_record.is_none() {
                caches.remove(namespace);
            }
        }
    }

    /// Whether a change of the Secret or ConfigMap `input` can restart any workload in `cache`.
    fn is_wanted(&self, cache: &Cache, input: &Input) -> bool {
        cache.workloads.values().any(|it| self.choice(it, input, None) != Choice::Excluded)
    }

    /// Watches the workloads of one kind into the cache, and schedules their namespace when a change can affect
    /// restarts.
    fn watch_workloads<'a>(&'a self, resource: Resource, listed: &'a CancellationToken) -> BoxFuture<'a, ()> {
        let reduce =
            move |it: DynamicObject| Controller::new(resource, &Object::from(it), &InputKind::WITH_CLASSES);
        let changed = move |Change { key, old, new }: Change<'_, Controller>| {
            let inputs = |it: &Controller| Vec::from_iter(it.uses.iter().flatten().map(|it| it.input()));
            let is_same = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| {
                old.policy.is_same(&new.policy) && old.lender == new.lender && inputs(old) == inputs(new)
            });
            let is_restarting = new.as_ref().is_some_and(|it| Annotation::of(it).names_inputs());
            let may_ask = old
                .iter()
                .chain(&new)
                .any(|it| self.settings.unannotated || it.policy.is_stated() || it.lender.is_some());
            let is_news =
                is_restarting || (may_ask && !is_same) || self.due.lock().contains_key(&key.namespace);

            let name = format!("{}/{}", kinds::owner_kind(&resource), key.name);
            self.cache(&key.namespace, |cache| {
                if let Some(new) = new {
                    cache.workloads.insert(name.clone(), new);
                } else {
                    cache.workloads.remove(&name);
                    self.notices.forget_workload(&key.namespace, &name);
                }
                cache.link(&name);
                if is_news {
                    self.schedule(&key.namespace, WAKE);
                }
            });
        };
        Box::pin(self.watch(resource).run(
            move |it| watch::kept(it, reduce),
            changed,
            self.reporter(resource, listed),
        ))
    }

    /// Watches the Secrets or the ConfigMaps into the cache. It schedules a namespace to be reconciled when its restart
    /// record changes, or an object that can restart a workload.
    fn watch_inputs<'a>(&'a self, kind: InputKind, listed: &'a CancellationToken) -> BoxFuture<'a, ()> {
        // `reduce` turns an object into what is cached: the digests of its values if it can restart a workload, and
        // otherwise nothing. The Secret with the restart record is set aside whole, until the namespace is first
        // reconciled.
        let reduce = move |object: DynamicObject| {
            let input = Input::new(kind, object.metadata.name.clone()?);
            let namespace = object.metadata.namespace.clone()?;
            let mut content = None;
            self.cache(&namespace, |cache| {
                if !is_record(&input) {
                    content =
                        self.is_wanted(cache, &input).then(|| Arc::new(self.content(&decode(kind, object))));
                } else if !cache.has_had_round {
                    cache.listed_record = Some(Box::new(decode(kind, object)));
                }
            });
            content
        };

        // `changed` receives each change of an object, where `new` is `None` for a deletion.
        let changed = move |Change { key, new, .. }: Change<'_, Option<Arc<Content>>>| {
            let input = Input::new(kind, &key.name);
            let new = new.as_deref().cloned();
            self.cache(&key.namespace, |cache| {
                if is_record(&input) {
                    // Reconcile if the record is deleted, or the namespace has unfinished work or was never reconciled.
                    // `coffer restart` may have changed the record, so that a failure no longer blocks other workloads.
                    let is_waiting = self.due.lock().contains_key(&key.namespace);
                    cache.listed_record.take_if(|_| new.is_none());
                    if is_waiting || new.is_none() || !cache.has_had_round {
                        self.schedule(&key.namespace, super::RETRY);
                    }
                    return;
                }

                // Update the cache, and reconcile at once if an object that can restart a workload may have changed.
                let old = match &new {
                    Some(new) => cache.objects.insert(input.clone(), new.clone()),
                    None => cache.objects.remove(&input),
                };
                let is_same = old.flatten().zip(new.flatten()).is_some_and(|(old, new)| !old.differs(&new));
                if !is_same && self.is_wanted(cache, &input) {
                    self.schedule(&key.namespace, Duration::ZERO);
                }
            });
        };

        let resource = *kind.resource();
        Box::pin(self.watch(resource).run(
            move |it| watch::kept(it, reduce),
            changed,
            self.reporter(resource, listed),
        ))
    }

    /// Watches the CSI driver's status of each pod, and schedules its namespace when a mount gets new versions.
    fn watch_mounts<'a>(&'a self, listed: &'a CancellationToken) -> BoxFuture<'a, ()> {
        let changed = |Change { key, old, new }: Change<'_, Mount>| {
            let Some((old, new)) = old.zip(new).filter(|(old, new)| old.uid == new.uid) else { return };
            self.cache(&key.namespace, |cache| {
                // The driver updates each pod at another time, and a mount from before the last rotation only catches up.
                let catches_up = cache
                    .rotations
                    .get(&new.class)
                    .is_some_and(|[_, last]| old.versions.written < last.written);
                let has_changed = !old.versions.entries.is_empty() && old.versions.differs(&new.versions);
                if has_changed && !catches_up && self.is_wanted(cache, &new.class) {
                    cache.rotations.insert(new.class.clone(), [old.versions.clone(), new.versions.clone()]);
                    self.schedule(&key.namespace, Duration::ZERO);
                }
            });
        };
        Box::pin(self.watch(kinds::CSI_POD_STATUSES).run(
            |it| watch::kept(it, mount),
            changed,
            self.reporter(kinds::CSI_POD_STATUSES, listed),
        ))
    }
}

fn is_record(input: &Input) -> bool {
    input.kind == InputKind::Secret && input.name == RECORD
}

/// Converts a watched Secret or ConfigMap, and decodes the base64 of its values.
fn decode(kind: InputKind, DynamicObject { metadata, data, .. }: DynamicObject) -> Secret {
    let (texts, encoded) = if kind == InputKind::Secret {
        (&Json::Null, &data["data"])
    } else {
        (&data["data"], &data["binaryData"])
    };
    let texts = members(texts).map(|(key, it)| (key, string(it).as_bytes().to_vec()));
    let encoded =
        members(encoded).map(|(key, it)| (key, BASE64_STANDARD.decode(string(it)).unwrap_or_default()));
    let values = texts.chain(encoded).map(|(key, value)| (key.clone(), value.into())).collect();
    Secret {
        kind,
        secret_type: string(&data["type"]).to_owned(),
        immutable: data["immutable"].as_bool(),
        ..Secret::of(metadata, values)
    }
}

/// Reduces a SecretProviderClassPodStatus. Its objects' IDs and versions are treated as keys and values.
fn mount(DynamicObject { metadata, data, .. }: DynamicObject) -> Mount {
    let status = &data["status"];
    let uid = metadata.uid.clone();
    let class = Input::new(InputKind::ProviderClass, string(&status["secretProviderClassName"]));
    let versions = items(&status["objects"])
        .iter()
        .map(|it| (string(&it["id"]).to_owned(), string(&it["version"]).to_owned().into()));
    Mount { versions: Arc::new(Content::of(&class, &Secret::of(metadata, versions.collect()))), class, uid }
}
