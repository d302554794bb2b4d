//! A GeneratorState: the durable record of one credential that has to be revoked.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::{self, FailedRevocation, Leftover, Term};
use coffer_model::eso::external_secret::Manifest;
use coffer_model::eso::generator::{GROUP, OWN_GROUP, StateSpec, VERSION, group_of};
use coffer_model::{HolderName, Object, ObjectRef, eso, hash};
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::Resource;
use coffer_runtime::events::Reference;
use coffer_runtime::informer::Kept;
use coffer_trace::holders::names;
use coffer_trace::holders::nearby::{Copies, Possession};
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::api::wire;
use crate::generator::{GeneratorName, Resolved};

pub(crate) const GENERATOR_STATES: Resource =
    Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");
pub(super) const FINALIZER: &str = credentials::STATE_FINALIZER;
const OWNER_KEY_LABEL: &str = "generators.external-secrets.io/owner-key";
/// The annotation of a GeneratorState in which Coffer records the credential's destination, time of issue and policy,
/// as a [`Note`].
pub(super) const NOTE: &str = credentials::NOTE;
/// An annotation that is present until the credential is known to have reached every destination.
pub(super) const UNCONFIRMED: &str = "coffer.dev/unconfirmed";
/// The value of [`UNCONFIRMED`] if the credential is not delivered before its values are saved. Otherwise it is "true".
pub(super) const SAVING: &str = "saving";
/// An annotation that is present if a store that no longer gets new values may still have the credential.
pub(super) const LEFT: &str = "coffer.dev/left-in-store";
/// An annotation that is present if Coffer has not issued the credential. No target names such a credential, so only
/// its values show where it is.
pub(super) const ORIGINAL: &str = "coffer.dev/original";
/// An annotation that earlier releases set if a search found no copy of the credential just before its Secret was
/// deleted.
pub(super) const UNCOPIED: &str = "coffer.dev/uncopied";
/// The annotation with the IDs of the targets that were written from a destination while the credential was valid,
/// separated by commas.
pub(super) const READERS: &str = "coffer.dev/readers";
/// The annotation with the time since which no destination has the credential. It is set if other ExternalSecrets may
/// have read the credential from one.
pub(super) const WITHDRAWN: &str = "coffer.dev/withdrawn";
/// The annotation with the credential's [`Replacement`].
pub(super) const REPLACEMENT: &str = "coffer.dev/replacement";
/// The value of [`credentials::LEFTOVERS`] that makes the operator list the server's credentials again at once.
pub(super) const SURVEY_WANTED: &str = "[]";
/// The annotation with the known [`Copies`], separated by commas. One that has lost the credential ends in `=TIME`.
pub(super) const COPIES: &str = "coffer.dev/copies";
/// The annotation in which a deleted GeneratorState keeps the [`Progress`] of its revocation.
pub(super) const PROGRESS: &str = "coffer.dev/ending";
/// The annotation with the operator's signatures, which prove that the generator in a GeneratorState is genuine. They
/// are newest first, and separated by commas.
pub(super) const SIGNATURES: &str = "coffer.dev/generator-signatures";
/// The annotation that holds a [`Survey`]: that the server's credentials cannot be listed, or that the generator has a
/// new address. It is absent if neither is so.
pub(super) const SURVEY: &str = "coffer.dev/survey";
/// An annotation that is present if an emergency rotation has named the credential as leaked. It outlasts the
/// ExternalSecret that has the request.
pub(super) const LEAKED: &str = "coffer.dev/leaked";
/// An annotation that is present if the state only repeats a revocation that a restore of the server has undone.
pub(super) const RETURNED: &str = "coffer.dev/returned";
/// The longest start of a state's name before its digest. The API server shortens a `generateName` to this length too.
const PREFIX_LENGTH: usize = 58;

/// How far the search for the holders of a credential goes. A replaced credential ends when that search finds none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub(crate) enum Reach {
    /// The own namespace is searched, and elsewhere the declared copies with their pods. Nothing is restarted.
    #[default]
    Pods,
    /// A rotation restarts the holders, and searches the whole cluster for copies too.
    Cluster,
}

impl Reach {
    pub(crate) fn is_cluster(self) -> bool {
        self == Self::Cluster
    }

