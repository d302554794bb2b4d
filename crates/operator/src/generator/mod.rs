//! Resolves a `generatorRef` to the generator's spec and its implementation.

mod calls;
mod cluster;
mod entries;
pub(crate) mod settings;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use coffer_model::eso::generator::{GROUP, GeneratorRef, VERSION, group_of};
use coffer_model::{Labels, Object, eso};
use coffer_providers::contract::{
    Author, Generator, GeneratorKind, ProviderContext, ProviderError, Relation, SecretMap,
};
use coffer_providers::login::Outcome;
use coffer_runtime::api::{ApiError, ObjectKey, Resource};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

pub(crate) use self::entries::{Generators, resolve_all};
use self::settings::{Manifest, Settings};
use crate::context::view::View;
use crate::crd::unknown_fields;

pub(crate) const CLUSTER_GENERATORS: Resource =
    Resource::cluster(GROUP, VERSION, "clustergenerators", "ClusterGenerator");

/// Names a generator in the namespace of a GeneratorState, or a ClusterGenerator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct GeneratorName {
    pub(crate) kind: String,
    pub(crate) name: String,
}

impl From<GeneratorName> for GeneratorRef {
    fn from(generator: GeneratorName) -> Self {
        Self { kind: generator.kind, name: generator.name, ..Self::default() }
    }
}

/// A spec as its kind has parsed it.
struct Parsed {
    kind: GeneratorKind,
    generator: Result<Arc<dyn Generator>, ProviderError>,
}

impl Parsed {
    fn new(kind: GeneratorKind, spec: &Json) -> Arc<Self> {
        Arc::new(Self { generator: kind.parse(spec), kind })
    }
}

/// A generator resource and its implementation.
#[derive(Clone)]
pub(crate) struct Resolved {
    parsed: Arc<Parsed>,
    /// The generator's `apiVersion`, `kind` and `spec`, as a GeneratorState stores them.
    pub(crate) resource: Json,
    /// The object that the generator was read from. `None` if it is from a GeneratorState.
    pub(crate) name: Option<GeneratorName>,
    /// Whether the generator's references can name other namespaces. Only [`cluster`] sets this.
    shares_administrator: bool,
    /// Whether the spec is known to be that of a ClusterGenerator, which an administrator wrote.
    is_cluster_wide: bool,
    /// The settings from the generator's annotations. They are empty if it is from a GeneratorState.
    settings: Box<Settings>,
}

impl Resolved {
    fn new(kind: GeneratorKind, spec: &Json, settings: Settings) -> Self {
        let parsed = Parsed::new(kind, spec);
        let kind = parsed.kind.name;
        let resource = json!({"apiVersion": resource(kind).api_version(), "kind": kind, "spec": spec});
        Self {
            parsed,
            resource,
            name: None,
            shares_administrator: false,
            is_cluster_wide: false,
            settings: Box::new(settings),
        }
    }

    /// The generator that a GeneratorState has recorded in its `spec.resource`. `None` if its kind is unknown.
    pub(crate) fn recorded(view: &View, resource: &Json) -> Option<Self> {
        Some(Self {
            parsed: Parsed::new(implementation(view, resource["kind"].as_str()?)?, &resource["spec"]),
            resource: resource.clone(),
            name: None,
            shares_administrator: false,
            is_cluster_wide: false,
            settings: Box::default(),
        })
    }

    pub(crate) fn is_cluster_wide(&self) -> bool {
        self.is_cluster_wide
    }

    /// Gives the generator an administrator's authority. The caller must have proof that a ClusterGenerator had its
    /// spec.
    pub(crate) fn cluster_wide(self) -> Self {
        Self { is_cluster_wide: true, ..self }
    }

    /// Whether the generator `present` can act on a credential that this one has issued, and on which server.
    pub(crate) fn relation(&self, present: &Self) -> Relation {
        if self.kind() != present.kind() {
            return Relation::Unrelated;
        }
        self.parsed.kind.relation(self.spec(), present.spec())
    }

    /// The generator's kind. For a ClusterGenerator, this is the kind that it wraps.
    pub(crate) fn kind(&self) -> &'static str {
        self.parsed.kind.name
    }

    pub(crate) fn spec(&self) -> &Json {
        &self.resource["spec"]
    }

    /// Whether a new password of this generator ends the present one.
    pub(crate) fn changes_in_place(&self) -> bool {
        self.properties().changes_in_place
    }

    /// A digest of the spec, if the generator calls a service. An edit can then mean another server or account.
    pub(crate) fn digest(&self) -> Option<String> {
        (!is_local(self.kind())).then(|| coffer_model::hash::text_hash(&self.resource.to_string()))
    }

    /// Whether this generator and `other` would log in and act alike.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.resource == other.resource
            && self.is_cluster_wide == other.is_cluster_wide
            && self.shares_administrator == other.shares_administrator
            && self.settings == other.settings
    }

    /// Adds the generator's authority and settings to the `context` of the namespace that uses it.
    pub(crate) fn context(&self, context: &ProviderContext) -> ProviderContext {
        let mut context = if self.is_cluster_wide {
            context.with_author(Author::Administrator)
        } else {
            context.with_spec(self.kind(), self.spec())
        };
        if let Some(namespace) = &self.settings.login_namespace {
            context = context.with_login_namespace(namespace);
        }
        if let Some(exchange) = &self.settings.exchange {
            context = context.with_exchange(exchange.clone());
        }
        if self.shares_administrator { context.with_cluster_scope() } else { context }
    }

    /// Tries to log in with `values`, which this generator has issued. `None` if it has no check.
    pub(crate) async fn check(&self, values: &SecretMap, context: &ProviderContext) -> Option<Outcome> {
        let checked = self.check_login(values, &self.context(context)).await;
        checked.unwrap_or_else(|error| Some(Outcome::Unreachable(error.to_string())))
    }

    /// Whether the generator's controller class lets this operator use it.
    pub(crate) fn is_ours(&self, view: &View) -> bool {
        let class = self.resource["spec"]["controller"].as_str().unwrap_or_default();
        view.resolver.accepts_class(class)
    }
}

