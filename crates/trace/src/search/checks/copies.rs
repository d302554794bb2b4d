//! Completes the verdict on each copy that the pass has found.
//!
//! The pass has compared the copy's values with the Secret's: a copy with an old value is stale already. In a wait, a
//! Secret or ConfigMap is then traced like the Secret itself, so that its stale or failing pods count too, even after
//! the copy has been corrected or deleted. The verdict can only get worse here.
//!
//! A copy stays tracked after it has lost the old value or was deleted, because its pods keep that value. The wait
//! continues while another object requires, writes or names a deleted copy. An edited Secret in which no trace has seen
//! the value does not prolong a wait, and is named as not checked.
//!
//! A strict wait, with `--old-value-file`, adds these rules:
//!
//! - It reads the store of every copy, because a rollback there would bring the value back. What a PushSecret has
//!   written is read only through such a copy.
//! - Each key that had the old value must have a current value, or be removed.
//! - A workload with a literal copy must have only healthy pods.
//! - A ConfigMap that no pod uses is unknown, because programs that read it through the API are not traced.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::External;
use coffer_inventory::input::InputKind;
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_inventory::verdict::Verdict;
use coffer_inventory::{kinds, list};
use coffer_runtime::api::{ApiError, CONFIG_MAPS, ObjectKey, PODS};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};

use super::{Context, Found};
use crate::search::copies::follow::Followed;
use crate::search::copies::{CopyKind, OtherCopy};
use crate::search::holders::unchecked::Acknowledged;
use crate::search::holders::{Holds, Match};
use crate::search::options::Options;

/// The most copies that are traced at once.
const CONCURRENT: usize = 4;

/// Gives the search the verdict on a copy's own source and pods, by the same rules as for a traced Secret.
pub(crate) trait EvaluateCopy: Sync {
    /// Traces `copy`. `local` has the objects of its namespace.
    fn evaluate<'a>(
        &'a self,
        copy: &'a Subject,
        local: &'a Inventory,
        options: &'a Options,
        acknowledged: &'a Acknowledged,
    ) -> BoxFuture<'a, CopyEvaluation>;
}

/// What the search needs from the trace of a copy.
pub(crate) struct CopyEvaluation {
    pub(crate) verdict: Verdict,
    /// The keys that differ from one of the copy's sources.
    pub(crate) differing_keys: Vec<String>,
    /// The finding that decides the verdict, unless all is well.
    pub(crate) obstacle: Option<String>,
    /// The result of the comparison with the copy's first source.
    pub(crate) comparison: Option<String>,
}

pub(super) fn with_their_pods<'a>(context: &'a Context<'a>) -> BoxFuture<'a, Found> {
    Box::pin(async move {
        let checks = Vec::from_iter(context.case().copies.iter().map(|it| complete(context, it).boxed()));
        let copies = futures::stream::iter(checks).buffered(CONCURRENT).collect().await;
        Found { copies, ..Found::default() }
    })
}

async fn complete(context: &Context<'_>, followed: &Followed) -> OtherCopy {
    let mut copy = followed.copy.clone();
    let waits = context.options().mode().waits();

    // The pass reads only Secrets with their history.
    let mut config_map = None;
    if waits && copy.object.kind == CONFIG_MAPS.kind {
        let key = ObjectKey::new(copy.namespace(), &copy.object.name);
        match Subject::read_as(context.client, InputKind::ConfigMap, key, None).await {
            Ok(subject) => config_map = Some(subject),
            Err(error) => copy.add(Verdict::Unknown, &ApiError::from(error).message),
        }
    }

    // A mere report still compares a reader of the same remote key with its store.
    let is_traced = waits || copy.kind == CopyKind::SameRemoteKey;
    if let Some(subject) = config_map.as_ref().or(followed.subject.as_ref()).filter(|_| is_traced) {
        let local = read_namespace(context, subject).await;
        CopyInNamespace { context, subject, local: &local }.complete(&mut copy).await;
    }
    copy
}

/// Lists the objects that may use a copy. The pods of copies count only in a rotation or with `--wait`, so the result
/// is otherwise empty.
async fn read_namespace(context: &Context<'_>, copy: &Subject) -> Inventory {
    let options = context.options();
    let is_secret = copy.kind == InputKind::Secret;
    let empty =
        if is_secret { Inventory::within(&options.searched_namespaces) } else { Inventory::with_all_uses() };
    if !options.mode().waits() {
        return empty;
    }

    let resources = if is_secret && copy.is_absent() {
        kinds::for_secrets()
    } else if is_secret {
        [kinds::WORKLOADS, kinds::HEALTH, &[kinds::JOBS, kinds::CRON_JOBS, coffer_runtime::api::LEASES]]
            .concat()
    } else {
        [kinds::WORKLOADS, kinds::HEALTH, &[kinds::JOBS, kinds::CRON_JOBS]].concat()
    };
    empty.fill(context.client, &*options.clock, &copy.key.namespace, &resources).await
}

/// A Secret or ConfigMap that is a copy, with the objects of its namespace.
struct CopyInNamespace<'a> {
    context: &'a Context<'a>,
    subject: &'a Subject,
    local: &'a Inventory,
}

