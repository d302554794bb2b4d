//! Estimates the minimum and maximum cost of an expression without evaluating it, as cel-go does.

use std::collections::HashMap;
use std::sync::Arc;

use super::{Checked, Reference};
use crate::cel::environment::Environment;
use crate::cel::estimate::{
    CallEstimate, CallSite, CostNode, LIST_CREATE, MAP_CREATE, REGEX_LENGTH, Range, STRING_TRAVERSAL,
    STRUCT_CREATE, SizeEstimator,
};
use crate::cel::functions::Overload;
use crate::cel::syntax::ast::{Comprehension, Expr, Id, Kind, operators};
use crate::cel::types::Type;
use crate::cel::value::Value;

/// Estimates the cost of evaluating `checked` once.
pub(crate) fn estimate(environment: &Environment, checked: &Checked, sizes: &dyn SizeEstimator) -> Range {
    let mut estimator = Estimator {
        environment,
        checked,
        sizes,
        paths: vec![None; checked.offsets.len()],
        computed: vec![None; checked.offsets.len()],
        entries: HashMap::new(),
        locals: Vec::new(),
    };
    estimator.cost(&checked.root)
}

/// The path from a variable to a value, by which its declared size is looked up.
type Path = Arc<Vec<String>>;

/// The sizes of the keys and values of a list or map.
#[derive(Clone, Copy)]
struct EntrySize {
    list: bool,
    key: Range,
    value: Range,
}

impl EntrySize {
    fn union(one: Option<EntrySize>, other: Option<EntrySize>) -> Option<EntrySize> {
        let one = one?;
        let other = other?;
        Some(EntrySize { list: one.list, key: one.key.union(other.key), value: one.value.union(other.value) })
    }
}

/// A variable of an enclosing comprehension, with what is known about its size.
struct Local {
    name: Arc<str>,
    path: Option<Path>,
    size: Option<Range>,
    entries: Option<EntrySize>,
}

/// Walks an expression, and records the path and size of each subexpression by its ID.
struct Estimator<'c> {
    environment: &'c Environment,
    checked: &'c Checked,
    sizes: &'c dyn SizeEstimator,
    paths: Vec<Option<Path>>,
    computed: Vec<Option<Range>>,
    entries: HashMap<Id, EntrySize>,
    locals: Vec<Local>,
}

const ONE: Range = Range::fixed(1);
const ZERO: Range = Range::fixed(0);

impl<'c> Estimator<'c> {
    /// Estimates the lowest and highest cost of evaluating `expr`, and records the paths and sizes that enclosing
    /// expressions need.
    fn cost(&mut self, expr: &'c Expr) -> Range {
        match &expr.kind {
            Kind::Unspecified | Kind::Literal(_) => ZERO,
            Kind::Ident(name) => {
                // A path, such as `self.items`, is the key by which the schema's size limit for a value is looked up.
                let path = match self.local(name) {
                    Some(local) => local.path.clone(),
                    None => Some(Arc::new(vec![name.to_string()])),
                };
                self.paths[expr.id as usize] = path;
                ONE
            }
            // `has(a.b)` costs only its operand.
            Kind::Select { operand, test: true, .. } => self.cost(operand),
            Kind::Select { operand, field, .. } => {
                let sum = self.cost(operand);
                let own = match self.checked.type_of(operand) {
                    Type::Map(_) | Type::Object(_) | Type::Param(_) | Type::Variable(_) => ONE,
                    _ => ZERO,
                };
                self.paths[expr.id as usize] = Some(self.child_path(operand, field));
                sum.plus(own)
            }
            Kind::Call { function, target, arguments } => {
                self.call(expr, function, target.as_deref(), arguments)
            }
            Kind::List { elements, .. } => {
                let mut sum = ZERO;
                let mut size = union_identity(elements.is_empty());
                for element in elements {
                    sum = sum.plus(self.cost(element));
                    size = size.union(self.size_or_unknown(element));
                }
                // Remember the elements' sizes, which a loop over this list needs.
                self.entries.insert(expr.id, EntrySize { list: true, key: ONE, value: size });
                sum.plus(Range::fixed(LIST_CREATE))
            }
            Kind::Map(entries) => {
                let mut sum = ZERO;
                let mut key = union_identity(entries.is_empty());
                let mut value = key;
                for entry in entries {
                    sum = sum.plus(self.cost(&entry.key)).plus(self.cost(&entry.value));
                    key = key.union(self.size_or_unknown(&entry.key));
                    value = value.union(self.size_or_unknown(&entry.value));
                }
                self.entries.insert(expr.id, EntrySize { list: false, key, value });
                sum.plus(Range::fixed(MAP_CREATE))
            }
            Kind::Struct { fields, .. } => {
                let sum = fields.iter().fold(ZERO, |sum, field| sum.plus(self.cost(&field.value)));
                sum.plus(Range::fixed(STRUCT_CREATE))
            }
            Kind::Comprehension(inner) => self.comprehension(expr, inner),
        }
    }

