//! The ExternalSecrets that may still serve a generated credential, because they read its Secret or a pushed copy.
//! It sends no request, and where two places cannot be told apart, they count as one.

use std::sync::Arc;

use coffer_providers::contract::{Destination, Provider, PushRef, Read};
use coffer_resolver::stores::{Store, WINDOW};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use crate::generator_state::State;
use crate::push_secret::guards;
use crate::view::View;

/// The seconds that a refresh or a push may take from its recorded start until it has read its source.
pub(crate) const READ_DELAY: i64 = 60;

/// Where a credential was delivered.
pub(crate) enum Place {
    Secret(ObjectKey),
    Remote { store: Arc<Store>, key: String },
}

impl Place {
    /// Where a push to `destination` in `store` leads.
    pub(crate) fn pushed(view: &View, store: Arc<Store>, destination: &Destination) -> Self {
        match Backend::of(view, &store).and_then(|backend| backend.secret(destination)) {
            Some(secret) => Self::Secret(secret),
            None => Self::Remote { store, key: destination.remote.key.clone() },
        }
    }

    fn is_read(&self, view: &View, store: &Store, read: Read<'_>) -> bool {
        let Some(reader) = Backend::of(view, store) else { return false };
        let name = match self {
            Self::Secret(secret) => &secret.name,
            Self::Remote { key, .. } => key,
        };
        let key = match read {
            Read::Key(key) if resemble(key, name) => key,
            Read::Find(find) if reader.provider.name_filter(find).admits_any(&[name]) => name,
            _ => return false,
        };
        match self {
            Self::Secret(secret) => {
                let remote = PushRef { key: key.to_owned(), property: String::new() };
                reader.secret(&Destination::new(remote, "", None)).as_ref() == Some(secret)
            }
            Self::Remote { store, .. } => Backend::of(view, store).is_some_and(|writer| {
                match writer.provider.locate(writer.spec, name).zip(reader.provider.locate(reader.spec, key))
                {
                    Some((written, read)) => written == read,
                    None => writer.server() == reader.server(),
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

struct Backend<'a> {
    provider: &'a Arc<dyn Provider>,
    spec: &'a Json,
}

impl<'a> Backend<'a> {
    fn of(view: &'a View, store: &'a Store) -> Option<Self> {
        let (key, spec) = store.provider.as_ref().ok()?;
        Some(Self { provider: view.resolver.connections.provider_by_key(key)?, spec })
    }

    fn secret(&self, destination: &Destination) -> Option<ObjectKey> {
        let mut providers = guards::with_built_in(self.provider);
        let (namespace, name) = providers.find_map(|it| it.kubernetes_secret(self.spec, destination))?;
        Some(ObjectKey::new(namespace, name))
    }

    fn server(&self) -> (&str, Option<String>) {
        (self.provider.key(), self.provider.address(self.spec))
    }
}

/// What the readers mean for a credential that no destination has any more.
pub(super) enum Lag<'a> {
    /// None of them can have it.
    None,
    /// One may have it, and only a refresh after this moment will show that it does not.
    Undated,
    /// This one may have it, and has not refreshed since it was withdrawn.
    Behind(&'a ObjectKey),
}

/// Each reader, with the start of its last successful refresh in seconds since 1970.
pub(super) struct Readers(Vec<(ObjectKey, i64)>);

impl Readers {
    /// Those of `places` in all namespaces, except the ExternalSecret with the UID `issuer`.
    pub(super) fn of(view: &View, places: &[Place], issuer: &str) -> Self {
        let all = view.caches.external_secrets.select("", |_, object| {
            let refreshed = object.status.refresh_time.filter(|_| !object.deleting && object.uid != issuer);
            Some((object.clone(), refreshed?.as_second()))
        });
        let readers = all.into_iter().filter(|(object, _)| {
            object.reads().any(|(store, read)| {
                view.store(&store).is_some_and(|store| places.iter().any(|it| it.is_read(view, &store, read)))
            })
        });
        Self(readers.map(|(object, refreshed)| (object.key.clone(), refreshed)).collect())
    }

    pub(super) fn lag(&self, state: &State) -> Lag<'_> {
        let issued = state.issued.map_or(i64::MIN, Timestamp::as_second);
        let mut later = self.0.iter().filter(|(_, refreshed)| issued <= refreshed.saturating_add(READ_DELAY));
        let Some(withdrawn) = state.withdrawn else {
            return if later.next().is_some() { Lag::Undated } else { Lag::None };
        };
        // An earlier refresh may have shared a read from before the withdrawal.
        let fresh = withdrawn.as_second().saturating_add_unsigned(WINDOW.as_secs());
        later.find(|(_, refreshed)| *refreshed <= fresh).map_or(Lag::None, |(key, _)| Lag::Behind(key))
    }
}
