//! The Secrets that an object other than a pod names. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::ObjectRef;
use coffer_model::annotations::generators::LOGIN_NAMESPACE;
use coffer_model::eso::{self, push_secret};
use coffer_model::json::{filled, items, members, string};
use coffer_providers::duration;
use coffer_resolver::compare;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_types::time::Timestamp;
use serde::Serialize;
use serde_json::Value as Json;

use crate::external;
use crate::input::InputKind;
use crate::kinds::{CONTROLLERS, DEPLOYMENTS, GENERATORS, owner_kind};
use crate::object::{Object, second};
use crate::pod::uses::{self, UseKind};
use crate::secret::{self, Timeline};
use crate::words::{self, Confidence};
use crate::workload::replicas;

/// The annotation prefixes of the Ingress controllers whose `auth-secret` and the like are known to name Secrets.
const INGRESS_CONTROLLERS: [&str; 7] = [
    "nginx.ingress.kubernetes.io",
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
];

/// An object other than a pod that names the traced Secret.
pub struct Referrer<'a> {
    pub object: &'a ObjectRef,
    pub usage: &'a Usage,
    /// Names the required Secret or keys that do not exist.
    pub missing: Option<String>,
    /// The number of pods that it should have.
    pub wanted: usize,
    /// Whether it is a PushSecret that has pushed the Secret, and whose selector no longer matches it.
    pub is_former: bool,
}

impl Referrer<'_> {
    /// Whether the object works without the Secret for now, because it is a workload that is scaled to zero or uses
    /// the Secret only as a pull credential.
    pub fn can_do_without(&self) -> bool {
        match self.usage {
            Usage::PullCredential => true,
            Usage::PodTemplate(stated) => {
                let is_scaled = CONTROLLERS.iter().any(|it| owner_kind(it) == self.object.kind);
                stated.kind == UseKind::PullCredential || is_scaled && self.wanted == 0
            }
            _ => false,
        }
    }
}

impl From<&Referrer<'_>> for Reference {
    fn from(referrer: &Referrer<'_>) -> Self {
        Self {
            object: referrer.object.to_string(),
            namespace: referrer.object.namespace.clone().unwrap_or_default(),
            usage: referrer.usage.to_string(),
            missing: referrer.missing.clone().unwrap_or_default(),
        }
    }
}

/// What an object uses a Secret for.
#[derive(Clone, PartialEq, Eq)]
pub enum Usage {
    /// A workload's pod template uses it.
    PodTemplate(Box<Stated>),
    /// A ServiceAccount's `imagePullSecrets`.
    PullCredential,
    /// A ServiceAccount's `secrets`.
    Mountable,
    /// An Ingress or a Gateway presents it.
    Certificate,
    /// The Secrets Store CSI driver writes it.
    CsiTarget,
    /// A store or generator authenticates with it, through this field.
    Credential(String),
    /// The `templateFrom` of an ExternalSecret or PushSecret.
    Template,
    /// The source of a PushSecret.
    Pushed(Arc<Push>),
    /// Only the field, annotation or parameter that names it is known.
    Field(String),
}

/// A use of a Secret or ConfigMap as a workload's pod template states it. Running pods may differ.
#[derive(Clone, PartialEq, Eq)]
pub struct Stated {
    pub kind: UseKind,
    /// The container or volume, which a pull credential lacks.
    pub place: String,
    /// The keys that the template names, each with its variable or file.
    pub keys: Box<[(String, String)]>,
    /// Whether it also receives keys that the template does not name.
    pub takes_any_key: bool,
    pub mounts: Box<[uses::Mount]>,
    /// The definitions that can override it (see [`uses::Use::later_parts`]). It is `Some` only while the workload
    /// may have pods of another template.
    pub later: Option<Box<[uses::Part]>>,
}

