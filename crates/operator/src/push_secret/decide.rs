//! What to do with each address. Pure: the controller performs the result, and the plan prints it.
//!
//! The properties of one remote secret may belong together, so none is written while another is held or lacks its key.
//! `vault` and `kubernetes` write them in one request. If an ExternalSecret syncs the source Secret from the same
//! address, an unchanged source does not overwrite an edit in the store, so that the ExternalSecret can read the edit.
//!
//! A withheld push leaves a dead credential in the store, so `updatePolicy: Replace` writes unless the address has a
//! rival, which is another PushSecret that has written a different value there. If an entry's `metadata` names a
//! location that the store does not read, no copy of the displaced value is made, because it would expose someone
//! else's value.
//!
//! A push that only repeats the last one destroys nothing. It skips a value that the store does not show, and waits at
//! an edited one that it cannot copy.

use std::collections::{BTreeSet, HashMap};

use super::deletion::{self, Removal};
use super::observed::{Content, Marker, Observed, Stored, Target, Value, WayBack};
use crate::push_record::error::{Error, Refusal};
use crate::push_record::ledger::{Ownership, Receipt};
use crate::push_record::object::PushSecret;

/// What a push does at each address that the spec wants, and at each that it no longer wants.
pub(super) struct Decision<'a> {
    pub(super) steps: Vec<(&'a Target, Step)>,
    /// Failures that concern no single address.
    pub(super) errors: Vec<Error>,
    /// What becomes of the unwanted addresses. These are performed only after every step has succeeded.
    pub(super) removals: Vec<(&'a Receipt, Result<Removal<'a>, Error>)>,
}

impl Decision<'_> {
    /// Whether the generator has to run now: because an address takes its values, or because only they show which keys
    /// a `dataTo` rule matches.
    pub(super) fn needs_values(&self) -> bool {
        self.steps.iter().any(|(_, step)| matches!(step, Step::Write { .. }))
            || self.errors.iter().any(|it| matches!(it, Error::Refused(Refusal::NoKey(_))))
    }

    /// Whether an address keeps a value that is not known to be the source's.
    pub(super) fn keeps_other_values(&self) -> bool {
        self.steps.iter().any(|(target, step)| matches!(step, Step::Skip(_)) && !target.has_source_value())
    }
}

/// What a push does at one address that the spec wants.
pub(super) enum Step {
    /// Writes the value. With `keep`, the value that it displaces is backed up first.
    Write {
        ownership: Ownership,
        keep: Option<WayBack>,
    },
    /// Leaves the value that is there, which is a success.
    Skip(Ownership),
    /// Writes nothing, because another property of the remote secret fails and the two may belong together, like a
    /// certificate and its key.
    Withhold,
    Fail(Error),
}

/// Chooses what a push does at each wanted address. Removals are decided only if no step fails and the spec shows no
/// sign of a typo.
pub(super) fn decide(observed: &Observed) -> Decision<'_> {
    let Observed { object, targets, unwanted, .. } = observed;
    let mut decision = Decision { steps: Vec::new(), errors: observed.errors.clone(), removals: Vec::new() };
    let mut free_bytes = object.ledger.free_bytes();
    let collisions = collisions(object, targets);
    for target in targets {
        let size = if target.prior.is_none() { target.next.size() } else { 0 };
        let step =
            match (collisions.get(target.location.address.object.as_str()), free_bytes.checked_sub(size)) {
                (Some(collision), _) => Err(collision.clone().into()),
                (None, None) => Err(Refusal::StatusFull.into()),
                (None, Some(left)) => {
                    free_bytes = left;
                    target.stored.clone().and_then(|stored| Ok(step(object, target, stored)?))
                }
            };
        decision.steps.push((target, step.unwrap_or_else(Step::Fail)));
    }
    withhold_partial_secrets(&mut decision.steps);

    let wanted = decision.steps.iter().map(|(target, step)| match step {
        Step::Write { ownership, .. } | Step::Skip(ownership) => Some((&target.location, *ownership)),
        Step::Withhold | Step::Fail(_) => None,
    });
    let Some(wanted) = wanted.collect::<Option<Vec<_>>>().filter(|_| decision.errors.is_empty()) else {
        return decision;
    };

    let drops_value = unwanted.iter().any(|it| !it.receipt.stale && it.receipt.ownership.may_be_pushed());
    match &observed.unmatched {
        Some(typo) if targets.is_empty() || object.deletes() && drops_value => {
            decision.errors.push(typo.clone().into())
        }
        _ => decision
            .removals
            .extend(unwanted.iter().map(|it| (&it.receipt, deletion::decide(observed, &wanted, it)))),
    }
    decision
}

