//! Gives the server's own controllers, authenticators and admission plugins access to the stored objects.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::ports::{
    Attributes, Change, Deletion, GroupResource, Interest, Objects, Propagation, ServedResource, Trail,
    UserInfo, Watched,
};
use coffer_lang::label_selector::LabelSelector;
use coffer_store::registry::{Event, EventType, ListRequest, Predicate, ReadAt, Stored, WatchOptions};
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::SetOnce;

use crate::handlers::options::{DeleteOptions, WriteOptions};
use crate::handlers::update::{self, Change as Write};
use crate::handlers::write::{Scope, decoded};
use crate::handlers::{bind, create, delete};
use crate::resources::Resource;
use crate::state::Server;

/// The field manager of the server's own writes.
const MANAGER: &str = "kube-apiserver";

/// The delay before a watch that failed to start is retried.
const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// Gives controllers, authenticators and admission plugins access to the stored objects. They are built before the
/// server, so until it is connected, calls fail with 503 and watches wait.
pub(crate) struct StoredObjects {
    server: Arc<SetOnce<Arc<Server>>>,
    /// The user under whom deletions pass admission. Without one they skip it.
    deleter: Option<UserInfo>,
}

impl StoredObjects {
    pub(crate) fn new() -> Self {
        Self { server: Arc::new(SetOnce::new()), deleter: None }
    }

    pub(crate) fn deleting_as(server: Arc<Server>, deleter: UserInfo) -> Self {
        Self { server: Arc::new(SetOnce::from(server)), deleter: Some(deleter) }
    }

    /// Connects this to the server once that is built. It must be called only once.
    pub(crate) fn connect(&self, server: Arc<Server>) {
        if self.server.set(server).is_err() {
            tracing::error!("the server was connected twice");
        }
    }

    fn server(&self) -> Result<&Arc<Server>, Status> {
        self.server.get().ok_or_else(|| Status::new(503, "ServiceUnavailable", "the server is starting"))
    }

    /// Finds a resource in its preferred version, or in its storage version if its CRD serves none.
    fn resource(&self, name: &GroupResource) -> Result<Arc<Resource>, Status> {
        let served = self.server()?.resources.load();
        let found = served.preferred(name).or_else(|| served.unserved.get(name)).cloned();
        found.ok_or_else(|| Status::not_found(&name.group, &name.resource, ""))
    }

    /// Finds a resource in exactly the given version.
    fn version(
        &self,
        ServedResource { name, version, .. }: &ServedResource,
    ) -> Result<Arc<Resource>, Status> {
        let found = self.server()?.resources.load().find(&name.group, version, &name.resource).cloned();
        found.ok_or_else(|| Status::not_found(&name.group, &name.resource, ""))
    }
}

pub(super) async fn list(resource: &Resource, namespace: &str, at: ReadAt) -> Result<Vec<Value>, Status> {
    let page = resource.registry()?.list(everything(namespace, at)).await?;
    page.items.iter().map(|stored| resource.wire.read(stored)).collect()
}

/// Builds the context of a write that the server makes itself, as `system:apiserver` and without admission.
pub(super) fn scope<'a>(
    server: &'a Server,
    resource: &'a Resource,
    verb: &str,
    namespace: &str,
    name: &str,
    subresource: &str,
) -> Scope<'a> {
    let info = &resource.info;
    let attributes = Attributes {
        user: UserInfo {
            name: "system:apiserver".to_owned(),
            groups: vec!["system:masters".to_owned()],
            ..UserInfo::default()
        },
        verb: verb.to_owned(),
        group: info.group.clone(),
        version: info.version.clone(),
        resource: info.plural.clone(),
        subresource: subresource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        selected_node: String::new(),
        resource_request: true,
        path: String::new(),
    };
    Scope {
        tracks_fields: true,
        server,
        resource,
        attributes,
        namespace: if info.namespaced { namespace.to_owned() } else { String::new() },
        name: name.to_owned(),
        subresource: subresource.to_owned(),
        options: WriteOptions::default(),
        manager: MANAGER.to_owned(),
        admission: false,
        deadline: None,
        trail: Trail::default(),
        deletion: None,
        of_collection: false,
        inherits_labels: false,
        warnings: Vec::new(),
    }
}

