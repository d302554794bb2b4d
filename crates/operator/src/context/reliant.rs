//! The objects that work only in a trusted namespace. The operator warns about each once, and the plan lists them.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use coffer_runtime::events::{Recorder, Reference, Severity};
use parking_lot::Mutex;
use serde::Serialize;

/// The most objects for which the operator caches that it has warned about their need for a trusted namespace. No watch
/// reports the deletion of a generator, so the cache is cleared when it grows beyond this, and the operator then warns
/// again.
const MAX_WARNED: usize = 50_000;

/// An object that works only while its namespace is trusted instead of isolated, for example because it uses the
/// operator's identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReliantObject {
    /// Its namespace.
    pub namespace: String,
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The field that needs the trust, and how to do without it.
    pub detail: String,
    /// Whether its namespace is isolated, so that it does not work.
    pub isolated: bool,
}

/// The objects that have been read, and that would not work in an isolated namespace.
#[derive(Default)]
pub(crate) struct ReliantObjects {
    /// Records the warning events. It is `None` if no warnings are wanted.
    pub(crate) recorder: Option<Recorder>,
    found: Mutex<BTreeMap<ObjectRef, ReliantObject>>,
}

impl ReliantObjects {
    pub(crate) fn all(&self) -> Vec<ReliantObject> {
        let mut all = Vec::from_iter(self.found.lock().values().cloned());
        all.sort_by(|one, other| one.namespace.cmp(&other.namespace));
        all
    }

    pub(crate) fn insert(&self, about: &Reference, object: ReliantObject) {
        let key = ObjectRef::new(&about.kind, &about.namespace, &about.name);
        let mut found = self.found.lock();
        let is_new = found.insert(key, object.clone()).as_ref() != Some(&object);
        let Some(recorder) = &self.recorder else { return };
        if MAX_WARNED < found.len() {
            found.clear();
        }
        // In an isolated namespace, the object's error already says this.
        if is_new && !object.isolated {
            let message = format!("it works only while its namespace is trusted: {}", object.detail);
            recorder.record(about, Severity::Warning, "ReliesOnTrust", message);
        }
    }
}
