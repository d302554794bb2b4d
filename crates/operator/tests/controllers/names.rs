//! A mistyped name replaces no value, and every reader of a manifest says the same about its settings.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_model::annotations::names::{self, Kind};
use coffer_model::{Labels, hash};
use coffer_operator::plan;
use coffer_operator::validation::{Severity, check_names};
use coffer_operator::webhook::Webhook;
use coffer_runtime::serve::Handler as _;
use http_body_util::BodyExt as _;
use serde_json::{Value as Json, json};

use crate::target_world::{SYNCED, fixture, message, object, reading, rotating, state};
use crate::world::{ES, SECRETS, World, data, rehearse, seconds};

const DOMAIN: &str = "coffer.dev/";

/// Returns the variants of `name` in which one letter is left out, doubled, replaced, swapped with the next, or
/// capitalized.
fn by_one_letter(name: &str) -> Vec<String> {
    let mut variants = Vec::new();
    for (index, letter) in name.char_indices() {
        let before = &name[..index];
        let after = &name[index + 1..];
        let (next, rest) = after.split_at(after.len().min(1));
        variants.extend([
            format!("{before}{after}"),
            format!("{before}{letter}{letter}{after}"),
            format!("{before}z{after}"),
            format!("{before}{next}{letter}{rest}"),
            format!("{before}{}{after}", letter.to_ascii_uppercase()),
        ]);
    }
    variants.retain(|variant| variant != name);
    variants
}

/// Returns the variants of `name` in capitals, in camel case, and with its words rotated and reversed.
fn by_case_and_order(name: &str) -> Vec<String> {
    let mut words = Vec::from_iter(name[DOMAIN.len()..].split('-'));
    let capitalized = words.iter().map(|word| word[..1].to_uppercase() + &word[1..]);
    let mut variants = vec![name.to_uppercase(), format!("{DOMAIN}{}", String::from_iter(capitalized))];
    for _ in 0..words.len() {
        words.rotate_left(1);
        let reversed = Vec::from_iter(words.iter().rev().copied());
        variants.extend([words.join("-"), reversed.join("-")].map(|rest| format!("{DOMAIN}{rest}")));
    }
    variants.sort();
    variants.dedup();
    variants.retain(|variant| variant != name);
    variants
}

/// Returns the stored ExternalSecret `name` with its `kind`, which the validator and the webhook need.
fn manifest_of(world: &World, name: &str) -> Json {
    let mut manifest = object(world, name);
    manifest["kind"] = "ExternalSecret".into();
    manifest
}

async fn annotate(world: &World, name: &str, annotations: Json) {
    world.api.edit(ES, "ns", name, |es| es["metadata"]["annotations"] = annotations);
    world.pass(seconds(5)).await;
}

