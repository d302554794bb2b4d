//! How a library declares its functions.
//!
//! A library is one file in `libraries/` with one function, `library`, that returns
//! a [`Library`]. A function has overloads; the checker picks those whose
//! parameters fit, and where one is left the call goes straight to it. Where
//! several are left (an argument is `dyn`), the evaluator picks the first whose
//! parameters fit the values.
//!
//! ```
//! use coffer_lang::cel::error::Error;
//! use coffer_lang::cel::functions::{Context, Function, Library, Overload};
//! use coffer_lang::cel::types::Type;
//! use coffer_lang::cel::value::Value;
//!
//! pub fn library() -> Library {
//!     Library {
//!         name: "example.repeat",
//!         functions: vec![Function::new(
//!             "repeat",
//!             vec![
//!                 Overload::member("string_repeat_int", [Type::String, Type::Int], Type::String, repeat)
//!                     .cost(|_arguments, result| Some(result.cost_size())),
//!             ],
//!         )],
//!         types: vec![],
//!         ..Library::default()
//!     }
//! }
//!
//! fn repeat<'v>(context: &mut Context<'_>, arguments: &[Value<'v>]) -> Result<Value<'v>, Error> {
//!     let (text, times) = (arguments[0].as_text()?, arguments[1].as_int()?);
//!     let times = usize::try_from(times).map_err(|_| Error::new("negative count"))?;
//!     // What a function allocates is charged before it is allocated.
//!     context.charge(text.len().saturating_mul(times))?;
//!     Ok(Value::string(text.repeat(times)))
//! }
//! ```
//!
//! An overload can have cel-go's estimated cost ([`Overload::estimate`]) and actual cost
//! ([`Overload::cost`]). If it has none, Kubernetes' table by function name ([`CallCosts`]) is consulted.
//! Failing that, a call costs what the standard library specifies for its overload, or 1.

use std::borrow::Cow;
use std::sync::Arc;

use super::error::Error;
use super::estimate::{CallEstimate, CallSite};
use super::limits::Memory;
use super::types::Type;
use super::value::Value;
use crate::regex::Regex;

/// Functions and types that are added to an environment together.
#[derive(Clone, Default)]
pub struct Library {
    /// The library's name upstream.
    pub name: &'static str,
    /// The functions. One whose name is already declared adds its overloads to the existing function.
    pub functions: Vec<Function>,
    /// Types that expressions can name, as in `type(x) == net.IP`.
    pub types: Vec<Type>,
    /// The macros that the library adds to the parser.
    pub macros: Vec<super::syntax::macros::Macro>,
    /// Checks of calls whose arguments are literals.
    pub validators: Vec<CallValidator>,
}

/// A function and its overloads.
#[derive(Clone)]
pub struct Function {
    /// The name including its namespace, such as `ip.isCanonical`.
    pub name: Cow<'static, str>,
    /// The overloads, in the order in which they are tried.
    pub overloads: Vec<Overload>,
}

/// One way to call a function.
#[derive(Clone)]
pub struct Overload {
    /// The overload's ID upstream.
    pub id: Cow<'static, str>,
    /// Whether the overload is a method, whose first parameter is the receiver.
    pub member: bool,
    /// The parameter types, starting with the receiver of a method.
    pub parameters: Vec<Type>,
    /// The result type.
    pub result: Type,
    /// The implementation.
    pub evaluate: Evaluate,
    /// The index of the parameter that is a regular expression. A literal there is compiled with the program.
    pub regex: Option<usize>,
    /// Estimates the cost of a call at compile time.
    pub estimate: Option<Estimate>,
    /// Computes the actual cost of a call after it has run.
    pub cost: Option<ActualCost>,
    /// Whether the evaluator checks the arguments' types before the call. An unguarded overload accepts every
    /// call with the right number of arguments, and must check the types itself.
    pub guarded: bool,
}

/// The implementation of an overload. A method receives its receiver as the first argument.
pub type Evaluate = for<'v> fn(&mut Context<'_>, &[Value<'v>]) -> Result<Value<'v>, Error>;
/// Estimates the cost of a call at compile time. `None` leaves it to the more general rules, ending with those of CEL's
/// standard library.
pub(crate) type Estimate = fn(&CallSite<'_>) -> Option<CallEstimate>;
/// Computes a call's cost from its arguments and result. `None` leaves it to the table of costs by function name, and
/// then to the standard rules.
pub(crate) type ActualCost = for<'v> fn(&[Value<'v>], &Value<'v>) -> Option<u64>;
/// Computes the actual cost for any overload of one function. The first argument is the overload's ID,
/// which is known only if the checker narrowed the call to one overload.
pub(crate) type NamedCost = for<'v> fn(Option<&str>, &[Value<'v>], &Value<'v>) -> Option<u64>;

