//! Compiles the CEL expressions of webhooks and policies, in the environment that their purpose allows.

use std::sync::{Arc, OnceLock};

use coffer_lang::cel::admission::{self, Declarations};
use coffer_lang::cel::declared::{DeclaredType, Field, Fields, Shape};
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::program::Program;
use coffer_lang::cel::types::Type;
use coffer_types::validation::field::{FieldError, Path};

/// The name of the CEL type of the object `variables`.
pub(crate) const VARIABLES: &str = "kubernetes.variables";
/// The depth below which the type of a policy's variable is simplified to `dyn`. Each variable could otherwise double a
/// type's size.
const MAX_TYPE_DEPTH: u8 = 6;

/// What an expression is for, which decides the variables and types that it can use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A `messageExpression`, which cannot use `authorizer`.
    Message,
    /// A match condition, variable, validation or audit annotation.
    Decision,
    /// A mutation, which can also use the types `Object` and `JSONPatch`.
    Mutation,
}

/// Returns the CEL environment in which expressions of this `purpose` are compiled, with or without the variable
/// `params`. Each is built on first use.
pub(crate) fn environment(has_params: bool, purpose: Purpose) -> &'static Environment {
    static ENVIRONMENTS: [[OnceLock<Environment>; 3]; 2] = [const { [const { OnceLock::new() }; 3] }; 2];

    ENVIRONMENTS[usize::from(has_params)][purpose as usize].get_or_init(|| {
        let declarations = Declarations {
            params: has_params,
            authorizer: purpose != Purpose::Message,
            patches: purpose == Purpose::Mutation,
        };
        admission::environment(declarations).0
    })
}

/// Returns a copy of `environment` that also declares a policy's variables, given by name and type.
///
/// The object `variables` takes the first free slot, and each `variables.NAME` takes one slot after it.
/// Evaluation relies on this order.
pub(crate) fn with_variables(environment: &Environment, variables: &[(String, Type)]) -> Environment {
    let mut fields = Fields::default();
    for (name, cel_type) in variables {
        let declared = Arc::new(DeclaredType { cel: cel_type.clone(), ..DeclaredType::DYN });
        fields.insert(Field { name: name.as_str().into(), property: name.as_str().into(), declared });
    }
    let object =
        DeclaredType { cel: Type::object(VARIABLES), shape: Shape::Object(fields), ..DeclaredType::DYN };

    let mut environment = environment.clone();
    environment.declare("variables", Arc::new(object));
    for (name, cel_type) in variables {
        environment.declare_type(&format!("variables.{name}"), cel_type.clone());
    }
    environment
}

/// Adds a variable to `declared` and returns its index. It replaces an earlier variable of the same name.
pub(crate) fn declare_variable(declared: &mut Vec<(String, Type)>, name: &str, cel_type: Type) -> usize {
    match declared.iter().position(|(other, _)| other == name) {
        Some(index) => {
            declared[index].1 = cel_type;
            index
        }
        None => {
            declared.push((name.to_owned(), cel_type));
            declared.len() - 1
        }
    }
}

/// Returns the type under which other expressions see a variable whose own expression has the type `result`.
pub(crate) fn variable_type(result: &Type) -> Type {
    simplify(result, MAX_TYPE_DEPTH)
}

/// Keeps scalars, lists and maps down to `depth` levels, and replaces everything else with `dyn`.
fn simplify(cel_type: &Type, depth: u8) -> Type {
    let inner = |inner| simplify(inner, depth - 1);
    match cel_type {
        _ if depth == 0 => Type::Dyn,
        Type::Bool
        | Type::Bytes
        | Type::Double
        | Type::Duration
        | Type::Int
        | Type::Null
        | Type::String
        | Type::Timestamp
        | Type::Uint => cel_type.clone(),
        Type::List(element) => Type::list(inner(element)),
        Type::Map(entry) => Type::map(inner(&entry.0), inner(&entry.1)),
        _ => Type::Dyn,
    }
}

/// Why [`compile`] has failed. `Display` is upstream's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CompileError {
    #[error("{0}")]
    Invalid(String),
    #[error("program instantiation failed: {0}")]
    Instantiation(String),
}

/// Turns an error of [`compile`] into a field error. As upstream, a failed instantiation is an internal error.
pub(crate) fn field_error(path: &Path, expression: &str, error: CompileError) -> FieldError {
    match error {
        CompileError::Invalid(message) => FieldError::invalid(path, expression, message),
        CompileError::Instantiation(_) => FieldError::internal(path, error.to_string()),
    }
}

/// Compiles an expression whose result must have one of the `accepted` types. An empty list accepts any type.
pub(crate) fn compile(
    environment: &Environment,
    expression: &str,
    accepted: &[Type],
) -> Result<Program, CompileError> {
    let checked = environment
        .check(expression)
        .map_err(|issues| CompileError::Invalid(format!("compilation failed: {issues}")))?;

    let found = checked.result_type();
    if !accepted.is_empty() && !accepted.contains(found) {
        let found = found.evaluated();
        let names: Vec<String> = accepted.iter().map(Type::evaluated).collect();
        return Err(CompileError::Invalid(match &*names {
            [only] => format!("must evaluate to {only} but got {found}"),
            several => format!("must evaluate to one of [{}] but got {found}", several.join(" ")),
        }));
    }

    checked.program().map_err(|error| CompileError::Instantiation(error.message().to_string()))
}
