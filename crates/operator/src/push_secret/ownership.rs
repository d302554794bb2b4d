//! Decides whether an address may be written or deleted. Pure; the controller and the plan share it.
//!
//! A push, by the strongest record for the address and by what the store has there:
//!
//! | Policy | Record | Absent | Equal | Different and marked | Foreign | Unknown |
//! |---|---|---|---|---|---|---|
//! | Replace | a receipt or legacy | write | write | write | write | write |
//! | Replace | intended | create | write | write | block | block |
//! | Replace | uncertain | create | write | block | block | block |
//! | Replace | equal | create | skip | write | write | block |
//! | Replace | skipped or none | create | skip | block | block | block |
//! | IfNotExists | a receipt | write | skip | skip | skip | skip |
//! | IfNotExists | any other | create | skip | skip | skip | block |
//!
//! The first row needs no read, and the adopt annotation selects it for every record under Replace.
//! A marker alone permits nothing, because every PushSecret in every cluster uses the same one. An equal value that
//! is marked is written instead of skipped, so that its tags follow the spec, but this gives no receipt.
//! A receipt under IfNotExists counts as skipped once the value has changed without its source, and an equal record
//! unless the store's versions or the source's history show that the value is unchanged.
//! While generated values are kept, Replace skips an existing value instead of writing it. Before its first push, it
//! also skips a marked one instead of blocking, because a predecessor may have left it.
//!
//! Without a receipt, a legacy record or the annotation, Replace also blocks at a different value that overlaps a
//! receipt of another PushSecret. Whatever the record, [`super::circle`] can block a write first.
//!
//! A stale record, by the first row that applies:
//!
//! | Case | Result |
//! |---|---|
//! | A wanted record of this PushSecret takes its place | forget |
//! | It is skipped or equal | leave |
//! | It is a whole secret, and only properties of it are wanted | leave |
//! | Another PushSecret wants it, and only its source or a key of that is missing | hold |
//! | Only a blocked PushSecret in another namespace wants it | leave |
//! | Another PushSecret wants it, one of the two writes once, and it may have been replaced | leave |
//! | Its address overlaps a wanted one | keep, or hand over to the PushSecret that wants it |
//! | A wanted address may be the same under another server name | leave |
//! | Its entry was removed under the policy None | leave |
//! | It may be the source Secret | leave |
//! | It existed before the first write, and the adopt annotation is not set | leave |
//! | Its source Secret is no longer selected, but is not known to be deleted | hold |
//! | Its source Secret is missing, and the ExternalSecret that wrote that still creates it or has another target | hold |
//! | Its source Secret or key is missing, and an ExternalSecret reads it or had written that Secret from it | hold |
//! | An ExternalSecret reads it that targets its source, or that may have written the source from it | leave |
//! | The provider requires its marker, and that is gone | leave |
//! | Its remote secret was created again | leave |
//! | It has a version or was written once, and neither the store's versions nor its source show it unchanged | leave |
//! | It was written once, its entry was removed, and no push could write it again | hold |
//! | It has no version, and cannot be decoded or differs from a source that is unchanged since the last push | leave |
//! | Its key is now pushed to another address, and the store would destroy earlier versions | hold |
//! | It is one of several properties to delete, and the last of them would be held for that reason | hold |
//! | It is a receipt | delete |
//! | The value is marked or equal | delete |
//! | The value is absent | forget |
//! | Otherwise | leave |

use coffer_model::eso::push_secret::{Entry, UpdatePolicy};
use coffer_providers::contract::Found;
use serde::{Deserialize, Serialize};

use super::ledger::{Location, Record};
use super::seed::Seed;

/// How a PushSecret relates to an address, from the weakest claim to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Standing {
    /// IfNotExists found a value there.
    Skipped,
    /// Replace found its own value there, and so did not change it.
    Equal,
    /// A legacy entry that IfNotExists may have skipped.
    Uncertain,
    /// The address was absent, and a write may have followed.
    Intended,
    /// Recorded without a receipt, by upstream or an earlier release.
    Legacy,
    /// Written where something was, or may have been.
    Adopted,
    /// Written under a legacy entry.
    Inherited,
    /// Written where nothing was.
    Created,
}

