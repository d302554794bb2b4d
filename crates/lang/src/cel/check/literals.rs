//! Validates literals after type checking: durations, timestamps, regular expressions, the element types of
//! lists and maps, and the arguments that libraries check.

use super::{Checked, Patterns};
use crate::cel::environment::Environment;
use crate::cel::functions::Literal;
use crate::cel::limits::{MEMORY, Memory};
use crate::cel::syntax::ast::{Expr, Id, Kind};
use crate::cel::times;
use crate::cel::types::Type;
use crate::cel::value::Value;

/// Returns the errors in the expression's literals, and its literal regular expressions in compiled form.
pub(crate) fn validate(environment: &Environment, checked: &Checked) -> (Vec<(Id, String)>, Patterns) {
    let mut validator = Validator {
        environment,
        checked,
        reports: Vec::new(),
        patterns: Patterns::new(),
        memory: Memory::new(MEMORY),
        allows_mixed_types: false,
    };
    validator.expr(&checked.root);
    (validator.reports, validator.patterns)
}

struct Validator<'c> {
    environment: &'c Environment,
    checked: &'c Checked,
    reports: Vec<(Id, String)>,
    patterns: Patterns,
    /// The memory that remains for compiled patterns.
    memory: Memory,
    /// Whether a list or map literal may mix types, as it may inside a call of `format`.
    allows_mixed_types: bool,
}

impl Validator<'_> {
    /// Checks the literals in `expr` and its subexpressions: lists and maps must not mix types, and literal arguments
    /// of calls must be valid.
    fn expr(&mut self, expr: &Expr) {
        match &expr.kind {
            Kind::Unspecified | Kind::Literal(_) | Kind::Ident(_) => {}
            Kind::Select { operand, .. } => self.expr(operand),
            Kind::Call { function, target, arguments } => {
                // The arguments of `format` may mix types, at any depth.
                let outer = self.allows_mixed_types;
                self.allows_mixed_types |= **function == *"format";
                if let Some(target) = target {
                    self.expr(target);
                }
                arguments.iter().for_each(|argument| self.expr(argument));
                self.allows_mixed_types = outer;
                self.call(expr.id, function, target.as_deref(), arguments);
            }
            Kind::List { elements, optional } => {
                elements.iter().for_each(|element| self.expr(element));
                // Pair each element with whether it is optional (`?x`). For a list, only the first mismatch is
                // reported.
                let elements = elements
                    .iter()
                    .enumerate()
                    .map(|(position, element)| (element, optional.contains(&position)))
                    .collect::<Vec<_>>();
                self.same_types(&elements, true);
            }
            Kind::Map(entries) => {
                let mut keys = Vec::new();
                let mut values = Vec::new();
                for entry in entries {
                    self.expr(&entry.key);
                    self.expr(&entry.value);
                    keys.push((&entry.key, false));
                    values.push((&entry.value, entry.optional));
                }
                self.same_types(&keys, false);
                self.same_types(&values, false);
            }
            Kind::Struct { fields, .. } => fields.iter().for_each(|field| self.expr(&field.value)),
            Kind::Comprehension(inner) => {
                for part in [&inner.range, &inner.initial, &inner.condition, &inner.step, &inner.result] {
                    self.expr(part);
                }
            }
        }
    }

    /// Reports the elements whose type differs from the first element's, or only one of them if `only_first`.
    fn same_types(&mut self, elements: &[(&Expr, bool)], only_first: bool) {
        let type_of = |element: &Expr, optional: bool| {
            let declared = self.checked.type_of(element);
            if optional { declared.optional_inner().unwrap_or(declared) } else { declared }
        };
        if self.allows_mixed_types {
            return;
        }
        let Some(((first, first_optional), others)) = elements.split_first() else { return };
        let expected = type_of(first, *first_optional);
        for (element, optional) in others {
            let found = type_of(element, *optional);
            if !equivalent(expected, found) {
                self.reports.push((element.id, format!("expected type '{expected}' but found '{found}'")));
                if only_first {
                    return;
                }
            }
        }
    }

    /// Compiles a literal pattern unless it is already compiled, and returns whether it is valid.
    fn pattern(&mut self, text: &str) -> bool {
        if self.patterns.iter().any(|(known, _)| **known == *text) {
            return true;
        }
        self.memory.compile(text).is_ok_and(|compiled| {
            self.patterns.push((text.into(), compiled));
            true
        })
    }

    fn call(&mut self, call: Id, function: &str, target: Option<&Expr>, arguments: &[Expr]) {
        if let Some(Expr { id, kind: Kind::Literal(literal) }) = arguments.first() {
            let valid = match (function, literal) {
                ("duration", Value::String(text)) => times::parse_duration(text).is_some(),
                ("timestamp", Value::String(text)) => times::parse_rfc3339(text).is_some_and(|instant| {
                    (times::FIRST_SECOND..=times::LAST_SECOND).contains(&instant.seconds)
                }),
                ("timestamp", Value::Int(seconds)) => {
                    (times::FIRST_SECOND..=times::LAST_SECOND).contains(seconds)
                }
                ("matches", Value::String(pattern)) => self.pattern(pattern),
                _ => true,
            };
            if !valid {
                self.reports.push((*id, format!("invalid {function} argument")));
            }
        }

        let validators = self.environment.validators().iter();
        for validator in validators.filter(|validator| validator.function == function) {
            let parts: Vec<&Expr> = target.into_iter().chain(arguments).collect();
            let literals: Vec<Literal<'_>> = parts.iter().map(|part| literal(self.checked, part)).collect();
            if let Some((path, message)) = (validator.check)(&literals) {
                let id = match path.split_first() {
                    Some((first, path)) => parts.get(*first).map_or(call, |part| part_at(part, path)),
                    None => call,
                };
                self.reports.push((id, message));
            }
        }
    }
}

fn literal<'c>(checked: &'c Checked, expr: &'c Expr) -> Literal<'c> {
    match &expr.kind {
        Kind::Literal(value) => Literal::Value(value),
        Kind::List { elements, .. } => {
            Literal::List(elements.iter().map(|element| literal(checked, element)).collect())
        }
        Kind::Map(entries) => Literal::Map(
            entries
                .iter()
                .map(|entry| (literal(checked, &entry.key), literal(checked, &entry.value)))
                .collect(),
        ),
        _ => Literal::Other(checked.type_of(expr)),
    }
}

/// Returns the ID of the element of a nested literal that an error refers to. `path` has one index for each level,
/// where entry `n` of a map has its key at `2n` and its value at `2n + 1`.
fn part_at(expr: &Expr, path: &[usize]) -> Id {
    let Some((first, path)) = path.split_first() else { return expr.id };
    let part = match &expr.kind {
        Kind::List { elements, .. } => elements.get(*first),
        Kind::Map(entries) => {
            entries.get(first / 2).map(|entry| if first % 2 == 0 { &entry.key } else { &entry.value })
        }
        _ => None,
    };
    part.map_or(expr.id, |part| part_at(part, path))
}

/// Whether two types are equal, where a nullable wrapper counts as the type that it wraps.
fn equivalent(one: &Type, other: &Type) -> bool {
    match (one, other) {
        (Type::List(one), Type::List(other)) => equivalent(one, other),
        (Type::Map(one), Type::Map(other)) => equivalent(&one.0, &other.0) && equivalent(&one.1, &other.1),
        (Type::Wrapper(one), other) | (other, Type::Wrapper(one)) => **one == *other,
        _ => one == other,
    }
}
