//! The controller that names, establishes and empties CRDs.

use super::*;

fn definition(plural: &str, kind: &str) -> Value {
    let mut definition = object(&format!("{plural}.g.io"), &[("spec.group", "g.io")]);
    for (field, text) in [
        ("plural", plural),
        ("singular", &plural[..plural.len() - 1]),
        ("kind", kind),
        ("listKind", &format!("{kind}List")),
    ] {
        definition.set(&["spec", "names", field], text);
    }
    definition
}

fn crds() -> GroupResource {
    GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

#[test]
fn definitions_get_their_names() {
    let first = definition("foos", "Foo");
    let mut controller = custom_resources::CrdLifecycle::default();
    let actions = act(&mut controller, Event::Changed(crds(), Change::Reset(vec![first.clone()])));
    assert_eq!(
        show(&actions),
        [
            "customresourcedefinitions /foos.g.io: NamesAccepted=True:NoConflicts Established=True:InitialNamesAccepted"
        ]
    );

    let Action::Edit(_, edit) = &actions[0] else { panic!("an edit") };
    let mut accepted = first;
    edit.apply(&mut accepted, NOW.parse().expect("a time"));
    assert_eq!(accepted.at(&["status", "acceptedNames"]), accepted.at(&["spec", "names"]));
    let condition = &accepted.at(&["status", "conditions"]).and_then(Value::as_array).expect("conditions")[0];
    assert_eq!(condition.str_at(&["message"]), "no conflicts found");
    assert_eq!(condition.str_at(&["lastTransitionTime"]), NOW);

    let change = |object: &Value| Event::Changed(crds(), Change::Applied(Box::new(object.clone())));
    assert_eq!(show(&act(&mut controller, change(&accepted))), [""; 0]);

    for (plural, kind, reason, message) in [
        ("bars", "Foo", "KindConflict", "\"Foo\" is already in use"),
        ("foos", "Bar", "SingularConflict", "\"foo\" is already in use"),
    ] {
        let mut second = definition(plural, kind);
        second.set_meta_str("name", "second");
        if kind == "Foo" {
            second.set(&["spec", "names", "listKind"], "OtherList");
        }
        let actions = act(&mut controller, change(&second));
        assert_eq!(
            show(&actions),
            [format!(
                "customresourcedefinitions /second: NamesAccepted=False:{reason} Established=False:NotAccepted"
            )]
        );
        let Action::Edit(_, Edit::AcceptNames(_, conditions)) = &actions[0] else { panic!("an edit") };
        assert_eq!(conditions[0].message, message);
        assert_eq!(conditions[1].message, "not all names are accepted");
    }

    let mut short = definition("bazs", "Baz");
    short.set(&["spec", "names", "shortNames"], vec![Value::from("foo"), Value::from("bz")]);
    let actions = act(&mut controller, change(&short));
    let Action::Edit(_, Edit::AcceptNames(names, conditions)) = &actions[actions.len() - 1] else {
        panic!("an edit")
    };
    let edits = actions
        .iter()
        .filter(|action| matches!(action, Action::Edit(target, _) if target.name == "bazs.g.io"));
    assert_eq!(edits.count(), 1);
    let of_short = actions.iter().find_map(|action| match action {
        Action::Edit(target, Edit::AcceptNames(names, conditions)) if target.name == "bazs.g.io" => {
            Some((names, conditions))
        }
        _ => None,
    });
    let (short_names, short_conditions) = of_short.expect("names");
    assert_eq!(short_conditions[0].reason, "ShortNamesConflict");
    assert_eq!(short_names.get("shortNames"), None);
    assert!(!names.is_null() && !conditions.is_empty());
}

#[test]
fn definitions_are_emptied_before_they_go() {
    let mut going = definition("foos", "Foo");
    going.set(&["status", "conditions"], vec![Value::from([("type", "Established"), ("status", "True")])]);
    going.set_meta_str("deletionTimestamp", NOW);
    going.set(&["metadata", "finalizers"], vec![Value::from(coffer_crd::definition::FINALIZER)]);
    let report = |remaining: &[(&str, usize)], errors: &[&str]| Event::Emptied {
        namespace: "foos.g.io".to_owned(),
        report: Report {
            remaining: remaining.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
            errors: errors.iter().map(|error| (*error).to_owned()).collect(),
            ..Report::default()
        },
    };
    let change = |object: &Value| Event::Changed(crds(), Change::Applied(Box::new(object.clone())));
    let terminating = |status: &str| format!("customresourcedefinitions /foos.g.io: Terminating={status}");
    check(
        &mut custom_resources::CrdLifecycle::default(),
        vec![
            (change(&going), vec![&terminating("True:InstanceDeletionInProgress"), "empty foos.g.io"]),
            (report(&[("foos.g.io", 1)], &[]), vec!["later 5"]),
            (Event::Resync, vec![]),
            (
                Event::Due(Key::named("foos.g.io")),
                vec![&terminating("True:InstanceDeletionInProgress"), "empty foos.g.io"],
            ),
            (report(&[], &["boom"]), vec![&terminating("True:InstanceDeletionFailed"), "later 5"]),
            (
                report(&[], &[]),
                vec![
                    &terminating("False:InstanceDeletionCompleted"),
                    "customresourcedefinitions /foos.g.io: -finalizer customresourcecleanup.apiextensions.k8s.io",
                ],
            ),
            (Event::Changed(crds(), Change::Deleted(Box::new(going.clone()))), vec![]),
        ],
    );
}

#[test]
fn a_name_is_accepted_for_only_one_of_the_crds_that_request_it() {
    let change = |object: Value| Event::Changed(crds(), Change::Applied(Box::new(object)));
    let accepted = |name: &str| {
        format!(
            "customresourcedefinitions /{name}.g.io: NamesAccepted=True:NoConflicts Established=True:InitialNamesAccepted"
        )
    };
    let rejected = "customresourcedefinitions /bazs.g.io: NamesAccepted=False:ListKindConflict Established=False:NotAccepted";
    check(
        &mut custom_resources::CrdLifecycle::default(),
        vec![
            (change(definition("bars", "Foo")), vec![&accepted("bars")]),
            (change(definition("bazs", "Foo")), vec![&accepted("bars"), rejected]),
            (Event::Resync, vec![&accepted("bars"), rejected]),
            (
                Event::Changed(crds(), Change::Deleted(Box::new(definition("bars", "Foo")))),
                vec![&accepted("bazs")],
            ),
        ],
    );
}
