//! What the objects that have one content have learned about it. Pure. Times are monotonic.
//!
//! For a stale workload that has not begun, the first row that applies decides.
//!
//! | Its changed keys | The workload |
//! |---|---|
//! | have all worked | goes on |
//! | include an unproven one with which another object has failed | inherits that halt, which its record then keeps |
//! | have all worked, or are implied for it and for a workload that has passed | goes on |
//! | are unproven while another object is trying | waits |
//! | include an unproven one for which another object has a scout | waits, if it would stop all its pods |
//! | otherwise | tries them |
//!
//! Once a workload has passed with an implied key, a failure with that implied key halts only those that receive it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::Input;
use crate::restart::record::{self, Halt};

/// How long a namespace holds the others while its requests fail.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);

/// One of the objects in a trial.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) namespace: String,
    input: Input,
}

impl Place {
    pub(super) fn new(namespace: &str, input: &Input) -> Self {
        Self { namespace: namespace.to_owned(), input: input.clone() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} in namespace {}", self.input, self.namespace)
    }
}

#[derive(Default)]
pub(super) struct Trial {
    /// Those that have not finished.
    pub(super) open: BTreeSet<Place>,
    /// Those that roll it or are about to, each with the last sign of that.
    trying: BTreeMap<Place, Duration>,
    /// The keys that each can soon try without downtime, with the last sign of that.
    offers: BTreeMap<Place, (BTreeMap<String, bool>, Duration)>,
    /// Its first round after the delay.
    pub(super) began: Option<Duration>,
    /// The keys with which a workload has worked, each with the first such place.
    worked: BTreeMap<String, Place>,
    /// The workloads that have worked with an implied key, each with that key and the first such place.
    passed: BTreeMap<(String, String), Place>,
    /// With its place. A provisional one becomes final if that stops trying.
    failure: Option<(Place, Halt)>,
    /// Whether the place of that failure has had another content since, so that its records may have lost the halt.
    is_forgotten: bool,
    /// The restart in each place that has not worked yet, as the halt that its failure would be.
    unproven: BTreeMap<Place, Halt>,
    /// Such a restart whose value or pods were withdrawn, perhaps because somebody saw it fail before any round did. Also a
    /// relapse that an earlier leader has recorded. By key.
    abandoned: BTreeMap<String, (Place, Halt)>,
    pub(super) examined: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Proven,
    Inherit(Halt),
    /// With the place that goes first.
    Wait(Place),
    Try,
}

/// What a round has found in one place.
#[derive(Default)]
pub(super) struct Finding {
    pub(super) is_open: bool,
    pub(super) activity: Activity,
    pub(super) worked: BTreeSet<String>,
    /// The workloads that work with an implied key, each with that key.
    pub(super) passed: BTreeSet<(String, String)>,
    /// The keys that its scouts try, each with whether one receives it.
    pub(super) offered: BTreeMap<String, bool>,
    pub(super) halt: Option<Halt>,
    /// A restart that is under way, as the halt that its failure would be.
    pub(super) trying: Option<Halt>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    #[default]
    None,
    /// A request has failed for now, or the result of a write is unknown.
    Stalled,
    Rolling,
}

impl Trial {
    /// Whether all keys of `halt` have worked. For an implied one, the workload that failed can show that.
    pub(super) fn refutes(&self, halt: &Halt) -> bool {
        let has_passed = |key: &String| {
            halt.implied.contains(key)
                && self.passed.contains_key(&(record::workload(&halt.by).to_owned(), key.clone()))
        };
        !(self.worked.is_empty() && halt.keys.is_empty())
            && halt.keys.iter().all(|key| self.worked.contains_key(key) || has_passed(key))
    }

    pub(super) fn is_blank(&self) -> bool {
        self.open.is_empty()
            && self.worked.is_empty()
            && self.passed.is_empty()
            && self.failure.is_none()
            && self.abandoned.is_empty()
    }

