//! Replaces the only password of an account, so that a kill at any step leaves a recorded password that works.
//!
//! | Step | After a kill |
//! |---|---|
//! | Write the record `OWNER.changing`, with the new password and the target as it is to be. | [`resume`] finds the record. |
//! | Set the password on the server, and log in with it. | A login shows which password the server has. |
//! | Write the target. | The write is repeated. The old password is never set again. |
//! | Delete the record. | It is deleted. |
//!
//! The record needs neither the ExternalSecret's spec nor its template, and has no owner. So no edit, emergency or
//! deletion loses the password. It is dropped undelivered only if the server rejects it and accepts the one before it,
//! after any interrupted statement has ended.
//!
//! A change needs a `PasswordChange`: the present password logs in, a dry run writes the target, and outside an
//! emergency or an undo, a search finds only holders that can restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::login::Checked;
use coffer_model::annotations::{HASH_ANNOTATION, key_changes};
use coffer_model::secret::{Secret, SecretMap};
use coffer_model::{Labels, hash};
use coffer_providers::contract::{
    AdministratorSecret, FailureKind, Generated, ProviderContext, ProviderError, Relation,
};
use coffer_providers::login::{Outcome, administrators};
use coffer_resolver::managed;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::sync::OwnedRwLockWriteGuard;

use crate::api::denial::without_rendered_text;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::credential::ledger::record::{GENERATOR_STATES, Note};
use crate::credential::ledger::{self, Edit};
use crate::credential::observe::hand_made::replaced_login;
use crate::generator::{self, Resolved};
use crate::internal;

/// The name suffix and the label value of the record.
const CHANGING: &str = "changing";
/// The key of the record with its [`Progress`]. Its other keys are the generator's new values.
const PROGRESS: &str = "v1.json";
/// The limits of the pause between two attempts to finish a change. It grows as a tenth of the record's age.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// A change that may be made now.
pub(crate) struct PasswordChange {
    pub(crate) resolved: Resolved,
    /// The generator's values with the new password.
    pub(crate) values: SecretMap,
    /// The same with the password that has just logged in, if the target has one.
    pub(crate) present: Option<SecretMap>,
}

/// A change that has its record.
pub(crate) struct Recorded<'a> {
    shared: &'a Shared,
    object: &'a ExternalSecret,
    resolved: Resolved,
    values: SecretMap,
    progress: Progress,
    secret: Secret,
    /// Keeps other generators from logging in while their administrator's Secret has a password that has ended.
    exclusive: Option<OwnedRwLockWriteGuard<()>>,
}

/// What it takes to finish a change.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Progress {
    /// The generator, as a GeneratorState stores it.
    generator: Json,
    /// The login that worked before the change. It is empty if there was none.
    #[serde(with = "crate::generated::encoded")]
    present: SecretMap,
    /// The target as it is to be.
    target: Secret,
    /// The keys and annotations of the target that the change sets or removes. Others may be edited meanwhile.
    keys: BTreeSet<String>,
    annotations: BTreeSet<String>,
    /// Whether the server has confirmed the change. A pooler or a replica can still accept only the old password.
    is_confirmed: bool,
}

/// Why a change is not finished.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", without_rendered_text(&.0.to_string()))]
    Record(#[from] internal::Error),
    #[error("the password could not be set: {0}")]
    Unset(ProviderError),
    #[error("the server cannot show which password it has: {0}")]
    Unknown(String),
    #[error("the server has confirmed the new password, but rejects it: {0}")]
    Rejected(String),
    #[error("the server rejects both the new password and the one before it: {0}. Set either on the server")]
    BothRejected(String),
    #[error("the server has the new password, but the target cannot be written: {}", without_rendered_text(&.0.message))]
    Unwritten(ApiError),
    #[error("it is for Secret {0}, which is not the target. Copy the password there, or restore target.name")]
    OtherTarget(String),
}

/// What has become of an interrupted change.
pub(crate) enum Resumed {
    /// There is none, or it needed no further step.
    Unchanged,
    /// The target has now got the new password.
    Delivered,
    /// It has to be tried again after `pause`.
    Unfinished { error: Error, pause: Duration },
}

/// The key of the record of `owner`.
pub(crate) fn key(owner: &ExternalSecret) -> ObjectKey {
    internal::key(&owner.key, CHANGING)
}