#[async_trait]
impl Objects for StoredObjects {
    async fn get(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        live: bool,
    ) -> Result<Option<Value>, Status> {
        get(&*self.resource(resource)?, namespace, name, live).await
    }

    async fn field(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        field: &'static str,
        live: bool,
    ) -> Result<Option<String>, Status> {
        let resource = self.resource(resource)?;
        let at = if live { ReadAt::Latest } else { ReadAt::Any };
        match resource.registry()?.get(namespace, name, at).await {
            Ok(stored) => Ok(Some(stored.field(field).unwrap_or_default().to_owned())),
            Err(status) if status.code == 404 => Ok(None),
            Err(status) => Err(status),
        }
    }

    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Value>, Status> {
        list(&*self.resource(resource)?, namespace, ReadAt::Latest).await
    }

    async fn cached(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Value>, Status> {
        list(&*self.resource(resource)?, namespace, ReadAt::Any).await
    }

    async fn create(&self, resource: &GroupResource, mut object: Value) -> Result<Value, Status> {
        let resource = self.resource(resource)?;
        let namespace = object.namespace().to_owned();
        let server = self.server()?;
        let mut scope = scope(server, &resource, "create", &namespace, "", "");
        object.set_type(&resource.info.api_version(), &resource.info.kind);
        resource.strategy.default(&mut object);
        let output = create::run(&mut scope, object).await?;
        decoded(&resource, output)
    }

    async fn update(
        &self,
        resource: &GroupResource,
        subresource: &str,
        mut object: Value,
    ) -> Result<Value, Status> {
        let resource = self.resource(resource)?;
        let namespace = object.namespace().to_owned();
        let name = object.name().to_owned();
        let mut scope = scope(self.server()?, &resource, "update", &namespace, &name, subresource);
        if subresource == "binding" {
            bind::run(&mut scope, object.clone()).await?;
            return Ok(object);
        }

        object.set_type(&resource.info.api_version(), &resource.info.kind);
        resource.strategy.default(&mut object);
        let done = update::run(&mut scope, &Write::Replace(object), false).await?;
        decoded(&resource, done.output)
    }

    async fn delete(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        deletion: &Deletion,
    ) -> Result<(), Status> {
        let resource = self.resource(resource)?;
        let mut scope = scope(self.server()?, &resource, "delete", namespace, name, "");
        if let Some(deleter) = &self.deleter {
            scope.attributes.user = deleter.clone();
            scope.admission = true;
        }

        let policy = deletion.propagation.map(|propagation| {
            match propagation {
                Propagation::Background => "Background",
                Propagation::Foreground => "Foreground",
                Propagation::Orphan => "Orphan",
            }
            .to_owned()
        });
        let options = DeleteOptions {
            uid: deletion.uid.clone(),
            resource_version: deletion.resource_version.clone(),
            propagation_policy: policy,
            ..DeleteOptions::default()
        };
        delete::run(&mut scope, &options).await.map(drop)
    }

    fn watch_confirmed(
        &self,
        resource: &GroupResource,
        interest: Interest,
        queries: BoxStream<'static, u64>,
    ) -> BoxStream<'static, Watched> {
        let state = RestartingWatch {
            server: Arc::clone(&self.server),
            resource: resource.clone(),
            interest,
            open: None,
            queries,
            query: None,
        };
        stream::unfold(state, |mut state| async move { Some((state.next().await?, state)) }).boxed()
    }

    fn served(&self) -> Arc<[ServedResource]> {
        self.server().map(|server| server.resources.load().collected()).unwrap_or_default()
    }

    fn versions(&self) -> Arc<[ServedResource]> {
        self.server().map(|server| Arc::clone(&server.resources.load().versions)).unwrap_or_default()
    }

    fn schema(&self, resource: &ServedResource) -> Option<Value> {
        crate::openapi::resolved::schema(&*self.version(resource).ok()?)
    }

    async fn get_in(
        &self,
        resource: &ServedResource,
        namespace: &str,
        name: &str,
        live: bool,
    ) -> Result<Option<Value>, Status> {
        get(&*self.version(resource)?, namespace, name, live).await
    }

