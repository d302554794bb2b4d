//! A GeneratorState: the durable record of one credential that has to be revoked.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::{self, FailedRevocation, Leftover, Term};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::eso::generator::{GROUP, GeneratorRef, StateSpec, VERSION};
use coffer_model::rotation_status::ListedLeftover;
use coffer_model::{Object, eso, hash};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::Resource;
use coffer_runtime::events::Reference;
use coffer_runtime::informer::Kept;
use coffer_types::time::{Timestamp, rfc3339};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::api::wire;

pub(crate) const GENERATOR_STATES: Resource =
    Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");
pub(crate) const FINALIZER: &str = credentials::STATE_FINALIZER;
const OWNER_KEY_LABEL: &str = "generators.external-secrets.io/owner-key";
/// Holds a [`Note`].
pub(crate) const NOTE: &str = credentials::NOTE;
/// Present until the credential is known to have reached every destination.
pub(crate) const UNCONFIRMED: &str = "coffer.dev/unconfirmed";
/// Its value while the credential cannot be delivered before its values are [`crate::saved`]. Otherwise that is "true".
const SAVING: &str = "saving";
/// Present if a store that no longer gets new values may still have the credential.
pub(crate) const LEFT: &str = "coffer.dev/left-in-store";
/// Present if Coffer has not issued the credential. No target names it, so only its values show where it is.
pub(crate) const ORIGINAL: &str = "coffer.dev/original";
/// Earlier releases set this if a search found no copy of the credential just before its Secret was deleted.
const UNCOPIED: &str = "coffer.dev/uncopied";
/// Identifies the targets that were written from a destination while the credential was valid, with commas between them.
const READERS: &str = "coffer.dev/readers";
/// Since when no destination has the credential, if other ExternalSecrets may have read it from one.
const WITHDRAWN: &str = "coffer.dev/withdrawn";
/// The [`Term`] of a lease, which the operator renews.
pub(crate) const TERM: &str = "coffer.dev/term";
/// As the value of [`credentials::LEFTOVERS`], it asks for a new list at once.
pub(crate) const SURVEY_WANTED: &str = "[]";
/// The API server shortens a `generateName` to this length too.
const PREFIX_LENGTH: usize = 58;

/// What holds a credential after its delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Holder {
    /// The Secret of this name.
    Secret(String),
    /// A generic target.
    Object { api_version: String, kind: String, name: String },
    /// The stores of a PushSecret.
    Stores,
}

impl Holder {
    pub(crate) fn target_of(object: &ExternalSecret) -> Self {
        let name = object.target().name;
        match object.spec.as_ref().ok().and_then(|spec| spec.target.manifest.as_deref().cloned()) {
            Some(Manifest { api_version, kind, .. }) => Self::Object { api_version, kind, name },
            None => Self::Secret(name),
        }
    }
}

/// What Coffer adds to a GeneratorState. Those of ESO and of earlier releases have none.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Note {
    pub(crate) holder: Holder,
    /// The UID of the state that this was written on. A copy or a restored state has another.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
    /// Orders credentials more finely than `creationTimestamp`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) issued: String,
    /// The Secrets that the generator logged in with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) logins: Vec<String>,
    /// Whether the credential is retired when nobody holds it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) traced: bool,
    /// Where the corrections of the generator's spec are found once the owner has gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generator: Option<GeneratorName>,
}

/// A generator of the state's namespace, or a ClusterGenerator.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GeneratorName {
    pub(crate) kind: String,
    pub(crate) name: String,
}

impl From<GeneratorName> for GeneratorRef {
    fn from(generator: GeneratorName) -> Self {
        let mut reference = Self::default();
        reference.kind = generator.kind;
        reference.name = generator.name;
        reference
    }
}

impl Note {
    pub(crate) fn new(holder: Holder) -> Self {
        Self {
            holder,
            uid: String::new(),
            issued: String::new(),
            logins: Vec::new(),
            traced: false,
            generator: None,
        }
    }

    pub(crate) fn of(object: &Object) -> Option<Self> {
        serde_json::from_str(object.metadata.annotations.as_ref()?.get(NOTE)?).ok()
    }
}

/// What the cache holds of a GeneratorState.
pub(crate) struct State {
    pub(crate) uid: String,
    pub(crate) owner_key: String,
    pub(crate) issued: Option<Timestamp>,
    pub(crate) confirmed: bool,
    /// Whether its values are saved before any delivery, so that their absence shows an interrupted issue.
    pub(crate) is_saved_first: bool,
    pub(crate) left: bool,
    pub(crate) readers: BTreeSet<String>,
    pub(crate) withdrawn: Option<Timestamp>,
    pub(crate) deleting: bool,
    pub(crate) holder: Option<Holder>,
    pub(crate) deadline: Option<Timestamp>,
    /// The name and UID of its owner.
    pub(crate) owner: Option<(String, String)>,
    pub(crate) term: Option<Term>,
    pub(crate) is_traced: bool,
    /// Whether it is retired when unused, and only a search with its values can rule out copies.
    pub(crate) needs_search: bool,
    /// Whether it was copied or restored.
    pub(crate) is_copy: bool,
    /// See [`ORIGINAL`].
    pub(crate) is_original: bool,
    pub(crate) failure: Option<FailedRevocation>,
    pub(crate) leftovers: Vec<ListedLeftover>,
}

