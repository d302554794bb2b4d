//! What one mutation of a policy makes of an object.

use coffer_auth::ports::Forms;
use coffer_auth::ports::MAX_BODY;
use coffer_lang::cel::types::Type;
use coffer_lang::cel::{limits, mutation, patches};
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::{Value, fields, patch};

use super::policy::Evaluator;
use crate::expressions::compile::Purpose;
use crate::expressions::evaluation::{Scope, Seen, Set};

/// Largest object that a mutation may leave, in bytes of JSON: the largest request, all of it turned into base64.
/// Each mutation can double an object.
const LARGEST: usize = MAX_BODY / 3 * 4;

/// `patchType`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PatchType {
    ApplyConfiguration,
    JsonPatch,
}

impl PatchType {
    pub(super) const ALL: [Self; 2] = [Self::ApplyConfiguration, Self::JsonPatch];

    pub(super) fn of(mutation: &Value) -> Option<Self> {
        Self::ALL.into_iter().find(|one| one.name() == mutation.str_at(&["patchType"]))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ApplyConfiguration => "ApplyConfiguration",
            Self::JsonPatch => "JSONPatch",
        }
    }

    /// The field of a mutation that holds the expression.
    pub(super) fn field(self) -> &'static str {
        match self {
            Self::ApplyConfiguration => "applyConfiguration",
            Self::JsonPatch => "jsonPatch",
        }
    }

    /// What the expression evaluates to.
    pub(super) fn result(self) -> Type {
        match self {
            Self::ApplyConfiguration => Type::object(patches::OBJECT),
            Self::JsonPatch => Type::list(Type::object(patches::JSON_PATCH)),
        }
    }
}

/// The expressions of a policy, compiled.
pub(super) struct Mutator {
    scope: Scope,
    pub(super) mutations: Vec<Mutation>,
    /// `reinvocationPolicy: IfNeeded`.
    pub(super) if_needed: bool,
}

/// One mutation. It has a budget of its own, and its variables see the object as it does.
pub(super) struct Mutation(PatchType, Set);

/// Why a mutation was not made.
pub(super) enum Failure {
    /// The failure policy decides.
    Invalid(String),
    /// A JSON patch has made what is no such object: 500, whatever the policy.
    Undecodable(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl Evaluator for Mutator {
    const RESOURCES: [&'static str; 2] = ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"];

    fn of(spec: &Value) -> Self {
        let scope = Scope::new(spec.present("paramKind").is_some(), spec.items_at(&["variables"]));
        let mutations = spec.items_at(&["mutations"]).iter().map(|mutation| {
            // One of a type that is not known has no such expression, and fails when it is asked.
            let kind = PatchType::of(mutation).unwrap_or(PatchType::JsonPatch);
            let expression = mutation.str_at(&[kind.field(), "expression"]);
            Mutation(kind, scope.set(Purpose::Mutating, &[kind.result()], [Some(expression)]))
        });
        Self {
            mutations: mutations.collect(),
            if_needed: spec.str_at(&["reinvocationPolicy"]) == "IfNeeded",
            scope,
        }
    }
}

impl Mutator {
    /// The object that is `seen`, which is of `kind`, after a mutation and with defaults.
    pub(super) fn mutate(
        &self,
        mutation: &Mutation,
        seen: &Seen<'_>,
        forms: &dyn Forms,
        kind: &GroupVersionKind,
    ) -> Result<Value, Failure> {
        let mut change = self.evaluate(mutation, seen)?;
        let told = |why| told(seen, why);
        let unchanged = || seen.object.cloned().unwrap_or_default();
        let mut mutated = match mutation.0 {
            PatchType::ApplyConfiguration => {
                change.set_type(&kind.api_version(), &kind.kind);
                let merged = fields::overlay(forms.schema(kind), unchanged(), &change);
                let merged =
                    merged.map_err(|why| format!("error applying patch: {}", told(why.to_string())))?;
                forms.decode(&merged, kind).map_err(told)?.0
            }
            PatchType::JsonPatch => {
                let mut patched = unchanged();
                match patch::json::apply(&mut patched, &change) {
                    Ok(()) => {}
                    Err(error) if error.is_failed_test() => patched = unchanged(),
                    Err(error) => return Err(format!("JSON Patch: {}", told(error.to_string())).into()),
                }
                let (object, unknown) =
                    forms.decode(&patched, kind).map_err(told).map_err(Failure::Undecodable)?;
                if !unknown.is_empty() {
                    return Err(Failure::Undecodable(format!(
                        "strict decoding error: {}",
                        told(unknown.join(", "))
                    )));
                }
                object
            }
        };
        forms.default(&mut mutated, kind);
        if LARGEST < size(&mutated) {
            return Err(format!("the mutated object is larger than {LARGEST} bytes").into());
        }
        Ok(mutated)
    }

    fn evaluate(&self, Mutation(kind, expression): &Mutation, seen: &Seen<'_>) -> Result<Value, String> {
        let (mut outcomes, _) = expression.run(&self.scope, seen, true, limits::PER_OBJECT)?;
        let value = outcomes.pop().flatten().ok_or("the mutation has no expression")??;
        match kind {
            PatchType::ApplyConfiguration => mutation::apply_configuration(&value),
            PatchType::JsonPatch => mutation::json_patch(&value),
        }
        .map_err(|why| told(seen, why))
    }
}

/// What the client may know of a fault of a patch, whose paths and names can be made of what it has read.
fn told(seen: &Seen<'_>, why: String) -> String {
    if seen.secret { "<content redacted>".to_owned() } else { why }
}

/// Bytes of a tree as JSON, near enough for a limit.
fn size(tree: &Value) -> usize {
    2 + match tree {
        Value::String(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(members) => members.iter().map(|(name, member)| name.len() + 4 + size(member)).sum(),
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => 0,
    }
}
