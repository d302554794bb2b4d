//! An index of the objects that use, name or write Secrets, from one paged list per kind.

pub mod reduced;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use coffer_model::ObjectRef;
use coffer_model::annotations::process::HOLDS;
use coffer_runtime::api::{ApiError, EVENTS, LEASES, ObjectKey, PODS, Resource, percent_encode};
use coffer_types::time::{Clock, Timestamp};
use futures::StreamExt as _;
use kube::Client;
use parking_lot::Mutex;

use self::reduced::{Declared, Reduced, Role};
use crate::external::{self, External, Store};
use crate::input::{Input, InputKind};
use crate::kinds;
use crate::list::{self, Discovery, Scope, Search, SearchResult};
use crate::object::Object;
use crate::pod::Pod;
use crate::references::{Mention, Push, Reference, Referrer, Usage};
use crate::secret::{Subject, Timeline};
use crate::workload::Controller;

/// The number of list requests that run at once.
const CONCURRENT: usize = 6;

/// The pods, workloads, ExternalSecrets and other referrers of a cluster, indexed by the Secrets that they concern.
///
/// Each object is reduced to the fields that verdicts need as it arrives, so no list is held in memory.
#[derive(Default)]
pub struct Inventory {
    /// The API server's time before the lists were read.
    pub now: Timestamp,
    /// The pods, and the commands of `coffer run` if their Leases are listed.
    pub pods: Vec<Pod>,
    /// The kinds, such as Secret and ConfigMap, whose uses are recorded for pods and for the templates of workloads. If
    /// it is empty, only the uses of Secrets by pods are recorded.
    inputs: &'static [InputKind],
    /// The only namespaces that are listed. If it is empty, all are.
    limit: Vec<String>,
    /// The pods that use each Secret or ConfigMap, as indexes into `pods`.
    users: HashMap<(InputKind, ObjectKey), BTreeSet<usize>>,
    /// The pods of each workload, as indexes into `pods`. The pods of a Job are also listed under its CronJob.
    members: HashMap<ObjectRef, Vec<usize>>,
    /// The Argo Rollouts that use the template of each workload.
    borrowers: HashMap<ObjectRef, Vec<ObjectRef>>,
    /// The references to each Secret or ConfigMap from objects other than pods.
    mentions: HashMap<ObjectKey, Vec<Mention>>,
    /// The ExternalSecrets that write each Secret.
    pub externals: BTreeMap<ObjectKey, Vec<External>>,
    /// The ExternalSecret that writes each ConfigMap.
    pub config_map_writers: HashMap<ObjectKey, ObjectRef>,
    pub stores: HashMap<ObjectRef, Store>,
    pub controllers: HashMap<ObjectRef, Controller>,
    /// For each workload, the Secrets and ConfigMaps that were created again, so that its restarted pods may have
    /// earlier values from a node's cache.
    pub unverified: HashMap<ObjectRef, BTreeSet<Input>>,
    /// What the annotations of each workload say about its programs.
    declared: HashMap<ObjectRef, Declared>,
    replica_set_owners: HashMap<ObjectRef, Option<ObjectRef>>,
    /// Each node, with the reason if it is not ready.
    nodes: HashMap<String, Option<String>>,
    /// The time of the last FailedMount event, by pod UID and volume.
    pub(crate) failed_mounts: HashMap<(String, String), i64>,
    /// For each deleted Secret, the Unix time by which it was gone. Only a watch can know it.
    pub deletions: HashMap<ObjectKey, i64>,
    /// For each Secret, the nodes whose kubelet may still cache a deleted, immutable Secret of that name, because their
    /// pods have used the name without a break. Only a watch can know them.
    pub frozen_nodes: HashMap<ObjectKey, BTreeSet<String>>,
    /// Whether a changed key is taken to reach a container although a later object in `envFrom` could have its name.
    /// That is rare, and the monitor would otherwise never alert for a container that imports several objects.
    pub presumes_no_overrides: bool,
    /// The outcome of each list request.
    pub searched: Vec<Search>,
}

impl Inventory {
    /// Lists `resources` for the Secrets of `namespace`, or of all if it is empty. Failures are in `searched`.
    pub async fn read(client: &Client, clock: &dyn Clock, namespace: &str, resources: &[Resource]) -> Self {
        Self::default().fill(client, clock, namespace, resources).await
    }

    /// An empty inventory that will list only `namespaces`, or all if there are none.
    pub fn within(namespaces: &[String]) -> Self {
        Self { limit: namespaces.to_vec(), ..Self::default() }
    }

    /// An empty inventory that will record the uses of Secrets and ConfigMaps, by pods and by controllers'
    /// templates.
    pub fn with_all_uses() -> Self {
        Self { inputs: &InputKind::ALL, ..Self::default() }
    }

