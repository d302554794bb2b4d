//! The syntax tree of an expression.

use std::sync::Arc;

use crate::cel::value::Value;

/// Identifies an expression, and indexes its source position and the checker's results.
pub type Id = u32;

/// A node in the syntax tree of a CEL expression.
#[derive(Clone)]
pub struct Expr {
    /// The expression's ID, which is unique in its tree.
    pub id: Id,
    /// The expression's form and operands.
    pub kind: Kind,
}

/// The forms of expressions.
#[derive(Clone)]
pub enum Kind {
    /// A placeholder for a syntax error that has already been reported.
    Unspecified,
    /// A literal.
    Literal(Value<'static>),
    /// A variable or the first part of a qualified name.
    Ident(Arc<str>),
    /// `operand.field`, or the test of it by `has()`.
    Select {
        /// The value whose field is selected.
        operand: Box<Expr>,
        /// The field's name.
        field: Arc<str>,
        /// Whether this is a `has()` test rather than a read.
        test: bool,
    },
    /// A call of a function or an operator.
    Call {
        /// The function's name.
        function: Arc<str>,
        /// The receiver of a method call.
        target: Option<Box<Expr>>,
        /// The arguments.
        arguments: Vec<Expr>,
    },
    /// A list literal, `[a, b]`.
    List {
        /// The elements.
        elements: Vec<Expr>,
        /// The indexes of the elements marked with `?`, which are omitted when they are empty optionals.
        optional: Vec<usize>,
    },
    /// A map literal, `{key: value}`.
    Map(Vec<Entry>),
    /// An object literal, `Type{field: value}`.
    Struct {
        /// The name of the object's type.
        type_name: Arc<str>,
        /// The fields that are set.
        fields: Vec<FieldSetting>,
    },
    /// A loop that a macro expanded to.
    Comprehension(Box<Comprehension>),
}

/// An entry of a map literal.
#[derive(Clone)]
pub struct Entry {
    /// The entry's ID, by which its position in the source is looked up.
    pub id: Id,
    /// The key.
    pub key: Expr,
    /// The value.
    pub value: Expr,
    /// Whether the entry is marked with `?`, and is omitted when its value is an empty optional.
    pub optional: bool,
}

/// A field initializer in an object literal.
#[derive(Clone)]
pub struct FieldSetting {
    /// The initializer's ID, by which its position in the source is looked up.
    pub id: Id,
    /// The field's name.
    pub name: Arc<str>,
    /// The value.
    pub value: Expr,
    /// Whether the field is marked with `?`, and is omitted when its value is an empty optional.
    pub optional: bool,
}

/// A loop that folds a list or map into an accumulator.
#[derive(Clone)]
pub struct Comprehension {
    /// The list or map to iterate over.
    pub range: Expr,
    /// The first loop variable: a map's key, or a list's element. With two variables, it is a list's index.
    pub variable: Arc<str>,
    /// The second loop variable, if there is one, which holds the element or value.
    pub second: Option<Arc<str>>,
    /// The variable that holds the intermediate result.
    pub accumulator: Arc<str>,
    /// The accumulator's initial value.
    pub initial: Expr,
    /// Evaluated before each step. The loop ends when it is false.
    pub condition: Expr,
    /// The accumulator's next value.
    pub step: Expr,
    /// The result of the loop, computed from the final accumulator.
    pub result: Expr,
}

/// The function names under which the syntax tree represents operators as calls.
pub mod operators {
    /// `a ? b : c`.
    pub(crate) const CONDITIONAL: &str = "_?_:_";
    /// `a && b`.
    pub const AND: &str = "_&&_";
    /// `a || b`.
    pub const OR: &str = "_||_";
    /// `!a`.
    pub const NOT: &str = "!_";
    /// `-a`.
    pub(crate) const NEGATE: &str = "-_";
    /// `a == b`.
    pub(crate) const EQUALS: &str = "_==_";
    /// `a != b`.
    pub(crate) const NOT_EQUALS: &str = "_!=_";
    /// `a < b`.
    pub(crate) const LESS: &str = "_<_";
    /// `a <= b`.
    pub(crate) const LESS_EQUALS: &str = "_<=_";
    /// `a > b`.
    pub(crate) const GREATER: &str = "_>_";
    /// `a >= b`.
    pub(crate) const GREATER_EQUALS: &str = "_>=_";
    /// `a + b`.
    pub(crate) const ADD: &str = "_+_";
    /// `a - b`.
    pub(crate) const SUBTRACT: &str = "_-_";
    /// `a * b`.
    pub(crate) const MULTIPLY: &str = "_*_";
    /// `a / b`.
    pub(crate) const DIVIDE: &str = "_/_";
    /// `a % b`.
    pub(crate) const MODULO: &str = "_%_";
    /// `a in b`.
    pub const IN: &str = "@in";
    /// `a[b]`.
    pub const INDEX: &str = "_[_]";
    /// `a[?b]`.
    pub(crate) const OPTIONAL_INDEX: &str = "_[?_]";
    /// `a.?b`.
    pub(crate) const OPTIONAL_SELECT: &str = "_?._";
    /// True unless its argument is `false`, so that `all` and `exists` continue after an error.
    pub(crate) const NOT_STRICTLY_FALSE: &str = "@not_strictly_false";
    /// Inserts entries into the map that a macro builds.
    pub(crate) const MAP_INSERT: &str = "cel.@mapInsert";
    /// The name of the accumulator variable of macros.
    pub(crate) const ACCUMULATOR: &str = "@result";
}
