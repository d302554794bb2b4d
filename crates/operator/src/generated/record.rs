//! The Secret `NAME.generated`, which has a section for each writer.
//!
//! Its key `v1.json` has the sections, each with the `current` generation and, during a write, the `pending` one. A
//! generation has the output of each generator in base64, the results of random template calls, its interval, the
//! requests that it has served, and hashes of the rendered keys. A record that nothing needs and that has no password
//! is deleted at once.
//!
//! A record exists only for a target with generated values, and has no owner.

use std::collections::BTreeMap;

use coffer_model::secret::{Secret, SecretMap};
use coffer_runtime::api::{Api, ObjectKey};
use coffer_types::time::{Timestamp, rfc3339};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::{Deserialize, Serialize};

use super::deletion::Deletion;
use super::generation::Generation;
use crate::internal::{self, DELETE_AFTER, Error, GENERATED};

/// The key of the Secret `NAME.generated` that holds the generated values as JSON. An incompatible format gets another.
const KEY: &str = "v1.json";

/// The part of a record of generated values that belongs to one ExternalSecret or PushSecret.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Section {
    /// The generation that was delivered last.
    pub(crate) current: Option<Generation>,
    /// A generation that was stored for a delivery whose completion is not recorded.
    pub(crate) pending: Option<Generation>,
    /// How the ExternalSecret was deleted. It is present from that deletion until a successor takes these values over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deletion: Option<Deletion>,
}

impl Section {
    pub(crate) fn has_passwords(&self) -> bool {
        !self.passwords().is_empty()
    }

    /// The passwords of both generations by name, because the pending one may have been delivered too.
    pub(crate) fn passwords(&self) -> SecretMap {
        let mut all = self.current.as_ref().map(|it| it.discarded(None)).unwrap_or_default();
        for (name, value) in self.pending.iter().flat_map(|it| it.discarded(self.current.as_ref())) {
            all.insert(if all.contains_key(&name) { format!("{name}.pending") } else { name }, value);
        }
        all
    }
}

/// The Secret that stores the generated values of one target or PushSecret.
pub(crate) struct Record {
    pub(crate) key: ObjectKey,
    /// The generated values of each ExternalSecret or PushSecret that shares the record, by its name.
    pub(crate) sections: BTreeMap<String, Section>,
    /// The owner reference that the next write sets.
    pub(crate) owner: Option<OwnerReference>,
    /// The annotations that the next write adds.
    pub(crate) annotations: BTreeMap<String, String>,
    /// The labels that the next write adds.
    pub(crate) labels: BTreeMap<String, String>,
    /// The Secret as it was last read or written. `None` if it does not exist.
    stored: Option<Secret>,
}

impl Record {
    /// An empty record for `subject`, as if its Secret did not exist.
    pub(crate) fn empty(subject: &ObjectKey) -> Self {
        let key = internal::key(subject, GENERATED);
        Self {
            key,
            sections: BTreeMap::new(),
            owner: None,
            annotations: BTreeMap::new(),
            labels: BTreeMap::new(),
            stored: None,
        }
    }

    pub(crate) async fn read(api: &Api, subject: &ObjectKey) -> Result<Self, Error> {
        let mut record = Self::empty(subject);
        record.stored = internal::read(api, &record.key, GENERATED).await?;
        if let Some(secret) = &record.stored {
            // The decoder's error may quote a value.
            let sections = secret.data.get(KEY).and_then(|text| serde_json::from_slice(text.expose()).ok());
            record.sections = sections.ok_or_else(|| Error::Damaged(record.key.name.clone()))?;
        }
        Ok(record)
    }

    /// Sets the generated values of the ExternalSecret or PushSecret `writer`, and writes the record if it has changed.
    /// An empty record is deleted.
    pub(crate) async fn store(&mut self, api: &Api, writer: &str, section: Section) -> Result<(), Error> {
        self.sections.insert(writer.to_owned(), section);
        self.sections.retain(|_, section| *section != Section::default());
        self.write(api).await
    }

    /// The resourceVersion that was read, or "".
    pub(crate) fn version(&self) -> &str {
        self.stored.as_ref().map_or("", Secret::resource_version)
    }

    /// Reduces the record to the passwords of deleted ExternalSecrets, and marks it for deletion at `end`. One whose
    /// UID `is_alive` has taken its values to another target, so they are dropped here.
    pub(crate) async fn keep_until(
        &mut self,
        api: &Api,
        end: Timestamp,
        is_alive: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        self.sections.retain(|_, section| {
            section.has_passwords()
                && !section.current.iter().chain(&section.pending).any(|it| is_alive(&it.writer_uid))
        });
        for section in self.sections.values_mut() {
            section.deletion.get_or_insert_default();
            section.current.iter_mut().chain(&mut section.pending).for_each(Generation::erase_tokens);
        }
        self.annotations.insert(DELETE_AFTER.to_owned(), rfc3339(end));
        self.write(api).await
    }

    async fn write(&mut self, api: &Api) -> Result<(), Error> {
        if self.sections.is_empty() {
            if let Some(stored) = &self.stored {
                let deleted = internal::delete(api, &self.key, stored.resource_version()).await;
                deleted.map_err(|error| Error::Api(self.key.name.clone(), error))?;
            }
            self.stored = None;
            return Ok(());
        }

        let text = serde_json::to_vec(&self.sections).map_err(|_| Error::Damaged(self.key.name.clone()))?;
        let mut wanted = self.stored.clone().unwrap_or_else(|| internal::new(&self.key, GENERATED));
        wanted.data = [(KEY.to_owned(), text.into())].into();
        wanted.metadata.owner_references = self.owner.clone().map(|owner| vec![owner]);
        if let Some(annotations) = &mut wanted.metadata.annotations {
            annotations.remove(DELETE_AFTER);
        }
        for (name, value) in &self.annotations {
            wanted.metadata.annotations.get_or_insert_default().insert(name.clone(), value.clone());
        }

        // With several writers, the labels are left alone. Writers with different labels would overwrite them for ever.
        if self.stored.is_none() || self.sections.len() == 1 {
            internal::label(&mut wanted, &self.labels);
        }
        if self.stored.as_ref() != Some(&wanted) {
            self.stored = Some(internal::write(api, &self.key, &wanted).await?);
        }
        Ok(())
    }
}
