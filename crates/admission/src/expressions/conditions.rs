//! `matchConditions`: the expressions that decide whether a webhook or policy runs for a request that its rules match.

use std::sync::Arc;
use std::time::Duration;

use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::limits;
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::Value as CelValue;
use coffer_runtime::metrics::{Family, Registry};
use coffer_types::go::quote::aggregate;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::{Value, names};

use super::compile::{Purpose, compile, environment, field_error};
use super::evaluation::{AuthorizerAccess, ExpressionSet, Input, Scope};

/// The maximum number of `matchConditions` of one webhook or policy.
const MAX_CONDITIONS: usize = 64;

/// The combined result of the match conditions of one webhook or policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every condition is true.
    Matched,
    /// A condition is false, so the webhook or policy is skipped even if other conditions failed.
    Excluded,
    /// Evaluation failed, so the failure policy decides. `count` is the number of failed conditions, or zero if the
    /// cost budget ran out.
    Failed { count: usize, message: String },
}

/// The compiled conditions of one webhook or policy. They cannot use a policy's variables.
pub(crate) struct Conditions {
    scope: Scope,
    expressions: ExpressionSet,
}

impl Conditions {
    /// Compiles the `matchConditions` of a webhook or of a policy's `spec`, if it has any.
    pub(crate) fn of(owner: &Value) -> Option<Self> {
        let conditions = owner.items_at(&["matchConditions"]);
        if conditions.is_empty() {
            return None;
        }

        let scope = Scope::new(owner.present("paramKind").is_some(), &[]);
        let sources = conditions.iter().map(|condition| Some(condition.str_at(&["expression"])));
        Some(Self { expressions: scope.compile(Purpose::Decision, &[Type::Bool], sources), scope })
    }

    /// Evaluates all conditions within one shared cost budget.
    pub(crate) fn verdict(&self, input: &Input<'_>) -> Verdict {
        let outcomes = match self.expressions.evaluate(
            &self.scope,
            input,
            AuthorizerAccess::Granted,
            limits::MATCH_CONDITIONS,
        ) {
            Ok((outcomes, _)) => outcomes,
            Err(message) => return Verdict::Failed { count: 0, message },
        };

        let mut errors = Vec::new();
        for outcome in outcomes.into_iter().flatten() {
            match outcome {
                Ok(CelValue::Bool(false)) => return Verdict::Excluded,
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
        }

        if errors.is_empty() {
            Verdict::Matched
        } else {
            Verdict::Failed { count: errors.len(), message: aggregate(&errors) }
        }
    }
}

/// The metrics of match conditions, under upstream's names.
pub(crate) struct ConditionMetrics {
    errors: Arc<Family>,
    exclusions: Arc<Family>,
    durations: Arc<Family>,
}

impl ConditionMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        const LABELS: &[&str] = &["name", "kind", "type", "operation"];
        Self {
            errors: registry.counter(
                "apiserver_admission_match_condition_evaluation_errors_total",
                "Match conditions that ended in an error.",
                LABELS,
            ),
            exclusions: registry.counter(
                "apiserver_admission_match_condition_exclusions_total",
                "Requests that a match condition excluded from its webhook.",
                LABELS,
            ),
            durations: registry.histogram(
                "apiserver_admission_match_condition_evaluation_seconds",
                "Duration of match conditions that were false or failed.",
                LABELS,
                &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25],
            ),
        }
    }

    /// Records a verdict under the labels name, kind, type and operation. As upstream, a match is not recorded.
    pub(crate) fn record(&self, labels: [&str; 4], verdict: &Verdict, elapsed: Duration) {
        match (verdict, labels) {
            (Verdict::Matched, _) => return,
            (Verdict::Excluded, [name, "webhook", phase, operation]) => {
                // Upstream labels the validating phase differently in this one metric.
                let phase = if phase == "validating" { "validate" } else { phase };
                self.exclusions.increment(&[name, "webhook", phase, operation]);
            }
            (Verdict::Excluded, _) => {}
            (Verdict::Failed { count, .. }, _) => (0..*count).for_each(|_| self.errors.increment(&labels)),
        }
        self.durations.observe(&labels, elapsed.as_secs_f64());
    }
}