    /// An empty inventory that will record the uses of Secrets, ConfigMaps and SecretProviderClasses, by pods and by
    /// controllers' templates.
    pub fn with_classes() -> Self {
        Self { inputs: &InputKind::WITH_CLASSES, ..Self::default() }
    }

    /// Builds an inventory from `lists` in `namespace`, and records the uses of `inputs`. Each list is a resource
    /// with an optional query parameter, such as a selector. Unlike [`Self::read`], it fails if any list does.
    pub async fn read_lists(
        client: &Client,
        clock: &dyn Clock,
        namespace: &str,
        lists: &[(Resource, Option<(&str, String)>)],
        inputs: &'static [InputKind],
    ) -> Result<Self, ApiError> {
        let mut inventory = Self { inputs, ..Self::default() };
        inventory.now = Discovery::read(client).await.and_then(|it| it.now).unwrap_or_else(|| clock.now());

        let mut seen = HashSet::new();
        for (resource, parameter) in lists {
            let mut path = format!("{}?{}", resource.path(namespace, "", ""), list::PAGED);
            if let Some((name, value)) = parameter {
                path += &format!("&{name}=");
                percent_encode(value, &mut path);
            }
            // Selectors can overlap, so an object can be in several lists.
            let mut add = |object: Object| {
                if seen.insert(object.metadata.uid.clone()) {
                    inventory.add(resource, &object);
                }
            };
            list::each(client, &path, &mut add).await?;
        }

        inventory.link_pods(false);
        inventory.link_borrowers();
        Ok(inventory)
    }

    /// Lists `resources` for the Secrets of `namespace`, or of all if it is "", into this empty inventory. Failures are
    /// in `searched`.
    pub async fn fill(
        self,
        client: &Client,
        clock: &dyn Clock,
        namespace: &str,
        resources: &[Resource],
    ) -> Self {
        let discovery = Discovery::read(client).await.unwrap_or_default();
        let limit = self.limit.clone();
        let inventory = Mutex::new(Self { now: discovery.now.unwrap_or_else(|| clock.now()), ..self });
        let lister = Lister { client, scope: Scope::new([namespace], &limit), discovery, inventory };

        let searches =
            futures::stream::iter(0..resources.len()).map(|at| lister.search(resources[at], namespace));
        let searched: Vec<Search> = searches.buffered(CONCURRENT).concat().await;

        let has_nodes = searched
            .iter()
            .any(|it| it.resource == kinds::NODES.plural && it.result == SearchResult::Searched);
        let mut inventory = Self { searched, ..lister.inventory.into_inner() };
        inventory.link_pods(has_nodes);
        inventory.link_borrowers();
        inventory
    }

