//! Which of Coffer's own Secrets are deleted, and which are kept.
//!
//! One is deleted only if no workload reads it, and each value that matters is also in its target, or in another of
//! these Secrets that is kept. A value counts as present if it is there literally, in base64 or in a URL.
//!
//! | Secret | The values that matter |
//! |---|---|
//! | `TARGET.replaced` | All |
//! | `NAME.previous` | Those of each generation that is neither revoked nor rejected, and the hand-made password |
//! | `NAME.prepared-HASH` | The secret parts of the credential, unless a PushSecret's stores have it |
//! | `TARGET.generated` | The passwords. A token can be issued again. |
//! | `STATE.credential` | Those of a prepared credential, and the administrator's login if its Secret is gone |
//! | `coffer-signing-key`, `coffer-restart` | None |
//!
//! They are evaluated in this order, so that a value stays in the Secret where a person can read it most easily.
//! `NAME.changing` is always kept, as is a Secret that is damaged, unknown, or copied or kept by a person.

use std::collections::BTreeMap;

use coffer_model::annotations::INTERNAL_LABEL;
use coffer_model::annotations::rotation::Fate;
use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::observe::{Cluster, generic_subject, is_companion};
use super::{Outcome, Plan, Step, owners};
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::record::Destination;
use crate::credential::ledger::saved::{self, Saved};
use crate::generated::Record;
use crate::internal::{self, CREDENTIAL, GENERATED, Lifetime, REPLACED, STATE, SUBJECT};
use crate::leaving::{failed, finalizers, key_of};

/// A shorter value could be part of another by chance, so only an equal one proves that it exists there.
const MIN_PART: usize = 8;

/// What one of Coffer's own Secrets is for, in the order of their evaluation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Copy,
    Companion,
    Prepared,
    Generated,
    Saved,
    Change,
    SigningKey,
    RestartRecord,
    Unknown,
}

