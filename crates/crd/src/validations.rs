//! Compiles the CEL rules of a schema once, and evaluates them against objects.
//!
//! The caller skips the rules after certain violations of the schema, such as a wrong type; see [`blocked`]. Each
//! evaluation has a cost budget, and so do all evaluations for one object together. Exceeding either budget ends the
//! validation with an error.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_lang::cel::declared::{DeclaredType, Shape, escape};
use coffer_lang::cel::error::Error;
use coffer_lang::cel::limits::PER_OBJECT;
use coffer_lang::cel::program::{Budget, Program};
use coffer_lang::cel::schemas::declared_type;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;
use coffer_types::validation::field::{ErrorKind, FieldError, FieldErrors, Path, Shown};

use super::correlation::{Correlation, KeyedItems, Pair};
use super::rule::{self, Compiled, Known, Scope};
use super::schema::{Additional, Schema};

/// The maximum length in bytes of the result of a `messageExpression`.
const MAX_MESSAGE_LEN: usize = 5 * 1024;
/// How upstream prints an empty field path.
const NO_FIELD: &str = "<nil>";

/// The compiled CEL rules of one schema node and of its children.
#[derive(Debug)]
pub struct Validations {
    rules: Vec<Rule>,
    /// The CEL type of `self`, or `None` if this node has no rules or no CEL type.
    declared: Option<Arc<DeclaredType>>,
    /// Whether a rule of this node refers to `oldSelf`.
    uses_old_self: bool,
    properties: BTreeMap<String, Validations>,
    additional: Option<Box<Validations>>,
    items: Option<Box<Validations>>,
}

struct Rule {
    compiled: Compiled,
    name: String,
    message: Option<String>,
    message_expression: String,
    reason: Option<String>,
    optional_old_self: bool,
}

impl std::fmt::Debug for Rule {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Rule({})", self.name)
    }
}

/// The result of evaluating a CRD's CEL rules against an object.
#[derive(Debug, Default)]
pub struct Said {
    /// The violations, which reject the object.
    pub errors: FieldErrors,
    /// The violations by values that the update did not change, which are tolerated.
    pub warnings: Vec<String>,
}

impl Validations {
    /// Compiles the rules of `schema`, which was parsed from `tree`, or returns `None` if there are no rules.
    ///
    /// `root` says whether the schema describes a whole resource.
    pub fn compile(tree: &Value, schema: &Schema, root: bool) -> Option<Self> {
        if !rule::has_rules(schema) {
            return None;
        }
        let declared = declared_type(tree, root || schema.embedded_resource, "selfType");
        Self::build(tree, schema, declared.as_ref())
    }

    fn build(tree: &Value, schema: &Schema, declared: Option<&Arc<DeclaredType>>) -> Option<Self> {
        if !rule::has_rules(schema) {
            return None;
        }
        let rules =
            if schema.validations.is_some() { compile_node(tree, schema, declared) } else { Vec::new() };
        let uses_old_self = rules.iter().any(|rule| rule.compiled.uses_old_self);

        let below = |tree: Option<&Value>, schema: &Schema| {
            Self::build(tree?, schema, declared.and_then(|declared| element(declared))).map(Box::new)
        };
        let items = schema.items.as_deref().and_then(|items| below(tree.get("items"), items));
        let additional = match &schema.additional {
            Additional::Schema(additional) => below(tree.get("additionalProperties"), additional),
            Additional::Absent | Additional::Flag(_) => None,
        };

        let mut properties = BTreeMap::new();
        for (name, property) in schema.properties.iter().filter(|(_, property)| rule::has_rules(property)) {
            let Some(tree) = tree.at(&["properties", name]) else { continue };
            // A field that is invisible to CEL is skipped together with its children.
            let Some(declared) = declared_field(declared, name, tree, property) else { continue };
            if let Some(built) = Self::build(tree, property, Some(&declared)) {
                properties.insert(name.clone(), built);
            }
        }

        let declared = declared.filter(|_| !rules.is_empty()).cloned();
        Some(Self { rules, declared, uses_old_self, properties, additional, items })
    }

    /// Evaluates the rules against `object`. `old` is the stored object in an update.
    pub fn validate(&self, object: &Value, old: Option<&Value>, schema: &Schema) -> Said {
        let pair = old.map(|old| Pair::new(object, old, schema));
        let correlation = pair.as_ref().map(Correlation::root).unwrap_or_default();
        let mut validator = Validator::new(PER_OBJECT as i64);
        validator.node(self, schema, FieldPath::root(), object, old, correlation);
        validator.outcome
    }

