//! A cache of objects that a watch keeps current, holding only what its owner needs of each.
//!
//! What the owner does not keep (other people's Secret values, managedFields) is
//! dropped as it arrives, so memory does not grow with the size of foreign objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::api::{ObjectKey, Resource};
use crate::list_watch::{Event, Update};

/// An object as it is cached: reduced to the part that the cache's owner needs.
#[derive(Debug, Clone)]
pub struct Kept<T> {
    /// The object's namespace and name.
    pub key: ObjectKey,
    /// The object's resourceVersion.
    pub resource_version: String,
    /// The part of the object that is cached.
    pub object: T,
}

/// A change in the cache: the object before and after.
#[derive(Debug)]
pub struct Change<'a, T> {
    /// The object's namespace and name.
    pub key: &'a ObjectKey,
    /// The cached object before the change, or `None` if it is new.
    pub old: Option<Arc<T>>,
    /// The cached object after the change, or `None` if it is gone.
    pub new: Option<Arc<T>>,
}

/// A cache of one resource's objects, each reduced to a `T`. [`Informer::update`] keeps it current.
pub struct Informer<T> {
    objects: RwLock<BTreeMap<ObjectKey, (String, Arc<T>)>>,
    synced: watch::Sender<bool>,
    /// The keys that the list in progress has delivered so far. When it ends, all other objects leave the cache.
    listed: Mutex<BTreeSet<ObjectKey>>,
    is_behind: AtomicBool,
}

impl<T> Default for Informer<T> {
    fn default() -> Self {
        Self {
            objects: RwLock::default(),
            synced: watch::Sender::new(false),
            listed: Mutex::default(),
            is_behind: false.into(),
        }
    }
}

