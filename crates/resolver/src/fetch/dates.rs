//! When the stores created the versions that an ExternalSecret reads.

use std::collections::BTreeMap;

use coffer_types::time::Timestamp;

use super::reader::Reader;
use crate::spec::{ExternalSecret, Source, Spec};
use crate::stores::{Freshness, WINDOW};
use crate::{Error, Resolver};

/// When the stores created the values in one target, which shows how old a credential is.
#[derive(Debug, Default)]
pub struct VersionDates {
    /// The date of each key that `spec.data` names, unless a template renders that key.
    named: BTreeMap<String, Option<Timestamp>>,
    /// The date for all other keys: the latest among the remote values that they can come from. `None` if one of those
    /// has no date.
    other: Option<Timestamp>,
}

impl VersionDates {
    /// Returns when the store created the value behind the target's `key`, if that is known.
    pub fn of(&self, key: &str) -> Option<Timestamp> {
        self.named.get(key).copied().unwrap_or(self.other)
    }

    pub(crate) async fn read(
        resolver: &Resolver,
        owner: &ExternalSecret,
        spec: &Spec,
    ) -> Result<Self, Error> {
        let reader = Reader::new(resolver, owner, spec, Freshness::within(WINDOW));
        let mut named = BTreeMap::new();
        for entry in &spec.data {
            let date = reader.version_date(entry.store.as_deref(), &entry.remote).await?;
            named.insert(entry.secret_key.to_string(), date);
        }

        let mut input_dates = Vec::new();
        for entry in &spec.data_from {
            input_dates.push(match &entry.source {
                Source::Extract(remote) => reader.version_date(entry.store.as_ref(), remote).await?,
                _ => None,
            });
        }
        if let Some(template) = &spec.target.template {
            input_dates.extend(named.values());
            named.retain(|key, _| !template.may_render(key));
        }

        let has_other_sources = spec.renders_random || spec.target.creation.keeps_foreign_keys();
        let is_dated = !has_other_sources && input_dates.iter().all(Option::is_some);
        Ok(Self { named, other: input_dates.into_iter().flatten().max().filter(|_| is_dated) })
    }
}
