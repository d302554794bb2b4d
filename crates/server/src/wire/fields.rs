//! Connects field management, which tracks the manager of each field, to a resource's schemas and conversions.

use std::sync::{Arc, OnceLock};

use coffer_types::fields::{Applied, Apply, ApplyError, Schema, Set, VersionError, Versions, Write, update};
use coffer_types::meta::split_api_version;
use coffer_types::time::{Timestamp, rfc3339};
use coffer_types::{Value, schema};
use parking_lot::Mutex;

use super::{Wire, events};
use crate::conversion::Converter;

impl Wire {
    /// Returns the schema by which objects are merged. A custom resource has one for each `api_version`.
    pub(crate) fn schema(&self, api_version: &str) -> Schema<'_> {
        match self {
            Self::BuiltIn(wire) => Schema::Message(wire.kind.message),
            Self::Custom(wire) => {
                wire.schemas.tree(api_version).map_or(Schema::Untyped, Schema::CustomResource)
            }
        }
    }

    /// Returns the resource's conversion webhook, if it has one.
    fn converter(&self) -> Option<&Arc<Converter>> {
        match self {
            Self::BuiltIn(_) => None,
            Self::Custom(wire) => wire.converter.as_ref(),
        }
    }
}

/// One write as `managedFields` records it: its manager, version, subresource and time.
pub(crate) struct Writer<'a> {
    /// The name of the field manager.
    pub(crate) manager: &'a str,
    /// The `apiVersion` in which the object is written.
    pub(crate) api_version: &'a str,
    /// The subresource that is written, or "".
    pub(crate) subresource: &'a str,
    /// The fields that this write ignores, such as `status` in a write to the main resource. The manager does not come
    /// to own them.
    pub(crate) reset: &'static [&'static [&'static str]],
    /// The time of the write.
    pub(crate) now: Timestamp,
}

impl Writer<'_> {
    /// Records in the `managedFields` of `object` that this manager has made the changes from `old`.
    pub(crate) async fn record(&self, wire: &Wire, old: Option<&Value>, object: &mut Value) {
        let nothing = Value::object();
        let old = old.unwrap_or(&nothing);
        let conversions = Conversions::default();
        if wire.converter().is_none() {
            return self.with(wire, &conversions, |write| update(old, object, &write));
        }
        loop {
            let mut recorded = object.clone();
            self.with(wire, &conversions, |write| update(old, &mut recorded, &write));
            if !conversions.perform_missing(wire).await {
                *object = recorded;
                return;
            }
        }
    }

    /// Merges this manager's configuration `applied` into `live`, or into an empty object if there is none.
    pub(crate) async fn apply(
        &self,
        wire: &Wire,
        kind: &str,
        live: Option<&Value>,
        applied: &Value,
        force: bool,
    ) -> Result<Applied, ApplyError> {
        let conversions = Conversions::default();
        loop {
            let outcome =
                self.with(wire, &conversions, |write| Apply { write, kind, force }.run(live, applied));
            if !conversions.perform_missing(wire).await {
                return outcome;
            }
        }
    }

    fn with<T>(&self, wire: &Wire, conversions: &Conversions, run: impl FnOnce(Write<'_>) -> T) -> T {
        let time = rfc3339(self.now);
        let versions = KindVersions {
            wire,
            conversions,
            api_version: self.api_version,
            // A custom resource's subresource ignores the same fields in every version.
            resets_every_version: matches!(wire, Wire::Custom(_)) && !self.subresource.is_empty(),
            reset: self.reset,
            set: OnceLock::new(),
        };
        run(Write {
            versions: &versions,
            api_version: self.api_version,
            subresource: self.subresource,
            manager: self.manager,
            time: &time,
        })
    }
}

/// The webhook conversions that updating `managedFields` needs. That code is synchronous and cannot wait for a webhook,
/// so the missing conversions are recorded, performed afterwards, and it is run again.
#[derive(Default)]
struct Conversions(Mutex<Vec<Conversion>>);