/// A table of call costs by function name, such as the one that Kubernetes defines.
#[derive(Clone, Copy)]
pub struct CallCosts {
    /// Looks up a function's compile-time estimate.
    pub estimate: fn(function: &str) -> Option<Estimate>,
    /// Looks up a function's run-time cost.
    pub cost: fn(function: &str) -> Option<NamedCost>,
}

impl CallCosts {
    /// The empty table, with which only the overloads' own costs and the standard rules apply.
    pub const NONE: CallCosts = CallCosts { estimate: |_| None, cost: |_| None };
}

/// A check of calls whose arguments are literals, made when a program is compiled.
#[derive(Clone, Copy)]
pub struct CallValidator {
    /// The function's name.
    pub function: &'static str,
    /// The check, which returns the path to the invalid part of a call and an error message.
    ///
    /// The path starts with the index of the argument, where a receiver is 0, and continues with indexes
    /// into nested literals. In a map literal, entry `n` has its key at `2n` and its value at `2n + 1`.
    /// An empty path means the call itself.
    pub check: CheckCall,
}

/// Checks the literal arguments of a call at compile time. If one is invalid, it returns its position and an error
/// message, as [`CallValidator::check`] describes.
pub(crate) type CheckCall = fn(&[Literal<'_>]) -> Option<(Vec<usize>, String)>;

/// An argument of a call, as far as it is known at compile time to a [`CallValidator`].
#[derive(Clone)]
pub enum Literal<'a> {
    /// A scalar literal, such as a string or a number.
    Value(&'a Value<'static>),
    /// A list literal.
    List(Vec<Literal<'a>>),
    /// A map literal.
    Map(Vec<(Literal<'a>, Literal<'a>)>),
    /// An expression that is not a literal, so that only its type is known.
    Other(&'a Type),
}

/// The limits and caches of the evaluation in which a function runs.
pub struct Context<'c> {
    pub(crate) memory: &'c mut Memory,
    pub(crate) visits: &'c mut super::visits::Visits,
    pub(crate) prepared: Option<&'c (Arc<str>, Arc<Regex>)>,
    pub(crate) regexes: &'c mut Vec<(Arc<str>, Arc<Regex>)>,
}

impl Context<'_> {
    /// Charges `bytes` that are about to be allocated against the memory limit.
    ///
    /// # Errors
    /// When the evaluation would hold more memory than it may.
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        self.memory.charge(bytes)
    }

    /// Returns `pattern` in compiled form. A literal was compiled with the program, and other patterns are
    /// cached for the rest of the evaluation.
    ///
    /// # Errors
    /// When the pattern is invalid, or its compiled form exceeds the remaining memory.
    pub fn regex(&mut self, pattern: &str) -> Result<Arc<Regex>, Error> {
        if let Some((known, prepared)) = self.prepared
            && **known == *pattern
        {
            return Ok(prepared.clone());
        }
        if let Some((_, found)) = self.regexes.iter().find(|(known, _)| **known == *pattern) {
            return Ok(found.clone());
        }
        let regex = self.memory.compile(pattern)?;
        if self.regexes.len() < MAXIMUM_REGEXES {
            self.regexes.push((pattern.into(), regex.clone()));
        }
        Ok(regex)
    }
}

/// The maximum number of compiled patterns that one evaluation caches.
const MAXIMUM_REGEXES: usize = 16;

impl Function {
    /// Creates a function whose `overloads` are tried in order.
    pub fn new(name: impl Into<Cow<'static, str>>, overloads: Vec<Overload>) -> Self {
        Self { name: name.into(), overloads }
    }
}

impl Overload {
    /// A function called as `f(a, b)`.
    pub fn global(
        id: impl Into<Cow<'static, str>>,
        parameters: impl Into<Vec<Type>>,
        result: Type,
        evaluate: Evaluate,
    ) -> Self {
        Self {
            id: id.into(),
            member: false,
            parameters: parameters.into(),
            result,
            evaluate,
            regex: None,
            estimate: None,
            cost: None,
            guarded: true,
        }
    }

    /// A function called as `a.f(b)`.
    pub fn member(
        id: impl Into<Cow<'static, str>>,
        parameters: impl Into<Vec<Type>>,
        result: Type,
        evaluate: Evaluate,
    ) -> Self {
        Self { member: true, ..Self::global(id, parameters, result, evaluate) }
    }

    /// Marks the parameter at this index as a regular expression.
    pub fn regex(mut self, parameter: usize) -> Self {
        self.regex = Some(parameter);
        self
    }

    /// Disables the evaluator's type check, so that the function checks its arguments itself.
    pub fn unguarded(mut self) -> Self {
        self.guarded = false;
        self
    }

    /// Sets the compile-time cost estimate.
    pub fn estimate(mut self, estimate: Estimate) -> Self {
        self.estimate = Some(estimate);
        self
    }

    /// Sets the function that computes the actual cost.
    pub fn cost(mut self, cost: ActualCost) -> Self {
        self.cost = Some(cost);
        self
    }
}