    /// Evaluates the CEL rules against a schema's `default` at `path`, first as in an update that leaves it unchanged
    /// and then as in a creation.
    ///
    /// The cost of the more expensive evaluation is taken from `budget`.
    pub(super) fn validate_default(
        &self,
        default: &Value,
        schema: &Schema,
        path: &str,
        budget: &mut i64,
    ) -> FieldErrors {
        let mut found = FieldErrors::new();
        let start = *budget;
        for old in [Some(default), None] {
            let mut validator = Validator::new(start);
            validator.node(self, schema, FieldPath(path.to_owned()), default, old, Correlation::default());
            *budget = validator.budget.min(*budget);
            found = validator.outcome.errors;
            if !found.is_empty() {
                break;
            }
        }
        found
    }
}

const UNDECLARED: &str = "failed to convert to declType for CEL validation rules";

/// Compiles the rules of one schema node, without those of its children.
fn compile_node(tree: &Value, schema: &Schema, declared: Option<&Arc<DeclaredType>>) -> Vec<Rule> {
    let scope = declared.map(|declared| Scope::new(declared, Known::All));
    let rules = rule::of(tree).map(|text| {
        let compiled = match &scope {
            Some(scope) => rule::compile(&text, schema, scope, Known::All),
            None => Compiled { error: Some(UNDECLARED.to_owned()), ..Compiled::default() },
        };
        Rule {
            compiled,
            name: text.name().to_owned(),
            message: (!text.message().is_empty()).then(|| text.message().trim().to_owned()),
            message_expression: text.message_expression().to_owned(),
            reason: text.reason().map(str::to_owned),
            optional_old_self: text.optional_old_self().unwrap_or(false),
        }
    });
    rules.collect()
}

/// The type of a list's items or of a map's values.
pub(super) fn element(declared: &DeclaredType) -> Option<&Arc<DeclaredType>> {
    match &declared.shape {
        Shape::List { element, .. } | Shape::Map { element } => Some(element),
        _ => None,
    }
}

/// Returns the CEL type of a property from the type of its object. A property whose name cannot be written
/// in CEL is not part of that type, so its type is computed from `tree`.
fn declared_field(
    declared: Option<&Arc<DeclaredType>>,
    name: &str,
    tree: &Value,
    schema: &Schema,
) -> Option<Arc<DeclaredType>> {
    match escape(name) {
        Some(escaped) => Some(declared?.field(&escaped)?.declared.clone()),
        None => declared_type(tree, schema.embedded_resource, "selfType"),
    }
}

/// The path of a value in the object, which is empty for the root.
struct FieldPath(String);

impl FieldPath {
    fn root() -> Self {
        Self(String::new())
    }

    fn child(&self, name: &str) -> Self {
        Self(if self.0.is_empty() { name.to_owned() } else { format!("{}.{name}", self.0) })
    }

    fn key(&self, key: &str) -> Self {
        Self(format!("{}[{key}]", self.0))
    }

    fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    fn path(&self) -> Path {
        Path::new(if self.0.is_empty() { NO_FIELD } else { &self.0 })
    }
}

/// The state of one validation of an object.
struct Validator {
    outcome: Said,
    /// The remaining CEL cost budget, which is negative once the validation has been aborted.
    budget: i64,
}

/// The values of `self` and `oldSelf` for the CEL rules of one schema node.
struct Variables<'v> {
    new: Result<CelValue<'v>, Error>,
    old: Option<Result<CelValue<'v>, Error>>,
}

impl<'v> Variables<'v> {
    fn values(&self, optional: bool) -> Result<[Option<CelValue<'v>>; 2], Error> {
        let old = self.old.clone().transpose()?;
        let old = if optional { Some(CelValue::Optional(old.map(Arc::new))) } else { old };
        Ok([Some(self.new.clone()?), old])
    }
}

/// Why a `messageExpression` produced no message.
enum NoMessage {
    /// The expression failed or its result is unusable, so the rule's static message applies.
    Unusable,
    /// A cost limit was exceeded, which aborts the validation with this message.
    Ended(String),
}

impl Validator {
    fn new(budget: i64) -> Self {
        Self { outcome: Said::default(), budget }
    }

