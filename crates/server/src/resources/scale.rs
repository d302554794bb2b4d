//! Describes the `scale` subresource of a workload or a custom resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_crd::columns::Columns;
use coffer_crd::scale::ScalePaths;
use coffer_types::Value;
use coffer_types::fields::scale::ReplicasPaths;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::validation::kinds::selector_text;

use super::Resource;
use super::info::{Behaviour, ResourceInfo};
use super::printer::Printer;
use super::strategy::Strategy;
use crate::negotiate::Offers;
use crate::wire::Wire;

/// The `scale` subresource of one version of a resource.
pub(crate) struct Scale {
    /// The paths of the object's fields that a Scale exposes.
    pub(crate) paths: ScalePaths,
    /// The path of the replica count in every version of the object, with which `managedFields` are translated between
    /// the object and its Scale.
    pub(crate) managed: Arc<ReplicasPaths>,
    /// The pseudo-resource with which Scales are decoded, encoded and printed. It has no store.
    pub(crate) resource: Resource,
    built_in: bool,
}

impl Scale {
    /// Builds the `scale` subresource of the resource that `object` describes.
    pub(crate) fn new(paths: ScalePaths, managed: Arc<ReplicasPaths>, object: &ResourceInfo) -> Option<Self> {
        let wire = Wire::built_in("autoscaling", "v1", "Scale", None)?;
        let info = ResourceInfo {
            group: "autoscaling".to_owned(),
            version: "v1".to_owned(),
            kind: "Scale".to_owned(),
            subresources: Vec::new(),
            behaviour: Behaviour {
                offers: Offers::BuiltIn,
                go_type: "autoscaling.Scale",
                ..object.behaviour
            },
            ..object.clone()
        };
        let resource = Resource {
            info,
            registry: None,
            wire,
            strategy: Arc::new(NoRules),
            create_only: None,
            create_only_subresources: BTreeMap::new(),
            printer: Printer::Custom(Arc::new(Columns::of_version(&paths.columns()))),
            terminating: false,
            deprecation: None,
            definition_digest: Vec::new(),
            retired: None,
            scale: None,
        };
        Some(Self { paths, managed, resource, built_in: object.behaviour.offers != Offers::Custom })
    }

    /// Builds the `scale` subresource of a built-in kind, if it has one.
    pub(crate) fn built_in(object: &ResourceInfo) -> Option<Self> {
        object.subresource("scale")?;
        let paths = ScalePaths::built_in();
        let mut managed = ReplicasPaths::default();
        managed.insert(object.api_version(), Some(&paths.names()));
        Self::new(paths, Arc::new(managed), object)
    }

    /// Rejects a negative replica count for a built-in kind. For a custom resource, the object's own validation does
    /// that.
    pub(crate) fn validate(&self, replicas: i64) -> FieldErrors {
        let mut errors = FieldErrors::new();
        if self.built_in && replicas < 0 {
            let path = Path::of(&["spec", "replicas"]);
            errors.push(FieldError::invalid(&path, replicas, "must be greater than or equal to 0"));
        }
        errors
    }

    /// Returns the Scale of an object, and whether the object has a desired replica count.
    pub(crate) fn of(&self, object: &Value) -> Result<(Value, bool), String> {
        let (mut scale, found) = self.paths.scale(object)?;
        if let Some(selector) = object.at(&["spec", "selector"]).filter(|_| self.built_in) {
            scale.set_str(&["status", "selector"], &selector_text(selector));
        }
        self.resource.wire.retype(&scale).map(|decoded| (decoded.object, found))
    }
}

/// The defaulting and validation of a Scale. They do nothing, because those of the scaled object apply.
struct NoRules;

impl Strategy for NoRules {
    fn default(&self, _object: &mut Value) {}

    fn prepare_create(&self, _object: &mut Value) {}

    fn validate_create(&self, _object: &Value) -> FieldErrors {
        FieldErrors::new()
    }

    fn prepare_update(&self, _subresource: &str, _new: &mut Value, _old: &Value) {}

    fn validate_update(&self, _subresource: &str, _new: &Value, _old: &Value) -> FieldErrors {
        FieldErrors::new()
    }
}