    pub(super) fn admit(
        &self,
        place: &Place,
        changed: &BTreeSet<String>,
        implied: &BTreeSet<String>,
        now: Duration,
    ) -> Admission {
        let mut keys = changed.clone();
        keys.retain(|key| !self.worked.contains_key(key));
        if keys.is_empty() {
            return Admission::Proven;
        }
        let has_passed = |key: &String| implied.contains(key) && self.passed.keys().any(|it| it.1 == *key);
        let have_all_passed = keys.iter().all(has_passed);
        if let Some((other, halt)) = self.failure.as_ref().filter(|it| it.0 != *place && !it.1.provisional) {
            keys.retain(|key| halt.keys.is_empty() || halt.keys.contains(key));
            keys.retain(|key| !(halt.implied.contains(key) && has_passed(key)));
            if !keys.is_empty() {
                let by = format!("{}:{}", other.namespace, halt.by);
                return Admission::Inherit(Halt { by, keys, ..halt.clone() });
            }
        }
        if have_all_passed {
            return Admission::Proven;
        }
        let first = self.trying.iter().find(|(other, seen)| *other != place && now < **seen + PATIENCE);
        first.map_or(Admission::Try, |(other, _)| Admission::Wait(other.clone()))
    }

    /// The failure in this very place on one of the `changed` keys, before they went and returned, or a restart that
    /// was abandoned with one.
    pub(super) fn relapse(&self, place: &Place, changed: &BTreeSet<String>) -> Option<Halt> {
        let known = self.failure.as_ref().filter(|it| self.is_forgotten && it.0 == *place);
        let failed = known.into_iter().flat_map(|it| it.1.keys.iter().map(move |key| (key, it)));
        let doubts =
            BTreeMap::from_iter(self.abandoned.iter().chain(failed).filter(|it| changed.contains(it.0)));
        let (other, halt) = doubts.values().next()?;
        let is_foreign = other != place && !halt.is_inherited();
        let by = if is_foreign { format!("{}:{}", other.namespace, halt.by) } else { halt.by.clone() };
        Some(Halt { by, keys: doubts.keys().map(|it| (*it).clone()).collect(), ..halt.clone() })
    }

    /// Another place that can try one of the unproven keys without downtime. It has to receive those that are not `implied`.
    pub(super) fn scout(
        &self,
        place: &Place,
        changed: &BTreeSet<String>,
        implied: &BTreeSet<String>,
        now: Duration,
    ) -> Option<&Place> {
        let mut keys = changed.clone();
        keys.retain(|key| !self.worked.contains_key(key));
        let mut others =
            self.offers.iter().filter(|(other, (_, seen))| *other != place && now < *seen + PATIENCE);
        let helps = |(key, is_received): (&String, &bool)| {
            keys.contains(key) && (*is_received || implied.contains(key))
        };
        others.find(|(_, (offered, _))| offered.iter().any(helps)).map(|(other, _)| other)
    }

    /// Keeps other places waiting until the round of this one has ended.
    pub(super) fn claim(&mut self, place: &Place, now: Duration) {
        self.trying.entry(place.clone()).or_insert(now);
        self.open.insert(place.clone());
    }

    /// Returns whether that is news for the others.
    pub(super) fn note(&mut self, place: &Place, finding: Finding, now: Duration) -> bool {
        let Finding { is_open, activity, worked, passed, offered, halt, trying } = finding;
        let summary = |it: &Self| {
            (it.worked.len(), it.passed.len(), it.failure.as_ref().is_some_and(|it| !it.1.provisional))
        };
        let before = summary(self);
        self.examined = now;
        match is_open {
            true => self.open.insert(place.clone()),
            false => self.open.remove(place),
        };
        match offered.is_empty() {
            true => self.offers.remove(place),
            false => self.offers.insert(place.clone(), (offered, now)),
        };
        match activity {
            Activity::None => drop(self.trying.remove(place)),
            Activity::Stalled => self.claim(place, now),
            Activity::Rolling => drop(self.trying.insert(place.clone(), now)),
        }
        // A halt outlasts the recovery of its workload, here as in its own namespace.
        let halted = halt.as_ref().filter(|it| !it.provisional);
        for key in worked.into_iter().filter(|key| halted.is_none_or(|it| !it.keys.contains(key))) {
            self.worked.entry(key).or_insert_with(|| place.clone());
        }
        for pair in passed.into_iter().filter(|(_, key)| halted.is_none_or(|it| !it.keys.contains(key))) {
            self.passed.entry(pair).or_insert_with(|| place.clone());
        }
        if let Some(halt) = halt.filter(|it| self.failure.as_ref().is_none_or(|known| outranks(it, &known.1)))
        {
            self.failure = Some((place.clone(), halt));
        }
        if let Some((_, halt)) = self.failure.as_mut().filter(|it| it.0 == *place) {
            halt.provisional &= activity != Activity::None;
        }
        if self.failure.as_ref().is_some_and(|it| self.refutes(&it.1)) {
            (self.failure, self.is_forgotten) = (None, false);
        }
        match trying {
            Some(halt) => drop(self.unproven.insert(place.clone(), halt)),
            // It has worked, or its workload is gone or has no pods.
            None => self.abandon(place, |_| true),
        }
        self.abandoned.retain(|key, _| !self.worked.contains_key(key));
        before != summary(self)
    }

