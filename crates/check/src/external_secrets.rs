//! Groups the ExternalSecrets that do not deliver by their cause.
//!
//! A cause follows from the objects, or is the reason of the Ready condition. Messages are shown and never parsed,
//! so the groups are the same with ESO as the operator.
//!
//! A store that is missing, has the other kind, does not admit the namespace or is not ready forms a group. The table
//! lists five ExternalSecrets of each. A message begins with ESO's text, to which the operator appends the entry and
//! the cause, with at most 1,000 characters and without values.

use std::collections::BTreeMap;

use coffer_model::annotations::login::{DELAYED, WAITING};
use coffer_model::eso::Condition;
use coffer_model::eso::store::StoreKey;
use coffer_resolver::compare;
use coffer_resolver::spec::{ExternalSecret, RefreshPolicy};
use coffer_types::terminal::count;

use crate::observe::Observed;
use crate::report::{Affected, Finding, Part, Severity};
use crate::stores::{CHECK_OPERATOR, all_ready, title, unlistable};

/// How many existing stores a remedy suggests in place of one that does not exist.
const MAX_SUGGESTED: usize = 3;
/// The reasons with which a Ready condition is true although the target does not exist.
const NO_TARGET: [&str; 2] = ["SecretMissing", "ResourceMissing"];

/// Why an ExternalSecret does not deliver. Groups are printed in this order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// The store does not exist, but one of the other kind has its name.
    WrongStoreKind(StoreKey),
    MissingStore(StoreKey),
    /// The conditions of a ClusterSecretStore exclude the namespace.
    NamespaceNotAdmitted(StoreKey),
    StoreNotReady(StoreKey),
    /// The ExternalSecret has had no status for too long.
    NotReconciled,
    /// The ExternalSecret is Ready, but its refresh is late.
    Overdue,
    /// The target is immutable, and lacks the store's present values.
    Frozen,
    /// The operator has recorded a failure with this reason.
    Failed(String),
    /// The ExternalSecret was just created, and has no status yet.
    New,
    /// The spec was changed after the sync that the Ready condition describes.
    Edited,
    /// The ExternalSecret waits for a rotation, for a delay or for a Secret to merge into.
    Waiting,
}

pub(super) fn evaluate(observed: &Observed) -> Vec<Finding> {
    let objects = match &observed.external_secrets {
        Ok(objects) => objects,
        Err(error) => return vec![unlistable(Part::ExternalSecrets, "ExternalSecrets", error)],
    };

    let mut groups = BTreeMap::<Cause, Vec<Affected>>::new();
    for object in objects {
        let Some(cause) = Cause::of(object, observed) else { continue };
        let ready = Condition::ready(&object.status.conditions);
        let message = match (&cause, ready) {
            (Cause::Failed(_) | Cause::Waiting, Some(ready)) => ready.message.clone(),
            _ => String::new(),
        };
        groups.entry(cause).or_default().push(Affected::new(object, message));
    }

    if groups.is_empty() {
        return vec![Finding::new(Part::ExternalSecrets, Severity::Ok, all_ready(objects.len()))];
    }
    groups.into_iter().map(|(cause, affected)| cause.finding(affected, observed)).collect()
}

impl Cause {
    /// Returns why `object` does not deliver, or `None` if it is healthy. A problem of its store takes precedence.
    fn of(object: &ExternalSecret, observed: &Observed) -> Option<Self> {
        let symptom = match Condition::ready(&object.status.conditions) {
            None if observed.is_new(object.created) => Self::New,
            None => Self::NotReconciled,
            Some(ready) if [WAITING, DELAYED].contains(&ready.reason.as_str()) => return Some(Self::Waiting),
            Some(ready) if !ready.holds() => Self::Failed(ready.reason.clone()),
            Some(_) if compare::is_overdue(object, observed.now) => Self::Overdue,
            Some(ready) if NO_TARGET.contains(&ready.reason.as_str()) => return Some(Self::Waiting),
            Some(_) if compare::is_frozen(object) => return Some(Self::Frozen),
            Some(_) if awaits_sync(object) => Self::Edited,
            Some(_) => return None,
        };

        let of_stores = object.reads().filter_map(|(key, _)| Self::of_store(key, object, observed));
        Some(of_stores.min().unwrap_or(symptom))
    }

