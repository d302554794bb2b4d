//! Encodes lists: as whole documents, or in chunks if they are large.

use std::sync::Arc;

use coffer_store::registry::{List, Stored};
use coffer_types::codec::transcode::{self, ListHead, Part, Planned, Source};
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value, schema};

use super::{CustomWire, REVISION_BYTES, Wire, encode, encode_as, partial_tree, unreadable};
use crate::negotiate::{Media, MetaVersion};
use crate::resources::info::ResourceInfo;

impl Wire {
    /// Encodes a page of a list as one document. It works directly on the stored bytes if it can, and otherwise decodes
    /// each object.
    pub(crate) fn list(&self, info: &ResourceInfo, page: &List, media: Media) -> Result<Vec<u8>, Status> {
        let custom = matches!(self, Self::Custom(_));
        if custom && media == Media::Protobuf {
            return Err(Status::internal("no protobuf for a custom resource"));
        }

        let api_version = info.api_version();
        // `head` is the list without its items. `Part::Whole` stands for whole objects rather than only their metadata.
        let head = head(page, &api_version, &info.list_kind, Part::Whole, custom);
        // Custom resources cache their served JSON, which only has to be copied.
        if let (Self::Custom(wire), Media::Json) = (self, media)
            && let Some(json) = prepared_list(wire, &head, &page.items)
        {
            return Ok(json);
        }
        // Most built-in objects can be converted from their stored bytes without being decoded.
        if let Some(sources) = self.sources(page, Part::Whole) {
            return document(&head, custom, sources, media);
        }

        // Otherwise, decode each object. Only custom resources keep their `kind` and `apiVersion` inside a list.
        let mut items = Vec::with_capacity(page.items.len());
        for stored in &page.items {
            let mut object = self.read(stored)?;
            if !custom {
                object.remove(&["kind"]);
                object.remove(&["apiVersion"]);
            }
            items.push(object);
        }

        let mut list = Value::object();
        list.set_type(&api_version, &info.list_kind);
        let mut meta = list_meta(page);
        if custom && page.continue_token.is_empty() {
            // A list of custom resources has `continue` even when it is empty, as upstream.
            meta.set(&["continue"], "");
        }
        list.set(&["metadata"], meta);
        list.set(&["items"], items);
        let kind = match self {
            Self::BuiltIn(wire) => wire.list,
            Self::Custom(_) => None,
        };
        Ok(encode(kind, &list, media))
    }

    /// Encodes a page as a PartialObjectMetadataList.
    pub(crate) fn partial_list(
        &self,
        page: &List,
        version: MetaVersion,
        media: Media,
    ) -> Result<Vec<u8>, Status> {
        let part = Part::Metadata(version.api_version());
        if let Some(sources) = self.sources(page, part) {
            let head = head(page, version.api_version(), PARTIAL_LIST, part, true);
            return document(&head, matches!(self, Self::Custom(_)), sources, media);
        }

        let mut items = Vec::with_capacity(page.items.len());
        for stored in &page.items {
            items.push(partial_tree(self.read(stored)?, version));
        }
        let mut list = Value::object();
        list.set_type(version.api_version(), PARTIAL_LIST);
        list.set(&["metadata"], list_meta(page));
        list.set(&["items"], items);
        let kind = schema::lookup("meta.k8s.io", "v1", PARTIAL_LIST);
        Ok(encode_as(kind, version.api_version(), &list, media))
    }

    /// Whether every item of a page can be encoded. The result is cached for each revision of an object, and the task
    /// yields regularly.
    pub(crate) async fn can_encode(&self, items: &[Arc<Stored>], part: Part) -> bool {
        let mut budget = YieldBudget::default();
        for stored in items {
            if !self.can_encode_object(stored, part) {
                return false;
            }
            if budget.is_spent_after(stored) {
                tokio::task::yield_now().await;
            }
        }
        true
    }

    fn can_encode_object(&self, stored: &Stored, part: Part) -> bool {
        let part = if matches!(self, Self::Custom(_)) { part } else { Part::Whole };
        match (self, self.source(stored, part)) {
            (_, Some(source)) => stored.findings.sound(|| {
                source.to_json(Part::Whole, true, &mut Vec::with_capacity(2 * stored.bytes.len())).is_ok()
            }),
            (Self::Custom(wire), None) => wire.prepared(stored).is_some(),
            (Self::BuiltIn(_), None) => stored.findings.sound(|| self.read(stored).is_ok()),
        }
    }

    fn sources<'a>(&self, page: &'a List, part: Part) -> Option<Vec<Source<'a>>> {
        page.items.iter().map(|stored| self.source(stored, part)).collect()
    }
}

const PARTIAL_LIST: &str = "PartialObjectMetadataList";

/// The bytes of stored objects that a request processes before it yields to other tasks.
const YIELD_BYTES: usize = 256 * 1024;

