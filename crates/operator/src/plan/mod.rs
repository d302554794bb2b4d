//! A read-only rehearsal: what this operator would do to the target of each ExternalSecret, and in the
//! stores of each PushSecret.
//!
//! It reads the cluster and the stores. It changes no object, runs no generator and reports no value. A Secret whose
//! read could issue a credential is unknown.
//!
//! A Secret that would get or lose its controller shows `/ownerReferences` as a change. An immutable Secret is
//! unchanged, and the detail says if it keeps other values.
//!
//! A plan of one namespace lists the cluster kinds only if the namespace has a child, and ignores cluster-scoped kinds
//! that Coffer lacks.
//!
//! A `--namespace` that does not exist is empty, and gives exit code 0, with a warning on stderr if the caller may read
//! namespaces. With `--namespace` before `plan`, the plan does not cover the parents. A parent may still hold back a
//! child that the plan lists as removed. The users of a ClusterGenerator with `conditions` are unknown unless the
//! caller may list namespaces.
//!
//! Generated values come from the record or the target. A template that mixes values of a store with opaque ones is
//! unknown.

mod credentials;
mod difference;
mod fields;
mod generators;
mod own_secrets;
mod push;
mod rehearse;

use std::sync::Arc;

use coffer_resolver::{CLUSTER_SECRET_STORES, EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey, SECRETS};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use serde::Serialize;

pub use self::fields::UnknownField;
use self::own_secrets::Demands;
pub use self::own_secrets::OwnSecrets;
use crate::api::lookup::list;
pub use crate::cluster::planned::{ChildChange, ChildEntry};
use crate::context::caches::{keep_namespace, keep_secret, keep_store};
use crate::context::metrics::Metrics;
pub use crate::context::reliant::ReliantObject;
use crate::context::view::View;
use crate::credential::observe::login;
pub use crate::extensions::{Extension, Feature};
use crate::generator::CLUSTER_GENERATORS;
pub use crate::push_secret::planned::{Action, Effect, PushEntry};
use crate::{OperatorConfig, cluster, config, extensions};

/// What the operator would do to one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// The target stays as it is.
    Unchanged,
    /// The target would be created or updated.
    WouldChange,
    /// The target would be deleted.
    WouldBeDeleted,
    /// It needs a provider, generator, field or setting that this operator does not have.
    Unsupported,
    /// A read or a template failed. The operator would leave the target alone and report the same error.
    Unknown,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Unchanged => "unchanged",
            Self::WouldChange => "would change",
            Self::WouldBeDeleted => "would be deleted",
            Self::Unsupported => "unsupported",
            Self::Unknown => "unknown",
        })
    }
}

/// The result for one ExternalSecret.
#[derive(Debug, Clone, Serialize)]
pub struct Entry {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The name of its target.
    pub target: String,
    /// What would happen.
    pub verdict: Verdict,
    /// The keys that would be added, changed or removed. Other fields appear as `labels/NAME`, `annotations/NAME`
    /// or `/type`.
    pub keys: Vec<String>,
    /// The cause, or what could not be compared. May be empty.
    pub detail: String,
}

/// The result of `coffer operator plan`: what this operator would do to all ExternalSecrets and PushSecrets.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The ExternalSecrets, sorted by namespace and name.
    pub items: Vec<Entry>,
    /// The PushSecrets, sorted by namespace and name.
    pub push_secrets: Vec<PushEntry>,
    /// Why the PushSecrets are unknown, if they or their stores could not be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push_secrets_unknown: Option<String>,
    /// What ClusterExternalSecrets and ClusterPushSecrets would change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<ChildEntry>,
    /// Why the changes of ClusterExternalSecrets and ClusterPushSecrets are unknown, if they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub children_unknown: Option<String>,
    /// The fields that this operator would ignore, sorted by kind and name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_fields: Vec<UnknownField>,
    /// The namespaces that reject the operator's own Secrets, or could not be checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_secrets: Vec<OwnSecrets>,
    /// The namespaces in which the caller may not check the operator's own Secrets, and the switch writes none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_secrets_not_checked: Vec<OwnSecrets>,
    /// The objects that work only in a trusted namespace, sorted by namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relies_on_trust: Vec<ReliantObject>,
    /// Whether there is a credential that the operator would have to revoke some day.
    #[serde(skip)]
    pub has_credentials: bool,
    /// Why the issued credentials are unknown, if their GeneratorStates could not be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_unknown: Option<String>,
    /// The labels and annotations that are meant for Coffer and would have no effect, sorted by kind and name, and then
    /// the objects whose next generated value has another form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The uses of features that the External Secrets Operator lacks: those of ExternalSecrets, then of PushSecrets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<Extension>,
}