    /// The inventory of one Secret, from the objects that concern it. `has_nodes` says that nodes are known
    /// completely, so that a node which is not among `objects` does not exist.
    pub fn of<'a>(secret: &ObjectKey, objects: impl Iterator<Item = &'a Reduced>, has_nodes: bool) -> Self {
        let mut inventory = Self::default();
        for object in objects {
            inventory.insert(object.about(secret));
        }

        // Sort the ExternalSecrets as a list from the API server would be.
        for writers in inventory.externals.values_mut() {
            writers.sort_by(|one, other| one.object.cmp(&other.object));
        }
        inventory.link_pods(has_nodes);
        inventory
    }

    /// Reduces one listed `object`, which is of the kind `resource`, and indexes it.
    pub fn add(&mut self, resource: &Resource, object: &Object) {
        let key = || object.reference(resource.kind);
        match resource.kind {
            _ if kinds::CONTROLLERS.contains(resource) => {
                let controller = Controller::new(*resource, object, self.inputs);
                self.controllers.insert(controller.object.clone(), controller);
            }
            "ExternalSecret" => {
                self.config_map_writers.extend(external::config_map_target(object).map(|it| (it, key())));
            }
            "SecretStore" | "ClusterSecretStore" => self.stores.extend([(key(), Store::new(object))]),
            _ => {}
        }

        let inputs = if self.inputs.is_empty() { &[InputKind::Secret] } else { self.inputs };
        self.insert(Reduced::with_uses(inputs, resource, object, self.now));
    }

    fn insert(&mut self, Reduced { role, mentions, loan, declared }: Reduced) {
        self.declared.extend(declared.map(|it| *it));
        if let Some(loan) = loan {
            self.borrowers.entry(loan.lender).or_default().push(loan.borrower);
        }
        match role {
            Role::Pod(pod) => self.add_pod(*pod),
            Role::Node { name, silence } => self.nodes.extend([(name, silence)]),
            Role::FailedMount { pod_uid, volume, time } => {
                let last = self.failed_mounts.entry((pod_uid, volume)).or_default();
                *last = time.max(*last);
            }
            Role::ReplicaSet(set) => self.replica_set_owners.extend([*set]),
            Role::External(target, external) => self.externals.entry(target).or_default().push(*external),
            Role::Unverified(marked) => self.unverified.extend([*marked]),
            Role::None => {}
        }
        for mention in mentions {
            self.mentions.entry(mention.secret.clone()).or_default().push(mention);
        }
    }

    fn add_pod(&mut self, pod: Pod) {
        for usage in &pod.uses {
            self.users
                .entry((usage.from, ObjectKey::new(&pod.namespace, &usage.secret)))
                .or_default()
                .insert(self.pods.len());
        }
        self.pods.push(pod);
    }

    /// Completes each pod with its ReplicaSet's owner, what its workload declares, and its node's state.
    fn link_pods(&mut self, has_nodes: bool) {
        for (index, pod) in self.pods.iter_mut().enumerate() {
            let listed = self.replica_set_owners.get(&pod.workload);
            if let Some(owner) = listed.cloned().unwrap_or_else(|| pod.deployment.take()) {
                pod.workload = owner;
            }
            for declared in [Some(pod.workload.clone()), pod.cron_job()]
                .iter()
                .flatten()
                .filter_map(|it| self.declared.get(it))
            {
                pod.ignored_secrets.extend_from_slice(&declared.ignored_secrets);
                pod.rereads_files |= declared.rereads_files;
            }
            let controller = (pod.workload.kind != PODS.kind).then(|| pod.workload.clone());
            for workload in controller.into_iter().chain(pod.cron_job()) {
                self.members.entry(workload).or_default().push(index);
            }
            if has_nodes && !pod.node.is_empty() {
                let absent = || Some(format!("node {} does not exist", pod.node));
                pod.silence = self.nodes.get(&pod.node).cloned().unwrap_or_else(absent);
            }
        }
    }

    /// Gives each Argo Rollout the annotations about restarts of the workload from which it takes its template.
    fn link_borrowers(&mut self) {
        for (lender, borrowers) in &self.borrowers {
            let Some(lender) = self.controllers.get(lender).cloned() else { continue };
            for borrower in borrowers {
                if let Some(borrower) = self.controllers.get_mut(borrower) {
                    borrower.policy.inherit(Some(&lender.policy));
                    borrower.schedule.inherit(&lender.schedule);
                }
            }
        }
    }

    /// The workload under which the pods of `controller` are listed: the owner of a ReplicaSet, or else
    /// `controller`.
    pub fn workload<'a>(&'a self, controller: &'a ObjectRef) -> &'a ObjectRef {
        self.replica_set_owners.get(controller).and_then(Option::as_ref).unwrap_or(controller)
    }

    /// The pods of a workload.
    pub fn members(&self, workload: &ObjectRef) -> impl Iterator<Item = &Pod> {
        self.members.get(workload).into_iter().flatten().map(|index| &self.pods[*index])
    }

    /// The pods that are meant to have a workload's template: its own, and those of Argo Rollouts that refer to it.
    pub fn instances(&self, workload: &ObjectRef) -> impl Iterator<Item = &Pod> {
        let borrowers = self.borrowers.get(workload).into_iter().flatten();
        self.members(workload).chain(borrowers.flat_map(|it| self.members(it)))
    }

    /// The pods that use a Secret.
    pub fn users(&self, secret: &ObjectKey) -> Vec<&Pod> {
        self.users_of(InputKind::Secret, secret)
    }

    /// Whether a pod, a pod template or a controller uses a Secret. An object that only copies it does not.
    pub fn has_consumer(&self, secret: &ObjectKey) -> bool {
        let referrers = self.references(secret, None);
        !self.users(secret).is_empty()
            || referrers.iter().any(|it| {
                matches!(
                    it.usage,
                    Usage::PodTemplate(_) | Usage::Certificate | Usage::Credential(_) | Usage::Field(_)
                )
            })
    }

    pub fn users_of(&self, kind: InputKind, key: &ObjectKey) -> Vec<&Pod> {
        self.users.get(&(kind, key.clone())).into_iter().flatten().map(|index| &self.pods[*index]).collect()
    }

    /// The ExternalSecrets that write a Secret.
    pub fn writers(&self, secret: &ObjectKey) -> &[External] {
        self.externals.get(secret).map(Vec::as_slice).unwrap_or_default()
    }

    /// The ExternalSecrets that write `subject`, if that is a Secret.
    pub fn writers_of(&self, subject: &Subject) -> &[External] {
        if subject.kind == InputKind::Secret { self.writers(&subject.key) } else { &[] }
    }

    /// The objects other than pods that refer to the Secret `key`, sorted. `secret` is `None` if it does not exist.
    pub fn references(&self, key: &ObjectKey, secret: Option<&Timeline>) -> Vec<Referrer<'_>> {
        self.references_to(InputKind::Secret, key, secret)
    }

    /// The objects other than pods that refer to the Secret or ConfigMap `key`, sorted. `secret` is `None` if it does
    /// not exist.
    pub fn references_to(
        &self,
        kind: InputKind,
        key: &ObjectKey,
        secret: Option<&Timeline>,
    ) -> Vec<Referrer<'_>> {
        let mentions_of = |namespace: &str, name: &str| {
            self.mentions.get(&ObjectKey::new(namespace, name)).into_iter().flatten()
        };
        let by_name = mentions_of(&key.namespace, &key.name);
        let in_any_namespace = mentions_of("", &key.name);
        let by_selector = mentions_of(&key.namespace, "").filter(|mention| {
            secret.is_some_and(|secret| mention.selects(&secret.labels) || mention.has_pushed(&key.name))
        });

        let all = by_name.chain(in_any_namespace).chain(by_selector);
        let referrers = all.filter(|mention| mention.kind == kind).map(|mention| mention.referrer(secret));
        // The map sorts them, and drops those that a report would show twice.
        referrers.map(|it| (Reference::from(&it), it)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// What each PushSecret has pushed. A PushSecret appears once for each Secret that it mentions.
    pub fn pushes(&self) -> impl Iterator<Item = &Push> {
        self.mentions.values().flatten().filter_map(|it| match it.referrer(None).usage {
            Usage::Pushed(push) => Some::<&Push>(push),
            _ => None,
        })
    }

    /// The Secrets that should exist, because an object requires them, a live pod uses them or an ExternalSecret
    /// writes them.
    pub fn expected(&self) -> BTreeSet<ObjectKey> {
        let mentioned = self
            .mentions
            .values()
            .flatten()
            .filter(|it| it.kind == InputKind::Secret && it.required.is_some());
        let mut keys: BTreeSet<_> =
            mentioned.map(|it| &it.secret).chain(self.externals.keys()).cloned().collect();
        for pod in self.pods.iter().filter(|pod| !pod.finished) {
            keys.extend(pod.uses.iter().map(|usage| ObjectKey::new(&pod.namespace, &usage.secret)));
        }
        keys
    }

    /// The error, if the last list of `resource` is incomplete.
    pub fn failure(&self, resource: &Resource) -> Option<&str> {
        let search = self.searched.iter().rfind(|search| search.resource == resource.plural)?;
        search.is_incomplete().then_some(search.message.as_str())
    }
}

