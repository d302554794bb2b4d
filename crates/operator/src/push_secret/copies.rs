//! Which generated credentials of a Secret the stores of its PushSecrets may still have.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::eso::template::SourceKind;
use coffer_model::secret::Secret;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::controller::FINALIZER;
use super::ledger::Record;
use super::ownership::Standing;
use super::remote::destination;
use super::review::is_rival;
use super::{PUSH_SECRETS, PushSecret};
use crate::generator::readers::{Place, READ_DELAY, Reader, Readers};
use crate::generator_state::{GENERATOR_STATES, Holder, LEFT, NOTE, Note, State, with_readers};
use crate::object::kept;
use crate::shared::FIELD_MANAGER;
use crate::view::View;

/// The revocable credentials that a remote value may contain. Times are in seconds since 1970.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tokens {
    /// The names of their GeneratorStates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    states: BTreeSet<String>,
    /// When the oldest and the newest of those were issued.
    #[serde(skip_serializing_if = "Option::is_none")]
    issued: Option<[i64; 2]>,
    /// Present if the names are unknown. It may then be any credential that was issued up to this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<i64>,
}

impl Tokens {
    pub(super) fn of(secret: &Secret) -> Self {
        let all = Credentials::all(&secret.metadata).flat_map(|record| record.entries.into_values());
        let (states, times): (_, BTreeSet<i64>) =
            all.filter(|it| !it.state.is_empty()).map(|it| (it.state, it.since.as_second())).unzip();
        let issued = times.first().zip(times.last()).map(|(first, last)| [*first, *last]);
        Self { states, issued, until: None }
    }

    /// Those of a record of `object` that names none, as from upstream or an earlier release.
    pub(super) fn unknown(object: &PushSecret, now: Timestamp) -> Self {
        let pushed = object.pushed().filter(|_| object.writes_once() && !object.has_failed());
        let until = pushed.map_or(now.as_second(), |time| time.as_second() + READ_DELAY);
        Self { until: Some(until), ..Self::default() }
    }

    pub(super) fn has_names(&self) -> bool {
        !self.states.is_empty()
    }
}

/// The PushSecrets of one namespace.
pub(crate) struct Copies(Vec<PushSecret>);

impl Copies {
    /// Reads past the cache, because a revocation depends on the result.
    pub(crate) async fn read(view: &View, namespace: &str) -> Result<Self, ApiError> {
        if !view.settings.push_secrets {
            return Ok(Self(Vec::new()));
        }
        let objects = view.list(PUSH_SECRETS.path(namespace, "", "")).await?;
        let parsed = objects.into_iter().filter_map(|object| kept(&object.into_json(), PushSecret::parse));
        Ok(Self(parsed.map(|kept| kept.object).collect()))
    }

    /// A PushSecret whose stores may have the credential of the GeneratorState `name`, which was delivered to `secret`.
    pub(crate) fn holder(&self, secret: &str, name: &str, state: &State) -> Option<&str> {
        let holds = |it: &&PushSecret| records(it, secret).any(|record| may_have(it, record, name, state));
        self.0.iter().find(holds).map(|object| object.meta.name.as_str())
    }

    /// Where the Secret `secret` is pushed to, or without one, the values that the PushSecret `issuer` generates.
    pub(crate) fn places(&self, view: &View, secret: Option<&str>, issuer: &str) -> Vec<Place> {
        let mut places = Vec::new();
        for object in &self.0 {
            let pushed: Vec<&Record> = match secret {
                Some(secret) if renders(object, secret) => object.ledger.records().collect(),
                Some(secret) => records(object, secret).collect(),
                None => object.ledger.records().filter(|_| object.meta.uid == issuer).collect(),
            };
            places.extend(places_of(view, object, pushed));
        }
        places
    }

    /// The PushSecrets that have pushed a template which reads the Secret `secret`. No record names its credentials.
    pub(crate) fn renderers(&self, secret: &str) -> impl Iterator<Item = Reader> {
        self.0.iter().filter(move |object| renders(object, secret)).filter_map(|object| {
            let first = object.created.filter(|_| object.seeds());
            let is_current = !object.has_failed() && !object.seeds();
            Some(Reader::pushing(&object.meta.uid, object.meta.key(), object.pushed()?, is_current, first))
        })
    }

    /// Whether another PushSecret than `object` wants the address of `record`, and keeps the credential `name` valid.
    fn has_heir(&self, object: &PushSecret, record: &Record, name: &str) -> bool {
        let covers = |other: &Record| {
            !other.stale
                && other.location == record.location
                && other.source() == record.source()
                && other.tokens.as_ref().is_some_and(|tokens| tokens.states.contains(name))
        };
        let mut others = self.0.iter().filter(|it| is_rival(object, it) && it.meta.has_finalizer(FINALIZER));
        others.any(|other| other.ledger.records().any(covers))
    }
}

/// Where the `records` of `object` lead.
pub(super) fn places_of<'a>(
    view: &View,
    object: &PushSecret,
    records: impl IntoIterator<Item = &'a Record>,
) -> Vec<Place> {
    let place = |record: &Record| {
        let store = view.store(&object.store_key(&record.store))?;
        let address = record.location.as_ref().map(|at| &at.address);
        Some(Place::pushed(view, store, &destination(&record.entry), address))
    };
    records.into_iter().filter_map(place).collect()
}

