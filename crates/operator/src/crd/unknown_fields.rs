//! The fields of the cluster's objects that this build does not know, such as those of a newer ESO.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_model::{Object, ObjectRef};
use coffer_resolver::fields::FieldHolds;
use coffer_runtime::api::Resource;
use coffer_runtime::events::Recorder;
use parking_lot::Mutex;

/// The unknown fields of each object that has been read.
pub(crate) struct UnknownFields {
    /// Records the warning events. It is `None` in `coffer operator plan`.
    pub(crate) recorder: Option<Recorder>,
    pub(crate) holds: Arc<FieldHolds>,
    paths: Mutex<BTreeMap<ObjectRef, Vec<String>>>,
}

impl UnknownFields {
    pub(crate) fn new(holds: Arc<FieldHolds>) -> Self {
        Self { recorder: None, holds, paths: Mutex::default() }
    }

    /// Stops listing those unknown fields of stores that merely have their default in the installed CRD.
    pub(crate) async fn forget_defaults(&self) {
        let stores = Vec::from_iter(self.holds.specs.lock().keys().cloned());
        for store in stores {
            match self.holds.of_writes(&store).await {
                Some(hold) => self.paths.lock().insert(store, Vec::from_iter(hold.paths)),
                None => self.paths.lock().remove(&store),
            };
        }
    }

    pub(crate) fn all(&self) -> BTreeMap<ObjectRef, Vec<String>> {
        self.paths.lock().clone()
    }

    pub(crate) fn of(&self, object: &ObjectRef) -> Vec<String> {
        self.paths.lock().get(object).cloned().unwrap_or_default()
    }

    /// Stores `paths` as the unknown fields of `object`. Returns its name if they differ from the ones that it had
    /// before.
    pub(crate) fn update(&self, resource: &Resource, object: &Object, paths: &[String]) -> Option<ObjectRef> {
        let name = reference(resource, object);
        (self.paths.lock().insert(name.clone(), paths.to_vec()).as_deref() != Some(paths)).then_some(name)
    }

    pub(crate) fn forget(&self, resource: &Resource, object: &Object) {
        let mut paths = self.paths.lock();
        if !paths.is_empty() {
            let name = reference(resource, object);
            paths.remove(&name);
            self.holds.specs.lock().remove(&name);
        }
    }
}

pub(crate) fn reference(resource: &Resource, object: &Object) -> ObjectRef {
    let [namespace, name] = [&object.metadata.namespace, &object.metadata.name];
    ObjectRef::new(
        resource.kind,
        namespace.as_deref().unwrap_or_default(),
        name.as_deref().unwrap_or_default(),
    )
}