struct Conversion {
    object: Value,
    api_version: String,
    /// The webhook's result, or `None` until it has been called.
    outcome: Option<Result<Value, String>>,
}

impl Conversions {
    /// Returns the result of a conversion. If there is none yet, it records the request and fails.
    fn find(&self, object: Value, api_version: &str) -> Result<Value, String> {
        let mut all = self.0.lock();
        let found = all
            .iter()
            .find(|conversion| conversion.api_version == api_version && conversion.object == object);
        if let Some(found) = found {
            return found.outcome.clone().unwrap_or_else(|| Err("the conversion is to be made".to_owned()));
        }
        all.push(Conversion { object, api_version: api_version.to_owned(), outcome: None });
        Err("the conversion is to be made".to_owned())
    }

    /// Calls the webhook for the conversions that have no result yet. Returns whether there were any.
    async fn perform_missing(&self, wire: &Wire) -> bool {
        let Some(converter) = wire.converter() else { return false };
        let missing: Vec<(usize, Value, String)> = {
            let all = self.0.lock();
            let open = all.iter().enumerate().filter(|(_, conversion)| conversion.outcome.is_none());
            open.map(|(index, conversion)| (index, conversion.object.clone(), conversion.api_version.clone()))
                .collect()
        };
        if missing.is_empty() {
            return false;
        }
        for (index, object, api_version) in missing {
            let converted = converter.convert(vec![object], &api_version).await;
            let outcome = converted.map_err(|status| status.message);
            let outcome =
                outcome.and_then(|all| all.into_iter().next().ok_or("nothing was converted".to_owned()));
            self.0.lock()[index].outcome = Some(outcome);
        }
        true
    }
}

/// The schemas and conversions of one kind's versions, with which `managedFields` entries of other versions are
/// compared.
struct KindVersions<'a> {
    wire: &'a Wire,
    conversions: &'a Conversions,
    /// The version that is written.
    api_version: &'a str,
    /// Whether the write ignores the fields in `reset` in every version, and not only in the one that is written.
    resets_every_version: bool,
    reset: &'static [&'static [&'static str]],
    set: OnceLock<Set>,
}

impl Versions for KindVersions<'_> {
    fn schema(&self, api_version: &str) -> Result<Schema<'_>, VersionError> {
        match self.wire {
            Wire::BuiltIn(wire) if api_version == self.api_version => Ok(Schema::Message(wire.kind.message)),
            Wire::BuiltIn(wire) => {
                let (group, version) = split_api_version(api_version);
                // Events are the one kind that two groups share.
                let shared = wire.kind.kind == "Event" && matches!(group, "" | "events.k8s.io");
                match schema::lookup(group, version, wire.kind.kind) {
                    Some(kind) if shared => Ok(Schema::Message(kind.message)),
                    _ => Err(VersionError::Missing),
                }
            }
            Wire::Custom(wire) if wire.schemas.contains(api_version) => Ok(self.wire.schema(api_version)),
            Wire::Custom(_) => Err(VersionError::Failed(format!(
                "request to convert CR to an invalid group/version: {api_version}"
            ))),
        }
    }

    fn convert(&self, object: &Value, api_version: &str) -> Result<Value, String> {
        let mut object = object.clone();
        if matches!(self.wire, Wire::BuiltIn(_)) {
            return Ok(match api_version {
                "v1" => events::to_core(object),
                _ => events::from_core(object),
            });
        }
        if self.wire.converter().is_some() {
            return self.conversions.find(object, api_version);
        }
        object.set(&["apiVersion"], api_version);
        Ok(object)
    }

    fn reset(&self, api_version: &str) -> Option<&Set> {
        let applies = self.resets_every_version || api_version == self.api_version;
        applies.then(|| self.set.get_or_init(|| Set::of_fields(self.reset)))
    }
}