impl Standing {
    pub(super) fn is_receipt(self) -> bool {
        Self::Adopted <= self
    }
}

/// What the PushSecret permits.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) policy: UpdatePolicy,
    pub(super) adopt: bool,
    /// Replace leaves generated values that exist, because nobody asked for new ones.
    pub(super) keeps: bool,
    /// It has a receipt or has completed a push, so what it finds at a new address is not left from a predecessor.
    pub(super) has_pushed: bool,
}

/// What to do with one entry, and its standing afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Record the intent durably, then write.
    Create,
    Write(Standing),
    Skip(Standing),
    Block,
    /// Blocked, because the store cannot tell whether a value exists.
    Unverifiable,
}

impl Rules {
    /// The step, if it does not depend on what the store has.
    pub(super) fn without_reading(self, prior: Option<Standing>) -> Option<Step> {
        (self.is_entitled(prior) && !self.keeps).then(|| write(prior))
    }

    /// Whether existing values are meant to stay.
    pub(super) fn leaves_values(self) -> bool {
        self.keeps || self.policy == UpdatePolicy::IfNotExists
    }

    /// Whether any value may be overwritten.
    fn is_entitled(self, prior: Option<Standing>) -> bool {
        self.policy == UpdatePolicy::Replace && (self.adopt || Some(Standing::Legacy) <= prior)
    }

    /// Whether a receipt of another PushSecret blocks the write. All PushSecrets use the same marker.
    pub(super) fn yields(self, prior: Option<Standing>, found: Found) -> bool {
        self.policy == UpdatePolicy::Replace && !self.is_entitled(prior) && differs(found)
    }

    pub(super) fn after_reading(self, prior: Option<Standing>, found: Found) -> Step {
        let step = if self.is_entitled(prior) { write(prior) } else { step_under(self.policy, prior, found) };
        let adopts = prior < Some(Standing::Legacy) && found == Found::Unknown;
        let may_inherit = prior.is_some() || !self.has_pushed;
        match step {
            Step::Write(_) if self.keeps && prior == Some(Standing::Legacy) && found == Found::Unknown => {
                Step::Skip(Standing::Legacy)
            }
            Step::Write(_) if self.keeps && !adopts => step_under(UpdatePolicy::IfNotExists, prior, found),
            // Keeping what an earlier PushSecret generated destroys nothing.
            Step::Block if self.keeps && may_inherit && matches!(found, Found::Marked { .. }) => {
                step_under(UpdatePolicy::IfNotExists, prior, found)
            }
            step => step,
        }
    }
}

fn step_under(policy: UpdatePolicy, prior: Option<Standing>, found: Found) -> Step {
    use Standing::{Created, Equal, Intended, Skipped, Uncertain};
    use UpdatePolicy::{IfNotExists, Replace};
    match (policy, prior, found) {
        (_, Some(standing), Found::Absent) if standing.is_receipt() => write(prior),
        (_, _, Found::Absent) => Step::Create,
        (_, _, Found::Unknown) if !prior.is_some_and(Standing::is_receipt) => Step::Unverifiable,
        (IfNotExists, Some(Intended), Found::Equal | Found::Marked { equal: true }) => Step::Skip(Created),
        (IfNotExists, _, _) => Step::Skip(prior.unwrap_or(Skipped)),
        (Replace, None | Some(Skipped | Equal), Found::Marked { equal: true }) => Step::Write(Equal),
        (Replace, Some(Intended | Uncertain), Found::Equal | Found::Marked { equal: true })
        | (Replace, Some(Intended), Found::Marked { .. }) => write(prior),
        (Replace, _, Found::Equal) => Step::Skip(Equal),
        (Replace, Some(Equal), _) => write(prior),
        _ => Step::Block,
    }
}

/// Whether the store has a value that is not known to be the one of the push.
pub(super) fn differs(found: Found) -> bool {
    matches!(found, Found::Foreign | Found::Marked { equal: false })
}