    /// Evaluates the CEL rules of `node` against `value`, and then those of its items or fields. `correlation` tracks
    /// whether a value is unchanged in an update, which turns its violations into warnings.
    fn node<'v>(
        &mut self,
        node: &Validations,
        schema: &'v Schema,
        location: FieldPath,
        value: &'v Value,
        old: Option<&'v Value>,
        correlation: Correlation<'_, 'v>,
    ) {
        if value.is_null() {
            return;
        }
        self.rules(node, schema, &location, value, old.filter(|old| !old.is_null()), correlation);

        match value {
            Value::Array(items) => {
                let (Some(below), Some(schema_below)) = (&node.items, schema.items.as_deref()) else {
                    return;
                };

                // `below` has the rules for the items. An item's old value is looked up by its list-map keys, and
                // `pair` has its new and its old value, if there is one.
                let old = KeyedItems::new(schema, old.and_then(Value::as_array).unwrap_or_default());
                for (index, item) in items.iter().enumerate() {
                    if self.budget < 0 {
                        return;
                    }
                    let pair = correlation.item(index);
                    let correlation = correlation.below(pair.as_ref());
                    self.node(below, schema_below, location.index(index), item, old.get(item), correlation);
                }
            }
            Value::Object(members) => {
                for (name, member) in members {
                    // A member has the rules of its declared property, or else those of `additionalProperties`.
                    let (below, schema, location) = match (node.properties.get(name), &node.additional) {
                        (Some(below), _) => match schema.property(name) {
                            Some(property) => (below, property, location.child(name)),
                            None => continue,
                        },
                        (None, Some(below)) => match &schema.additional {
                            Additional::Schema(additional) => (&**below, &**additional, location.key(name)),
                            Additional::Absent | Additional::Flag(_) => continue,
                        },
                        (None, None) => continue,
                    };
                    if self.budget < 0 {
                        return;
                    }

                    let old = old.and_then(|old| old.get(name));
                    // The object's own `apiVersion` and `kind` come from the request, so they are never exempt as
                    // unchanged.
                    if correlation.is_root() && matches!(name.as_str(), "apiVersion" | "kind") {
                        self.node(below, schema, location, member, old, Correlation::default());
                        continue;
                    }
                    let pair = correlation.member(name);
                    self.node(below, schema, location, member, old, correlation.below(pair.as_ref()));
                }
            }
            _ => {}
        }
    }

    /// Evaluates the CEL rules of one schema node against `value` in order, until the cost budget runs out. `old` is
    /// the value before an update, and `correlation` says whether it is unchanged.
    fn rules<'v>(
        &mut self,
        node: &Validations,
        schema: &Schema,
        location: &FieldPath,
        value: &'v Value,
        old: Option<&'v Value>,
        correlation: Correlation<'_, '_>,
    ) {
        if self.budget < 0 || node.rules.is_empty() {
            return;
        }

        // `declared` is the node's CEL type, without which no rule can run. `abort` reports an error and ends the whole
        // validation.
        let invalid = |detail: String| FieldError::invalid(&location.path(), &schema.kind, detail);
        let Some(declared) = &node.declared else {
            self.outcome.errors.push(invalid(format!("rule compiler initialization error: {UNDECLARED}")));
            return;
        };
        if self.budget == 0 {
            self.abort(invalid(OUT_OF_BUDGET.to_owned()));
            return;
        }

        // The values of the CEL variables `self` and `oldSelf`.
        let variables = Variables {
            new: CelValue::view(value, declared),
            old: old.filter(|_| node.uses_old_self).map(|old| CelValue::view(old, declared)),
        };
        for rule in &node.rules {
            if let Some(error) = &rule.compiled.error {
                self.outcome.errors.push(invalid(format!("rule compile error: {error}")));
                continue;
            }
            let Some(program) = &rule.compiled.program else { continue };
            // A rule that compares with `oldSelf` applies only if there is an old value, unless that is optional.
            if rule.compiled.uses_old_self && old.is_none() && !rule.optional_old_self {
                continue;
            }

            // Evaluate the rule, and take its cost from the budget. Any result but `true` is a violation.
            let (result, cost) = evaluate(program, &variables, rule.optional_old_self);
            if !self.charge(cost) {
                self.abort(invalid(OUT_OF_BUDGET.to_owned()));
                return;
            }
            match result {
                Ok(CelValue::Bool(true)) => {}
                Ok(_) => {
                    self.report_violation(rule, schema, location, value, &variables, correlation);
                    if self.budget < 0 {
                        return;
                    }
                }
                Err(error) if error.ends_evaluation() => {
                    let detail = format!(
                        "'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {}",
                        rule.name
                    );
                    self.abort(invalid(detail));
                    return;
                }
                Err(error) if error.message().starts_with("no such overload") => {
                    self.outcome.errors.push(invalid(format!(
                        "'{error}': call arguments did not match a supported operator, function or macro signature for \
                         rule: {}",
                        rule.name
                    )));
                }
                Err(error) => {
                    self.outcome.errors.push(invalid(format!("{error} evaluating rule: {}", rule.name)));
                }
            }
        }
    }

    /// Reports a rule that does not hold. Unless it uses `oldSelf`, an unchanged value only causes a warning.
    fn report_violation(
        &mut self,
        rule: &Rule,
        schema: &Schema,
        location: &FieldPath,
        value: &Value,
        variables: &Variables<'_>,
        correlation: Correlation<'_, '_>,
    ) {
        // The rule's `fieldPath` can point the error at a field below this node.
        let path = match rule.compiled.field_path.as_str() {
            "" => location.path(),
            below => location.child(below).path(),
        };
        let message = rule.compiled.message.as_ref();
        let message = message.map(|program| self.message(program, &rule.message_expression, variables));

        // `Ended` means that the `messageExpression` has exceeded a cost limit, which is then the error. Otherwise the
        // text is its result, else the rule's `message`, else a default, and the rule's `reason` selects the error's
        // type.
        let error = match message {
            Some(Err(NoMessage::Ended(why))) => FieldError::invalid(&path, &schema.kind, why),
            message => {
                let detail = message
                    .and_then(Result::ok)
                    .or_else(|| rule.message.clone())
                    .unwrap_or_else(|| format!("failed rule: {}", rule.name));
                let shown = match schema.kind.as_str() {
                    "object" | "array" => Shown::omitted(),
                    _ => Shown::from(value),
                };
                match rule.reason.as_deref() {
                    Some("FieldValueForbidden") => FieldError::forbidden(&path, detail),
                    Some("FieldValueRequired") => FieldError::required(&path, detail),
                    Some("FieldValueDuplicate") => FieldError::duplicate(&path, shown),
                    _ => FieldError::invalid(&path, shown, detail),
                }
            }
        };

        if !rule.compiled.uses_old_self && correlation.is_unchanged() {
            self.outcome.warnings.push(error.to_string());
        } else {
            self.outcome.errors.push(error);
        }
    }

    fn message(
        &mut self,
        program: &Program,
        text: &str,
        variables: &Variables<'_>,
    ) -> Result<String, NoMessage> {
        // As upstream, `oldSelf` is never optional in a `messageExpression`.
        let (result, cost) = evaluate(program, variables, false);
        if !self.charge(cost) {
            self.budget = -1;
            return Err(NoMessage::Ended(
                "messageExpression evaluation failed due to running out of cost budget, no further validation rules \
                 will be run"
                    .to_owned(),
            ));
        }

        match result {
            Ok(CelValue::String(message)) => {
                let message = message.trim();
                if message.is_empty() || message.len() > MAX_MESSAGE_LEN || message.contains('\n') {
                    return Err(NoMessage::Unusable);
                }
                Ok(message.to_owned())
            }
            Err(error) if error.ends_evaluation() => {
                self.budget = -1;
                Err(NoMessage::Ended(format!(
                    "no further validation rules will be run due to call cost exceeds limit for messageExpression: {}",
                    coffer_types::go::quote::go_quote(text)
                )))
            }
            Ok(_) | Err(_) => Err(NoMessage::Unusable),
        }
    }

    /// Subtracts `cost` from the budget, or returns false if the budget is too small.
    fn charge(&mut self, cost: u64) -> bool {
        match i64::try_from(cost).ok().filter(|cost| *cost <= self.budget) {
            Some(cost) => self.budget -= cost,
            None => return false,
        }
        true
    }

    fn abort(&mut self, error: FieldError) {
        self.outcome.errors.push(error);
        self.budget = -1;
    }
}