    /// Returns why `object` cannot use the store `key`, or `None` if it can or if that is unknown.
    fn of_store(key: StoreKey, object: &ExternalSecret, observed: &Observed) -> Option<Self> {
        let namespace = &object.key.namespace;
        let Some(found) = observed.store(&key).ok()? else {
            // If the other kind may not be read, the operator's own message says more.
            let has_other_kind =
                observed.store(&StoreKey::new(!key.cluster, namespace, &key.name)).ok()?.is_some();
            return Some(if has_other_kind { Self::WrongStoreKind(key) } else { Self::MissingStore(key) });
        };

        let labels = observed.namespace_labels(namespace);
        if labels.is_some_and(|labels| found.store.admits(labels, namespace).is_ok_and(|admits| !admits)) {
            return Some(Self::NamespaceNotAdmitted(key));
        }
        let is_failing = Condition::ready(&found.store.conditions).is_some_and(|ready| !ready.holds());
        is_failing.then_some(Self::StoreNotReady(key))
    }

    fn finding(&self, affected: Vec<Affected>, observed: &Observed) -> Finding {
        let severity = match self {
            Self::New | Self::Edited => Severity::Unknown,
            Self::Waiting => Severity::Warning,
            _ => Severity::Error,
        };
        let message = format!("{} ({})", self.description(), count(affected.len(), "ExternalSecret"));
        let remedy = affected.first().and_then(|first| self.remedy(first, observed));
        Finding { remedy, ..Finding::new(Part::ExternalSecrets, severity, message).about(affected) }
    }

    fn description(&self) -> String {
        match self {
            Self::WrongStoreKind(key) => {
                format!("{} does not exist, but a {} has that name", title(key), other_kind(key))
            }
            Self::MissingStore(key) => format!("{} does not exist", title(key)),
            Self::NamespaceNotAdmitted(key) => format!("{} does not admit the namespace", title(key)),
            Self::StoreNotReady(key) => format!("{} is not ready", title(key)),
            Self::NotReconciled => "no operator has written a status".to_owned(),
            Self::Overdue => "the refresh is overdue".to_owned(),
            Self::Failed(reason) => format!("the operator reports {reason}"),
            Self::Frozen => "the immutable Secret has other values than its store".to_owned(),
            Self::Edited => "changed, and not synced since".to_owned(),
            Self::New => "new, and without a status yet".to_owned(),
            Self::Waiting => "the delivery waits".to_owned(),
        }
    }

    fn remedy(&self, first: &Affected, observed: &Observed) -> Option<String> {
        Some(match self {
            Self::WrongStoreKind(key) => {
                format!("set kind: {} in the reference to the store", other_kind(key))
            }
            Self::MissingStore(key) => {
                let is_visible = |it: &&StoreKey| it.cluster || it.namespace == first.namespace;
                let stores = observed.stores().map(|found| &found.store.key).filter(is_visible);
                match Vec::from_iter(stores.take(MAX_SUGGESTED + 1).map(title)) {
                    titles if titles.is_empty() || MAX_SUGGESTED < titles.len() => {
                        format!("create the {}, or correct its name in the reference", key.kind())
                    }
                    titles => format!("create it, or refer to a store that exists: {}", titles.join(", ")),
                }
            }
            Self::NamespaceNotAdmitted(_) => "add the namespace to spec.conditions of the store".to_owned(),
            Self::StoreNotReady(_) => "repair the store; they then sync by themselves".to_owned(),
            Self::NotReconciled | Self::Overdue => CHECK_OPERATOR.to_owned(),
            Self::Failed(_) => {
                let object = format!("externalsecret/{}", first.name);
                let command = observed.commands.line("kubectl describe", &first.namespace, &object);
                format!("correct what the message names; for the events, run: {command}")
            }
            Self::Frozen => {
                "delete the Secret, so that the operator creates it again, and restart its pods".to_owned()
            }
            Self::New | Self::Edited => "check again in a minute".to_owned(),
            Self::Waiting => return None,
        })
    }
}

/// Whether the spec of `object` has changed since its last sync, and its policy syncs such a change.
fn awaits_sync(object: &ExternalSecret) -> bool {
    let follows_edits =
        object.spec.as_deref().is_ok_and(|it| it.is_periodic() || it.refresh == RefreshPolicy::OnChange);
    follows_edits && object.status.synced_generation().is_some_and(|synced| synced < object.generation)
}

fn other_kind(key: &StoreKey) -> &'static str {
    StoreKey::new(!key.cluster, "", "").kind()
}
