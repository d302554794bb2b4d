//! Lets one namespace try a value before its copies in other namespaces do. Pure. Times are monotonic.
//!
//! Objects with the same name and the same data are copies, and share a [`Trial`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::trial::{Activity, Admission, Finding, PATIENCE, Trial};
use crate::Input;
use crate::restart::engine::{Round, Status};
use crate::restart::member::Member;
use crate::restart::progress;
use crate::restart::record::{KeyChange, Record};
use crate::restart::stage::Deferral;

/// How long a finished trial is kept for the copies that are late.
const MEMORY: Duration = Duration::from_secs(24 * 3600);
const SWEEP: Duration = Duration::from_secs(3600);

/// The inputs of one round, each with a keyed hash of its data.
pub(super) type Contents = BTreeMap<Input, u64>;

/// One namespace in one round.
pub(super) struct Visit<'a> {
    pub(super) namespace: &'a str,
    pub(super) contents: &'a Contents,
    /// One for each member, from before the round.
    pub(super) records: &'a [Record],
    pub(super) now: Duration,
}

#[derive(Default)]
pub(super) struct Copies {
    trials: BTreeMap<(Input, u64), Trial>,
    /// The trials in which each namespace takes part.
    joined: HashMap<String, Contents>,
    /// The inputs of the restarts that an earlier leader has left, by namespace.
    unexamined: BTreeMap<String, BTreeSet<Input>>,
    /// The changes that wait for their namespace's next round, each with its time.
    announced: BTreeMap<String, BTreeMap<Input, Duration>>,
    /// The first round.
    began: Option<Duration>,
    swept: Duration,
}

impl Copies {
    /// Notes a record from before this leader's time.
    pub(super) fn expect(&mut self, namespace: &str, record: &Record) {
        if let Some(attempt) = &record.attempt {
            self.unexamined.entry(namespace.to_owned()).or_default().extend(attempt.inputs.iter().cloned());
        }
    }

    /// Notes a change that may turn out to be a copy.
    pub(super) fn announce(&mut self, namespace: &str, input: &Input, now: Duration) {
        self.announced.entry(namespace.to_owned()).or_default().entry(input.clone()).or_insert(now);
    }

