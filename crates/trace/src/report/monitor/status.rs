//! The exported part of a Secret's row, and the time for which it holds. Pure. Times are Unix seconds.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::secret::{Outline, lifetimes};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;

use super::reminders::Reminders;
use crate::evaluate::judge;
use crate::output::standing::Standing;
use crate::report::row::{self, ListedSecret};
use crate::search::copies::lag::Lag;
use crate::search::options::Options;

/// How many seconds the monitor looks ahead for a change of a status that time alone causes. It would miss a status
/// that changes and changes back within them.
pub(super) const HORIZON: i64 = 300;
/// The metric label for each element of [`Status::consumers`].
pub(super) const CONSUMER_STATES: [&str; 7] =
    ["stale", "possiblyStale", "inProgress", "failing", "unready", "unknown", "fileUpdated"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) standing: Standing,
    /// Whether the Secret's data was not read.
    pub(super) metadata_only: bool,
    pub(super) consumers: [usize; CONSUMER_STATES.len()],
    pub(super) missing: bool,
    pub(super) sync_problem: Option<&'static str>,
    pub(super) changed: Option<i64>,
    /// The expiry of a certificate, if that is near or past.
    pub(super) expiring: Option<i64>,
    /// These are not forecast, so they can be up to [`HORIZON`] late.
    pub(super) reminders: Reminders,
}

impl Status {
    /// The status at `now`, and the time at which to evaluate it again if no object changes.
    ///
    /// That time is found by evaluating the future, so that no rule about time is repeated here.
    pub(super) fn forecast(
        mut inventory: Inventory,
        options: &Options,
        key: &ObjectKey,
        secret: Option<&Outline>,
        records: &row::Records,
        lag: Option<&Lag>,
        now: i64,
    ) -> (Self, i64) {
        let mut at = |second| {
            inventory.now = Timestamp::from_second(second).unwrap_or(Timestamp::MAX);
            let mut listed = row::row(&inventory, options, key, secret, records);
            lag.iter().for_each(|lag| listed.note_lag(lag));
            Self::new(listed, &inventory, options, secret, records)
        };
        let status = at(now);

        // Bisect for the first second at which the status differs.
        let mut unchanged_at = now;
        let mut due = now + HORIZON;
        if at(due) != status {
            while unchanged_at + 1 < due {
                let middle = unchanged_at.midpoint(due);
                if at(middle) == status {
                    unchanged_at = middle;
                } else {
                    due = middle;
                }
            }
        }
        (status, due)
    }

    /// Reduces a Secret's row in a listing to the figures that the metrics export.
    fn new(
        listed: ListedSecret,
        inventory: &Inventory,
        options: &Options,
        secret: Option<&Outline>,
        records: &row::Records,
    ) -> Self {
        let standing = listed.standing;
        let ListedSecret {
            missing,
            failing_pods: failing,
            unready_pods: unready,
            possibly_stale_pods: possible,
            restarting_pods: restarting,
            updating_pods: updating,
            ..
        } = listed;

        // Take the expiry of the Secret's certificate, unless its renewal is still to be expected.
        let expiry = secret
            .filter(|it| !it.awaits_renewal(inventory.now, options.expiry_warning))
            .and_then(|it| it.certificate_expiry);
        // Orphaned means that an ExternalSecret once wrote the Secret, and none does now. `listed.sync` is empty without a
        // writer, and `edited` is set if the Secret has an operator's hash of its data.
        let is_orphaned = listed.sync.is_empty()
            && secret.is_some_and(|it| it.was_synced && it.edited.is_some())
            && inventory.failure(&kinds::EXTERNAL_SECRETS).is_none();
        // Check the expiry of the credential, both in the Secret itself and in the `records` of its rotations.
        let mut expiries = secret.and_then(|it| it.credential_expiry).into_iter().chain(records.expires);
        let has_expired = expiries.any(|it| lifetimes::finding(it, inventory.now).is_some());

        Self {
            standing,
            metadata_only: secret.is_some_and(|secret| secret.timeline.metadata_only),
            // In the order of `CONSUMER_STATES`. The row's stale and unknown pods include the more specific states.
            consumers: [
                listed.stale_pods - failing - possible - restarting,
                possible,
                restarting + updating,
                failing,
                unready,
                listed.unknown_pods - unready - updating,
                listed.file_updated_pods,
            ],
            missing,
            sync_problem: Some(listed.sync)
                .filter(|sync| !matches!(*sync, "" | "synced"))
                .or(has_expired.then_some("expired"))
                .or(is_orphaned.then_some("orphaned")),
            changed: secret.and_then(|secret| secret.timeline.last_change()),
            expiring: expiry.filter(|expiry| judge::certificate(*expiry, inventory, options).is_some()),
            reminders: Reminders::default(),
        }
    }
}
