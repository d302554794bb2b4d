//! Expressions of webhooks and policies, compiled.

use std::sync::{Arc, OnceLock};

use coffer_lang::cel::admission::{self, Declarations};
use coffer_lang::cel::declared::{DeclaredType, Field, Fields, Shape};
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::program::Program;
use coffer_lang::cel::types::Type;
use coffer_types::validation::field::{FieldError, Path};

/// The name of the type of `variables`.
pub(crate) const VARIABLES: &str = "kubernetes.variables";

/// What an expression is for, which decides what it can use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A message: it has nobody to ask.
    Telling,
    /// A condition, variable, validation or annotation.
    Deciding,
    /// A mutation: it can make patches, too.
    Mutating,
}

/// What an expression can use, with or without parameters. Each is made when it is first needed.
pub(crate) fn environment(params: bool, purpose: Purpose) -> &'static Environment {
    static MADE: [[OnceLock<Environment>; 3]; 2] = [const { [const { OnceLock::new() }; 3] }; 2];
    MADE[usize::from(params)][purpose as usize].get_or_init(|| {
        let (authorizer, patches) = (purpose != Purpose::Telling, purpose == Purpose::Mutating);
        admission::environment(Declarations { params, authorizer, patches }).0
    })
}

/// `environment` with `variables`, of the types that their expressions have: all of them in the first place that
/// it has left, and each in one behind that.
pub(crate) fn with_variables(environment: &Environment, variables: &[(String, Type)]) -> Environment {
    let mut fields = Fields::default();
    for (name, cel) in variables {
        let declared = Arc::new(DeclaredType { cel: cel.clone(), ..DeclaredType::DYN });
        fields.insert(Field { name: name.as_str().into(), property: name.as_str().into(), declared });
    }
    let declared =
        DeclaredType { cel: Type::object(VARIABLES), shape: Shape::Object(fields), ..DeclaredType::DYN };
    let mut environment = environment.clone();
    environment.declare("variables", Arc::new(declared));
    for (name, cel) in variables {
        environment.declare_type(&format!("variables.{name}"), cel.clone());
    }
    environment
}

/// Takes over a variable. One of a name that there is already stands for it from then on.
pub(crate) fn take_over(known: &mut Vec<(String, Type)>, name: &str, cel: Type) -> usize {
    match known.iter().position(|(other, _)| other == name) {
        Some(place) => {
            known[place].1 = cel;
            place
        }
        None => {
            known.push((name.to_owned(), cel));
            known.len() - 1
        }
    }
}

/// The type that a variable has for those that use it. Below six levels it is `dyn`: each variable can double it.
pub(crate) fn variable_type(result: &Type) -> Type {
    outermost(result, 6)
}

fn outermost(result: &Type, levels: u8) -> Type {
    let inner = |inner| outermost(inner, levels - 1);
    match result {
        _ if levels == 0 => Type::Dyn,
        Type::Bool
        | Type::Bytes
        | Type::Double
        | Type::Duration
        | Type::Int
        | Type::Null
        | Type::String
        | Type::Timestamp
        | Type::Uint => result.clone(),
        Type::List(element) => Type::list(inner(element)),
        Type::Map(entry) => Type::map(inner(&entry.0), inner(&entry.1)),
        _ => Type::Dyn,
    }
}

/// What is told of an expression whose types fit and that cannot be made a program of.
const INSTANTIATION: &str = "program instantiation failed";

/// The error of an expression that does not compile. Upstream takes what has no program for a fault of its own.
pub(crate) fn refused(path: &Path, expression: &str, why: String) -> FieldError {
    if why.starts_with(INSTANTIATION) {
        FieldError::internal(path, why)
    } else {
        FieldError::invalid(path, expression, why)
    }
}

/// Compiles an expression, which has to have one of the types `accepted`, or any where that says none. The error
/// is upstream's text.
pub(crate) fn compile(
    environment: &Environment,
    expression: &str,
    accepted: &[Type],
) -> Result<Program, String> {
    let checked = environment.check(expression);
    let checked = checked.map_err(|issues| format!("compilation failed: {issues}"))?;
    let found = checked.result_type();
    if !accepted.is_empty() && !accepted.contains(found) {
        let found = found.evaluated();
        let names: Vec<String> = accepted.iter().map(Type::evaluated).collect();
        return Err(match &*names {
            [only] => format!("must evaluate to {only} but got {found}"),
            several => format!("must evaluate to one of [{}] but got {found}", several.join(" ")),
        });
    }
    checked.program().map_err(|error| format!("{INSTANTIATION}: {}", error.message()))
}