    fn local(&self, name: &str) -> Option<&Local> {
        self.locals.iter().rev().find(|local| *local.name == *name)
    }

    fn path(&self, expr: &Expr) -> Option<Path> {
        if let Kind::Ident(name) = &expr.kind
            && let Some(local) = self.local(name)
        {
            return local.path.clone();
        }
        self.paths[expr.id as usize].clone()
    }

    fn child_path(&self, expr: &Expr, name: &str) -> Path {
        let mut path = self.path(expr).map(|path| (*path).clone()).unwrap_or_default();
        path.push(name.to_owned());
        Arc::new(path)
    }

    /// Describes an operand whose cost has been estimated, in the form that a library's estimate receives.
    fn node(&mut self, expr: &'c Expr) -> CostNode<'c> {
        let path = self.path(expr).filter(|path| !path.first().is_some_and(|first| is_accumulator(first)));
        let literal = match &expr.kind {
            Kind::Literal(value) => Some(value),
            _ => None,
        };
        CostNode {
            path: path.map(|path| (*path).clone()),
            declared: self.checked.type_of(expr).clone(),
            computed_size: self.size(expr),
            literal,
        }
    }

    /// Estimates a call including its receiver and arguments, and records the size of its result.
    fn call(
        &mut self,
        expr: &'c Expr,
        function: &str,
        target: Option<&'c Expr>,
        arguments: &'c [Expr],
    ) -> Range {
        // `dyn(x)` changes only the type, so its result has the sizes of `x`.
        if function == "dyn" && arguments.len() == 1 {
            let cost = self.cost(&arguments[0]);
            self.copy_sizes(expr, &arguments[0]);
            return ONE.plus(cost);
        }

        // Estimate the arguments. A "node" is what the rules for an overload get to know about one, such as its size.
        let mut costs = Vec::with_capacity(arguments.len());
        let mut nodes = Vec::with_capacity(arguments.len());
        for argument in arguments {
            costs.push(self.cost(argument));
            nodes.push(self.node(argument));
        }

        // Look up the overloads that the type checker has found to fit the call.
        let overloads: Vec<&'c Overload> = match self.checked.reference(expr.id) {
            Reference::Call(found, positions) => {
                positions.iter().filter_map(|position| found.overloads.get(usize::from(*position))).collect()
            }
            Reference::OptionalSelect => {
                // `a.?b` has no specific estimate, so it costs 1 in addition to its operands.
                let sum = costs.iter().fold(ONE, |sum, cost| sum.plus(*cost));
                let size = self.size(expr);
                self.set_size(expr, size);
                return sum;
            }
            _ => return ZERO,
        };

        let mut sum = ZERO;
        let target_node = match target {
            Some(target) => {
                sum = sum.plus(self.cost(target));
                Some(self.node(target))
            }
            None => None,
        };

        // Widen the ranges of the cost and of the result's size, until they cover each of those overloads.
        let mut cost = Range::new(u64::MAX, 0);
        let mut size: Option<Range> = None;
        for overload in overloads {
            let own =
                self.overload(expr, function, overload, target_node.as_ref(), &nodes, arguments, &costs);
            cost = cost.union(own.cost);
            if let Some(own) = own.result_size {
                size = Some(size.map_or(own, |size| size.union(own)));
            }
            // The result of `a[i]` has the size and the schema path of the elements of `a`.
            if matches!(&*overload.id, "index_list" | "index_map") && !arguments.is_empty() {
                let items = if overload.id == "index_list" { "@items" } else { "@values" };
                size = self.entry_size(&arguments[0]).map(|entries| entries.value);
                self.paths[expr.id as usize] = Some(self.child_path(&arguments[0], items));
            }
            if size.is_none() {
                size = self.size(expr);
            }
        }

        self.set_size(expr, size);
        sum.plus(cost)
    }

