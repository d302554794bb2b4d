//! The `authorizer` library, with which expressions check permissions.
//!
//! The server supplies an [`Authorizer`] inside the variable's value, and that makes the decisions.

use std::any::Any;
use std::sync::Arc;

use coffer_types::names;

use super::charged_string;
use crate::cel::error::Error;
use crate::cel::functions::{Context, Evaluate, Function, Library, Overload};
use crate::cel::types::Type;
use crate::cel::value::{Opaque, Value};

const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
const PATH_CHECK: &str = "kubernetes.authorization.PathCheck";
const GROUP_CHECK: &str = "kubernetes.authorization.GroupCheck";
const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";
const DECISION: &str = "kubernetes.authorization.Decision";

/// The names of the CEL types that an expression passes through in a check such as `authorizer.path('/').check('get')`.
pub const TYPES: [&str; 5] = [AUTHORIZER, PATH_CHECK, GROUP_CHECK, RESOURCE_CHECK, DECISION];

/// Decides the authorization checks of expressions.
pub trait Authorizer: Send + Sync {
    /// Decides whether `user` may make the request.
    fn authorize(&self, user: &User, asked: &Asked) -> Verdict;
}

/// The user whose permissions are checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The user's UID, which may be empty.
    pub uid: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator, by key.
    pub extra: Vec<(String, Vec<String>)>,
}

/// The request whose authorization is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// A request for a non-resource path, such as `/healthz`.
    Path {
        /// The path.
        path: String,
        /// The HTTP method in lower case.
        verb: String,
    },
    /// A request for a resource in any version of its group, and the request's verb.
    Resource(Resource, String),
}

/// The resource or single object on which an expression checks a user's permission.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resource {
    /// The API group.
    pub group: String,
    /// The resource's plural name.
    pub resource: String,
    /// The subresource, or an empty string.
    pub subresource: String,
    /// The namespace, or an empty string.
    pub namespace: String,
    /// The object's name, or an empty string.
    pub name: String,
    /// The unparsed field selector, or an empty string.
    pub field_selector: String,
    /// The unparsed label selector, or an empty string.
    pub label_selector: String,
}

/// The result of an authorization check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The authorizer's explanation.
    pub reason: String,
    /// The error, if the authorizer failed.
    pub error: Option<String>,
}

/// The type of the variable `authorizer`.
pub fn authorizer_type() -> Type {
    Type::object(AUTHORIZER)
}

/// The type of the variable `authorizer.requestResource`.
pub fn resource_check_type() -> Type {
    Type::object(RESOURCE_CHECK)
}

/// Creates the value of `authorizer`, which checks the permissions of `user`.
pub fn authorizer_value<'v>(authorizer: Arc<dyn Authorizer>, user: User) -> Value<'v> {
    Value::opaque(Principal { authorizer, user: Arc::new(user) })
}

/// Creates the value of `authorizer.requestResource`, which checks the permissions of `user` on `resource`.
pub fn resource_check_value<'v>(
    authorizer: Arc<dyn Authorizer>,
    user: User,
    resource: Resource,
) -> Value<'v> {
    Value::opaque(ResourceCheck { principal: Principal { authorizer, user: Arc::new(user) }, resource })
}

/// A user together with the authorizer that decides the user's checks.
#[derive(Clone)]
struct Principal {
    authorizer: Arc<dyn Authorizer>,
    user: Arc<User>,
}

struct PathCheck {
    principal: Principal,
    path: String,
}

struct GroupCheck {
    principal: Principal,
    group: String,
}

struct ResourceCheck {
    principal: Principal,
    resource: Resource,
}

struct Decision(Verdict);

macro_rules! opaque {
    ($($value:ty => $name:expr),*) => {
        $(impl Opaque for $value {
            fn type_of(&self) -> Type {
                Type::object($name)
            }

            /// As upstream, these values cannot be compared at run time, although the type checker allows it.
            fn equals(&self, _: &dyn Opaque) -> Result<bool, Error> {
                Err(Error::no_such_overload())
            }

            fn as_any(&self) -> &dyn Any {
                self
            }
        })*
    };
}

opaque!(
    Principal => AUTHORIZER,
    PathCheck => PATH_CHECK,
    GroupCheck => GROUP_CHECK,
    ResourceCheck => RESOURCE_CHECK,
    Decision => DECISION
);

