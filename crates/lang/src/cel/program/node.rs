//! The nodes of a compiled program.

use std::collections::HashSet;
use std::sync::Arc;

use regex::Regex;

use crate::cel::functions::{ActualCost, Function, NamedCost};
use crate::cel::standard::OfIntegers;
use crate::cel::value::Value;

/// One operation of a program, with its operands.
pub(crate) enum Node {
    /// A value that costs nothing.
    Constant(Value<'static>),
    /// A variable or other value, followed by field selections and indexes.
    Attribute(Attribute),
    /// Tests whether the last field of the attribute is present.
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

/// The value that an attribute's qualifiers are applied to.
pub(crate) enum Base {
    /// A variable of the environment.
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
    /// Proportional to the length of the first argument.
    First,
    /// Proportional to the length of the second argument.
    Second,
    /// The number of elements of the second argument.
    Elements,
    /// Proportional to the length of the shorter argument.
    Shorter,
    /// Proportional to the sum of both lengths.
    Both,
    /// Proportional to the product of the lengths of the text and the regular expression.
    Pattern,
    /// Proportional to the product of the lengths of the text and the substring.
    Search,
}

/// The elements of a constant list, with strings indexed for `in`.
#[derive(Default)]
pub(crate) struct Set {
    pub(crate) strings: HashSet<Arc<str>>,
    pub(crate) others: Vec<Value<'static>>,
}

/// A comprehension, with the slots of its one or two loop variables.
pub(crate) struct Fold {
    pub(crate) range: Node,
    pub(crate) variable: usize,
    pub(crate) second: Option<usize>,
    pub(crate) kind: FoldKind,
}

pub(crate) enum FoldKind {
    /// `all`: the predicate.
    All(Node),
    /// `exists`: the predicate.
    Exists(Node),
    /// `exists_one`: the predicate.
    ExistsOne(Node),
    /// `map` and `filter`: the predicate and the element.
    Append {
        filter: Option<Node>,
        element: Node,
        /// Whether the element is a constant, so that the one-element list of each step costs nothing.
        constant: bool,
    },
    /// `transformMap` and `transformMapEntry`: the predicate and the key and value, or the map.
    Insert { filter: Option<Node>, arguments: Vec<Node> },
    /// Binds a variable to `value`, which is evaluated when `result` first reads it.
    Bind { accumulator: usize, value: Node, result: Node },
}
