//! The Secrets that the operator keeps for itself: records of generated values, and copies of replaced ones.
//!
//! They get only those labels of their object that `--internal-secret-labels` names. That list is empty by default,
//! because tools that select Secrets by label would load these too.

pub mod replaced;
pub(crate) mod retention;

use coffer_model::annotations::INTERNAL_LABEL;
use coffer_model::secret::Secret;
use coffer_model::{Labels, hash};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Preconditions, SECRETS};
use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::retention::Note;
use crate::context::view::View;

/// The name suffix and the label value of a record of generated values.
pub(crate) const GENERATED: &str = "generated";
/// The name suffix and the label value of a copy of replaced values.
pub(crate) const REPLACED: &str = "replaced";
/// The name suffix and the label value of a Secret with what is needed to revoke a credential.
pub(crate) const CREDENTIAL: &str = "credential";
/// The annotation on a Secret with the values of one credential that names its GeneratorState.
pub(crate) const STATE: &str = "coffer.dev/generator-state";
/// The annotation on a record of generated values that names the target of its ExternalSecrets.
pub(crate) const SUBJECT: &str = "coffer.dev/target";
/// The annotation with the time of deletion, on a copy and on a record that has neither a target nor a writer.
pub(crate) const DELETE_AFTER: &str = "coffer.dev/delete-after";
/// The value of [`DELETE_AFTER`] on a copy that is still needed.
const WHEN_UNNEEDED: &str = "when-unneeded";
/// The annotation on a copy with its [`Note`] as JSON.
const NOTE: &str = "coffer.dev/replaced";
pub(crate) const FIELD_MANAGER: &str = "coffer";
const MAX_NAME: usize = 253;

/// How long one of the operator's own Secrets is kept.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Lifetime {
    /// The Secret is a copy without a note, as from an earlier release, and is kept until this time.
    Until(Timestamp),
    /// The Secret is a copy, and is kept by the rules of [`retention`]. It has a time once it is no longer needed.
    OfCopy(Note, Option<Timestamp>),
    /// The Secret is kept while the target of this name exists, or an ExternalSecret names it. The first time is
    /// that of its own creation. The second is that until which it keeps the passwords of deleted ExternalSecrets.
    OfTarget(String, Timestamp, Option<Timestamp>),
    /// The Secret is kept while the GeneratorState of this name exists.
    OfState(String),
}

impl Lifetime {
    /// The lifetime of a Secret. Returns `None` unless it is one of the operator's own, and also if a person has copied
    /// one to another name.
    pub(crate) fn of(metadata: &ObjectMeta) -> Option<Self> {
        let name = metadata.name.as_ref()?;
        let annotations = metadata.annotations.as_ref()?;
        match metadata.labels.as_ref()?.get(INTERNAL_LABEL)?.as_str() {
            REPLACED if name.rsplit('.').take(2).any(|it| it == REPLACED) => {
                let end = match annotations.get(DELETE_AFTER)?.as_str() {
                    WHEN_UNNEEDED => None,
                    time => Some(time.parse().ok()?),
                };
                let note = annotations.get(NOTE).and_then(|it| serde_json::from_str(it).ok());
                note.map(|it| Self::OfCopy(it, end)).or(end.map(Self::Until))
            }
            GENERATED if name.ends_with(GENERATED) => {
                let end = annotations.get(DELETE_AFTER).and_then(|it| it.parse().ok());
                let created = metadata.creation_timestamp.as_ref().map(|it| it.0).unwrap_or_default();
                Some(Self::OfTarget(annotations.get(SUBJECT)?.clone(), created, end))
            }
            CREDENTIAL if name.ends_with(CREDENTIAL) => annotations.get(STATE).cloned().map(Self::OfState),
            _ => None,
        }
    }
}

/// Why one of the operator's own Secrets cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request for the Secret of this name has failed.
    #[error("could not use secret {0}: {1}")]
    Api(String, ApiError),
    /// Somebody else has created a Secret of this name.
    #[error("secret {0} was not made by Coffer, which needs that name. Rename it")]
    Foreign(String),
    /// The Secret of this name cannot be decoded.
    #[error("secret {0} is damaged, or a later release wrote it. Restore or delete it")]
    Damaged(String),
}