/// Decides whether a push writes, skips or fails at one address, given what its store has. The manifest wins, unless
/// the value is meant to stay, another PushSecret has written it, or it could not be backed up.
///
/// `content` says how the remote value relates to the source and to the address's earlier receipt. A write or a skip
/// has the [`Ownership`] for the next receipt, and `keep` says how the displaced value is backed up.
fn step(object: &PushSecret, target: &Target, Stored { content, marker }: Stored) -> Result<Step, Refusal> {
    use Ownership::{Adopted, Created, Equal, Inherited, Intended, Skipped};

    let address = || Box::new(target.location.address.clone());
    let prior = target.prior.as_ref().filter(|_| content != Content::Recreated);
    // Work out the ownership. `Skipped` is no claim at all, and `Intended` means that the address was empty and a write
    // may have followed. `Inherited` is for a write where this operator had not written before.
    let ownership_now = prior.map_or(Skipped, |it| it.ownership);
    let ownership_after_write = match ownership_now {
        Intended => Created,
        _ if ownership_now.is_written() => ownership_now,
        _ => Inherited,
    };
    let write_without_backup = |ownership| Ok(Step::Write { ownership, keep: None });
    // A PushSecret that has pushed here before, or has the adopt annotation, may overwrite a rival or go without a
    // backup.
    let is_entitled = ownership_now.is_pushed() || object.adopts();

    // First the cases that displace nobody's value. `Erased` is a generated value that only the stores still have, and
    // `Recovered` one that was read back from them.
    match content {
        Content::Valueless => return Err(Refusal::Valueless(address())),
        // The source has changed, but following it would take new random values, which only the interval or a request
        // may replace.
        _ if target.is_outdated
            && !object.writes_once()
            && matches!(target.value, Value::Erased | Value::Recovered) =>
        {
            return Err(Refusal::Outdated(address()));
        }
        // The address has a value, and the manifest calls for no write, as under `IfNotExists`.
        _ if exists(target) && stays(object, target) => {
            let has_written = ownership_now == Intended && content == Content::Equal;
            return Ok(Step::Skip(if has_written { Created } else { ownership_now }));
        }
        Content::Unknown if !object.replaces() => return Err(Refusal::MayExist(address())),
        _ if target.value == Value::Erased => return Err(Refusal::Erased(address())),
        Content::Absent if marker == Marker::Missing => return Err(Refusal::InUnmarked(address())),
        Content::Absent => {
            return write_without_backup(if ownership_now.is_written() { ownership_now } else { Created });
        }
        // An equal value is written only so that its tags follow the spec. That is needless if the push `is_repeated`:
        // the last one had the same manifest, source and store.
        Content::Equal if is_repeated(object, target) => return Ok(Step::Skip(ownership_now)),
        Content::Equal if ownership_now.may_be_pushed() => {
            return write_without_backup(ownership_after_write);
        }
        Content::Equal if object.adopts() => return write_without_backup(Adopted),
        Content::Equal if marker == Marker::Present => return write_without_backup(Equal),
        Content::Equal => return Ok(Step::Skip(Equal)),
        Content::Sent => return Ok(Step::Skip(ownership_now)),
        // An ExternalSecret is about to copy this value into the source. Repeating the last push would undo that
        // rotation.
        Content::Changed if target.feeds_source && is_repeated(object, target) => {
            return Ok(Step::Skip(ownership_now));
        }
        Content::Changed
            if target.way_back == Some(WayBack::CopyIfOwn)
                && is_repeated(object, target)
                && !object.adopts() =>
        {
            return Err(Refusal::EditedInStore(address()));
        }
        _ => {}
    }

    // From here on, the write may replace another value.
    if let Some(rival) = target.rival.clone().filter(|_| !is_entitled) {
        return Err(Refusal::Rival(address(), rival));
    }
    if marker == Marker::Missing {
        return Err(Refusal::Unmarked(address()));
    }

    // The value is ours if it is shown to be unchanged. Without evidence, a value that we have written counts as ours
    // only where no copy could be made of another. Ours is backed up only if the write `discards` something worth
    // keeping. Another value needs a `way_back`, a means of backup, unless the PushSecret is entitled to it, had found
    // it equal, or the marker shows that it was pushed.
    let is_ours = match content {
        Content::Unchanged => true,
        Content::Different => prior.is_some_and(Receipt::vouches),
        Content::Unproven => target.way_back == Some(WayBack::CopyIfOwn),
        _ => false,
    };
    match target.way_back {
        _ if content == Content::Unknown => {
            write_without_backup(if ownership_now == Skipped && object.adopts() {
                Adopted
            } else {
                ownership_after_write
            })
        }
        keep if is_ours => {
            Ok(Step::Write { ownership: ownership_after_write, keep: keep.filter(|_| discards(target)) })
        }
        None | Some(WayBack::CopyIfOwn)
            if !is_entitled && ownership_now != Equal && marker != Marker::Present =>
        {
            Err(Refusal::NoWayBack(address()))
        }
        keep => Ok(Step::Write {
            ownership: if ownership_now.is_pushed() { ownership_after_write } else { Adopted },
            keep,
        }),
    }
}

