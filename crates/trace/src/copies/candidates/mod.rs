//! Chooses the containers that a wait reads, and the results that it accepts. Pure.
//!
//! Before a revocation there is one rule, for every namespace: a use with a [`Doubt`] passes only if its container
//! was read and lacks the value. [`counts`] has the exceptions.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;

use super::drift::{self, Doubt, Drift};
use super::ledger::Cache;
use crate::consumers::pod::{Pod, Run};
use crate::consumers::uses::{OtherKeys, Use};
use crate::consumers::verify::{ENTRYPOINT, ENVIRONMENT, Sighting};
use crate::{InputKind, Options, UseKind};

/// A volume with more files is not read.
const MAX_FILES: usize = 64;

/// The wait for one Secret.
pub(crate) struct Scope<'a> {
    pub(crate) own: ObjectRef,
    /// False while one of its consumers is stale, which blocks the wait already.
    pub(crate) is_delivered: bool,
    /// Its copies.
    pub(crate) followed: &'a [&'a ObjectRef],
    pub(crate) is_ignored: &'a (dyn Fn(&ObjectRef) -> bool + Sync),
    /// Whether a person is about to revoke a value.
    pub(crate) has_given_value: bool,
    /// During a rotation of the operator, the time before which none of the values that it retires existed.
    pub(crate) retired_since: Option<i64>,
    /// Whether containers are read.
    pub(crate) verifies: bool,
}

/// One container.
pub(super) struct Candidate<'a> {
    pub(super) pod: &'a Pod,
    pub(super) container: &'a str,
    /// Whether it uses the Secret or a copy, and so may have a value that has moved to another key.
    pub(super) is_traced: bool,
    pub(super) checks: Vec<Check<'a>>,
}

/// One use, with at most one of its doubts.
pub(super) struct Check<'a> {
    pub(super) usage: &'a Use,
    pub(super) doubt: Option<Doubt>,
    /// The files that can have the value.
    pub(super) paths: Vec<String>,
    /// Further files that count only if they exist.
    former: Vec<String>,
    /// The best result that they can give.
    pub(super) best: Sighting,
    /// The worst result that passes.
    pub(super) tolerated: Sighting,
}

impl Candidate<'_> {
    /// The files to read, each once.
    pub(super) fn paths(&self) -> BTreeSet<&str> {
        let is_running = matches!(self.pod.run(self.container), Some(Run::Running(_)));
        self.checks
            .iter()
            .filter(|_| is_running)
            .flat_map(|it| it.paths.iter().chain(&it.former))
            .map(String::as_str)
            .collect()
    }
}

impl Check<'_> {
    /// A file that `sightings` lacks was not read.
    pub(super) fn result(&self, sightings: &BTreeMap<&str, Sighting>) -> Sighting {
        let all =
            self.paths.iter().map(|path| *sightings.get(path.as_str()).unwrap_or(&Sighting::Unreadable));
        let former = self.former.iter().filter_map(|path| sightings.get(path.as_str()).copied());
        all.chain(former.filter(|it| *it != Sighting::Unreadable)).fold(self.best, Sighting::max)
    }
}