    pub(crate) fn is_pods(&self) -> bool {
        *self == Self::Pods
    }

    /// Whether the Secret with the values of a credential also keeps a current copy of its generator's login. Without a
    /// rotation, only Coffer's own kinds need that.
    pub(crate) fn saves_login_of(self, resolved: &Resolved) -> bool {
        self == Self::Cluster || group_of(resolved.kind()) == OWN_GROUP
    }
}

impl From<bool> for Reach {
    fn from(traced: bool) -> Self {
        if traced { Self::Cluster } else { Self::Pods }
    }
}

impl From<Reach> for bool {
    fn from(reach: Reach) -> Self {
        reach == Reach::Cluster
    }
}

/// Where a credential is delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Destination {
    /// The Secret of this name.
    Secret(String),
    /// A target that is not a Secret, such as a ConfigMap.
    Object { api_version: String, kind: String, name: String },
    /// The stores of a PushSecret.
    Stores,
}

impl Destination {
    /// The name of the Secret, if it is one.
    pub(crate) fn secret(&self) -> Option<&str> {
        match self {
            Self::Secret(name) => Some(name),
            Self::Object { .. } | Self::Stores => None,
        }
    }

    pub(crate) fn target_of(object: &ExternalSecret) -> Self {
        let name = object.target().name;
        match object.spec.as_ref().ok().and_then(|spec| spec.target.manifest.as_deref().cloned()) {
            Some(Manifest { api_version, kind, .. }) => Self::Object { api_version, kind, name },
            None => Self::Secret(name),
        }
    }
}

/// What Coffer adds to a GeneratorState, in an annotation. The states of ESO and of earlier releases have no note.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Note {
    #[serde(rename = "holder")]
    pub(crate) destination: Destination,
    /// The UID of the state that this was written on. A copy or a restored state has another.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
    /// The time of the issue. It orders credentials more finely than `creationTimestamp`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) issued: String,
    /// The Secrets that the generator logged in with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) logins: Vec<String>,
    #[serde(default, rename = "traced", skip_serializing_if = "Reach::is_pods")]
    pub(crate) reach: Reach,
    /// Whether a new address of the generator replaces the credential, and its rotation outlasts the removal of
    /// `coffer.dev/retire`. Earlier releases have not set this, so an upgrade acts on no edit from before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) follows_edits: bool,
    /// The generator object, in which corrections of the spec can still be found once the owner is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generator: Option<GeneratorName>,
}

impl Note {
    pub(crate) fn new(destination: Destination) -> Self {
        Self {
            destination,
            uid: String::new(),
            issued: String::new(),
            logins: Vec::new(),
            reach: Reach::Pods,
            follows_edits: false,
            generator: None,
        }
    }

    pub(crate) fn of(object: &Object) -> Option<Self> {
        serde_json::from_str(object.metadata.annotations.as_ref()?.get(NOTE)?).ok()
    }
}

/// Since when no process can get a credential any more. One that has started later does not hold it.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replacement {
    /// The Unix time at which its target lost it.
    pub(crate) since: i64,
    /// The Unix time by which the Secrets of its readers had lost it too, once that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) readers_since: Option<i64>,
    /// Whether the credential is kept only for the processes that have read it, and ends with the last of them.
    pub(crate) awaits_processes: bool,
    /// Whether the credential is a lease that has no holder left, and is no longer renewed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) runs_out: bool,
}

/// The items of the annotation [`COPIES`] in a GeneratorState of `namespace`.
pub(crate) fn encode_copies(copies: &Copies, namespace: &str) -> Vec<String> {
    /// With long names, this many fill a third of the space for annotations.
    const MAX_RECORDED: usize = 250;
    let item = |(copy, possession): (&ObjectRef, &Possession)| match possession {
        Possession::Has => HolderName::new(copy, namespace).into(),
        Possession::LostBy(time) => format!("{}={time}", HolderName::new(copy, namespace)),
    };
    copies.iter().filter(|(it, _)| names::input(it).is_some()).take(MAX_RECORDED).map(item).collect()
}

