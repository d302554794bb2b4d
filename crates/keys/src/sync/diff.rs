//! Walks one span of both stores in key order, a page at a time.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use coffer_store::kv::{KeyValue, RangeRequest, Revision};

use super::rules::Span;
use super::{Error, Link, Rules, Side};

/// The size that a page should have. etcd limits a page only by its number of keys, so that number is adapted.
const PAGE_BYTES: usize = 2 << 20;
const FIRST_PAGE: usize = 16;
const LARGEST_PAGE: usize = 2000;

/// One replicated key, as the two stores have it.
pub(super) enum Entry {
    /// Only the source has the key.
    Missed(KeyValue),
    /// Only the target has the key.
    Surplus(KeyValue),
    /// Both stores have the key, with equal or different values.
    Both { source: KeyValue, target: KeyValue },
}

impl Entry {
    /// Returns the source's item, or the target's if the source lacks the key.
    pub(super) fn item(&self) -> &KeyValue {
        let (Self::Missed(item) | Self::Surplus(item) | Self::Both { source: item, .. }) = self;
        item
    }

    pub(super) fn key(&self) -> &Bytes {
        &self.item().key
    }
}

/// Reads a range of etcd keys from one store in order, and fetches pages as they are needed.
pub(super) struct Cursor {
    side: Side,
    revision: Revision,
    unread: Option<Span>,
    limit: usize,
    items: VecDeque<KeyValue>,
}

impl Cursor {
    pub(super) fn new(side: Side, span: Span, revision: Revision) -> Self {
        Self { side, revision, unread: Some(span), limit: FIRST_PAGE, items: VecDeque::new() }
    }

    pub(super) async fn next(&mut self, link: &Link) -> Result<Option<KeyValue>, Error> {
        self.fill(link).await?;
        Ok(self.items.pop_front())
    }

    /// Fetches the next page if the previous one is used up.
    async fn fill(&mut self, link: &Link) -> Result<(), Error> {
        let Some(Span { start, end }) = self.unread.take_if(|_| self.items.is_empty()) else { return Ok(()) };
        let request = RangeRequest {
            start,
            end: end.clone(),
            revision: self.revision,
            limit: self.limit as i64,
            ..RangeRequest::default()
        };
        let page = link.range(self.side, request).await?;

        if let Some(last) = page.items.last().filter(|_| page.more) {
            self.unread = Some([&last.key[..], &[0]].concat().into()..end);
            let bytes: usize = page.items.iter().map(|item| item.key.len() + item.value.len()).sum();
            self.limit = (self.limit * PAGE_BYTES / bytes).clamp(1, LARGEST_PAGE.min(self.limit * 8));
        }
        self.items = page.items.into();
        Ok(())
    }

    fn needs_page(&self) -> bool {
        self.items.is_empty() && self.unread.is_some()
    }
}

/// Walks one range of etcd keys in both sites' stores, and pairs up the values of each key, in key order.
pub(super) struct Diff {
    source: Cursor,
    target: Cursor,
    skips_missed: bool,
}

impl Diff {
    /// Compares the stores at these revisions; 0 means the latest.
    pub(super) fn new(span: Span, source: Revision, target: Revision) -> Self {
        Self {
            source: Cursor::new(Side::Source, span.clone(), source),
            target: Cursor::new(Side::Target, span, target),
            skips_missed: false,
        }
    }

    /// Skips pages of the source that have no key of the target, so that an empty target costs nothing.
    pub(super) fn of_target_keys(self) -> Self {
        Self { skips_missed: true, ..self }
    }

    /// Returns the next entries, or `None` at the end. Keys with a lease belong to their site and are omitted.
    pub(super) async fn next(&mut self, link: &Link, rules: &Rules) -> Result<Option<Vec<Entry>>, Error> {
        if self.skips_missed {
            self.target.fill(link).await?;
            let Some(next) = self.target.items.front() else { return Ok(None) };
            if let Some(unread) = &mut self.source.unread {
                unread.start = unread.start.clone().max(next.key.clone());
            }
        }

        futures::try_join!(self.source.fill(link), self.target.fill(link))?;
        if self.source.items.is_empty() && self.target.items.is_empty() {
            return Ok(None);
        }

        let is_replicated = |entry: &Entry| entry.item().lease == 0 && rules.copies(entry.key());
        Ok(Some(std::iter::from_fn(|| self.pop()).filter(is_replicated).collect()))
    }

    /// Takes the entry with the lowest key. Returns `None` at the end, or if either cursor must fetch a page first.
    fn pop(&mut self) -> Option<Entry> {
        if self.source.needs_page() || self.target.needs_page() {
            return None;
        }

        let source = &mut self.source.items;
        let target = &mut self.target.items;
        let order = match (source.front(), target.front()) {
            (Some(source), Some(target)) => source.key.cmp(&target.key),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        Some(match order {
            Ordering::Less => Entry::Missed(source.pop_front()?),
            Ordering::Greater => Entry::Surplus(target.pop_front()?),
            Ordering::Equal => Entry::Both { source: source.pop_front()?, target: target.pop_front()? },
        })
    }
}