/// Counts the bytes that a request has processed since it last yielded.
#[derive(Default)]
struct YieldBudget(usize);

impl YieldBudget {
    fn is_spent_after(&mut self, stored: &Stored) -> bool {
        self.0 += stored.bytes.len();
        let is_spent = YIELD_BYTES <= self.0;
        if is_spent {
            self.0 = 0;
        }
        is_spent
    }
}

/// Builds a JSON list of custom objects by copying the cached JSON in which each is served. Returns `None` if one of
/// them has none.
fn prepared_list(wire: &CustomWire, head: &ListHead<'_>, items: &[Arc<Stored>]) -> Option<Vec<u8>> {
    let mut size = 0;
    for stored in items {
        size += wire.prepared(stored)?.json().len() + REVISION_BYTES;
    }

    let mut out = Vec::with_capacity(size + head.continue_token.len() + 256);
    transcode::begin_json(head, true, &mut out);
    for (index, stored) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        wire.prepared(stored)?.append(stored.revision, &mut out);
    }
    transcode::end_json(head, true, &mut out);
    Some(out)
}

fn head<'a>(
    page: &'a List,
    api_version: &'a str,
    kind: &'a str,
    part: Part,
    typed_items: bool,
) -> ListHead<'a> {
    ListHead {
        api_version,
        kind,
        revision: page.revision,
        continue_token: &page.continue_token,
        remaining: page.remaining,
        part,
        typed_items,
    }
}

fn document(
    head: &ListHead<'_>,
    custom: bool,
    sources: Vec<Source<'_>>,
    media: Media,
) -> Result<Vec<u8>, Status> {
    let size: usize = sources.iter().map(|source| source.bytes.len()).sum();
    let mut out = Vec::new();
    match media {
        Media::Json => {
            // Base64 adds a third to the values, and the field names take the rest.
            out.reserve(size + size / 2 + 256);
            transcode::list_json(head, custom, sources, &mut out).map_err(|error| unreadable(&error))?;
        }
        Media::Protobuf => {
            transcode::list_protobuf(head, sources, &mut out).map_err(|error| unreadable(&error))?;
        }
        Media::Yaml => {
            let mut json = Vec::with_capacity(size * 2);
            transcode::list_json(head, custom, sources, &mut json).map_err(|error| unreadable(&error))?;
            coffer_types::codec::yaml::from_json(&json, &mut out).map_err(|error| unreadable(&error))?;
        }
    }
    Ok(out)
}

fn list_meta(page: &List) -> Value {
    let mut meta = Value::object();
    meta.set(&["resourceVersion"], page.revision.to_string());
    meta.set_str(&["continue"], &page.continue_token);
    if let Some(remaining) = page.remaining {
        meta.set(&["remainingItemCount"], remaining);
    }
    meta
}

/// How many bytes of a list's objects are loaded into the CPU cache together, before they are encoded.
const PREFETCH_BYTES: usize = 16 * 1024;
/// The size of a CPU cache line.
const CACHE_LINE: usize = 64;

/// Loads the items from index `first` on into the CPU cache, and returns the index of the first that was not loaded.
///
/// Most objects of a large list are not in the cache. Encoding them one by one would stall on memory for each,
/// whereas the loads of this loop overlap.
fn prefetch(items: &[Arc<Stored>], first: usize) -> usize {
    let mut bytes = 0;
    let mut seen = 0;
    let mut next = first;
    for stored in &items[first..] {
        seen ^= stored.bytes.iter().step_by(CACHE_LINE).fold(0, |all, byte| all ^ byte);
        next += 1;
        bytes += stored.bytes.len();
        if PREFETCH_BYTES <= bytes {
            break;
        }
    }
    std::hint::black_box(seen);
    next
}

/// A list that is converted directly from its stored bytes to JSON or protobuf in chunks, so that its encoding is never
/// in memory as a whole.
///
/// Every item is checked before the first chunk, because an error cannot be reported once the response has started.
pub(crate) struct TranscodedList {
    wire: Wire,
    page: List,
    api_version: String,
    kind: String,
    part: Part,
    media: Media,
    typed_items: bool,
    /// The planned size of each item of a protobuf list, whose total length comes first. It is empty for JSON.
    plans: Vec<Planned>,
    stage: Stage,
}

/// The part of the list that is written next.
#[derive(Clone, Copy)]
enum Stage {
    /// The head of the list, before its items.
    Begin,
    /// The item at this index, or the tail of the list after the last item.
    Item(usize),
    Done,
}

