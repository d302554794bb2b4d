//! The type checker, which resolves the names and calls of a syntax tree and infers its types.

mod cost;
mod expressions;
mod literals;
mod unify;

use std::sync::Arc;

use crate::cel::environment::Environment;
use crate::cel::functions::Function;
use crate::cel::syntax::ast::{Expr, Id};
use crate::cel::syntax::{Issues, Source};
use crate::cel::types::Type;
use crate::regex::Regex;

pub(crate) use cost::{estimate, is_bind};

/// A syntax tree with the results of type checking.
pub(crate) struct Checked {
    pub(crate) root: Expr,
    /// The type of each expression, by id.
    pub(crate) types: Vec<Option<Type>>,
    /// What each name or call refers to, by id.
    pub(crate) references: Vec<Reference>,
    /// The position of each expression in the source, by id.
    pub(crate) offsets: Vec<u32>,
    /// The literal regular expressions in compiled form.
    pub(crate) patterns: Patterns,
}

/// Compiled regular expressions, each after its source.
pub(crate) type Patterns = Vec<(Arc<str>, Arc<Regex>)>;

/// What a name or a call refers to.
#[derive(Clone, Default)]
pub(crate) enum Reference {
    /// The expression is neither a name nor a call, or has not been resolved.
    #[default]
    None,
    /// The name refers to the environment's variable with this index.
    Variable(usize),
    /// The name refers to a variable of an enclosing loop, such as `x` in `list.all(x, …)`.
    Local,
    /// The name refers to this type, as `int` does in `type(x) == int`.
    Type(Type),
    /// A call of this function, with the indexes of the overloads that can apply.
    Call(Arc<Function>, Vec<u16>),
    /// The call is an optional field selection, `a.?b`.
    OptionalSelect,
}

impl Checked {
    pub(crate) fn type_of(&self, expr: &Expr) -> &Type {
        const NONE: &Type = &Type::Dyn;
        self.types.get(expr.id as usize).and_then(Option::as_ref).unwrap_or(NONE)
    }

    pub(crate) fn reference(&self, id: Id) -> &Reference {
        const NONE: &Reference = &Reference::None;
        self.references.get(id as usize).unwrap_or(NONE)
    }
}

/// Type-checks `root`, and then validates its literals.
pub(crate) fn check(
    environment: &Environment,
    source: &Source<'_>,
    root: Expr,
    offsets: Vec<u32>,
) -> Result<Checked, Issues> {
    let mut checker = expressions::Checker::new(environment, offsets.len());
    let mut root = root;
    checker.check(&mut root);
    let expressions::Found { types, references, reports } = checker.finish();
    let mut checked = Checked { root, types, references, offsets, patterns: Patterns::new() };

    let to_issues = |checked: &Checked, reports: Vec<(Id, String)>| -> Issues {
        let offset = |id: Id| checked.offsets.get(id as usize).copied();
        source.issues(reports.into_iter().map(|(id, message)| source.issue(offset(id), message)).collect())
    };
    if !reports.is_empty() {
        return Err(to_issues(&checked, reports));
    }

    let (reports, patterns) = literals::validate(environment, &checked);
    if !reports.is_empty() {
        return Err(to_issues(&checked, reports));
    }
    checked.patterns = patterns;
    Ok(checked)
}
