//! Keeps each record in a Secret. Every write is conditional, which serializes commands and the controller.
//!
//! A command saves only its part of the record, on the condition that this part has not changed.
//!
//! A caller who may not write a record works on a copy in memory, until somebody else changes the stored one.
//!
//! The Secret is `coffer-restart`, of the type `coffer.dev/restart-record`. Its key `record` has the attempts, and a
//! 64-bit HMAC-SHA-256 of the last eight values of each key under the random `key`.

use std::collections::HashMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_inventory::input::InputKind;
use coffer_inventory::object::Object;
use coffer_inventory::secret::Secret;
use coffer_inventory::shared::Readings;
use coffer_inventory::workload::refusal;
use coffer_model::annotations::INTERNAL_LABEL;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::random::SystemRandom;
use coffer_types::random::{self, Random as _};
use coffer_types::time::Clock;
use kube::{Client, Error};
use serde_json::json;

use crate::focus::Focus;
use crate::record::{Key, Record};

/// The name of the Secret that stores a namespace's record.
pub const RECORD: &str = "coffer-restart";
pub(crate) const FIELD_MANAGER: &str = "coffer-restart";
const TYPE: &str = "coffer.dev/restart-record";
const KEY_BYTES: usize = 32;

impl Record {
    /// Parses the record in `secret`. Returns `None` if that has another type or is invalid.
    pub fn parse(secret: &Secret) -> Option<Self> {
        let key = secret.data.get("key").filter(|it| secret.secret_type == TYPE && it.len() == KEY_BYTES)?;
        let record: Self = serde_json::from_slice(secret.data.get("record")?.expose()).ok()?;
        Some(Self { key: Key(key.clone()), ..record })
    }

    /// Reads the record of `namespace` for a report, which can do without it. Returns `None` on any failure.
    pub async fn read(client: &Client, namespace: &str) -> Option<Self> {
        Self::parse(&get(client, namespace).await.ok()??)
    }
}

async fn get(client: &Client, namespace: &str) -> Result<Option<Secret>, Error> {
    Secret::get(client, InputKind::Secret, &ObjectKey::new(namespace, RECORD)).await
}

fn conflict() -> Error {
    Error::Api(
        kube::core::Status::failure("another restart has changed it", "Conflict").with_code(409).boxed(),
    )
}

/// A record as it was last read or written.
#[derive(Clone)]
pub struct Stored {
    pub record: Record,
    /// The Secret's resource version, if it exists.
    pub version: Option<String>,
    /// When the Secret had last been written, at the time of its read.
    pub(crate) written: Option<i64>,
    /// Why the record is kept only in memory, if it is.
    pub(crate) refusal: Option<String>,
    /// Whether a Secret with the record's name exists that is not a record, or may not be read. It is never
    /// overwritten.
    is_foreign: bool,
    /// What `record` is limited to, if it is only a part.
    pub(crate) focus: Option<Focus>,
}

impl Stored {
    /// The record in `secret`, or an empty one with a new key if that is absent or of another type. It fails if the
    /// record is invalid.
    pub fn new(namespace: &str, secret: Option<&Secret>) -> Result<Self, Error> {
        let failure =
            |why: &str| Error::Api(kube::core::Status::failure(why, "Invalid").with_code(422).boxed());
        let own = secret.filter(|it| it.secret_type == TYPE);
        let record = match own {
            Some(own) => Record::parse(own).ok_or_else(|| {
                failure(&format!(
                    "the restart record in Secret {namespace}/{RECORD} is invalid; deleting it forgets all failures"
                ))
            })?,
            None => {
                let mut key = vec![0; KEY_BYTES];
                SystemRandom::default().fill(&mut key).map_err(|error| failure(&error.to_string()))?;
                Record { key: Key(key.into()), ..Record::default() }
            }
        };

        let is_foreign = secret.is_some() && own.is_none();
        let refusal = is_foreign.then(|| format!("the Secret {RECORD} has another type than {TYPE}"));
        let written = own.and_then(Secret::written);
        Ok(Self {
            record,
            version: own.map(|it| it.version().to_owned()),
            written,
            refusal,
            is_foreign,
            focus: None,
        })
    }

    /// The part of the record that `focus` covers.
    pub(crate) fn part(&self, focus: Focus) -> Self {
        Self {
            record: focus.part(&self.record),
            version: self.version.clone(),
            refusal: self.refusal.clone(),
            focus: Some(focus),
            ..*self
        }
    }
}

/// Loads and saves the records of namespaces.
pub struct Store {
    api: Api,
    /// The records that could not be written, by namespace.
    unsaved: HashMap<String, Stored>,
    /// The reads and the turns to write that it shares with the other rollouts of the process.
    pub(crate) shared: Readings<Stored>,
}

impl Store {
    pub fn new(api: Api) -> Self {
        Self { api, unsaved: HashMap::new(), shared: Readings::default() }
    }

