//! Sets of expressions of a webhook or a policy, and what they may take.
//!
//! Every set has a budget of its own. What variables cost is taken from the budget of the set that asks for them;
//! each is evaluated at most once for a set, when it is first asked for. A set and its variables have the
//! memory of one evaluation together.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use coffer_lang::cel::error::Error;
use coffer_lang::cel::limits::{self, Memory};
use coffer_lang::cel::program::{Budget, Evaluation, Program, Variables};
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::{MadeObject, Object, Value as CelValue};
use coffer_types::Value;
use coffer_types::go::quote::go_quote as quote;

use super::compile::{Purpose, VARIABLES, compile, environment, take_over, variable_type, with_variables};

/// What is said when a set of expressions costs more than it may.
pub(crate) const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";
/// How many variables may be waiting for each other: each takes part of the stack.
const DEEPEST: usize = 32;
/// `authorizer` and `authorizer.requestResource`, which not all expressions have.
const ASKING: usize = 2;

/// What the expressions of a policy can use.
pub(crate) struct Scope {
    params: bool,
    /// Names and types of the variables.
    known: Vec<(String, Type)>,
    variables: Vec<Variable>,
}

struct Variable {
    name: String,
    program: Result<Program, String>,
}

impl Scope {
    /// Compiles the variables, each of which can use those before it.
    pub(crate) fn new(params: bool, variables: &[Value]) -> Self {
        let asking = environment(params, Purpose::Deciding);
        let mut known: Vec<(String, Type)> = Vec::new();
        let mut compiled: Vec<Variable> = Vec::new();
        for variable in variables {
            let name = variable.str_at(&["name"]);
            let program = compile(&with_variables(asking, &known), variable.str_at(&["expression"]), &[]);
            let cel = program.as_ref().map_or(Type::Dyn, |program| variable_type(program.result_type()));
            let place = take_over(&mut known, name, cel);
            let variable = Variable { name: name.to_owned(), program };
            match compiled.get_mut(place) {
                Some(other) => *other = variable,
                None => compiled.push(variable),
            }
        }
        Self { params, known, variables: compiled }
    }

    /// A set of expressions, some of which may be missing.
    pub(crate) fn set<'e>(
        &self,
        purpose: Purpose,
        accepted: &[Type],
        expressions: impl IntoIterator<Item = Option<&'e str>>,
    ) -> Set {
        let environment = &with_variables(environment(self.params, purpose), &self.known);
        let compiled = expressions.into_iter().map(|expression| {
            let expression = expression?;
            let program = compile(environment, expression, accepted);
            Some(Compiled { expression: expression.to_owned(), program })
        });
        Set { asks: purpose != Purpose::Telling, expressions: compiled.collect() }
    }

    /// What expressions see, with nothing evaluated yet.
    fn activation<'v>(&'v self, seen: &Seen<'v>, asks: bool, budget: u64) -> Activation<'v> {
        let value = |value: Option<&'v Value>| Some(value.map_or(CelValue::Null, CelValue::plain));
        let mut inputs = vec![
            value(seen.object),
            value(seen.old),
            Some(CelValue::plain(seen.request)),
            value(seen.namespace),
        ];
        if self.params {
            inputs.push(value(seen.params));
        }
        inputs.extend(seen.asked.iter().map(|value| Some(value.clone()).filter(|_| asks)));
        Activation {
            scope: self,
            inputs,
            values: RefCell::new(self.variables.iter().map(|_| None).collect()),
            depth: Cell::new(0),
            left: Cell::new(Some(budget)),
            held: Cell::new(0),
        }
    }
}

/// Expressions that share a budget.
pub(crate) struct Set {
    /// Whether they were compiled with whom to ask.
    asks: bool,
    expressions: Vec<Option<Compiled>>,
}

struct Compiled {
    expression: String,
    program: Result<Program, String>,
}

/// What expressions see of a request.
#[derive(Clone)]
pub(crate) struct Seen<'v> {
    pub(crate) object: Option<&'v Value>,
    pub(crate) old: Option<&'v Value>,
    pub(crate) request: &'v Value,
    pub(crate) namespace: Option<&'v Value>,
    pub(crate) params: Option<&'v Value>,
    /// `authorizer` and `authorizer.requestResource`.
    pub(crate) asked: [CelValue<'v>; ASKING],
    /// Whether errors may hold what nobody may read.
    pub(crate) secret: bool,
}

