//! The nodes of a compiled program.

use std::collections::HashSet;
use std::sync::Arc;

use crate::cel::functions::{ActualCost, Function, NamedCost};
use crate::cel::standard::OfIntegers;
use crate::cel::value::Value;
use crate::regex::Regex;

/// One operation of a program, with its operands.
pub(crate) enum Node {
    /// A value that is known at compile time, so that evaluating it costs nothing.
    Constant(Value<'static>),
    /// A variable or other value, followed by field selections and indexes.
    Attribute(Attribute),
    /// `has(a.b)`, which tests whether the last field of the path is present.
    Has(Attribute),
    And(Box<Node>, Box<Node>),
    Or(Box<Node>, Box<Node>),
    Equal {
        left: Box<Node>,
        right: Box<Node>,
        negated: bool,
    },
    NotStrictlyFalse(Box<Node>),
    Call(Box<Call>),
    /// Tests whether a value is in a constant list.
    InSet(Box<Node>, Set),
    List {
        elements: Vec<Node>,
        optional: Vec<usize>,
    },
    Map(Vec<MapEntry>),
    Object {
        type_name: Arc<str>,
        fields: Vec<(Arc<str>, Node, bool)>,
    },
    Fold(Box<Fold>),
    /// `a.or(b)` and `a.orValue(b)`.
    OptionalOr {
        left: Box<Node>,
        right: Box<Node>,
        unwrap: bool,
    },
}

pub(crate) struct MapEntry {
    pub(crate) key: Node,
    pub(crate) value: Node,
    pub(crate) optional: bool,
}

pub(crate) struct Attribute {
    pub(crate) base: Base,
    pub(crate) qualifiers: Vec<Qualifier>,
}

/// The start of a path such as `a.b[0]`, to which the field selections and indexes are applied.
pub(crate) enum Base {
    /// A variable of the environment, by its index and its name.
    Variable(usize, Arc<str>),
    /// A field that is declared as a variable of its own, so that it is computed only when it is read.
    Field { slot: usize, name: Arc<str>, optional: bool },
    /// A variable of a comprehension.
    Local(usize),
    /// The result of any other expression.
    Operand(Box<Node>),
    /// The operator `?:`, with its condition and both branches.
    Conditional(Box<[Node; 3]>),
}

/// A field selection or an index.
pub(crate) struct Qualifier {
    pub(crate) key: Key,
    pub(crate) optional: bool,
}

pub(crate) enum Key {
    Constant(Value<'static>),
    Dynamic(Node),
}

pub(crate) struct Call {
    pub(crate) function: Arc<Function>,
    /// The index of the overload, if the checker narrowed the call to one.
    pub(crate) overload: Option<usize>,
    pub(crate) arguments: Vec<Node>,
    /// Whether a failed argument keeps the later ones from being evaluated.
    pub(crate) in_turn: bool,
    /// A fast path for two integer arguments, which costs 1.
    pub(crate) of_integers: Option<OfIntegers>,
    pub(crate) overload_cost: Option<ActualCost>,
    pub(crate) named_cost: Option<NamedCost>,
    pub(crate) standard_cost: StandardCost,
    /// The compiled form of an argument that is a literal pattern.
    pub(crate) regex: Option<(Arc<str>, Arc<Regex>)>,
}

/// How the cost of a call of the standard library depends on its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StandardCost {
    One,
    /// The cost is proportional to the length of the first argument.
    First,
    /// The cost is proportional to the length of the second argument.
    Second,
    /// The cost is the number of elements of the second argument.
    Elements,
    /// The cost is proportional to the length of the shorter argument.
    Shorter,
    /// The cost is proportional to the sum of both arguments' lengths.
    Both,
    /// The cost is proportional to the product of the lengths of the text and the regular expression.
    Pattern,
    /// The cost is proportional to the product of the lengths of the text and the substring.
    Search,
}

/// The elements of a constant list, with strings indexed for `in`.
#[derive(Default)]
pub(crate) struct Set {
    pub(crate) strings: HashSet<Arc<str>>,
    pub(crate) others: Vec<Value<'static>>,
}

/// A loop that a macro such as `all` or `map` expanded to, with the indexes at which its one or two variables are
/// stored.
pub(crate) struct Fold {
    pub(crate) range: Node,
    pub(crate) variable: usize,
    pub(crate) second: Option<usize>,
    pub(crate) kind: FoldKind,
}

pub(crate) enum FoldKind {
    /// The macro `all`, with the predicate that every element must satisfy.
    All(Node),
    /// The macro `exists`, with the predicate that some element must satisfy.
    Exists(Node),
    /// The macro `exists_one`, with the predicate that exactly one element must satisfy.
    ExistsOne(Node),
    /// The macros `map` and `filter`, which append an element to a new list whenever their predicate holds.
    Append {
        filter: Option<Node>,
        element: Node,
        /// Whether the element is a constant, so that the one-element list of each step costs nothing.
        constant: bool,
    },
    /// The macros `transformMap` and `transformMapEntry`, which build a map. `arguments` is a key and a value, or a map
    /// of entries, to insert if `filter` holds.
    Insert { filter: Option<Node>, arguments: Vec<Node> },
    /// Binds a variable to `value`, which is evaluated when `result` first reads it.
    Bind { accumulator: usize, value: Node, result: Node },
}