/// What a PushSecret has pushed.
#[derive(PartialEq, Eq)]
pub struct Push {
    pub ready: bool,
    /// Whether its last push has failed. A PushSecret that was never tried is neither ready nor failed.
    pub failed: bool,
    /// Whether it overwrites a remote value that exists.
    pub replaces: bool,
    /// The time of the last push, in Unix seconds.
    pub refreshed: Option<i64>,
    /// Whether a template can put any key of the Secret into what it pushes.
    has_template: bool,
    /// Its `refreshInterval`, which is zero if it pushes only once.
    interval: Duration,
    pub destinations: Vec<Destination>,
    /// The names of the Secrets that it has pushed, according to Coffer's records in its status.
    sources: BTreeSet<String>,
    /// The name and resource version of the Secret behind each value that remains at an address to which it no
    /// longer pushes.
    left: BTreeSet<(String, String)>,
}

/// One remote value that a PushSecret has written.
#[derive(PartialEq, Eq)]
pub struct Destination {
    pub store: ObjectRef,
    pub key: String,
    pub property: String,
    /// The key of the Secret, or "" for all.
    pub source_key: String,
}

impl Push {
    /// Reads from a PushSecret's spec and status what it has pushed, from which Secrets, and to where.
    fn new(object: &Object) -> Self {
        let status: push_secret::Status = eso::decode_partly(&object.status);
        let entries = status.synced_push_secrets.values().flat_map(BTreeMap::values);
        // Gather Coffer's receipts, which name the Secret and version behind each pushed value. Each is paired with
        // whether the value is left at an address to which the PushSecret no longer writes. That is so for a stale
        // receipt under `RECORDS`, and for all under `SHELF`.
        let records = entries.filter_map(|entry| entry.metadata.as_ref()).flat_map(|metadata| {
            let left = items(&metadata[push_secret::SHELF]).iter().map(|it| (&it["receipt"], true));
            items(&metadata[push_secret::RECORDS]).iter().map(|it| (it, it["stale"] == true)).chain(left)
        });

        // `sources` gets the names of the pushed Secrets, and `left` the name and version behind each value that is
        // left.
        let mut sources = BTreeSet::new();
        let mut left = BTreeSet::new();
        for (record, is_left) in records {
            let Some(secret) = filled(&record["input"]["secret"]) else { continue };
            sources.insert(secret.to_owned());
            if is_left && let Some(version) = filled(&record["input"]["version"]) {
                left.insert((secret.to_owned(), version.to_owned()));
            }
        }

        // List the remote keys that it has written. The status groups them by store, as `KIND/NAME`.
        let mut destinations = Vec::new();
        for (store, entries) in status.synced_push_secrets {
            let (kind, name) = store.split_once('/').unwrap_or_default();
            let Some(store) = external::origin(&object.metadata.namespace, kind, name) else { continue };
            destinations.extend(entries.into_values().map(|entry| Destination {
                store: store.clone(),
                key: entry.route.remote_ref.remote_key,
                property: entry.route.remote_ref.property,
                source_key: entry.route.secret_key,
            }));
        }

        Self {
            ready: object.condition("Ready")["status"] == "True",
            failed: object.condition("Ready")["status"] == "False",
            replaces: object.spec["updatePolicy"] != "IfNotExists",
            has_template: object.spec["template"].is_object(),
            refreshed: second(&object.status["refreshTime"]),
            interval: duration::parse(string(&object.spec["refreshInterval"])).unwrap_or_default(),
            destinations,
            sources,
            left,
        }
    }

    /// Whether an address that it no longer writes keeps a value from the Secret `name` at another resource version
    /// than `version`.
    pub fn has_left_earlier(&self, name: &str, version: &str) -> bool {
        self.left.iter().any(|it| it.0 == name && it.1 != version)
    }

