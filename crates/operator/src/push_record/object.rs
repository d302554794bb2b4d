//! A parsed PushSecret, and what follows from it alone. Pure.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::names::requests_value;
use coffer_model::eso::push_secret::{DeletionPolicy, Spec, StoreRef, UpdatePolicy, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_model::eso::template::Template;
use coffer_model::{duration, hash};
use coffer_resolver::bookkeeping::is_bookkeeping;
use coffer_resolver::spec::calls_random_function;
use coffer_resolver::stores::Store;
use coffer_runtime::api::Resource;
use coffer_types::time::Timestamp;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::error::{Error, OtherPushSecret};
use super::generation::{GenerationStamp, milliseconds};
use super::ledger::{Ledger, Ownership};
use super::listing::Status;
use crate::api::object::{ADOPT, Meta, is_from_backup};
use crate::context::schedule::{self, RARE_INTERVAL};
use crate::generated::{self, Class};
use crate::upgrade::{is_of_tool_unknown_in_0_1_0, was_request_in_0_1_2};

pub(crate) const PUSH_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1alpha1", "pushsecrets", "PushSecret");
pub(crate) const FINALIZER: &str = "pushsecret.externalsecrets.io/finalizer";
// The reasons of the Ready condition that other modules act on.
pub(crate) const ERRORED: &str = "Errored";
pub(crate) const SOURCE_DELETED: &str = "SourceDeleted";

#[derive(Clone)]
pub(crate) struct PushSecret {
    pub(crate) meta: Meta,
    pub(crate) spec: Result<Arc<Spec>, Error>,
    pub(crate) interval: Duration,
    /// Known even if the spec is invalid, so that such an object can still be finalized.
    deletion_policy: DeletionPolicy,
    pub(crate) status: Status,
    /// The decoded form of `status.synced_push_secrets`.
    pub(crate) ledger: Ledger,
    pub(crate) created: Option<Timestamp>,
    /// The UID of its controller.
    pub(crate) parent: Option<String>,
    /// What `status.syncedResourceVersion` is after a push.
    pub(crate) version: String,
    /// Under an interval of 0, a digest of the parts of the manifest whose edit requests a push. Labels,
    /// `deletionPolicy` and most annotations of tools are not among them.
    pub(crate) request: Option<String>,
    /// A digest of the parts of the template that render values.
    template: String,
}

impl PushSecret {
    /// Parses a PushSecret for the cache, and decodes the receipts in its status into its `ledger`. An invalid spec is
    /// kept as an error, so that the object can still be reported and finalized.
    pub(crate) fn parse(meta: Meta, object: &Json) -> Self {
        let spec_json = &object["spec"];
        let digest = |json: Json| hash::json_hash(&json)[..8].to_owned();
        let interval = interval(spec_json);
        let status = Status::deserialize(&object["status"]).unwrap_or_default();
        // The ownership to assume for the status entries that ESO has written without a receipt.
        let legacy_ownership =
            if spec_json["updatePolicy"] == "IfNotExists" { Ownership::Uncertain } else { Ownership::Legacy };
        let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();

        // Under an interval of 0, only an edit causes a push. `request` is a digest of the parts whose edit counts: the
        // spec without `deletionPolicy`, and the annotations that request a push or adopt values.
        let digest_with_annotations = |counts: fn(&str) -> bool| {
            let mut annotations = meta.annotations.clone();
            let mut fields = spec_json.as_object().cloned().unwrap_or_default();
            annotations.retain(|name, _| counts(name));
            fields.remove("deletionPolicy");
            digest(json!([annotations, fields]))
        };
        let request = matches!(interval, Ok(Duration::ZERO))
            .then(|| digest_with_annotations(|name| requests_value(name) || name == ADOPT));

        let mut ledger = Ledger::decode(&status.synced_push_secrets, legacy_ownership);
        if let Some(request) = &request {
            // Each receipt has the `request` of its push. Convert those that earlier releases computed from other
            // annotations, so that an upgrade causes no push. Up to 0.1.1, each of Coffer's own names counted, even a
            // mistyped one.
            ledger.rename_request(
                &digest_with_annotations(|name| was_request_in_0_1_2(name) || name == ADOPT),
                request,
            );
            ledger.rename_request(&digest_with_annotations(|name| !is_bookkeeping(name)), request);
            ledger.rename_request(
                &digest_with_annotations(|name| !is_bookkeeping(name) || is_of_tool_unknown_in_0_1_0(name)),
                request,
            );
        }

        Self {
            spec: interval.clone().and_then(|_| parse_spec(object)).map(Arc::new),
            interval: interval.unwrap_or_default(),
            deletion_policy: DeletionPolicy::deserialize(&spec_json["deletionPolicy"]).unwrap_or_default(),
            ledger,
            status,
            created: object["metadata"]["creationTimestamp"].as_str().and_then(|time| time.parse().ok()),
            parent: owners
                .find(|it| it["controller"] == true)
                .and_then(|it| it["uid"].as_str())
                .map(str::to_owned),
            version: hash::synced_version(meta.generation, &meta.labels, &meta.annotations),
            request,
            template: digest(json!([spec_json["template"]["data"], spec_json["template"]["templateFrom"]])),
            meta,
        }
    }

    /// Describes the generation that values would belong to if they were generated `now`, under the present manifest.
    pub(crate) fn fresh_generation(&self, now: Timestamp) -> GenerationStamp {
        let reference = self.spec.iter().flat_map(|spec| &spec.selector.generator_ref).next();
        GenerationStamp {
            id: now.as_second(),
            generator: reference.map(|it| generated::Source::new(0, it).generator).unwrap_or_default(),
            template: self.template.clone(),
            requests: generated::requests(&self.meta.annotations),
            interval: if self.replaces() { milliseconds(self.interval) } else { 0 },
            since: now.as_second(),
            replaces: !self.writes_once(),
            due: None,
            expires: None,
        }
    }

    /// Whether the adopt annotation allows it to overwrite and delete values that it did not write.
    pub(crate) fn adopts(&self) -> bool {
        self.meta.annotations.get(ADOPT).is_some_and(|value| value == "true")
    }

    /// Whether its `deletionPolicy` is `Delete`.
    pub(crate) fn deletes(&self) -> bool {
        self.deletion_policy == DeletionPolicy::Delete
    }

    /// Whether its `updatePolicy` replaces existing values, which all but `IfNotExists` do.
    pub(crate) fn replaces(&self) -> bool {
        !self.spec.as_ref().is_ok_and(|spec| spec.update_policy == UpdatePolicy::IfNotExists)
    }

    /// Whether no periodic push reverts a value that someone else has replaced.
    pub(crate) fn writes_once(&self) -> bool {
        !self.replaces() || self.request.is_some()
    }

    /// Whether it only fills empty addresses, so that even an edit leaves the values that exist.
    pub(crate) fn seeds(&self) -> bool {
        !self.replaces() || self.writes_once() && (self.has_generator() || self.ledger.generation().is_some())
    }

    pub(crate) fn has_generator(&self) -> bool {
        self.spec.as_ref().is_ok_and(|spec| spec.selector.generator_ref.is_some())
    }

    /// The source Secret, if the spec selects it by name.
    pub(crate) fn source_name(&self) -> Option<&str> {
        Some(&self.spec.as_ref().ok()?.selector.secret.as_ref()?.name.as_ref()?.0)
    }

    pub(crate) fn selects_by_label(&self) -> bool {
        self.spec.iter().flat_map(|spec| &spec.selector.secret).any(|source| source.name.is_none())
    }

    /// The time of the last complete push.
    pub(crate) fn pushed(&self) -> Option<Timestamp> {
        self.status.refresh_time.as_ref()?.parse().ok()
    }

    /// Whether its status comes from a backup, because the last push is older than the object.
    pub(crate) fn is_restored(&self) -> bool {
        self.pushed().is_some_and(|pushed| is_from_backup(pushed, self.created))
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.status.synced_resource_version == self.version
    }

    pub(crate) fn has_reason(&self, reason: &str) -> bool {
        self.status.conditions.iter().any(|condition| condition.reason == reason)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_reason(ERRORED)
    }

    /// Whether a missing source means that it was deleted. Unless this object has pushed its current spec, the name
    /// may be mistyped, or the source may come later in a restore. A value that is written once outlives its source.
    pub(crate) fn follows_deleted_source(&self) -> bool {
        self.status.synced_resource_version.starts_with(&format!("{}-", self.meta.generation))
            && self.created <= self.pushed()
            && !self.writes_once()
    }

    /// The time until the next push: zero if it is due, `None` if only a change causes one.
    pub(crate) fn next_push(&self, now: Timestamp) -> Option<Duration> {
        if !self.is_synced() {
            return Some(Duration::ZERO);
        }
        if self.interval.is_zero() {
            return None;
        }
        Some(self.pushed().map_or(Duration::ZERO, |last| self.wait_after(last, now)))
    }

    /// The time from `now` until the periodic push that follows the one at `last`. Generated values that are due
    /// bring it forward.
    pub(crate) fn wait_after(&self, last: Timestamp, now: Timestamp) -> Duration {
        let period = |start| schedule::period(&self.meta.key(), self.interval, start);
        let generation = self.ledger.generation().filter(|_| !self.writes_once());
        let due = generation.into_iter().flat_map(|stamp| {
            [
                stamp.start().and_then(|start| start.checked_add(period(start)).ok()),
                stamp.due.and_then(|second| Timestamp::from_second(second).ok()),
            ]
        });
        // A value that the last push left although it was due must not cause one push after another.
        let waits = due.flatten().filter(|due| last < *due).map(|due| schedule::span(now, due));
        waits.fold(period(last).saturating_sub(schedule::span(last, now)), Duration::min)
    }

    /// The store that a receipt calls `id`.
    pub(crate) fn store_key(&self, id: &str) -> StoreKey {
        let (kind, name) = id.split_once('/').unwrap_or_default();
        StoreKey::new(kind == "ClusterSecretStore", &self.meta.namespace, name)
    }

    /// Whether it pushes, or has pushed, to `store`.
    pub(crate) fn uses(&self, store: &Store) -> bool {
        let mut references = self.spec.iter().flat_map(|spec| &spec.secret_store_refs);
        (store.key.cluster || store.key.namespace == self.meta.namespace)
            && (references.any(|reference| {
                reference.matches_name(&store.key) || reference.matches_labels(&store.key, &store.labels)
            }) || self.status.synced_push_secrets.stores().any(|it| it == store_id(&store.key)))
    }

    pub(crate) fn uses_cluster_stores(&self) -> bool {
        self.spec.iter().flat_map(|spec| &spec.secret_store_refs).any(StoreRef::is_cluster)
            || self.status.synced_push_secrets.stores().any(|store| store.starts_with("ClusterSecretStore/"))
    }

    /// Whether `other` is another PushSecret, and is not being deleted.
    pub(crate) fn lives_beside(&self, other: &Self) -> bool {
        other.meta.uid != self.meta.uid && !other.meta.is_deleting()
    }

    /// How messages of this PushSecret refer to `other`: by name only within the same namespace.
    pub(crate) fn name_of(&self, other: &Self) -> OtherPushSecret {
        OtherPushSecret((other.meta.namespace == self.meta.namespace).then(|| other.meta.name.clone()))
    }
}

pub(crate) fn parse_spec(object: &Json) -> Result<Spec, Error> {
    coffer_model::tree::check(object).map_err(Error::invalid)?;
    let spec = Spec::deserialize(&object["spec"])
        .map_err(|error| Error::invalid(format!("invalid spec: {error}")))?;
    spec.validate().map_err(Error::invalid)?;
    Ok(spec)
}

/// Whether a PushSecret with `spec` may push a generated value that it never replaces by itself. It reads the JSON,
/// because an object whose spec has become invalid still has its value.
pub(crate) fn generates_once(spec: &Json) -> bool {
    let reads_texts = Template::deserialize(&spec["template"]).is_ok_and(|it| it.sources().next().is_some());
    (spec["selector"]["generatorRef"].is_object() || renders_random(spec) || reads_texts)
        && (spec["updatePolicy"] == "IfNotExists" || interval(spec).unwrap_or_default().is_zero())
}

/// Whether a PushSecret with `spec` may push a generated password with an interval so long that it stands for
/// "never".
pub(crate) fn rarely_generates(spec: &Json) -> bool {
    let kind = spec["selector"]["generatorRef"]["kind"].as_str();
    interval(spec).is_ok_and(|it| RARE_INTERVAL <= it)
        && (kind.is_some_and(|it| Class::of(it, false) == Class::Password) || renders_random(spec))
}

fn renders_random(spec: &Json) -> bool {
    Template::deserialize(&spec["template"]).is_ok_and(|template| calls_random_function(&template, None))
}

fn interval(spec: &Json) -> Result<Duration, Error> {
    duration::parse_upstream(spec["refreshInterval"].as_str().unwrap_or("1h"))
        .map_err(|error| Error::invalid(format!("invalid refreshInterval: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_is_due_after_a_change_or_an_interval() {
        let status = json!({"status": {"refreshTime": "1970-01-01T00:01:40Z"}});
        let mut object = PushSecret::parse(Meta::default(), &status);
        let next = |object: &PushSecret, interval, now| {
            let object = PushSecret { interval: Duration::from_secs(interval), ..object.clone() };
            object.next_push(Timestamp::from_second(now).unwrap()).map(|wait| wait.as_secs())
        };
        assert_eq!([next(&object, 0, 100), next(&object, 60, 100)], [Some(0); 2]);
        object.status.synced_resource_version.clone_from(&object.version);
        assert_eq!(next(&object, 0, 999), None);
        let period = next(&object, 60, 100).unwrap();
        assert!((54..60).contains(&period), "{period}");
        assert_eq!(
            [90, 110, 160, 999].map(|now| next(&object, 60, now)),
            [period, period - 10, 0, 0].map(Some)
        );
    }
}
