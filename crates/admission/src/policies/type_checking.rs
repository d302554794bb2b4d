//! Computes `status.typeChecking`: the type errors of a policy's validations against the kinds that it matches.
//!
//! The warnings only inform the policy's author. Requests are evaluated without these types.

use coffer_auth::ports::{Objects, ServedResource};
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::schemas::declared_type;
use coffer_lang::cel::types::Type;
use coffer_types::Value;

use super::params::ParamResource;
use super::policy::param_kind;
use crate::expressions::compile::{Purpose, declare_variable, environment, variable_type, with_variables};

/// The maximum number of kinds that one policy is checked against, as upstream.
const MAX_KINDS: usize = 10;
/// The total size after which the warnings of one policy are cut off, because they are stored in its status.
const MAX_WARNING_BYTES: usize = 128 << 10;

/// Returns the `expressionWarnings` of a ValidatingAdmissionPolicy, given the schemas that are served now.
pub fn warnings(policy: &Value, objects: &dyn Objects) -> Vec<Value> {
    let served = objects.versions();
    let rules = policy.items_at(&["spec", "matchConstraints", "resourceRules"]);
    let mut kinds: Vec<_> = served
        .iter()
        .filter(|resource| rules.iter().any(|rule| names_resource(rule, resource)))
        .take(MAX_KINDS)
        .map(|resource| (resource, typed_environment(policy, resource, objects)))
        .collect();
    kinds.sort_by_key(|(resource, _)| (&resource.name.group, &resource.version, &resource.kind));

    let mut warnings = Vec::new();
    let mut remaining_bytes = MAX_WARNING_BYTES;
    for (index, validation) in policy.items_at(&["spec", "validations"]).iter().enumerate() {
        for field in ["expression", "messageExpression"] {
            let expression = validation.str_at(&[field]);
            if expression.is_empty() || remaining_bytes == 0 {
                continue;
            }

            let mut warning = type_errors(expression, &kinds);
            let kept = warning.floor_char_boundary(remaining_bytes);
            remaining_bytes = remaining_bytes.saturating_sub(warning.len());
            warning.truncate(kept);

            if !warning.is_empty() {
                let path = format!("spec.validations[{index}].{field}");
                warnings.push(Value::from([("fieldRef", path), ("warning", warning)]));
            }
        }
    }
    warnings
}

/// Checks an expression against each kind, and returns one paragraph for each kind that it does not fit.
fn type_errors(expression: &str, kinds: &[(&ServedResource, Environment)]) -> String {
    let errors = kinds.iter().filter_map(|(resource, environment)| {
        let issues = environment.check(expression).err()?;
        Some(format!("{}/{}, Kind={}: {issues}\n", resource.name.group, resource.version, resource.kind))
    });
    errors.collect::<Vec<_>>().join("\n")
}

/// Whether a rule names a resource explicitly. Wildcards and subresources do not count.
fn names_resource(rule: &Value, resource: &ServedResource) -> bool {
    let lists =
        |field: &str, value: &str| rule.items_at(&[field]).iter().any(|item| item.as_str() == Some(value));
    lists("apiGroups", &resource.name.group)
        && lists("apiVersions", &resource.version)
        && lists("resources", &resource.name.resource)
}

/// Builds the environment in which `object` has the schema of `resource`, and `params` that of the `paramKind`.
fn typed_environment(policy: &Value, resource: &ServedResource, objects: &dyn Objects) -> Environment {
    // As upstream, type names get a number, so that two kinds of the same name remain different types.
    let schema_type = |resource: &ServedResource, number: u8| {
        declared_type(&objects.schema(resource)?, true, &format!("{}{number}", resource.kind))
    };

    let param_kind = param_kind(policy);
    let mut base = environment(param_kind.is_some(), Purpose::Decision).clone();
    if let Some(object) = schema_type(resource, 1) {
        base.declare("object", object.clone());
        base.declare("oldObject", object);
    }
    if let Some(kind) = param_kind
        && let Ok(param_resource) = ParamResource::find(objects, &kind)
        && let Some(params) = schema_type(&param_resource.served, 2)
    {
        base.declare("params", params);
    }

    let mut variables = Vec::new();
    for variable in policy.items_at(&["spec", "variables"]) {
        let checked = with_variables(&base, &variables).check(variable.str_at(&["expression"]));
        let cel_type = checked.map_or(Type::Dyn, |checked| variable_type(checked.result_type()));
        declare_variable(&mut variables, variable.str_at(&["name"]), cel_type);
    }
    with_variables(&base, &variables)
}
