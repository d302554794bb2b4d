//! One credential in one Secret: its age, its source and what replaces it. Pure. Times are Unix seconds.

use std::collections::BTreeSet;

use coffer_inventory::credentials::find::Found;
use coffer_inventory::external::External;
use coffer_inventory::input::InputKind;
use coffer_inventory::references::Usage;
use coffer_inventory::secret::lifetimes::Basis;
use coffer_model::ObjectRef;
use coffer_model::annotations::replace_by::ReplaceBy;
use coffer_runtime::api::ObjectKey;

use crate::report::age::KeyDates;
use crate::report::row::Records;
use crate::search::replacement::{KnownSecret, Origin};

/// How a credential gets replaced, from the most to the least reliable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Replacement {
    /// The operator issues a new one by itself.
    Scheduled,
    /// The operator would, but `coffer.dev/paused` stops it.
    Paused,
    /// A store or a controller provides it, and Coffer cannot see whether that rotates it.
    Elsewhere,
    /// A person does, by the deadline in `coffer.dev/replace-by`.
    ByHand,
    /// Nothing does, and nothing reminds of it.
    Never,
}

/// One credential in one Secret.
pub(crate) struct Place {
    pub(crate) secret: ObjectKey,
    pub(crate) found: Found,
    /// When the Secret was created.
    pub(crate) created: i64,
    /// Since when the value exists, at the latest, and how that is known.
    pub(crate) since: Option<(i64, Basis)>,
    /// The expiry that the operator has recorded for a credential that it has issued.
    pub(crate) lease: Option<i64>,
    pub(crate) replace_by: Option<Option<ReplaceBy>>,
    /// `KIND/NAME` of what provides the value, or "".
    pub(crate) source: String,
    /// The name of the ExternalSecret that writes the value, or "".
    pub(crate) writer: String,
    /// Whether a controller provides the value, and would overwrite another one.
    pub(crate) has_controller: bool,
    pub(crate) replacement: Replacement,
    /// When the operator will replace it.
    pub(crate) next: Option<i64>,
    /// Whether it should be replaced on a schedule, and that has failed or is late.
    pub(crate) is_stalled: bool,
    /// Whether something is known to replace it before it expires.
    pub(crate) is_renewed: bool,
    /// Whether its store was not read for its age, although that was requested.
    pub(crate) is_unread: bool,
    pub(crate) holders: BTreeSet<ObjectRef>,
}

impl KnownSecret<'_> {
    /// Describes each credential of the Secret. `records` has its rotations, and `dates` the ages of its keys.
    pub(crate) fn places(&self, records: &Records, dates: &KeyDates) -> Vec<Place> {
        self.contents.credentials.iter().map(|found| self.place(found, records, dates)).collect()
    }

    fn place(&self, found: &Found, records: &Records, dates: &KeyDates) -> Place {
        let created = self.outline.timeline.created;
        let written = dates.of(&found.key).map(|(time, basis)| match basis {
            Basis::AtLeast if self.contents.patched.contains(&found.key) => (time, Basis::Write),
            _ => (time, basis),
        });
        let issued = found.validity.issued.filter(|it| *it <= self.inventory.now.as_second());

        let origin = self.origin(&found.key);
        let lease = self.outline.credential_expiry.into_iter().chain(records.expires).min();
        let (external, lease) = match origin {
            // The expiry is then that of a generator's values.
            Origin::Store(external) if external.source.entries.iter().any(|it| it.generated) => {
                (Some(external), None)
            }
            Origin::Generator(external) | Origin::Store(external) => (Some(external), lease),
            Origin::Controller => (None, lease),
            Origin::Person => (None, None),
        };
        let refresh = external.and_then(External::next_refresh);
        let is_running = external.is_some_and(|it| !it.source.paused);
        let next = match origin {
            Origin::Generator(_) => records.next.or(refresh),
            _ => records.next.filter(|_| lease.is_some()),
        };

        let replacement = match origin {
            _ if external.is_some() && (next.is_some() || lease.is_some()) => match is_running {
                true => Replacement::Scheduled,
                false => Replacement::Paused,
            },
            Origin::Store(external) if is_running && external.follows_store() => Replacement::Elsewhere,
            Origin::Controller => Replacement::Elsewhere,
            _ if self.contents.replace_by.flatten().is_some() => Replacement::ByHand,
            _ => Replacement::Never,
        };
        let is_scheduled = replacement == Replacement::Scheduled;
        let is_failing = external.is_some_and(|it| !it.source.ready || it.is_overdue(self.inventory.now));
        // A store or a controller can also deliver the same value for good.
        let has_renewed = Some(created) < issued || self.contents.has_renewing_owner;
        Place {
            secret: self.key.clone(),
            found: found.clone(),
            created,
            since: issued.map(|it| (it, Basis::Value)).or(written),
            lease,
            replace_by: self.contents.replace_by,
            source: self.source(origin, &found.key),
            writer: external.map(|it| it.object.name.clone()).unwrap_or_default(),
            has_controller: matches!(origin, Origin::Controller),
            replacement,
            next: next.filter(|_| is_scheduled),
            is_stalled: is_scheduled && (is_failing || records.is_stuck()),
            is_renewed: is_scheduled || replacement == Replacement::Elsewhere && has_renewed,
            is_unread: false,
            holders: self.holders(&found.key),
        }
    }

    /// The workloads that receive `key`, and the other objects that use the Secret.
    fn holders(&self, key: &str) -> BTreeSet<ObjectRef> {
        let pods = self.inventory.users(self.key).into_iter().filter(|pod| {
            let uses = pod.uses_of(InputKind::Secret, &self.key.name);
            let takes_key = uses.iter().any(|it| {
                let mut named = it.named_keys().peekable();
                it.takes_any_key() || named.peek().is_none() || named.any(|(name, _)| name == key)
            });
            !pod.finished && takes_key
        });
        let referrers = self.inventory.references(self.key, Some(&self.outline.timeline));
        let referrers = referrers.into_iter().filter(|it| match it.usage {
            Usage::PodTemplate(stated) => {
                stated.takes_any_key
                    || stated.keys.is_empty()
                    || stated.keys.iter().any(|(name, _)| name == key)
            }
            Usage::CsiTarget => false,
            _ => !it.is_former,
        });
        let workloads = pods.map(|pod| pod.cron_job().unwrap_or_else(|| pod.workload.clone()));
        workloads.chain(referrers.map(|it| self.inventory.workload(it.object).clone())).collect()
    }
}