/// A label or annotation that this operator would warn about, or a change in the form of a generated value.
#[derive(Debug, Clone, Serialize)]
pub struct Warning {
    /// The object's kind.
    pub kind: String,
    /// Its namespace, or "".
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What is wrong, and what to do.
    pub message: String,
}

/// A SecretStore that would send a proof of the caller's identity to an address that its author has chosen.
#[derive(Debug, Clone)]
pub struct Borrower {
    /// The store.
    pub store: ObjectKey,
    /// Its address, or the name of its provider.
    pub address: String,
}

/// Decides whether SecretStores may use the caller's identity, before any store is contacted.
pub type Consent = Box<dyn FnOnce(Vec<Borrower>) -> BoxFuture<'static, bool> + Send>;

impl Report {
    /// Whether every kind of object that can rely on trust could be listed.
    pub fn knows_all_reliance(&self) -> bool {
        self.push_secrets_unknown.is_none() && self.credentials_unknown.is_none()
    }

    /// Whether the target of every ExternalSecret stays as it is, no push would be held, no field would be ignored,
    /// the operator's own Secrets are admitted, isolation stops nothing, and everything could be listed.
    pub fn is_unchanged(&self) -> bool {
        self.items.iter().all(|entry| entry.verdict == Verdict::Unchanged)
            && self.push_secrets.iter().flat_map(|entry| &entry.push).all(|it| it.action != Action::Blocked)
            && self.own_secrets.is_empty()
            && self.relies_on_trust.iter().all(|it| !it.isolated)
            && self.unknown_fields.is_empty()
            && self.knows_all_reliance()
            && self.children_unknown.is_none()
            && self.children.iter().all(|child| child.kind != EXTERNAL_SECRETS.kind)
    }
}

/// Works out what this operator would do to the ExternalSecrets and PushSecrets, and changes nothing. `consent` decides
/// whether SecretStores may use the caller's identity. If not, the result for those that need it is unknown.
///
/// It covers `config.namespace`, or all namespaces. Unlike in the operator, a namespace excludes ClusterSecretStores
/// only if their reconciler is turned off too.
///
/// # Errors
/// If ExternalSecrets, stores or Secrets cannot be listed.
pub fn run(mut config: OperatorConfig, consent: Consent) -> BoxFuture<'static, Result<Report, ApiError>> {
    let namespace = std::mem::take(&mut config.namespace);
    // The stores' conditions are another operator's opinion. The rehearsal validates them itself.
    let validate_stores = std::mem::take(&mut config.enable_flood_gate);
    let api = Api::new(config.client.clone());
    let view = config::view(&config, api, Arc::new(Metrics::new(&config.metrics)), config::Role::Command);

    async move {
        // Fill the caches. Before any store is contacted, ask for consent about the borrowers: the SecretStores that
        // would send the caller's identity elsewhere.
        list_all(&view, &namespace).await?;
        let borrowers = note_stores(&view).await;
        if !consent(borrowers).await {
            view.resolver.connections.withhold_identity();
        }

        // Rehearse the next refresh of each ExternalSecret: work out its result without writing anything.
        let objects = view.caches.external_secrets.select("", |_, object| Some(object.clone()));
        let rehearsal = rehearse::Rehearsal::new(&view, validate_stores);
        let entries = futures::stream::iter(0..objects.len()).map(|index| rehearsal.entry(&objects[index]));
        let mut items: Vec<Entry> = entries.buffered(config.concurrent.max(1)).collect().await;
        for (object, entry) in objects.iter().zip(&mut items) {
            fields::mark_unsupported(&view, object, entry);
        }

        // Note which login checks isolation would forbid, and collect the extensions: the features in use that ESO
        // lacks.
        let mut extensions = Vec::new();
        let mut changed_generators = Vec::new();
        for object in &objects {
            if view.manages(object) {
                login::rehearse(&view, object).await;
                changed_generators.extend(Box::pin(generators::of_external_secret(&view, object)).await);
                // The verdict already names a generator that cannot be read.
                let used = extensions::of_external_secret(&view.api, object).await;
                extensions.extend(used.into_iter().flatten());
            }
        }

        // Rehearse the PushSecrets. `demands` collects the Secrets that the operator would create for both kinds, to
        // check them against quotas and policies.
        let mut demands = Demands::default();
        objects.iter().for_each(|object| demands.add_external_secret(&view, object));
        let pushes = push::run(
            &view,
            &namespace,
            config.concurrent.max(1),
            &mut demands,
            (&mut extensions, &mut changed_generators),
        )
        .await;
        extensions.extend(extensions::of_stores(&view));
        let credentials = credentials::note(&view, &namespace).await;
        view.resolver.connections.close().await;
        let push_secrets_unknown = pushes.as_ref().err().map(|error| error.message.clone());

        // Find the children that the cluster kinds would create, update or remove, and assemble the report.
        let children = if has_cluster_stores(&view, &namespace) {
            cluster::pending::changes(&view, &namespace).await
        } else {
            Ok(Vec::new())
        };
        let (own_secrets, own_secrets_not_checked) = demands.check(&view).await;
        Ok(Report {
            items,
            push_secrets: pushes.unwrap_or_default(),
            push_secrets_unknown,
            children_unknown: children.as_ref().err().map(|error| error.message.clone()),
            children: children.unwrap_or_default(),
            unknown_fields: fields::all(&view),
            own_secrets,
            own_secrets_not_checked,
            relies_on_trust: view.reliant_objects.all(),
            has_credentials: credentials.as_ref().is_ok_and(|it| *it),
            credentials_unknown: credentials.err().map(|error| error.message),
            warnings: [warnings(&view), changed_generators].concat(),
            extensions,
        })
    }
    .boxed()
}