    /// The object in `place` has lost the keys that are `replaced`, which a restart may have been trying.
    pub(super) fn abandon(&mut self, place: &Place, replaced: impl Fn(&String) -> bool) {
        if let Some(mut halt) = self.unproven.remove(place) {
            halt.keys.retain(replaced);
            self.doubt(place, &halt);
        }
    }

    /// Keeps workloads with downtime from the keys of `halt` until they have worked.
    pub(super) fn doubt(&mut self, place: &Place, halt: &Halt) {
        for key in halt.keys.iter().filter(|it| !self.worked.contains_key(*it)) {
            self.abandoned.insert(key.clone(), (place.clone(), Halt { provisional: false, ..halt.clone() }));
        }
    }

    /// The restart that is trying some of the `changed` keys in `place`, as the halt that its failure would be.
    pub(super) fn pending(&self, place: &Place, changed: &BTreeSet<String>) -> Option<Halt> {
        let halt = self.unproven.get(place)?;
        Some(Halt { keys: &halt.keys & changed, ..halt.clone() }).filter(|it| !it.keys.is_empty())
    }

    pub(super) fn has_worked(&self, key: &str) -> bool {
        self.worked.contains_key(key)
    }

    /// The place has another content now. What has worked there may have been revoked since.
    pub(super) fn leave(&mut self, place: &Place, now: Duration) -> bool {
        let is_news = self.note(place, Finding::default(), now);
        self.is_forgotten |= self.failure.as_ref().is_some_and(|it| it.0 == *place);
        self.worked.retain(|_, by| by != place);
        self.passed.retain(|_, by| by != place);
        is_news
    }
}

