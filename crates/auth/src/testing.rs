//! Test support for this crate and its dependents: a settable clock, fixed randomness and an in-memory object
//! store.

#![allow(missing_docs, reason = "test support, not part of the public API")]

use crate::ports::UndecodablePatch;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_lang::cel::libraries::authorizer;
use coffer_lang::cel::value::Value as CelValue;
use coffer_lang::label_selector::LabelSelector;
use coffer_types::fields::Schema;
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::random::{Random, RandomError};
use coffer_types::time::{Clock, Sleep, Timestamp};
use coffer_types::{Status, Value};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;

use crate::authz::rbac::{PolicyKind, Rbac};
use crate::ports::{
    Change, Context, Deletion, Equivalent, Forms, GroupResource, Interest, Objects, Reinvocation,
    ServedResource, Trail, UserInfo, Watched,
};

/// Runs a future that needs no timer and no socket.
pub fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(future)
}

/// Returns everything that is logged, at any level, while `run` runs.
#[cfg(test)]
pub(crate) fn logs_of(run: impl FnOnce()) -> String {
    let text = Arc::new(Mutex::new(String::new()));
    tracing::subscriber::with_default(Capture(text.clone()), run);
    let text = text.lock();
    text.clone()
}

#[cfg(test)]
struct Capture(Arc<Mutex<String>>);

#[cfg(test)]
impl tracing::Subscriber for Capture {
    fn enabled(&self, _metadata: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _span: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _span: &tracing::span::Id, _values: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _span: &tracing::span::Id, _follows: &tracing::span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        struct Visit<'a>(&'a mut String);
        impl tracing::field::Visit for Visit<'_> {
            fn record_debug(&mut self, field: &tracing::field::Field, value: &dyn std::fmt::Debug) {
                self.0.push_str(&format!("{field}={value:?} "));
            }
        }
        let mut text = self.0.lock();
        event.record(&mut Visit(&mut text));
        text.push('\n');
    }

    fn enter(&self, _span: &tracing::span::Id) {}

    fn exit(&self, _span: &tracing::span::Id) {}
}

/// A clock with a resolution of one second that moves only when it is advanced or slept on.
pub struct TestClock(Arc<AtomicI64>);

impl TestClock {
    pub fn at(time: &str) -> Arc<Self> {
        let time: Timestamp = time.parse().expect("a time");
        Arc::new(Self(Arc::new(AtomicI64::new(time.as_second()))))
    }

    pub fn advance(&self, seconds: i64) {
        self.0.fetch_add(seconds, Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.0.load(Ordering::SeqCst)).expect("in range")
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.0.load(Ordering::SeqCst)).expect("after 1970"))
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        let seconds = Arc::clone(&self.0);
        Box::pin(async move {
            seconds.fetch_add(i64::try_from(duration.as_secs()).expect("short"), Ordering::SeqCst);
            tokio::task::yield_now().await;
        })
    }
}

/// A [`Forms`] whose conversion changes only `apiVersion` and `kind`, and that has no schema or defaults.
#[derive(Default)]
pub struct OneForm {
    pub kind: GroupVersionKind,
    pub equivalents: Vec<Equivalent>,
}

#[async_trait]
impl Forms for OneForm {
    fn kind(&self) -> &GroupVersionKind {
        &self.kind
    }

    fn equivalents(&self) -> Vec<Equivalent> {
        self.equivalents.clone()
    }

    async fn convert(&self, object: &Value, to: &GroupVersionKind) -> Result<Value, String> {
        let mut object = object.clone();
        object.set_type(&to.api_version(), &to.kind);
        Ok(object)
    }

    fn encode(&self, object: &Value, _: &GroupVersionKind) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        coffer_types::codec::json::encode_untyped(object, &mut out);
        Ok(out)
    }

    fn decode(
        &self,
        patched: &Value,
        _: &GroupVersionKind,
    ) -> Result<(Value, Vec<String>), UndecodablePatch> {
        Ok((patched.clone(), Vec::new()))
    }

    fn schema(&self, _: &GroupVersionKind) -> Schema<'_> {
        Schema::Untyped
    }

    fn default(&self, _: &mut Value, _: &GroupVersionKind) {}
}

/// Owns the values that a [`Context`] borrows.
#[derive(Default)]
pub struct ContextParts {
    pub name: String,
    pub options: Value,
    pub deadline: Option<Duration>,
    pub reinvocation: Reinvocation,
    pub trail: Trail,
}

impl ContextParts {
    pub fn context<'a>(&'a self, forms: &'a dyn Forms) -> Context<'a> {
        Context {
            forms,
            name: &self.name,
            options: &self.options,
            deadline: self.deadline,
            reinvocation: &self.reinvocation,
            trail: &self.trail,
        }
    }
}

/// Returns the CEL variables `authorizer` and `authorizer.requestResource` for a user without permissions.
pub fn asked() -> [CelValue<'static>; 2] {
    struct Nobody;
    impl authorizer::Authorizer for Nobody {
        fn authorize(&self, _: &authorizer::User, _: &authorizer::Asked) -> authorizer::Verdict {
            authorizer::Verdict::default()
        }
    }
    let nobody = Arc::new(Nobody);
    [
        authorizer::authorizer_value(nobody.clone(), authorizer::User::default()),
        authorizer::resource_check_value(
            nobody,
            authorizer::User::default(),
            authorizer::Resource::default(),
        ),
    ]
}

