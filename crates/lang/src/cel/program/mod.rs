//! Programs: what a checked expression is compiled into, and how it is evaluated.

mod attributes;
mod evaluate;
mod folds;
mod node;
mod plan;

use std::fmt;

use super::check::{self, Checked};
use super::environment::Environment;
use super::error::Error;
use super::estimate::{Range, SizeEstimator};
use super::limits::{self, Memory};
use super::syntax::{self, Issues, Source};
use super::types::Type;
use super::value::Value;

/// An expression that has passed type checking.
pub struct Expression {
    checked: Checked,
    environment: Environment,
}

/// A compiled expression, to be evaluated any number of times, from any thread.
pub struct Program {
    root: node::Node,
    /// How many loop variables an evaluation has to reserve room for.
    locals: usize,
    result: Type,
}

/// The limits on the cost and memory of one evaluation, and the way to interrupt it.
#[derive(Clone, Copy)]
pub struct Budget<'b> {
    /// The maximum cost.
    pub cost: u64,
    /// The maximum memory of the values that the evaluation creates, in bytes.
    pub memory: usize,
    /// Called periodically during comprehensions. Returning true interrupts the evaluation.
    pub interrupted: Option<&'b dyn Fn() -> bool>,
}

impl Default for Budget<'_> {
    fn default() -> Self {
        Self { cost: limits::PER_CALL, memory: limits::MEMORY, interrupted: None }
    }
}

/// Supplies the values of variables when an evaluation reads them.
pub trait Variables<'v> {
    /// Returns the value of the variable in `slot`, if it has one. A value that is computed on demand is
    /// charged to `memory`, which belongs to the calling evaluation.
    ///
    /// # Errors
    /// When computing the value fails. The evaluation treats that as the error of reading the variable.
    fn get(&self, slot: usize, memory: &mut Memory) -> Result<Option<Value<'v>>, Error>;
}

/// Variables whose values are already known, indexed by slot.
struct Slots<'a, 'v>(&'a [Option<Value<'v>>]);

impl<'v> Variables<'v> for Slots<'_, 'v> {
    fn get(&self, slot: usize, _: &mut Memory) -> Result<Option<Value<'v>>, Error> {
        Ok(self.0.get(slot).cloned().flatten())
    }
}

/// The outcome of an evaluation.
pub struct Evaluation<'v> {
    /// The value or the error.
    pub result: Result<Value<'v>, Error>,
    /// The actual cost, which a failed evaluation has too.
    pub cost: u64,
    /// The memory that was charged, in bytes.
    pub memory: usize,
}

impl Environment {
    /// Parses and type-checks `text`.
    ///
    /// # Errors
    /// Every syntax or type error, with upstream's messages.
    pub fn check(&self, text: &str) -> Result<Expression, Issues> {
        let source = Source::new(text);
        let tree = syntax::parse(&source, &self.macros)?;
        let checked = check::check(self, &source, tree.root, tree.offsets)?;
        Ok(Expression { checked, environment: self.clone() })
    }
}

impl Expression {
    /// Returns the type of the expression's result.
    pub fn result_type(&self) -> &Type {
        self.checked.type_of(&self.checked.root)
    }

    /// Whether the expression refers to the variable `name`.
    pub fn uses(&self, name: &str) -> bool {
        let slot = self.environment.variables.get(name).map(|variable| variable.slot);
        self.checked.references.iter().any(|reference| match reference {
            check::Reference::Variable(used) => Some(*used) == slot,
            _ => false,
        })
    }

    /// Estimates the cost of one evaluation, with the sizes of variables from `sizes`.
    pub fn estimate(&self, sizes: &dyn SizeEstimator) -> Range {
        check::estimate(&self.environment, &self.checked, sizes)
    }

