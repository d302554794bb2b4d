//! A custom object that is ready to be sent.

use bytes::Bytes;
use coffer_types::codec::transcode;

use crate::kv::Revision;

/// The JSON of a custom object without its `resourceVersion`, and the offset at which that belongs.
pub struct PreparedJson {
    json: Bytes,
    revision_offset: usize,
}

impl PreparedJson {
    /// Takes compact JSON with sorted keys. Returns `None` if its metadata has no name.
    pub fn new(json: Bytes) -> Option<Self> {
        let revision_offset = transcode::revision_offset(&json)?;
        Some(Self { json, revision_offset })
    }

    /// The object without its `resourceVersion`.
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    /// Appends the object with its `resourceVersion`.
    pub fn append(&self, revision: Revision, out: &mut Vec<u8>) {
        transcode::insert_revision(self.json.split_at(self.revision_offset), revision, out);
    }
}