/// A source of randomness that always yields the same byte.
pub struct FixedRandom(pub u8);

impl Random for FixedRandom {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), RandomError> {
        buffer.fill(self.0);
        Ok(())
    }
}

type Key = (GroupResource, String, String);

/// Objects in memory, with a log of every write.
#[derive(Default)]
pub struct MemoryObjects {
    objects: Mutex<BTreeMap<Key, Value>>,
    pub log: Mutex<Vec<String>>,
    served: Arc<[ServedResource]>,
}

impl MemoryObjects {
    pub fn serving(served: Vec<ServedResource>) -> Self {
        Self { served: served.into(), ..Self::default() }
    }

    pub fn with(objects: &[(&str, &str, Value)]) -> Arc<Self> {
        let memory = Arc::new(Self::default());
        for (group, resource, object) in objects {
            memory.put(group, resource, object.clone());
        }
        memory
    }

    pub fn put(&self, group: &str, resource: &str, object: Value) {
        let key =
            (GroupResource::new(group, resource), object.namespace().to_owned(), object.name().to_owned());
        self.objects.lock().insert(key, object);
    }

    fn log_write(&self, verb: &str, resource: &GroupResource, namespace: &str, name: &str) {
        self.log.lock().push(format!("{verb} {} {namespace}/{name}", resource.resource));
    }
}

#[async_trait]
impl Objects for MemoryObjects {
    async fn get(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        _live: bool,
    ) -> Result<Option<Value>, Status> {
        Ok(self.objects.lock().get(&(resource.clone(), namespace.to_owned(), name.to_owned())).cloned())
    }

    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Value>, Status> {
        let objects = self.objects.lock();
        let matching = objects.iter().filter(|((own, own_namespace, _), _)| {
            own == resource && (namespace.is_empty() || own_namespace == namespace)
        });
        Ok(matching.map(|(_, object)| object.clone()).collect())
    }

    async fn create(&self, resource: &GroupResource, object: Value) -> Result<Value, Status> {
        self.log_write("create", resource, object.namespace(), object.name());
        if self.get(resource, object.namespace(), object.name(), true).await?.is_some() {
            return Err(Status::already_exists(&resource.group, &resource.resource, object.name()));
        }
        self.put(&resource.group, &resource.resource, object.clone());
        Ok(object)
    }

    async fn update(
        &self,
        resource: &GroupResource,
        subresource: &str,
        object: Value,
    ) -> Result<Value, Status> {
        let verb = if subresource.is_empty() { "update".to_owned() } else { format!("update/{subresource}") };
        self.log_write(&verb, resource, object.namespace(), object.name());
        if subresource == "binding" {
            return Ok(object);
        }
        if self.get(resource, object.namespace(), object.name(), true).await?.is_none() {
            return Err(Status::not_found(&resource.group, &resource.resource, object.name()));
        }
        self.put(&resource.group, &resource.resource, object.clone());
        Ok(object)
    }

    async fn delete(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        _deletion: &Deletion,
    ) -> Result<(), Status> {
        self.log_write("delete", resource, namespace, name);
        let key = (resource.clone(), namespace.to_owned(), name.to_owned());
        match self.objects.lock().remove(&key) {
            Some(_) => Ok(()),
            None => Err(Status::not_found(&resource.group, &resource.resource, name)),
        }
    }

    fn watch_confirmed(
        &self,
        resource: &GroupResource,
        _interest: Interest,
        queries: BoxStream<'static, u64>,
    ) -> BoxStream<'static, Watched> {
        let objects = self.objects.lock();
        let current = objects.iter().filter(|((own, _, _), _)| own == resource);
        let current = current.map(|(_, object)| object.clone()).collect();
        futures::stream::iter([Watched::Changed(Change::Reset(current))])
            .chain(queries.map(Watched::Current))
            .boxed()
    }

    fn versions(&self) -> Arc<[ServedResource]> {
        self.served()
    }

    fn schema(&self, _: &ServedResource) -> Option<Value> {
        None
    }

    async fn get_in(
        &self,
        resource: &ServedResource,
        namespace: &str,
        name: &str,
        live: bool,
    ) -> Result<Option<Value>, Status> {
        self.get(&resource.name, namespace, name, live).await
    }

    async fn selected(
        &self,
        resource: &ServedResource,
        namespace: &str,
        selector: &LabelSelector,
    ) -> Result<Vec<Value>, Status> {
        let all = self.list(&resource.name, namespace).await?;
        Ok(all.into_iter().filter(|object| selector.matches(object.labels())).collect())
    }

    fn served(&self) -> Arc<[ServedResource]> {
        Arc::clone(&self.served)
    }
}

/// Builds an authorizer from roles and bindings in the format of `bootstrap_roles.txt`.
pub fn rbac(table: &str) -> Rbac {
    let rbac = Rbac::default();
    for object in crate::authz::bootstrap::parse(table).expect("a table") {
        let kind = PolicyKind::ALL
            .into_iter()
            .find(|kind| kind.kind() == object.kind())
            .expect("one of the four kinds");
        rbac.apply(kind, &Change::Applied(Box::new(object)));
    }
    rbac
}

pub fn user(name: &str, groups: &[&str]) -> UserInfo {
    UserInfo {
        name: name.to_owned(),
        groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        ..UserInfo::default()
    }
}