/// What one pass over a deleted GeneratorState stores for the next, also across a restart. The times are Unix times.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Progress {
    /// The holders that the last search has named. The pods of a copy keep the value when the copy is deleted.
    pub(crate) holders: Vec<HolderName>,
    /// Since when the terminating namespace has been waiting although no pod has the credential.
    pub(crate) namespace_waits_since: Option<i64>,
    /// When the first attempt to revoke the credential began.
    pub(crate) first_attempt: Option<i64>,
    /// Since when no attempt has reached the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unreachable_since: Option<i64>,
    /// Whether the credential has passed its login check since the first attempt began.
    pub(crate) has_passed: bool,
    /// Whether the server has accepted a request to revoke the credential.
    pub(crate) has_request_succeeded: bool,
    /// When the condition was last written.
    pub(crate) reported: Option<i64>,
}

impl Progress {
    /// Moves the start of each short wait back to `now` if it lies in the future, because the clock has gone back.
    /// `unreachable_since` stays, so that a clock that is briefly far behind cannot use up the seven days for which an
    /// unreachable server is tried.
    pub(crate) fn not_after(mut self, now: i64) -> Self {
        for start in [&mut self.namespace_waits_since, &mut self.first_attempt].into_iter().flatten() {
            *start = now.min(*start);
        }
        self
    }
}

/// What the last periodic listing of the credentials on a GeneratorState's server has found, besides leftovers.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Survey {
    pub(crate) failure: Option<SurveyFailure>,
    /// Whether the generator has another address now than at the issue.
    pub(crate) has_moved: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SurveyFailure {
    /// The Unix time of the first failure of this kind.
    pub(crate) since: i64,
    /// Whether the server has not responded. Any other failure lasts until a person acts.
    pub(crate) is_outage: bool,
    pub(crate) message: String,
}

/// What a GeneratorState says about its credential. The cache holds this.
#[derive(Clone, Default)]
pub(crate) struct Record {
    pub(crate) uid: String,
    /// The label that the credentials of one generator entry share.
    pub(crate) owner_key: String,
    pub(crate) issued: Option<Timestamp>,
    /// Whether the credential is known to have reached its destination.
    pub(crate) confirmed: bool,
    /// Whether the credential is unconfirmed and its values are saved before any delivery. If they are missing, its
    /// issue was interrupted.
    pub(crate) is_saved_first: bool,
    /// Whether a store that no longer gets new values may still have the credential.
    pub(crate) left: bool,
    /// The IDs of the targets that may have read the credential from one of its destinations.
    pub(crate) readers: BTreeSet<String>,
    /// Since when no destination has the credential, if readers may still have it.
    pub(crate) withdrawn: Option<Timestamp>,
    pub(crate) replacement: Option<Replacement>,
    /// The items of the annotation [`COPIES`].
    pub(crate) copy_names: Vec<String>,
    /// Whether the GeneratorState is being deleted: with its owner or its namespace, or at its deadline.
    pub(crate) deleting: bool,
    /// Where the credential was delivered. `None` for a state that ESO has written, and for one that only revokes a
    /// leftover.
    pub(crate) destination: Option<Destination>,
    /// `spec.garbageCollectionDeadline`. The plan or a person sets it to order the revocation.
    pub(crate) deadline: Option<Timestamp>,
    /// The name and UID of the ExternalSecret or PushSecret that owns the state.
    pub(crate) owner: Option<(String, String)>,
    /// The lifetime of a lease.
    pub(crate) term: Option<Term>,
    pub(crate) reach: Reach,
    /// Whether the credential is retired when unused, and only a search with its values can rule out copies.
    pub(crate) needs_search: bool,
    /// Whether the GeneratorState was copied or restored from a backup. It then revokes nothing.
    pub(crate) is_copy: bool,
    /// Whether a team has created the credential by hand, and Coffer only retires it.
    pub(crate) is_original: bool,
    pub(crate) failure: Option<FailedRevocation>,
    /// The credentials that the same server has enabled without a GeneratorState.
    pub(crate) leftovers: Vec<Leftover>,
    pub(crate) survey: Survey,
    /// Whether a new address of the generator replaces the credential, and its rotation outlasts the removal of
    /// `coffer.dev/retire`. It is false for the credentials of earlier releases.
    pub(crate) follows_edits: bool,
    /// A digest of `spec.state`, which identifies the credential on its server.
    pub(crate) mark: u64,
    /// Whether the GeneratorState itself records that an emergency rotation has named the credential as leaked.
    pub(crate) is_leaked: bool,
    /// Whether the state only repeats a revocation that a restore of the server has undone.
    pub(crate) has_returned: bool,
}

