//! Counts the usage of each ResourceQuota, and writes it to the quota's status.
//!
//! | Event | Actions |
//! |---|---|
//! | a quota is new, or its `spec.hard` differs from its `status.hard` | read the resources that it limits |
//! | a quota limits something that no other has | watch the resources that any quota limits |
//! | an object is deleted from a namespace with quotas | read after 250 ms |
//! | an object is created or changed there | read after a second, because admission has charged it already |
//! | a read finds more usage than a quota records | write its status |
//! | a read finds less usage | read again after 250 ms, and write the status if the result is the same |
//! | a limited resource is no longer served | read for all quotas, and count none of its objects |
//! | a resync | read for all quotas |
//!
//! The sums are those of upstream's quota controller. The second read is Coffer's addition: admission charges an
//! object before it is stored, and a read in between must not undo the charge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_admission::quota::amounts::{Amounts, add, amounts};
use coffer_admission::quota::usage::Counted;
use coffer_auth::ports::{Change, GroupResource, Interest, ServedResource};
use coffer_types::Value;
use coffer_types::codec::quantity::Fixed as Quantity;
use coffer_types::meta::Meta as _;
use coffer_types::time::Timestamp;

use super::{Action, Controller, Edit, Event, Key, Mirror, OptionalController, Target, core, queue};

/// How long deletions in a namespace are batched before its quota usage is counted again.
const DELETION_DELAY: Duration = Duration::from_millis(250);
/// How long creations and updates in a namespace are batched before its quota usage is counted again.
const CHANGE_DELAY: Duration = Duration::from_secs(1);

/// The objects of a namespace, by resource.
type Objects = [(GroupResource, Vec<Value>)];

/// The controller that keeps `status.used` of every ResourceQuota up to date.
#[derive(Default)]
pub(super) struct ResourceQuotas {
    quotas: Mirror,
    /// The names in `spec.hard` of all quotas. Those of deleted ones stay until the watches are chosen again.
    limits: BTreeSet<String>,
    /// The watched resources, whose objects can be counted.
    counted: Vec<GroupResource>,
    /// The limited resources that were watched and are no longer served, so that they have no objects.
    gone: BTreeSet<GroupResource>,
    /// The namespaces whose usage is due to be counted again, each with whether that happens after the short
    /// [`DELETION_DELAY`].
    pending: BTreeMap<String, bool>,
    /// The status that was last written to each quota. If the watch delivers another one, the quota is recounted.
    written: BTreeMap<(String, String), Value>,
    /// The new statuses that would lower a quota's usage, which a second count has to confirm. Admission charges an
    /// object before it is stored, and a count in between must not undo that.
    unconfirmed: BTreeMap<(String, String), Value>,
}

fn quotas() -> GroupResource {
    core("resourcequotas")
}

impl ResourceQuotas {
    fn of<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Value> {
        self.quotas.in_namespace(namespace)
    }

    /// Returns the resources which a namespace's quotas limit, or `None` if it has no quota.
    fn limited(&self, namespace: &str) -> Option<Vec<GroupResource>> {
        let limited: Vec<Amounts> = self.of(namespace).map(hard).collect();
        let is_limited = |resource: &&GroupResource| {
            let counted = Counted::of(&resource.group, &resource.resource);
            limited.iter().any(|hard| !counted.matching(hard.keys()).is_empty())
        };
        (!limited.is_empty()).then(|| self.counted.iter().filter(is_limited).cloned().collect())
    }

    fn read_all(&self) -> Vec<Action> {
        let namespaces: BTreeSet<&str> = self.quotas.iter().map(|quota| quota.namespace()).collect();
        queue(namespaces.into_iter().map(Key::named))
    }

    /// Schedules a recount of a namespace, unless it has no quota or a recount is already due at least as soon.
    fn schedule_recount(&mut self, namespace: &str, soon: bool) -> Option<Action> {
        self.of(namespace).next()?;
        let known = self.pending.get(namespace);
        if known.is_some_and(|planned| *planned || !soon) {
            return None;
        }
        self.pending.insert(namespace.to_owned(), soon);
        let recount = Event::Due(Key::named(namespace));
        Some(Action::Later(if soon { DELETION_DELAY } else { CHANGE_DELAY }, Box::new(recount)))
    }

