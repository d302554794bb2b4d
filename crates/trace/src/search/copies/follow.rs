//! Joins the evidence about copies into one item for each object, and follows copies of copies.
//!
//! A *declared copy* is one that an annotation or another object connects with the Secret, so it is found without the
//! old value.
//!
//! - **A mirror.** Found by the annotations of reflector and kubernetes-replicator. Current when it has every value of
//!   its source under the same key.
//! - **The target of an ExternalSecret with the `kubernetes` provider.** Found by the store's `remoteNamespace` and the
//!   remote key. Current when it has the values that it reads.
//! - **A PushSecret.** Found by its selector, or its receipt for a push of the Secret or a copy. Current when it is
//!   ready, still selects the Secret, replaces values, and has pushed since the Secret's last write.
//! - **A Secret that receives a pushed value.** Found by the PushSecret's status, and the ExternalSecrets that read
//!   that remote key. Current when it has the pushed values.
//! - **A Secret with the same remote key.** Found by ExternalSecrets that name the key, or `find` it by path or name.
//!   Current when it has its store's values.
//! - **The annotation of `kubectl apply`, and Helm releases up to 64 MiB.** Found by the manifest of the Secret.
//!   Current when it has no old value; otherwise a warning.
//!
//! Further rules:
//!
//! - Outside a wait, a declared copy that does not exist is never stale. It is left out if no ExternalSecret has synced
//!   it, and is otherwise unknown, because a pod may still have an earlier value.
//! - A target that lacks a value although it was refreshed after the change is unknown, because its template may
//!   transform the value or its store may lead to another cluster.
//! - A rotation ignores a mere claim of another namespace. A trace may not know the earlier value, so it lists every
//!   declared copy.
//! - Two stores count as the same if their settings differ only in credentials.
//! - A trace of a mirror, or of a target of the `kubernetes` provider, also compares the source Secret with its
//!   external store.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::External;
use coffer_inventory::references::{Push, Usage};
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_resolver::stores::WINDOW;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;

use super::isolation::{self, Arrival};
use super::remote::{self, Reader};
use super::scan::Scan;
use super::views::Views;
use super::{CopyKind, OtherCopy, values};
use crate::search::holders::table::CONTROLLER;
use crate::search::options::Options;

/// The most copies of a Secret that a one-off report reads. A rotation or `--wait` reads all of them.
const MAX_READ: usize = 20;
/// The most copies that are read at once.
const CONCURRENT: usize = 4;

/// A copy, with its Secret if that was read.
pub(crate) struct Followed {
    pub(crate) copy: OtherCopy,
    pub(crate) subject: Option<Subject>,
}

impl Followed {
    fn unread(object: &ObjectRef) -> Self {
        let copy =
            OtherCopy { verdict: Verdict::Current, ..OtherCopy::new(CopyKind::SameValue, object.clone()) };
        Self { copy, subject: None }
    }

    fn note_new_values(&mut self, new_values: &SecretMap) {
        let secret = self.subject.as_ref().and_then(|it| it.secret.as_ref());
        self.copy.has_new_value = secret.is_some_and(|it| values::has_any(&it.data, new_values));
    }

    /// Evaluates an object that an earlier trace of the same wait has found to be a copy. `source` has the traced
    /// Secret's values, and `declared` the copy's from when it last named its origin.
    fn recall(&mut self, source: &SecretMap, declared: Option<&SecretMap>) {
        let secret = self.subject.as_ref().and_then(|it| it.secret.as_ref());
        if self.copy.message.is_empty() {
            self.copy.add(Verdict::Current, "it was a copy earlier in this wait");
        }
        if let Some(secret) = secret.filter(|it| !self.copy.kind.is_declared() && Some(&it.data) == declared)
        {
            let keys = source.keys().cloned().collect();
            let link = Link::new(CopyKind::SameValue, secret.key(), String::new());
            self.compare(source, &[&Link { keys, if_lacking: Verdict::Unknown, ..link }]);
        }
    }