/// Declares the CEL methods with which an expression builds an authorization check step by step, runs it with `check`,
/// and reads the decision.
pub(super) fn library() -> Library {
    // Each closure declares a method with one overload, from its name, upstream's ID and its implementation.
    // `with_string` is a method of the type `from` that takes a string, `of_decision` reads a part of a decision, and
    // `narrowing` returns a copy of a resource check with one more attribute set.
    let with_string = |name: &'static str, id: &'static str, from: &str, to: Type, evaluate: Evaluate| {
        Function::new(name, vec![Overload::member(id, [Type::object(from), Type::String], to, evaluate)])
    };
    let of_decision = |name: &'static str, id: &'static str, result: Type, evaluate: Evaluate| {
        Function::new(name, vec![Overload::member(id, [Type::object(DECISION)], result, evaluate)])
    };
    let narrowing = |name: &'static str, id: &'static str, evaluate: Evaluate| {
        with_string(name, id, RESOURCE_CHECK, Type::object(RESOURCE_CHECK), evaluate)
    };

    Library {
        name: "kubernetes.authz",
        functions: vec![
            with_string("path", "authorizer_path", AUTHORIZER, Type::object(PATH_CHECK), path),
            with_string(
                "group",
                "authorizer_group",
                AUTHORIZER,
                Type::object(GROUP_CHECK),
                |_, arguments| {
                    let principal = downcast::<Principal>(&arguments[0])?.clone();
                    Ok(Value::opaque(GroupCheck { principal, group: arguments[1].as_text()?.to_string() }))
                },
            ),
            Function::new(
                "serviceAccount",
                vec![Overload::member(
                    "authorizer_serviceaccount",
                    [Type::object(AUTHORIZER), Type::String, Type::String],
                    Type::object(AUTHORIZER),
                    service_account,
                )],
            ),
            with_string(
                "resource",
                "groupcheck_resource",
                GROUP_CHECK,
                Type::object(RESOURCE_CHECK),
                resource,
            ),
            narrowing("subresource", "resourcecheck_subresource", |_, arguments| {
                narrowed(arguments, |resource, text| resource.subresource = text)
            }),
            narrowing("namespace", "resourcecheck_namespace", |_, arguments| {
                narrowed(arguments, |resource, text| resource.namespace = text)
            }),
            narrowing("name", "resourcecheck_name", |_, arguments| {
                narrowed(arguments, |resource, text| resource.name = text)
            }),
            narrowing("fieldSelector", "authorizer_fieldselector", |_, arguments| {
                narrowed(arguments, |resource, text| resource.field_selector = text)
            }),
            narrowing("labelSelector", "authorizer_labelselector", |_, arguments| {
                narrowed(arguments, |resource, text| resource.label_selector = text)
            }),
            Function::new(
                "check",
                vec![
                    Overload::member(
                        "pathcheck_check",
                        [Type::object(PATH_CHECK), Type::String],
                        Type::object(DECISION),
                        check,
                    ),
                    Overload::member(
                        "resourcecheck_check",
                        [Type::object(RESOURCE_CHECK), Type::String],
                        Type::object(DECISION),
                        check,
                    ),
                ],
            ),
            of_decision("errored", "decision_errored", Type::Bool, |_, arguments| {
                Ok(Value::Bool(downcast::<Decision>(&arguments[0])?.0.error.is_some()))
            }),
            of_decision("error", "decision_error", Type::String, |context, arguments| {
                charged_string(
                    context,
                    downcast::<Decision>(&arguments[0])?.0.error.clone().unwrap_or_default(),
                )
            }),
            of_decision("allowed", "decision_allowed", Type::Bool, |_, arguments| {
                Ok(Value::Bool(downcast::<Decision>(&arguments[0])?.0.allowed))
            }),
            of_decision("reason", "decision_reason", Type::String, |context, arguments| {
                charged_string(context, downcast::<Decision>(&arguments[0])?.0.reason.clone())
            }),
        ],
        ..Library::default()
    }
}

fn downcast<'a, T: Opaque>(value: &'a Value<'_>) -> Result<&'a T, Error> {
    value.downcast::<T>().ok_or_else(Error::no_such_overload)
}

fn path<'v>(_: &mut Context<'_>, arguments: &[Value<'v>]) -> Result<Value<'v>, Error> {
    let principal = downcast::<Principal>(&arguments[0])?.clone();
    let path = arguments[1].as_text()?;
    if path.trim().is_empty() {
        return Err(Error::new("path must not be empty"));
    }
    Ok(Value::opaque(PathCheck { principal, path: path.to_string() }))
}

fn service_account<'v>(_: &mut Context<'_>, arguments: &[Value<'v>]) -> Result<Value<'v>, Error> {
    let principal = downcast::<Principal>(&arguments[0])?;
    let namespace = arguments[1].as_text()?;
    let name = arguments[2].as_text()?;
    if !names::dns_subdomain(name, false).is_empty() {
        return Err(Error::new("Invalid service account name"));
    }
    if !names::dns_label(namespace, false).is_empty() {
        return Err(Error::new("Invalid service account namespace"));
    }

    let user = User {
        name: format!("system:serviceaccount:{}:{}", &**namespace, &**name),
        groups: vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{}", &**namespace)],
        ..User::default()
    };
    Ok(Value::opaque(Principal { authorizer: principal.authorizer.clone(), user: Arc::new(user) }))
}

fn resource<'v>(_: &mut Context<'_>, arguments: &[Value<'v>]) -> Result<Value<'v>, Error> {
    let check = downcast::<GroupCheck>(&arguments[0])?;
    let resource = arguments[1].as_text()?;
    if resource.trim().is_empty() {
        return Err(Error::new("resource must not be empty"));
    }
    let resource =
        Resource { group: check.group.clone(), resource: resource.to_string(), ..Resource::default() };
    Ok(Value::opaque(ResourceCheck { principal: check.principal.clone(), resource }))
}

fn narrowed<'v>(arguments: &[Value<'v>], set: fn(&mut Resource, String)) -> Result<Value<'v>, Error> {
    let check = downcast::<ResourceCheck>(&arguments[0])?;
    let mut resource = check.resource.clone();
    set(&mut resource, arguments[1].as_text()?.to_string());
    Ok(Value::opaque(ResourceCheck { principal: check.principal.clone(), resource }))
}

fn check<'v>(_: &mut Context<'_>, arguments: &[Value<'v>]) -> Result<Value<'v>, Error> {
    let verb = arguments[1].as_text()?.to_string();
    let (principal, asked) = if let Some(check) = arguments[0].downcast::<PathCheck>() {
        (&check.principal, Asked::Path { path: check.path.clone(), verb })
    } else {
        let check = downcast::<ResourceCheck>(&arguments[0])?;
        (&check.principal, Asked::Resource(check.resource.clone(), verb))
    };
    Ok(Value::opaque(Decision(principal.authorizer.authorize(&principal.user, &asked))))
}
