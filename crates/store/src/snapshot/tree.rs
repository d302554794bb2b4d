//! Walks the B+ tree of a bucket.

use super::pages::{
    Elements, HEADER, LONGEST_RUN, LeafElement, Meta, Page, PageId, SMALLEST_PAGE, bucket_root,
};
use super::{ReadAt, SnapshotError};

/// The maximum depth of a tree. Even with two children per page, a deeper one would not fit in any file.
const MAX_DEPTH: usize = 64;

/// A set of pages, one bit each.
pub(super) struct PageSet(Vec<u64>);

impl PageSet {
    fn empty(end: PageId) -> Self {
        Self(vec![0; usize::try_from(end / 64 + 1).unwrap_or(0)])
    }

    pub(super) fn contains(&self, page: PageId) -> bool {
        let word = usize::try_from(page / 64).ok().and_then(|index| self.0.get(index));
        word.is_some_and(|word| word & (1 << (page % 64)) != 0)
    }

    /// Adds a page, and returns whether it was absent.
    fn insert(&mut self, page: PageId) -> bool {
        let new = !self.contains(page);
        if let Some(word) = usize::try_from(page / 64).ok().and_then(|index| self.0.get_mut(index)) {
            *word |= 1 << (page % 64);
        }
        new
    }
}

/// Where the bbolt file of an etcd snapshot keeps etcd's bucket `key`, which has a record for each change of a key.
pub(super) enum History {
    /// The bucket with etcd's key changes is so small that bbolt stores its only leaf page inline, in the bucket's
    /// header. These are the bytes of that page.
    Inline(Vec<u8>),
    /// The bucket with etcd's key changes has pages of its own in the bbolt file. These are the IDs of its leaf pages.
    Pages(PageSet),
}

impl History {
    /// Whether the page holds records.
    pub(super) fn contains(&self, page: PageId) -> bool {
        match self {
            Self::Inline(_) => false,
            Self::Pages(leaves) => leaves.contains(page),
        }
    }
}

/// A callback for each element of a bucket, which also receives the element's page.
type Visit<'v> = &'v mut dyn FnMut(LeafElement<'_>, PageId) -> Result<(), SnapshotError>;

/// Reads single pages of a file.
pub(super) struct Pages<'r, R> {
    source: &'r R,
    meta: Meta,
    /// The pages visited so far. Reaching one twice means that the tree is damaged.
    seen: PageSet,
}

impl<'r, R: ReadAt> Pages<'r, R> {
    pub(super) fn new(source: &'r R, meta: Meta) -> Self {
        Self { source, meta, seen: PageSet::empty(meta.end) }
    }

    /// Reads a page, with the overflow pages that continue it.
    fn read(&mut self, id: PageId) -> Result<Vec<u8>, SnapshotError> {
        self.mark_visited(id)?;
        let offset = id * self.meta.page_size as u64;
        let mut bytes = vec![0; self.meta.page_size];
        self.source.read_exactly(offset, &mut bytes)?;

        let run = run_length(&self.meta, id, &bytes)?;
        if run > bytes.len() {
            bytes.resize(run, 0);
            self.source.read_exactly(offset, &mut bytes)?;
        }
        Ok(bytes)
    }

    fn mark_visited(&mut self, id: PageId) -> Result<(), SnapshotError> {
        if id >= self.meta.end {
            return Err(SnapshotError::Damaged { page: id, what: "the file has no such page" });
        }
        if !self.seen.insert(id) {
            return Err(SnapshotError::Damaged { page: id, what: "the tree reaches it twice" });
        }
        Ok(())
    }

    /// Calls `visit` with every element of the tree at `root`.
    pub(super) fn elements(&mut self, root: PageId, visit: Visit<'_>) -> Result<(), SnapshotError> {
        let mut waiting = vec![root];
        while let Some(id) = waiting.pop() {
            let bytes = self.read(id)?;
            match Page::new(&bytes, id).elements()? {
                Elements::Branch(children) => {
                    for child in children {
                        waiting.push(child?);
                    }
                }
                Elements::Leaf(elements) => {
                    for element in elements {
                        visit(element?, id)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Calls `visit` with every element of the bbolt bucket whose header is `head`. A small bucket is stored within
    /// that header.
    pub(super) fn bucket(&mut self, head: &[u8], visit: Visit<'_>) -> Result<(), SnapshotError> {
        let damaged = |what| SnapshotError::Damaged { page: 0, what };
        let (root, inline) = bucket_root(head).ok_or_else(|| damaged("a bucket's head is cut"))?;
        if root != 0 {
            return self.elements(root, visit);
        }

        match Page::new(inline, 0).elements()? {
            Elements::Leaf(elements) => {
                for element in elements {
                    visit(element?, 0)?;
                }
                Ok(())
            }
            Elements::Branch(_) => Err(damaged("an inline bucket is not a leaf")),
        }
    }

    /// Finds the leaf pages of a bucket without reading them. All leaves have the same depth, so checking the
    /// first page of each level is enough.
    pub(super) fn history(&mut self, head: &[u8]) -> Result<History, SnapshotError> {
        let damaged = |what| SnapshotError::Damaged { page: 0, what };
        let (root, inline) = bucket_root(head).ok_or_else(|| damaged("a bucket's head is cut"))?;
        if root == 0 {
            return Ok(History::Inline(inline.to_vec()));
        }

        let mut leaves = PageSet::empty(self.meta.end);
        let mut level = vec![root];
        for _ in 0..MAX_DEPTH {
            let Some(first) = level.first().copied() else { break };
            if self.is_leaf(first)? {
                for leaf in level {
                    self.mark_visited(leaf)?;
                    leaves.insert(leaf);
                }
                return Ok(History::Pages(leaves));
            }

            let mut below = Vec::new();
            for branch in level {
                let bytes = self.read(branch)?;
                let Elements::Branch(children) = Page::new(&bytes, branch).elements()? else {
                    return Err(SnapshotError::Damaged { page: branch, what: "the tree is not even" });
                };
                for child in children {
                    below.push(child?);
                }
            }
            level = below;
        }
        Err(damaged("the tree is too deep or has a cycle"))
    }

    fn is_leaf(&self, id: PageId) -> Result<bool, SnapshotError> {
        if id >= self.meta.end {
            return Err(SnapshotError::Damaged { page: id, what: "the file has no such page" });
        }
        let mut header = [0; HEADER];
        self.source.read_exactly(id * self.meta.page_size as u64, &mut header)?;
        Ok(matches!(Page::new(&header, id).elements()?, Elements::Leaf(_)))
    }
}

/// Validates a page's header, and returns the size in bytes of the page with its overflow pages.
pub(super) fn run_length(meta: &Meta, id: PageId, header: &[u8]) -> Result<usize, SnapshotError> {
    let damaged = |what| SnapshotError::Damaged { page: id, what };
    if Page::own_number(header) != Some(id) {
        return Err(damaged("it has another number"));
    }

    let overflow = Page::overflow(header).ok_or_else(|| damaged("it is cut"))?;
    let run = (overflow + 1) * meta.page_size as u64;
    if run > LONGEST_RUN || id + overflow >= meta.end {
        return Err(damaged("it is longer than it can be"));
    }
    assert!(meta.page_size >= SMALLEST_PAGE);
    usize::try_from(run).map_err(|_| damaged("it is longer than it can be"))
}