/// Whether the address has a value, or may have. Where the store cannot tell, the receipt decides.
pub(super) fn exists(target: &Target) -> bool {
    match target.stored.as_ref().map(|it| it.content) {
        Ok(Content::Absent) => false,
        Ok(Content::Unknown) => target
            .prior
            .as_ref()
            .is_some_and(|it| it.ownership.may_be_pushed() && it.ownership != Ownership::Intended),
        _ => true,
    }
}

/// Whether the manifest calls for no write to this address, provided that it has a value.
pub(super) fn stays(object: &PushSecret, Target { prior, next, value, .. }: &Target) -> bool {
    let written = prior.as_ref().filter(|it| Ownership::Equal <= it.ownership);
    // With an interval of 0, each edit writes an address once.
    let is_served = written.is_some_and(|it| it.request.is_some() && it.request == next.request);
    let Some(generation) = &next.generation else { return !object.replaces() || is_served };

    let delivered =
        written.and_then(|it| Some((it, it.generation.as_ref().filter(|old| old.id == generation.id)?)));
    !object.replaces()
        || match delivered {
            None => !generation.replaces,
            Some(_) if *value == Value::Known => is_served,
            Some((prior, old)) => {
                old.template == generation.template
                    && prior.source_key() == next.source_key()
                    && prior.entry.metadata == next.entry.metadata
            }
        }
}

/// Whether the last push had the same manifest, source and store.
fn is_repeated(object: &PushSecret, target: &Target) -> bool {
    has_same_settings(object, target) && target.prior.as_ref().is_some_and(|it| it.input == target.next.input)
}

/// Whether the last push had the same manifest and store.
pub(super) fn has_same_settings(object: &PushSecret, Target { prior, next, .. }: &Target) -> bool {
    let is_same = |prior: &Receipt| {
        (prior.ownership.is_written() || prior.ownership == Ownership::Equal)
            && prior.store_version == next.store_version
    };
    object.is_synced() && next.restated.is_none() && prior.as_ref().is_some_and(is_same)
}