impl TranscodedList {
    /// Prepares to stream a page of whole objects. `Err` gives the page back if it cannot be converted directly from
    /// its stored bytes.
    pub(crate) async fn of_objects(
        wire: &Wire,
        info: &ResourceInfo,
        page: List,
        media: Media,
    ) -> Result<Self, List> {
        let typed_items = matches!(wire, Wire::Custom(_));
        let api_version = info.api_version();
        let kind = info.list_kind.clone();
        Self {
            wire: wire.clone(),
            page,
            api_version,
            kind,
            part: Part::Whole,
            media,
            typed_items,
            plans: Vec::new(),
            stage: Stage::Begin,
        }
        .checked()
        .await
    }

    /// Prepares to stream a page as a PartialObjectMetadataList. `Err` gives the page back if it cannot be converted
    /// directly from its stored bytes.
    pub(crate) async fn of_metadata(
        wire: &Wire,
        page: List,
        version: MetaVersion,
        media: Media,
    ) -> Result<Self, List> {
        let api_version = version.api_version().to_owned();
        let kind = PARTIAL_LIST.to_owned();
        let part = Part::Metadata(version.api_version());
        Self {
            wire: wire.clone(),
            page,
            api_version,
            kind,
            part,
            media,
            typed_items: true,
            plans: Vec::new(),
            stage: Stage::Begin,
        }
        .checked()
        .await
    }

    /// Checks that every item can be transcoded, and gives the page back if not.
    async fn checked(mut self) -> Result<Self, List> {
        let has_sources =
            || self.page.items.iter().all(|stored| self.wire.source(stored, self.part).is_some());
        let plans = match self.media {
            Media::Json => {
                (has_sources() && self.wire.can_encode(&self.page.items, self.part).await).then(Vec::new)
            }
            Media::Protobuf => self.planned().await,
            Media::Yaml => None,
        };
        match plans {
            Some(plans) => {
                self.plans = plans;
                Ok(self)
            }
            None => Err(self.page),
        }
    }

    async fn planned(&self) -> Option<Vec<Planned>> {
        let mut plans = Vec::with_capacity(self.page.items.len());
        let mut budget = YieldBudget::default();
        for stored in &self.page.items {
            let source = self.wire.source(stored, self.part)?;
            let plan = || transcode::plan_protobuf(&source, self.part).ok();
            let planned = match self.part {
                Part::Whole => stored.findings.plan(plan),
                Part::Metadata(_) => plan(),
            };
            plans.push(planned?);

            // Planning is expensive only for custom resources, whose metadata must be decoded.
            if self.custom() && budget.is_spent_after(stored) {
                tokio::task::yield_now().await;
            }
        }
        Some(plans)
    }

    /// Whether writing an item decodes a part of it, which is so for the metadata of custom resources.
    pub(crate) fn decodes(&self) -> bool {
        self.custom()
    }

    fn custom(&self) -> bool {
        matches!(self.wire, Wire::Custom(_))
    }

    /// Appends the next chunk of the list to `out`, until that has about `full` bytes. Returns whether anything is
    /// left.
    ///
    /// # Errors
    /// When an item cannot be transcoded, which the check at construction should have ruled out.
    pub(crate) fn write(&mut self, full: usize, out: &mut Vec<u8>) -> Result<bool, Status> {
        let custom = self.custom();
        let head = head(&self.page, &self.api_version, &self.kind, self.part, self.typed_items);
        let protobuf = self.media == Media::Protobuf;

        // The first call writes the list's head. In protobuf that needs the total length, which the precomputed item
        // sizes in `plans` give.
        let mut next = match self.stage {
            Stage::Begin => {
                if protobuf {
                    let items = self.plans.iter().map(Planned::length).sum();
                    transcode::begin_protobuf(&head, items, out);
                } else {
                    transcode::begin_json(&head, custom, out);
                }
                0
            }
            Stage::Item(next) => next,
            Stage::Done => return Ok(false),
        };

        // Write items from the index `next` on, until the chunk is full. `rest` yields their stored bytes, and loads
        // them into the CPU cache a few items ahead.
        let mut prefetched = next;
        let rest = self.page.items[next..].iter().zip(next..).map_while(|(stored, index)| {
            if prefetched <= index {
                prefetched = prefetch(&self.page.items, index);
            }
            self.wire.source(stored, self.part)
        });
        let written = if protobuf {
            let mut written = 0;
            for (planned, item) in self.plans[next..].iter().zip(rest) {
                if full <= out.len() {
                    break;
                }
                transcode::item_protobuf(planned, &item, self.part, out)
                    .map_err(|error| unreadable(&error))?;
                written += 1;
            }
            written
        } else {
            transcode::items_json(&head, next == 0, rest, full, out).map_err(|error| unreadable(&error))?
        };
        next += written;

        // Remember where the next call resumes, or else close the list.
        if next < self.page.items.len() {
            self.stage = Stage::Item(next);
            return Ok(true);
        }

        if protobuf {
            transcode::end_protobuf(out);
        } else {
            transcode::end_json(&head, custom, out);
        }
        self.stage = Stage::Done;
        Ok(false)
    }
}
