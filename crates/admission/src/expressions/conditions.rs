//! `matchConditions`: expressions that decide whether a webhook or a policy is asked.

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

use super::compile::{Purpose, compile, environment, refused};
use super::evaluation::{Scope, Seen, Set};

/// Most conditions of one webhook or policy.
const MAX_CONDITIONS: usize = 64;

/// What conditions say of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All of them hold.
    Asked,
    /// It is passed over: a condition says no.
    Excluded,
    /// Nobody knows; the failure policy decides. The number of conditions that failed, and why.
    Unknown(usize, String),
}

/// The conditions of one webhook or policy, compiled. They have none of a policy's variables.
pub(crate) struct Conditions {
    scope: Scope,
    set: Set,
}

impl Conditions {
    /// Compiles the `matchConditions` of a webhook, or of a policy's `spec`; `None` where there are none.
    pub(crate) fn of(owner: &Value) -> Option<Self> {
        let conditions = owner.items_at(&["matchConditions"]);
        (!conditions.is_empty()).then(|| {
            let scope = Scope::new(owner.present("paramKind").is_some(), &[]);
            let expressions = conditions.iter().map(|condition| Some(condition.str_at(&["expression"])));
            Self { set: scope.set(Purpose::Deciding, &[Type::Bool], expressions), scope }
        })
    }

    /// Evaluates all of them.
    pub(crate) fn verdict(&self, seen: &Seen<'_>) -> Verdict {
        let outcomes = match self.set.run(&self.scope, seen, true, limits::MATCH_CONDITIONS) {
            Ok((outcomes, _)) => outcomes,
            Err(why) => return Verdict::Unknown(0, why),
        };
        let mut failures = Vec::new();
        for outcome in outcomes.into_iter().flatten() {
            match outcome {
                Ok(CelValue::Bool(false)) => return Verdict::Excluded,
                Ok(_) => {}
                Err(why) => failures.push(why),
            }
        }
        if failures.is_empty() {
            Verdict::Asked
        } else {
            Verdict::Unknown(failures.len(), aggregate(&failures))
        }
    }
}

/// What is counted about conditions, under upstream's names.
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

    /// Counts a verdict. As upstream, conditions that all hold leave no trace.
    pub(crate) fn note(&self, labels: [&str; 4], verdict: &Verdict, elapsed: Duration) {
        match (verdict, labels) {
            (Verdict::Asked, _) => return,
            (Verdict::Excluded, [name, "webhook", step, operation]) => {
                // Upstream calls the phase otherwise here.
                let step = if step == "validating" { "validate" } else { step };
                self.exclusions.increment(&[name, "webhook", step, operation]);
            }
            (Verdict::Excluded, _) => {}
            (Verdict::Unknown(errors, _), _) => (0..*errors).for_each(|_| self.errors.increment(&labels)),
        }
        self.durations.observe(&labels, elapsed.as_secs_f64());
    }
}

/// What is wrong with the conditions of the webhooks of a configuration.
pub fn check_all(configuration: &Value) -> FieldErrors {
    let hooks = configuration.get("webhooks").and_then(Value::as_array).unwrap_or_default();
    let each = hooks.iter().enumerate().flat_map(|(index, hook)| {
        let conditions = hook.get("matchConditions").and_then(Value::as_array).unwrap_or_default();
        let path = Path::new("webhooks").index(index).child("matchConditions");
        check(conditions, &path, environment(false, Purpose::Deciding))
    });
    each.collect()
}

/// What is wrong with conditions that can use what `environment` has.
pub fn check(conditions: &[Value], path: &Path, environment: &Environment) -> FieldErrors {
    let mut errors = FieldErrors::new();
    if MAX_CONDITIONS < conditions.len() {
        errors.push(FieldError::too_many(path, conditions.len(), MAX_CONDITIONS));
    }
    let mut seen: Vec<&str> = Vec::new();
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        let expression = condition.str_at(&["expression"]).trim();
        let at = path.child("expression");
        if expression.is_empty() {
            errors.push(FieldError::required(&at, ""));
        } else if let Err(why) = compile(environment, expression, &[Type::Bool]) {
            errors.push(refused(&at, expression, why));
        }
        let name = condition.str_at(&["name"]);
        let at = path.child("name");
        if name.is_empty() {
            errors.push(FieldError::required(&at, ""));
            continue;
        }
        for fault in names::is_qualified_name(name) {
            errors.push(FieldError::invalid(&at, name, fault));
        }
        if seen.contains(&name) {
            errors.push(FieldError::duplicate(&at, name));
        }
        seen.push(name);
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

    /// Everybody may get secrets.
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
        let (forms, parts) = (OneForm::default(), ContextParts::default());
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
        conditions.map_or(Verdict::Asked, |conditions| conditions.verdict(&view.seen_by_conditions(None)))
    }

    /// After upstream's TestMatch of match conditions.
    #[test]
    fn a_no_excludes_whatever_else_fails() {
        let failed = "expression 'object.nothing == 1' resulted in error: no such key: nothing";
        for (expressions, expected) in [
            (&[][..], Verdict::Asked),
            (&["true", "true"], Verdict::Asked),
            (&["true", "false"], Verdict::Excluded),
            (&["object.nothing == 1", "false"], Verdict::Excluded),
            (&["object.nothing == 1"], Verdict::Unknown(1, failed.to_owned())),
            (&["true", "object.nothing == 1"], Verdict::Unknown(1, failed.to_owned())),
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
            assert_eq!(verdict(&[expression]), Verdict::Unknown(1, expected));
        }
    }

    #[test]
    fn conditions_see_the_request_and_whom_they_may_ask() {
        for (expression, expected) in [
            ("object.metadata.name == 'a' && object.data.k == 'dg=='", Verdict::Asked),
            ("oldObject == null", Verdict::Asked),
            ("namespaceObject == null", Verdict::Asked),
            ("request.operation == 'CREATE' && request.dryRun", Verdict::Asked),
            ("request.userInfo.username == 'bob'", Verdict::Excluded),
            ("has(request.subResource)", Verdict::Excluded),
            (
                "authorizer.group('').resource('secrets').namespace('ns').check('get').allowed()",
                Verdict::Asked,
            ),
            ("authorizer.requestResource.check('get').allowed()", Verdict::Asked),
            ("authorizer.requestResource.check('delete').allowed()", Verdict::Excluded),
            ("authorizer.path('/x').check('get').allowed()", Verdict::Excluded),
        ] {
            assert_eq!(verdict(&[expression]), expected, "{expression}");
        }
    }

    #[test]
    fn all_conditions_together_have_a_budget() {
        let dear = "[1,2,3,4,5,6,7,8,9,10].all(a, [1,2,3,4,5,6,7,8,9,10].all(b, [1,2,3,4,5,6,7,8,9,10].all(c, [1,2,3,4,5,6,7,8,9,10].all(d, [1,2,3,4,5].all(e, a + b + c + d + e > 0)))))";
        assert_eq!(verdict(&[dear]), Verdict::Asked);
        assert_eq!(verdict(&[dear; 5]), Verdict::Unknown(0, OUT_OF_BUDGET.to_owned()));
    }

    #[test]
    fn expressions_are_checked_when_they_are_written() {
        let texts = |conditions: &[(&str, &str)]| -> Vec<String> {
            let conditions: Vec<Value> = conditions
                .iter()
                .map(|(name, expression)| Value::from([("name", *name), ("expression", *expression)]))
                .collect();
            check(&conditions, &Path::new("m"), environment(false, Purpose::Deciding))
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
