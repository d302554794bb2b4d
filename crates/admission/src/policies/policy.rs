//! Policies and their bindings, read once.

use std::sync::OnceLock;

use coffer_lang::label_selector::LabelSelector;
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _, split_api_version};

use crate::expressions::conditions::Conditions;
use crate::matching::Constraints;

/// The group of policies and bindings.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// What one kind of policy does, compiled.
pub(super) trait Evaluator: Send + Sync + 'static {
    /// The plurals of its policies and of their bindings.
    const RESOURCES: [&'static str; 2];

    /// Compiles the expressions of a policy's `spec`.
    fn of(spec: &Value) -> Self;
}

/// A Mutating- or ValidatingAdmissionPolicy.
pub(super) struct Policy<E> {
    pub(super) name: String,
    /// Which requests it is about, or why nobody knows.
    pub(super) constraints: Result<Constraints, String>,
    /// The kind of its parameters.
    pub(super) param_kind: Option<GroupVersionKind>,
    /// `failurePolicy: Ignore`.
    pub(super) fails_open: bool,
    spec: Value,
    /// Compiled when a request first needs it: a policy without bindings costs nothing.
    evaluator: OnceLock<E>,
    conditions: OnceLock<Option<Conditions>>,
}

impl<E: Evaluator> Policy<E> {
    pub(super) fn of(policy: &Value) -> Self {
        let nothing = Value::object();
        let spec = policy.get("spec").unwrap_or(&nothing);
        let constraints = match spec.present("matchConstraints") {
            Some(constraints) => constraints_of(constraints),
            None => Err("policy contained no match constraints, a required field".to_owned()),
        };
        Self {
            name: policy.name().to_owned(),
            constraints,
            param_kind: param_kind(policy),
            fails_open: spec.str_at(&["failurePolicy"]) == "Ignore",
            spec: spec.clone(),
            evaluator: OnceLock::new(),
            conditions: OnceLock::new(),
        }
    }

    pub(super) fn evaluator(&self) -> &E {
        self.evaluator.get_or_init(|| E::of(&self.spec))
    }

    pub(super) fn conditions(&self) -> Option<&Conditions> {
        self.conditions.get_or_init(|| Conditions::of(&self.spec)).as_ref()
    }
}

/// The kind of a policy's parameters.
pub(super) fn param_kind(policy: &Value) -> Option<GroupVersionKind> {
    let kind = policy.get("spec")?.present("paramKind")?;
    let (group, version) = split_api_version(kind.str_at(&["apiVersion"]));
    Some(GroupVersionKind::new(group, version, kind.str_at(&["kind"])))
}

/// What is done about a refused validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Deny,
    Warn,
    Audit,
}

impl Action {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "Deny",
            Self::Warn => "Warn",
            Self::Audit => "Audit",
        }
    }
}

/// A binding; that of a mutating policy has no actions.
pub(super) struct Binding {
    pub(super) name: String,
    pub(super) policy: String,
    /// Without any, all requests that the policy is about.
    pub(super) constraints: Option<Result<Constraints, String>>,
    pub(super) params: Option<ParamRef>,
    pub(super) actions: Vec<Action>,
}

/// Which parameters a binding takes.
pub(super) struct ParamRef {
    pub(super) name: String,
    /// "" is the namespace of the request.
    pub(super) namespace: String,
    pub(super) selector: Option<Result<LabelSelector, String>>,
    /// `parameterNotFoundAction: Deny`.
    pub(super) needed: bool,
}

impl Binding {
    pub(super) fn of(binding: &Value) -> Self {
        let nothing = Value::object();
        let spec = binding.get("spec").unwrap_or(&nothing);
        let actions = spec.get("validationActions").and_then(Value::as_array).unwrap_or_default();
        let actions = actions.iter().filter_map(|action| match action.as_str()? {
            "Deny" => Some(Action::Deny),
            "Warn" => Some(Action::Warn),
            "Audit" => Some(Action::Audit),
            _ => None,
        });
        let params = spec.present("paramRef").map(|params| ParamRef {
            name: params.str_at(&["name"]).to_owned(),
            namespace: params.str_at(&["namespace"]).to_owned(),
            selector: params.present("selector").map(|selector| {
                LabelSelector::from_object(Some(selector)).map_err(|error| error.to_string())
            }),
            needed: params.str_at(&["parameterNotFoundAction"]) == "Deny",
        });
        Self {
            name: binding.name().to_owned(),
            policy: spec.str_at(&["policyName"]).to_owned(),
            constraints: spec.present("matchResources").map(constraints_of),
            params,
            actions: actions.collect(),
        }
    }
}

fn constraints_of(constraints: &Value) -> Result<Constraints, String> {
    for (field, selector) in [("namespaceSelector", "namespace"), ("objectSelector", "object")] {
        if constraints.present(field).is_none() {
            return Err(format!(
                "a nil {selector} selector was passed, please ensure selectors are initialized properly"
            ));
        }
    }
    Ok(Constraints::of_policy(constraints))
}
