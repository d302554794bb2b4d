//! A custom object that is ready to be sent.

use std::sync::OnceLock;

use bytes::Bytes;
use coffer_types::codec::transcode;

use crate::kv::Revision;

/// The JSON of a custom object without its `resourceVersion`, and the offset at which that belongs.
pub struct PreparedJson {
    json: Bytes,
    revision_offset: usize,
    selectable: OnceLock<Box<[String]>>,
}

impl PreparedJson {
    /// Wraps compact JSON with sorted keys. Returns `None` if its metadata has no name.
    pub fn new(json: Bytes) -> Option<Self> {
        let revision_offset = transcode::revision_offset(&json)?;
        Some(Self { json, revision_offset, selectable: OnceLock::new() })
    }

    /// Returns the object's JSON without its `resourceVersion`.
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    /// Returns the values of the version's selectable fields. Few clients select by them, so `compute` runs on first
    /// use.
    pub fn selectable(&self, compute: impl FnOnce() -> Box<[String]>) -> &[String] {
        self.selectable.get_or_init(compute)
    }

    /// Appends the object's JSON to `out`, with `revision` inserted as its `resourceVersion`.
    pub fn append(&self, revision: Revision, out: &mut Vec<u8>) {
        transcode::insert_revision(self.json.split_at(self.revision_offset), revision, out);
    }
}