/// Returns the warnings with which the admission webhook allows `object`.
async fn webhook_warnings(object: &Json) -> Vec<String> {
    let review = json!({"kind": "AdmissionReview", "request": {"operation": "CREATE", "object": object}});
    let request = http::Request::post("/validate-external-secrets-io-v1-externalsecret");
    let reply =
        Webhook::new(&Default::default()).handle(request.body(review.to_string().into()).unwrap()).await;
    let review: Json =
        serde_json::from_slice(&reply.into_body().collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!(review["response"]["allowed"], true, "{review}");
    serde_json::from_value(review["response"]["warnings"].clone()).unwrap()
}

#[tokio::test]
async fn a_mistyped_setting_keeps_the_password_and_gets_one_warning() {
    let world = fixture();
    let _operator = world.start("operator", |_| {}).await;
    for (index, setting) in names::settings().iter().enumerate() {
        let name = format!("es-{index}");
        world.api.put(ES, "ns", &name, rotating(json!({})));
        world.pass(seconds(5)).await;
        let password = world.secret(&name).unwrap();

        let mut mistyped = by_case_and_order(setting.name);
        mistyped.truncate(6);
        mistyped.extend([
            setting.name[..setting.name.len() - 1].to_owned(),
            setting.name.replace("coffer", "cofer"),
        ]);
        annotate(&world, &name, Json::from_iter(mistyped.iter().map(|typed| (typed, "true")))).await;
        assert_eq!((world.secret(&name).unwrap(), state(&world, &name).as_str()), (password, SYNCED));

        let events = world.events(&name);
        let warnings = webhook_warnings(&manifest_of(&world, &name)).await;
        assert_eq!(warnings.len(), mistyped.len(), "{warnings:?}");
        for warning in warnings {
            assert!(warning.ends_with(&format!("did you mean {}?", setting.name)), "{warning}");
            assert_eq!(events.matches(&warning).count(), 1, "{warning}: {events}");
        }
    }
}

#[tokio::test]
async fn the_event_names_the_annotation_that_has_requested_a_value() {
    let world = fixture();
    world.api.put(ES, "ns", "es", rotating(json!({})));
    let _operator = world.start("operator", |_| {}).await;
    annotate(&world, "es", json!({"team": "a"})).await;
    let password = world.secret("es");

    annotate(&world, "es", json!({"team": "a", "owner": "b", "force-sync": "1", "coffer.dev/keepfor": "1h"}))
        .await;
    assert_ne!(world.secret("es"), password);
    let events = world.events("es");
    assert!(
        events.contains("new values were generated, because the annotation force-sync is new"),
        "{events}"
    );
}

#[tokio::test]
async fn an_upgrade_keeps_a_value_that_a_mistyped_name_has_requested() {
    let world = fixture();
    let mut manifest = rotating(json!({}));
    manifest["metadata"]["annotations"] = json!({"coffer.dev/pause": "true", "team": "a"});
    world.api.put(ES, "ns", "es", manifest);
    world.start("operator", |_| {}).await.end().await;
    let password = world.secret("es");

    world.api.edit(SECRETS, "ns", "es.generated", |secret| {
        let mut record: Json = serde_json::from_str(&data(secret)["v1.json"]).unwrap();
        let requests = record["es"]["current"]["requests"].as_array_mut().unwrap();
        requests.push(hash::text_hash("coffer.dev/pause=true")[..16].into());
        secret["data"]["v1.json"] = STANDARD.encode(record.to_string()).into();
    });

    world.api.edit(ES, "ns", "es", |es| es["metadata"]["labels"] = json!({"chart": "2"}));
    let _operator = world.start("operator", |_| {}).await;
    annotate(&world, "es", json!({"coffer.dev/paused": "false", "team": "a"})).await;
    assert_eq!((world.secret("es"), state(&world, "es").as_str()), (password, SYNCED));
}

#[tokio::test]
async fn the_operator_the_webhook_and_the_plan_say_what_the_validator_says() {
    let error = Some(Severity::Error);
    let warning = Some(Severity::Warning);
    let template = json!({"template": {"data": {"a": "b"}}});
    for (annotations, target, expected) in [
        (json!({"coffer.dev/keep-for": "7d", "coffer.dev/retire-after": "7d12h"}), json!({}), None),
        (json!({"coffer.dev/check-interval": "1d"}), json!({}), None),
        (json!({"coffer.dev/restart-all-at-once": "true"}), json!({}), None),
        (json!({"coffer.dev/restart-all-at-once": "true"}), template, warning),
        (json!({"coffer.dev/login-check": "redis://db"}), json!({}), warning),
        (json!({"coffer.dev/adopt": "yes"}), json!({}), warning),
        (json!({"coffer.dev/retire": "true"}), json!({}), error),
        (json!({"coffer.dev/retire": "when-unused"}), json!({"immutable": true}), error),
        (json!({"coffer.dev/keep-for": "1 week"}), json!({}), error),
        (json!({"coffer.dev/keep-for": "7d", "coffer.dev/retire-after": "72h"}), json!({}), error),
        (json!({"coffer.dev/check-interval": "2d"}), json!({}), error),
        (json!({"coffer.dev/refresh-at": "0.5"}), json!({}), error),
        (json!({"coffer.dev/paused": "yes"}), json!({}), error),
        (json!({"coffer.dev/check-login": "db:5432"}), json!({}), error),
    ] {
        let world = fixture();
        let mut manifest = reading(target);
        manifest["metadata"]["annotations"] = annotations.clone();
        world.api.put(ES, "ns", "es", manifest);

        let problems = check_names(&manifest_of(&world, "es"));
        assert_eq!(problems.first().map(|it| it.severity), expected, "{annotations}: {problems:?}");
        let said = Vec::from_iter(problems.iter().map(ToString::to_string));
        assert_eq!(webhook_warnings(&manifest_of(&world, "es")).await, said);

        let plan = rehearse(world.config("plan")).await.unwrap();
        world.start("operator", |_| {}).await.end().await;
        if expected == error {
            assert_eq!((plan.items[0].verdict, &plan.items[0].detail), (plan::Verdict::Unknown, &said[0]));
            assert_eq!((world.secret("es"), &message(&world, "es")), (None, &said[0]));
        } else {
            assert_eq!(
                (plan.items[0].verdict, state(&world, "es").as_str()),
                (plan::Verdict::WouldChange, SYNCED)
            );
            assert_eq!(Vec::from_iter(plan.warnings.into_iter().map(|it| it.message)), said);
            assert!(said.iter().all(|warning| world.events("es").contains(warning)), "{annotations}");
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_misspelling_of_a_setting_requests_a_value_and_each_gets_the_right_name() {
        for setting in names::settings() {
            for typed in [by_one_letter(setting.name), by_case_and_order(setting.name)].concat() {
                assert!(!names::requests_value(&typed), "{typed}");
                let annotations = Labels::from([(typed.clone(), "true".to_owned())]);
                for kind in [Kind::ExternalSecret, setting.kinds[0]] {
                    let remedies =
                        names::mistakes(kind, &Labels::new(), &annotations).into_iter().map(|it| it.remedy);
                    assert_eq!(
                        Vec::from_iter(remedies),
                        [Some(format!("did you mean {}?", setting.name))],
                        "{typed}"
                    );
                }
            }
        }
    }
}
