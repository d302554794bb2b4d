//! Evaluates one ValidatingAdmissionPolicy for one request and one parameter object.

use coffer_lang::cel::limits;
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;

use super::policy::Evaluator;
use crate::expressions::compile::Purpose;
use crate::expressions::evaluation::{AuthorizerAccess, ExpressionSet, Input, Outcome, Scope};

/// The maximum length of the result of a `messageExpression`, in bytes. A longer one is not used.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;
/// The status reason of a denial, unless the validation specifies another.
pub(super) const DEFAULT_REASON: &str = "Invalid";

/// The compiled expressions of one ValidatingAdmissionPolicy.
pub(super) struct Validator {
    scope: Scope,
    fails_open: bool,
    validations: ExpressionSet,
    /// The `messageExpression` of each validation, at the validation's index.
    messages: ExpressionSet,
    /// The static fields of each validation, at the validation's index.
    details: Vec<ValidationDetails>,
    annotations: ExpressionSet,
    annotation_keys: Vec<String>,
}

/// The fields of a validation from which its failure is described.
struct ValidationDetails {
    expression: String,
    message: String,
    reason: String,
}

/// A validation that was false, or that ended in an error which the policy does not ignore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FailedValidation {
    /// The index of the failed validation in the policy's `spec.validations`.
    pub(super) index: usize,
    pub(super) message: String,
    pub(super) reason: String,
}

impl FailedValidation {
    fn new(index: usize, message: String) -> Self {
        Self { index, message, reason: DEFAULT_REASON.to_owned() }
    }
}

/// The result of one of a policy's `auditAnnotations`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Annotation {
    /// The expression returned a value for the audit event.
    Publish { key: String, value: String },
    /// The expression failed with this message, which denies the request.
    Error(String),
}

/// The results of one evaluation of a policy. The binding's actions decide what follows from them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Report {
    pub(super) failures: Vec<FailedValidation>,
    pub(super) annotations: Vec<Annotation>,
    /// Errors under `failurePolicy: Ignore`, which appear only in the metrics.
    pub(super) ignored_errors: Vec<String>,
}

impl Evaluator for Validator {
    const POLICIES: &'static str = "validatingadmissionpolicies";
    const BINDINGS: &'static str = "validatingadmissionpolicybindings";

    fn compile(spec: &Value) -> Self {
        let scope = Scope::new(spec.present("paramKind").is_some(), spec.items_at(&["variables"]));
        let validations = spec.items_at(&["validations"]);
        let annotations = spec.items_at(&["auditAnnotations"]);

        let expressions = validations.iter().map(|validation| Some(validation.str_at(&["expression"])));
        let messages = validations
            .iter()
            .map(|validation| Some(validation.str_at(&["messageExpression"])).filter(|it| !it.is_empty()));
        let values = annotations.iter().map(|annotation| Some(annotation.str_at(&["valueExpression"])));

        Self {
            fails_open: spec.str_at(&["failurePolicy"]) == "Ignore",
            validations: scope.compile(Purpose::Decision, &[Type::Bool], expressions),
            messages: scope.compile(Purpose::Message, &[Type::String], messages),
            details: validations.iter().map(ValidationDetails::of).collect(),
            annotations: scope.compile(Purpose::Decision, &[Type::String, Type::Null], values),
            annotation_keys: annotations
                .iter()
                .map(|annotation| annotation.str_at(&["key"]).to_owned())
                .collect(),
            scope,
        }
    }
}

impl Validator {
    /// Evaluates the validations and audit annotations. The caller has already checked the match conditions.
    pub(super) fn validate(&self, input: &Input<'_>) -> Report {
        self.validate_within(input, limits::PER_OBJECT)
    }

    /// Evaluates the validations and their messages within one CEL cost `budget`. The audit annotations get the full
    /// budget again.
    fn validate_within(&self, input: &Input<'_>, budget: u64) -> Report {
        let (outcomes, remaining) =
            match self.validations.evaluate(&self.scope, input, AuthorizerAccess::Granted, budget) {
                Ok(evaluated) => evaluated,
                Err(error) => return self.error_report(error),
            };
        let messages = self.messages.evaluate(&self.scope, input, AuthorizerAccess::Withheld, remaining);

        let mut report = Report::default();
        for (index, outcome) in outcomes.into_iter().enumerate() {
            match (outcome, &messages) {
                (Some(Err(error)), _) => self.add_error(&mut report, index, error),
                (_, Err(error)) => {
                    self.add_error(&mut report, index, format!("failed messageExpression: {error}"))
                }
                (Some(Ok(CelValue::Bool(true))) | None, _) => {}
                (Some(Ok(_)), Ok((messages, _))) => {
                    let details = &self.details[index];
                    let message = details.message(&messages[index]);
                    report.failures.push(FailedValidation { index, message, reason: details.reason.clone() });
                }
            }
        }
        drop(messages);

        match self.annotations.evaluate(&self.scope, input, AuthorizerAccess::Withheld, budget) {
            Ok((outcomes, _)) => Report { annotations: self.collect_annotations(&outcomes), ..report },
            Err(error) => self.error_report(error),
        }
    }