    /// Checks that this copy has the values that the `links` expect from `source`, and updates its verdict and message.
    fn compare(&mut self, source: &SecretMap, links: &[&Link]) {
        let copy = &mut self.copy;
        if copy.kind == CopyKind::SameValue && links[0].kind != CopyKind::SameValue {
            copy.kind = links[0].kind;
            copy.explain(links[0].through.clone());
        }

        let Some(subject) = &self.subject else { return };
        if links.iter().any(|link| link.is_isolated) {
            let is_behind =
                |link: &&&Link| subject.timeline.as_ref().is_some_and(|it| !link.arrival.is_shown_by(it));
            let behind = Vec::from_iter(links.iter().filter(is_behind));
            copy.keys.extend(BTreeSet::from_iter(behind.iter().flat_map(|it| &it.keys).cloned()));
            if !behind.is_empty() {
                copy.add(
                    Verdict::Unknown,
                    "nothing shows that it has received the change, and isolation hides its values",
                );
            }
            return;
        }

        let lacked =
            links.iter().map(|link| (link.if_lacking, link.lacking(source, subject.secret.as_ref())));
        let (verdicts, keys): (Vec<_>, Vec<_>) = lacked.filter(|(_, keys)| !keys.is_empty()).unzip();
        if let Some(verdict) = verdicts.into_iter().max() {
            copy.keys = keys.concat().into_iter().collect::<BTreeSet<_>>().into_iter().collect();
            let caveat = if verdict == Verdict::Unknown { ", unless in another form" } else { "" };
            copy.add(verdict, &format!("it lacks the current value of {}{caveat}", text::keys(&copy.keys)));
        }
    }
}

/// A reason to expect values of one Secret in another.
struct Link {
    kind: CopyKind,
    target: ObjectKey,
    /// The reason for display, such as "reflector copies ns/db into it".
    through: String,
    /// The keys of the source whose values the target should have.
    keys: Vec<String>,
    /// The verdict if the target lacks one of them. A copy that was refreshed since the change may have it in another
    /// form.
    if_lacking: Verdict,
    /// Whether the target may be in another cluster.
    may_be_elsewhere: bool,
    support: Support,
    /// Whether isolation forbids a comparison of the values.
    is_isolated: bool,
    /// What shows that the target is current if its values may not be compared.
    arrival: Arrival,
}

/// What supports the claim of a Secret in another namespace to be a copy, from weakest to strongest. Without such
/// evidence, anybody could block a rotation with an annotation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    Nothing,
    /// The target's ExternalSecret has synced with an earlier spec, which may have named the source too.
    Unclear,
    /// The source allows the copy, or the target's ExternalSecret has read what it names.
    Confirmed,
}

impl Support {
    fn of(reader: &External) -> Self {
        match reader.refreshed() {
            None => Self::Nothing,
            Some(_) if reader.source.outdated => Self::Unclear,
            Some(_) => Self::Confirmed,
        }
    }
}

impl Link {
    fn new(kind: CopyKind, target: ObjectKey, through: String) -> Self {
        Self {
            kind,
            target,
            through,
            keys: Vec::new(),
            if_lacking: Verdict::Stale,
            may_be_elsewhere: false,
            support: Support::Confirmed,
            is_isolated: false,
            arrival: Arrival::Reported(true),
        }
    }

    /// Returns the link's keys whose values in `source` the `copy` does not have.
    fn lacking(&self, source: &SecretMap, copy: Option<&Secret>) -> Vec<String> {
        /// The most values that are searched for under other keys. The rest have to be under the same key.
        const MAX_MOVED: usize = 100;
        let data = copy.map(|copy| &copy.data);
        let views = LazyCell::new(|| data.map(Views::of).unwrap_or_default());

        // Only a refresh since the change shows that the copy is meant to have another key's value there.
        let is_swapped = |key: &String| {
            let own = data
                .and_then(|data| data.get(key))
                .filter(|_| self.if_lacking == Verdict::Stale || self.kind == CopyKind::SameValue);
            own.is_some_and(|own| source.values().any(|it| it == own))
        };
        let may_move = |at: usize| self.kind != CopyKind::Mirror && at < MAX_MOVED;
        // Any other empty key would stand for an emptied value.
        let is_kept =
            |key: &String| source[key].is_empty() && data.is_some_and(|data| data.contains_key(key));

        let lacked = differing(source, &self.keys, data).enumerate();
        let lacked = lacked.filter(|(at, key)| {
            !may_move(*at) || is_swapped(key) || is_kept(key) || !values::has(&views, &source[*key])
        });
        lacked.map(|(_, key)| key.clone()).collect()
    }
}