impl CopyInNamespace<'_> {
    async fn complete(&self, copy: &mut OtherCopy) {
        let dated = self.subject.timeline.as_ref().filter(|it| it.dates_every_key());
        copy.last_change = dated.and_then(Timeline::last_change);

        self.doubt_key_without_successor(copy);
        self.name_writer(copy);

        if copy.kind == CopyKind::SameValue && self.is_gone_and_unused() {
            self.doubt_remaining_reference(copy);
        } else {
            self.note_unused_config_map(copy);
            self.add_source_and_pods(copy).await;
        }
    }

    fn is_config_map(&self) -> bool {
        self.subject.kind == InputKind::ConfigMap
    }

    /// The ExternalSecrets that write the copy, if it is a Secret.
    fn writers(&self) -> &[External] {
        if self.is_config_map() { &[] } else { self.context.inventory().writers(&self.subject.key) }
    }

    fn has_no_pods(&self) -> bool {
        let pods = self.local.users_of(self.subject.kind, &self.subject.key);
        pods.iter().all(|pod| pod.finished) && self.local.failure(&PODS).is_none()
    }

    /// Whether the copy was deleted, and no pod, workload or ExternalSecret would miss it or create it again.
    fn is_gone_and_unused(&self) -> bool {
        self.subject.is_absent()
            && self.has_no_pods()
            && self.writers().is_empty()
            && self.local.references_to(self.subject.kind, &self.subject.key, None).is_empty()
            && list::failed(&self.local.searched).next().is_none()
    }

    /// Makes the verdict unknown if a key of the copy has lost an old value without getting a current one. A person
    /// who replaced it by hand may have mistyped the new value.
    fn doubt_key_without_successor(&self, copy: &mut OtherCopy) {
        let options = self.context.options();
        if options.mode().has_given_value()
            && let Some(versions) = options.copies.versions(self.subject, true)
            && copy.verdict != Verdict::Stale
            && let Some(key) = versions.key_without_successor(&self.context.pass.needles)
        {
            copy.has_new_doubt = true;
            copy.add(Verdict::Unknown, &format!("key {key} had an old value, and lacks a current one"));
        }
    }

    /// Names the ExternalSecret behind a stale copy. A deleted ConfigMap stays stale while one would write it again.
    fn name_writer(&self, copy: &mut OtherCopy) {
        let is_deleted = self.subject.is_absent();
        let is_stale = copy.verdict == Verdict::Stale && copy.kind != CopyKind::SameRemoteKey;
        if let Some(writer) = self.writers().first().filter(|_| is_stale && !is_deleted) {
            copy.add(Verdict::Stale, &format!("{} writes it", writer.object));
        }

        let writer = self.context.inventory().config_map_writers.get(&self.subject.key);
        if let Some(writer) = writer.filter(|_| self.is_config_map() && is_deleted) {
            copy.add(Verdict::Stale, &format!("it was deleted, and {writer} still writes it"));
        }
    }

    /// Makes the verdict on a deleted Secret unknown if an object still writes it or passes its name on. That object
    /// may bring it back, or start a pod with it. The other objects that name it are holders already.
    fn doubt_remaining_reference(&self, copy: &mut OtherCopy) {
        if self.is_config_map() {
            return;
        }
        let references = self.context.pass.references_to(self.context.case(), self.subject);
        if let Some(Match { object, usage, .. }) = references.iter().find(|it| it.holds <= Holds::Passed) {
            copy.add(Verdict::Unknown, &format!("it was deleted, and {object} still names it ({usage})"));
        }
    }

    /// Notes that no pod uses a ConfigMap, whose other readers no search covers. That does not block a rotation, but
    /// it makes the verdict unknown for a person who revokes by hand, and can check those readers.
    fn note_unused_config_map(&self, copy: &mut OtherCopy) {
        if self.is_config_map() && self.has_no_pods() && !self.subject.is_absent() {
            let has_given_value = self.context.options().mode().has_given_value();
            let verdict = if has_given_value { Verdict::Unknown } else { Verdict::Current };
            copy.add(verdict, "no pod uses it, and its other readers are not traced");
        }
    }

    async fn add_source_and_pods(&self, copy: &mut OtherCopy) {
        let Self { context, subject, local } = *self;
        let mode = context.options().mode();
        let reads_same_remote_key = copy.kind == CopyKind::SameRemoteKey;

        let mut options = context.options().clone();
        options.awaited = vec![subject.key.name.clone()];
        // The other copies were compared with the traced Secret, and their stores may be out of reach.
        if !(reads_same_remote_key || self.may_revert() || mode.has_given_value()) {
            options.source = None;
        }
        let trace = context.evaluator.evaluate(subject, local, &options, context.acknowledged).await;

        copy.keys.extend(trace.differing_keys);
        if let Some(evidence) = trace.obstacle.or(trace.comparison.filter(|_| reads_same_remote_key)) {
            let was_compared = options.source.is_some() || mode.waits();
            copy.add(
                if was_compared { trace.verdict } else { trace.verdict.max(Verdict::Unknown) },
                &evidence,
            );
        }
    }

    /// Whether the copy may have been edited by hand. Only its store shows whether its ExternalSecret will undo that.
    fn may_revert(&self) -> bool {
        let outline = self.subject.secret.as_ref().map(Secret::outline);
        self.writers().iter().any(|it| it.may_hide_edit(outline.as_ref()) || it.was_edited(outline.as_ref()))
    }
}