/// Validates the match conditions of every webhook in a webhook configuration.
pub fn check_all(configuration: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    for (index, hook) in configuration.items_at(&["webhooks"]).iter().enumerate() {
        let path = Path::new("webhooks").index(index).child("matchConditions");
        errors.extend(check(
            hook.items_at(&["matchConditions"]),
            &path,
            environment(false, Purpose::Decision),
        ));
    }
    errors
}

/// Validates a list of match conditions: each needs a unique name and a boolean expression that compiles
/// in `environment`.
pub fn check(conditions: &[Value], path: &Path, environment: &Environment) -> FieldErrors {
    let mut errors = FieldErrors::new();
    if MAX_CONDITIONS < conditions.len() {
        errors.push(FieldError::too_many(path, conditions.len(), MAX_CONDITIONS));
    }

    let mut earlier_names: Vec<&str> = Vec::new();
    for (index, condition) in conditions.iter().enumerate() {
        let expression = condition.str_at(&["expression"]).trim();
        let expression_path = path.index(index).child("expression");
        if expression.is_empty() {
            errors.push(FieldError::required(&expression_path, ""));
        } else if let Err(error) = compile(environment, expression, &[Type::Bool]) {
            errors.push(field_error(&expression_path, expression, error));
        }

        let name = condition.str_at(&["name"]);
        let name_path = path.index(index).child("name");
        if name.is_empty() {
            errors.push(FieldError::required(&name_path, ""));
            continue;
        }
        for detail in names::is_qualified_name(name) {
            errors.push(FieldError::invalid(&name_path, name, detail));
        }
        if earlier_names.contains(&name) {
            errors.push(FieldError::duplicate(&name_path, name));
        }
        earlier_names.push(name);
    }
    errors
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;
    use crate::expressions::evaluation::OUT_OF_BUDGET;
    use crate::expressions::inputs::Inputs;
    use crate::rule::Invocation;
    use coffer_auth::ports::{Admission, Attributes, Authorizer, Decision, Operation};
    use coffer_auth::testing::{ContextParts, OneForm, block_on};

    /// An authorizer that allows everyone to get Secrets, and nothing else.
    struct Readers;

    #[async_trait]
    impl Authorizer for Readers {
        async fn authorize(&self, wanted: &Attributes) -> (Decision, Option<String>) {
            let reads = (wanted.verb.as_str(), wanted.resource.as_str()) == ("get", "secrets");
            (
                if reads { Decision::Allow("read".to_owned()) } else { Decision::NoOpinion(String::new()) },
                None,
            )
        }
    }

    fn verdict(expressions: &[&str]) -> Verdict {
        verdict_about("secrets", expressions)
    }

    fn verdict_about(resource: &str, expressions: &[&str]) -> Verdict {
        let conditions: Vec<Value> = expressions
            .iter()
            .map(|expression| Value::from([("name", "c"), ("expression", *expression)]))
            .collect();
        let conditions = Conditions::of(&Value::from([("matchConditions", Value::from(conditions))]));

        let attributes = Attributes {
            user: coffer_auth::ports::UserInfo {
                name: "ann".to_owned(),
                groups: vec!["g".to_owned()],
                ..coffer_auth::ports::UserInfo::default()
            },
            resource: resource.to_owned(),
            namespace: "ns".to_owned(),
            ..Attributes::default()
        };
        let forms = OneForm::default();
        let parts = ContextParts::default();
        let request = Admission {
            attributes: &attributes,
            operation: Operation::Create,
            kind: "Secret",
            old: None,
            dry_run: true,
            context: &parts.context(&forms),
        };

        let object =
            Value::from([("metadata", Value::from([("name", "a")])), ("data", Value::from([("k", "dg==")]))]);
        let authorizer: Arc<dyn Authorizer> = Arc::new(Readers);
        let invocation = Invocation { resource: Default::default(), kind: Default::default() };
        let view =
            block_on(Inputs::new(&request, &authorizer).view(&invocation, Some(&object))).expect("a view");
        conditions.map_or(Verdict::Matched, |conditions| conditions.verdict(&view.input_for_conditions(None)))
    }

    fn failure(count: usize, message: &str) -> Verdict {
        Verdict::Failed { count, message: message.to_owned() }
    }

    /// The cases follow upstream's TestMatch for match conditions.
    #[test]
    fn a_no_excludes_whatever_else_fails() {
        let failed = "expression 'object.nothing == 1' resulted in error: no such key: nothing";
        for (expressions, expected) in [
            (&[][..], Verdict::Matched),
            (&["true", "true"], Verdict::Matched),
            (&["true", "false"], Verdict::Excluded),
            (&["object.nothing == 1", "false"], Verdict::Excluded),
            (&["object.nothing == 1"], failure(1, failed)),
            (&["true", "object.nothing == 1"], failure(1, failed)),
        ] {
            assert_eq!(verdict_about("configmaps", expressions), expected, "{expressions:?}");
        }
    }

    #[test]
    fn an_error_about_a_secret_holds_none_of_it() {
        for expression in
            ["int(object.data.k) == 1", "timestamp(object.data.k) == null || {}[object.data.k] == 1"]
        {
            let expected = format!("expression '{expression}' resulted in error: <content redacted>");
            assert_eq!(verdict(&[expression]), failure(1, &expected));
        }
    }

    #[test]
    fn conditions_see_the_request_and_whom_they_may_ask() {
        for (expression, expected) in [
            ("object.metadata.name == 'a' && object.data.k == 'dg=='", Verdict::Matched),
            ("oldObject == null", Verdict::Matched),
            ("namespaceObject == null", Verdict::Matched),
            ("request.operation == 'CREATE' && request.dryRun", Verdict::Matched),
            ("request.userInfo.username == 'bob'", Verdict::Excluded),
            ("has(request.subResource)", Verdict::Excluded),
            (
                "authorizer.group('').resource('secrets').namespace('ns').check('get').allowed()",
                Verdict::Matched,
            ),
            ("authorizer.requestResource.check('get').allowed()", Verdict::Matched),
            ("authorizer.requestResource.check('delete').allowed()", Verdict::Excluded),
            ("authorizer.path('/x').check('get').allowed()", Verdict::Excluded),
        ] {
            assert_eq!(verdict(&[expression]), expected, "{expression}");
        }
    }

    #[test]
    fn all_conditions_together_have_a_budget() {
        let expensive = "[1,2,3,4,5,6,7,8,9,10].all(a, [1,2,3,4,5,6,7,8,9,10].all(b, [1,2,3,4,5,6,7,8,9,10].all(c, [1,2,3,4,5,6,7,8,9,10].all(d, [1,2,3,4,5].all(e, a + b + c + d + e > 0)))))";
        assert_eq!(verdict(&[expensive]), Verdict::Matched);
        assert_eq!(verdict(&[expensive; 5]), failure(0, OUT_OF_BUDGET));
    }

    #[test]
    fn expressions_are_checked_when_they_are_written() {
        let texts = |conditions: &[(&str, &str)]| -> Vec<String> {
            let conditions: Vec<Value> = conditions
                .iter()
                .map(|(name, expression)| Value::from([("name", *name), ("expression", *expression)]))
                .collect();
            check(&conditions, &Path::new("m"), environment(false, Purpose::Decision))
                .iter()
                .map(ToString::to_string)
                .collect()
        };
        assert_eq!(texts(&[("a", "true"), ("example.com/b", " request.name == 'x' ")]), [""; 0]);
        assert_eq!(
            texts(&[("", ""), ("a", "1 + 1"), ("a", "true")]),
            [
                "m[0].expression: Required value",
                "m[0].name: Required value",
                "m[1].expression: Invalid value: \"1 + 1\": must evaluate to bool but got int",
                "m[2].name: Duplicate value: \"a\"",
            ]
        );
        let unknown = texts(&[("a", "request.nothing")]);
        assert!(
            unknown[0].contains("compilation failed: ERROR: <input>:1:8: undefined field 'nothing'"),
            "{unknown:?}"
        );
    }
}
