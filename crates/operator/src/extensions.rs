//! The features of a manifest that work under Coffer, and not under the External Secrets Operator (ESO).
//!
//! The plan lists the objects that use one, and the hand-back reports them as at risk.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::generators::{EXPIRES, IDENTITY, LOGIN_NAMESPACE};
use coffer_model::annotations::optional::{OPTIONAL, OptionalEntries};
use coffer_model::{Labels, Object};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;
use coffer_runtime::api::{Api, ApiError, ObjectKey};
use serde::Serialize;

use crate::context::view::View;
use crate::generator::settings::Manifest;
use crate::generator::{self, CLUSTER_GENERATORS};

const STS: &str = "STSSessionToken";
/// The fields of [`Feature::OpenBaoLogin`], as JSON pointers.
const OPEN_BAO_FIELDS: [&str; 6] =
    ["/auth/ldap", "/auth/jwt", "/auth/cert", "/auth/iam", "/auth/gcp", "/tls"];

/// A feature that ESO lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Feature {
    /// Entries that may be absent from their store, as listed in `coffer.dev/optional`.
    OptionalEntries,
    /// A generator that reads its login from the namespace in `coffer.dev/login-namespace`.
    CentralLogin,
    /// A short-lived token through `coffer.dev/identity`, `coffer.dev/expires`, or the session of an IAM role.
    ShortLivedToken,
    /// An `openBao` store with a login or a client certificate that ESO has only in `vault`.
    OpenBaoLogin,
}

/// One use of a [`Feature`] by an ExternalSecret, a PushSecret or a store.
#[derive(Debug, Clone, Serialize)]
pub struct Extension {
    /// The object's kind.
    pub kind: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The feature that the object uses.
    pub feature: Feature,
    /// What ESO would do instead. If the feature belongs to a generator, this names that generator.
    pub detail: String,
}

/// An object that is checked for features which ESO lacks.
#[derive(Clone, Copy)]
pub(crate) struct User<'a> {
    pub(crate) kind: &'a str,
    pub(crate) key: &'a ObjectKey,
}

impl User<'_> {
    /// The feature that this object uses through the generator `kind`/`name`, if any. A generator that does not
    /// exist has none.
    pub(crate) async fn through_generator(
        self,
        api: &Api,
        kind: &str,
        name: &str,
    ) -> Result<Option<Extension>, ApiError> {
        let (resource, namespace) = match kind {
            "ClusterGenerator" => (CLUSTER_GENERATORS, ""),
            "Webhook" => (generator::resource("Webhook"), self.key.namespace.as_str()),
            STS => (generator::resource(STS), self.key.namespace.as_str()),
            _ => return Ok(None),
        };
        let object =
            api.get::<Object>(&resource, &ObjectKey::new(namespace, name)).await?.unwrap_or_default();

        let annotations = object.metadata.annotations.unwrap_or_default();
        let manifest =
            Manifest { kind, labels: &Labels::new(), annotations: &annotations, spec: &object.spec };
        let describe = |(feature, effect)| self.extension(feature, format!("{kind}/{name}: {effect}"));
        Ok(feature(manifest).map(describe))
    }

    fn extension(self, feature: Feature, detail: String) -> Extension {
        let ObjectKey { namespace, name } = self.key.clone();
        Extension { kind: self.kind.to_owned(), namespace, name, feature, detail }
    }
}

/// What an ExternalSecret uses itself and through each of its generators, or why a generator could not be read.
pub(crate) async fn of_external_secret(
    api: &Api,
    object: &ExternalSecret,
) -> Vec<Result<Extension, ApiError>> {
    let user = User { kind: EXTERNAL_SECRETS.kind, key: &object.key };
    let mut found = Vec::new();
    if !OptionalEntries::of(&object.annotations).is_empty() {
        let detail = format!(
            "ESO ignores {OPTIONAL}, so an absent entry would fail the sync or trigger the deletion policy"
        );
        found.push(Ok(user.extension(Feature::OptionalEntries, detail)));
    }

    let references = object.spec.iter().flat_map(|spec| spec.generators());
    let generators = BTreeSet::from_iter(references.map(|(_, it)| (&it.kind, &it.name)));
    for (kind, name) in generators {
        found.extend(user.through_generator(api, kind, name).await.transpose());
    }
    found
}

/// The features that the cached stores use.
pub(crate) fn of_stores(view: &View) -> Vec<Extension> {
    let extension = |key: &ObjectKey, store: &Arc<Store>| {
        let (_, spec) = store.provider.as_ref().ok().filter(|(provider, _)| provider == "openBao")?;
        let field = OPEN_BAO_FIELDS.iter().find(|it| spec.pointer(it).is_some())?;
        let field = field[1..].replace('/', ".");
        let detail = format!("ESO's openBao lacks {field}; use the provider vault there");
        Some(User { kind: store.key.kind(), key }.extension(Feature::OpenBaoLogin, detail))
    };
    [&view.caches.secret_stores, &view.caches.cluster_stores].map(|it| it.select("", extension)).concat()
}

/// The feature of a generator, with what ESO would do instead.
fn feature(manifest: Manifest<'_>) -> Option<(Feature, String)> {
    let settings = manifest.settings();
    let exchange = settings.exchange.unwrap_or_default();
    let spec = manifest.generator_spec();
    let logs_in_as_role =
        spec["auth"]["jwt"].is_object() || spec["role"].as_str().is_some_and(|it| !it.is_empty());

    if settings.login_namespace.is_some() {
        let effect = format!("ESO ignores {LOGIN_NAMESPACE}, and would read the login from this namespace");
        Some((Feature::CentralLogin, effect))
    } else if exchange.identity.is_some() {
        Some((Feature::ShortLivedToken, format!("ESO ignores {IDENTITY}, and would send no token")))
    } else if exchange.expires.is_some() {
        let effect = format!("ESO ignores {EXPIRES}, and would replace the token only at the interval");
        Some((Feature::ShortLivedToken, effect))
    } else if manifest.generator_kind() == STS && logs_in_as_role {
        Some((Feature::ShortLivedToken, "ESO cannot return the session of a role".to_owned()))
    } else {
        None
    }
}