    async fn selected(
        &self,
        resource: &ServedResource,
        namespace: &str,
        selector: &LabelSelector,
    ) -> Result<Vec<Value>, Status> {
        let resource = self.version(resource)?;
        let predicate = Arc::new(LabelPredicate(selector.clone()));
        let wanted = ListRequest { predicate, ..everything(namespace, ReadAt::Any) };
        let page = resource.registry()?.list(wanted).await?;
        page.items.iter().map(|stored| resource.wire.read(stored)).collect()
    }
}

/// A label selector that is evaluated on the cached labels, without decoding the object.
struct LabelPredicate(LabelSelector);

impl Predicate for LabelPredicate {
    fn is_everything(&self) -> bool {
        self.0.is_everything()
    }

    fn matches(&self, stored: &Stored) -> bool {
        let labels = &stored.attributes.labels;
        self.0
            .matches_with(|key| labels.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str()))
    }
}

async fn get(resource: &Resource, namespace: &str, name: &str, live: bool) -> Result<Option<Value>, Status> {
    let at = if live { ReadAt::Latest } else { ReadAt::Any };
    match resource.registry()?.get(namespace, name, at).await {
        Ok(stored) => resource.wire.read(&stored).map(Some),
        Err(status) if status.code == 404 => Ok(None),
        Err(status) => Err(status),
    }
}

fn everything(namespace: &str, at: ReadAt) -> ListRequest {
    ListRequest {
        namespace: namespace.to_owned(),
        name: None,
        at,
        limit: 0,
        continue_token: String::new(),
        predicate: Arc::new(Interest::Whole),
    }
}

/// A watch that lists again and resumes whenever it breaks.
struct RestartingWatch {
    server: Arc<SetOnce<Arc<Server>>>,
    resource: GroupResource,
    interest: Interest,
    open: Option<(Arc<Resource>, coffer_store::registry::EventStream)>,
    queries: BoxStream<'static, u64>,
    /// The query that has no response yet.
    query: Option<Query>,
}

/// The number of a query to a watch, in the stage that it has reached.
#[derive(Clone, Copy)]
enum Query {
    /// The watch cache has yet to catch up with the store. It has failed to if `is_reported`.
    Received { number: u64, is_reported: bool },
    /// The missing changes are in the open watch, and the response follows them.
    CaughtUp(u64),
}

impl RestartingWatch {
    /// Returns the next change, which is a `Change::Reset` after each restart, or the response to a query. Returns
    /// `None` once the queries have ended.
    async fn next(&mut self) -> Option<Watched> {
        loop {
            // Before the server exists there is nothing to watch.
            let server = self.server.wait().await.clone();
            if server.stop.is_cancelled() {
                // A watcher would take the end of the stream for a failure, and retry without a pause.
                return std::future::pending().await;
            }
            while let Some(number) = self.queries.next().now_or_never() {
                let is_reported = matches!(self.query, Some(Query::Received { is_reported: true, .. }));
                self.query = Some(Query::Received { number: number?, is_reported });
            }

            let Some((resource, events)) = &mut self.open else {
                match self.start(&server).await {
                    Ok(reset) => return Some(Watched::Changed(reset)),
                    Err(status) => self.pause(&server, &status).await,
                }
                continue;
            };
            let retired = resource.retired.as_ref().unwrap_or(&server.stop);

            let event = match self.query {
                Some(Query::Received { number, .. }) => {
                    match catch_up(resource).await {
                        Ok(()) => self.query = Some(Query::CaughtUp(number)),
                        Err(_) if retired.is_cancelled() => self.open = None,
                        Err(status) => self.pause(&server, &status).await,
                    }
                    continue;
                }
                // The cache's stream is pending only when it is empty. An event that a conversion webhook still works
                // on can follow the response.
                Some(Query::CaughtUp(number)) => match events.next().now_or_never() {
                    Some(event) => event,
                    None if retired.is_cancelled() => None,
                    None => {
                        self.query = None;
                        return Some(Watched::Current(number));
                    }
                },
                None => tokio::select! {
                    biased;
                    number = self.queries.next() => {
                        self.query = Some(Query::Received { number: number?, is_reported: false });
                        continue;
                    }
                    event = events.next() => event,
                    () = retired.cancelled() => None,
                },
            };
            match event {
                Some(Ok(event)) => {
                    if let Some(change) = change(resource, self.interest, &event) {
                        return Some(Watched::Changed(change));
                    }
                }
                Some(Err(_)) | None => {
                    self.open = None;
                    if let Some(Query::CaughtUp(number)) = self.query {
                        self.query = Some(Query::Received { number, is_reported: false });
                    }
                }
            }
        }
    }