pub(super) fn choose<'a>(drift: &'a Drift, scope: &Scope<'_>, options: &Options) -> Vec<Candidate<'a>> {
    let home = scope.own.namespace.as_deref().unwrap_or_default();
    let rotation = drift.content(&(InputKind::Secret, ObjectKey::new(home, &scope.own.name)));
    let mut candidates = BTreeMap::new();
    // A copy often has the name of its source.
    let is_covered = |(pod, usage): &(&Pod, &Use)| {
        scope.has_given_value
            || pod.namespace == home
            || scope.retired_since.is_some() && usage.is_of(InputKind::Secret, &scope.own.name)
    };
    for (pod, usage) in drift.uses().filter(is_covered) {
        let object = object(pod, usage);
        let is_own = object == scope.own;
        if is_own && !scope.is_delivered || !is_own && (scope.is_ignored)(&object) {
            continue;
        }
        let is_traced = is_own || scope.followed.contains(&&object);
        let mut doubts = drift.doubts(pod, usage, options);
        // That can be said of nearly every object. But few are immutable, and those mostly replace immutable ones.
        let is_immutable = drift.content(&drift::name(pod, usage)).is_some_and(|it| it.is_immutable);
        let may_be_cached = is_traced || is_immutable && scope.has_given_value;
        doubts.retain(|it| may_be_cached || *it != Doubt::Cached(Cache::Possible));
        // An ended container cannot be read, but it had the same cache as a running one of its pod.
        let is_running = |it: &Use| matches!(pod.run(&it.container), Some(Run::Running(_)));
        if !is_running(usage)
            && pod.uses.iter().any(|it| it.is_of(usage.from, &usage.secret) && is_running(it))
        {
            doubts.retain(|it| !matches!(it, Doubt::Cached(_)));
        }
        let has_leftover = is_traced && scope.has_given_value && drift.may_have_leftover(pod, usage, options);
        doubts.extend(has_leftover.then_some(Doubt::Leftover));
        let mut doubts = Vec::from_iter(doubts.into_iter().map(Some));
        // An entrypoint or an init container may have passed on an earlier value.
        doubts.extend((is_own && doubts.is_empty()).then_some(None));
        let is_older = rotation.is_none_or(|it| pod.created < it.written);
        // A mirror has the name of its source.
        let may_be_copy =
            is_traced || object.name == scope.own.name || drift.deleted.contains(&drift::name(pod, usage));
        // A person may have given a borrower its own credential before the rotation.
        let may_have_been_copy = !is_traced
            && usage.from == InputKind::Secret
            && drift.content(&drift::name(pod, usage)).zip(scope.retired_since).is_some_and(|(it, since)| {
                it.is_generic && since <= it.written && (!it.is_managed || pod.created < it.created)
            });
        for doubt in doubts {
            let tolerated = match doubt {
                // Stock add-ons mount optional objects that never existed, and no file shows that.
                Some(Doubt::Absent)
                    if !may_be_copy && usage.kind == UseKind::File && pod.namespace != home =>
                {
                    Sighting::Failed
                }
                Some(Doubt::Cached(Cache::Possible)) if !is_traced => Sighting::Failed,
                Some(Doubt::Changed) if may_have_been_copy => Sighting::Absent,
                Some(doubt) if counts(doubt, is_traced, scope) => Sighting::Absent,
                _ if !scope.verifies => continue,
                Some(Doubt::Undated { is_brief: true }) if !is_traced => Sighting::Failed,
                _ if scope.has_given_value
                    && (is_older || doubt.is_some_and(|it| it != Doubt::Undated { is_brief: true })) =>
                {
                    Sighting::Unreadable
                }
                _ if is_older => Sighting::Denied,
                _ => Sighting::Failed,
            };
            if tolerated == Sighting::Failed && !scope.verifies {
                continue;
            }
            let files = files(drift, pod, usage, doubt, options);
            let best = if files.is_some() { Sighting::Absent } else { Sighting::Unreadable };
            let paths = files.into_iter().flatten().chain(ENTRYPOINT.map(str::to_owned)).collect();
            let container = usage.container.as_str();
            let new = || Candidate { pod, container, is_traced: false, checks: Vec::new() };
            let candidate = candidates.entry((&pod.namespace, &pod.name, container)).or_insert_with(new);
            candidate.is_traced |= is_traced;
            let mut former = drift.former_files(pod, usage);
            former.truncate(if doubt == Some(Doubt::Cached(Cache::Likely)) { MAX_FILES } else { 0 });
            candidate.checks.push(Check { usage, doubt, paths, former, best, tolerated });
        }
    }
    let is_kept = |(pod, usage): &&(Pod, Use)| !drift::sees_updates(pod, usage, options);
    for (pod, usage) in drift.rewritten.iter().filter(|_| scope.has_given_value).filter(is_kept) {
        let doubt = Some(Doubt::Rewritten);
        let files = files(drift, pod, usage, doubt, options);
        let container = usage.container.as_str();
        let new = || Candidate { pod, container, is_traced: false, checks: Vec::new() };
        candidates.entry((&pod.namespace, &pod.name, container)).or_insert_with(new).checks.push(Check {
            usage,
            doubt,
            best: if files.is_some() { Sighting::Absent } else { Sighting::Unreadable },
            paths: files.into_iter().flatten().chain(ENTRYPOINT.map(str::to_owned)).collect(),
            former: Vec::new(),
            tolerated: Sighting::Absent,
        });
    }
    candidates.into_values().collect()
}

pub(super) fn object(pod: &Pod, usage: &Use) -> ObjectRef {
    ObjectRef::new(usage.from.resource().kind, &pod.namespace, &usage.secret)
}

/// Whether a doubt blocks the wait until reading removes it.
fn counts(doubt: Doubt, is_traced: bool, scope: &Scope<'_>) -> bool {
    match doubt {
        // Most changes are unrelated, and the consumers of the Secret and its copies have verdicts of their own.
        _ if !scope.has_given_value => doubt == Doubt::Deleted && !is_traced,
        Doubt::Deleted
        | Doubt::Absent
        | Doubt::Changed
        | Doubt::Rewritten
        | Doubt::Leftover
        | Doubt::Cached(Cache::Likely) => true,
        // The first pod of most objects has this doubt.
        Doubt::Undated { is_brief: true } => false,
        // The revoked value was in the Secret and its copies, so they have changed at some time.
        Doubt::Reapplied if is_traced => true,
        // Nothing shows that these have happened, and only reading could show that they have not.
        Doubt::Undated { .. } | Doubt::Reapplied | Doubt::Cached(Cache::Possible) => scope.verifies,
    }
}

/// The files that show what the use has received. `None` if there are none.
fn files(
    drift: &Drift,
    pod: &Pod,
    usage: &Use,
    doubt: Option<Doubt>,
    options: &Options,
) -> Option<Vec<String>> {
    match (usage.kind, doubt) {
        (_, Some(Doubt::Leftover)) => None,
        (UseKind::Environment, _) => Some(vec![ENVIRONMENT.to_owned()]),
        (UseKind::SubPath, _) => Some(vec![format!("/{}", usage.mount_path.trim_start_matches('/'))]),
        // A file does not show what a process read from it earlier, but one from a cache has never changed.
        (UseKind::File, Some(doubt))
            if matches!(doubt, Doubt::Cached(_)) || drift::sees_updates(pod, usage, options) =>
        {
            let content = drift.content(&drift::name(pod, usage))?;
            let keys = Vec::from_iter(content.keys.keys().map(String::as_str));
            let paths = Vec::from_iter(usage.bindings(&keys, &OtherKeys::new()).into_keys());
            (1..=MAX_FILES).contains(&paths.len()).then_some(paths)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
