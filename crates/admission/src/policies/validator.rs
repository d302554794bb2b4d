//! What a policy says of a request with one set of parameters.

use coffer_lang::cel::limits;
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;

use super::policy::Evaluator;
use crate::expressions::compile::Purpose;
use crate::expressions::evaluation::{Outcome, Scope, Seen, Set};

/// Longest message that an expression may make, in bytes.
const LONGEST_MESSAGE: usize = 5 * 1024;
/// Why a request is refused unless the policy says otherwise.
pub(super) const INVALID: &str = "Invalid";

/// The expressions of a policy, compiled.
pub(super) struct Validator {
    scope: Scope,
    fails_open: bool,
    validations: Set,
    messages: Set,
    annotations: Set,
    /// What of the validations is told.
    told: Vec<Told>,
    keys: Vec<String>,
}

struct Told {
    expression: String,
    message: String,
    reason: String,
}

/// Why a validation refuses a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The place of the validation.
    pub(super) index: usize,
    pub(super) message: String,
    pub(super) reason: String,
}

impl Refusal {
    pub(super) fn new(index: usize, message: String) -> Self {
        Self { index, message, reason: INVALID.to_owned() }
    }
}

/// What is to be written to the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Annotation {
    /// A key and a value.
    Publish(String, String),
    /// Why there is no value; the request is refused for it.
    Error(String),
}

/// What a policy says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Verdict {
    pub(super) refusals: Vec<Refusal>,
    pub(super) annotations: Vec<Annotation>,
    /// Failures that the policy ignores.
    pub(super) ignored: Vec<String>,
}

impl Evaluator for Validator {
    const RESOURCES: [&'static str; 2] = ["validatingadmissionpolicies", "validatingadmissionpolicybindings"];

    fn of(spec: &Value) -> Self {
        let list = |field: &str| spec.get(field).and_then(Value::as_array).unwrap_or_default();
        let params = spec.get("paramKind").is_some_and(|kind| !kind.is_null());
        let scope = Scope::new(params, list("variables"));
        let (validations, annotations) = (list("validations"), list("auditAnnotations"));
        let of = |list: &'static str, field: &'static str| {
            let items = spec.get(list).and_then(Value::as_array).unwrap_or_default();
            items.iter().map(move |item| Some(item.str_at(&[field])))
        };
        let messages =
            of("validations", "messageExpression").map(|text| text.filter(|text| !text.is_empty()));
        let told = validations.iter().map(|validation| {
            let text = |field: &str| validation.str_at(&[field]).to_owned();
            let reason = match validation.str_at(&["reason"]) {
                "" => INVALID,
                reason => reason,
            };
            Told { expression: text("expression"), message: text("message"), reason: reason.to_owned() }
        });
        Self {
            fails_open: spec.str_at(&["failurePolicy"]) == "Ignore",
            validations: scope.set(Purpose::Deciding, &[Type::Bool], of("validations", "expression")),
            messages: scope.set(Purpose::Telling, &[Type::String], messages),
            annotations: scope.set(
                Purpose::Deciding,
                &[Type::String, Type::Null],
                of("auditAnnotations", "valueExpression"),
            ),
            told: told.collect(),
            keys: annotations.iter().map(|annotation| annotation.str_at(&["key"]).to_owned()).collect(),
            scope,
        }
    }
}

impl Validator {
    /// Evaluates the policy, whose match conditions hold.
    pub(super) fn validate(&self, seen: &Seen<'_>) -> Verdict {
        self.validate_within(seen, limits::PER_OBJECT)
    }

    fn validate_within(&self, seen: &Seen<'_>, budget: u64) -> Verdict {
        let (outcomes, left) = match self.validations.run(&self.scope, seen, true, budget) {
            Ok(found) => found,
            Err(why) => return self.failed(why),
        };
        // Whom to ask is for what decides only.
        let messages = self.messages.run(&self.scope, seen, false, left).map(|(messages, _)| messages);
        let mut verdict = Verdict::default();
        for (index, outcome) in outcomes.into_iter().enumerate() {
            match (outcome, &messages) {
                (Some(Err(why)), _) => self.fail(&mut verdict, index, why),
                (_, Err(why)) => self.fail(&mut verdict, index, format!("failed messageExpression: {why}")),
                (Some(Ok(CelValue::Bool(true))) | None, _) => {}
                (Some(Ok(_)), Ok(messages)) => {
                    let (message, reason) = self.tell(index, messages.get(index));
                    verdict.refusals.push(Refusal { index, message, reason });
                }
            }
        }
        drop(messages);
        match self.annotations.run(&self.scope, seen, false, budget) {
            Ok((outcomes, _)) => Verdict { annotations: self.annotate(&outcomes), ..verdict },
            Err(why) => self.failed(why),
        }
    }

