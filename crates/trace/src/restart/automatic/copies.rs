//! Lets one namespace try a value before its copies in other namespaces do. Pure.
//!
//! Objects with the same name and the same data are copies. A namespace that has begun is left to its own rollout.
//! For a stale workload of any other, the first row that applies decides.
//!
//! | With its changed keys, another namespace | The workload |
//! |---|---|
//! | has finished a workload | goes on |
//! | has a final halt | inherits that halt, which its record then keeps |
//! | is rolling, or has not been examined by this leader | waits |

use std::collections::{BTreeMap, BTreeSet};

use crate::Input;
use crate::restart::Controller;
use crate::restart::engine::{Round, Status};
use crate::restart::member::Member;
use crate::restart::record::{Halt, Record};

/// The inputs of one round, each with a keyed hash of its data.
pub(super) type Contents = BTreeMap<Input, u64>;

#[derive(Default)]
pub(super) struct Copies {
    trials: BTreeMap<(Input, u64), Trial>,
    /// The inputs of the restarts that an earlier leader has left, by namespace.
    unexamined: BTreeMap<String, BTreeSet<Input>>,
}

/// What is known of one content.
#[derive(Default)]
struct Trial {
    /// Those that have it and have not finished. The trial ends with the last.
    namespaces: BTreeSet<String>,
    /// Those that roll it, or are about to.
    trying: BTreeSet<String>,
    /// The keys with which a workload has worked.
    worked: BTreeSet<String>,
    /// With its namespace.
    failure: Option<(String, Halt)>,
}

impl Copies {
    /// Notes a record from before this leader's time.
    pub(super) fn expect(&mut self, namespace: &str, record: &Record) {
        if let Some(attempt) = &record.attempt {
            self.unexamined.entry(namespace.to_owned()).or_default().extend(attempt.inputs.iter().cloned());
        }
    }

    /// Holds back the members that another namespace has to precede. [`Self::note`] must follow.
    pub(super) fn admit(
        &mut self,
        namespace: &str,
        contents: &Contents,
        members: &mut [Member<'_>],
        record: impl Fn(&Controller) -> Record,
    ) {
        self.unexamined.remove(namespace);
        let records = Vec::from_iter(members.iter().map(|it| record(it.controller)));
        for (input, hash) in contents {
            let is_unexamined = self.unexamined.values().any(|inputs| inputs.contains(input));
            let trial = self.trials.entry((input.clone(), *hash)).or_default();
            trial.namespaces.insert(namespace.to_owned());
            if records.iter().flat_map(|it| &it.attempt).any(|it| it.inputs.contains(input)) {
                trial.trying.insert(namespace.to_owned());
                continue;
            }
            for (member, record) in members.iter_mut().zip(&records) {
                let lacks = !member.stale.is_empty() && member.lacked().any(|it| it == input);
                let Some(change) = member.change(input).filter(|_| lacks) else { continue };
                let (keys, started) = (change.all_keys(), change.changed + 1);
                let halt = record.pending.get(input).and_then(|it| it.halt.as_ref());
                if keys.is_subset(&trial.worked) {
                    member.cured.extend(halt.is_some_and(Halt::is_inherited).then(|| input.clone()));
                } else if let Some((other, failure)) = trial.failure.as_ref().filter(|it| it.0 != namespace) {
                    let halt =
                        Halt { by: format!("{other}:{}", failure.by), started, keys, ..failure.clone() };
                    member.cured.remove(input);
                    member.inherited.insert(input.clone(), halt);
                } else if is_unexamined || trial.trying.iter().any(|it| it != namespace) {
                    member.awaits_copy = true;
                } else {
                    trial.trying.insert(namespace.to_owned());
                }
            }
        }
    }

    /// Takes the result of a round, whose unfinished inputs are `open`. Returns the namespaces for which it is news.
    pub(super) fn note(
        &mut self,
        namespace: &str,
        contents: &Contents,
        open: &BTreeSet<Input>,
        members: &[Member<'_>],
        round: &Round,
    ) -> BTreeSet<String> {
        let mut concerned = BTreeSet::new();
        self.trials.retain(|(input, hash), trial| {
            let is_present = contents.get(input) == Some(hash);
            trial.trying.remove(namespace);
            if is_present && trial.note(namespace, input, members, round) {
                concerned.extend(trial.namespaces.iter().filter(|it| *it != namespace).cloned());
            }
            if !(is_present && open.contains(input)) {
                trial.namespaces.remove(namespace);
                trial.trying.remove(namespace);
            }
            !trial.namespaces.is_empty()
        });
        concerned
    }
}

impl Trial {
    /// Returns whether a key has worked or the content has failed for the first time.
    fn note(&mut self, namespace: &str, input: &Input, members: &[Member<'_>], round: &Round) -> bool {
        let before = (self.worked.len(), self.failure.is_some());
        for (member, status) in members.iter().zip(&round.statuses) {
            let Some(change) = member.change(input) else { continue };
            match status {
                Status::Idle if Some(change.changed) < member.proven(input) => {
                    self.worked.extend(change.all_keys());
                }
                Status::Started(_) | Status::Rolling(..) | Status::Retrying(_) => {
                    self.trying.insert(namespace.to_owned());
                }
                _ => {}
            }
        }
        match round.halted.get(input).filter(|it| !it.is_inherited()) {
            Some(halt) if self.failure.is_none() => self.failure = Some((namespace.to_owned(), halt.clone())),
            None if self.trying.contains(namespace) => drop(self.failure.take_if(|it| it.0 == namespace)),
            _ => {}
        }
        before != (self.worked.len(), self.failure.is_some())
    }
}
