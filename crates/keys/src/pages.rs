//! Reads all keys below a prefix from a running store.

use bytes::Bytes;
use coffer_store::kv::{KeyValue, Kv, KvError, RangeRequest, Revision, prefix_end};

/// How many keys are read in one request.
const PAGE: i64 = 500;

/// Reads the keys below a prefix page by page, at one revision for as long as the store has not compacted it.
pub(crate) struct Pages {
    /// The first key of the next page; `None` after the last page.
    start: Option<Bytes>,
    end: Bytes,
    keys_only: bool,
    /// The revision that is being read; 0 until the first page.
    pub(crate) revision: Revision,
}

impl Pages {
    pub(crate) fn new(root: &str, keys_only: bool) -> Self {
        let start = Bytes::copy_from_slice(root.as_bytes());
        Self { end: prefix_end(&start), start: Some(start), keys_only, revision: 0 }
    }

    /// Returns the next page, and how many keys are left after it.
    pub(crate) async fn next(&mut self, kv: &dyn Kv) -> Result<Option<(Vec<KeyValue>, u64)>, KvError> {
        let Some(start) = self.start.take() else { return Ok(None) };
        let request = RangeRequest {
            start,
            end: self.end.clone(),
            revision: self.revision,
            limit: PAGE,
            keys_only: self.keys_only,
            ..RangeRequest::default()
        };
        let found = match kv.range(request.clone()).await {
            Err(KvError::Compacted(_)) if self.revision != 0 => {
                self.revision = 0;
                kv.range(RangeRequest { revision: 0, ..request }).await
            }
            result => result,
        }?;

        if self.revision == 0 {
            self.revision = found.revision;
        }
        if let Some(last) = found.items.last().filter(|_| found.more) {
            let mut next = last.key.to_vec();
            next.push(0);
            self.start = Some(Bytes::from(next));
        }
        let left = u64::try_from(found.count).unwrap_or(0).saturating_sub(found.items.len() as u64);
        Ok(Some((found.items, left)))
    }
}