impl<T> Informer<T> {
    /// Returns the cached object with this key.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<T>> {
        self.objects.read().get(key).map(|(_, object)| object.clone())
    }

    /// Returns the resourceVersion and the cached object with this key.
    pub fn get_versioned(&self, key: &ObjectKey) -> Option<(String, Arc<T>)> {
        self.objects.read().get(key).cloned()
    }

    /// Calls `pick` for each object in `namespace` ("" for all), and collects the results that are `Some`.
    pub fn select<R>(&self, namespace: &str, pick: impl Fn(&ObjectKey, &Arc<T>) -> Option<R>) -> Vec<R> {
        let objects = self.objects.read();
        let start = ObjectKey::new(namespace, "");
        objects
            .range(start..)
            .take_while(|(key, _)| namespace.is_empty() || key.namespace == namespace)
            .filter_map(|(key, (_, object))| pick(key, object))
            .collect()
    }

    /// Returns the number of cached objects.
    pub fn len(&self) -> usize {
        self.objects.read().len()
    }

    /// Whether the cache has no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.read().is_empty()
    }

    /// Whether the first list has arrived.
    pub fn has_synced(&self) -> bool {
        *self.synced.borrow()
    }

    /// Whether the cache has synced, but its watch is now broken or catching up. An object that is missing from a
    /// stale cache may still exist.
    pub fn is_stale(&self) -> bool {
        self.has_synced() && self.is_behind.load(Ordering::Acquire)
    }

    /// Waits for the first list.
    pub async fn wait_synced(&self) {
        // The sender lives as long as `self`.
        let _ = self.synced.subscribe().wait_for(|synced| *synced).await;
    }

    /// Replaces the content with the result of one list, for a caller that does not watch.
    pub fn fill(&self, listed: Vec<Kept<T>>) {
        let entries =
            listed.into_iter().map(|kept| (kept.key, (kept.resource_version, Arc::new(kept.object))));
        *self.objects.write() = entries.collect();
        self.synced.send_replace(true);
    }

    /// Caches the response to the caller's own write, unless the cache has a newer version or lacks the object. The
    /// watch event of that write then changes nothing.
    pub fn write_through(&self, kept: Kept<T>) {
        let mut objects = self.objects.write();
        if let Some(entry) = objects.get_mut(&kept.key)
            && newer(&kept.resource_version, &entry.0)
        {
            *entry = (kept.resource_version, Arc::new(kept.object));
        }
    }

    /// Applies a listed object, a watch event or a change of the watch's health to the cache. `keep` reduces an object,
    /// or returns `None` if it is of no interest. `changed` is called after each change of the cache.
    pub fn update<K>(
        &self,
        update: Update<K>,
        keep: &impl Fn(K) -> Option<Kept<T>>,
        changed: &impl Fn(Change<'_, T>),
    ) {
        let is_behind = match update {
            Update::Event(event) => return self.apply(event, keep, changed),
            Update::Current => false,
            Update::Interrupted => true,
            // A kind that is not installed has no object that could be missed.
            Update::Failed(error) => !error.is_not_found(),
        };
        self.is_behind.store(is_behind, Ordering::Release);
    }

    /// Clears the cached resourceVersions, so that the next list reports every object as changed.
    pub fn forget_versions(&self) {
        self.objects.write().values_mut().for_each(|(version, _)| version.clear());
    }

    fn apply<K>(
        &self,
        event: Event<K>,
        keep: &impl Fn(K) -> Option<Kept<T>>,
        changed: &impl Fn(Change<'_, T>),
    ) {
        match event {
            Event::Init => self.listed.lock().clear(),
            Event::InitApply(object) => {
                if let Some(kept) = keep(object) {
                    self.listed.lock().insert(kept.key.clone());
                    self.replace(kept, changed);
                }
            }
            Event::InitDone => {
                let listed = std::mem::take(&mut *self.listed.lock());
                let gone: Vec<ObjectKey> =
                    self.objects.read().keys().filter(|key| !listed.contains(key)).cloned().collect();
                for key in gone {
                    self.drop_object(&key, changed);
                }
                self.synced.send_replace(true);
            }
            Event::Apply(object) => {
                if let Some(kept) = keep(object) {
                    self.put(kept, changed);
                }
            }
            Event::Delete(object) => {
                if let Some(kept) = keep(object) {
                    self.drop_object(&kept.key, changed);
                }
            }
        }
    }

    /// Caches a listed object even if its version is older, because the cluster may have been restored from a
    /// backup.
    fn replace(&self, kept: Kept<T>, changed: &impl Fn(Change<'_, T>)) {
        let new = Arc::new(kept.object);
        let old = self.objects.write().insert(kept.key.clone(), (kept.resource_version.clone(), new.clone()));
        if old.as_ref().is_none_or(|(version, _)| *version != kept.resource_version) {
            changed(Change { key: &kept.key, old: old.map(|(_, old)| old), new: Some(new) });
        }
    }

    /// Caches an object from a watch event, unless the cache has that version or a newer one.
    fn put(&self, kept: Kept<T>, changed: &impl Fn(Change<'_, T>)) {
        let new = Arc::new(kept.object);
        let old = {
            let mut objects = self.objects.write();
            if let Some((version, _)) = objects.get(&kept.key)
                && (*version == kept.resource_version || newer(version, &kept.resource_version))
            {
                // This is the event of a write that `write_through` has already cached.
                return;
            }
            objects.insert(kept.key.clone(), (kept.resource_version, new.clone())).map(|(_, old)| old)
        };
        changed(Change { key: &kept.key, old, new: Some(new) });
    }

    fn drop_object(&self, key: &ObjectKey, changed: &impl Fn(Change<'_, T>)) {
        let old = self.objects.write().remove(key).map(|(_, old)| old);
        if old.is_some() {
            changed(Change { key, old, new: None });
        }
    }
}

/// Whether resourceVersion `left` is newer than `right`. It is false unless both are numbers.
fn newer(left: &str, right: &str) -> bool {
    match (left.parse::<u64>(), right.parse::<u64>()) {
        (Ok(left), Ok(right)) => right < left,
        _ => false,
    }
}

/// The API of `resource` in `namespace`, or in all namespaces if that is empty.
pub fn dynamic<K>(client: kube::Client, resource: &Resource, namespace: &str) -> kube::Api<K>
where
    K: kube::Resource<DynamicType = kube::core::ApiResource, Scope = kube::core::DynamicResourceScope>,
{
    let resource_type = resource.api_resource();
    if namespace.is_empty() || !resource.namespaced {
        kube::Api::all_with(client, &resource_type)
    } else {
        kube::Api::namespaced_with(client, namespace, &resource_type)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ApiError;

    /// `NAME@VERSION=VALUE`; "-" is not of interest.
    fn keep(text: &'static str) -> Option<Kept<&'static str>> {
        let (key, value) = text.split_once('=')?;
        let (name, version) = key.split_once('@')?;
        Some(Kept { key: ObjectKey::new("ns", name), resource_version: version.to_owned(), object: value })
    }

    fn feed(informer: &Informer<&'static str>, events: Vec<Event<&'static str>>) -> String {
        let heard = Mutex::new(Vec::new());
        let changed = |change: Change<'_, &'static str>| {
            let show = |value: Option<Arc<&'static str>>| value.map_or("-", |value| *value);
            heard.lock().push(format!("{}:{}>{}", change.key.name, show(change.old), show(change.new)));
        };
        events.into_iter().for_each(|event| informer.update(Update::Event(event), &keep, &changed));
        heard.into_inner().join(" ")
    }

    #[test]
    fn changes_are_heard_once() {
        use Event::{Apply, Delete, Init, InitApply, InitDone};
        let cases: Vec<(&str, Vec<Event<&'static str>>, &str)> = vec![
            ("a list", vec![Init, InitApply("a@1=x"), InitApply("b@2=y"), InitDone], "a:->x b:->y"),
            ("a change", vec![Apply("a@1=x"), Apply("a@2=y")], "a:->x a:x>y"),
            ("the same again", vec![Apply("a@1=x"), Apply("a@1=x")], "a:->x"),
            ("an older one", vec![Apply("a@2=x"), Apply("a@1=y")], "a:->x"),
            ("a deletion", vec![Apply("a@1=x"), Delete("a@2=x")], "a:->x a:x>-"),
            (
                "deleted and made again",
                vec![Apply("a@1=x"), Delete("a@2=x"), Apply("a@3=z")],
                "a:->x a:x>- a:->z",
            ),
            (
                "restored from a backup",
                vec![Apply("a@9=lost"), Init, InitApply("a@2=x"), InitDone, Apply("a@3=y")],
                "a:->lost a:lost>x a:x>y",
            ),
            ("not of interest", vec![Apply("nothing"), Delete("nothing")], ""),
            (
                "gone while the watch was broken",
                vec![
                    Init,
                    InitApply("a@1=x"),
                    InitApply("b@1=y"),
                    InitDone,
                    Init,
                    InitApply("b@1=y"),
                    InitDone,
                ],
                "a:->x b:->y a:x>-",
            ),
            (
                "a list that was cut off drops nothing",
                vec![Apply("a@1=x"), Init, InitApply("b@2=y"), Init],
                "a:->x b:->y",
            ),
        ];
        for (name, events, expected) in cases {
            assert_eq!(feed(&Informer::default(), events), expected, "{name}");
        }
    }

    #[test]
    fn the_watch_event_of_an_own_write_reports_no_change() {
        let informer = Informer::default();
        feed(&informer, vec![Event::Apply("a@1=x")]);
        informer.write_through(keep("a@5=mine").unwrap());
        assert_eq!(feed(&informer, vec![Event::Apply("a@5=mine"), Event::Apply("a@4=old")]), "");
        assert_eq!(feed(&informer, vec![Event::Apply("a@6=other")]), "a:mine>other");
        informer.write_through(keep("gone@9=x").unwrap());
        assert_eq!(informer.len(), 1, "an object that is gone does not come back");
    }

    #[test]
    fn a_cache_is_stale_from_a_break_until_its_watch_is_current() {
        let informer = Informer::default();
        feed(&informer, vec![Event::Init, Event::InitDone]);
        let failed = |code| Update::Failed(ApiError { code, ..ApiError::unreachable("") });
        for (update, expected) in [
            (Update::Interrupted, true),
            (Update::Event(Event::Apply("a@1=x")), true),
            (Update::Current, false),
            (failed(403), true),
            (Update::Event(Event::InitDone), true),
            (failed(404), false),
        ] {
            informer.update(update, &keep, &|_| {});
            assert_eq!(informer.is_stale(), expected);
        }
    }

    #[test]
    fn a_namespace_is_selected_alone() {
        let informer: Informer<u8> = Informer::default();
        for (namespace, name) in [("a", "x"), ("b", "x"), ("b", "y"), ("ba", "x")] {
            let key = ObjectKey::new(namespace, name);
            informer.objects.write().insert(key, ("1".to_owned(), Arc::new(0)));
        }
        let names = |namespace| informer.select(namespace, |key, _| Some(key.to_string()));
        assert_eq!(names("b"), ["b/x", "b/y"]);
        assert_eq!(names("").len(), 4);
    }
}