/// Runs the list requests that fill one [`Inventory`].
struct Lister<'a> {
    client: &'a Client,
    scope: Scope<'a>,
    discovery: Discovery,
    inventory: Mutex<Inventory>,
}

impl Lister<'_> {
    /// Lists `resource` in `namespace`, or in the whole scope if objects elsewhere can concern its Secrets.
    async fn search(&self, resource: Resource, namespace: &str) -> Vec<Search> {
        let scope = if kinds::crosses_namespaces(&resource) { "" } else { namespace };
        if self.discovery.lacks(resource.group) {
            return vec![Search {
                result: SearchResult::NotInstalled,
                ..Search::new(resource.plural, scope, Ok(()))
            }];
        }
        if !scope.is_empty() {
            return vec![self.list(resource, scope).await];
        }

        let mut searches = Vec::new();
        while let Some(namespace) = self.scope.next(&resource, &searches) {
            searches.push(self.list(resource, namespace).await);
        }
        searches.retain(|it| self.scope.covers(it));
        searches
    }

    /// Adds the objects of one list to the inventory. It tries an older API version if the cluster lacks the
    /// present one.
    async fn list(&self, mut resource: Resource, namespace: &str) -> Search {
        let filter = match resource {
            _ if resource == EVENTS => "&fieldSelector=reason%3DFailedMount".to_owned(),
            _ if resource == LEASES => format!("&labelSelector={HOLDS}"),
            _ => String::new(),
        };
        let mut older = kinds::older(&resource);
        loop {
            let path = format!("{}?{}{filter}", resource.path(namespace, "", ""), list::PAGED);
            let mut add = move |object: Object| self.inventory.lock().add(&resource, &object);
            let search =
                Search::new(resource.plural, namespace, list::each(self.client, &path, &mut add).await);
            match older.take() {
                Some(older) if search.result == SearchResult::NotInstalled => resource = older,
                _ => return search,
            }
        }
    }
}