    /// Nothing counts but that something has failed.
    pub(super) fn failed(&self, why: String) -> Verdict {
        let mut verdict = Verdict::default();
        self.fail(&mut verdict, 0, why);
        verdict
    }

    fn fail(&self, verdict: &mut Verdict, index: usize, why: String) {
        if self.fails_open {
            verdict.ignored.push(why);
        } else {
            verdict.refusals.push(Refusal::new(index, why));
        }
    }

    fn tell(&self, index: usize, message: Option<&Outcome<'_>>) -> (String, String) {
        let Some(told) = self.told.get(index) else { return (String::new(), INVALID.to_owned()) };
        let made = match message {
            Some(Some(Ok(CelValue::String(text)))) => text.trim(),
            _ => "",
        };
        let made = if made.len() > LONGEST_MESSAGE || made.contains('\n') { "" } else { made };
        let message = match (made, told.message.trim()) {
            ("", "") => format!("failed expression: {}", told.expression.trim()),
            ("", own) => own.to_owned(),
            (made, _) => made.to_owned(),
        };
        (message, told.reason.clone())
    }

    fn annotate(&self, outcomes: &[Outcome<'_>]) -> Vec<Annotation> {
        let found = self.keys.iter().zip(outcomes).filter_map(|(key, outcome)| match outcome.as_ref()? {
            Ok(CelValue::String(text)) => {
                let text = text.trim();
                (!text.is_empty()).then(|| Annotation::Publish(key.clone(), text.to_owned()))
            }
            Ok(_) => None,
            Err(why) => (!self.fails_open).then(|| Annotation::Error(why.clone())),
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

    use super::*;
    use crate::expressions::evaluation::OUT_OF_BUDGET;
    use coffer_auth::testing::asked;

    fn within(spec: &str, budget: u64) -> Verdict {
        let parse = |text: &str| yaml::decode_untyped(text.as_bytes()).expect("YAML").object;
        let (spec, object, request) = (parse(spec), parse("{metadata: {name: a}}"), Value::object());
        let seen = Seen {
            object: Some(&object),
            old: None,
            request: &request,
            namespace: None,
            params: None,
            asked: asked(),
            secret: false,
        };
        Validator::of(&spec).validate_within(&seen, budget)
    }

    fn refusals(spec: &str) -> Vec<(usize, String, String)> {
        let verdict = within(spec, limits::PER_OBJECT);
        verdict.refusals.into_iter().map(|one| (one.index, one.message, one.reason)).collect()
    }

    /// After upstream's TestValidate, with expressions that come to what is faked there.
    #[test]
    fn validations_refuse_as_upstream() {
        let failed = "expression 'object.nothing == 1' resulted in error: no such key: nothing";
        let long = format!(
            "{{validations: [{{expression: 'false', message: m, messageExpression: '''{}'''}}]}}",
            "x".repeat(5 * 1024 + 1)
        );
        for (spec, expected) in [
            ("{validations: [{expression: 'true'}]}", &[][..]),
            ("{validations: [{expression: 'true'}, {expression: 'true'}]}", &[]),
            ("{failurePolicy: Ignore, validations: [{expression: object.nothing == 1}]}", &[]),
            ("{validations: [{expression: object.nothing == 1}]}", &[(0, failed, "Invalid")]),
            (
                "{failurePolicy: Fail, validations: [{expression: 'true'}, {expression: object.nothing == 1}]}",
                &[(1, failed, "Invalid")],
            ),
            (
                "{failurePolicy: Ignore, validations: [{expression: object.nothing == 1}, {expression: 'false'}]}",
                &[(1, "failed expression: false", "Invalid")],
            ),
            (
                "{validations: [{expression: object.nothing == 1}, {expression: object.nothing == 1}]}",
                &[(0, failed, "Invalid"), (1, failed, "Invalid")],
            ),
            ("{validations: [{expression: ' 1 == 2 '}]}", &[(0, "failed expression: 1 == 2", "Invalid")]),
            (
                "{validations: [{expression: 'false', reason: Forbidden}, {expression: 'false', reason: Unauthorized, message: ' m '}]}",
                &[(0, "failed expression: false", "Forbidden"), (1, "m", "Unauthorized")],
            ),
            (
                "{validations: [{expression: 'false', messageExpression: ' ''evaluated '' + ''message'' '}]}",
                &[(0, "evaluated message", "Invalid")],
            ),
            (
                "{validations: [{expression: 'false', message: I am overwritten, messageExpression: '''x'''}, {expression: 'false', message: m}]}",
                &[(0, "x", "Invalid"), (1, "m", "Invalid")],
            ),
            (
                "{validations: [{expression: 'false', message: test1, messageExpression: 'object.nothing + ''x'''}]}",
                &[(0, "test1", "Invalid")],
            ),
            (
                "{validations: [{expression: 'false', message: test1, messageExpression: ''' '''}]}",
                &[(0, "test1", "Invalid")],
            ),
            (
                "{validations: [{expression: 'false', message: test1, messageExpression: '''hello\\nthere'''}]}",
                &[(0, "test1", "Invalid")],
            ),
            (long.as_str(), &[(0, "m", "Invalid")]),
            (
                "{variables: [{name: v, expression: authorizer.path('/').check('get').reason()}], validations: [{expression: 'false', messageExpression: variables.v + 'x'}]}",
                &[(0, "failed expression: false", "Invalid")],
            ),
        ] {
            let expected: Vec<(usize, String, String)> = expected
                .iter()
                .map(|(at, message, reason)| (*at, (*message).to_owned(), (*reason).to_owned()))
                .collect();
            assert_eq!(refusals(spec), expected, "{spec}");
        }
    }

    /// What messages cost is what the validations have left, also where none is told.
    #[test]
    fn budgets_are_those_of_upstream() {
        let told = "{validations: [{expression: object.metadata.name == 'a', messageExpression: object.metadata.name + 'x'}]}";
        let refused = |message: String| vec![Refusal::new(0, message)];
        assert_eq!(within(told, 100), Verdict::default());
        assert_eq!(within(told, 4).refusals, refused(format!("failed messageExpression: {OUT_OF_BUDGET}")));
        assert_eq!(within(told, 3).refusals, refused(OUT_OF_BUDGET.to_owned()));
        let ignored = told.replacen('{', "{failurePolicy: Ignore, ", 1);
        for verdict in [within(&ignored, 4), within(&ignored, 3)] {
            assert_eq!((verdict.refusals.len(), verdict.ignored.len()), (0, 1));
        }
        // Annotations have the whole budget again, and where it does not do nothing else counts.
        let both = "{validations: [{expression: object.metadata.name == 'b'}], auditAnnotations: [{key: k, valueExpression: object.metadata.name + ''}]}";
        let published = vec![Annotation::Publish("k".to_owned(), "a".to_owned())];
        let refusals = refused("failed expression: object.metadata.name == 'b'".to_owned());
        assert_eq!(within(both, 4), Verdict { refusals, annotations: published, ignored: Vec::new() });
        let dear = both.replace("+ ''", "+ '' + object.metadata.name");
        assert_eq!(
            within(&dear, 4),
            Verdict { refusals: refused(OUT_OF_BUDGET.to_owned()), ..Verdict::default() }
        );
    }

    /// The annotations of upstream's TestValidate.
    #[test]
    fn annotations_are_published_or_refuse() {
        let publish = |value: &str| Annotation::Publish("k".to_owned(), value.to_owned());
        for (spec, expected) in [
            ("{auditAnnotations: [{key: k, valueExpression: ' '' string value '' '}]}", vec![publish("string value")]),
            (
                "{auditAnnotations: [{key: n, valueExpression: 'null'}, {key: k, valueExpression: '''v'''}]}",
                vec![publish("v")],
            ),
            ("{auditAnnotations: [{key: k, valueExpression: ''' '''}]}", vec![]),
            (
                "{auditAnnotations: [{key: k, valueExpression: object.nothing + 'x'}]}",
                vec![Annotation::Error("expression 'object.nothing + 'x'' resulted in error: no such key: nothing".to_owned())],
            ),
            (
                "{failurePolicy: Ignore, auditAnnotations: [{key: k, valueExpression: object.nothing + 'x'}]}",
                vec![],
            ),
            (
                "{auditAnnotations: [{key: k, valueExpression: authorizer.path('/').check('get').reason()}]}",
                vec![Annotation::Error("expression 'authorizer.path('/').check('get').reason()' resulted in error: no such attribute(s): authorizer".to_owned())],
            ),
        ] {
            assert_eq!(within(spec, limits::PER_OBJECT).annotations, expected, "{spec}");
        }
    }
}