    /// Records a change of the ResourceQuotas, and requests a new count of usage for each one whose status may be
    /// wrong.
    fn quota_changed(&mut self, change: Change) -> Vec<Action> {
        let mut actions = Vec::new();
        // Apply the change to the cached quotas. `changed` is the quota that was added or modified, or `None` if all
        // were listed anew, after which every quota is counted.
        let changed = match &change {
            Change::Reset(_) => None,
            Change::Applied(quota) => Some((**quota).clone()),
            Change::Deleted(quota) => {
                self.written.remove(&key(quota));
                self.quotas.apply(change);
                return Vec::new();
            }
        };
        self.quotas.apply(change);

        let is_new = |quota: &Value| hard(quota).keys().any(|name| !self.limits.contains(name));
        if changed.as_ref().map_or_else(|| self.quotas.iter().any(is_new), is_new) {
            self.limits = self.quotas.iter().flat_map(|quota| hard(quota).into_keys()).collect();
            actions.push(Action::Rewatch);
        }

        // A count begins with an action that reads the objects which a namespace's quotas limit.
        match changed {
            None => actions.extend(self.read_all()),
            Some(quota) => {
                // Count if somebody else has replaced the status that this controller wrote, if the limits have
                // changed, or if the quota was never counted.
                let was_overwritten = self
                    .written
                    .remove(&key(&quota))
                    .is_some_and(|written| Some(&written) != quota.get("status"));
                let stale = quota.at(&["spec", "hard"]) != quota.at(&["status", "hard"])
                    || quota.at(&["status", "used"]).is_none();
                if stale || was_overwritten {
                    actions.push(Action::Reconcile(Key::named(quota.namespace())));
                }
            }
        }
        actions
    }

    /// Counts a namespace's `objects` against its quotas, and writes each status that has changed. Lower usage is
    /// written only once two counts in a row agree, because admission charges an object before it is stored.
    fn was_read(&mut self, namespace: &str, objects: &Objects, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut written = Vec::new();
        let range = (namespace.to_owned(), String::new())..(format!("{namespace}\0"), String::new());
        let unconfirmed_before = BTreeMap::from_iter(self.unconfirmed.extract_if(range, |_, _| true));
        let mut unconfirmed = BTreeMap::new();

        for quota in self.of(namespace).filter(|quota| quota.deletion_timestamp().is_none()) {
            let Some(counted) = count(quota, objects, now) else { continue };
            let status = counted.get("status").cloned().unwrap_or_default();
            if records_more(quota, &counted) && unconfirmed_before.get(&key(quota)) != Some(&status) {
                unconfirmed.insert(key(quota), status);
                continue;
            }
            written.push((key(quota), status));
            actions.push(Action::Edit(Target::of(&quotas(), quota), Edit::ReplaceStatus(counted)));
        }

        self.written.extend(written);
        let needs_second_read = !unconfirmed.is_empty();
        self.unconfirmed.extend(unconfirmed);
        if needs_second_read {
            actions.extend(self.schedule_recount(namespace, true));
        }
        actions
    }
}

fn key(quota: &Value) -> (String, String) {
    (quota.namespace().to_owned(), quota.name().to_owned())
}

fn is_limited(resource: &GroupResource, limits: &BTreeSet<String>) -> bool {
    !Counted::of(&resource.group, &resource.resource).matching(limits.iter()).is_empty()
}

fn hard(quota: &Value) -> Amounts {
    amounts(quota, &["spec", "hard"])
}

/// Whether a quota records more usage of some resource than was counted.
fn records_more(quota: &Value, counted: &Value) -> bool {
    let counted = amounts(counted, &["status", "used"]);
    let recorded = amounts(quota, &["status", "used"]);
    recorded.iter().any(|(name, recorded)| counted.get(name).is_some_and(|counted| counted < recorded))
}