fn warnings(view: &View) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for (object, messages) in view.name_warnings.all() {
        warnings.extend(messages.into_iter().map(|message| Warning {
            kind: object.kind.clone(),
            namespace: object.namespace.clone().unwrap_or_default(),
            name: object.name.clone(),
            message,
        }));
    }
    warnings
}

/// Notes which SecretStores would not work in an isolated namespace, and returns those that would send the caller's
/// identity elsewhere.
async fn note_stores(view: &View) -> Vec<Borrower> {
    let mut borrowers = Vec::new();
    for store in view.caches.secret_stores.select("", |_, store| view.is_ours(store).then(|| store.clone())) {
        if view.note_store(&store).await
            && let Ok((provider, spec)) = view.resolver.connections.provider(&store)
        {
            let address = provider.address(&spec).unwrap_or_else(|| provider.key().to_owned());
            borrowers
                .push(Borrower { store: ObjectKey::new(&store.key.namespace, &store.key.name), address });
        }
    }
    borrowers
}

/// Whether the rehearsed operator uses cluster-scoped objects. One that is limited to `namespace` does not.
fn has_cluster_stores(view: &View, namespace: &str) -> bool {
    namespace.is_empty() || view.settings.cluster_stores
}

/// Fills the caches with what the ExternalSecrets in `namespace` need.
async fn list_all(view: &View, namespace: &str) -> Result<(), ApiError> {
    let caches = &view.caches;
    let keep = |object| caches.keep_external_secret(object, &view.resolver.engine);
    list(view, &EXTERNAL_SECRETS, namespace, &caches.external_secrets, keep).await?;
    list(view, &SECRET_STORES, namespace, &caches.secret_stores, keep_store).await?;
    let mut specs = caches.external_secrets.select("", |_, object| object.spec.clone().ok()).into_iter();
    if specs.any(|spec| spec.generators().any(|(_, it)| it.kind == CLUSTER_GENERATORS.kind)) {
        list_namespaces_for_generators(view).await?;
    }

    // Cluster-wide permissions are needed only if a ClusterSecretStore is in use.
    let users =
        caches.external_secrets.select("", |_, object| object.stores().into_iter().find(|key| key.cluster));
    if users.is_empty() || !has_cluster_stores(view, namespace) {
        return list(view, &SECRETS, namespace, &caches.secrets, keep_secret).await;
    }
    list(view, &CLUSTER_SECRET_STORES, "", &caches.cluster_stores, keep_store).await?;
    list(view, &NAMESPACES, "", &caches.namespaces, keep_namespace).await?;
    list(view, &SECRETS, "", &caches.secrets, keep_secret).await
}

/// Lists the namespaces, which only a ClusterGenerator with `conditions` needs. A denial is no error: the results
/// for the users of such a generator are then unknown.
async fn list_namespaces_for_generators(view: &View) -> Result<(), ApiError> {
    match list(view, &NAMESPACES, "", &view.caches.namespaces, keep_namespace).await {
        Err(error) if error.code == 403 => Ok(()),
        result => result,
    }
}
