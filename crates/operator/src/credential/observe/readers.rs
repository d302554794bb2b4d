//! The ExternalSecrets that may still serve a generated credential, because they read its Secret or a pushed copy.
//! This sends no request. If two locations cannot be told apart, they count as the same.
//!
//! A reader's token stays valid until it has refreshed successfully or its Secret is deleted, so a reader keeps one to
//! about three more tokens valid.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use coffer_model::eso::template::SourceKind;
use coffer_providers::contract::{Address, Destination, Provider, PushRef, Read};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_resolver::stores::{Store, WINDOW};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::pushed::PushedCopies;
use crate::api::conditions::Received;
use crate::context::view::View;
use crate::credential::ledger::record::Record;
use crate::credential::plan::Hold;
use crate::push_record::guards;

/// The seconds that a refresh or a push may take from its recorded start until it has read its source.
pub(crate) const READ_DELAY: i64 = 60;

/// How many characters of a UID identify an object that may have read a credential. An annotation can then list 10,000
/// such readers.
const ID_LENGTH: usize = 10;

/// A location to which a credential was delivered: a Kubernetes Secret, or a key in a store.
#[derive(Clone)]
pub(crate) enum Place {
    Secret(ObjectKey),
    Remote {
        store: Arc<Store>,
        key: String,
        /// The server's name for the remote secret, which includes the store's prefix.
        name: String,
    },
}

impl Place {
    /// The location that a push to `destination` in `store` writes. `address` is the one that its receipt has recorded.
    pub(crate) fn pushed(
        view: &View,
        store: Arc<Store>,
        destination: &Destination,
        address: Option<&Address>,
    ) -> Self {
        if let Some(secret) = Backend::of(view, &store).and_then(|backend| backend.secret(destination)) {
            return Self::Secret(secret);
        }
        let key = destination.remote.key.clone();
        Self::Remote { store, name: address.map_or(&key, |it| &it.object).clone(), key }
    }

    /// Whether this is a Secret that the template of `object` reads.
    fn is_template_of(&self, object: &ExternalSecret) -> bool {
        let Self::Secret(secret) = self else { return false };
        let mut sources =
            object.spec.iter().flat_map(|spec| &spec.target.template).flat_map(|it| it.sources());
        secret.namespace == object.key.namespace && sources.any(|it| it == (SourceKind::Secret, &secret.name))
    }

    /// Whether `read` from `store` may return the value at this location.
    fn is_read(&self, view: &View, store: &Store, read: Read<'_>) -> bool {
        let Some(reader) = Backend::of(view, store) else { return false };
        let names: [&str; 2] = match self {
            Self::Secret(secret) => [&secret.name; 2],
            Self::Remote { key, name, .. } => [key, name],
        };
        let last = names[0].rsplit('/').find(|part| !part.is_empty()).unwrap_or_default();
        let key = match read {
            // This only saves the comparison below for most entries.
            Read::Key(key) if resemble(key, last) || resemble(key, names[0]) => key,
            Read::Find(find) if reader.provider.name_filter(find).admits_any(&names) => names[0],
            _ => return false,
        };

        match self {
            Self::Secret(secret) => {
                let remote = PushRef { key: key.to_owned(), property: String::new() };
                reader.secret(&Destination::new(remote, "", None)).as_ref() == Some(secret)
            }
            Self::Remote { store, key: pushed, .. } => Backend::of(view, store).is_some_and(|writer| {
                let written = writer.provider.locate(writer.spec, pushed);
                match written.zip(reader.provider.locate(reader.spec, key)) {
                    Some((written, read)) => written == read,
                    None => resemble(key, pushed) && writer.server() == reader.server(),
                }
            }),
        }
    }
}

/// Whether two remote keys may be the same. A store can add a prefix, and an ARN has a suffix too.
fn resemble(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|key| key.trim_matches('/'));
    one.ends_with(other) || other.ends_with(one) || one.starts_with("arn:") && one.contains(other)
}

/// The provider of a store, with its part of the store's spec.
struct Backend<'a> {
    provider: &'a Arc<dyn Provider>,
    spec: &'a Json,
}

impl<'a> Backend<'a> {
    fn of(view: &'a View, store: &'a Store) -> Option<Self> {
        let (key, spec) = store.provider.as_ref().ok()?;
        Some(Self { provider: view.resolver.connections.provider_by_key(key)?, spec })
    }

