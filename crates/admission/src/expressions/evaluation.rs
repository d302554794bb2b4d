//! Evaluates the expressions of a webhook or policy within limits on cost and memory.
//!
//! The expressions of one [`ExpressionSet`], such as a policy's validations, share a cost budget. A policy's
//! variables are evaluated lazily, at most once for each set, and their cost is charged to that set. A set and its
//! variables together may use only as much memory as a single evaluation.
//!
//! Expressions have kube-apiserver's limits on cost. Coffer adds these, which bound their time and memory:
//!
//! - values that an expression and its variables create: 12 MiB.
//! - value nodes that an expression compares, reads or copies: 2,000,000; above 50,000 nodes, the expression's cost is
//!   at least half their number.
//! - compiled regular expressions of one expression or evaluation: 12 MiB; each counts as 16 KiB, 128 KiB or 1 MiB.
//! - nesting depth of a value or a type: 512.
//!
//! Expressions that reach a binding's cost limit of 10,000,000 occupy a thread for a few tenths of a second. The server
//! checks the request's deadline only between bindings and between mutations.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use coffer_lang::cel::error::Error;
use coffer_lang::cel::limits::{self, Memory};
use coffer_lang::cel::program::{Budget, Evaluation, Program, Variables};
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::{MadeObject, Object, Value as CelValue};
use coffer_types::Value;
use coffer_types::go::quote::go_quote as quote;

use super::compile::{
    Purpose, VARIABLES, compile, declare_variable, environment, variable_type, with_variables,
};

/// Upstream's message for a set of expressions that exceeds its cost budget.
pub(crate) const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";
/// How deeply the evaluations of variables that use each other may nest. The limit protects the stack.
const MAX_VARIABLE_DEPTH: usize = 32;
/// How many values `authorizer` and `authorizer.requestResource` add to the list that a CEL program reads its variables
/// from. A `messageExpression` has neither.
const AUTHORIZER_SLOTS: usize = 2;

/// The declarations that all expressions of one policy share: `params` and the policy's variables.
pub(crate) struct Scope {
    has_params: bool,
    /// The name and type of each of `variables`, in the same order.
    declared: Vec<(String, Type)>,
    variables: Vec<Variable>,
}

struct Variable {
    name: String,
    program: Result<Program, String>,
}

impl Scope {
    /// Compiles a policy's variables, each of which can use those before it.
    pub(crate) fn new(has_params: bool, definitions: &[Value]) -> Self {
        let base = environment(has_params, Purpose::Decision);
        let mut declared = Vec::new();
        let mut variables: Vec<Variable> = Vec::new();

        for definition in definitions {
            let name = definition.str_at(&["name"]);
            let program = compile(&with_variables(base, &declared), definition.str_at(&["expression"]), &[])
                .map_err(|error| error.to_string());
            let cel_type = program.as_ref().map_or(Type::Dyn, |program| variable_type(program.result_type()));

            let index = declare_variable(&mut declared, name, cel_type);
            let variable = Variable { name: name.to_owned(), program };
            match variables.get_mut(index) {
                Some(earlier) => *earlier = variable,
                None => variables.push(variable),
            }
        }
        Self { has_params, declared, variables }
    }

    /// Compiles expressions that will share a budget. A compilation error is reported when the set is evaluated.
    ///
    /// An entry may be `None`, so that optional expressions, such as messages, keep the index of their validation.
    pub(crate) fn compile<'e>(
        &self,
        purpose: Purpose,
        accepted: &[Type],
        sources: impl IntoIterator<Item = Option<&'e str>>,
    ) -> ExpressionSet {
        let environment = with_variables(environment(self.has_params, purpose), &self.declared);
        let expressions = sources.into_iter().map(|source| {
            let source = source?;
            Some(Expression {
                source: source.to_owned(),
                program: compile(&environment, source, accepted).map_err(|error| error.to_string()),
            })
        });
        ExpressionSet { declares_authorizer: purpose != Purpose::Message, expressions: expressions.collect() }
    }

    /// Creates the state for evaluating one [`ExpressionSet`], in which no variable of the policy has been computed
    /// yet.
    fn activation<'v>(&'v self, input: &Input<'v>, access: AuthorizerAccess, budget: u64) -> Activation<'v> {
        let value = |value: Option<&'v Value>| Some(value.map_or(CelValue::Null, CelValue::plain));
        let mut inputs =
            vec![value(input.object), value(input.old), value(Some(input.request)), value(input.namespace)];
        if self.has_params {
            inputs.push(value(input.params));
        }
        inputs.extend(match access {
            AuthorizerAccess::Granted => input.authorizer.clone().map(Some),
            AuthorizerAccess::Withheld => [None, None],
        });

        Activation {
            scope: self,
            inputs,
            cache: RefCell::new(self.variables.iter().map(|_| None).collect()),
            depth: Cell::new(0),
            remaining_budget: Cell::new(Some(budget)),
            retained_bytes: Cell::new(0),
        }
    }
}