/// The copies that have been found so far.
type Found = BTreeMap<ObjectRef, Followed>;

/// Finds the copies of a Secret, and the copies of those.
pub(crate) struct Follower<'a> {
    pub(crate) client: &'a Client,
    pub(crate) options: &'a Options,
    pub(crate) inventory: &'a Inventory,
    pub(crate) scan: &'a Scan,
}

impl Follower<'_> {
    /// Returns the copies of the traced Secret `root`, including copies of copies. `index` selects its results in the
    /// scan.
    pub(crate) async fn copies(&self, root: &Subject, index: usize) -> Vec<Followed> {
        let mut found = Found::new();
        let mut links = self.links(root, true, &mut found);
        links.extend(self.sibling_links(root));
        let mut links = self.without_mere_claims(root, index, links);
        links.extend(self.known_links(root, &links));

        // A wait also follows the Secrets that merely contain a value, now or at an earlier attempt.
        let earlier = self.options.copies.recall(&root.key);
        let containing = self.scan.contained.get(index).into_iter().flat_map(BTreeMap::keys);
        let objects = containing.chain(earlier.keys());
        let secrets = objects.filter(|it| self.options.mode().waits() && it.kind == SECRETS.kind);
        let equal = secrets.map(|it| ObjectKey::new(it.namespace.clone().unwrap_or_default(), &it.name));
        links.extend(equal.map(|target| Link::new(CopyKind::SameValue, target, String::new())));

        let current = root.secret.as_ref().map(|it| it.data.clone()).unwrap_or_default();
        self.follow(root, index, (current.clone(), links), &mut found).await;

        let own = OtherCopy::secret(CopyKind::SameValue, &root.key).object;
        self.add_contained_values(&own, index, &mut found);
        self.explain_mirror_source(root, &mut found);
        for (object, values) in earlier.iter().filter(|(object, _)| **object != own) {
            let followed = found.entry(object.clone()).or_insert_with(|| Followed::unread(object));
            followed.recall(&current, values.as_ref().filter(|_| self.options.may_compare(object)));
        }

        let mut found = Vec::from_iter(found.into_values());
        if let Some(secret) = root.secret.as_ref().filter(|_| self.options.rotation_start.is_some()) {
            self.mark_new_values(&secret.lifetimes.new_values(&current), &mut found);
        }
        if self.options.mode().waits() {
            self.options.copies.remember(&root.key, &found);
        }
        found
    }

    /// Returns a reason to expect the values of `root` in each Secret that reads one of the same remote values.
    fn sibling_links(&self, root: &Subject) -> Vec<Link> {
        // Without a read of the store, only a later refresh shows that a sibling has a value which its template hides.
        let needs_refresh = self.options.mode().waits() && self.options.source.is_none();
        let timeline = root.timeline.as_ref().filter(|_| needs_refresh);

        let mut links = Vec::new();
        for (target, remote) in remote::siblings(self.inventory, &root.key) {
            let keys = timeline
                .map(|it| remote::newer_keys(self.inventory, (&root.key, it), &target))
                .unwrap_or_default();
            let lag = if keys.is_empty() { "" } else { ", and was last refreshed before the change" };

            let writers = self.inventory.writers(&target);
            let support = writers.iter().map(Support::of).max().unwrap_or(Support::Nothing);
            let follows_store = writers.iter().all(isolation::follows_store);
            let arrival = Arrival::Reported(keys.is_empty() && follows_store);

            let link = Link::new(CopyKind::SameRemoteKey, target, format!("also reads {remote}{lag}"));
            links.push(Link { keys, if_lacking: Verdict::Unknown, support, arrival, ..link });
        }
        links
    }

    /// Reads and compares each Secret that is expected to be a copy of `root`, the traced Secret, then the copies of
    /// those, and adds them to `found`. A *link* is a reason to expect one Secret's values in another, its target.
    /// `start` has the values of `root` and the links to its direct copies, and `index` is the position of `root` among
    /// the traced Secrets.
    async fn follow(&self, root: &Subject, index: usize, start: (SecretMap, Vec<Link>), found: &mut Found) {
        let mut pending = vec![start];
        while let Some((data, mut links)) = pending.pop() {
            links.retain(|link| link.target != root.key);
            let mut by_target = BTreeMap::<_, Vec<_>>::new();
            links.iter().for_each(|link| by_target.entry(&link.target).or_default().push(link));

            // Read the targets. `subject` is the result of the read, which also succeeds for an absent Secret.
            for (key, subject) in self.read(&links, found).await {
                let is_absent = subject.as_ref().is_ok_and(|it| it.secret.is_none());
                // A push may have gone to another cluster, so an absent target proves nothing.
                if is_absent && by_target[&key].iter().all(|it| it.may_be_elsewhere) {
                    continue;
                }
                // A one-off report only notes that a copy was deleted. A wait goes on to examine the pods of an absent
                // copy, because they may keep a value.
                if !self.options.mode().waits() && subject.as_ref().is_ok_and(Subject::is_absent) {
                    if let Some(deleted) = self.deleted_copy(&key) {
                        found.insert(deleted.copy.object.clone(), deleted);
                    }
                    continue;
                }

                // Add the copy as current until the comparison below says otherwise, and queue the links to its own
                // copies. A Secret in another namespace is left out if only its own claim says that it is a copy.
                let argument = format!("secret/{}", key.name);
                let fix = Some(self.options.command("coffer trace", &key.namespace, &[&argument]));
                let mut copy = OtherCopy {
                    verdict: Verdict::Current,
                    fix,
                    ..OtherCopy::secret(CopyKind::SameValue, &key)
                };
                match &subject {
                    Err(why) => copy.add(Verdict::Unknown, why),
                    Ok(subject) => {
                        let data = subject.secret.as_ref().map(|it| it.data.clone()).unwrap_or_default();
                        let onward = self.links(subject, false, found);
                        pending.push((data, self.without_mere_claims(subject, index, onward)));
                    }
                }
                found.insert(copy.object.clone(), Followed { copy, subject: subject.ok() });
            }

            // Compare each target with its source, even if it was read earlier for another link.
            for (target, links) in by_target {
                if let Some(followed) = found.get_mut(&OtherCopy::secret(CopyKind::SameValue, target).object)
                {
                    followed.compare(&data, &links);
                }
            }
        }
    }

    /// Adds the old and current values that the scan has found. The traced Secret, `own`, counts only with an old
    /// one.
    fn add_contained_values(&self, own: &ObjectRef, index: usize, found: &mut Found) {
        let contained = self.scan.contained.get(index).into_iter().flatten();
        for (object, keys) in contained.filter(|(object, keys)| *object != own || !keys.old.is_empty()) {
            let copy = &mut found.entry(object.clone()).or_insert_with(|| Followed::unread(object)).copy;
            if !keys.old.is_empty() {
                copy.has_old_value = true;
                copy.add(Verdict::Stale, &format!("an old value is in {}", text::keys(&keys.old)));
                if copy.kind == CopyKind::SameValue {
                    copy.kind = CopyKind::OldValue;
                    copy.keys = keys.old.clone();
                }
            } else if copy.kind == CopyKind::SameValue {
                copy.add(Verdict::Current, &format!("a current value is in {}", text::keys(&keys.current)));
            }
        }
    }

    /// If `root` is itself a mirror and its source is among the copies, says so in that copy's message.
    fn explain_mirror_source(&self, root: &Subject, found: &mut Found) {
        if let Some((controller, source)) =
            root.secret.as_ref().and_then(|it| self.options.reference_table.mirrored_from(it))
            && let Some(Followed { copy, .. }) =
                found.get_mut(&OtherCopy::secret(CopyKind::Mirror, &source).object)
        {
            copy.explain(format!("it is the source that {controller} copies"));
        }
    }

    /// In a rotation, sets `has_new_value` on each copy that has received one of the `new` values.
    fn mark_new_values(&self, new: &SecretMap, copies: &mut [Followed]) {
        for followed in copies {
            if self.options.may_compare(&followed.copy.object) {
                followed.note_new_values(new);
            } else {
                // A record alone must not have the pods of another namespace restarted.
                let copy = &mut followed.copy;
                copy.has_new_value = copy.kind.is_declared() && copy.verdict == Verdict::Current;
            }
        }
    }

    /// What a report says about the absent Secret `key`. It is no copy if no ExternalSecret has ever written it.
    fn deleted_copy(&self, key: &ObjectKey) -> Option<Followed> {
        let has_synced = self.inventory.writers(key).iter().any(|writer| writer.refreshed().is_some());
        let message = "it does not exist, but a pod may still have an earlier value".to_owned();
        let copy = OtherCopy { message, ..OtherCopy::secret(CopyKind::SameValue, key) };
        has_synced.then_some(Followed { copy, subject: None })
    }

    /// Drops the `links` to Secrets in other namespaces for which only their own claim says that they copy `source`.
    /// Also flags the links whose values isolation forbids to compare.
    fn without_mere_claims(&self, source: &Subject, index: usize, mut links: Vec<Link>) -> Vec<Link> {
        links.retain_mut(|link| {
            link.is_isolated =
                ![&source.key, &link.target].iter().all(|it| self.options.may_compare_secret(it));

            let target = isolation::secret(&link.target);
            let has_value = self.scan.contained.get(index).is_some_and(|it| it.contains_key(&target));
            if !self.options.doubts_claims || has_value || link.target.namespace == source.key.namespace {
                return true;
            }
            // Nothing shows that it is stale, so an acknowledgement passes it.
            link.if_lacking = Verdict::Unknown;
            link.support == Support::Confirmed || link.is_isolated && link.support == Support::Unclear
        });
        links
    }

    /// For an isolated namespace, returns links to the copies elsewhere that were seen earlier and no longer have one
    /// of the `declared` links. Their values may not be compared.
    fn known_links(&self, root: &Subject, declared: &[Link]) -> Vec<Link> {
        let known = self.options.isolation.iter().flat_map(|it| &it.known);
        let hidden = known.filter(|key| {
            !self.options.may_compare_secret(key) && declared.iter().all(|it| it.target != **key)
        });
        let arrival = match &root.timeline {
            None => Arrival::Changed {
                since: self.options.rotation_start.map(jiff::Timestamp::as_second),
                keys: Vec::new(),
            },
            timeline => Arrival::of_change(timeline.as_ref()),
        };
        hidden
            .map(|key| Link {
                is_isolated: true,
                arrival: arrival.clone(),
                ..Link::new(CopyKind::SameValue, key.clone(), String::new())
            })
            .collect()
    }

    /// Reads the targets of the `links` that are not in `found` yet.
    async fn read(&self, links: &[Link], found: &Found) -> Vec<(ObjectKey, Result<Subject, String>)> {
        let is_new = |link: &&Link| !found.contains_key(&OtherCopy::secret(link.kind, &link.target).object);
        let targets: BTreeSet<ObjectKey> =
            links.iter().filter(is_new).map(|link| link.target.clone()).collect();
        let reads = targets.into_iter().enumerate().map(|(at, key)| {
            let is_beyond = !self.options.mode().waits() && MAX_READ <= found.len() + at;
            async move {
                if is_beyond {
                    return (key, Err(format!("only the first {MAX_READ} copies are compared")));
                }
                let subject =
                    Subject::read_again(self.client, key.clone(), self.options.recent_reads.as_deref()).await;
                (key, subject.map_err(|error| ApiError::from(error).message))
            }
            .boxed()
        });
        futures::stream::iter(reads.collect::<Vec<_>>()).buffered(CONCURRENT).collect().await
    }

    /// Returns a link to each Secret that is declared to be a copy of `source`. The other objects on the way, such as
    /// PushSecrets, are added to `found`.
    fn links(&self, source: &Subject, is_root: bool, found: &mut Found) -> Vec<Link> {
        let Some(secret) = &source.secret else { return Vec::new() };

        let mut links = self.mirror_links(source, secret, found);
        for reader in remote::through_api(self.inventory, &source.key) {
            let through =
                format!("{} reads {} through the kubernetes provider", reader.external.object, source.key);
            links.push(self.reader_link(
                CopyKind::KubernetesProvider,
                source,
                &reader,
                reader.property,
                through,
            ));
        }
        links.extend(self.push_links(source, secret, is_root, found));
        links
    }

    /// Returns a link to the target of `reader`, an ExternalSecret that gets the value of `key` in `source`.
    fn reader_link(
        &self,
        kind: CopyKind,
        source: &Subject,
        reader: &Reader<'_>,
        key: &str,
        through: String,
    ) -> Link {
        let changed = source.timeline.as_ref().and_then(Timeline::last_change);
        let synced = reader.external.source.last_sync.parse().ok().map(jiff::Timestamp::as_second);

        // The reader's template may leave keys out, so a rotation expects none once the reader has read the change.
        // It still finds an old value in the target, and its stale pods.
        let has_read_change = kind == CopyKind::KubernetesProvider
            && self.options.rotation_start.is_some()
            && reader.external.source.ready
            && changed.is_some_and(|it| Some(it.saturating_add_unsigned(WINDOW.as_secs())) < synced);

        Link {
            keys: if has_read_change { Vec::new() } else { expected_keys(source, key) },
            if_lacking: if changed < synced { Verdict::Unknown } else { Verdict::Stale },
            support: Support::of(reader.external),
            arrival: Arrival::of_reader(reader.external, changed),
            ..Link::new(kind, reader.target.clone(), through)
        }
    }

    /// Returns a link to each mirror of `source`, whose present version is `secret`. If some Secrets could not be
    /// listed, each controller that may have made further mirrors is added to `found`.
    fn mirror_links(&self, source: &Subject, secret: &Secret, found: &mut Found) -> Vec<Link> {
        let mut links = Vec::new();
        let table = &self.options.reference_table;
        let unstated = table.mirrors_of(secret).next().map(|_| ObjectKey::new("", &source.key.name));
        for (target, controller) in
            [&source.key].into_iter().chain(&unstated).filter_map(|it| self.scan.mirrors.get(it)).flatten()
        {
            let through = format!("{controller} copies {} into it", source.key);
            let is_allowed = table.allows_mirror(secret, controller, &target.namespace);
            let support = if is_allowed { Support::Confirmed } else { Support::Nothing };
            links.push(Link {
                keys: expected_keys(source, ""),
                arrival: Arrival::of_change(source.timeline.as_ref()),
                support,
                ..Link::new(CopyKind::Mirror, target.clone(), through)
            });
        }

        for controller in table.mirrors_of(secret).filter(|_| !self.scan.has_all_secrets()) {
            let message =
                format!("it may copy {}, and the Secrets of other namespaces were not read", source.key);
            let copy = OtherCopy::new(CopyKind::Mirror, ObjectRef::new(CONTROLLER, "", controller));
            found
                .insert(copy.object.clone(), Followed { copy: OtherCopy { message, ..copy }, subject: None });
        }
        links
    }

    /// Adds the PushSecrets of `source` to `found`, and returns a link to each Secret that should receive one of their
    /// pushes. A link is a reason to expect the values of `source` in that Secret. `secret` is the present version of
    /// `source`, and `is_root` says whether that is the traced Secret or only a copy of it.
    fn push_links(&self, source: &Subject, secret: &Secret, is_root: bool, found: &mut Found) -> Vec<Link> {
        let changed = source.timeline.as_ref().and_then(Timeline::last_change);
        let version = secret.metadata.resource_version.as_deref().unwrap_or_default();

        let mut links = Vec::new();
        for referrer in self.inventory.references(&source.key, source.timeline.as_ref()) {
            let Usage::Pushed(push) = referrer.usage else { continue };
            // Decide whether the PushSecret has pushed the last change. A former one no longer selects `source`.
            let (verdict, message) = if referrer.is_former {
                (Verdict::Unknown, "it no longer selects the Secret, and its stores keep an earlier push")
            } else {
                pushed(push, changed, push.has_left_earlier(&source.key.name, version))
            };
            let copy = OtherCopy::new(CopyKind::Pushed, referrer.object.clone());
            // A PushSecret that no longer selects a copy may be pushing the traced Secret now, so that entry stays.
            if is_root || !referrer.is_former || !found.contains_key(&copy.object) {
                let copy = OtherCopy { verdict, message: message.to_owned(), ..copy };
                found.insert(copy.object.clone(), Followed { copy, subject: None });
            }

            // Find the time since which the store has had the change, if it has. A link's `arrival` uses that to judge
            // a target whose values may not be compared, because of the isolation of namespaces.
            let times = changed.zip(push.refreshed).filter(|_| verdict == Verdict::Current);
            let first_push = times.map(|(changed, latest)| {
                self.options.copies.first_push(&source.key, changed, referrer.object, latest)
            });

            // Link to the target of each ExternalSecret that reads what was pushed. Skip a former PushSecret, whose
            // destinations may belong to another Secret by now. `through` describes the way for the report.
            for destination in push.destinations.iter().filter(|_| !referrer.is_former) {
                let through = format!("{} pushes {}", referrer.object, source.key);
                for reader in remote::after_push(self.inventory, destination) {
                    let key = if destination.source_key.is_empty() {
                        reader.property
                    } else {
                        &destination.source_key
                    };
                    let through = format!("{through}, and {} reads it", reader.external.object);
                    let link = self.reader_link(CopyKind::Pushed, source, &reader, key, through);
                    links.push(Link { arrival: Arrival::of_reader(reader.external, first_push), ..link });
                }
                // A store of the `kubernetes` provider writes the value straight into another Secret.
                if let Some(namespace) = remote::secrets_of(self.inventory, &destination.store) {
                    let target = ObjectKey::new(namespace, &destination.key);
                    let link = Link::new(CopyKind::Pushed, target, format!("{through} into it"));
                    links.push(Link {
                        keys: expected_keys(source, &destination.source_key),
                        if_lacking: Verdict::Unknown,
                        may_be_elsewhere: true,
                        arrival: Arrival::Reported(first_push.is_some()),
                        ..link
                    });
                }
            }
        }
        links
    }
}

