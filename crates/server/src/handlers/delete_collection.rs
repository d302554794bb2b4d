//! DELETE of a collection: deletes the objects that match the selectors.

use std::sync::Arc;

use coffer_store::registry::ListRequest;
use coffer_types::Status;
use futures::future::join_all;
use http::Response;

use super::answer::accept_list;
use super::call::Call;
use super::options::{ListOptions, WriteOptions};
use super::selection::Selection;
use super::write::Scope;
use super::{delete, list};
use crate::body::Body;
use crate::resources::Resource;

/// The page size with which a collection is listed for its deletion, if the client sets no `limit`.
const PAGE: usize = 10_000;

/// The most objects that are deleted concurrently, so that the store can sync their deletions together.
const MAX_CONCURRENT: usize = 64;
/// One more object is deleted concurrently after each this many. A small collection is thus deleted one by one, and
/// keeps every object after the first that fails, as upstream.
const GROWTH_INTERVAL: usize = 16;

/// Deletes the objects that match the request's selectors, and responds with their list. With a `limit`, it
/// deletes only one page and returns the token for the next.
pub(super) async fn handle(call: &mut Call, resource: &Arc<Resource>) -> Result<Response<Body>, Status> {
    let accepted = accept_list(call, &resource.info)?;
    let options = ListOptions::parse(&call.query, false)?;
    let deletion = delete::read_options(call).await?.for_collection()?;

    // Turn the options into a query: `at` is the revision to read, `name` the one name that the field selector
    // requires, if any, and `predicate` the test of the selectors.
    let registry = resource.registry()?;
    let selection = Selection::parse(&options, resource)?;
    let namespace = call.storage_namespace(resource);
    let at = options.list_at(selection.is_of_one_key(&namespace, resource))?;
    let name = selection.name();
    let predicate = selection.into_predicate();

    // Read the matching objects page by page. `deleted` collects the pages for the response.
    let mut deleted = None;
    let mut continue_token = options.continue_token.clone();
    let mut warnings = Vec::new();
    loop {
        let limit = if options.limit == 0 { PAGE } else { options.limit };
        let mut page = registry
            .list(ListRequest {
                namespace: namespace.clone(),
                name: name.clone(),
                at,
                limit,
                continue_token: std::mem::take(&mut continue_token),
                predicate: Arc::clone(&predicate),
            })
            .await?;

        // Delete each object as a request of its own would. One that is gone already is no error.
        let mut rest = page.items.as_slice();
        while !rest.is_empty() {
            let count = MAX_CONCURRENT.min(1 + (page.items.len() - rest.len()) / GROWTH_INTERVAL);
            let (items, later) = rest.split_at(count.min(rest.len()));
            rest = later;
            let mut scopes = Vec::from_iter(items.iter().map(|item| {
                let write = WriteOptions { dry_run: deletion.dry_run, ..WriteOptions::default() };
                let mut scope = Scope::of_call(call, resource, write);
                scope.name.clone_from(&item.name);
                scope.attributes.name.clone_from(&item.name);
                scope.of_collection = true;
                scope
            }));
            let deletions = Vec::from_iter(scopes.iter_mut().map(|scope| delete::run(scope, &deletion)));
            let mut failures = join_all(deletions).await.into_iter().filter_map(Result::err);
            if let Some(status) = failures.find(|status| status.code != 404) {
                return Err(status);
            }
            warnings.extend(scopes.into_iter().flat_map(|scope| scope.warnings));
        }

        continue_token = std::mem::take(&mut page.continue_token);
        page.remaining = None;
        match &mut deleted {
            None => deleted = Some(page),
            Some(deleted) => deleted.items.append(&mut page.items),
        }
        if continue_token.is_empty() || options.limit > 0 {
            break;
        }
    }

    call.warnings.append(&mut warnings);
    let mut deleted = deleted.ok_or_else(|| Status::internal("a collection without a page"))?;
    if options.limit > 0 {
        deleted.continue_token = continue_token;
    }
    list::answer(call, resource, &accepted, deleted).await
}