    /// Whether a pushed key of `source` has changed since the last push, and no periodic push will follow. A
    /// PushSecret that never overwrites does not count.
    pub fn may_be_behind(&self, source: &Timeline) -> bool {
        let is_pushed = |key: &str| self.destinations.iter().any(|it| ["", key].contains(&&*it.source_key));
        let is_later = |time: i64| self.refreshed.is_some_and(|last| last < time);
        self.interval.is_zero()
            && self.replaces
            && source.changes().any(|(key, time)| is_later(time) && (self.has_template || is_pushed(key)))
    }

    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let last = self.refreshed.and_then(|it| Timestamp::from_second(it).ok());
        last.is_some_and(|last| compare::is_late(last, self.interval, now))
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PodTemplate(it) => write!(formatter, "pod template: {}", it.kind.at(&it.place)),
            Self::PullCredential => formatter.write_str(UseKind::PullCredential.name()),
            Self::Mountable => formatter.write_str("mountable Secret"),
            Self::Certificate => formatter.write_str("TLS certificate"),
            Self::CsiTarget => formatter.write_str("written by the Secrets Store CSI driver"),
            Self::Credential(field) => write!(formatter, "credential: {field}"),
            Self::Template => formatter.write_str("template"),
            Self::Pushed(push) if push.ready => formatter.write_str("pushed to a store"),
            Self::Pushed(_) => formatter.write_str("pushed to a store (not ready)"),
            Self::Field(field) => formatter.write_str(field),
        }
    }
}

/// A reference to a Secret from an object other than a pod. In a pod template, it can also be to a ConfigMap.
#[derive(Clone)]
pub(crate) struct Mention {
    pub kind: InputKind,
    /// The object that is named. An empty namespace matches every namespace, and an empty name matches by
    /// `selector`.
    pub secret: ObjectKey,
    pub selector: Json,
    object: ObjectRef,
    usage: Usage,
    /// The keys that must exist. `None` if the Secret itself is optional.
    pub required: Option<Vec<String>>,
    /// The number of pods that the object should have.
    wanted: usize,
    /// Whether only the record of an earlier push names the Secret, and the PushSecret's spec no longer does.
    is_former: bool,
}

impl Mention {
    pub(crate) fn referrer(&self, secret: Option<&Timeline>) -> Referrer<'_> {
        let missing = self.required.as_ref().and_then(|keys| secret::missing(self.kind, secret, keys));
        let is_former =
            self.is_former || self.selector.is_object() && secret.is_some_and(|it| !self.selects(&it.labels));
        Referrer { object: &self.object, usage: &self.usage, missing, wanted: self.wanted, is_former }
    }

    pub(crate) fn has_pushed(&self, name: &str) -> bool {
        matches!(&self.usage, Usage::Pushed(push) if push.sources.contains(name))
    }

    /// Whether the name is only guessed from an Ingress annotation, whose text can also be a value or a digest.
    pub(crate) fn is_guess(&self) -> bool {
        self.object.kind == "Ingress" && self.required.is_none()
    }

    /// The workload whose pod template has this mention, if it is in one.
    pub(crate) fn workload(&self) -> Option<&ObjectRef> {
        matches!(self.usage, Usage::PodTemplate(..)).then_some(&self.object)
    }

    /// Whether its label selector matches a Secret with these `labels`.
    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let label = |key: &str| labels.get(key).map(String::as_str);
        members(&self.selector["matchLabels"]).all(|(key, value)| label(key) == value.as_str())
            && items(&self.selector["matchExpressions"]).iter().all(|rule| {
                let value = label(string(&rule["key"]));
                let listed = items(&rule["values"]).iter().any(|allowed| allowed.as_str() == value);
                match string(&rule["operator"]) {
                    "In" => listed,
                    "NotIn" => !listed,
                    "Exists" => value.is_some(),
                    _ => value.is_none(),
                }
            })
    }
}