/// The Secret with the generator's own login, if that is the target of `owner`.
pub(crate) fn own_login(resolved: &Resolved, owner: &ExternalSecret) -> Option<AdministratorSecret> {
    resolved.properties().administrator_secret.filter(|it| it.name == owner.target().name)
}

/// A generator's `values`, with the user and the password of `other`.
pub(crate) fn with_login_of(values: &SecretMap, other: &SecretMap) -> SecretMap {
    let login = other.iter().filter(|(key, _)| ["username", "password"].contains(&key.as_str()));
    values.iter().chain(login).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Creates or updates `secret` in a dry run, which admission and quotas can deny.
pub(crate) async fn rehearse_write(shared: &Shared, secret: &Secret, manager: &str) -> Result<(), ApiError> {
    let key = key_of(secret);
    let (method, name) = match secret.resource_version() {
        "" => (http::Method::POST, ""),
        _ => (http::Method::PUT, key.name.as_str()),
    };
    // A field manager consists of an object's name and characters that a query allows.
    let request = http::Request::builder()
        .method(method)
        .uri(format!("{}?dryRun=All&fieldManager={manager}", SECRETS.path(&key.namespace, name, "")))
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(json!(secret).to_string().into_bytes())
        .map_err(|_| ApiError::unreachable("the request could not be built"))?;
    shared.api.request::<IgnoredAny>(request).await.map(drop)
}

impl PasswordChange {
    /// Records the change, sets the password and logs in with it. The caller then writes the target, which is to go
    /// from `existing` to `wanted`. After a failure or a kill, [`resume`] has to run before anything else.
    pub(crate) async fn make<'a>(
        self,
        shared: &'a Shared,
        object: &'a ExternalSecret,
        existing: Option<&Secret>,
        wanted: &Secret,
    ) -> Result<Recorded<'a>, Error> {
        let Self { resolved, values, present } = self;
        let mut target = wanted.clone();
        target.metadata.managed_fields = None;
        let annotations = |secret: Option<&Secret>| -> Labels {
            secret.and_then(|it| it.metadata.annotations.clone()).unwrap_or_default()
        };
        let progress = Progress {
            generator: resolved.resource.clone(),
            present: present.unwrap_or_default(),
            keys: differing(&existing.map(|it| it.data.clone()).unwrap_or_default(), &wanted.data),
            annotations: differing(&annotations(existing), &annotations(Some(wanted))),
            target,
            is_confirmed: false,
        };

        let mut secret = internal::new(&key(object), CHANGING);
        internal::label(&mut secret, &shared.own_labels_for(object));
        let exclusive = exclude_others(&resolved, object).await;
        let mut recorded = Recorded { shared, object, resolved, values, progress, secret, exclusive };
        recorded.store().await?;
        recorded.set_password().await?;
        Ok(recorded)
    }
}

/// Continues the change that the record of `object` describes. `is_emergency` allows it to set the password again if
/// the server accepts neither.
pub(crate) async fn resume(
    shared: &Shared,
    object: &ExternalSecret,
    is_emergency: bool,
) -> Result<Resumed, ApiError> {
    let secret = match internal::read(&shared.api, &key(object), CHANGING).await {
        Ok(Some(secret)) => secret,
        Err(internal::Error::Api(_, error)) => return Err(error),
        // A change cannot begin while somebody else's Secret has this name.
        Ok(None) | Err(_) => return Ok(Resumed::Unchanged),
    };

    let now = shared.clock.now();
    let age = schedule::span(secret.metadata.creation_timestamp.as_ref().map_or(now, |it| it.0), now);
    let resumed = async { Recorded::read(shared, object, secret).await?.settle(is_emergency).await };
    Ok(resumed
        .await
        .unwrap_or_else(|error| Resumed::Unfinished { error, pause: (age / 10).clamp(PAUSES.0, PAUSES.1) }))
}

impl<'a> Recorded<'a> {
    async fn read(shared: &'a Shared, object: &'a ExternalSecret, secret: Secret) -> Result<Self, Error> {
        let damaged = || internal::Error::Damaged(key(object).name);
        let mut values = secret.data.clone();
        let progress =
            values.remove(PROGRESS).and_then(|it| serde_json::from_slice::<Progress>(it.expose()).ok());
        let progress = progress.ok_or_else(damaged)?;
        let recorded = Resolved::recorded(shared, &progress.generator).ok_or_else(damaged)?;

        // The generator object has any corrections since, and the authority of a ClusterGenerator.
        let mut present = None;
        if let Ok(spec) = &object.spec {
            let all = generator::resolve_all(shared, object, spec).await.unwrap_or_default();
            present = all.into_values().flatten().find(|it| recorded.relation(it) != Relation::Unrelated);
        }
        let resolved = present.unwrap_or(recorded);
        let exclusive = exclude_others(&resolved, object).await;
        Ok(Self { shared, object, resolved, values, progress, secret, exclusive })
    }

