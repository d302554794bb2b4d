//! Reads what a plan rests on, except for the values of Secrets.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds::PROGRAMS;
use coffer_model::Object;
use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::is_internal;
use coffer_model::annotations::rotation::{self, Rotation};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::secret::SecretMap;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS};
use coffer_types::time::Clock;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;

use super::owners;
use crate::api::kinds::Kinds;
use crate::api::object::Meta;
use crate::api::wire::Detail;
use crate::credential::ledger::record::{Destination, GENERATOR_STATES, Note, Record};
use crate::external_secret::generic;
use crate::internal;
use crate::leaving::{Partial, failed, key_of, list};
use crate::push_record::object::{PUSH_SECRETS, PushSecret};

/// The label of the Secret with the webhook's certificate.
const WEBHOOK_LABEL: (&str, &str) = ("external-secrets.io/component", "webhook");

/// The operator's objects in one namespace, or in all.
#[derive(Default)]
pub(super) struct Cluster {
    /// Whether this has all namespaces.
    pub(super) is_whole: bool,
    /// The ExternalSecrets by their UIDs.
    pub(super) external_secrets: BTreeMap<String, ExternalSecret>,
    pub(super) pushes: Vec<PushSecret>,
    pub(super) states: BTreeMap<ObjectKey, State>,
    /// The objects that one of the operator's kinds owns, or that have its annotations. None is Coffer's own.
    pub(super) targets: Vec<Target>,
    /// The metadata of Coffer's own Secrets.
    pub(super) own_secrets: Vec<ObjectMeta>,
    /// The Secrets with a webhook's certificate, which Helm leaves after an uninstall.
    pub(super) certificates: Vec<ObjectKey>,
    /// All Secrets that are not being deleted.
    pub(super) secrets: BTreeSet<ObjectKey>,
    /// The values of the targets that are not Secrets, by the key after which Coffer's own Secrets are named.
    pub(super) generic_values: BTreeMap<ObjectKey, SecretMap>,
    /// The pods and workloads. It is empty if Coffer has no Secrets of its own.
    pub(super) programs: Inventory,
}

/// A Secret or another object that an ExternalSecret has written.
pub(super) struct Target {
    pub(super) resource: Resource,
    pub(super) metadata: ObjectMeta,
}

/// A GeneratorState.
pub(super) struct State {
    pub(super) record: Record,
    /// The kind of its owner, or "".
    pub(super) owner_kind: String,
    /// Its generator, as `KIND/NAME`, or as `KIND` if the name is not recorded.
    pub(super) generator: String,
}

impl Cluster {
    pub(super) async fn read(api: &Api, clock: &dyn Clock, namespace: &str) -> Result<Self, ApiError> {
        let mut cluster = Self { is_whole: namespace.is_empty(), ..Self::default() };
        let note = |it: Partial| cluster.note_secret(it.metadata);
        cluster.targets = list(api, (&SECRETS, Detail::Metadata), namespace, note).await?;

        // The kind of a target is read from the raw spec, because the rest of that may have become invalid.
        let parse = |it: Object| {
            let kind = Manifest::deserialize(&it.spec["target"]["manifest"]).ok();
            Some((ExternalSecret::new(it, None, None)?, kind))
        };
        let kinds = Kinds::default();
        for (object, kind) in list(api, (&EXTERNAL_SECRETS, Detail::Whole), namespace, parse).await? {
            if let Some(kind) = kind {
                for key in object.previous_target().into_iter().chain([object.target()]) {
                    cluster.read_generic_target(api, &kinds, &kind, &key).await?;
                }
            }
            cluster.external_secrets.insert(object.uid.clone(), object);
        }

        let parse = |it: Object| {
            let object = it.into_json();
            Some(PushSecret::parse(Meta::of(&object)?, &object))
        };
        cluster.pushes = list(api, (&PUSH_SECRETS, Detail::Whole), namespace, parse).await?;
        let parse = |it: Object| Some((key_of(&it.metadata), State::of(&it)));
        cluster.states.extend(list(api, (&GENERATOR_STATES, Detail::Whole), namespace, parse).await?);

        if !cluster.own_secrets.is_empty() {
            cluster.programs = programs(api, clock, namespace).await?;
        }
        Ok(cluster)
    }

