//! The parsed forms of policies and their bindings, which are shared by all requests.

use std::sync::OnceLock;

use coffer_lang::label_selector::LabelSelector;
use coffer_types::Value;
use coffer_types::meta::{GroupVersionKind, Meta as _, split_api_version};

use crate::expressions::conditions::Conditions;
use crate::matching::Constraints;

/// The API group of policies and bindings.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// The compiled CEL expressions of a policy. Mutating and validating policies each implement this, and share the rest
/// of [`Policy`].
pub(super) trait Evaluator: Send + Sync + 'static {
    /// The plural name of the resource that stores this kind of policy.
    const POLICIES: &'static str;
    /// The plural name of the resource that stores its bindings.
    const BINDINGS: &'static str;

    /// Compiles the expressions of a policy's `spec`.
    fn compile(spec: &Value) -> Self;
}

/// A MutatingAdmissionPolicy or a ValidatingAdmissionPolicy.
///
/// Its expressions are compiled when a request first needs them, so a policy without bindings costs nothing.
pub(super) struct Policy<E> {
    pub(super) name: String,
    /// The policy's `matchConstraints`, or the configuration error to report if they are incomplete.
    pub(super) constraints: Result<Constraints, String>,
    pub(super) param_kind: Option<GroupVersionKind>,
    /// Whether errors admit the request, as `failurePolicy: Ignore` specifies.
    pub(super) fails_open: bool,
    spec: Value,
    evaluator: OnceLock<E>,
    conditions: OnceLock<Option<Conditions>>,
}

impl<E: Evaluator> Policy<E> {
    pub(super) fn of(policy: &Value) -> Self {
        let spec = policy.get("spec").cloned().unwrap_or_else(Value::object);
        let constraints = match spec.present("matchConstraints") {
            Some(constraints) => parse_constraints(constraints),
            None => Err("policy contained no match constraints, a required field".to_owned()),
        };

        Self {
            name: policy.name().to_owned(),
            constraints,
            param_kind: param_kind(policy),
            fails_open: spec.str_at(&["failurePolicy"]) == "Ignore",
            spec,
            evaluator: OnceLock::new(),
            conditions: OnceLock::new(),
        }
    }

    pub(super) fn evaluator(&self) -> &E {
        self.evaluator.get_or_init(|| E::compile(&self.spec))
    }

    pub(super) fn conditions(&self) -> Option<&Conditions> {
        self.conditions.get_or_init(|| Conditions::of(&self.spec)).as_ref()
    }
}

/// Returns a policy's `paramKind`, if the policy takes parameters.
pub(super) fn param_kind(policy: &Value) -> Option<GroupVersionKind> {
    let kind = policy.get("spec")?.present("paramKind")?;
    let (group, version) = split_api_version(kind.str_at(&["apiVersion"]));
    Some(GroupVersionKind::new(group, version, kind.str_at(&["kind"])))
}

/// One of a binding's `validationActions`, which say what happens when a validation fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Deny,
    Warn,
    Audit,
}

impl Action {
    fn parse(name: &str) -> Option<Self> {
        [Self::Deny, Self::Warn, Self::Audit].into_iter().find(|action| action.as_str() == name)
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "Deny",
            Self::Warn => "Warn",
            Self::Audit => "Audit",
        }
    }
}

/// The binding that puts a policy into effect, for certain requests and with certain parameters.
pub(super) struct Binding {
    pub(super) name: String,
    pub(super) policy_name: String,
    /// The binding's `matchResources`. Without them, it applies to every request that the policy matches.
    pub(super) constraints: Option<Result<Constraints, String>>,
    pub(super) params: Option<ParamRef>,
    /// The `validationActions`, which say what follows from a failed validation. The binding of a mutating policy has
    /// none.
    pub(super) actions: Vec<Action>,
}

/// A binding's `paramRef`, which selects parameter objects either by name or by labels.
pub(super) struct ParamRef {
    pub(super) name: String,
    /// If this is empty, namespaced parameters are read from the namespace of the request.
    pub(super) namespace: String,
    pub(super) selector: Option<Result<LabelSelector, String>>,
    /// Whether it is an error that no object matches, as `parameterNotFoundAction: Deny` specifies.
    pub(super) is_required: bool,
}

impl Binding {
    pub(super) fn of(binding: &Value) -> Self {
        let spec = binding.get("spec").unwrap_or(&Value::Null);
        let actions = spec.items_at(&["validationActions"]).iter().filter_map(Value::as_str);
        Self {
            name: binding.name().to_owned(),
            policy_name: spec.str_at(&["policyName"]).to_owned(),
            constraints: spec.present("matchResources").map(parse_constraints),
            params: spec.present("paramRef").map(ParamRef::of),
            actions: actions.filter_map(Action::parse).collect(),
        }
    }
}

impl ParamRef {
    fn of(reference: &Value) -> Self {
        let parse_selector =
            |selector| LabelSelector::from_object(Some(selector)).map_err(|error| error.to_string());
        Self {
            name: reference.str_at(&["name"]).to_owned(),
            namespace: reference.str_at(&["namespace"]).to_owned(),
            selector: reference.present("selector").map(parse_selector),
            is_required: reference.str_at(&["parameterNotFoundAction"]) == "Deny",
        }
    }
}

/// Parses `matchConstraints` or `matchResources`. Defaulting sets both selectors, so a missing one is an error.
fn parse_constraints(constraints: &Value) -> Result<Constraints, String> {
    for (field, selector) in [("namespaceSelector", "namespace"), ("objectSelector", "object")] {
        if constraints.present(field).is_none() {
            return Err(format!(
                "a nil {selector} selector was passed, please ensure selectors are initialized properly"
            ));
        }
    }
    Ok(Constraints::of_policy(constraints))
}