/// Finds every mention of a Secret in `object`. For a pod template, it finds those of the kinds in `inputs`.
pub(crate) fn of(resource: &Resource, object: &Object, inputs: &[InputKind]) -> Vec<Mention> {
    let mut found = Finder { kind: owner_kind(resource), object, mentions: Vec::new() };
    let spec = &object.spec;
    match resource.kind {
        "ServiceAccount" => {
            items(&object.image_pull_secrets).iter().for_each(|it| found.named(it, Usage::PullCredential));
            items(&object.secrets).iter().for_each(|it| found.add(None, &it["name"], Usage::Mountable, None));
        }
        "Ingress" => found.ingress(),
        "Gateway" => found.gateway(),
        "PersistentVolume" => found.volume(),
        "StorageClass" => found.storage_class(),
        "SecretProviderClass" => {
            for target in items(&spec["secretObjects"]) {
                found.add(None, &target["secretName"], Usage::CsiTarget, None);
            }
        }
        "SecretStore" | "ClusterSecretStore" => found.credentials("", &spec["provider"]),
        "ExternalSecret" => found.templates(&spec["target"]["template"]),
        "PushSecret" => found.push(),
        "ClusterGenerator" if let Some(namespace) = filled(&object.metadata.annotations[LOGIN_NAMESPACE]) => {
            found.credentials("", spec);
            found.mentions.iter_mut().for_each(|it| namespace.clone_into(&mut it.secret.namespace));
        }
        _ if resource.group == GENERATORS => found.credentials("", spec),
        _ => found.workload(inputs),
    }
    found.mentions
}

/// Collects the mentions in one object.
struct Finder<'a> {
    kind: &'static str,
    object: &'a Object,
    mentions: Vec<Mention>,
}