    /// Holds back the members that another namespace has to precede. [`Self::note`] must follow.
    pub(super) fn admit(&mut self, visit: &Visit<'_>, members: &mut [Member<'_>]) {
        let Visit { namespace, contents, records, now } = *visit;
        self.unexamined.remove(namespace);
        if *self.began.get_or_insert(now) + PATIENCE < now {
            self.unexamined.clear();
        }
        for (input, hash) in contents {
            let unexamined = self.unexamined.iter().find(|it| it.1.contains(input)).map(|it| it.0);
            let trial = self.trials.entry((input.clone(), *hash)).or_default();
            // A round during the delay must not shut out the copies that arrive later in it.
            let is_early = members.iter().any(|it| it.is_early && it.change(input).is_some());
            let began = if is_early { trial.began.unwrap_or(now) } else { *trial.began.get_or_insert(now) };
            // Later changes do not count, so that they cannot starve this one.
            let mut others = self.announced.iter().filter(|it| it.0 != namespace && now < began + PATIENCE);
            let may_get_scout =
                others.any(|(_, inputs)| inputs.get(input).is_some_and(|time| *time <= began));
            for (member, record) in members.iter_mut().zip(records) {
                let Some(change) = member.change(input).cloned() else { continue };
                let attempt = record.attempt.as_ref().filter(|it| it.inputs.contains(input));
                if attempt.is_some_and(|it| change.changed < it.started) {
                    trial.claim(namespace, now);
                    continue;
                }
                let halt = record.pending.get(input).and_then(|it| it.halt.as_ref());
                if halt.is_some_and(|it| it.is_inherited() && trial.refutes(it)) {
                    member.cured.insert(input.clone());
                }
                if member.stale.is_empty() || !member.lacked().any(|it| it == input) {
                    continue;
                }
                let is_risky =
                    member.controller.has_downtime && (attempt.is_none() || progress::is_starting(member));
                let mut implied = member.implied(input);
                implied.retain(|_| !member.has_unknown_layer(input));
                let scout = trial.scout(namespace, &change, &implied, now).filter(|_| is_risky).cloned();
                match (trial.admit(namespace, &change, &implied, now), unexamined.cloned().or(scout)) {
                    (Admission::Proven, _) => {}
                    (Admission::Inherit(halt), _) => {
                        member.cured.remove(input);
                        member.inherited.insert(input.clone(), halt);
                    }
                    (Admission::Wait(other), _) => member.awaits_copy = Some(other),
                    (Admission::Try, Some(other)) => member.awaits_copy = Some(other),
                    (Admission::Try, None) if is_risky && may_get_scout => member.is_early = true,
                    (Admission::Try, None) => trial.claim(namespace, now),
                }
            }
        }
    }

    /// Takes the result of a round, whose unfinished inputs are `open`. Returns the namespaces for which it is news.
    pub(super) fn note(
        &mut self,
        visit: &Visit<'_>,
        open: &BTreeSet<Input>,
        members: &[Member<'_>],
        round: &Round,
    ) -> BTreeSet<String> {
        let Visit { namespace, contents, now, .. } = *visit;
        self.announced.remove(namespace);
        let earlier = self.joined.remove(namespace).unwrap_or_default();
        let (mut concerned, mut joined) = (BTreeSet::new(), Contents::new());
        for (input, hash) in BTreeSet::from_iter(earlier.iter().chain(contents)) {
            let (key, present) = ((input.clone(), *hash), contents.get(input));
            let trial = self.trials.entry(key.clone()).or_default();
            let is_news = match present {
                Some(present) if present != hash => trial.leave(namespace, now),
                Some(_) => {
                    let finding = finding(visit, input, members, round);
                    trial.note(namespace, Finding { is_open: open.contains(input), ..finding }, now)
                }
                None => trial.open.contains(namespace) && trial.note(namespace, Finding::default(), now),
            };
            if is_news {
                concerned.extend(trial.open.iter().filter(|it| *it != namespace).cloned());
            }
            if trial.is_blank() {
                self.trials.remove(&key);
            } else if present.is_none_or(|it| it == hash) {
                joined.insert(key.0, key.1);
            }
        }
        if !joined.is_empty() {
            self.joined.insert(namespace.to_owned(), joined);
        }
        self.sweep(now);
        concerned
    }

    fn sweep(&mut self, now: Duration) {
        if now < self.swept + SWEEP {
            return;
        }
        self.swept = now;
        self.trials.retain(|_, trial| now < trial.examined + MEMORY);
        self.joined.retain(|_, contents| {
            contents.retain(|input, hash| self.trials.contains_key(&(input.clone(), *hash)));
            !contents.is_empty()
        });
    }
}

fn finding(visit: &Visit<'_>, input: &Input, members: &[Member<'_>], round: &Round) -> Finding {
    let halt = round.halted.get(input).or(round.doubted.get(input)).filter(|it| !it.is_inherited());
    let mut finding = Finding { halt: halt.cloned(), ..Finding::default() };
    for member in round.scouts.iter().map(|index| &members[*index]) {
        let change = member.change(input).filter(|_| member.lacked().any(|it| it == input));
        let implied = member.implied(input);
        for key in change.into_iter().flat_map(KeyChange::all_keys) {
            let is_received = !implied.contains(&key);
            *finding.offered.entry(key).or_default() |= is_received;
        }
    }
    for ((member, status), record) in members.iter().zip(&round.statuses).zip(visit.records) {
        let Some(change) = member.change(input) else { continue };
        // A halt from before the change is about another content.
        finding
            .halt
            .take_if(|it| it.started <= change.changed && it.by == member.controller.object.to_string());
        let is_renewed = Some(change.changed) < member.renewed(input);
        // If it is stuck, its old pods stay, as after a reverted restart, but one that was replaced has tried the value.
        if matches!(status, Status::Stuck(..)) || (*status == Status::Idle && is_renewed) {
            finding.worked.extend(change.all_keys().into_iter().filter(|key| member.works_with(input, key)));
            let passed = member.implied(input).into_iter().filter(|_| is_renewed);
            finding.passed.extend(passed.map(|key| (member.controller.name(false), key)));
        }
        let activity = match status {
            Status::Started(..) | Status::Rolling(..) => Activity::Rolling,
            // A repair waits for no other namespace.
            Status::Deferred(Deferral::Moment) if record.attempt.is_some() => Activity::Rolling,
            Status::Retrying(_) => Activity::Stalled,
            _ => Activity::None,
        };
        finding.activity = finding.activity.max(activity);
    }
    finding
}