/// Returns the keys of `source` whose values a copy should have: `key` if `source` has that, and otherwise all.
fn expected_keys(source: &Subject, key: &str) -> Vec<String> {
    match &source.secret {
        Some(secret) if secret.data.contains_key(key) => vec![key.to_owned()],
        Some(secret) => secret.data.keys().cloned().collect(),
        None => Vec::new(),
    }
}

/// Whether the stores of a PushSecret have received the last change, as far as its status shows.
fn pushed(push: &Push, changed: Option<i64>, has_left_earlier: bool) -> (Verdict, &'static str) {
    match push {
        Push { failed: true, .. } => (Verdict::Stale, "its last push has failed"),
        Push { ready: false, .. } => (Verdict::Unknown, "it is not ready"),
        Push { replaces: false, .. } => (Verdict::Unknown, "it does not replace a value that exists"),
        Push { refreshed, .. } if *refreshed < changed || changed.is_none() => {
            (Verdict::Unknown, "it has not pushed since the Secret was last written")
        }
        _ if has_left_earlier => {
            (Verdict::Unknown, "it no longer writes to an address, which keeps an earlier push")
        }
        _ => (Verdict::Current, "it has pushed since the Secret was last written"),
    }
}

/// Returns the `keys` under which `copy` does not have the value of `source`.
pub(crate) fn differing<'a>(
    source: &'a SecretMap,
    keys: impl IntoIterator<Item = &'a String>,
    copy: Option<&'a SecretMap>,
) -> impl Iterator<Item = &'a String> {
    let differs = move |key: &&String| {
        source.get(*key).is_some_and(|it| copy.and_then(|copy| copy.get(*key)) != Some(it))
    };
    keys.into_iter().filter(differs)
}
