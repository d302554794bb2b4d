//! Reads all that a running store holds.

use bytes::Bytes;
use coffer_store::kv::{KeyValue, Kv, KvError, RangeRequest, Revision, prefix_end};

/// How many copies are read at once.
const PAGE: i64 = 500;

/// All keys below a prefix, page by page.
pub(crate) struct Pages {
    /// `None` after the last page.
    start: Option<Bytes>,
    end: Bytes,
    keys_only: bool,
    /// 0 until the first page.
    pub(crate) revision: Revision,
}

impl Pages {
    pub(crate) fn new(root: &str, keys_only: bool) -> Self {
        let start = Bytes::copy_from_slice(root.as_bytes());
        Self { end: prefix_end(&start), start: Some(start), keys_only, revision: 0 }
    }

    /// The next page, and how many copies are left after it.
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
            answer => answer,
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