impl Error {
    /// Whether a role, a quota or an admission policy has denied the request.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Api(_, error) if crate::api::denial::is_denial(error))
    }

    /// Whether somebody else wrote at the same time.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(_, error) if error.is_conflict() || error.is_already_exists())
    }
}

/// The key of the operator's own Secret for the object `of`, which is named `NAME.SUFFIX`. If that is too long, a
/// hash replaces the end of `NAME`.
pub(crate) fn key(of: &ObjectKey, suffix: &str) -> ObjectKey {
    let mut name = format!("{}.{suffix}", of.name);
    if MAX_NAME < name.len() {
        let end = format!("{}.{suffix}", &hash::text_hash(&of.name)[..12]);
        name = of.name.chars().take(MAX_NAME.saturating_sub(end.len())).chain(end.chars()).collect();
    }
    ObjectKey::new(&of.namespace, name)
}

/// An empty Secret with the internal label for `purpose`. It has none of ESO's labels, or ESO would delete it.
pub(crate) fn new(key: &ObjectKey, purpose: &str) -> Secret {
    let mut secret = Secret::new(&key.namespace, &key.name);
    secret.metadata.labels = Some([(INTERNAL_LABEL.to_owned(), purpose.to_owned())].into());
    secret
}

impl View {
    /// The subset of an owner's `labels` that the operator's own Secrets get. Other tools load Secrets by label, so
    /// only those that `--internal-secret-labels` lists are passed on.
    pub(crate) fn own_labels(&self, labels: &Labels) -> Labels {
        let listed = labels.iter().filter(|(name, _)| self.settings.internal_secret_labels.contains(name));
        listed.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The labels that the operator's own Secrets get from an ExternalSecret: those of its own, and the constant ones
    /// of its template, that `--internal-secret-labels` lists.
    pub(crate) fn own_labels_for(&self, owner: &ExternalSecret) -> Labels {
        let mut labels = self.own_labels(&owner.labels);
        if let Some(template) = owner.spec.as_deref().ok().and_then(|spec| spec.target.template.as_ref()) {
            let is_constant =
                |text: &str| text.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
            labels.extend(
                self.own_labels(&template.metadata.labels).into_iter().filter(|(_, it)| is_constant(it)),
            );
        }
        labels
    }
}

/// Adds `labels`, which come from [`View::own_labels`], to `secret`.
pub(crate) fn label(secret: &mut Secret, labels: &Labels) {
    if !labels.is_empty() {
        secret.metadata.labels.get_or_insert_default().extend(labels.clone());
    }
}

/// Reads one of the operator's own Secrets. Fails if a Secret of that name lacks the label for `purpose`.
pub(crate) async fn read(api: &Api, key: &ObjectKey, purpose: &str) -> Result<Option<Secret>, Error> {
    match api.get::<Secret>(&SECRETS, key).await.map_err(|error| Error::Api(key.name.clone(), error))? {
        Some(secret) if secret.label(INTERNAL_LABEL) != Some(purpose) => {
            Err(Error::Foreign(key.name.clone()))
        }
        found => Ok(found),
    }
}

/// Creates `secret`, or updates the version of it that was read.
pub(crate) async fn write(api: &Api, key: &ObjectKey, secret: &Secret) -> Result<Secret, Error> {
    let written = match secret.resource_version() {
        "" => api.create(&SECRETS, key, "", secret, FIELD_MANAGER).await,
        _ => api.update(&SECRETS, key, secret, FIELD_MANAGER).await,
    };
    written.map_err(|error| Error::Api(key.name.clone(), error))
}

pub(crate) async fn delete(api: &Api, key: &ObjectKey, resource_version: &str) -> Result<(), ApiError> {
    api.delete(&SECRETS, key, Preconditions { uid: "", resource_version }).await.map(drop)
}