/// Compiled expressions that are evaluated together and share a cost budget.
pub(crate) struct ExpressionSet {
    /// Whether the expressions were compiled with `authorizer`, which shifts the indexes of the policy's variables.
    declares_authorizer: bool,
    expressions: Vec<Option<Expression>>,
}

struct Expression {
    source: String,
    program: Result<Program, String>,
}

/// The values that expressions can read, such as `object`, `oldObject` and `request`.
#[derive(Clone)]
pub(crate) struct Input<'v> {
    pub(crate) object: Option<&'v Value>,
    pub(crate) old: Option<&'v Value>,
    pub(crate) request: &'v Value,
    pub(crate) namespace: Option<&'v Value>,
    pub(crate) params: Option<&'v Value>,
    /// The values of `authorizer` and `authorizer.requestResource`.
    pub(crate) authorizer: [CelValue<'v>; AUTHORIZER_SLOTS],
    /// Whether the object or the parameters are a Secret. Errors are then redacted, because they can quote values.
    pub(crate) has_secret: bool,
}

/// Whether `authorizer` has a value during an evaluation. As upstream, messages and audit annotations run without it.
#[derive(Clone, Copy)]
pub(crate) enum AuthorizerAccess {
    Granted,
    Withheld,
}

/// The value or error of one expression, or `None` if the set has no expression at that index.
pub(crate) type Outcome<'v> = Option<Result<CelValue<'v>, String>>;

impl ExpressionSet {
    /// Evaluates every expression, and returns their outcomes and the remaining budget.
    ///
    /// The whole call fails only with [`OUT_OF_BUDGET`]. Any other error is the outcome of its expression.
    pub(crate) fn evaluate<'v>(
        &'v self,
        scope: &'v Scope,
        input: &Input<'v>,
        access: AuthorizerAccess,
        budget: u64,
    ) -> Result<(Vec<Outcome<'v>>, u64), String> {
        if self.expressions.iter().all(Option::is_none) {
            return Ok((self.expressions.iter().map(|_| None).collect(), budget));
        }

        // `activation` is the state that the expressions share: the inputs, the cached values of the policy's
        // variables, and the remaining CEL cost budget. `slots` is the view through which a compiled program reads it.
        let activation = scope.activation(input, access, budget);
        let slots = Slots {
            activation: &activation,
            declares_authorizer: self.declares_authorizer,
            visible_variables: scope.variables.len(),
        };

        let mut remaining = budget;
        let mut outcomes = Vec::with_capacity(self.expressions.len());
        for expression in &self.expressions {
            let outcome = match expression {
                None => None,
                Some(Expression { program: Err(error), .. }) => {
                    Some(Err(format!("compilation error: {error}")))
                }
                Some(Expression { program: Ok(program), source }) => {
                    // Earlier results are still alive, so they reduce the memory that this expression may use.
                    let memory = limits::MEMORY.saturating_sub(activation.retained_bytes.get());
                    let evaluation = slots.evaluate(program, memory);
                    remaining = activation.remaining_budget.get().ok_or(OUT_OF_BUDGET)?;
                    Some(evaluation.result.map_err(|error| {
                        let cause = if input.has_secret { "<content redacted>" } else { error.message() };
                        format!("expression '{source}' resulted in error: {cause}")
                    }))
                }
            };
            outcomes.push(outcome);
        }
        Ok((outcomes, remaining))
    }
}

/// The state that the expressions of one set and their variables share during an evaluation.
struct Activation<'v> {
    scope: &'v Scope,
    /// The values such as `object` and `request`, which precede the policy's variables, in the order of their
    /// declaration.
    inputs: Vec<Option<CelValue<'v>>>,
    /// The result of each variable that has been evaluated.
    cache: RefCell<Vec<Option<Result<CelValue<'v>, Error>>>>,
    /// How many evaluations of variables are in progress, one inside the other.
    depth: Cell<usize>,
    /// The CEL cost that the expressions may still spend, or `None` once the budget is exceeded.
    remaining_budget: Cell<Option<u64>>,
    /// The memory that the results so far keep alive.
    retained_bytes: Cell<usize>,
}

