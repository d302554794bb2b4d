//! The fields of the cluster's objects that this build does not know, such as those of a newer ESO.

use std::collections::BTreeMap;

use coffer_model::{Object, ObjectRef};
use coffer_runtime::api::Resource;
use coffer_runtime::events::Recorder;
use parking_lot::Mutex;

/// The objects that have been read and have such fields.
#[derive(Default)]
pub(crate) struct UnknownFields {
    /// A plan has none.
    pub(crate) recorder: Option<Recorder>,
    paths: Mutex<BTreeMap<ObjectRef, Vec<String>>>,
}

impl UnknownFields {
    pub(crate) fn all(&self) -> BTreeMap<ObjectRef, Vec<String>> {
        self.paths.lock().clone()
    }

    pub(crate) fn of(&self, object: &ObjectRef) -> Vec<String> {
        self.paths.lock().get(object).cloned().unwrap_or_default()
    }

    /// Returns the object's name if `paths` are not the ones that it had before.
    pub(crate) fn update(&self, resource: &Resource, object: &Object, paths: &[String]) -> Option<ObjectRef> {
        let name = reference(resource, object);
        (self.paths.lock().insert(name.clone(), paths.to_vec()).as_deref() != Some(paths)).then_some(name)
    }

    pub(crate) fn forget(&self, resource: &Resource, object: &Object) {
        let mut paths = self.paths.lock();
        if !paths.is_empty() {
            paths.remove(&reference(resource, object));
        }
    }
}

fn reference(resource: &Resource, object: &Object) -> ObjectRef {
    let [namespace, name] = [&object.metadata.namespace, &object.metadata.name];
    ObjectRef::new(
        resource.kind,
        namespace.as_deref().unwrap_or_default(),
        name.as_deref().unwrap_or_default(),
    )
}