impl Record {
    /// Parses a GeneratorState. The constants in capitals name its annotations and its label, and the [`Note`] is the
    /// annotation in which Coffer describes the issue. Whatever cannot be parsed counts as absent.
    pub(crate) fn of(object: &Object) -> Self {
        let metadata = &object.metadata;
        let note = Note::of(object);
        let spec: StateSpec = eso::decode_partly(&object.spec);
        let annotation = |key: &str| metadata.annotations.as_ref()?.get(key);
        let has_annotation = |key: &str| annotation(key).is_some();
        let items = |key: &str| annotation(key).into_iter().flat_map(|it| it.split_terminator(','));
        let noted_issue_time = note.as_ref().and_then(|note| note.issued.parse().ok());
        let reach = note.as_ref().map(|note| note.reach).unwrap_or_default();
        let owner = metadata.owner_references.iter().flatten().next();

        Self {
            // Which credential this is, and whose. `mark` is a digest of its identifier on the server.
            uid: metadata.uid.clone().unwrap_or_default(),
            mark: mark(&spec.state),
            owner: owner.map(|owner| (owner.name.clone(), owner.uid.clone())),
            owner_key: object.label(OWNER_KEY_LABEL).to_owned(),
            issued: noted_issue_time.or(metadata.creation_timestamp.as_ref().map(|time| time.0)),

            // Whether the state is from a backup, is for a hand-made credential, or repeats an undone revocation.
            is_copy: credentials::is_copy(metadata),
            is_original: has_annotation(ORIGINAL),
            has_returned: has_annotation(RETURNED),

            // Whether the credential is known to be delivered, and which stores or other objects may still have it.
            confirmed: !has_annotation(UNCONFIRMED),
            is_saved_first: annotation(UNCONFIRMED).is_some_and(|it| it == SAVING),
            left: has_annotation(LEFT),
            readers: items(READERS).map(str::to_owned).collect(),
            copy_names: items(COPIES).map(str::to_owned).collect(),
            withdrawn: annotation(WITHDRAWN).and_then(|time| time.parse().ok()),
            replacement: annotation(REPLACEMENT).and_then(|text| serde_json::from_str(text).ok()),

            // When and how it ends. `term` is the lifetime of a lease, and `failure` is that of a revocation.
            reach,
            needs_search: reach == Reach::Cluster && !has_annotation(UNCOPIED),
            follows_edits: note.as_ref().is_some_and(|note| note.follows_edits),
            term: Term::of(metadata),
            is_leaked: has_annotation(LEAKED),
            deadline: spec.garbage_collection_deadline.and_then(|time| time.parse().ok()),
            deleting: metadata.deletion_timestamp.is_some(),
            failure: FailedRevocation::of(object),

            // What the last listing of its server's credentials (a survey) has found.
            leftovers: Leftover::all(metadata),
            survey: annotation(SURVEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),

            destination: note.map(|note| note.destination),
        }
    }

    /// Whether a rotation has yet to find out if the credential was delivered.
    pub(crate) fn awaits_confirmation(&self) -> bool {
        self.reach == Reach::Cluster && !self.confirmed && !self.is_copy && self.deadline.is_none()
    }

    /// Whether the credential's revocation has to wait for a search for its copies, which needs its values.
    pub(crate) fn needs_values(&self) -> bool {
        self.needs_search && self.confirmed && !self.is_copy
    }

    /// Whether `owner` has issued the credential, or a deleted predecessor has left it in a target that is now its own.
    pub(crate) fn belongs_to(&self, owner: &ExternalSecret) -> bool {
        let inherits = owner.spec.as_ref().is_ok_and(|spec| !spec.target.creation.keeps_foreign_keys());
        self.owner_uid() == owner.uid || inherits && self.is_left_in(&Destination::target_of(owner))
    }