fn write(prior: Option<Standing>) -> Step {
    Step::Write(match prior {
        None | Some(Standing::Skipped | Standing::Equal | Standing::Adopted) => Standing::Adopted,
        Some(Standing::Uncertain | Standing::Legacy | Standing::Inherited) => Standing::Inherited,
        Some(Standing::Intended | Standing::Created) => Standing::Created,
    })
}

/// Which PushSecret wants an address, relative to the one that cleans up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Itself,
    SameNamespace,
    OtherNamespace,
}

/// Why a value stays in its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Reason {
    #[error("this PushSecret has no receipt for it")]
    NotWritten,
    #[error("it has no receipt, no marker and no equal value")]
    Unproven,
    #[error("its entry was removed under deletionPolicy None")]
    Exempt,
    #[error("it existed before this PushSecret wrote it; delete it by hand if nothing needs it")]
    Predates,
    #[error(
        "the PushSecret may have been deleted with --cascade=orphan while no operator ran; delete the value by \
         hand if nothing needs it"
    )]
    MayOrphan,
    #[error("an entry wants one of its properties; remove its other keys by hand if nothing needs them")]
    Narrowed,
    #[error("someone else has replaced it; delete it by hand if nothing needs it")]
    Replaced,
    #[error(
        "it may have been replaced, because neither a version nor the source shows it unchanged; delete it by hand \
         if nothing needs it"
    )]
    MayBeReplaced,
    #[error("it may be the only copy, because it was written once")]
    OnlyCopy,
    #[error("its earlier versions did not move with its entry; delete it by hand if nothing needs them")]
    Versions,
    #[error("its source Secret is no longer selected, or has not been restored")]
    Deselected,
    #[error("a PushSecret in another namespace wants the address, but has not been able to push to it")]
    Contested,
    #[error(
        "another PushSecret wants the address, but its source may return; to pass it on, delete this PushSecret, or \
         restore the source and remove the entry"
    )]
    SourceMayReturn,
    #[error(
        "its source or source key is missing, and an ExternalSecret reads or has read the value, or its store cannot \
         tell; to remove it, delete that ExternalSecret and then this PushSecret"
    )]
    ReadBack,
    #[error(
        "the ExternalSecret of its source reads it, or its store cannot tell; delete it by hand if nothing needs it"
    )]
    Original,
    #[error(
        "the ExternalSecret that owned its source now has another target; correct spec.selector, or delete this \
         PushSecret to remove it"
    )]
    Renamed,
    #[error("an ExternalSecret still writes its missing source; delete that or this PushSecret to remove it")]
    Awaited,
    #[error("its marker was removed")]
    Unmarked,
    #[error("it may be a value that is still pushed under another server name")]
    Alias,
    #[error("it may be the source Secret")]
    Source,
    #[error("its store now leads elsewhere")]
    Moved,
    #[error(
        "it may not exist, because its write failed or was interrupted, and its store now leads elsewhere"
    )]
    MayNotExist,
}

impl Reason {
    /// Whether the value may still be the one that was pushed, so that its receipt is kept for an undo.
    pub(super) fn is_undoable(self) -> bool {
        matches!(self, Self::Moved | Self::Alias | Self::Predates | Self::MayBeReplaced | Self::Original)
    }
}

/// What the wanted addresses mean for a stale record.
pub(super) enum Fate<'a> {
    Forget,
    Leave(Reason),
    /// It overlaps the wanted record with this index.
    Wanted(usize),
    Unwanted(Unwanted<'a>),
}