    /// Finds out which password the server has, and delivers the new one or drops it.
    async fn settle(mut self, is_emergency: bool) -> Result<Resumed, Error> {
        let target = self.read_target().await?;
        let Progress { target: wanted, keys, .. } = &self.progress;
        if target.as_ref().is_some_and(|it| keys.iter().all(|key| it.data.get(key) == wanted.data.get(key))) {
            self.finish().await;
            return Ok(Resumed::Unchanged);
        }

        let Some(why) = self.rejection().await? else { return self.deliver().await };
        // After an edit of the generator's address, its former server may be the one with the new password.
        let has_moved = Resolved::recorded(self.shared, &self.progress.generator)
            .filter(|it| it.relation(&self.resolved) == Relation::Moved);
        if let Some(former) = has_moved
            && former.check(&self.values, &self.context()).await == Some(Outcome::Accepted)
        {
            return self.deliver().await;
        }

        if !self.progress.is_confirmed {
            let in_target = target
                .and_then(|it| replaced_login(&self.values, &it.data, &self.progress.target.data, true));
            let recorded = Some(self.progress.present.clone()).filter(|it| !it.is_empty());
            let mut has_other = recorded.is_none();
            for login in recorded.iter().chain(in_target.iter().filter(|it| Some(*it) != recorded.as_ref())) {
                has_other = has_other || self.rejects(login).await?.is_none();
            }
            if has_other {
                internal::delete(&self.shared.api, &key(self.object), self.secret.resource_version())
                    .await
                    .map_err(|error| internal::Error::Api(key(self.object).name, error))?;
                return Ok(Resumed::Unchanged);
            }
            if !is_emergency {
                return Err(Error::BothRejected(why));
            }
        }
        self.set_password().await?;
        self.deliver().await
    }

    /// Why the server rejects the new password, once no interrupted statement can still set it.
    async fn rejection(&self) -> Result<Option<String>, Error> {
        if self.rejects(&self.values).await?.is_none() {
            return Ok(None);
        }
        // An administrator that cannot log in, or lacks the right, has no statement under way.
        let ended = self.resolved.check_issue(&self.resolved.context(&self.context())).await;
        if let Err(error @ ProviderError { kind: FailureKind::Retryable, .. }) = ended {
            return Err(Error::Unknown(error.to_string()));
        }
        self.rejects(&self.values).await
    }

    /// Why the server rejects `login`, or `None` if it accepts it.
    async fn rejects(&self, login: &SecretMap) -> Result<Option<String>, Error> {
        match self.resolved.check(login, &self.context()).await {
            Some(Outcome::Accepted) => Ok(None),
            Some(Outcome::Rejected(why)) => Ok(Some(why)),
            Some(Outcome::Unreachable(why)) => Err(Error::Unknown(why)),
            None => Err(Error::Unknown("the generator has no login check".to_owned())),
        }
    }

    /// Sets the new password, and fails unless it then logs in.
    async fn set_password(&mut self) -> Result<(), Error> {
        let prepared = Generated::from(self.values.clone());
        let context = self.resolved.context(&self.context());
        self.resolved.activate(&prepared, &context).await.map_err(Error::Unset)?;
        let ObjectKey { namespace, name } = &self.object.key;
        tracing::info!(namespace, name, generator = self.resolved.kind(), "password changed in place");

        let error = match self.rejects(&self.values).await {
            Ok(None) => return Ok(()),
            Ok(Some(why)) => Error::Rejected(why),
            Err(error) => error,
        };
        if !std::mem::replace(&mut self.progress.is_confirmed, true) {
            self.store().await?;
        }
        Err(error)
    }