const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

fn evaluate<'v>(
    program: &'v Program,
    variables: &Variables<'v>,
    optional: bool,
) -> (Result<CelValue<'v>, Error>, u64) {
    match variables.values(optional) {
        Ok(values) => {
            let evaluation = program.evaluate(&values, Budget::default());
            (evaluation.result, evaluation.cost)
        }
        // A value that does not fit its declared type is still charged the cost of reading a variable.
        Err(error) => (Err(error), 1),
    }
}

/// Whether a schema or any of its fields or items has a CEL rule.
pub fn has_any(schema: &Schema) -> bool {
    rule::has_rules(schema)
}

/// Returns the error that says that the CEL rules were skipped, if the schema `errors` include one after which they
/// cannot be evaluated safely, such as a wrong type or a missing required field.
pub fn blocked(errors: &FieldErrors) -> Option<FieldError> {
    let blocks = |error: &FieldError| {
        matches!(
            error.kind,
            ErrorKind::NotSupported
                | ErrorKind::Required
                | ErrorKind::TooLong
                | ErrorKind::TooMany
                | ErrorKind::TypeInvalid
        )
    };
    errors.iter().any(blocks).then(|| {
        let detail = "some validation rules were not checked because the object was invalid; correct the existing \
                      errors to complete validation";
        FieldError::invalid(&Path::new(NO_FIELD), Shown::verbatim("null"), detail)
    })
}