impl<'v> Activation<'v> {
    /// Returns the value of a variable, and evaluates it on first use. `memory` is that of the calling expression.
    fn variable(&self, index: usize, memory: &mut Memory) -> Result<CelValue<'v>, Error> {
        let cached = self.cache.borrow().get(index).cloned().flatten();
        if let Some(result) = cached {
            return result;
        }

        let Some(variable) = self.scope.variables.get(index) else {
            return Err(Error::new("no such attribute(s): variables"));
        };
        let failure = |step: &str, cause: &str| {
            Error::new(format!("composited variable {} fails to {step}: {cause}", quote(&variable.name)))
        };
        let program = match &variable.program {
            Ok(program) => program,
            Err(error) => return self.store(index, Err(failure("compile", error))),
        };

        // Once the budget is exceeded the set has failed, so further variables must not add to the work.
        if self.remaining_budget.get().is_none() {
            return Err(Error::cost_limit());
        }
        if self.depth.get() == MAX_VARIABLE_DEPTH {
            return Err(failure("evaluate", "too many variables wait for each other"));
        }

        // A variable that refers to itself finds this error in the cache. The real result replaces it below.
        let _placeholder = self.store(index, Err(failure("evaluate", "it needs itself")));

        let slots = Slots { activation: self, declares_authorizer: true, visible_variables: index };
        let retained_before = self.retained_bytes.get();
        self.depth.set(self.depth.get() + 1);
        let evaluation = slots.evaluate(program, memory.left());
        self.depth.set(self.depth.get() - 1);

        memory.charge((self.retained_bytes.get() - retained_before).min(memory.left()))?;
        self.store(index, evaluation.result.map_err(|error| failure("evaluate", error.message())))
    }

    /// Caches the result of a variable and returns it.
    fn store(&self, index: usize, result: Result<CelValue<'v>, Error>) -> Result<CelValue<'v>, Error> {
        if let Some(entry) = self.cache.borrow_mut().get_mut(index) {
            *entry = Some(result.clone());
        }
        result
    }
}

/// Maps the slot numbers of a compiled program to the values of an [`Activation`].
///
/// The inputs come first, then the object `variables`, and then each variable on its own.
struct Slots<'a, 'v> {
    activation: &'a Activation<'v>,
    declares_authorizer: bool,
    /// How many variables the object `variables` contains. A variable sees only those before it.
    visible_variables: usize,
}

impl<'v> Slots<'_, 'v> {
    /// Runs a program within `memory` bytes, and counts its cost and the size of its result against the limits that all
    /// expressions of the set share.
    fn evaluate(&self, program: &'v Program, memory: usize) -> Evaluation<'v> {
        let Activation { remaining_budget, retained_bytes, .. } = self.activation;
        let retained_before = retained_bytes.get();

        let evaluation = program.evaluate_with(self, Budget { memory, ..Budget::default() });
        remaining_budget.set(remaining_budget.get().and_then(|budget| budget.checked_sub(evaluation.cost)));

        // The program's memory includes that of the variables which it evaluated, and they are already counted.
        let own_bytes = evaluation.memory.saturating_sub(retained_bytes.get() - retained_before);
        retained_bytes.set(retained_bytes.get() + own_bytes.min(max_retained_bytes(&evaluation.result)));
        evaluation
    }

    /// Builds the object `variables`, which evaluates all visible variables. One that fails is left out.
    fn all_variables(&self, memory: &mut Memory) -> Result<CelValue<'v>, Error> {
        memory.charge(self.visible_variables * size_of::<(Arc<str>, CelValue<'_>)>())?;

        let visible = self.activation.scope.variables.iter().take(self.visible_variables).enumerate();
        let fields = visible.filter_map(|(index, variable)| {
            Some((variable.name.as_str().into(), self.activation.variable(index, memory).ok()?))
        });
        let object = MadeObject { type_name: VARIABLES.into(), fields: fields.collect() };
        Ok(CelValue::Object(Object::Made(Arc::new(object))))
    }
}

impl<'v> Variables<'v> for Slots<'_, 'v> {
    fn get(&self, slot: usize, memory: &mut Memory) -> Result<Option<CelValue<'v>>, Error> {
        let inputs = &self.activation.inputs;

        // In a program without `authorizer`, the variables start where the authorizer's slots would be.
        let is_before_authorizer = slot + AUTHORIZER_SLOTS < inputs.len();
        let index =
            if self.declares_authorizer || is_before_authorizer { slot } else { slot + AUTHORIZER_SLOTS };

        match index.checked_sub(inputs.len()) {
            None => Ok(inputs[index].clone()),
            Some(0) => self.all_variables(memory).map(Some),
            Some(offset) => self.activation.variable(offset - 1, memory).map(Some),
        }
    }
}