    /// Writes the change into the target as that is now, and finishes. The server must have accepted the password.
    pub(crate) async fn deliver(self) -> Result<Resumed, Error> {
        let Self { shared, object, .. } = self;
        let key = ObjectKey::new(&object.key.namespace, key_of(&self.progress.target).name);
        if key != object.target() && key.name != object.status.binding {
            return Err(Error::OtherTarget(key.name));
        }

        let existing = self.read_target().await?;
        let mut wanted = self.progress.apply(existing.as_ref());
        if existing.is_none() && object.deleting {
            wanted.metadata.owner_references = None;
        }
        if let Some(existing) = existing.as_ref().filter(|_| shared.settings.record_key_changes) {
            key_changes::record(existing, &mut wanted, shared.clock.now());
        }

        let manager = managed::field_manager(object, existing.as_ref());
        let written: Result<IgnoredAny, _> = match existing {
            Some(_) => shared.api.update(&SECRETS, &key, &wanted, &manager).await,
            None => shared.api.create(&SECRETS, &key, "", &wanted, &manager).await,
        };
        written.map_err(Error::Unwritten)?;
        self.finish().await;
        Ok(Resumed::Delivered)
    }

    /// Deletes the record, after the target has got the password. A failure leaves that to the next [`resume`].
    pub(crate) async fn finish(mut self) {
        if self.exclusive.take().is_some() && self.renew_saved_logins().await.is_err() {
            tracing::warn!(external_secret = %self.object.key, "cannot renew the saved copies of an administrator's login");
        }
        if internal::delete(&self.shared.api, &key(self.object), self.secret.resource_version())
            .await
            .is_err()
        {
            tracing::warn!(secret = %key(self.object), "cannot delete the record of a finished change");
        }
    }

    /// Has each GeneratorState whose administrator is the target save that login again.
    async fn renew_saved_logins(&self) -> Result<(), ApiError> {
        let ObjectKey { namespace, name } = self.object.target();
        for state in self.shared.list(GENERATOR_STATES.path(&namespace, "", "")).await? {
            if let Some(state_name) = state
                .metadata
                .name
                .as_ref()
                .filter(|_| Note::of(&state).is_some_and(|it| it.logins.contains(&name)))
            {
                match ledger::write(
                    &self.shared.api,
                    &ObjectKey::new(&namespace, state_name),
                    &[Edit::SurveyWanted],
                )
                .await
                {
                    Err(error) if !error.is_not_found() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), Error> {
        self.secret.data.clone_from(&self.values);
        self.secret.data.insert(PROGRESS.to_owned(), json!(self.progress).to_string().into());
        self.secret = internal::write(&self.shared.api, &key(self.object), &self.secret).await?;
        Ok(())
    }

    async fn read_target(&self) -> Result<Option<Secret>, Error> {
        let key = ObjectKey::new(&self.object.key.namespace, key_of(&self.progress.target).name);
        self.shared
            .api
            .get(&SECRETS, &key)
            .await
            .map_err(|error| internal::Error::Api(key.name, error).into())
    }

    fn context(&self) -> ProviderContext {
        self.shared.resolver.connections.generator_context(&self.object.key.namespace).1
    }
}

impl Progress {
    /// The target after the change, if it is `existing` now.
    fn apply(&self, existing: Option<&Secret>) -> Secret {
        let mut secret = existing.unwrap_or(&self.target).clone();
        let metadata = &mut secret.metadata;
        if existing.is_none() {
            (metadata.uid, metadata.resource_version, metadata.creation_timestamp) = (None, None, None);
        }

        for key in &self.keys {
            secret.data.remove(key);
            secret.data.extend(self.target.data.get(key).map(|value| (key.clone(), value.clone())));
        }
        metadata
            .labels
            .get_or_insert_default()
            .extend(self.target.metadata.labels.clone().unwrap_or_default());
        let annotations = metadata.annotations.get_or_insert_default();
        for name in &self.annotations {
            annotations.remove(name);
            annotations.extend(self.target.annotation(name).map(|text| (name.clone(), text.to_owned())));
        }
        annotations.insert(HASH_ANNOTATION.to_owned(), hash::data_hash(&secret.data));
        Checked::CutOver.write(metadata);
        secret
    }
}

/// Takes the lock of the target of `owner`, if that has the generator's own login.
async fn exclude_others(resolved: &Resolved, owner: &ExternalSecret) -> Option<OwnedRwLockWriteGuard<()>> {
    let own = own_login(resolved, owner)?;
    Some(administrators::lock(&owner.key.namespace, &own.name).write_owned().await)
}

fn key_of(secret: &Secret) -> ObjectKey {
    let metadata = &secret.metadata;
    ObjectKey::new(metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}

/// The keys whose values are not the same in both maps.
fn differing<V: PartialEq>(old: &BTreeMap<String, V>, new: &BTreeMap<String, V>) -> BTreeSet<String> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).cloned().collect()
}