    /// The Kubernetes Secret that `destination` stands for, if the provider keeps its values in Secrets.
    fn secret(&self, destination: &Destination) -> Option<ObjectKey> {
        let mut providers = guards::with_built_in(self.provider);
        let (namespace, name) = providers.find_map(|it| it.kubernetes_secret(self.spec, destination))?;
        Some(ObjectKey::new(namespace, name))
    }

    fn server(&self) -> (&str, Option<String>) {
        (self.provider.key(), self.provider.address(self.spec))
    }
}

/// Whether another ExternalSecret or PushSecret may still have a credential that it has read from a destination, which
/// no longer has it.
pub(crate) enum Lag<'a> {
    /// No reader can have the credential.
    None,
    /// A reader may have the credential, and the time at which its destinations lost it is not recorded yet, so no
    /// refresh can be shown to be later.
    Undated,
    /// This target may have the credential, because it was not refreshed since the credential's destinations lost it.
    Behind(&'a ObjectKey),
}

/// An ExternalSecret or PushSecret that may have read a credential and written it to its own target.
pub(crate) struct Reader {
    /// `SECRET:WRITER` with the ends of their UIDs, or `SECRET+WRITER` for a writer that merges, whose values no later
    /// writer replaces. A generic target has no first part. A collision only keeps a credential valid for longer.
    id: String,
    /// Whether this reader replaces what an earlier writer has left in the Secret.
    replaces_earlier_writer: bool,
    target: ObjectKey,
    /// The start of the reader's last successful refresh, as a Unix time.
    read: i64,
    /// Whether the target has what that refresh found. After a failure that is unknown, and this is false.
    is_current: bool,
    /// The latest time of issue of a credential that the reader can get from where the credential was delivered. `None`
    /// if its spec reads nothing from there.
    declared_until: Option<i64>,
}

/// The end of `uid`, which is all that a reader's ID records.
fn id(uid: &str) -> &str {
    uid.get(uid.len().saturating_sub(ID_LENGTH)..).unwrap_or(uid)
}

/// Whether the spec of `object` reads one of `places`, in its template or from a store. `is_at_home` says whether it is
/// in the credential's namespace.
fn is_declared_reader(view: &View, object: &ExternalSecret, places: &[Place], is_at_home: bool) -> bool {
    let names_place = |object: &ExternalSecret| {
        places.iter().any(|place| place.is_template_of(object))
            || object.reads().any(|(store, read)| {
                view.store(&store).is_some_and(|store| places.iter().any(|it| it.is_read(view, &store, read)))
            })
    };
    // An edit that has not synced can name any place. So in another namespace, the last synced spec has to read the
    // place too, unless that spec or one of its stores is unknown.
    let may_have_read = |synced: Arc<ExternalSecret>| {
        names_place(&synced) || synced.stores().iter().any(|it| view.store(it).is_none())
    };
    names_place(object) && (is_at_home || view.caches.last_synced(object).is_none_or(may_have_read))
}

impl Reader {
    /// Describes `object` as a possible reader of a credential that was delivered to `places`. `None` unless it has
    /// written a target that may still exist. `home` is the namespace of the credential. A place is a Secret, or a key
    /// in a store.
    fn of(view: &View, object: &ExternalSecret, places: &[Place], home: &str) -> Option<Self> {
        let last_refresh = object.status.refresh_time?.as_second();
        let target = object.target();
        let creation = object.spec.as_ref().ok().map(|spec| spec.target.creation);
        if creation == Some(CreationPolicy::None) {
            return None;
        }

        // Identify the reader by the UIDs of its target Secret, if it has one, and of itself. The sign between them
        // says whether it merges into the Secret, or replaces what an earlier writer has left there.
        let secret_uid = if object.targets_secret(&target) {
            view.caches.secrets.get(&target)?.uid.clone()
        } else {
            String::new()
        };
        let merges = creation.is_some_and(CreationPolicy::keeps_foreign_keys);
        let id = format!("{}{}{}", id(&secret_uid), if merges { '+' } else { ':' }, id(&object.uid));
        let replaces_earlier_writer = !secret_uid.is_empty() && creation.is_some() && !merges;

        // The target is current if the last refresh has succeeded, and has not just kept the values from before.
        let keeps_target =
            object.status.conditions.iter().any(|it| Received::decode(&it.message) == Received::Nothing);
        let is_current = object.status.ready() == "True" && !keeps_target;

        // If its spec reads one of the places, it can get the credentials that are issued up to `declared_until`. That
        // has no limit, unless it keeps its target: then only its first sync is certain to have read anything.
        let is_declared = is_declared_reader(view, object, places, target.namespace == home);
        let first_sync = object.created.filter(|_| keeps_target).map(Timestamp::as_second);
        let declared_until =
            is_declared.then(|| first_sync.map_or(i64::MAX, |it| it.saturating_add(READ_DELAY)));
        Some(Self { id, replaces_earlier_writer, target, read: last_refresh, is_current, declared_until })
    }