/// Returns the quota with its usage counted from `objects`, or `None` if its status is already right.
fn count(quota: &Value, objects: &Objects, now: Timestamp) -> Option<Value> {
    let hard = hard(quota);
    let before = quota.at(&["status", "used"]).map(|_| amounts(quota, &["status", "used"]));
    let mut used = before.clone().unwrap_or_default();

    let mut sums = Amounts::new();
    for (resource, all) in objects {
        let counted = Counted::of(&resource.group, &resource.resource);
        for name in counted.matching(hard.keys()) {
            sums.entry(name).or_insert(Quantity::of(0));
        }
        for object in all.iter().filter(|object| counted.is_in_scopes(quota, object)) {
            add(&mut sums, &counted.usage(object, now));
        }
    }
    used.extend(sums);
    used.retain(|name, _| hard.contains_key(name));

    let same_hard = quota.at(&["spec", "hard"]) == quota.at(&["status", "hard"]);
    if same_hard && before.as_ref() == Some(&used) {
        return None;
    }

    let mut counted = quota.clone();
    let limits = quota.at(&["spec", "hard"]).cloned().unwrap_or_else(Value::object);
    counted.set(&["status", "hard"], limits);
    let used = used.into_iter().map(|(name, quantity)| (name, quantity.to_string().into()));
    counted.set(&["status", "used"], Value::Object(used.collect()));
    Some(counted)
}