    /// Reads the record of `namespace`. An unsaved copy takes its place as long as the stored one has not changed.
    pub async fn load(&self, namespace: &str) -> Result<Stored, Error> {
        let stored = match get(self.api.client(), namespace).await {
            Err(Error::Api(status)) if status.code == 403 => {
                Stored { refusal: Some(status.message), is_foreign: true, ..Stored::new(namespace, None)? }
            }
            found => Stored::new(namespace, found?.as_ref())?,
        };
        Ok(match self.unsaved.get(namespace).filter(|it| it.version == stored.version) {
            Some(own) => Stored { is_foreign: stored.is_foreign, ..own.clone() },
            None => stored,
        })
    }

    /// Reads the record of `namespace` as [`Self::load`] does, together with the other rollouts that need it now.
    pub(crate) async fn load_shared(&self, clock: &dyn Clock, namespace: &str) -> Result<Arc<Stored>, Error> {
        if self.unsaved.contains_key(namespace) {
            return self.load(namespace).await.map(Arc::new);
        }
        self.shared.get(clock, namespace, self.load(namespace)).await
    }

    /// Why the record of a namespace is kept only in memory.
    pub(crate) fn refusal(&self, namespace: &str) -> Option<&str> {
        self.unsaved.get(namespace)?.refusal.as_deref()
    }

    pub(crate) fn forget(&mut self, namespace: &str) {
        self.unsaved.remove(namespace);
    }

    /// Writes `record` and updates `stored`, unless the two are equal. If the write is denied or rejected, the record
    /// is kept in memory. After an error, the caller has to load the record and decide again.
    pub(crate) async fn save(
        &mut self,
        namespace: &str,
        stored: &mut Stored,
        record: &Record,
    ) -> Result<(), ApiError> {
        if stored.record == *record {
            return Ok(());
        }
        let Some(focus) = &stored.focus else { return self.save_whole(namespace, stored, record).await };

        let shared = self.shared.clone();
        let save_part = async {
            let mut whole = self.load(namespace).await?;
            // Each read of an absent record draws another key.
            if whole.version.is_none() && !self.unsaved.contains_key(namespace) {
                whole.record.key = record.key.clone();
            }
            let merged = focus.replace(&whole.record, &stored.record, record).ok_or_else(conflict)?;
            self.save_whole(namespace, &mut whole, &merged).await?;
            Ok::<_, ApiError>((whole.version, whole.refusal))
        };
        let saved = shared.alone(namespace, save_part).await?;
        (stored.version, stored.refusal) = saved;
        stored.record = record.clone();
        Ok(())
    }

    async fn save_whole(
        &mut self,
        namespace: &str,
        stored: &mut Stored,
        record: &Record,
    ) -> Result<(), ApiError> {
        if !stored.is_foreign {
            match self.write(namespace, stored.version.as_deref(), record).await {
                Ok(written) => {
                    stored.version = Some(written.metadata.resource_version);
                    stored.refusal = None;
                }
                Err(error) if matches!(error.code, 400 | 403 | 405 | 413 | 415 | 422) => {
                    stored.refusal = Some(refusal::without_values(&error.message));
                }
                Err(error) => return Err(error),
            }
        }

        stored.record = record.clone();
        match stored.refusal {
            Some(_) => self.unsaved.insert(namespace.to_owned(), stored.clone()),
            None => self.unsaved.remove(namespace),
        };
        Ok(())
    }

    /// Updates the record's Secret if it still has this resource `version`. Without a version, it creates the
    /// Secret.
    async fn write(
        &self,
        namespace: &str,
        version: Option<&str>,
        record: &Record,
    ) -> Result<Object, ApiError> {
        let unsent = |error: &dyn std::error::Error| ApiError::unreachable(error.to_string());
        let text = serde_json::to_vec(record).map_err(|it| unsent(&it))?;
        let data = json!({"key": BASE64_STANDARD.encode(record.key.0.expose()), "record": BASE64_STANDARD.encode(text)});
        if version.is_some() {
            let patch = json!({"metadata": {"resourceVersion": version}, "data": data});
            return self
                .api
                .merge_patch(&SECRETS, &ObjectKey::new(namespace, RECORD), "", &patch, FIELD_MANAGER)
                .await;
        }

        // RBAC can limit a creation to one name only if it is an apply. With a manager of its own, the second of two
        // creators gets a conflict.
        let manager = random::uuid(&SystemRandom::default()).map_err(|it| unsent(&it))?;
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": TYPE, "data": data,
            "metadata": {"name": RECORD, "namespace": namespace, "labels": {INTERNAL_LABEL: "restart-record"}}});
        let path = format!("{}?fieldManager={FIELD_MANAGER}-{manager}", SECRETS.path(namespace, RECORD, ""));
        let request = http::Request::patch(path).header("content-type", "application/apply-patch+yaml");
        self.api.request(request.body(secret.to_string().into_bytes()).map_err(|it| unsent(&it))?).await
    }
}