/// The content of one of Coffer's own Secrets.
enum Content {
    /// It can go if these values are in the `target` of this name.
    Values { values: Vec<SecretBytes>, target: Option<String> },
    /// It has no value that anybody but Coffer uses.
    Bookkeeping,
    /// It stays for this reason.
    Indispensable(&'static str),
}

/// Adds an entry and a step for each of Coffer's own Secrets. It has the values of one namespace in memory at a time.
pub(super) async fn sort_out(api: &Api, cluster: &Cluster, plan: &mut Plan) -> Result<(), ApiError> {
    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    for metadata in &cluster.own_secrets {
        let key = key_of(metadata);
        by_namespace.entry(key.namespace.clone()).or_default().push((Purpose::of(metadata), key));
    }

    let mut deletions = Vec::new();
    for mut secrets in by_namespace.into_values() {
        secrets.sort();
        let mut kept = Vec::new();
        for (purpose, key) in secrets {
            let Some(secret) = read(api, &key).await? else { continue };
            let (outcome, why) = evaluate(api, cluster, (purpose, &secret), &kept).await?;
            plan.report(&SECRETS, &key, outcome, why);

            if outcome == Outcome::Keep {
                plan.steps.extend(owners::free_own_secret(&secret.metadata));
                kept.push(secret.data);
            } else {
                let has_finalizer =
                    secret.metadata.finalizers.iter().flatten().any(|it| finalizers::is_own(it));
                deletions.push(Step::Delete {
                    key,
                    version: secret.resource_version().to_owned(),
                    has_finalizer,
                });
            }
        }
    }
    plan.steps.extend(deletions);

    for key in &cluster.certificates {
        let why = "the webhook needs it until the uninstall, and Helm leaves it; delete it afterwards";
        plan.report(&SECRETS, key, Outcome::Keep, why);
    }
    Ok(())
}

/// Whether `secret` is kept or deleted, and why. `kept` has the data of those in its namespace that are kept so far.
async fn evaluate(
    api: &Api,
    cluster: &Cluster,
    (purpose, secret): (Purpose, &Secret),
    kept: &[SecretMap],
) -> Result<(Outcome, &'static str), ApiError> {
    let key = key_of(&secret.metadata);
    if secret.metadata.deletion_timestamp.is_some() {
        return Ok((Outcome::Delete, "it is being deleted"));
    }
    if cluster.programs.has_consumer(&key) {
        return Ok((Outcome::Keep, "a workload reads it"));
    }

    let (values, target) = match content(api, cluster, purpose, secret).await? {
        Content::Indispensable(why) => return Ok((Outcome::Keep, why)),
        Content::Bookkeeping => return Ok((Outcome::Delete, "only Coffer uses it")),
        Content::Values { values, target } => (values, target),
    };
    let in_target = match target {
        Some(name) => values_of_target(api, cluster, &ObjectKey::new(&key.namespace, name)).await?,
        None => SecretMap::new(),
    };

    let exists_elsewhere = |value| has(&in_target, value) || kept.iter().any(|data| has(data, value));
    Ok(if values.iter().filter(|it| !it.is_empty()).all(exists_elsewhere) {
        (Outcome::Delete, "it has no value that would be lost")
    } else {
        (Outcome::Keep, "it has a value that its target lacks")
    })
}

fn has(data: &SecretMap, value: &SecretBytes) -> bool {
    data.values().any(|it| it == value) || MIN_PART <= value.len() && saved::contains(data, value)
}

impl Purpose {
    pub(super) fn of(metadata: &ObjectMeta) -> Self {
        let name = metadata.name.as_deref().unwrap_or_default();
        match metadata.labels.as_ref().and_then(|it| it.get(INTERNAL_LABEL)).map(String::as_str) {
            _ if is_companion(metadata) => Self::Companion,
            Some(REPLACED) => Self::Copy,
            Some("prepared") if name.contains(".prepared-") => Self::Prepared,
            Some(GENERATED) if name.ends_with(".generated") => Self::Generated,
            Some(CREDENTIAL) if name.ends_with(".credential") => Self::Saved,
            Some("changing") if name.ends_with(".changing") => Self::Change,
            Some("signing-key") if name == "coffer-signing-key" => Self::SigningKey,
            Some("restart-record") if name == "coffer-restart" => Self::RestartRecord,
            _ => Self::Unknown,
        }
    }
}

async fn content(
    api: &Api,
    cluster: &Cluster,
    purpose: Purpose,
    secret: &Secret,
) -> Result<Content, ApiError> {
    const DAMAGED: Content = Content::Indispensable("it is damaged, or a later release has written it");
    let key = key_of(&secret.metadata);
    // The object after which the Secret is named.
    let stem = ObjectKey::new(&key.namespace, key.name.rsplit_once('.').map_or("", |(stem, _)| stem));
    let explain = |error| failed("read", format!("{} {key}", SECRETS.kind), error);

    Ok(match purpose {
        Purpose::Copy => of_copy(secret),
        Purpose::Companion => Companion::read(secret).map_or(DAMAGED, |it| of_companion(&it)),
        Purpose::Prepared => {
            let state = ObjectKey::new(&key.namespace, secret.annotation(STATE).unwrap_or_default());
            of_credential(cluster, &state, &Saved { values: secret.data.clone(), ..Saved::default() })
        }
        Purpose::Generated => match Record::read(api, &stem).await {
            Ok(record) => Content::Values {
                values: record.sections.values().flat_map(|it| it.passwords().into_values()).collect(),
                target: secret.annotation(SUBJECT).map(str::to_owned),
            },
            Err(internal::Error::Api(_, error)) => return Err(explain(error)),
            Err(internal::Error::Foreign(_) | internal::Error::Damaged(_)) => DAMAGED,
        },
        Purpose::Saved => match Saved::read(api, &stem).await.map_err(explain)? {
            Some((saved, _)) => of_credential(cluster, &stem, &saved),
            None => DAMAGED,
        },
        Purpose::Change => Content::Indispensable("it may have the only password that the server accepts"),
        Purpose::SigningKey if !cluster.is_whole => Content::Indispensable("it serves other namespaces too"),
        Purpose::SigningKey | Purpose::RestartRecord => Content::Bookkeeping,
        Purpose::Unknown => Content::Indispensable("it has Coffer's label, but is not one of the operator's"),
    })
}

fn of_copy(secret: &Secret) -> Content {
    let target = match Lifetime::of(&secret.metadata) {
        Some(Lifetime::OfCopy(note, _)) => Some(note.subject),
        Some(_) => key_of(&secret.metadata).name.strip_suffix(".replaced").map(str::to_owned),
        None => return Content::Indispensable("a person has chosen to keep it"),
    };
    Content::Values { values: secret.data.values().cloned().collect(), target }
}

fn of_companion(companion: &Companion) -> Content {
    let usable = companion.record.generations.iter().filter(|it| it.fate != Fate::Revoked && !it.rejected);
    let values = usable.filter_map(|it| companion.values(it)).flat_map(SecretMap::values);
    Content::Values {
        values: values.chain(companion.hand_made.get("password")).cloned().collect(),
        target: Some(companion.record.target.clone()),
    }
}

/// The content of a Secret with the credential of the GeneratorState `state`.
fn of_credential(cluster: &Cluster, state: &ObjectKey, saved: &Saved) -> Content {
    let mut values = Vec::new();
    if !cluster.is_pushed(state) {
        values.extend(saved.secrets().into_iter().cloned());
    }
    for (name, login) in &saved.login.secrets {
        if !cluster.secrets.contains(&ObjectKey::new(&state.namespace, name)) {
            values.extend(login.data.values().cloned());
        }
    }

    let target = match cluster.states.get(state).and_then(|it| it.record.destination.as_ref()) {
        Some(Destination::Secret(name)) => Some(name.clone()),
        Some(Destination::Object { kind, name, .. }) => {
            Some(generic_subject(kind, &ObjectKey::new(&state.namespace, name)).name)
        }
        Some(Destination::Stores) | None => None,
    };
    Content::Values { values, target }
}

/// The values of the target that Coffer's own Secrets call `subject`. One that is being deleted has none.
async fn values_of_target(api: &Api, cluster: &Cluster, subject: &ObjectKey) -> Result<SecretMap, ApiError> {
    if let Some(values) = cluster.generic_values.get(subject) {
        return Ok(values.clone());
    }
    if !cluster.secrets.contains(subject) {
        return Ok(SecretMap::new());
    }
    Ok(read(api, subject).await?.map(|it| it.data).unwrap_or_default())
}

async fn read(api: &Api, key: &ObjectKey) -> Result<Option<Secret>, ApiError> {
    api.get(&SECRETS, key).await.map_err(|error| failed("read", format!("{} {key}", SECRETS.kind), error))
}
