//! LIST. Large responses are streamed, and most are written without decoding an object.

use std::sync::Arc;

use coffer_store::registry::{List, ListRequest};
use coffer_types::Status;
use coffer_types::codec::transcode::Part;
use coffer_types::time::Timestamp;
use http::{Response, StatusCode};

use super::answer::accept_list;
use super::call::Call;
use super::options::ListOptions;
use super::selection::Selection;
use super::table::{self, Include};
use crate::body::Body;
use crate::list_batches::{Batches, Syntax};
use crate::list_body::ListWriter;
use crate::negotiate::{self, Accepted, Media, Shape};
use crate::resources::Resource;
use crate::respond;
use crate::wire::TranscodedList;

pub(super) async fn handle(call: &mut Call, resource: &Arc<Resource>) -> Result<Response<Body>, Status> {
    let accepted = accept_list(call, &resource.info)?;
    let options = ListOptions::parse(&call.query, false)?;
    let selection = Selection::parse(&options, resource)?;
    let namespace = call.storage_namespace(resource);
    let request = ListRequest {
        at: options.list_at(selection.is_of_one_key(&namespace, resource))?,
        name: selection.name(),
        namespace,
        limit: options.limit,
        continue_token: options.continue_token,
        predicate: selection.into_predicate(),
    };
    let page = resource.registry()?.list(request).await?;
    answer(call, resource, &accepted, page).await
}

/// Builds the response with a page of objects, in the negotiated format.
pub(super) async fn answer(
    call: &Call,
    resource: &Arc<Resource>,
    accepted: &Accepted,
    mut page: List,
) -> Result<Response<Body>, Status> {
    let format = Format::new(call, resource, *accepted)?;

    let stored_bytes: usize = page.items.iter().map(|stored| stored.bytes.len()).sum();
    if stored_bytes > respond::GZIP_THRESHOLD {
        page = match format.writer(page).await {
            Ok(writer) => return respond::chunked_list(accepted, writer, &call.headers).await,
            Err(page) => page,
        };
    }
    Ok(respond::encoded(StatusCode::OK, accepted, format.document(&page)?, &call.headers, &call.query))
}

/// The format in which one request receives its list.
#[derive(Clone)]
struct Format {
    resource: Arc<Resource>,
    accepted: Accepted,
    is_indented: bool,
    /// What the rows of a Table carry besides their cells.
    include: Include,
    /// The time from which all rows of a Table count their ages.
    now: Timestamp,
}

impl Format {
    fn new(call: &Call, resource: &Arc<Resource>, accepted: Accepted) -> Result<Self, Status> {
        let include = match accepted.shape {
            Shape::Table(_) => Include::parse(&call.query)?,
            _ => Include::default(),
        };
        let is_indented = negotiate::pretty(&call.query, &call.headers, &accepted);
        Ok(Self {
            resource: Arc::clone(resource),
            accepted,
            is_indented,
            include,
            now: call.server.clock.now(),
        })
    }

    /// Encodes a page as one document, without indentation.
    fn document(&self, page: &List) -> Result<Vec<u8>, Status> {
        let Resource { wire, info, .. } = &*self.resource;
        let media = self.accepted.media;
        match self.accepted.shape {
            Shape::Object | Shape::Partial(_) => wire.list(info, page, media),
            Shape::PartialList(version) => wire.partial_list(page, version, media),
            Shape::Table(version) => {
                table::of_list(&self.resource, page, version, self.include, media, self.now)
            }
        }
    }

    /// Returns a writer that streams a large page in chunks. `Err` gives the page back if it must be encoded as a
    /// whole: when an item cannot be encoded, which the client must learn before the response starts, or for protobuf
    /// that cannot be produced directly from the stored bytes.
    async fn writer(&self, page: List) -> Result<ListWriter, List> {
        let page = match self.transcoded(page).await {
            Ok(list) => return Ok(ListWriter::Transcoded(list)),
            Err(page) => page,
        };

        let syntax = match self.accepted.media {
            Media::Json if self.is_indented => Syntax::INDENTED_JSON,
            Media::Json => Syntax::JSON,
            Media::Yaml => Syntax::YAML,
            Media::Protobuf => return Err(page),
        };
        let part = match self.accepted.shape {
            Shape::PartialList(version) => Part::Metadata(version.api_version()),
            _ => Part::Whole,
        };
        if !self.resource.wire.can_encode(&page.items, part).await {
            return Err(page);
        }

        let format = self.clone();
        let render = move |batch: &List| Ok(respond::indented(format.document(batch)?, format.is_indented));
        Ok(ListWriter::Batched(Batches::new(page, syntax, Box::new(render))))
    }

    async fn transcoded(&self, page: List) -> Result<TranscodedList, List> {
        let Resource { wire, info, .. } = &*self.resource;
        let media = self.accepted.media;
        match self.accepted.shape {
            _ if self.is_indented => Err(page),
            Shape::Object | Shape::Partial(_) => TranscodedList::of_objects(wire, info, page, media).await,
            Shape::PartialList(version) => TranscodedList::of_metadata(wire, page, version, media).await,
            Shape::Table(_) => Err(page),
        }
    }
}
