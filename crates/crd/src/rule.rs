//! Compiles one rule of `x-kubernetes-validations`.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use coffer_lang::cel::declared::DeclaredType;
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::libraries::{self, costs};
use coffer_lang::cel::program::Program;
use coffer_lang::cel::schemas::SchemaSizes;
use coffer_lang::cel::types::Type;
use coffer_types::Value;

use super::field_path;
use super::schema::{Additional, Schema};

/// The CEL functions that a CRD's rule may call only if the stored CRD already has that rule. They are new in this
/// Kubernetes version, so a server that is rolled back could not compile a CRD that uses them.
const STORED_ONLY_FUNCTIONS: [&str; 1] = ["includes"];

/// One entry of `x-kubernetes-validations` as the CRD spells it, before its CEL is compiled.
pub(super) struct RuleText<'t>(pub(super) &'t Value);

impl<'t> RuleText<'t> {
    pub(super) fn rule(&self) -> &'t str {
        self.0.str_at(&["rule"])
    }

    pub(super) fn message(&self) -> &'t str {
        self.0.str_at(&["message"])
    }

    pub(super) fn message_expression(&self) -> &'t str {
        self.0.str_at(&["messageExpression"])
    }

    pub(super) fn reason(&self) -> Option<&'t str> {
        self.0.get("reason").and_then(Value::as_str)
    }

    pub(super) fn field_path(&self) -> &'t str {
        self.0.str_at(&["fieldPath"])
    }

    pub(super) fn optional_old_self(&self) -> Option<bool> {
        self.0.get("optionalOldSelf").and_then(Value::as_bool)
    }

    /// Returns how errors refer to the rule: by its message, or else by its expression.
    pub(super) fn name(&self) -> &'t str {
        if self.message().is_empty() { self.rule().trim() } else { self.message().trim() }
    }
}

/// Iterates over the rules of one schema node, without those of its children.
pub(super) fn of(tree: &Value) -> impl Iterator<Item = RuleText<'_>> {
    let rules = tree.get("x-kubernetes-validations").and_then(Value::as_array).unwrap_or_default();
    rules.iter().map(RuleText)
}

/// Whether a schema or any of its fields or items has a rule.
pub(super) fn has_rules(schema: &Schema) -> bool {
    schema.validations.is_some()
        || schema.items.as_deref().is_some_and(has_rules)
        || matches!(&schema.additional, Additional::Schema(below) if has_rules(below))
        || schema.properties.values().any(has_rules)
}

/// The rule and message expressions of the stored CRD that an update replaces.
#[derive(Default)]
pub(super) struct StoredExpressions {
    rules: HashSet<String>,
    messages: HashSet<String>,
}

impl StoredExpressions {
    /// Collects the CEL rules and message expressions of `schema` and all of its children. `schema` is from the stored
    /// CRD that an update replaces, so the update may keep these expressions even if they call
    /// [`STORED_ONLY_FUNCTIONS`].
    pub(super) fn add(&mut self, schema: &Schema) {
        let rules = schema.validations.as_ref().and_then(Value::as_array).unwrap_or_default();
        for rule in rules.iter().map(RuleText) {
            self.rules.insert(rule.rule().to_owned());
            if !rule.message_expression().is_empty() {
                self.messages.insert(rule.message_expression().to_owned());
            }
        }

        let additional = schema.additional_schema().flatten();
        let children = schema.items.as_deref().into_iter().chain(additional).chain(schema.nested());
        for schema in children.chain(schema.properties.values()) {
            self.add(schema);
        }
    }
}

/// Which CEL expressions of a CRD count as already stored. Only those may call [`STORED_ONLY_FUNCTIONS`], which an
/// older server could not compile.
#[derive(Clone, Copy)]
pub(super) enum Known<'s> {
    /// Every expression, as when a stored CRD is compiled in order to serve it.
    All,
    /// Only the listed expressions, as when a CRD is validated.
    Only(&'s StoredExpressions),
}

impl Known<'_> {
    fn rule(self, text: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(stored) => stored.rules.contains(text),
        }
    }

    fn message(self, text: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(stored) => stored.messages.contains(text),
        }
    }
}

/// The CEL environments for the rules of one schema node.
pub(super) struct Scope {
    declared: Arc<DeclaredType>,
    for_stored: Environments,
    /// The environments for expressions that the stored CRD lacks, which may not call [`STORED_ONLY_FUNCTIONS`]. It is
    /// `None` if all expressions count as stored.
    for_new: Option<Environments>,
}

/// Two CEL environments for a CRD's rules: one for rules with `optionalOldSelf`, and one for the others.
struct Environments {
    plain: Environment,
    optional: Environment,
}

static STORED_ENVIRONMENT: LazyLock<Environment> =
    LazyLock::new(|| Environment::new(libraries::kubernetes(), costs::KUBERNETES));

