//! PushSecret: writes the values of a Secret or a generator to stores.

mod batch;
mod blanks;
mod circle;
mod cleanup;
mod conflict;
pub(crate) mod controller;
mod copies;
mod dependents;
mod draws;
mod early;
mod entries;
mod follow;
mod generated;
pub(crate) mod guards;
mod inherited;
mod journal;
mod ledger;
mod locks;
mod offline;
mod once;
mod orphaning;
mod ownership;
mod rehearse;
mod remote;
mod review;
mod seed;
mod source;
mod survey;
mod sync;
mod undo;

use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::push_secret::{DeletionPolicy, Spec, Status, StoreRef, UpdatePolicy, store_id};
use coffer_model::eso::store::StoreKey;
use coffer_resolver::stores::Store;
use coffer_runtime::api::Resource;
use coffer_types::go::duration;
use coffer_types::time::Timestamp;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use self::generated::{GeneratedOnce, Origin};
use self::ledger::{Ledger, Location, Record};
use self::once::Once;
use self::ownership::{Rules, Standing};
use crate::object::{ADOPT, Meta, is_from_backup};
use crate::view::View;

pub(crate) use copies::Copies;
pub(crate) use generated::{generates_once, rarely_generates};
pub use offline::{Rendered, render};
pub(crate) use rehearse::rehearse;

pub(crate) const PUSH_SECRETS: Resource =
    Resource::namespaced("external-secrets.io", "v1alpha1", "pushsecrets", "PushSecret");

/// Upstream's message of success under IfNotExists.
const SYNCED_IF_NOT_EXISTS: &str = "PushSecret synced successfully. Existing secrets in providers unchanged.";

#[derive(Clone)]
pub(crate) struct PushSecret {
    meta: Meta,
    spec: Result<Arc<Spec>, String>,
    /// Known even if the spec is invalid, so that such an object can still be finalized.
    deletion_policy: DeletionPolicy,
    status: Status,
    /// The decoded form of `status.synced_push_secrets`.
    ledger: Ledger,
    /// Present if the source is a generator.
    origin: Option<Origin>,
    /// Present if only the ConfigMaps and Secrets of its template decide about `origin`.
    origin_if_random: Option<Origin>,
    /// Present if each push may bring new values.
    rotation: Option<Origin>,
    created: Option<Timestamp>,
    /// The UID of its controller.
    parent: Option<String>,
    /// Present if the spec is valid.
    once: Option<Once>,
}

impl PushSecret {
    pub(crate) fn parse(meta: Meta, object: &Json) -> Self {
        let spec = parse_spec(object).map(Arc::new);
        let deletion_policy = match &spec {
            Ok(spec) => spec.deletion_policy,
            Err(_) => DeletionPolicy::deserialize(&object["spec"]["deletionPolicy"]).unwrap_or_default(),
        };
        let status = Status::deserialize(&object["status"]).unwrap_or_default();
        // Under IfNotExists upstream also records what it skipped. The message shows that policy after an edit.
        let may_have_skipped = object["spec"]["updatePolicy"] == json!(UpdatePolicy::IfNotExists)
            || status.conditions.iter().any(|condition| condition.message.starts_with(SYNCED_IF_NOT_EXISTS));
        let legacy = if may_have_skipped { Standing::Uncertain } else { Standing::Legacy };
        let ledger = Ledger::decode(&status.synced_push_secrets, legacy);
        let created = object["metadata"]["creationTimestamp"].as_str().and_then(|time| time.parse().ok());
        let certain = Origin::of(object);
        let origin_if_random = Origin::if_random(object).filter(|_| certain.is_none());
        let was_random = |origin: &Origin| ledger.records().any(|record| origin.has_recipe_of(record));
        let origin = certain.or_else(|| origin_if_random.clone().filter(was_random));
        let rotation = Origin::if_rotating(object).or_else(|| Origin::if_constant(object, ledger.records()));
        let once = spec.as_ref().ok().and_then(|spec| Once::of(&meta, spec, &object["spec"]));
        let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        let parent =
            owners.find(|it| it["controller"] == true).and_then(|it| it["uid"].as_str()).map(str::to_owned);
        Self {
            meta,
            spec,
            deletion_policy,
            status,
            ledger,
            origin,
            origin_if_random,
            rotation,
            created,
            parent,
            once,
        }
    }

    /// A copy whose origin follows the texts of its template instead of its records, if that makes a difference.
    async fn with_random_texts(&self, view: &View) -> Option<Self> {
        let (origin, template) =
            (self.origin_if_random.as_ref()?, self.spec.as_ref().ok()?.template.as_ref()?);
        let is_random = Box::pin(view.resolver.reads_random_text(&self.meta.namespace, template)).await?;
        (is_random != self.origin.is_some())
            .then(|| Self { origin: is_random.then(|| origin.clone()), ..self.clone() })
    }

