//! The CEL expressions of authentication and authorization files.

use std::sync::{Arc, LazyLock};

use coffer_lang::cel::declared::{DeclaredType, Field, Fields, ListIdentity, Shape};
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::libraries::{self, costs};
use coffer_lang::cel::program::{Budget, Program};
use coffer_lang::cel::types::Type;
use coffer_lang::cel::value::Value as CelValue;
use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

/// A compiled CEL expression from an authentication or authorization file. It has one variable, such as `claims`.
#[derive(Debug, Clone)]
pub struct Expression {
    source: String,
    program: Arc<Program>,
}

/// Determines the variable and the result type of an expression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    MatchCondition,
    ClaimMapping,
    ClaimRule,
    UserRule,
}

impl Expression {
    /// The source text.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Evaluates the expression within upstream's cost limit.
    pub fn evaluate<'v>(&'v self, variable: &'v Value) -> Result<CelValue<'v>, String> {
        let evaluation = self.program.evaluate(&[Some(CelValue::plain(variable))], Budget::default());
        evaluation.result.map_err(|error| format!("expression '{}' resulted in error: {error}", self.source))
    }

    /// Compiles `source`, or adds to `errors`.
    pub(crate) fn compile(
        source: &str,
        purpose: Purpose,
        path: &Path,
        errors: &mut FieldErrors,
    ) -> Option<Self> {
        let program = program(source, purpose, path).map_err(|error| errors.push(error)).ok()?;
        Some(Self { source: source.to_owned(), program: Arc::new(program) })
    }

    /// Whether the expression contains `claims.NAME` or `claims.?NAME`.
    pub(crate) fn selects_claim(&self, name: &str) -> bool {
        // If `claims` has no fields, the type checker reports every field that is selected from it.
        let issues = environment("claims", object("Claims", Vec::new())).check(&self.source).err();
        issues.is_some_and(|issues| issues.to_string().contains(&format!(": undefined field '{name}'")))
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

fn program(source: &str, purpose: Purpose, path: &Path) -> Result<Program, FieldError> {
    let environment = match purpose {
        Purpose::MatchCondition => environment("request", request_type()),
        Purpose::UserRule => environment("user", object("UserInfo", user_fields("username"))),
        Purpose::ClaimMapping | Purpose::ClaimRule => {
            environment("claims", plain(Type::map(Type::String, Type::Dyn)))
        }
    };
    let invalid = |detail: String| FieldError::invalid(path, source, detail);
    let checked =
        environment.check(source).map_err(|issues| invalid(format!("compilation failed: {issues}")))?;
    match (purpose, checked.result_type()) {
        (Purpose::ClaimMapping, _) | (_, Type::Bool) => checked
            .program()
            .map_err(|error| FieldError::internal(path, format!("program instantiation failed: {error}"))),
        (Purpose::MatchCondition, found) => {
            Err(invalid(format!("must evaluate to bool but got {}", found.evaluated())))
        }
        _ => Err(invalid("must evaluate to bool".to_owned())),
    }
}

fn environment(variable: &str, declared: DeclaredType) -> Environment {
    static BASE: LazyLock<Environment> =
        LazyLock::new(|| Environment::new(libraries::kubernetes(), costs::KUBERNETES));
    let mut environment = BASE.clone();
    environment.declare(variable, Arc::new(declared));
    environment
}

type Members = Vec<(&'static str, DeclaredType)>;

fn request_type() -> DeclaredType {
    let mut resource = strings(&["namespace", "verb", "group", "version", "resource", "subresource", "name"]);
    resource.push(("fieldSelector", selector_type("FieldSelectorAttributes")));
    resource.push(("labelSelector", selector_type("LabelSelectorAttributes")));
    let mut members = user_fields("user");
    members.push(("resourceAttributes", object("ResourceAttributes", resource)));
    members.push(("nonResourceAttributes", object("NonResourceAttributes", strings(&["path", "verb"]))));
    object("SubjectAccessReviewSpec", members)
}

fn selector_type(name: &str) -> DeclaredType {
    let mut requirement = strings(&["key", "operator"]);
    requirement.push(("values", plain(Type::list(Type::String))));
    let element = Arc::new(object("SelectorRequirement", requirement));
    let mut requirements = plain(Type::list(element.cel.clone()));
    requirements.shape = Shape::List { element, identity: ListIdentity::Atomic };
    object(name, vec![("rawSelector", plain(Type::String)), ("requirements", requirements)])
}

fn user_fields(name: &'static str) -> Members {
    let mut members = strings(&[name, "uid"]);
    members.push(("groups", plain(Type::list(Type::String))));
    members.push(("extra", plain(Type::map(Type::String, Type::list(Type::String)))));
    members
}

fn strings(names: &[&'static str]) -> Members {
    names.iter().map(|name| (*name, plain(Type::String))).collect()
}

fn plain(cel: Type) -> DeclaredType {
    DeclaredType { cel, ..DeclaredType::DYN }
}

fn object(name: &str, members: Members) -> DeclaredType {
    let mut fields = Fields::default();
    for (name, declared) in members {
        fields.insert(Field { name: name.into(), property: name.into(), declared: Arc::new(declared) });
    }
    DeclaredType { shape: Shape::Object(fields), ..plain(Type::object(&format!("kubernetes.{name}"))) }
}