    /// The reader for a PushSecret whose template reads the credential. `first` is the time of its creation, if it
    /// never replaces a value.
    pub(crate) fn pushing(
        uid: &str,
        target: ObjectKey,
        read: Timestamp,
        is_current: bool,
        first: Option<Timestamp>,
    ) -> Self {
        let declared_until = Some(first.map_or(i64::MAX, |it| it.as_second().saturating_add(READ_DELAY)));
        Self {
            id: format!("+{}", id(uid)),
            replaces_earlier_writer: false,
            target,
            read: read.as_second(),
            is_current,
            declared_until,
        }
    }

    /// The reader that a GeneratorState lists as `id`, whose Secret `target` may still have the credential although its
    /// ExternalSecret no longer writes it.
    fn departed(id: &str, target: &ObjectKey) -> Self {
        Self {
            id: id.to_owned(),
            replaces_earlier_writer: false,
            target: target.clone(),
            read: i64::MAX,
            is_current: false,
            declared_until: None,
        }
    }

    /// Whether its target is a Secret.
    fn has_secret(&self) -> bool {
        !self.id.starts_with([':', '+'])
    }

    /// The reader IDs among those `recorded` in a GeneratorState that stand for this reader, or for an earlier writer
    /// whose values it replaces.
    fn among<'r>(&self, recorded: &'r BTreeSet<String>) -> impl Iterator<Item = &'r String> {
        let (secret, writer) = self.id.split_once([':', '+']).unwrap_or_default();
        let from = recorded.range::<str, _>((Bound::Included(secret), Bound::Unbounded));
        from.map_while(move |it| Some((it, it.strip_prefix(secret)?)))
            .filter(move |(_, rest)| {
                rest.strip_prefix([':', '+']) == Some(writer)
                    || self.replaces_earlier_writer && rest.starts_with(':')
            })
            .map(|(it, _)| it)
    }
}

/// The ExternalSecrets and PushSecrets of all namespaces that may have read a credential from where it was delivered.
pub(crate) struct Readers(Vec<Reader>);

impl Readers {
    /// Finds the readers of `secret` and of its pushed copies. If `secret` is `None`, this finds the readers of what
    /// the PushSecret `issuer` pushes, or has pushed to its `former` locations.
    pub(crate) fn find(
        view: &View,
        copies: &PushedCopies,
        (namespace, issuer): (&str, &str),
        secret: Option<&str>,
        former: &[Place],
        recorded: &BTreeSet<String>,
    ) -> Self {
        let mut places = copies.places(view, secret, issuer);
        places.extend(secret.map(|name| Place::Secret(ObjectKey::new(namespace, name))));
        places.extend_from_slice(former);
        let mut readers = Self::of(view, &places, (namespace, issuer), recorded);
        readers.0.extend(secret.into_iter().flat_map(|secret| copies.renderers(secret)));
        readers
    }