fn outranks(halt: &Halt, known: &Halt) -> bool {
    known.provisional && !halt.provisional
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1000);

    fn at(namespace: &str) -> Place {
        Place::new(namespace, &Input::new(crate::InputKind::Secret, "db"))
    }

    fn keys(text: &str) -> BTreeSet<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn halt(by: &str, tried: &str, provisional: bool) -> Halt {
        Halt {
            by: by.to_owned(),
            started: 11,
            keys: keys(tried),
            implied: BTreeSet::new(),
            reason: "crashes".to_owned(),
            provisional,
            since: None,
        }
    }

    fn admit(trial: &Trial, changed: &str, now: Duration) -> Admission {
        trial.admit(&at("b"), &keys(changed), &keys(""), now)
    }

    fn after(findings: impl IntoIterator<Item = Finding>) -> Trial {
        let mut trial = Trial::default();
        for finding in findings {
            trial.note(&at("a"), finding, NOW);
        }
        trial
    }

    fn rolling(halt: Option<Halt>) -> Finding {
        Finding { is_open: true, activity: Activity::Rolling, halt, ..Finding::default() }
    }

    fn failed(tried: &str) -> Finding {
        Finding { is_open: true, halt: Some(halt("Deployment/x", tried, false)), ..Finding::default() }
    }

    fn worked(with: &str) -> Finding {
        Finding { worked: keys(with), ..Finding::default() }
    }

    fn inherited(tried: &str) -> Admission {
        Admission::Inherit(halt("a:Deployment/x", tried, false))
    }

    #[test]
    fn trouble_is_a_failure_unless_it_ends_with_a_working_pod() {
        let trouble = || rolling(Some(halt("Deployment/x", "password", true)));
        assert_eq!(admit(&after([trouble()]), "password", NOW), Admission::Wait(at("a")));
        assert_eq!(admit(&after([trouble(), worked("password")]), "password", NOW), Admission::Proven);
        let (rolled_back, mut corrected) = (after([trouble(), Finding::default()]), after([trouble()]));
        corrected.leave(&at("a"), NOW);
        for trial in [rolled_back, corrected] {
            assert!(!trial.is_blank());
            assert_eq!(admit(&trial, "password", NOW), inherited("password"));
        }
    }

    #[test]
    fn a_failure_halts_only_the_keys_that_it_has_tried() {
        let trial = after([failed("password user")]);
        assert_eq!(admit(&trial, "token", NOW), Admission::Try);
        assert_eq!(admit(&trial, "password token", NOW), inherited("password"));
    }

    #[test]
    fn a_recovery_counts_only_once_its_own_namespace_is_no_longer_halted() {
        let recovered = Finding { worked: keys("password"), ..failed("password") };
        let mut trial = after([failed("password"), recovered]);
        assert_eq!(admit(&trial, "password", NOW), inherited("password"));
        assert!(trial.note(&at("a"), worked("password"), NOW));
        assert_eq!(admit(&trial, "password", NOW), Admission::Proven);
        assert_eq!(admit(&trial, "password token", NOW), Admission::Try);
    }

    #[test]
    fn success_with_an_implied_key_takes_back_only_the_same_workloads_trouble() {
        for (implied, expected) in [("password", Admission::Try), ("", inherited("password"))] {
            let trouble = Halt { implied: keys(implied), ..halt("Deployment/x", "password", true) };
            let passed = Finding {
                passed: [("Deployment/x".to_owned(), "password".to_owned())].into(),
                ..Finding::default()
            };
            assert_eq!(admit(&after([rolling(Some(trouble)), passed]), "password", NOW), expected);
        }
    }

    #[test]
    fn success_with_an_implied_key_frees_only_those_that_do_not_receive_it_either() {
        let passed = || Finding {
            passed: [("Deployment/y".to_owned(), "password".to_owned())].into(),
            ..rolling(None)
        };
        let local = Halt { implied: keys("password"), ..halt("Deployment/x", "password", false) };
        let failed_locally = || rolling(Some(local.clone()));
        let halted = || Admission::Inherit(Halt { by: "a:Deployment/x".to_owned(), ..local.clone() });
        let wait = || Admission::Wait(at("a"));
        for (findings, changed, implied, expected) in [
            (vec![rolling(None)], "password", "password", wait()),
            (vec![passed()], "password", "password", Admission::Proven),
            (vec![passed()], "password", "", wait()),
            (vec![passed()], "password token", "password", wait()),
            (vec![passed()], "password token", "password token", wait()),
            (vec![failed_locally()], "password", "password", halted()),
            (vec![passed(), failed_locally()], "password", "password", Admission::Proven),
            (vec![passed(), failed_locally()], "password", "", halted()),
            (vec![passed(), failed("password")], "password", "password", inherited("password")),
        ] {
            assert_eq!(
                after(findings).admit(&at("b"), &keys(changed), &keys(implied), NOW),
                expected,
                "{changed}, {implied}"
            );
        }
    }

    #[test]
    fn the_success_of_one_key_leaves_the_doubt_about_another() {
        let trying = |key| Finding { trying: Some(halt("Deployment/x", key, false)), ..rolling(None) };
        let trial = after([trying("x"), Finding::default(), trying("y"), worked("y")]);
        assert_eq!(trial.relapse(&at("a"), &keys("x y")).map(|it| it.keys), Some(keys("x")));
    }

    #[test]
    fn a_value_that_returns_is_tried_again() {
        let mut trial = after([rolling(Some(halt("Deployment/x", "password", true))), worked("password")]);
        assert!(!trial.is_blank());
        trial.leave(&at("a"), NOW);
        assert!(trial.is_blank());
        assert_eq!(admit(&trial, "password", NOW), Admission::Try);
    }

    #[test]
    fn a_namespace_whose_requests_fail_holds_the_others_for_a_limited_time() {
        let (mut trial, later) = (after([rolling(None)]), NOW + PATIENCE);
        trial.note(&at("a"), Finding { activity: Activity::Stalled, ..rolling(None) }, later);
        assert_eq!(admit(&trial, "password", later), Admission::Try);
        trial.note(&at("a"), rolling(None), later);
        assert_eq!(admit(&trial, "password", later), Admission::Wait(at("a")));
    }
}
