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
    /// Takes compact JSON with sorted keys. Returns `None` if its metadata has no name.
    pub fn new(json: Bytes) -> Option<Self> {
        let revision_offset = transcode::revision_offset(&json)?;
        Some(Self { json, revision_offset, selectable: OnceLock::new() })
    }

    /// The object without its `resourceVersion`.
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    /// The values of the version's selectable fields. Few clients select by them, so they are found on demand.
    pub fn selectable(&self, find_out: impl FnOnce() -> Box<[String]>) -> &[String] {
        self.selectable.get_or_init(find_out)
    }

    /// Appends the object with its `resourceVersion`.
    pub fn append(&self, revision: Revision, out: &mut Vec<u8>) {
        transcode::insert_revision(self.json.split_at(self.revision_offset), revision, out);
    }
}