    /// Whether a deleted ExternalSecret has left the credential in `destination`.
    pub(crate) fn is_left_in(&self, destination: &Destination) -> bool {
        (self.deleting || self.owner.is_none()) && self.destination.as_ref() == Some(destination)
    }

    /// Whether only the processes that have read the credential keep it valid.
    pub(crate) fn awaits_processes(&self) -> bool {
        self.replacement.is_some_and(|it| it.awaits_processes)
    }

    /// Whether the credential is a lease without a rotation. That expires instead of being revoked, because readers
    /// outside the cluster may have it.
    pub(crate) fn ends_by_expiry(&self) -> bool {
        self.term.is_some() && self.reach.is_pods()
    }

    /// Whether the credential is a lease that is no longer renewed.
    pub(crate) fn runs_out(&self) -> bool {
        self.replacement.is_some_and(|it| it.runs_out)
    }

    /// The Unix time of the issue, or the earliest time if that is unknown.
    pub(crate) fn issued_second(&self) -> i64 {
        self.issued.map_or(i64::MIN, Timestamp::as_second)
    }

    /// The recorded copies of the credential, whose GeneratorState is in `namespace`.
    pub(crate) fn copies(&self, namespace: &str) -> Copies {
        let decode = |item: &String| {
            let (name, time) = item.split_once('=').unwrap_or((item, ""));
            let copy = names::locate(&name.to_owned().into(), namespace)?;
            Some((copy, time.parse().map_or(Possession::Has, Possession::LostBy)))
        };
        self.copy_names.iter().filter_map(decode).collect()
    }

    pub(crate) fn is_past_deadline(&self, now: Timestamp) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// The UID of its owner, or "".
    pub(crate) fn owner_uid(&self) -> &str {
        self.owner.as_ref().map_or("", |(_, uid)| uid)
    }
}

/// A digest of a GeneratorState's `spec.state` that does not depend on the order of its members.
pub(crate) fn mark(state: &Json) -> u64 {
    let mut sorted = state.clone();
    sorted.sort_all_objects();
    hash::digest(&sorted.to_string())
}

/// Converts a GeneratorState into what the informer caches.
pub(crate) fn keep(object: Object) -> Option<Kept<Record>> {
    let state = Record::of(&object);
    wire::keep(object, state)
}

/// The label that the states of one generator entry share, as ESO computes it.
pub(crate) fn owner_key(owner: &Reference, key: &str) -> String {
    hash::text_hash(&format!("{}-{}-{}-{key}", owner.kind, owner.namespace, owner.name))
}

/// The manifest of a new GeneratorState. Its name follows from its content, so a repeated request cannot record a
/// credential twice.
pub(crate) fn manifest(owner: &Reference, key: &str, note: &Note, resource: &Json, state: &Json) -> Json {
    let Reference { api_version, kind, name, uid, .. } = owner;
    let prefix = format!("gen-{}-{name}-", kind.to_lowercase());
    let digest = hash::text_hash(&json!([uid, key, note.issued, state]).to_string());
    let name_of_state: String = prefix.chars().take(PREFIX_LENGTH).chain(digest.chars().take(12)).collect();
    let unconfirmed = if note.reach == Reach::Cluster { SAVING } else { "true" };
    let spec = StateSpec { resource: resource.clone(), state: state.clone(), ..StateSpec::default() };

    json!({
        "apiVersion": GENERATOR_STATES.api_version(),
        "kind": GENERATOR_STATES.kind,
        "metadata": {
            "name": name_of_state,
            "labels": {OWNER_KEY_LABEL: owner_key(owner, key)},
            "annotations": {NOTE: json!(note).to_string(), UNCONFIRMED: unconfirmed},
            "finalizers": [FINALIZER],
            "ownerReferences": [{"apiVersion": api_version, "kind": kind, "name": name, "uid": uid}],
        },
        "spec": spec,
    })
}

/// The path that lists the states of one generator entry.
pub(crate) fn list_path(owner: &Reference, key: &str) -> String {
    let path = GENERATOR_STATES.path(&owner.namespace, "", "");
    format!("{path}?labelSelector={OWNER_KEY_LABEL}%3D{}", owner_key(owner, key))
}