/// What came of one expression; none where there is none.
pub(crate) type Outcome<'v> = Option<Result<CelValue<'v>, String>>;

impl Set {
    /// Evaluates all, and returns what is left of the budget. Whom to ask is given only if `asks`.
    pub(crate) fn run<'v>(
        &'v self,
        scope: &'v Scope,
        seen: &Seen<'v>,
        asks: bool,
        budget: u64,
    ) -> Result<(Vec<Outcome<'v>>, u64), String> {
        if self.expressions.iter().all(Option::is_none) {
            return Ok((self.expressions.iter().map(|_| None).collect(), budget));
        }
        let activation = scope.activation(seen, asks, budget);
        let view = View { activation: &activation, asks: self.asks, variables: scope.variables.len() };
        let mut left = budget;
        let mut outcomes = Vec::with_capacity(self.expressions.len());
        for compiled in &self.expressions {
            let Some(Compiled { expression, program }) = compiled else {
                outcomes.push(None);
                continue;
            };
            let program = match program {
                Ok(program) => program,
                Err(why) => {
                    outcomes.push(Some(Err(format!("compilation error: {why}"))));
                    continue;
                }
            };
            let evaluation = view.evaluate(program, limits::MEMORY.saturating_sub(activation.held.get()));
            left = activation.left.get().ok_or(OUT_OF_BUDGET)?;
            outcomes.push(Some(evaluation.result.map_err(|error| {
                let why = if seen.secret { "<content redacted>" } else { error.message() };
                format!("expression '{expression}' resulted in error: {why}")
            })));
        }
        Ok((outcomes, left))
    }
}

/// What the expressions of one set see while they are evaluated.
struct Activation<'v> {
    scope: &'v Scope,
    /// All but the variables.
    inputs: Vec<Option<CelValue<'v>>>,
    values: RefCell<Vec<Option<Result<CelValue<'v>, Error>>>>,
    /// How many variables are being evaluated.
    depth: Cell<usize>,
    /// What is left of the budget; nothing once it is overdrawn.
    left: Cell<Option<u64>>,
    /// Bytes that the values made so far hold.
    held: Cell<usize>,
}

impl<'v> Activation<'v> {
    fn variable(&self, place: usize, memory: &mut Memory) -> Result<CelValue<'v>, Error> {
        let known = self.values.borrow().get(place).cloned().flatten();
        if let Some(known) = known {
            return known;
        }
        let Some(variable) = self.scope.variables.get(place) else {
            return Err(Error::new("no such attribute(s): variables"));
        };
        let named = |how: &str, why: &str| {
            Error::new(format!("composited variable {} fails to {how}: {why}", quote(&variable.name)))
        };
        let program = match &variable.program {
            Ok(program) => program,
            Err(why) => return self.keep(place, Err(named("compile", why))),
        };
        // The set has failed by now: a thousand dear variables cost no more than ten.
        if self.left.get().is_none() {
            return Err(Error::cost_limit());
        }
        if self.depth.get() == DEEPEST {
            return Err(named("evaluate", "too many variables wait for each other"));
        }
        // One that is asked for while it is evaluated has no value; this is seen by then.
        let _without = self.keep(place, Err(named("evaluate", "it needs itself")));
        self.depth.set(self.depth.get() + 1);
        let view = View { activation: self, asks: true, variables: place };
        let before = self.held.get();
        let evaluation = view.evaluate(program, memory.left());
        self.depth.set(self.depth.get() - 1);
        memory.charge((self.held.get() - before).min(memory.left()))?;
        let result = evaluation.result.map_err(|error| named("evaluate", error.message()));
        self.keep(place, result)
    }

    fn keep(&self, place: usize, result: Result<CelValue<'v>, Error>) -> Result<CelValue<'v>, Error> {
        if let Some(value) = self.values.borrow_mut().get_mut(place) {
            *value = Some(result.clone());
        }
        result
    }
}

/// The places of those that are compiled with, or without, whom to ask.
struct View<'a, 'v> {
    activation: &'a Activation<'v>,
    asks: bool,
    /// How many of the variables stand before them.
    variables: usize,
}

