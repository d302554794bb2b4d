//! Tests of the rules that keep, revoke or abandon a credential.

use coffer_resolver::spec::ExternalSecret;
use serde_json::json;

use super::findings::{NoHolderProof, Report};
use super::sessions::{Coverage, Finding, SessionFacts};
use super::when_unused::Refreshes;
use super::*;

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn name(action: &Action) -> &'static str {
    match action {
        Action::Keep(..) => "keep",
        Action::Order(_) => "order",
        Action::Revoke(_) => "revoke",
        Action::Expire(_) => "expire",
        Action::Abandon(_) => "abandon",
    }
}

#[test]
fn a_held_or_copied_credential_is_never_revoked() {
    let found = || Some(Hold::Found(coffer_trace::holders::Holder::MirrorElsewhere));
    for (is_copy, holder, wait, expected) in [
        (false, None, None, "revoke"),
        (false, None, Some(300), "revoke"),
        (true, None, None, "abandon"),
        (false, found(), None, "keep"),
        (false, found(), Some(299), "keep"),
        (false, found(), Some(300), "abandon"),
        (false, Some(Hold::LostValues), None, "keep"),
        (false, Some(Hold::LostValues), Some(0), "abandon"),
    ] {
        let record = Record { is_copy, ..Record::default() };
        let seen = Seen { holder, ..Seen::default() };
        let occasion = Occasion::Deletion { namespace_wait: wait.map(Duration::from_secs) };
        assert_eq!(name(&action((&record, &seen), None, occasion, NOW)), expected, "after {wait:?}");
    }
}

#[test]
fn an_emergency_and_a_deadline_override_holders_but_not_the_destination() {
    for (presence, expected) in
        [(Presence::Delivered, "keep"), (Presence::Awaited, "keep"), (Presence::Absent, "order")]
    {
        for is_leaked in [false, true] {
            let record = Record { deadline: (!is_leaked).then_some(NOW), ..Record::default() };
            let seen = Seen { presence, is_leaked, holder: Some(Hold::Readers), ..Seen::default() };
            assert_eq!(
                name(&action((&record, &seen), Some(Hold::Rotation), Occasion::Withdrawal, NOW)),
                expected
            );
        }
    }
}

#[test]
fn the_fallback_keeps_a_credential_that_a_retired_generation_shares() {
    let generations = json!([{"number": 1, "fate": "kept", "states": ["a1", "b1"]},
        {"number": 2, "fate": "kept", "states": ["a2", "b1"]}, {"number": 3, "states": ["a3", "b3"]}]);
    let mut ledger =
        Ledger::of(["a1", "a2", "a3", "b1", "b3"].map(|it| (it.to_owned(), Record::default().into())).into());
    ledger.companion.record = serde_json::from_value(json!({"generations": generations})).unwrap();
    let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]});
    let object = ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
    let untried = NoHolderProof { at: Duration::ZERO, is_in_use: false, is_untried: true };
    let logins = sessions::watched_logins(&ledger.companion.record, &ledger, &Policy::default());
    let unused = |login| Finding { login, clients: Vec::new(), coverage: Coverage::Complete };
    let facts = RotationFacts {
        object: &object,
        spec: object.spec.as_deref().unwrap(),
        policy: &Policy::default(),
        stored: &ledger.companion.record,
        named: Some(&Default::default()),
        has_target: true,
        is_delivered: true,
        is_isolated: false,
        has_two_slots: false,
        report: Ok(Report { proof: Some(untried), ..Report::waiting() }),
        sessions: SessionFacts { findings: logins.into_iter().map(unused).collect(), open: None },
        refreshes: &Refreshes::default(),
    };
    let seen =
        |name: &String| Seen { presence: Presence::delivered_if(name.ends_with('3')), ..Seen::default() };
    let credentials = ledger.records.keys().map(|name| (name.clone(), seen(name))).collect();

    let actions = plan(&ledger, &Observed { occasion: Occasion::Rotation(&facts), credentials }, NOW).actions;
    let actions = Vec::from_iter(actions.iter().map(|(state, action)| format!("{} {state}", name(action))));
    assert_eq!(actions, ["keep a1", "order a2", "keep b1"]);
}