    /// Waits before the next attempt. The first failure that holds a query is logged.
    async fn pause(&mut self, server: &Server, failure: &Status) {
        if let Some(Query::Received { is_reported, .. }) = &mut self.query
            && server.resources.load().has_definitions
            && failure.code != 404
            && !std::mem::replace(is_reported, true)
        {
            let GroupResource { group, resource } = &self.resource;
            let error = crate::cause::for_log(failure);
            tracing::warn!(group, resource, error, "a controller waits until its cache is current");
        }
        server.stop.run_until_cancelled(server.clock.sleep(RESTART_PAUSE)).await;
    }

    /// Lists the objects and starts a watch from that revision. Returns the list.
    async fn start(&mut self, server: &Server) -> Result<Change, Status> {
        let resource =
            server.resources.preferred(&self.resource).ok_or_else(crate::respond::no_such_resource)?;
        let registry = resource.registry()?;
        let predicate: Arc<dyn Predicate> = Arc::new(self.interest);
        let wanted = ListRequest { predicate: Arc::clone(&predicate), ..everything("", ReadAt::Any) };
        let page = registry.list(wanted).await?;

        let events = registry
            .watch(WatchOptions {
                namespace: String::new(),
                name: None,
                from: Some(page.revision),
                send_initial_events: None,
                bookmarks: false,
                timeout: None,
                is_read_on_demand: false,
                predicate,
            })
            .await?;

        let objects =
            page.items.iter().filter_map(|stored| read(&resource, self.interest, stored).ok()).collect();
        self.open = Some((resource, events));
        Ok(Change::Reset(objects))
    }
}

async fn catch_up(resource: &Resource) -> Result<(), Status> {
    resource.registry()?.catch_up().await
}

fn read(resource: &Resource, interest: Interest, stored: &Stored) -> Result<Value, Status> {
    match interest {
        Interest::Metadata => resource.wire.metadata(stored),
        Interest::Whole | Interest::Field(..) => resource.wire.read(stored),
    }
}

fn change(resource: &Resource, interest: Interest, event: &Event) -> Option<Change> {
    let stored = event.object.as_ref()?;
    let object = match read(resource, interest, stored) {
        Ok(object) => Box::new(object),
        Err(status) => {
            tracing::warn!(resource = resource.info.plural, name = stored.name, error = %status, "unreadable object");
            return None;
        }
    };
    match event.event_type {
        EventType::Added | EventType::Modified => Some(Change::Applied(object)),
        EventType::Deleted => Some(Change::Deleted(object)),
        EventType::Bookmark => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use coffer_store::registry::{Attributes as Selected, Findings};

    use super::*;

    /// A watcher of token Secrets does not even cause Secrets of another type to be decoded.
    #[test]
    fn an_interest_selects_objects_by_their_cached_fields() {
        let of_type = |kind: &str| Stored {
            namespace: "ns".to_owned(),
            name: "a".to_owned(),
            revision: 1,
            bytes: Bytes::new(),
            attributes: Selected { fields: vec![("type", kind.to_owned())], ..Selected::default() },
            findings: Findings::default(),
        };
        for (interest, kind, wanted) in [
            (Interest::Whole, "Opaque", true),
            (Interest::Metadata, "Opaque", true),
            (Interest::Field("type", "token"), "token", true),
            (Interest::Field("type", "token"), "Opaque", false),
            (Interest::Field("metadata.name", "a"), "Opaque", true),
            (Interest::Field("no.such", "a"), "Opaque", false),
        ] {
            assert_eq!(interest.matches(&of_type(kind)), wanted, "{interest:?} {kind}");
            assert!(!interest.is_everything() || wanted, "{interest:?}");
        }
    }
}