pub(super) fn fate<'a>(record: &'a Record, location: &'a Location, wanted: &[(Holder, &Record)]) -> Fate<'a> {
    let find = |test: &dyn Fn(Holder, Standing, &Location) -> bool| {
        wanted.iter().position(|(holder, other)| {
            other.location.as_ref().is_some_and(|at| test(*holder, other.standing, at))
        })
    };
    let unwritten = record.standing <= Standing::Equal;
    let replaced = find(&|holder, standing, at| {
        holder == Holder::Itself
            && ((unwritten && at.overlaps(location))
                || (at == location && record.standing <= standing)
                || (standing.is_receipt() && at.encloses(location)))
    });
    if replaced.is_some() {
        return Fate::Forget;
    }
    if unwritten {
        return Fate::Leave(Reason::NotWritten);
    }
    let is_part = |at: &Location| at != location && location.encloses(at);
    if let Some(index) = find(&|_, _, at| at.overlaps(location) && !is_part(at)) {
        return Fate::Wanted(index);
    }
    // Others may add properties from now on, and a receipt for the whole would delete those too.
    if find(&|_, _, at| is_part(at)).is_some() {
        return Fate::Leave(Reason::Narrowed);
    }
    // Equal names in different backends are ordinary between tenants, so other namespaces raise no suspicion.
    let was_occupied = |standing| matches!(standing, Standing::Adopted | Standing::Equal | Standing::Skipped);
    let alias = find(&|holder, standing, at| {
        holder != Holder::OtherNamespace
            && at.may_alias(location)
            && (was_occupied(standing) || was_occupied(record.standing))
    });
    if alias.is_some() { Fate::Leave(Reason::Alias) } else { Fate::Unwanted(Unwanted { record, location }) }
}

/// A record whose address nothing wants. Only [`fate`] creates one.
pub(super) struct Unwanted<'a> {
    record: &'a Record,
    location: &'a Location,
}

impl Unwanted<'_> {
    /// A provider that requires its marker would leave a value without one, and report no error.
    pub(super) fn needs_reading(&self, requires_marker: bool) -> bool {
        !self.record.standing.is_receipt() || requires_marker
    }

    /// Whether another writer may have created it. That one may still need it, or its earlier versions.
    pub(super) fn predates(&self) -> bool {
        self.record.standing == Standing::Adopted
    }

    /// The proof, or `None` if there is nothing to delete.
    pub(super) fn prove(
        self,
        named_as_source: bool,
        keeps_history: bool,
        found: Option<Found>,
        seed: Seed,
    ) -> Result<Option<Proof>, Reason> {
        seed.check(found)?;
        let is_receipt = self.record.standing.is_receipt();
        match found {
            Some(Found::Foreign) if is_receipt => Err(Reason::Unmarked),
            // A secret whose newest version is deleted still has older ones.
            Some(Found::Absent) if !is_receipt => Ok(None),
            _ if named_as_source && !self.record.replica => Err(Reason::Source),
            _ if is_receipt || matches!(found, Some(Found::Marked { .. } | Found::Equal)) => {
                Ok(Some(Proof {
                    entry: self.record.entry.clone(),
                    location: self.location.clone(),
                    keeps_history,
                }))
            }
            _ => Err(Reason::Unproven),
        }
    }
}

/// Permission to delete one address: this PushSecret wrote it, and nothing wants it.
pub(super) struct Proof {
    entry: Entry,
    location: Location,
    keeps_history: bool,
}

impl Proof {
    /// Whether the proof leaves out the earlier versions, because a value of the remote secret has moved or may return.
    pub(super) fn keeps_history(&self) -> bool {
        self.keeps_history
    }

    pub(super) fn entry(&self) -> &Entry {
        &self.entry
    }

    pub(super) fn location(&self) -> &Location {
        &self.location
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_value_of_upstream_stays_in_a_store_that_cannot_be_inspected() {
        let rules = Rules { policy: UpdatePolicy::Replace, adopt: false, keeps: true, has_pushed: false };
        assert_eq!(rules.after_reading(Some(Standing::Legacy), Found::Unknown), Step::Skip(Standing::Legacy));
    }

    #[test]
    fn a_store_that_cannot_be_inspected_blocks_without_a_receipt() {
        let step = |policy, prior| {
            Rules { policy, adopt: false, keeps: false, has_pushed: false }
                .after_reading(prior, Found::Unknown)
        };
        for prior in [None, Some(Standing::Skipped), Some(Standing::Equal), Some(Standing::Intended)] {
            assert_eq!(step(UpdatePolicy::Replace, prior), Step::Unverifiable);
            assert_eq!(step(UpdatePolicy::IfNotExists, prior), Step::Unverifiable);
        }
        assert_eq!(step(UpdatePolicy::IfNotExists, Some(Standing::Created)), Step::Skip(Standing::Created));
    }
}