fn renders(object: &PushSecret, secret: &str) -> bool {
    let mut sources = object.spec.iter().flat_map(|spec| &spec.template).flat_map(|it| it.sources());
    sources.any(|(kind, name)| kind == SourceKind::Secret && name == secret)
}

/// Whether `record` names a credential of its source Secret.
pub(super) fn is_copy(record: &Record) -> bool {
    record.tokens.as_ref().is_some_and(Tokens::has_names)
}

/// Makes the stores the holder of the credentials that they may have at `records`, which `object` is about to drop.
/// Nothing else would show those copies afterwards. A rotation has its own search for copies.
///
/// The API server must already show `records` as stale or `object` as being deleted. Otherwise two PushSecrets that
/// give up one address could each rely on the other.
pub(super) async fn leave(view: &View, object: &PushSecret, records: &[&Record]) -> Result<(), ApiError> {
    if !view.settings.generator_state || !records.iter().any(|record| is_copy(record)) {
        return Ok(());
    }
    let namespace = &object.meta.namespace;
    let copies = Copies::read(view, namespace).await?;
    for found in view.list(GENERATOR_STATES.path(namespace, "", "")).await? {
        let (state, name) = (State::of(&found), found.metadata.name.as_deref().unwrap_or_default());
        let (Some(Holder::Secret(secret)), Some(note)) = (&state.holder, Note::of(&found)) else { continue };
        let holds = |record: &&Record| {
            record.source() == Some(secret)
                && may_have(object, record, name, &state)
                && !copies.has_heir(object, record, name)
        };
        if !state.is_traced && records.iter().any(holds) {
            let note = json!(Note { holder: Holder::Stores, ..note }).to_string();
            let version = &found.metadata.resource_version;
            let patch =
                json!({"metadata": {"resourceVersion": version, "annotations": {NOTE: note, LEFT: "true"}}});
            let key = ObjectKey::new(namespace, name);
            view.api.merge_patch::<IgnoredAny>(&GENERATOR_STATES, &key, "", &patch, FIELD_MANAGER).await?;
        }
    }
    Ok(())
}

/// Records who has read credentials from the addresses of `records`, whose values `object` is about to delete.
/// Nothing else would show those readers afterwards.
pub(super) async fn note_readers(
    view: &View,
    object: &PushSecret,
    records: &[Record],
) -> Result<(), ApiError> {
    let is_generated = |record: &Record| object.origin.is_some() || record.origin.is_some();
    if !view.settings.generator_state
        || view.caches.generator_states.is_empty()
        || !records.iter().any(|record| is_generated(record) || is_copy(record))
    {
        return Ok(());
    }
    let namespace = &object.meta.namespace;
    for found in view.list(GENERATOR_STATES.path(namespace, "", "")).await? {
        let (state, name) = (State::of(&found), found.metadata.name.as_deref().unwrap_or_default());
        let holds = |record: &&Record| match &state.holder {
            Some(Holder::Secret(secret)) => {
                record.source() == Some(secret) && may_have(object, record, name, &state)
            }
            _ => state.issuer() == object.meta.uid,
        };
        let places = places_of(view, object, records.iter().filter(holds));
        if places.is_empty() || state.is_traced || state.deadline.is_some() {
            continue;
        }
        let ids =
            &Readers::of(view, &places, state.issuer(), &state.readers).ids(Some(&state)) | &state.readers;
        if ids != state.readers {
            let patch =
                with_readers(json!({"metadata": {"resourceVersion": found.metadata.resource_version}}), &ids);
            let key = ObjectKey::new(namespace, name);
            view.api.merge_patch::<IgnoredAny>(&GENERATOR_STATES, &key, "", &patch, FIELD_MANAGER).await?;
        }
    }
    Ok(())
}

/// The records whose values may come from `secret`. One from upstream does not name its source.
fn records<'a>(object: &'a PushSecret, secret: &'a str) -> impl Iterator<Item = &'a Record> {
    let is_selected = object.spec.as_ref().map_or(true, |spec| {
        spec.selector.secret.as_ref().is_some_and(|it| it.name.as_ref().is_none_or(|name| name.0 == secret))
    });
    object.ledger.records().filter(move |record| match &record.input {
        Some(input) => input.secret == secret,
        None => is_selected && Standing::Equal < record.standing,
    })
}

fn may_have(object: &PushSecret, record: &Record, name: &str, state: &State) -> bool {
    let Some(issued) = state.issued.map(Timestamp::as_second) else { return true };
    let tokens = record.tokens.clone().unwrap_or_else(|| Tokens::unknown(object, Timestamp::MAX));
    let is_written = !record.stale && Standing::Skipped < record.standing;
    let follows = is_written && !object.writes_once();
    // A write can take effect although it fails, or before its record is saved.
    let may_be_unrecorded = if is_written && object.has_failed() {
        tokens.issued.is_none_or(|[first, _]| first <= issued)
    } else {
        follows && tokens.issued.is_some_and(|[_, last]| last <= issued)
    };
    // No Secret names a credential that upstream or an earlier release has issued.
    let may_be_unnamed = state.holder.is_none() && !(follows && tokens.has_names());
    tokens.states.contains(name) || Some(issued) <= tokens.until || may_be_unrecorded || may_be_unnamed
}