static NEW_ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| {
    let mut libraries = libraries::kubernetes();
    for library in &mut libraries {
        library.functions.retain(|function| !STORED_ONLY_FUNCTIONS.contains(&&*function.name));
    }
    Environment::new(libraries, costs::KUBERNETES)
});

impl Environments {
    fn of(base: &Environment, declared: &Arc<DeclaredType>) -> Self {
        let mut base = base.clone();
        base.declare("self", declared.clone());
        let mut plain = base.clone();
        let mut optional = base;
        plain.declare("oldSelf", declared.clone());
        optional.declare_type("oldSelf", Type::optional(declared.cel.clone()));
        Self { plain, optional }
    }

    fn pick(&self, optional: bool) -> &Environment {
        if optional { &self.optional } else { &self.plain }
    }
}

impl Scope {
    /// Creates the environments in which `self` has the type `declared`.
    pub(super) fn new(declared: &Arc<DeclaredType>, known: Known<'_>) -> Self {
        let for_new = matches!(known, Known::Only(_)).then(|| Environments::of(&NEW_ENVIRONMENT, declared));
        Self {
            declared: declared.clone(),
            for_stored: Environments::of(&STORED_ENVIRONMENT, declared),
            for_new,
        }
    }

    fn environment(&self, is_stored: bool, optional: bool) -> &Environment {
        match &self.for_new {
            Some(for_new) if !is_stored => for_new.pick(optional),
            _ => self.for_stored.pick(optional),
        }
    }
}

/// The result of compiling a rule. An empty rule has neither a program nor an error.
#[derive(Default)]
pub(super) struct Compiled {
    pub(super) program: Option<Program>,
    pub(super) error: Option<String>,
    /// Whether this is a transition rule, which compares the value with `oldSelf`.
    pub(super) uses_old_self: bool,
    /// The estimated maximum cost of one evaluation.
    pub(super) cost: u64,
    pub(super) message: Option<Program>,
    pub(super) message_error: Option<String>,
    pub(super) message_cost: u64,
    /// The field that the rule's errors refer to, relative to the rule's schema node.
    pub(super) field_path: String,
}

/// Compiles one CEL rule of the schema node `schema`, with its `messageExpression`, and estimates their cost. Errors
/// are returned in the result. `known` says which expressions the stored CRD already has, which may call newer
/// functions.
pub(super) fn compile(rule: &RuleText<'_>, schema: &Schema, scope: &Scope, known: Known<'_>) -> Compiled {
    let mut compiled = Compiled::default();
    let text = rule.rule();
    if text.trim().is_empty() {
        return compiled;
    }

    let optional = rule.optional_old_self().unwrap_or(false);
    // The cost estimate takes the maximum sizes of strings, lists and maps from the schema.
    let sizes = SchemaSizes(&scope.declared);

    // Parse and type-check the rule. With `optional`, the variable `oldSelf` is a CEL optional.
    let expression = match scope.environment(known.rule(text), optional).check(text) {
        Ok(expression) => expression,
        Err(issues) => {
            compiled.error = Some(format!("compilation failed: {issues}"));
            return compiled;
        }
    };
    if *expression.result_type() != Type::Bool {
        compiled.error = Some("cel expression must evaluate to a bool".to_owned());
        return compiled;
    }

    // Build the program, and estimate its cost in the worst case.
    compiled.uses_old_self = expression.uses("oldSelf");
    match expression.program() {
        Ok(program) => compiled.program = Some(program),
        Err(error) => {
            compiled.error = Some(format!("program instantiation failed: {error}"));
            return compiled;
        }
    }
    compiled.cost = expression.estimate(&sizes).max;

    let text = rule.message_expression();
    if !text.is_empty() {
        let environment = scope.environment(known.message(text), optional);
        match compile_message(text, environment, &sizes) {
            Ok((program, cost)) => (compiled.message, compiled.message_cost) = (Some(program), cost),
            Err(error) => {
                compiled.message_error = Some(error);
                return compiled;
            }
        }
    }

    if !rule.field_path().is_empty() {
        compiled.field_path = field_path::normalize(rule.field_path(), schema).unwrap_or_default();
    }
    compiled
}

fn compile_message(
    text: &str,
    environment: &Environment,
    sizes: &SchemaSizes<'_>,
) -> Result<(Program, u64), String> {
    let expression = environment
        .check(text)
        .map_err(|issues| format!("messageExpression compilation failed: {issues}"))?;
    if *expression.result_type() != Type::String {
        return Err("messageExpression must evaluate to a string".to_owned());
    }
    let program =
        expression.program().map_err(|error| format!("messageExpression instantiation failed: {error}"))?;
    Ok((program, expression.estimate(sizes).max))
}