    /// Sorts one Secret into the lists. Returns it if it is a target.
    fn note_secret(&mut self, metadata: ObjectMeta) -> Option<Target> {
        let key = key_of(&metadata);
        if metadata.deletion_timestamp.is_none() {
            self.secrets.insert(key.clone());
        }
        if is_internal(metadata.labels.as_ref()) || is_companion(&metadata) {
            self.own_secrets.push(metadata);
            return None;
        }

        let (label, value) = WEBHOOK_LABEL;
        if metadata.labels.as_ref().and_then(|it| it.get(label)).is_some_and(|it| it == value) {
            self.certificates.push(key);
        }
        let is_target = owners::has_hash(&metadata)
            || owners::own(&metadata).next().is_some()
            || Credentials::all(&metadata).next().is_some();
        is_target.then_some(Target { resource: SECRETS, metadata })
    }

    async fn read_generic_target(
        &mut self,
        api: &Api,
        kinds: &Kinds,
        kind: &Manifest,
        key: &ObjectKey,
    ) -> Result<(), ApiError> {
        let subject = generic_subject(&kind.kind, key);
        // Several ExternalSecrets can write one target.
        if self.generic_values.contains_key(&subject) {
            return Ok(());
        }
        let explain = |error| failed("read", format!("{} {key}", kind.kind), error);
        let (resource, object) = match kinds.get(api, kind, key).await {
            Ok((resource, Some(object))) if resource != SECRETS => (resource, object),
            Err(error) if !error.is_not_found() => return Err(explain(error)),
            _ => return Ok(()),
        };

        let metadata = ObjectMeta::deserialize(&object["metadata"]);
        let metadata = metadata.map_err(|_| explain(ApiError::unreachable("its metadata is invalid")))?;
        let values = if metadata.deletion_timestamp.is_none() {
            generic::as_secret(&object).data
        } else {
            SecretMap::new()
        };
        self.generic_values.insert(subject, values);
        self.targets.push(Target { resource, metadata });
        Ok(())
    }

    /// Whether the stores of a PushSecret have the credential of the GeneratorState `key`, because no later one has
    /// replaced it.
    pub(super) fn is_pushed(&self, key: &ObjectKey) -> bool {
        let Some(State { record, .. }) = self.states.get(key) else { return false };
        let neighbours = self.states.range(ObjectKey::new(&key.namespace, "")..);
        let mut neighbours = neighbours.take_while(|(it, _)| it.namespace == key.namespace);

        record.destination == Some(Destination::Stores)
            && record.confirmed
            && !neighbours
                .any(|(_, it)| it.record.owner_key == record.owner_key && record.issued < it.record.issued)
    }
}

impl State {
    fn of(object: &Object) -> Self {
        let owner = object.metadata.owner_references.iter().flatten().next();
        let generator = match Note::of(object).and_then(|it| it.generator) {
            Some(generator) => format!("{}/{}", generator.kind, generator.name),
            None => object.spec["resource"]["kind"].as_str().unwrap_or("a generator").to_owned(),
        };
        Self {
            record: Record::of(object),
            owner_kind: owner.map(|it| it.kind.clone()).unwrap_or_default(),
            generator,
        }
    }
}

/// Whether a Secret is the companion of a rotation. One that has lost its record counts as a target, and so stays.
pub(super) fn is_companion(metadata: &ObjectMeta) -> bool {
    let suffix = rotation::companion("");
    metadata.name.as_ref().is_some_and(|it| it.ends_with(&suffix)) && Rotation::of(metadata).is_some()
}

/// The key after which Coffer's own Secrets for a target of another `kind` are named.
pub(super) fn generic_subject(kind: &str, target: &ObjectKey) -> ObjectKey {
    internal::key(target, &kind.to_lowercase())
}

/// Lists the pods and workloads, any of which may read one of Coffer's own Secrets.
async fn programs(api: &Api, clock: &dyn Clock, namespace: &str) -> Result<Inventory, ApiError> {
    let inventory = Box::pin(Inventory::read(api.client(), clock, namespace, &PROGRAMS)).await;
    match PROGRAMS.iter().find_map(|kind| Some((kind, inventory.failure(kind)?.to_owned()))) {
        Some((kind, cause)) => Err(failed("list", kind.plural, ApiError::unreachable(cause))),
        None => Ok(inventory),
    }
}
