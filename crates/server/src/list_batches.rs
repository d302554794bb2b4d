//! A large list in JSON or YAML that is rendered a few items at a time.
//!
//! Each batch is rendered as a whole document of its own. All of those have the same text around their items, so the
//! list is the head of the first, the items of all, and the tail of the last. That works for every shape, including
//! Tables and indented JSON, and gives the bytes that rendering the whole page would.

use std::sync::Arc;

use coffer_store::registry::{List, Stored};
use coffer_types::Status;

/// How many bytes of stored objects are rendered at a time when a large list is streamed.
const BATCH_BYTES: usize = 48 * 1024;

/// Renders a page as a whole document.
pub(crate) type Render = Box<dyn Fn(&List) -> Result<Vec<u8>, Status> + Send>;

/// The punctuation around the items of a list in one output format, with which separately rendered batches are joined.
pub(crate) struct Syntax {
    /// The bytes that an empty array has where the first item would start.
    empty: &'static [u8],
    separator: &'static [u8],
    /// What follows the last item.
    close: &'static [u8],
}

impl Syntax {
    pub(crate) const JSON: Self = Self { empty: b"]", separator: b",", close: b"]" };
    pub(crate) const INDENTED_JSON: Self = Self { empty: b"]", separator: b",", close: b"\n  ]" };
    pub(crate) const YAML: Self = Self { empty: b" []", separator: b"", close: b"" };
}

/// Renders a non-empty page of a list one batch at a time.
pub(crate) struct Batches {
    /// The page's metadata, with the items of the current batch.
    batch: List,
    rest: std::vec::IntoIter<Arc<Stored>>,
    render: Render,
    syntax: Syntax,
    /// The text before and after the items, once the first batch is written.
    around: Option<(Vec<u8>, Vec<u8>)>,
}

impl Batches {
    pub(crate) fn new(mut page: List, syntax: Syntax, render: Render) -> Self {
        let rest = std::mem::take(&mut page.items).into_iter();
        Self { batch: page, rest, render, syntax, around: None }
    }

    /// Appends the next batch to `out`, and returns whether another one follows.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) -> Result<bool, Status> {
        let document = self.render_next()?;
        let (head, tail) = match &self.around {
            Some(around) => {
                out.extend_from_slice(self.syntax.separator);
                around
            }
            None => {
                let around = self.find_around(&document)?;
                out.extend_from_slice(&around.0);
                &*self.around.insert(around)
            }
        };

        let items = document.strip_prefix(&head[..]).and_then(|rest| rest.strip_suffix(&tail[..]));
        out.extend_from_slice(items.ok_or_else(mismatch)?);
        let is_last = self.rest.as_slice().is_empty();
        if is_last {
            out.extend_from_slice(tail);
        }
        Ok(!is_last)
    }

    fn render_next(&mut self) -> Result<Vec<u8>, Status> {
        let mut size = 0;
        while size < BATCH_BYTES
            && let Some(stored) = self.rest.next()
        {
            size += stored.bytes.len();
            self.batch.items.push(stored);
        }

        let document = (self.render)(&self.batch);
        self.batch.items.clear();
        document
    }

    /// Finds the text before and after the items of a list, by comparing a document that has items with one that has
    /// none.
    fn find_around(&self, document: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Status> {
        let empty = (self.render)(&self.batch)?;
        let head_length = empty.iter().zip(document).take_while(|(left, right)| left == right).count();
        let (head, rest) = empty.split_at(head_length);
        let after_array = rest.strip_prefix(self.syntax.empty).ok_or_else(mismatch)?;
        Ok((head.to_vec(), [self.syntax.close, after_array].concat()))
    }
}

fn mismatch() -> Status {
    Status::internal("the batches of a list differ outside their items")
}
