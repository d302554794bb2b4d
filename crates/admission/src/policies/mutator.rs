//! Evaluates one mutation of a MutatingAdmissionPolicy, and applies the resulting patch to the object.

use coffer_auth::ports::{Forms, MAX_BODY};
use coffer_lang::cel::types::Type;
use coffer_lang::cel::{limits, mutation, patches};
use coffer_types::meta::{GroupVersionKind, Meta as _};
use coffer_types::{Value, fields, patch};

use super::policy::Evaluator;
use crate::expressions::compile::Purpose;
use crate::expressions::evaluation::{AuthorizerAccess, ExpressionSet, Input, Scope};

/// The maximum size of a mutated object, in bytes of JSON. Without a limit, each mutation could double the object.
/// This is the size of the largest request if all of it were encoded as base64.
const MAX_OBJECT_SIZE: usize = MAX_BODY / 3 * 4;

/// The `patchType` of a mutation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PatchType {
    ApplyConfiguration,
    JsonPatch,
}

impl PatchType {
    pub(super) const ALL: [Self; 2] = [Self::ApplyConfiguration, Self::JsonPatch];

    pub(super) fn of(mutation: &Value) -> Option<Self> {
        Self::ALL.into_iter().find(|patch_type| patch_type.name() == mutation.str_at(&["patchType"]))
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

    /// The CEL type that the mutation's expression must evaluate to.
    pub(super) fn result(self) -> Type {
        match self {
            Self::ApplyConfiguration => Type::object(patches::OBJECT),
            Self::JsonPatch => Type::list(Type::object(patches::JSON_PATCH)),
        }
    }
}

/// The compiled variables and mutations of one MutatingAdmissionPolicy.
pub(super) struct Mutator {
    scope: Scope,
    pub(super) mutations: Vec<Mutation>,
    /// Whether the policy runs again after a later mutation has changed the object.
    pub(super) reinvoke_if_needed: bool,
}

/// One compiled mutation. It has its own cost budget, and the variables are evaluated again for it.
pub(super) struct Mutation {
    patch_type: PatchType,
    expression: ExpressionSet,
}

/// Why a mutation could not be applied.
pub(super) enum Failure {
    /// The expression or its patch failed. The policy's `failurePolicy` decides whether the request is denied.
    Invalid(String),
    /// A JSON patch produced an object that does not fit its kind. The request fails with 500 under any policy.
    Undecodable(String),
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self::Invalid(error)
    }
}

impl Evaluator for Mutator {
    const POLICIES: &'static str = "mutatingadmissionpolicies";
    const BINDINGS: &'static str = "mutatingadmissionpolicybindings";

    fn compile(spec: &Value) -> Self {
        let scope = Scope::new(spec.present("paramKind").is_some(), spec.items_at(&["variables"]));
        let mutations = spec.items_at(&["mutations"]).iter().map(|mutation| {
            // An unknown `patchType` is read as `JSONPatch`. Without `jsonPatch.expression`, it fails when it runs.
            let patch_type = PatchType::of(mutation).unwrap_or(PatchType::JsonPatch);
            let source = mutation.str_at(&[patch_type.field(), "expression"]);
            let expression = scope.compile(Purpose::Mutation, &[patch_type.result()], [Some(source)]);
            Mutation { patch_type, expression }
        });

        Self {
            mutations: mutations.collect(),
            reinvoke_if_needed: spec.str_at(&["reinvocationPolicy"]) == "IfNeeded",
            scope,
        }
    }
}

impl Mutator {
    /// Applies one mutation to `input.object`, which is of `kind`, and returns the result with defaults filled in.
    pub(super) fn mutate(
        &self,
        mutation: &Mutation,
        input: &Input<'_>,
        forms: &dyn Forms,
        kind: &GroupVersionKind,
    ) -> Result<Value, Failure> {
        let patch = self.evaluate(mutation, input)?;
        let mut mutated = match mutation.patch_type {
            PatchType::ApplyConfiguration => apply_configuration(patch, input, forms, kind)?,
            PatchType::JsonPatch => apply_json_patch(&patch, input, forms, kind)?,
        };
        forms.default(&mut mutated, kind);

        if MAX_OBJECT_SIZE < approximate_size(&mutated) {
            return Err(format!("the mutated object is larger than {MAX_OBJECT_SIZE} bytes").into());
        }
        Ok(mutated)
    }

    /// Evaluates the expression of a mutation, and returns the patch that it describes.
    fn evaluate(
        &self,
        Mutation { patch_type, expression }: &Mutation,
        input: &Input<'_>,
    ) -> Result<Value, String> {
        let (mut outcomes, _) =
            expression.evaluate(&self.scope, input, AuthorizerAccess::Granted, limits::PER_OBJECT)?;
        let value = outcomes.pop().flatten().ok_or("the mutation has no expression")??;

        let patch = match patch_type {
            PatchType::ApplyConfiguration => mutation::apply_configuration(&value),
            PatchType::JsonPatch => mutation::json_patch(&value),
        };
        patch.map_err(|error| redact(input, error))
    }
}

/// Merges a partial object into the input's object, by the rules of server-side apply.
fn apply_configuration(
    mut partial: Value,
    input: &Input<'_>,
    forms: &dyn Forms,
    kind: &GroupVersionKind,
) -> Result<Value, String> {
    partial.set_type(&kind.api_version(), &kind.kind);
    let original = input.object.cloned().unwrap_or_default();
    let merged = fields::overlay(forms.schema(kind), original, &partial)
        .map_err(|error| format!("error applying patch: {}", redact(input, error.to_string())))?;

    let (object, _unknown_fields) =
        forms.decode(&merged, kind).map_err(|error| redact(input, error.to_string()))?;
    Ok(object)
}

/// Applies a JSON patch to the input's object. A failed `test` operation leaves the object unchanged, without an error.
fn apply_json_patch(
    operations: &Value,
    input: &Input<'_>,
    forms: &dyn Forms,
    kind: &GroupVersionKind,
) -> Result<Value, Failure> {
    let original = || input.object.cloned().unwrap_or_default();
    let mut patched = original();
    match patch::json::apply(&mut patched, operations) {
        Ok(()) => {}
        Err(error) if error.is_failed_test() => patched = original(),
        Err(error) => return Err(format!("JSON Patch: {}", redact(input, error.to_string())).into()),
    }

    let (object, unknown_fields) = forms
        .decode(&patched, kind)
        .map_err(|error| Failure::Undecodable(redact(input, error.to_string())))?;
    if !unknown_fields.is_empty() {
        let fields = redact(input, unknown_fields.join(", "));
        return Err(Failure::Undecodable(format!("strict decoding error: {fields}")));
    }
    Ok(object)
}

/// Hides the error of a patch if the expression could read a Secret, whose values may be in the
/// patch's paths and names.
fn redact(input: &Input<'_>, error: String) -> String {
    if input.has_secret { "<content redacted>".to_owned() } else { error }
}

/// Estimates the size of a value as JSON, closely enough to enforce a limit.
fn approximate_size(value: &Value) -> usize {
    2 + match value {
        Value::String(string) => string.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(approximate_size).sum(),
        Value::Object(members) => {
            members.iter().map(|(name, member)| name.len() + 4 + approximate_size(member)).sum()
        }
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => 0,
    }
}