    /// Returns the report for an error that ends the whole evaluation, such as an exceeded budget.
    pub(super) fn error_report(&self, error: String) -> Report {
        let mut report = Report::default();
        self.add_error(&mut report, 0, error);
        report
    }

    /// Adds an error to a report, as a failed validation or as ignored, according to the `failurePolicy`.
    fn add_error(&self, report: &mut Report, index: usize, error: String) {
        if self.fails_open {
            report.ignored_errors.push(error);
        } else {
            report.failures.push(FailedValidation::new(index, error));
        }
    }

    /// Pairs the annotations' outcomes with their keys. Null and blank values, and ignored errors, are left out.
    fn collect_annotations(&self, outcomes: &[Outcome<'_>]) -> Vec<Annotation> {
        let annotations =
            self.annotation_keys.iter().zip(outcomes).filter_map(|(key, outcome)| {
                match outcome.as_ref()? {
                    Ok(CelValue::String(value)) => {
                        let value = value.trim();
                        (!value.is_empty())
                            .then(|| Annotation::Publish { key: key.clone(), value: value.to_owned() })
                    }
                    Ok(_) => None,
                    Err(error) => (!self.fails_open).then(|| Annotation::Error(error.clone())),
                }
            });
        annotations.collect()
    }
}

impl ValidationDetails {
    fn of(validation: &Value) -> Self {
        let reason = match validation.str_at(&["reason"]) {
            "" => DEFAULT_REASON,
            reason => reason,
        };
        Self {
            expression: validation.str_at(&["expression"]).to_owned(),
            message: validation.str_at(&["message"]).to_owned(),
            reason: reason.to_owned(),
        }
    }

    /// Chooses the message of a false validation: the result of its `messageExpression` if that is one short line,
    /// otherwise its `message`, and otherwise the expression itself.
    fn message(&self, evaluated: &Outcome<'_>) -> String {
        if let Some(Ok(CelValue::String(message))) = evaluated {
            let message = message.trim();
            if !message.is_empty() && message.len() <= MAX_MESSAGE_BYTES && !message.contains('\n') {
                return message.to_owned();
            }
        }

        match self.message.trim() {
            "" => format!("failed expression: {}", self.expression.trim()),
            message => message.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

    use super::*;
    use crate::expressions::evaluation::OUT_OF_BUDGET;
    use coffer_auth::testing::asked;

    /// Evaluates a policy's `spec`, given in YAML, within a cost budget for an object named `a`.
    fn within(spec: &str, budget: u64) -> Report {
        let parse = |text: &str| yaml::decode_untyped(text.as_bytes()).expect("YAML").object;
        let object = parse("{metadata: {name: a}}");
        let request = Value::object();
        let input = Input {
            object: Some(&object),
            old: None,
            request: &request,
            namespace: None,
            params: None,
            authorizer: asked(),
            has_secret: false,
        };
        Validator::compile(&parse(spec)).validate_within(&input, budget)
    }

    fn failures(spec: &str) -> Vec<(usize, String, String)> {
        let report = within(spec, limits::PER_OBJECT);
        report.failures.into_iter().map(|failure| (failure.index, failure.message, failure.reason)).collect()
    }

    /// The cases follow upstream's TestValidate, with real expressions in place of its faked results.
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
            assert_eq!(failures(spec), expected, "{spec}");
        }
    }

    /// Messages are evaluated with the budget that the validations leave, even if no validation fails.
    #[test]
    fn budgets_are_those_of_upstream() {
        let with_message = "{validations: [{expression: object.metadata.name == 'a', messageExpression: object.metadata.name + 'x'}]}";
        let failed = |message: String| vec![FailedValidation::new(0, message)];
        assert_eq!(within(with_message, 100), Report::default());
        assert_eq!(
            within(with_message, 4).failures,
            failed(format!("failed messageExpression: {OUT_OF_BUDGET}"))
        );
        assert_eq!(within(with_message, 3).failures, failed(OUT_OF_BUDGET.to_owned()));

        let ignored = with_message.replacen('{', "{failurePolicy: Ignore, ", 1);
        for report in [within(&ignored, 4), within(&ignored, 3)] {
            assert_eq!((report.failures.len(), report.ignored_errors.len()), (0, 1));
        }

        // Annotations get the whole budget again. If they exceed it, that is the only failure in the report.
        let both = "{validations: [{expression: object.metadata.name == 'b'}], auditAnnotations: [{key: k, valueExpression: object.metadata.name + ''}]}";
        let annotations = vec![Annotation::Publish { key: "k".to_owned(), value: "a".to_owned() }];
        let failures = failed("failed expression: object.metadata.name == 'b'".to_owned());
        assert_eq!(within(both, 4), Report { failures, annotations, ignored_errors: Vec::new() });

        let expensive = both.replace("+ ''", "+ '' + object.metadata.name");
        assert_eq!(
            within(&expensive, 4),
            Report { failures: failed(OUT_OF_BUDGET.to_owned()), ..Report::default() }
        );
    }

    /// The annotations of upstream's TestValidate.
    #[test]
    fn annotations_are_published_or_refuse() {
        let publish = |value: &str| Annotation::Publish { key: "k".to_owned(), value: value.to_owned() };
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