impl Finder<'_> {
    fn mention(&self, namespace: Option<&str>, name: &str, usage: Usage) -> Mention {
        let secret = ObjectKey::new(namespace.unwrap_or(&self.object.metadata.namespace), name);
        Mention {
            kind: InputKind::Secret,
            secret,
            selector: Json::Null,
            object: self.object.reference(self.kind),
            usage,
            required: None,
            wanted: 0,
            is_former: false,
        }
    }

    /// Adds a mention of the Secret `name`, unless that is empty. `namespace` defaults to the object's own. A
    /// mention without any namespace requires nothing.
    fn add(&mut self, namespace: Option<&str>, name: &Json, usage: Usage, required: Option<Vec<String>>) {
        let Some(name) = filled(name) else { return };
        let mention = self.mention(namespace, name, usage);
        let required = required.filter(|_| !mention.secret.namespace.is_empty());
        self.mentions.push(Mention { required, ..mention });
    }

    /// Adds a required reference of the form `{name, namespace, key}`.
    fn named(&mut self, reference: &Json, usage: Usage) {
        let may_cross = self.object.metadata.namespace.is_empty() || self.kind == "Gateway";
        let keys = filled(&reference["key"]).map(str::to_owned).into_iter().collect();
        self.add(
            filled(&reference["namespace"]).filter(|_| may_cross),
            &reference["name"],
            usage,
            Some(keys),
        );
    }

    fn workload(&mut self, inputs: &[InputKind]) {
        let object = self.object;
        // Old revisions and finished Jobs start no more pods, and a Deployment stands for its ReplicaSets. A CronJob
        // does not stand for a Job, which can still be waiting with an earlier template.
        let is_covered = object.controller().is_some_and(|owner| {
            owner.kind == DEPLOYMENTS.kind || self.kind == "ReplicaSet" && object.spec["replicas"] == 0
        });
        if is_covered || object.has_finished() {
            return;
        }

        let replicas = replicas::Replicas::of(self.kind, object);
        let wanted = replicas.wanted;
        let is_updating =
            CONTROLLERS.iter().any(|it| owner_kind(it) == self.kind) && replicas.may_be_outdated();
        let all = uses::of_template(&object.template()["spec"], inputs);
        for usage in all.iter().filter(|usage| !usage.is_only_in_sub_paths(&all)) {
            let stated = Stated {
                kind: usage.kind,
                place: usage.place(),
                keys: usage.named_keys().collect(),
                takes_any_key: usage.takes_any_key(),
                mounts: usage.mounts.clone(),
                later: is_updating.then(|| usage.later_parts().cloned().collect()),
            };
            let stated = Usage::PodTemplate(Box::new(stated));
            let mention = self.mention(None, &usage.secret, stated);
            self.mentions.push(Mention { kind: usage.from, required: usage.required(), wanted, ..mention });
        }
    }

    fn ingress(&mut self) {
        let object = self.object;
        for tls in items(&object.spec["tls"]) {
            self.add(None, &tls["secretName"], Usage::Certificate, Some(Vec::new()));
        }

        for (annotation, value) in members(&object.metadata.annotations) {
            let (prefix, field) = annotation.split_once('/').unwrap_or(("", annotation));
            let Some(confidence) = words::of_annotation(field) else { continue };
            let (namespace, name) = string(value).split_once('/').unzip();
            let name = name.unwrap_or(string(value));
            if words::is_name(name) && namespace.is_none_or(words::is_name) {
                // A required Secret's name is reported even if no such Secret exists, so it must not be a literal
                // value.
                let is_known = Confidence::Likely <= confidence && INGRESS_CONTROLLERS.contains(&prefix);
                let required = is_known.then(Vec::new);
                self.add(namespace, &name.into(), Usage::Field(field.to_owned()), required);
            }
        }
    }

    fn gateway(&mut self) {
        let spec = &self.object.spec;
        let listeners = items(&spec["listeners"]).iter().flat_map(|it| items(&it["tls"]["certificateRefs"]));
        for reference in listeners.chain([&spec["tls"]["backend"]["clientCertificateRef"]]) {
            if matches!(
                (string(&reference["group"]), string(&reference["kind"])),
                ("" | "core", "" | "Secret")
            ) {
                self.named(reference, Usage::Certificate);
            }
        }
    }

    fn volume(&mut self) {
        for (driver, source) in members(&self.object.spec) {
            self.add(
                filled(&source["secretNamespace"]),
                &source["secretName"],
                Usage::Field(driver.clone()),
                Some(Vec::new()),
            );
            for (field, reference) in members(source) {
                if field == "secretRef" || field.ends_with("SecretRef") {
                    self.named(reference, Usage::Field(format!("{driver}.{field}")));
                }
            }
        }
    }

    fn storage_class(&mut self) {
        let parameters = &self.object.parameters;
        // A name with a variable is resolved per claim, and then appears in the PersistentVolume.
        for (key, name) in members(parameters) {
            if key.ends_with("secret-name") && !string(name).contains("${") {
                let namespace =
                    filled(&parameters[format!("{key}space")]).filter(|text| !text.contains("${"));
                self.add(namespace, name, Usage::Field(key.clone()), Some(Vec::new()));
            }
        }
    }

    /// Adds the references to Secrets anywhere in `json`, which is the value of `field` in a store or generator.
    /// They are recognized by their shape, so that providers which Coffer does not implement are covered too.
    fn credentials(&mut self, field: &str, json: &Json) {
        let is_selector = json["key"].is_string() || field.to_ascii_lowercase().ends_with("secretref");
        if is_selector && json["type"] != "ConfigMap" && field != "credConfig" {
            self.named(json, Usage::Credential(field.to_owned()));
        }
        items(json).iter().for_each(|item| self.credentials(field, item));
        members(json).for_each(|(field, member)| self.credentials(field, member));
    }

    fn templates(&mut self, template: &Json) {
        items(&template["templateFrom"])
            .iter()
            .for_each(|source| self.named(&source["secret"], Usage::Template));
    }

    fn push(&mut self) {
        let object = self.object;
        let push = Arc::new(Push::new(object));
        let usage = Usage::Pushed(push.clone());
        let source = &object.spec["selector"]["secret"];
        self.named(source, usage.clone());

        if filled(&source["name"]).is_none() && source["selector"].is_object() {
            self.mentions
                .push(Mention { selector: source["selector"].clone(), ..self.mention(None, "", usage) });
        } else {
            for former in push.sources.iter().filter(|it| source["name"] != **it) {
                self.mentions.push(Mention { is_former: true, ..self.mention(None, former, usage.clone()) });
            }
        }
        self.templates(&object.spec["template"]);
    }
}

/// An object other than a pod that names the Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Reference {
    /// `KIND/NAME`.
    pub object: String,
    /// The object's namespace, or "".
    pub namespace: String,
    /// What it uses the Secret for.
    pub usage: String,
    /// Names the required Secret or keys that do not exist, or is "".
    pub missing: String,
}
