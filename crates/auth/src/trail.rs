//! The details that the handlers of a request collect for its audit event.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use coffer_types::names::is_qualified_name;
use parking_lot::Mutex;

/// A handle for adding details to one request's audit event. The default handle is for a request that is not
/// audited, and discards everything at no cost.
#[derive(Clone, Default)]
pub struct Trail(Option<Arc<Mutex<Notes>>>);

/// The details that have been collected for an audit event.
#[derive(Clone, Default)]
pub struct Notes {
    /// Audit annotations, by key.
    pub annotations: BTreeMap<String, String>,
    /// The object's name for a create request, which has it in the body instead of the path.
    pub name: String,
}

impl Trail {
    /// Creates the handle for a request that is audited.
    pub fn kept() -> Self {
        Self(Some(Arc::default()))
    }

    /// Adds an audit annotation. As upstream, the first value of a key is kept, and a key that is not a
    /// qualified name is dropped.
    pub fn annotate(&self, key: impl Display, value: impl FnOnce() -> String) {
        let Some(notes) = &self.0 else { return };
        let key = key.to_string();
        if is_qualified_name(&key).is_empty() {
            notes.lock().annotations.entry(key).or_insert_with(value);
        }
    }

    /// Records the object's name.
    pub fn name(&self, name: &str) {
        if let Some(notes) = &self.0 {
            name.clone_into(&mut notes.lock().name);
        }
    }

    /// Returns everything recorded so far.
    pub fn notes(&self) -> Notes {
        self.0.as_ref().map(|notes| notes.lock().clone()).unwrap_or_default()
    }
}
