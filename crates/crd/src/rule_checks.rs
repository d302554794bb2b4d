//! Checks that the CEL rules of a CRD compile, and that their estimated cost is within the limits.

use std::sync::Arc;

use coffer_lang::cel::declared::{DeclaredType, escape};
use coffer_lang::cel::schemas::declared_type;
use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_json};

use super::rule::{self, Compiled, Known, RuleText, Scope};
use super::schema::{Additional, Schema};
use super::validations::element;

/// The maximum estimated cost of one CEL expression in a CRD.
const EXPRESSION_COST_LIMIT: u64 = 10_000_000;
/// The maximum estimated cost of all CEL expressions of a CRD's schema.
const SCHEMA_COST_LIMIT: u64 = 100_000_000;
/// How many of the most expensive expressions an error about the total cost names.
const MAX_REPORTED_EXPRESSIONS: usize = 4;
/// The maximum size of a request in bytes, which also bounds every value in an object.
const REQUEST_SIZE: u64 = 3 * 1024 * 1024;

/// What the check of one schema's CEL rules needs from the stored CRD that an update replaces.
#[derive(Clone, Copy)]
pub(super) struct Stored<'s> {
    /// The CEL expressions of the stored CRD, which may call functions that new ones may not.
    pub(super) expressions: &'s rule::StoredExpressions,
    /// Whether the schema is unchanged, which exempts its expressions from [`EXPRESSION_COST_LIMIT`].
    pub(super) unchanged: bool,
}

/// Checks that the CEL rules of a structural schema compile and are within the cost limits. Nodes that `schema_errors`
/// refer to are skipped.
pub(super) fn check(
    tree: &Value,
    schema: &Schema,
    path: &Path,
    schema_errors: &[FieldError],
    stored: Stored<'_>,
) -> FieldErrors {
    let mut checks =
        Checks { schema_errors, stored, errors: FieldErrors::new(), total: 0, most_expensive: Vec::new() };
    let position = Position {
        declared: Declared::Outside,
        is_resource: true,
        cardinality: Some(1),
        uncorrelatable: None,
    };
    checks.walk(tree, schema, path, position);

    let Checks { mut errors, total, most_expensive, .. } = checks;
    if total > SCHEMA_COST_LIMIT {
        let detail =
            "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        errors.extend(most_expensive.iter().map(|(at, _)| FieldError::forbidden(at, detail)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(FieldError::forbidden(path, over_budget_message(what, total, SCHEMA_COST_LIMIT)));
    }
    errors
}

struct Checks<'c> {
    schema_errors: &'c [FieldError],
    stored: Stored<'c>,
    errors: FieldErrors,
    total: u64,
    most_expensive: Vec<(Path, u64)>,
}

/// What the check of CEL rules knows about a schema node from its ancestors.
#[derive(Clone)]
struct Position {
    declared: Declared,
    /// Whether the node describes a whole resource, either the root or an embedded one.
    is_resource: bool,
    /// How many values of this node an object can contain, or `None` if an enclosing collection is unbounded.
    cardinality: Option<u64>,
    /// The outermost enclosing list whose items cannot be matched with old ones, which rules out `oldSelf`.
    uncorrelatable: Option<Path>,
}

/// The CEL type of a schema node.
#[derive(Clone)]
enum Declared {
    /// Neither the node nor an ancestor has a rule, so no type has been computed.
    Outside,
    As(Arc<DeclaredType>),
    /// The node's schema has no CEL type.
    Undeclarable,
}

impl Declared {
    /// Returns the CEL type of a child node: what `step` finds in this type, or else a type computed from the child's
    /// schema `tree`.
    fn below(
        &self,
        step: impl FnOnce(&DeclaredType) -> Option<Arc<DeclaredType>>,
        tree: &Value,
        is_resource: bool,
        has_rules: bool,
    ) -> Self {
        let own = || declared_type(tree, is_resource, "selfType").map_or(Self::Undeclarable, Self::As);
        match self {
            Self::Outside if has_rules => own(),
            Self::Outside => Self::Outside,
            Self::As(declared) => step(declared).map_or_else(own, Self::As),
            Self::Undeclarable => Self::Undeclarable,
        }
    }
}

