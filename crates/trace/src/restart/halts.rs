//! Which changes may go no further. Pure.
//!
//! A halt is recorded on the workloads that wait, so it outlasts the one that caused it. It is provisional from the
//! first sign of trouble, and only a pod that works with the value ends it. So nobody exposes another workload by
//! quickly reverting, deleting or scaling down the first. The first row that applies decides.
//!
//! | The workload that caused it | The halt |
//! |---|---|
//! | has failed | is final |
//! | is due or rolling again for a newer value, or rolls and has not failed yet | is provisional |
//! | has a working pod from such an attempt | ends |
//! | cannot be tried again, and its key has a newer value | ends |
//! | otherwise | is final |

use std::collections::{BTreeMap, BTreeSet};

use super::machine::{Lane, Seat};
use super::record::Halt;
use super::stage::Stage;

pub(super) fn of<'a>(seats: &[Seat<'a>]) -> BTreeMap<Lane<'a>, Halt> {
    let by_name: BTreeMap<&str, &Seat<'_>> = seats.iter().map(|seat| (&*seat.name, seat)).collect();
    let recorded = || seats.iter().flat_map(|seat| &seat.halts);
    let has_newer = |lane: &Lane<'_>, halt: &Halt| {
        by_name.get(&*halt.by).is_some_and(|it| Some(&halt.started) <= it.changed.get(lane))
    };
    let retried: BTreeSet<&str> =
        recorded().filter(|(lane, it)| has_newer(lane, &it.halt)).map(|(_, it)| &*it.halt.by).collect();
    let mut halts = BTreeMap::<_, Halt>::new();
    let mut add = |lane: Lane<'a>, halt: Halt| {
        if halts.get(&lane).is_none_or(|known| known.provisional && !halt.provisional) {
            halts.insert(lane, halt);
        }
    };
    for seat in seats {
        let (reason, provisional) = match (&seat.stage, &seat.doubt) {
            (Stage::Failed(reason), _) => (reason, false),
            (Stage::Rolling(..), Some(reason)) => (reason, true),
            _ => continue,
        };
        for (lane, key) in &seat.carries {
            let (by, started) = (seat.name.clone(), seat.restarted.unwrap_or_default());
            add(*lane, Halt { by, started, key: key.clone(), reason: reason.clone(), provisional });
        }
    }
    for (lane, Recorded { halt, is_cured }) in recorded() {
        let seat = by_name.get(&*halt.by);
        let is_retried = retried.contains(&*halt.by);
        let restarted = seat.and_then(|it| it.restarted).filter(|time| halt.started < *time);
        let is_open = halt.provisional || is_retried || restarted.is_some();
        let is_proven = seat.is_some_and(|it| Some(&halt.started) <= it.proven.get(lane));
        let kept = |provisional| Halt { provisional, ..halt.clone() };
        match seat.map(|it| (&it.stage, it)) {
            Some((Stage::Failed(_), seat)) if seat.carries.contains_key(lane) => {}
            Some((Stage::Due { is_repair, .. }, _)) if *is_repair || is_retried => add(*lane, kept(true)),
            Some((Stage::Rolling(..), seat)) if is_open => {
                let key = seat.carries.get(lane).unwrap_or(&halt.key).clone();
                add(*lane, Halt { started: restarted.unwrap_or(halt.started), key, ..kept(true) });
            }
            _ if (is_open && is_proven) || *is_cured => {}
            _ => add(*lane, kept(false)),
        }
    }
    halts
}

/// A halt from an earlier round.
pub(super) struct Recorded {
    pub(super) halt: Halt,
    /// Whether its key has changed since.
    pub(super) is_cured: bool,
}