    /// Estimates a call of one overload, including its arguments. The overload's own estimate takes precedence over
    /// the environment's table, and that over the rules for the standard library.
    ///
    /// `nodes`, `arguments` and `costs` each have one entry for every argument, without the receiver.
    #[expect(clippy::too_many_arguments, reason = "these are the parts of one call")]
    fn overload(
        &mut self,
        expr: &Expr,
        function: &str,
        overload: &Overload,
        target: Option<&CostNode<'c>>,
        nodes: &[CostNode<'c>],
        arguments: &[Expr],
        costs: &[Range],
    ) -> CallEstimate {
        let argument_cost = costs.iter().fold(ZERO, |sum, cost| sum.plus(*cost));
        let site = CallSite { overload: &overload.id, target, arguments: nodes, sizes: self.sizes };
        let own = overload
            .estimate
            .and_then(|estimate| estimate(&site))
            .or_else(|| (self.environment.costs().estimate)(function).and_then(|estimate| estimate(&site)));
        if let Some(own) = own {
            return CallEstimate { cost: own.cost.plus(argument_cost), result_size: own.result_size };
        }

        // The standard library's rules, by overload ID. Most costs grow with the length of a string argument. `known`
        // gives an argument's range of sizes. `of` makes an estimate from a cost, and `sized` from a cost and the
        // result's size.
        let known = |node: &CostNode<'_>| node.computed_size.unwrap_or(Range::UNKNOWN);
        let own = match (&*overload.id, target, nodes) {
            ("string_format" | "format", Some(target), _) => {
                CallEstimate::of(known(target).times_factor(STRING_TRAVERSAL))
            }
            ("string_to_bytes", _, [text]) => {
                let size = known(text);
                CallEstimate::sized(
                    size.times_factor(STRING_TRAVERSAL),
                    Range::new(size.min, size.max.wrapping_mul(4)),
                )
            }
            ("bytes_to_string", _, [bytes]) => {
                let size = known(bytes);
                CallEstimate::sized(size.times_factor(STRING_TRAVERSAL), Range::new(size.min / 4, size.max))
            }
            ("strings_quote", _, [text]) => {
                let size = known(text);
                let quoted = Range::new(size.min.wrapping_add(2), size.max.wrapping_mul(2).wrapping_add(2));
                CallEstimate::sized(size.times_factor(STRING_TRAVERSAL), quoted)
            }
            ("starts_with_string" | "ends_with_string", _, [part]) => {
                CallEstimate::of(known(part).times_factor(STRING_TRAVERSAL))
            }
            ("in_list", _, [_, list]) => CallEstimate::of(known(list).times_factor(1.0)),
            ("matches_string", Some(text), [pattern]) | ("matches", None, [text, pattern]) => {
                let text = known(text).plus(ONE).times_factor(STRING_TRAVERSAL);
                CallEstimate::of(text.times(known(pattern).times_factor(REGEX_LENGTH)))
            }
            ("contains_string", Some(text), [part]) => {
                let text = known(text).times_factor(STRING_TRAVERSAL);
                CallEstimate::of(text.times(known(part).times_factor(STRING_TRAVERSAL)))
            }
            // These operators may skip an operand, so they add the arguments' costs themselves.
            ("logical_or" | "logical_and", _, [_, _]) => {
                let cost = Range::new(costs[0].min, costs[0].plus(costs[1]).max);
                return CallEstimate::of(cost);
            }
            ("conditional", _, [_, yes, no]) => {
                let size = known(yes).union(known(no));
                let entries =
                    EntrySize::union(self.entry_size(&arguments[1]), self.entry_size(&arguments[2]));
                self.set_entry_size(expr, entries);
                return CallEstimate::sized(costs[0].plus(costs[1].union(costs[2])), size);
            }
            ("add_string" | "add_bytes" | "add_list", _, [left, right]) => {
                let size = known(left).plus(known(right));
                let entries =
                    EntrySize::union(self.entry_size(&arguments[0]), self.entry_size(&arguments[1]));
                self.set_entry_size(expr, entries);
                let cost = if overload.id == "add_list" { ONE } else { size.times_factor(STRING_TRAVERSAL) };
                CallEstimate::sized(cost, size)
            }
            (
                "less_string"
                | "greater_string"
                | "less_equals_string"
                | "greater_equals_string"
                | "less_bytes"
                | "greater_bytes"
                | "less_equals_bytes"
                | "greater_equals_bytes"
                | "equals"
                | "not_equals",
                _,
                [left, right],
            ) => {
                // A comparison reads no further than the end of the shorter operand.
                let most = known(left).max.min(known(right).max);
                CallEstimate::of(Range::new(u64::from(most > 0), most).times_factor(STRING_TRAVERSAL))
            }
            _ => CallEstimate::of(ONE),
        };
        CallEstimate { cost: own.cost.plus(argument_cost), result_size: own.result_size }
    }

    /// Estimates the cost of a loop that a macro such as `all` or `map` expands to. Its condition and step run once for
    /// each element of the list or map.
    fn comprehension(&mut self, expr: &'c Expr, inner: &'c Comprehension) -> Range {
        let mut sum = self.cost(&inner.range).plus(self.cost(&inner.initial));
        // Declare the accumulator, the variable with the intermediate result. It has the sizes of its initial value.
        let size = self.size(&inner.initial);
        let entries = self.entry_size(&inner.initial);
        let path = self.path(&inner.initial);
        self.locals.push(Local { name: inner.accumulator.clone(), path, size, entries });
        // A comprehension that only gives a value a name never iterates.
        if is_bind(inner) {
            sum = sum.plus(self.cost(&inner.result));
            self.locals.pop();
            self.copy_sizes(expr, &inner.result);
            return sum;
        }

        // `inner.range` is the list or map that is iterated over. Find the sizes of its keys and values, if known.
        let outer_locals = self.locals.len();
        let range = self.entry_size(&inner.range);
        let is_list = match range {
            Some(range) => range.list,
            None => matches!(self.checked.type_of(&inner.range), Type::List(_)),
        };
        let key = range.map(|range| range.key);
        let value = range.map(|range| range.value);

        // Declare the loop variables, each with its size and with the path by which the schema's size is looked up.
        let (first_step, first_size) = match (&inner.second, is_list) {
            (Some(_), true) => ("@indices", key),
            (None, true) => ("@items", value),
            (_, false) => ("@keys", key),
        };
        let path = Some(self.child_path(&inner.range, first_step));
        self.locals.push(Local { name: inner.variable.clone(), path, size: first_size, entries: None });
        if let Some(second) = &inner.second {
            let path = Some(self.child_path(&inner.range, if is_list { "@items" } else { "@values" }));
            self.locals.push(Local { name: second.clone(), path, size: value, entries: None });
        }

        // Estimate the condition and the step with the loop variables in scope, and the result without them. The first
        // two count once for each element.
        let condition = self.cost(&inner.condition);
        let step = self.cost(&inner.step);
        self.locals.truncate(outer_locals);
        sum = sum.plus(self.cost(&inner.result));
        self.locals.pop();
        let count = self.size_or_unknown(&inner.range);
        sum = sum.plus(count.times(step.plus(condition)));

        // Record the result's size. A list or map that the loop builds is assumed to be as long as the range.
        match &inner.initial.kind {
            Kind::Literal(_) => {
                let size = self.size(&inner.initial);
                self.set_size(expr, size);
            }
            Kind::List { .. } | Kind::Map(_) => {
                self.set_size(expr, Some(count));
                let entries = self.entry_size(&inner.step);
                self.set_entry_size(expr, entries);
            }
            _ => {}
        }
        sum
    }

    fn set_size(&mut self, expr: &Expr, size: Option<Range>) {
        if size.is_some() {
            self.computed[expr.id as usize] = size;
        }
    }

    fn set_entry_size(&mut self, expr: &Expr, entries: Option<EntrySize>) {
        if let Some(entries) = entries {
            self.entries.insert(expr.id, entries);
        }
    }

    fn copy_sizes(&mut self, to: &Expr, from: &Expr) {
        let size = self.size(from);
        self.set_size(to, size);
        let entries = self.entry_size(from);
        self.set_entry_size(to, entries);
    }

    fn size_or_unknown(&mut self, expr: &Expr) -> Range {
        self.size(expr).unwrap_or(Range::UNKNOWN)
    }

    /// Returns the size of an expression's value, from an earlier estimate, a literal or the schema.
    fn size(&mut self, expr: &Expr) -> Option<Range> {
        if let Some(size) = self.computed[expr.id as usize] {
            return Some(size);
        }
        let literal_size = match &expr.kind {
            Kind::Literal(Value::String(text)) => Some(text.characters() as u64),
            Kind::Literal(Value::Bytes(bytes)) => Some(bytes.len() as u64),
            Kind::Literal(_) => Some(1),
            Kind::List { elements, .. } => Some(elements.len() as u64),
            Kind::Map(entries) => Some(entries.len() as u64),
            _ => None,
        };
        if let Some(literal_size) = literal_size {
            return Some(Range::fixed(literal_size));
        }

        let path = self.path(expr);
        let declared = self.checked.type_of(expr);
        let empty_path = Vec::new();
        if let Some(size) = self.sizes.size(path.as_deref().unwrap_or(&empty_path), declared) {
            self.computed[expr.id as usize] = Some(size);
            return Some(size);
        }

        if is_scalar(declared) {
            return Some(ONE);
        }
        match &expr.kind {
            Kind::Ident(name) => self.local(name).and_then(|local| local.size),
            _ => None,
        }
    }

    fn entry_size(&self, expr: &Expr) -> Option<EntrySize> {
        if let Some(entries) = self.entries.get(&expr.id) {
            return Some(*entries);
        }
        match &expr.kind {
            Kind::Ident(name) => self.local(name).and_then(|local| local.entries),
            _ => None,
        }
    }
}

/// Returns the starting value for a union of element sizes. An empty container's elements have size 0.
fn union_identity(empty: bool) -> Range {
    Range::new(if empty { 0 } else { u64::MAX }, 0)
}

fn is_accumulator(name: &str) -> bool {
    name == operators::ACCUMULATOR || name == "__result__"
}

/// Whether the comprehension never iterates, and only gives a value a name for use in its result expression.
pub(crate) fn is_bind(inner: &Comprehension) -> bool {
    matches!(&inner.range.kind, Kind::List { elements, .. } if elements.is_empty())
        && matches!(&inner.condition.kind, Kind::Literal(Value::Bool(false)))
        && *inner.accumulator != *"__result__"
}

fn is_scalar(declared: &Type) -> bool {
    match declared {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        Type::Wrapper(inner) => is_scalar(inner),
        Type::Opaque(..) => declared.optional_inner().is_some_and(is_scalar),
        _ => false,
    }
}