/// Whether a generator of this kind creates its values without calling a service.
pub(crate) fn is_local(kind: &str) -> bool {
    ["Fake", "MFA", "Password", "SSHKey", "UUID"].contains(&kind)
}

/// Why a `generatorRef` cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Unresolved {
    #[error("unable to get generator: {0}")]
    Unsupported(String),
    #[error("unable to get generator: {0}")]
    Failed(String),
    #[error("unable to get generator: {0}")]
    Api(ApiError),
    #[error("unable to get generator: {0}")]
    Invalid(#[from] eso::SpecError),
}

impl From<Unresolved> for String {
    fn from(error: Unresolved) -> Self {
        error.to_string()
    }
}

/// Reads the generator that `reference` names for an object in `namespace`.
pub(crate) async fn resolve(
    view: &View,
    namespace: &str,
    reference: &GeneratorRef,
) -> Result<Resolved, Unresolved> {
    reference.check_version()?;
    let resolved = if reference.kind == CLUSTER_GENERATORS.kind {
        cluster::resolve(view, namespace, &reference.name).await?
    } else {
        let generator = find(view, &reference.kind, "generatorRef")?;
        let (spec, settings) =
            read_manifest(view, &resource(generator.name), &ObjectKey::new(namespace, &reference.name))
                .await?;
        Resolved::new(generator, &spec, settings)
    };
    let name = GeneratorName { kind: reference.kind.clone(), name: reference.name.clone() };
    Ok(Resolved { name: Some(name), ..resolved })
}

/// The implementation of `kind`. `named_by` is the field or object that names the kind, for the error message.
fn find(view: &View, kind: &str, named_by: &str) -> Result<GeneratorKind, Unresolved> {
    implementation(view, kind)
        .ok_or_else(|| Unresolved::Unsupported(format!("{named_by} has unknown kind {kind}")))
}

fn implementation(view: &View, kind: &str) -> Option<GeneratorKind> {
    view.settings.generators.iter().find(|generator| generator.name == kind).cloned()
}

/// The resource of a generator kind. Its static plural is allocated once per implemented kind.
pub(crate) fn resource(kind: &'static str) -> Resource {
    static PLURALS: LazyLock<Mutex<HashMap<&str, &str>>> = LazyLock::new(Mutex::default);
    let plural = *PLURALS.lock().entry(kind).or_insert_with(|| format!("{}s", kind.to_lowercase()).leak());
    Resource::namespaced(group_of(kind), VERSION, plural, kind)
}

/// The spec of a generator, and the settings in its annotations.
async fn read_manifest(
    view: &View,
    resource: &Resource,
    key: &ObjectKey,
) -> Result<(Json, Settings), Unresolved> {
    match view.api.get::<Object>(resource, key).await {
        Ok(Some(object)) if let Some(problem) = object.problem => {
            Err(Unresolved::Failed(problem.to_string()))
        }
        Ok(Some(object)) if object.metadata.name.is_some() => {
            view.note_unknown_fields(resource, &object);
            let name = unknown_fields::reference(resource, &object);
            if let Some(hold) = view.unknown_fields.holds.of_login(resource, &name, &object.spec).await {
                return Err(Unresolved::Failed(hold.to_string()));
            }
            if resource.namespaced && !is_local(resource.kind) {
                let uid = object.metadata.uid.as_deref().unwrap_or_default();
                let about = crate::api::object::reference(resource, key, uid);
                view.note_spec(&about, resource.kind, &object.spec).await;
            }
            let settings = checked_settings(view, resource, &object)?;
            Ok((object.spec, settings))
        }
        Ok(_) => {
            Err(Unresolved::Failed(format!("{}.{} {:?} not found", resource.kind, resource.group, key.name)))
        }
        Err(error) => Err(Unresolved::Api(error)),
    }
}

/// Warns about the settings of a generator that have no effect, and fails for one that is invalid.
fn checked_settings(view: &View, resource: &Resource, object: &Object) -> Result<Settings, Unresolved> {
    let none = Labels::new();
    let manifest = Manifest {
        kind: resource.kind,
        labels: object.metadata.labels.as_ref().unwrap_or(&none),
        annotations: object.metadata.annotations.as_ref().unwrap_or(&none),
        spec: &object.spec,
    };
    let (errors, harmless): (Vec<_>, Vec<_>) = manifest.mistakes().into_iter().partition(|it| it.is_error);
    let ignored =
        manifest.ignored_namespaces().into_iter().map(|it| format!("{}; {}", it.message, it.remedy));
    view.note_warnings(resource, object, harmless.iter().map(ToString::to_string).chain(ignored));

    let Some(error) = errors.first() else { return Ok(manifest.settings()) };
    let name = object.metadata.name.as_deref().unwrap_or_default();
    Err(Unresolved::Failed(format!("{} {name:?}: {error}", resource.kind)))
}