/// Returns an upper bound for the memory that a result keeps alive. Only scalars, strings and errors have a known one.
fn max_retained_bytes(result: &Result<CelValue<'_>, Error>) -> usize {
    use CelValue::{Bool, Double, Int, Null, String, Uint};
    match result {
        Ok(Null | Bool(_) | Int(_) | Uint(_) | Double(_)) => 0,
        Ok(String(string)) => string.len(),
        Ok(_) => usize::MAX,
        Err(error) => error.message().len(),
    }
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

    use super::*;
    use coffer_auth::testing::asked;

    const OBJECT: &str = "{metadata: {name: endpoints1}, subsets: [{addresses: [{ip: 127.0.0.0}]}]}";

    fn parse(text: &str) -> Value {
        yaml::decode_untyped(text.as_bytes()).expect("YAML").object
    }

    /// Evaluates a boolean expression within `budget`. `variables` is a policy's list of variables, in YAML.
    fn evaluate(
        variables: &str,
        expression: &str,
        has_authorizer: bool,
        budget: u64,
    ) -> Result<bool, String> {
        let (purpose, access) = if has_authorizer {
            (Purpose::Decision, AuthorizerAccess::Granted)
        } else {
            (Purpose::Message, AuthorizerAccess::Withheld)
        };
        let scope = Scope::new(false, parse(variables).as_array().expect("a list"));
        let set = scope.compile(purpose, &[Type::Bool], [Some(expression)]);

        let object = parse(OBJECT);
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

        let (mut outcomes, _) = set.evaluate(&scope, &input, access, budget)?;
        match outcomes.pop().flatten().expect("an outcome")? {
            CelValue::Bool(flag) => Ok(flag),
            _ => Err("no boolean".to_owned()),
        }
    }

    /// Cases of upstream's TestCompositedPolicies.
    #[test]
    fn variables_are_composed_as_upstream() {
        let name = "[{name: name, expression: object.metadata.name}]";
        let list = "[{name: list, expression: '[1, 2, 3, 4]'}]";
        let texts = "[{name: list, expression: '[''1'', ''2'', ''3'', ''4'']'}]";
        let is_name = "variables.name == 'endpoints1'";
        let all = limits::PER_OBJECT;
        for (variables, expression, budget, expected) in [
            (name, is_name, all, Ok(true)),
            (
                "[{name: name, expression: '1 == ''1'''}]",
                is_name,
                all,
                Err("found no matching overload for '_==_' applied to '(int, string)'"),
            ),
            (
                "[{name: count, expression: 'object.subsets[114514].addresses.size()'}]",
                "variables.count == 810",
                all,
                Err("composited variable \"count\" fails to evaluate: index out of bounds: 114514"),
            ),
            (name, is_name, 4, Err("running out of cost budget")),
            (name, "variables.name == 'endpoints1' && variables.name == 'endpoints1' ", 10, Ok(true)),
            (
                name,
                "variables.name == 'endpoints1' && variables.name == 'endpoints1' ",
                8,
                Err("running out of cost budget"),
            ),
            ("[{name: fortuneTelling, expression: 'true'}]", "variables.fortuneTelling", all, Ok(true)),
            (list, "variables.list.sum() == 10", all, Ok(true)),
            (
                "[{name: dict, expression: '{\"foo\": \"bar\"}'}]",
                "variables.dict['foo'].contains('bar')",
                all,
                Ok(true),
            ),
            (
                list,
                "variables.list['invalid'] == 'invalid'",
                all,
                Err("found no matching overload for '_[_]' applied to '(list(int), string)'"),
            ),
            (
                texts,
                "variables.list[0] == 1",
                all,
                Err("found no matching overload for '_==_' applied to '(string, int)'"),
            ),
            (
                "[{name: dict, expression: '''abc 123 def 123''.split('' '')'}]",
                "size(variables.dict) > 0",
                5,
                Err(OUT_OF_BUDGET),
            ),
        ] {
            let found = evaluate(variables, expression, true, budget);
            let fits = match (&found, expected) {
                (Ok(found), Ok(expected)) => *found == expected,
                (Err(found), Err(part)) => found.contains(part),
                _ => false,
            };
            assert!(fits, "{variables} {expression} within {budget}: {found:?}");
        }
    }

    #[test]
    fn a_variable_is_evaluated_once_and_only_where_it_is_used() {
        let fails = "[{name: a, expression: 'object.nothing == 1'}]";
        for (variables, expression, expected) in [
            (fails, "true || variables.a", Ok(true)),
            (fails, "variables.a || true", Ok(true)),
            (
                fails,
                "has(variables.a)",
                Err("composited variable \"a\" fails to evaluate: no such key: nothing"),
            ),
            ("[{name: a, expression: '7'}]", "has(variables.a) && variables.?a.orValue(1) == 7", Ok(true)),
            (
                "[{name: a, expression: '1'}, {name: b, expression: variables.a + 1}]",
                "variables.b == 2 && variables.a == 1",
                Ok(true),
            ),
            (
                "[{name: a, expression: '7'}]",
                "dyn(variables).a == 7 && [variables].all(v, v.a == 7)",
                Ok(true),
            ),
            // The last variable of a name replaces the earlier ones everywhere.
            (
                "[{name: a, expression: '1'}, {name: b, expression: variables.a + 1}, {name: a, expression: '10'}]",
                "variables.b == 11",
                Ok(true),
            ),
            (
                "[{name: a, expression: '1'}, {name: a, expression: variables.a + 1}]",
                "variables.a == 2",
                Err("composited variable \"a\" fails to evaluate: it needs itself"),
            ),
        ] {
            let found = evaluate(variables, expression, true, limits::PER_OBJECT);
            let fits = match (&found, expected) {
                (Ok(found), Ok(expected)) => *found == expected,
                (Err(found), Err(part)) => found.contains(part),
                _ => false,
            };
            assert!(fits, "{variables} {expression}: {found:?}");
        }

        let twice = "[{name: a, expression: 'object.metadata.name'}]";
        // The variable costs 3, and so does each comparison.
        let expression = "variables.a == 'x' || variables.a == 'y'";
        assert_eq!(evaluate(twice, expression, true, 9), Ok(false));
        assert_eq!(evaluate(twice, expression, true, 8), Err(OUT_OF_BUDGET.to_owned()));
    }

    #[test]
    fn variables_that_wait_for_each_other_end() {
        let chain = |length: usize| -> String {
            let first = "{name: v0, expression: '1'}".to_owned();
            let rest =
                (1..length).map(|at| format!("{{name: v{at}, expression: 'variables.v{} + 1'}}", at - 1));
            let all: Vec<String> = std::iter::once(first).chain(rest).collect();
            format!("[{}]", all.join(", "))
        };
        assert_eq!(evaluate(&chain(32), "variables.v31 == 32", true, limits::PER_OBJECT), Ok(true));
        let deeper = evaluate(&chain(34), "variables.v33 == 34", true, limits::PER_OBJECT);
        assert!(deeper.is_err_and(|why| why.contains("too many variables wait for each other")));

        // Once `v20` is cached, the rest of the chain is short enough.
        let expression = "variables.v20 == 21 && variables.v33 == 34";
        assert_eq!(evaluate(&chain(34), expression, true, limits::PER_OBJECT), Ok(true));
    }

    /// The slots of variables follow those of `authorizer`, and must be found whether or not it is declared.
    #[test]
    fn those_that_may_not_ask_see_the_variables_too() {
        let may = "[{name: name, expression: object.metadata.name}, {name: may, expression: 'authorizer.path(''/'').check(''get'').allowed()'}]";
        for has_authorizer in [true, false] {
            assert_eq!(
                evaluate(may, "variables.name == 'endpoints1'", has_authorizer, limits::PER_OBJECT),
                Ok(true)
            );
        }
        assert_eq!(evaluate(may, "variables.may", true, limits::PER_OBJECT), Ok(false));
        let expected = "expression 'variables.may' resulted in error: composited variable \"may\" fails to evaluate: no such attribute(s): authorizer";
        assert_eq!(evaluate(may, "variables.may", false, limits::PER_OBJECT), Err(expected.to_owned()));
    }

    #[test]
    fn variables_share_the_memory_of_one_evaluation() {
        // This expression builds a string of five million characters.
        let large = format!("'xxxxx'{}", ".replace('x', 'xxxxxxxxxx')".repeat(6));
        let three = |expression: &str| {
            let each = ["a", "b", "c"].map(|name| format!("{{name: {name}, expression: \"{expression}\"}}"));
            format!("[{}]", each.join(", "))
        };
        let run =
            |variables: &str, expression| evaluate(&three(variables), expression, true, limits::PER_OBJECT);
        let all = "has(variables.a) && has(variables.b) && has(variables.c)";
        assert_eq!(run(&large, "has(variables.a) && has(variables.b)"), Ok(true));
        assert!(run(&large, all).is_err_and(|why| why.contains(Error::memory_limit().message())));
        // Memory that a variable's result does not keep alive is released.
        assert_eq!(run(&format!("{large}.size()"), all), Ok(true));
    }
}