impl Controller for ResourceQuotas {
    fn name(&self) -> &'static str {
        "resourcequota"
    }

    /// Watches the quotas, and the namespaced resources that one of them limits. Events are never counted.
    fn watches(&self, served: &[ServedResource]) -> Vec<GroupResource> {
        let is_counted = |name: &&GroupResource| {
            **name != quotas() && name.resource != "events" && is_limited(name, &self.limits)
        };
        let namespaced = served.iter().filter(|one| one.namespaced).map(|one| &one.name);
        namespaced.filter(is_counted).cloned().chain([quotas()]).collect()
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        if *resource == quotas() { Interest::Whole } else { Interest::Metadata }
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::ResourceQuota)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(resource, change) => {
                let touched = match &change {
                    Change::Reset(_) => None,
                    Change::Applied(object) => Some((object.namespace().to_owned(), false)),
                    Change::Deleted(object) => Some((object.namespace().to_owned(), true)),
                };
                let mut actions = if resource == quotas() { self.quota_changed(change) } else { Vec::new() };
                if let Some((namespace, soon)) = touched
                    && self.counted.contains(&resource)
                    && (resource != quotas() || soon)
                {
                    actions.extend(self.schedule_recount(&namespace, soon));
                }
                actions
            }
            Event::Watching(watched) => {
                self.gone.extend(std::mem::replace(&mut self.counted, watched));
                self.gone.retain(|one| !self.counted.contains(one) && is_limited(one, &self.limits));
                self.read_all()
            }
            Event::Due(key) => queue(self.pending.remove(&key.name).map(|_| key)),
            Event::Read { namespace, mut objects, now } => {
                objects.extend(self.gone.iter().map(|resource| (resource.clone(), Vec::new())));
                self.was_read(&namespace, &objects, now)
            }
            Event::Resync => self.read_all(),
            Event::Emptied { .. } | Event::OwnersChecked { .. } | Event::Silent { .. } => Vec::new(),
        }
    }

    fn inputs(&self, key: &Key) -> Option<Vec<GroupResource>> {
        Some(self.limited(&key.name).into_iter().flatten().chain([quotas()]).collect())
    }

    /// Counts the usage of the namespace that `key` names.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let read = |resources| Action::Read { namespace: key.name.clone(), resources };
        self.limited(&key.name).map(read).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::json;

    use super::super::tests::{applied, check, deleted, object, reset, served};
    use super::*;

    fn quota(text: &str) -> Value {
        json::decode_untyped(text.as_bytes()).expect("JSON").object
    }

    fn named(status: &str) -> Value {
        quota(&format!(
            r#"{{"metadata":{{"namespace":"a","name":"q"}},"spec":{{"hard":{{"secrets":"5","pods":"2","cpu":"1"}}}},"status":{status}}}"#
        ))
    }

    fn read(objects: &[(&str, Vec<Value>)]) -> Event {
        Event::Read {
            namespace: "a".to_owned(),
            objects: objects.iter().map(|(name, all)| (core(name), all.clone())).collect(),
            now: Timestamp::UNIX_EPOCH,
        }
    }

    fn watching() -> Event {
        Event::Watching(["configmaps", "pods", "resourcequotas", "secrets"].map(core).to_vec())
    }

    #[test]
    fn what_is_used_is_counted_and_counted_again() {
        let secret = object("a/s", &[]);
        let busy = quota(
            r#"{"metadata":{"namespace":"a","name":"p"},"spec":{"containers":[{"resources":{"requests":{"cpu":"300m"}}}]}}"#,
        );
        let mut done = busy.clone();
        done.set(&["status", "phase"], "Succeeded");
        let first =
            r#"{"hard":{"cpu":"1","pods":"2","secrets":"5"},"used":{"cpu":"300m","pods":"1","secrets":"2"}}"#;
        let charged =
            r#"{"hard":{"cpu":"1","pods":"2","secrets":"5"},"used":{"cpu":"600m","pods":"2","secrets":"2"}}"#;
        let two = vec![secret.clone(), object("a/t", &[])];
        check(
            &mut ResourceQuotas::default(),
            vec![
                (Event::Watching(vec![quotas()]), vec![]),
                (reset("resourcequotas", &[]), vec![]),
                (Event::Resync, vec![]),
                (applied("resourcequotas", &named("{}")), vec!["rewatch", "read a: "]),
                (watching(), vec!["read a: pods,secrets"]),
                (
                    read(&[("pods", vec![busy.clone(), done]), ("secrets", two.clone())]),
                    vec![
                        "resourcequotas a/q: status hard:cpu=1,pods=2,secrets=5 used:cpu=300m,pods=1,secrets=2",
                    ],
                ),
                (applied("resourcequotas", &named(first)), vec![]),
                (read(&[("pods", vec![busy.clone()]), ("secrets", two.clone())]), vec![]),
                // Admission has charged a pod, which causes no recount by itself.
                (applied("resourcequotas", &named(charged)), vec![]),
                (applied("pods", &busy), vec!["later 1"]),
                (applied("pods", &busy), vec![]),
                (deleted("secrets", &secret), vec!["later 0"]),
                (deleted("secrets", &secret), vec![]),
                // A deletion in a namespace without quotas is ignored.
                (deleted("secrets", &object("b/s", &[])), vec![]),
                (Event::Due(Key::named("a")), vec!["read a: pods,secrets"]),
                (Event::Due(Key::named("a")), vec![]),
                // Lower usage is written only after two reads in a row agree.
                (read(&[("pods", vec![]), ("secrets", vec![secret.clone()])]), vec!["later 0"]),
                (Event::Due(Key::named("a")), vec!["read a: pods,secrets"]),
                (read(&[("pods", vec![]), ("secrets", two.clone())]), vec!["later 0"]),
                (Event::Due(Key::named("a")), vec!["read a: pods,secrets"]),
                (read(&[("pods", vec![]), ("secrets", vec![secret.clone()])]), vec!["later 0"]),
                (Event::Due(Key::named("a")), vec!["read a: pods,secrets"]),
                (
                    read(&[("pods", vec![]), ("secrets", vec![secret.clone()])]),
                    vec![
                        "resourcequotas a/q: status hard:cpu=1,pods=2,secrets=5 used:cpu=0,pods=0,secrets=1",
                    ],
                ),
                // Another writer was faster, so the stored status is not the one that was written.
                (applied("resourcequotas", &named(charged)), vec!["read a: pods,secrets"]),
                (Event::Resync, vec!["read a: pods,secrets"]),
                (deleted("resourcequotas", &named(charged)), vec![]),
                (Event::Resync, vec![]),
                // The earlier watches are still open, so the read follows at once.
                (applied("resourcequotas", &named("{}")), vec!["read a: pods,secrets"]),
            ],
        );
    }

    #[test]
    fn the_objects_of_a_resource_that_is_gone_are_not_charged() {
        let used =
            r#"{"hard":{"cpu":"1","pods":"2","secrets":"5"},"used":{"cpu":"0","pods":"0","secrets":"1"}}"#;
        let emptied = "resourcequotas a/q: status hard:cpu=1,pods=2,secrets=5 used:cpu=0,pods=0,secrets=0";
        check(
            &mut ResourceQuotas::default(),
            vec![
                (watching(), vec![]),
                (applied("resourcequotas", &named(used)), vec!["rewatch"]),
                (Event::Watching(vec![core("pods"), quotas()]), vec!["read a: pods"]),
                (read(&[("pods", vec![])]), vec!["later 0"]),
                (read(&[("pods", vec![])]), vec![emptied]),
                (watching(), vec!["read a: pods,secrets"]),
                (read(&[("pods", vec![]), ("secrets", vec![object("a/s", &[])])]), vec![]),
            ],
        );
    }

    #[test]
    fn only_what_a_quota_limits_is_watched() {
        let served = ["configmaps", "pods", "resourcequotas", "secrets"].map(|name| served(name, "", true));
        let mut controller = ResourceQuotas::default();
        assert_eq!(controller.watches(&served), [quotas()]);

        controller.step(applied("resourcequotas", &named("{}")));
        assert_eq!(controller.watches(&served), ["pods", "secrets", "resourcequotas"].map(core));

        let other =
            quota(r#"{"metadata":{"namespace":"b","name":"q"},"spec":{"hard":{"count/configmaps":"1"}}}"#);
        assert!(controller.step(applied("resourcequotas", &other)).contains(&Action::Rewatch));
        assert!(controller.watches(&served).contains(&core("configmaps")));
    }

    /// As upstream: usage that cannot be counted is kept, and usage without a limit is dropped.
    #[test]
    fn usage_that_cannot_be_counted_is_kept() {
        let quota = quota(
            r#"{"metadata":{"namespace":"a","name":"q"},"spec":{"hard":{"count/x.y":"5","pods":"2"}},
               "status":{"hard":{"count/x.y":"5","pods":"2"},"used":{"count/x.y":"3","secrets":"7"}}}"#,
        );
        let counted = count(&quota, &[(core("pods"), vec![])], Timestamp::UNIX_EPOCH).expect("a change");
        let used = amounts(&counted, &["status", "used"]);
        let shown: Vec<String> = used.iter().map(|(name, one)| format!("{name}={one}")).collect();
        assert_eq!(shown, ["count/x.y=3", "pods=0"]);
        assert_eq!(count(&counted, &[(core("pods"), vec![])], Timestamp::UNIX_EPOCH), None);
    }

    #[test]
    fn only_what_is_in_all_scopes_counts() {
        let quota = quota(
            r#"{"metadata":{"namespace":"a","name":"q"},"spec":{"hard":{"pods":"2","secrets":"1"},"scopes":["Terminating"]}}"#,
        );
        let plain = object("a/p", &[]);
        let mut short = plain.clone();
        short.set(&["spec", "activeDeadlineSeconds"], 5_i64);
        let objects = [(core("pods"), vec![plain.clone(), short]), (core("secrets"), vec![plain])];
        let counted = count(&quota, &objects, Timestamp::UNIX_EPOCH).expect("a change");
        let used = amounts(&counted, &["status", "used"]);
        let shown: Vec<String> = used.iter().map(|(name, one)| format!("{name}={one}")).collect();
        assert_eq!(shown, ["pods=1", "secrets=0"]);
    }
}