/// Whether even a value that this PushSecret wrote needs a backup: because the new one is empty, an edit has
/// changed how it is generated, or it was meant to last.
fn discards(Target { prior, next, secret, value, .. }: &Target) -> bool {
    let mut pushed = secret.data.iter().filter(|(key, _)| ["", key.as_str()].contains(&next.source_key()));
    let generated = prior.as_ref().and_then(|it| it.generation.as_ref());
    *value == Value::Known && pushed.all(|(_, value)| value.expose().is_empty())
        || generated.is_some_and(|old| {
            next.generation.as_ref().is_none_or(|new| {
                (&new.generator, &new.template) != (&old.generator, &old.template)
                    || old.interval == 0 && old.id != new.id
            })
        })
}

/// Withholds the writes of properties whose remote secret has another property that fails.
fn withhold_partial_secrets(steps: &mut [(&Target, Step)]) {
    let group = |it: &Target| Some((it.next.store.clone(), it.secret.name.clone(), it.location.parent()?));
    let failed = steps.iter().filter(|(_, step)| matches!(step, Step::Fail(_)));
    let failed = BTreeSet::from_iter(failed.filter_map(|(target, _)| group(target)));
    for (target, step) in steps {
        if matches!(step, Step::Write { .. }) && group(target).is_some_and(|it| failed.contains(&it)) {
            *step = Step::Withhold;
        }
    }
}

/// Finds the remote secrets in which two writes of this PushSecret would undo each other. The keys are their names.
fn collisions<'a>(object: &PushSecret, targets: &'a [Target]) -> HashMap<&'a str, Refusal> {
    let mut found = HashMap::new();
    let mut by_name = HashMap::<&str, Vec<&Target>>::new();
    let mut by_part = HashMap::<(&str, &str), Vec<&Target>>::new();
    for target in targets.iter().filter(|it| it.value == Value::Known && it.stored.is_ok()) {
        let name = target.location.address.object.as_str();
        let part = target.location.address.part.as_str();
        // A property can overlap only the whole secret and itself.
        let earlier = match part {
            "" => [by_name.get(name), None],
            _ => [by_part.get(&(name, "")), by_part.get(&(name, part))],
        };
        let overlaps = |it: &&&Target| it.location.overlaps(&target.location);
        let collision = earlier.into_iter().flatten().flatten().filter(overlaps).find_map(|first| {
            // Unless each push repeats its writes, a whole secret erases only the properties before it.
            conflict(first, target)
                .or_else(|| erasure(target, first))
                .or_else(|| erasure(first, target).filter(|_| !object.seeds()))
        });

        if let Some(collision) = collision {
            found.insert(name, collision);
        }
        by_name.entry(name).or_default().push(target);
        by_part.entry((name, part)).or_default().push(target);
    }
    found
}

/// The error for two entries of one PushSecret that would write different values to overlapping addresses.
fn conflict(first: &Target, second: &Target) -> Option<Refusal> {
    let is_same = match (first.next.source_key(), second.next.source_key()) {
        ("", "") => first.secret.data == second.secret.data,
        (one, other) => first.secret.data.get(one) == second.secret.data.get(other),
    };
    let (kind, names) = if first.secret.name != second.secret.name {
        ("Secrets", [first, second].map(|it| it.secret.name.clone()))
    } else if second.is_exact && first.location == second.location && first.next.store == second.next.store {
        ("entries", [first, second].map(|it| it.next.entry.id()))
    } else {
        return None;
    };
    (!is_same).then(|| Refusal::Collision { kind, names, at: Box::new(second.location.address.clone()) })
}

/// The error for a write of the `whole` secret that would erase the property which `part` writes.
fn erasure(whole: &Target, part: &Target) -> Option<Refusal> {
    let is_erased = part.location.parent().as_ref() == Some(&whole.location)
        && whole.next.source_key().is_empty()
        && !whole.secret.data.contains_key(&part.next.entry.route.remote_ref.property);
    is_erased.then(|| {
        Refusal::Erasure(whole.location.address.clone().into(), part.location.address.clone().into())
    })
}
