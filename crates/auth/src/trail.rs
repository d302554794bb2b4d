//! What a request leaves on its way for the audit log.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use coffer_types::names::is_qualified_name;
use parking_lot::Mutex;

/// A handle on the notes of one request. The default is that of a request which is not logged, and costs nothing.
#[derive(Clone, Default)]
pub struct Trail(Option<Arc<Mutex<Notes>>>);

/// What was noted.
#[derive(Clone, Default)]
pub struct Notes {
    /// Audit annotations, by key.
    pub annotations: BTreeMap<String, String>,
    /// The name in the body of a creation, whose path has none.
    pub name: String,
}

impl Trail {
    /// That of a request which is logged.
    pub fn kept() -> Self {
        Self(Some(Arc::default()))
    }

    /// Notes an annotation. As upstream, the first value of a key stays, and a key that is no qualified name is dropped.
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