    /// The store that a record calls `id`.
    fn store_key(&self, id: &str) -> StoreKey {
        let (kind, name) = id.split_once('/').unwrap_or_default();
        StoreKey::new(kind == "ClusterSecretStore", &self.meta.namespace, name)
    }

    fn adopts(&self) -> bool {
        self.meta.annotations.get(ADOPT).is_some_and(|value| value == "true")
    }

    fn rules(&self, spec: &Spec) -> Rules {
        let keeps = self.generated_once(spec).is_some_and(|origin| {
            !self.ledger.records().any(|record| origin.replaces(record) && !self.has_rendered(record))
        });
        let has_pushed = !self.status.synced_resource_version.is_empty()
            || self.ledger.records().any(|record| record.standing.is_receipt());
        Rules { policy: spec.update_policy, adopt: self.adopts(), keeps, has_pushed }
    }

    /// The origin of the values, if they are generated, and replaced only on request.
    fn generated_once(&self, spec: &Spec) -> Option<&Origin> {
        let is_once = spec.update_policy == UpdatePolicy::Replace && interval(spec) == Ok(Duration::ZERO);
        self.origin.as_ref().filter(|_| is_once)
    }

    /// See [`Origin::check_rotation`].
    fn check_rotation(&self, is_revocable: bool) -> Result<(), GeneratedOnce> {
        self.rotation.as_ref().map_or(Ok(()), |it| it.check_rotation(self.ledger.records(), is_revocable))
    }

    /// Whether its pushes leave a value that someone else has replaced.
    fn seeds(&self) -> bool {
        self.spec.as_ref().is_ok_and(|spec| {
            spec.update_policy == UpdatePolicy::IfNotExists || self.generated_once(spec).is_some()
        })
    }

    /// Whether no periodic push reverts a value that someone else has replaced.
    fn writes_once(&self) -> bool {
        self.seeds() || self.spec.as_ref().is_ok_and(|spec| interval(spec) == Ok(Duration::ZERO))
    }

    /// The source Secret, if the spec selects it by name.
    fn source_name(&self) -> Option<&str> {
        Some(&self.spec.as_ref().ok()?.selector.secret.as_ref()?.name.as_ref()?.0)
    }

    /// Whether its status has the records of an earlier object.
    fn is_restored(&self) -> bool {
        self.pushed().is_some_and(|pushed| is_from_backup(pushed, self.created)) && self.origin.is_none()
    }

    /// The time of the last complete push.
    fn pushed(&self) -> Option<Timestamp> {
        self.status.refresh_time.as_ref()?.parse().ok()
    }

    fn selects_by_label(&self) -> bool {
        self.spec.iter().flat_map(|spec| &spec.selector.secret).any(|source| source.name.is_none())
    }

    fn has_failed(&self) -> bool {
        self.status.conditions.iter().any(|condition| condition.reason == controller::ERRORED)
    }