    /// Compiles the expression; constants are folded, and literal patterns compiled.
    ///
    /// # Errors
    /// When the evaluation of a constant subexpression fails.
    pub fn program(&self) -> Result<Program, Error> {
        let plan::Planned { root, locals } = plan::plan(&self.environment, &self.checked)?;
        Ok(Program { root, locals, result: self.result_type().clone() })
    }
}

impl Program {
    /// Returns the type of the program's result.
    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// Evaluates the program, requesting each variable from `variables` when it is read.
    pub fn evaluate_with<'v>(&'v self, variables: &dyn Variables<'v>, budget: Budget<'_>) -> Evaluation<'v> {
        let mut evaluator =
            evaluate::Evaluator::new(variables, self.locals, Memory::new(budget.memory), budget);
        let result = evaluator.evaluate(&self.root);
        Evaluation { result, cost: evaluator.cost(), memory: budget.memory - evaluator.memory.left() }
    }

    /// Evaluates the program with `variables` indexed by the slots that the environment assigned.
    pub fn evaluate<'v>(&'v self, variables: &[Option<Value<'v>>], budget: Budget<'_>) -> Evaluation<'v> {
        self.evaluate_with(&Slots(variables), budget)
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Program({})", self.result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cel::functions::CallCosts;

    fn evaluate(text: &str, budget: Budget<'_>) -> (Result<String, String>, u64) {
        let environment = Environment::new(Vec::new(), CallCosts::NONE);
        let program = environment.check(text).expect("types fit").program().expect("constants have values");
        let evaluation = program.evaluate(&[], budget);
        let result = evaluation.result.map(|value| value.in_messages()).map_err(|error| error.to_string());
        (result, evaluation.cost)
    }

    #[test]
    fn expressions_have_values_and_costs() {
        let cases = [
            ("1 + 2 * 3", "7", 2),
            ("[1, 2, 3].filter(x, x > 1).map(x, x * 2)", "[4, 6]", 62),
            ("[1, 2, 3].exists(i, v, i == 1 && v == 2)", "true", 18),
            ("{'a': 1}.transformMap(k, v, v + 1)", "{a: 2}", 6),
            ("1 / 0 == 1 || true", "true", 2),
            ("duration('1s') in {duration('1s'): 1}", "true", 1),
            ("timestamp('2023-01-01T01:00:00+01:00') in {timestamp('2023-01-01T00:00:00Z'): 1}", "false", 1),
            ("{duration('1s'): 1}.exists(k, v, v == 1)", "true", 7),
            ("{[1]: 1}.exists(k, v, v == 1)", "true", 7),
        ];
        for (text, value, cost) in cases {
            let (found, found_cost) = evaluate(text, Budget::default());
            assert_eq!((found.as_deref(), found_cost), (Ok(value), cost), "{text}");
        }
    }

    #[test]
    fn operators_that_an_operand_does_not_have_are_named_unless_it_has_methods() {
        let cases = [
            ("dyn([1]) - 1", "no such overload: _-_"),
            ("dyn(true) - 1", "no such overload: _-_"),
            ("dyn('a') - 1", "no such overload"),
            ("dyn('a') * 2", "no such overload"),
            ("dyn('a') % 2", "no such overload"),
            ("dyn(timestamp(0)) * 2", "no such overload"),
            ("dyn(duration('1s')) / 2", "no such overload"),
            ("-dyn('a')", "no such overload"),
        ];
        for (text, error) in cases {
            assert_eq!(evaluate(text, Budget::default()), (Err(error.to_owned()), 1), "{text}");
        }
    }

    #[test]
    fn a_map_can_have_keys_of_bytes() {
        let (found, _) = evaluate("{b'a': 7}.size() == 1 && !(b'a' in {b'a': 7})", Budget::default());
        assert_eq!(found.as_deref(), Ok("true"));
    }

    #[test]
    fn variables_that_stand_in_an_expression_are_known() {
        let mut environment = Environment::new(Vec::new(), CallCosts::NONE);
        environment.declare_type("self", Type::Dyn);
        environment.declare_type("oldSelf", Type::Dyn);
        let uses = |text: &str, name: &str| environment.check(text).expect("types fit").uses(name);
        assert!(uses("self.oldSelf == 1", "self") && !uses("self.oldSelf == 1", "oldSelf"));
        assert!(uses("[1].all(x, has(oldSelf.a))", "oldSelf") && !uses("true", "self"));
    }

    /// Variables that record which slots an evaluation reads.
    struct Counted(std::cell::RefCell<Vec<usize>>);

    impl<'v> Variables<'v> for Counted {
        fn get(&self, slot: usize, _: &mut Memory) -> Result<Option<Value<'v>>, Error> {
            self.0.borrow_mut().push(slot);
            match slot {
                1 => Ok(Some(Value::Int(7))),
                _ => Err(Error::new("late")),
            }
        }
    }

    #[test]
    fn a_field_that_is_a_variable_too_is_asked_for_when_it_is_used() {
        use crate::cel::declared::{DeclaredType, Field, Fields, Shape};
        let declared = std::sync::Arc::new(DeclaredType { cel: Type::Int, ..DeclaredType::DYN });
        let mut fields = Fields::default();
        for name in ["a", "b"] {
            fields.insert(Field { name: name.into(), property: name.into(), declared: declared.clone() });
        }
        let object =
            DeclaredType { cel: Type::object("o"), shape: Shape::Object(fields), ..DeclaredType::DYN };
        let mut environment = Environment::new(crate::cel::libraries::kubernetes(), CallCosts::NONE);
        environment.declare("o", std::sync::Arc::new(object));
        environment.declare("o.a", declared.clone());
        environment.declare("o.b", declared);
        for (text, expected, cost, asked) in [
            ("o.a + 1 == 8", Ok("true"), 4, &[1][..]),
            ("has(o.a)", Ok("true"), 1, &[1]),
            ("has(o.b)", Err("late"), 1, &[2]),
            ("o.?a.orValue(1)", Ok("7"), 2, &[1]),
            ("true || o.b == 1", Ok("true"), 0, &[]),
            ("o.b == 1 || o.a == 7", Ok("true"), 6, &[2, 1]),
        ] {
            let program = environment.check(text).expect(text).program().expect(text);
            let variables = Counted(std::cell::RefCell::default());
            let evaluation = program.evaluate_with(&variables, Budget::default());
            let result = evaluation.result.map(|value| value.in_messages());
            let result = result.map_err(|error| error.to_string());
            let expected = expected.map(str::to_owned).map_err(str::to_owned);
            assert_eq!((result, evaluation.cost, &**variables.0.borrow()), (expected, cost, asked), "{text}");
        }
        let issues = environment.check("o.c == 1").err().expect("no such field");
        assert!(issues.to_string().contains("undefined field 'c'"));
    }

    #[test]
    fn budgets_end_an_evaluation_and_nothing_absorbs_that() {
        let text = "[1, 2, 3].all(x, [1, 2, 3].all(y, x + y < 10)) || true";
        let (result, _) = evaluate(text, Budget { cost: 20, ..Budget::default() });
        assert_eq!(result, Err("operation cancelled: actual cost limit exceeded".to_owned()));
        let long =
            "[0,1,2,3,4,5,6,7,8,9].all(a, [0,1,2,3,4,5,6,7,8,9].all(b, [0,1,2,3,4,5,6,7,8,9].all(c, true)))";
        let (result, _) = evaluate(long, Budget { interrupted: Some(&|| true), ..Budget::default() });
        assert_eq!(result, Err("operation interrupted".to_owned()));
        let growing = "[1, 2].map(x, 'abcdefghijabcdefghij' + string(x))";
        let (result, _) = evaluate(growing, Budget { memory: 100, ..Budget::default() });
        assert!(result.is_err_and(|error| error.contains("memory")));
    }
}