impl Checks<'_> {
    /// Checks the CEL rules of a schema node's children, and then its own. `tree` is the JSON that `schema` was parsed
    /// from.
    fn walk(&mut self, tree: &Value, schema: &Schema, path: &Path, mut position: Position) {
        if !rule::has_rules(schema) {
            return;
        }
        // `position` is what is known about this node from its ancestors, and `declared` its CEL type. That is computed
        // at the outermost node that has a rule, and its children take theirs from it. `Outside` means that no such
        // node has been reached yet.
        if matches!(position.declared, Declared::Outside) {
            let has_rules = schema.validations.is_some();
            position.declared = Declared::Outside.below(|_| None, tree, position.is_resource, has_rules);
        }

        let position = &position;
        // This is how often a child can occur in one object, which multiplies the cost of its rules.
        let cardinality =
            position.cardinality.zip(max_children(schema)).map(|(here, each)| here.saturating_mul(each));
        // Builds the position of a child. `step` finds the child's CEL type in that of this node.
        let below = |step: &dyn Fn(&DeclaredType) -> Option<Arc<DeclaredType>>,
                     tree: &Value,
                     schema: &Schema| {
            let is_resource = schema.embedded_resource;
            let declared = position.declared.below(step, tree, is_resource, schema.validations.is_some());
            Position { declared, is_resource, cardinality, uncorrelatable: position.uncorrelatable.clone() }
        };
        let of_element = |declared: &DeclaredType| element(declared).cloned();

        if let (Additional::Schema(additional), Some(tree)) =
            (&schema.additional, tree.get("additionalProperties"))
        {
            let position = below(&of_element, tree, additional);
            self.walk(tree, additional, &path.child("additionalProperties"), position);
        }
        for (name, property) in &schema.properties {
            let Some(tree) = tree.at(&["properties", name]) else { continue };
            let of_field =
                |declared: &DeclaredType| declared.field(&escape(name)?).map(|field| field.declared.clone());
            let position = below(&of_field, tree, property);
            self.walk(tree, property, &path.child("properties").key(name), position);
        }
        if let (Some(items), Some(tree)) = (schema.items.as_deref(), tree.get("items")) {
            let mut position = below(&of_element, tree, items);
            // Only the items of a `map` list can be matched with old ones, so `oldSelf` is forbidden below any other.
            if position.uncorrelatable.is_none() && schema.list_type.as_deref() != Some("map") {
                position.uncorrelatable = Some(path.clone());
            }
            self.walk(tree, items, &path.child("items"), position);
        }

        // Check this node's own rules, unless its schema has an error already.
        if schema.validations.is_some() && !self.has_schema_error(path) {
            self.check_rules(tree, schema, &path.child("x-kubernetes-validations"), position);
        }
    }

    /// Whether the node at `path` or one of its children has an error unrelated to CEL.
    fn has_schema_error(&self, path: &Path) -> bool {
        self.schema_errors.iter().any(|error| {
            let rest = error.field.strip_prefix(path.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        })
    }

    fn check_rules(&mut self, tree: &Value, schema: &Schema, path: &Path, position: &Position) {
        let Declared::As(declared) = &position.declared else {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: \
                          unable to convert structural schema to CEL declarations";
            self.errors.push(FieldError::internal(path, detail));
            return;
        };
        let known = Known::Only(self.stored.expressions);
        let scope = Scope::new(declared, known);
        let max_occurrences = REQUEST_SIZE / declared.minimum_serialized.saturating_add(1);
        for (index, text) in rule::of(tree).enumerate() {
            let compiled = rule::compile(&text, schema, &scope, known);
            let occurrences = position.cardinality.unwrap_or(max_occurrences);
            self.check_rule(
                &text,
                &compiled,
                occurrences,
                position.uncorrelatable.as_ref(),
                &path.index(index),
            );
        }
    }

    /// Reports the errors of one compiled rule, and counts its cost for the `occurrences` of its node in one object.
    fn check_rule(
        &mut self,
        text: &RuleText<'_>,
        compiled: &Compiled,
        occurrences: u64,
        uncorrelatable: Option<&Path>,
        path: &Path,
    ) {
        let rule_path = path.child("rule");
        let message_path = path.child("messageExpression");
        let shown = || Shown::verbatim(go_rule(text));
        self.cost("estimated rule cost", &rule_path, compiled.cost.saturating_mul(occurrences));
        if let Some(error) = &compiled.error {
            self.errors.push(FieldError::invalid(&rule_path, shown(), error));
        }
        if let Some(error) = &compiled.message_error {
            self.errors.push(FieldError::invalid(&message_path, shown(), error));
        } else if compiled.message.is_some() {
            self.cost("estimated messageExpression cost", &message_path, compiled.message_cost);
        }

        match (compiled.uses_old_self, text.optional_old_self()) {
            (true, _) => {
                if let Some(list) = uncorrelatable {
                    let detail = format!(
                        "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                    );
                    self.errors.push(FieldError::invalid(&rule_path, text.rule(), detail));
                }
            }
            (false, Some(optional)) => {
                let detail = "may not be set if oldSelf is not used in rule";
                self.errors.push(FieldError::invalid(&path.child("optionalOldSelf"), optional, detail));
            }
            (false, None) => {}
        }
    }

    /// Adds an expression's cost to the total, and reports an error if that cost alone exceeds its limit.
    fn cost(&mut self, what: &str, path: &Path, cost: u64) {
        if cost > EXPRESSION_COST_LIMIT && !self.stored.unchanged {
            self.errors
                .push(FieldError::forbidden(path, over_budget_message(what, cost, EXPRESSION_COST_LIMIT)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_LIMIT / 100 {
            self.most_expensive.push((path.clone(), cost));
            self.most_expensive.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
            self.most_expensive.truncate(MAX_REPORTED_EXPRESSIONS);
        }
    }
}

/// Returns how often each child schema can occur in one value of `schema`, or `None` if that is unbounded.
fn max_children(schema: &Schema) -> Option<u64> {
    let limit = |most: Option<i64>| most.map(|most| u64::try_from(most).unwrap_or(0));
    match schema.kind.as_str() {
        "object" if matches!(schema.additional, Additional::Absent) => Some(1),
        "object" => limit(schema.rules.as_ref().and_then(|rules| rules.max_properties)),
        "array" => limit(schema.rules.as_ref().and_then(|rules| rules.max_items)),
        _ => Some(1),
    }
}

fn over_budget_message(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

/// Formats a rule as upstream shows it in errors: as the JSON of its Go struct.
fn go_rule(text: &RuleText<'_>) -> String {
    let quoted = |text: &str| go_json(&Value::from(text));
    format!(
        r#"{{"Rule":{},"Message":{},"MessageExpression":{},"Reason":{},"FieldPath":{},"OptionalOldSelf":{}}}"#,
        quoted(text.rule()),
        quoted(text.message()),
        quoted(text.message_expression()),
        text.reason().map_or_else(|| "null".to_owned(), quoted),
        quoted(text.field_path()),
        text.optional_old_self().map_or_else(|| "null".to_owned(), |optional| optional.to_string()),
    )
}