    /// Whether the last push found no source, and so left no record.
    fn has_no_source(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|it| it.reason == sync::SOURCE_DELETED || it.message.ends_with(controller::NO_SOURCE))
    }

    /// Whether a push could keep some generated values and write others. A value that was only found stays even
    /// under Replace, unless it is adopted.
    fn may_mix(&self, rules: Rules) -> bool {
        let was_found = |record: &Record| matches!(record.standing, Standing::Skipped | Standing::Uncertain);
        self.origin.is_some()
            && (rules.leaves_values() || !rules.adopt && self.ledger.records().any(was_found))
    }

    /// Whether the ledger has the address of everything that the current spec wants.
    fn is_recorded(&self) -> bool {
        self.status.synced_resource_version == self.version()
            && !self.ledger.is_empty()
            && self.ledger.records().all(|record| record.location.is_some())
    }

    /// Fails if an absent source must not delete the values. Unless this object has pushed its current spec, the
    /// source may be a mistyped name, or may come later in a restore that brought the status back.
    fn follows_deleted_source(&self, spec: &Spec) -> Result<(), String> {
        let has_pushed =
            self.status.synced_resource_version.starts_with(&format!("{}-", self.meta.generation))
                && self.created <= self.pushed();
        let (cause, remedy) = match has_pushed {
            false => ("this object never pushed its current spec in full", "correct spec.selector"),
            // The deletion would come at any later time, with an unrelated edit.
            true if interval(spec) == Ok(Duration::ZERO) => ("refreshInterval is 0", "restore it"),
            // The source may have had other values since the push.
            true if spec.update_policy == UpdatePolicy::IfNotExists => {
                ("updatePolicy is IfNotExists", "restore it")
            }
            true => return Ok(()),
        };
        Err(format!(
            "could not get source secret: it does not exist, and {cause}, so nothing is deleted; {remedy}, or delete \
             the PushSecret to remove its values"
        ))
    }

    pub(crate) fn uses_cluster_stores(&self) -> bool {
        self.spec.iter().flat_map(|spec| &spec.secret_store_refs).any(StoreRef::is_cluster)
            || self.status.synced_push_secrets.keys().any(|store| store.starts_with("ClusterSecretStore/"))
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.meta.namespace
    }

    fn deletes(&self) -> bool {
        self.deletion_policy == DeletionPolicy::Delete
    }

    /// Whether it pushes, or has pushed, to `store`.
    fn uses(&self, store: &Store) -> bool {
        let mut references = self.spec.iter().flat_map(|spec| &spec.secret_store_refs);
        (store.key.cluster || store.key.namespace == self.meta.namespace)
            && (references.any(|reference| {
                reference.matches_name(&store.key) || reference.matches_labels(&store.key, &store.labels)
            }) || self.status.synced_push_secrets.contains_key(&store_id(&store.key)))
    }

    fn version(&self) -> String {
        coffer_model::hash::synced_version(self.meta.generation, &self.meta.labels, &self.meta.annotations)
    }

    /// The time until the next push: zero if it is due, `None` if only a change causes one.
    fn next_push(&self, interval: Duration, now: Timestamp) -> Option<Duration> {
        if self.status.synced_resource_version != self.version() {
            return Some(Duration::ZERO);
        }
        let wait = self.pushed().map_or(Duration::ZERO, |last| self.wait_after(last, interval, now));
        (!interval.is_zero()).then_some(wait)
    }

    /// The time from `now` until the periodic push that follows the one at `last`. A credential that expires
    /// brings it forward.
    fn wait_after(&self, last: Timestamp, interval: Duration, now: Timestamp) -> Duration {
        let elapsed = now.duration_since(last).try_into().unwrap_or_default();
        let period = crate::schedule::period(&self.meta.key(), interval, last).saturating_sub(elapsed);
        let current = self.ledger.records().filter(|record| !record.stale);
        let due = current.filter_map(|record| Timestamp::from_second(record.origin.as_ref()?.due?).ok());
        // A value that the last push left although it was due must not cause one push after another.
        let first = due.filter(|due| last < *due).min().filter(|_| !self.writes_once());
        first.map_or(period, |due| period.min(crate::expiry::span(now, due)))
    }
}

fn blocked(view: &View, location: &Location) -> String {
    format!(
        "{} exists and was not written by this PushSecret; {}; to keep it, use updatePolicy IfNotExists",
        location.address,
        remedy(view, location)
    )
}

/// How to overwrite a foreign value.
fn remedy(view: &View, location: &Location) -> String {
    let marker = ", and add the marker managed-by=external-secrets to the remote secret if it has none";
    let marker = if guards::requires_marker(view, location) { marker } else { "" };
    format!("to overwrite it, add the annotation {ADOPT}: \"true\"{marker}")
}

fn unverifiable(subject: impl std::fmt::Display) -> String {
    format!(
        "the store cannot tell whether {subject} exists; to write it anyway, use updatePolicy Replace and add the annotation {ADOPT}: \"true\""
    )
}

fn parse_spec(object: &Json) -> Result<Spec, String> {
    coffer_model::tree::check(object)?;
    let spec = Spec::deserialize(&object["spec"]).map_err(|error| format!("invalid spec: {error}"))?;
    spec.validate()?;
    Ok(spec)
}

fn interval(spec: &Spec) -> Result<Duration, String> {
    duration::parse_non_negative(&spec.refresh_interval)
        .map_err(|error| format!("invalid refreshInterval: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_is_due_after_a_change_or_an_interval() {
        let status = json!({"status": {"refreshTime": "1970-01-01T00:01:40Z"}});
        let mut object = PushSecret::parse(Meta::default(), &status);
        let next = |object: &PushSecret, interval, now| {
            object
                .next_push(Duration::from_secs(interval), Timestamp::from_second(now).unwrap())
                .map(|wait| wait.as_secs())
        };
        assert_eq!([next(&object, 0, 100), next(&object, 60, 100)], [Some(0); 2]);
        object.status.synced_resource_version = object.version();
        assert_eq!(next(&object, 0, 999), None);
        let period = next(&object, 60, 100).unwrap();
        assert!((54..60).contains(&period), "{period}");
        assert_eq!(
            [90, 110, 160, 999].map(|now| next(&object, 60, now)),
            [period, period - 10, 0, 0].map(Some)
        );
    }
}