    /// Finds the readers of `places`, except for the ExternalSecret with the UID `issuer`. A `recorded` Secret that has
    /// lost its writer, as after a rename or under `Orphan`, keeps its values and so stays a reader.
    pub(crate) fn of(
        view: &View,
        places: &[Place],
        (namespace, issuer): (&str, &str),
        recorded: &BTreeSet<String>,
    ) -> Self {
        let all = view.caches.external_secrets.select("", |_, it| (it.uid != issuer).then(|| it.clone()));
        let mut readers =
            Vec::from_iter(all.iter().filter_map(|object| Reader::of(view, object, places, namespace)));

        let continued = BTreeSet::from_iter(readers.iter().flat_map(|reader| reader.among(recorded)));
        let mut left = BTreeMap::<&str, Vec<_>>::new();
        for reader in recorded.iter().filter(|it| !continued.contains(it)) {
            left.entry(reader.split([':', '+']).next().unwrap_or_default()).or_default().push(reader);
        }
        if !left.is_empty() {
            let secrets =
                view.caches.secrets.select("", |key, it| Some((left.get(id(&it.uid))?, key.clone())));
            readers.extend(
                secrets.iter().flat_map(|(ids, target)| ids.iter().map(|id| Reader::departed(id, target))),
            );
        }
        Self(readers)
    }

    /// The IDs of the readers of the credential `state`, or of a new one if that is `None`. Each credential records
    /// them, because a mistyped edit, a deleted store or a moved push hides a reader and leaves its Secret as it is.
    pub(crate) fn ids(&self, state: Option<&Record>) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for reader in self.of_credential(state) {
            // Until the reader has refreshed, its Secret is as its earlier policy or its predecessor has left it.
            let earlier =
                state.filter(|_| !reader.is_current).into_iter().flat_map(|it| reader.among(&it.readers));
            ids.extend(earlier.chain([&reader.id]).cloned());
        }
        ids
    }

    /// The readers that can get the credential `state` by their spec, or that its GeneratorState has recorded.
    fn of_credential<'a>(&'a self, state: Option<&Record>) -> impl Iterator<Item = &'a Reader> {
        self.0.iter().filter(move |reader| {
            Some(state.map_or(i64::MAX, Record::issued_second)) <= reader.declared_until
                || state.is_some_and(|state| reader.among(&state.readers).next().is_some())
        })
    }

    /// A store or a reader that may still have the replaced credential of the GeneratorState `key`, which was delivered
    /// to `secret` or to stores.
    pub(crate) fn holder(
        &self,
        copies: &PushedCopies,
        (key, record): (&ObjectKey, &Record),
        secret: Option<&str>,
    ) -> Option<Hold> {
        if record.left {
            return Some(Hold::Stores { is_for_good: true });
        }
        if let Some(pusher) = secret.and_then(|it| copies.holder(it, &key.name, record)) {
            return Some(Hold::Pushed(pusher.to_owned()));
        }
        match self.lag(record) {
            Lag::None => None,
            Lag::Undated => Some(Hold::Readers),
            Lag::Behind(reader) => Some(Hold::Reader {
                target: reader.clone(),
                who: describe(reader, &key.namespace),
                outlives_namespace: false,
            }),
        }
    }

    /// The Secrets of the readers that may have had the credential `state`.
    pub(crate) fn secrets<'a>(&'a self, state: &Record) -> impl Iterator<Item = &'a ObjectKey> {
        self.later(state).filter(|it| it.has_secret()).map(|it| &it.target)
    }

    /// The readers of the credential `state` that have refreshed since its issue.
    fn later<'a>(&'a self, state: &Record) -> impl Iterator<Item = &'a Reader> {
        self.of_credential(Some(state))
            .filter(|it| state.issued_second() <= it.read.saturating_add(READ_DELAY))
    }

    /// Whether a reader that has refreshed since the issue of `state` may still have that credential.
    pub(crate) fn lag(&self, state: &Record) -> Lag<'_> {
        let mut later = self.later(state);
        let Some(withdrawn) = state.withdrawn else {
            return if later.next().is_some() { Lag::Undated } else { Lag::None };
        };
        // An earlier refresh may have shared a read from before the withdrawal.
        let fresh = withdrawn.as_second().saturating_add_unsigned(WINDOW.as_secs());
        later.find(|it| !it.is_current || it.read <= fresh).map_or(Lag::None, |it| Lag::Behind(&it.target))
    }
}

/// Names `reader` in a message for `namespace`, which must not learn the names of objects in other namespaces.
pub(crate) fn describe(reader: &ObjectKey, namespace: &str) -> String {
    if reader.namespace == namespace {
        format!("the reader {}", reader.name)
    } else {
        "a target in another namespace".to_owned()
    }
}