impl<'v> View<'_, 'v> {
    /// Evaluates within `memory` bytes, and notes what it has cost and what its value holds.
    fn evaluate(&self, program: &'v Program, memory: usize) -> Evaluation<'v> {
        let Activation { left, held, .. } = self.activation;
        let before = held.get();
        let evaluation = program.evaluate_with(self, Budget { memory, ..Budget::default() });
        left.set(left.get().and_then(|left| left.checked_sub(evaluation.cost)));
        // What its variables hold is part of what it took, and is counted already.
        let own = evaluation.memory.saturating_sub(held.get() - before);
        held.set(held.get() + own.min(most_held(&evaluation.result)));
        evaluation
    }
}

/// The most bytes that a result keeps alive.
fn most_held(result: &Result<CelValue<'_>, Error>) -> usize {
    use CelValue::{Bool, Double, Int, Null, String, Uint};
    match result {
        Ok(Null | Bool(_) | Int(_) | Uint(_) | Double(_)) => 0,
        Ok(String(text)) => text.len(),
        Ok(_) => usize::MAX,
        Err(error) => error.message().len(),
    }
}

impl<'v> Variables<'v> for View<'_, 'v> {
    fn get(&self, slot: usize, memory: &mut Memory) -> Result<Option<CelValue<'v>>, Error> {
        let inputs = &self.activation.inputs;
        let place = if self.asks || slot + ASKING < inputs.len() { slot } else { slot + ASKING };
        match place.checked_sub(inputs.len()) {
            None => Ok(inputs[place].clone()),
            // Taken as a whole, they are all evaluated; one that fails is missing.
            Some(0) => {
                memory.charge(self.variables * size_of::<(Arc<str>, CelValue<'_>)>())?;
                let known = self.activation.scope.variables.iter().take(self.variables).enumerate();
                let fields = known.filter_map(|(place, variable)| {
                    Some((variable.name.as_str().into(), self.activation.variable(place, memory).ok()?))
                });
                let all = MadeObject { type_name: VARIABLES.into(), fields: fields.collect() };
                Ok(Some(CelValue::Object(Object::Made(Arc::new(all)))))
            }
            Some(behind) => self.activation.variable(behind - 1, memory).map(Some),
        }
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

    /// What an expression that is to be true or false says within `budget`.
    fn evaluate(variables: &str, expression: &str, asks: bool, budget: u64) -> Result<bool, String> {
        let (variables, object, request) = (parse(variables), parse(OBJECT), Value::object());
        let scope = Scope::new(false, variables.as_array().expect("a list"));
        let set = scope.set(
            if asks { Purpose::Deciding } else { Purpose::Telling },
            &[Type::Bool],
            [Some(expression)],
        );
        let seen = Seen {
            object: Some(&object),
            old: None,
            request: &request,
            namespace: None,
            params: None,
            asked: asked(),
            secret: false,
        };
        let (mut outcomes, _) = set.run(&scope, &seen, asks, budget)?;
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
            // The last of one name stands for all of them.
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
        // 3 for the variable, and 3 for each comparison.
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
        // Asked for in their order none waits.
        let expression = "variables.v20 == 21 && variables.v33 == 34";
        assert_eq!(evaluate(&chain(34), expression, true, limits::PER_OBJECT), Ok(true));
    }

    /// What stands behind whom to ask is found with and without it.
    #[test]
    fn those_that_may_not_ask_see_the_variables_too() {
        let may = "[{name: name, expression: object.metadata.name}, {name: may, expression: 'authorizer.path(''/'').check(''get'').allowed()'}]";
        for asks in [true, false] {
            assert_eq!(evaluate(may, "variables.name == 'endpoints1'", asks, limits::PER_OBJECT), Ok(true));
        }
        assert_eq!(evaluate(may, "variables.may", true, limits::PER_OBJECT), Ok(false));
        let expected = "expression 'variables.may' resulted in error: composited variable \"may\" fails to evaluate: no such attribute(s): authorizer";
        assert_eq!(evaluate(may, "variables.may", false, limits::PER_OBJECT), Err(expected.to_owned()));
    }

    #[test]
    fn variables_share_the_memory_of_one_evaluation() {
        // Five million characters.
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
        // What is not kept is given back.
        assert_eq!(run(&format!("{large}.size()"), all), Ok(true));
    }
}