impl State {
    pub(crate) fn of(object: &Object) -> Self {
        let (metadata, note) = (&object.metadata, Note::of(object));
        let spec: StateSpec = eso::decode_partly(&object.spec);
        let issued = note.as_ref().and_then(|note| note.issued.parse().ok());
        let text = |key: &str| metadata.annotations.as_ref()?.get(key);
        let has = |key: &str| text(key).is_some();
        let term = text(TERM).and_then(|text| serde_json::from_str(text).ok());
        let is_traced = note.as_ref().is_some_and(|note| note.traced);
        let owner = metadata.owner_references.iter().flatten().next();
        Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            term,
            owner: owner.map(|owner| (owner.name.clone(), owner.uid.clone())),
            is_traced,
            needs_search: is_traced && !has(UNCOPIED),
            is_copy: credentials::is_copy(metadata),
            failure: FailedRevocation::of(object),
            leftovers: Leftover::all(metadata).into_iter().map(Into::into).collect(),
            is_original: has(ORIGINAL),
            left: has(LEFT),
            readers: text(READERS)
                .iter()
                .flat_map(|all| all.split_terminator(','))
                .map(str::to_owned)
                .collect(),
            withdrawn: text(WITHDRAWN).and_then(|time| time.parse().ok()),
            deleting: metadata.deletion_timestamp.is_some(),
            owner_key: object.label(OWNER_KEY_LABEL).to_owned(),
            issued: issued.or(metadata.creation_timestamp.as_ref().map(|time| time.0)),
            is_saved_first: text(UNCONFIRMED).is_some_and(|it| it == SAVING),
            confirmed: !has(UNCONFIRMED),
            holder: note.map(|note| note.holder),
            deadline: spec.garbage_collection_deadline.and_then(|time| time.parse().ok()),
        }
    }

    /// The UID of its owner, or "".
    pub(crate) fn issuer(&self) -> &str {
        self.owner.as_ref().map_or("", |(_, uid)| uid)
    }
}

pub(crate) fn keep(object: Object) -> Option<Kept<State>> {
    let state = State::of(&object);
    wire::keep(object, state)
}

/// The label that the states of one generator entry share, as ESO computes it.
pub(crate) fn owner_key(owner: &Reference, key: &str) -> String {
    hash::text_hash(&format!("{}-{}-{}-{key}", owner.kind, owner.namespace, owner.name))
}

/// A new GeneratorState. Its name follows from its content, so a repeated request cannot record a credential twice.
pub(crate) fn manifest(owner: &Reference, key: &str, note: &Note, resource: &Json, state: &Json) -> Json {
    let Reference { api_version, kind, name, uid, .. } = owner;
    let prefix = format!("gen-{}-{name}-", kind.to_lowercase());
    let digest = hash::text_hash(&json!([uid, key, note.issued, state]).to_string());
    let name_of_state: String = prefix.chars().take(PREFIX_LENGTH).chain(digest.chars().take(12)).collect();
    let mut spec = StateSpec::default();
    (spec.resource, spec.state) = (resource.clone(), state.clone());
    json!({
        "apiVersion": GENERATOR_STATES.api_version(),
        "kind": GENERATOR_STATES.kind,
        "metadata": {
            "name": name_of_state,
            "labels": {OWNER_KEY_LABEL: owner_key(owner, key)},
            "annotations": {NOTE: json!(note).to_string(), UNCONFIRMED: if note.traced { SAVING } else { "true" }},
            "finalizers": [FINALIZER],
            "ownerReferences": [{"apiVersion": api_version, "kind": kind, "name": name, "uid": uid}],
        },
        "spec": spec,
    })
}

/// Makes `state`, a manifest or a patch, that of a lease with this term.
pub(crate) fn with_term(mut state: Json, term: Term) -> Json {
    state["metadata"]["annotations"][TERM] = json!(term).to_string().into();
    state
}

/// The patch which records that a credential may be delivered although its values are not saved.
pub(crate) fn unsaved_patch() -> Json {
    json!({"metadata": {"annotations": {UNCONFIRMED: "true"}}})
}

/// Makes `patch` record these readers.
pub(crate) fn with_readers(mut patch: Json, ids: &BTreeSet<String>) -> Json {
    patch["metadata"]["annotations"][READERS] =
        Vec::from_iter(ids.iter().map(String::as_str)).join(",").into();
    patch
}

/// The patch which records that no destination has had a credential since `time`.
pub(crate) fn withdrawal_patch(time: Timestamp) -> Json {
    json!({"metadata": {"annotations": {WITHDRAWN: rfc3339(time)}}})
}

/// The path that lists the states of one generator entry.
pub(crate) fn list_path(owner: &Reference, key: &str) -> String {
    let path = GENERATOR_STATES.path(&owner.namespace, "", "");
    format!("{path}?labelSelector={OWNER_KEY_LABEL}%3D{}", owner_key(owner, key))
}
