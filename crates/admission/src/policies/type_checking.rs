//! `status.typeChecking`: what the validations of a policy get wrong about the kinds that it names.
//!
//! Requests are evaluated without these types; the warnings are for the author.

use coffer_auth::ports::{Objects, ServedResource};
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::schemas::declared_type;
use coffer_lang::cel::types::Type;
use coffer_types::Value;

use super::params::ParamResource;
use super::policy::param_kind;
use crate::expressions::compile::{Purpose, environment, take_over, variable_type, with_variables};

/// Most kinds that one policy is checked against, as upstream.
const MOST_KINDS: usize = 10;
/// Bytes after which the warnings of one policy are cut off: they have to be stored with it.
const LONGEST: usize = 128 << 10;

/// The `expressionWarnings` of a ValidatingAdmissionPolicy, by what is served now.
pub fn warnings(policy: &Value, objects: &dyn Objects) -> Vec<Value> {
    let served = objects.versions();
    let rules = policy.items_at(&["spec", "matchConstraints", "resourceRules"]);
    let named = served.iter().filter(|resource| rules.iter().any(|rule| names(rule, resource)));
    let mut kinds: Vec<_> = named.take(MOST_KINDS).map(|one| (one, typed(policy, one, objects))).collect();
    kinds.sort_by_key(|(one, _)| (&one.name.group, &one.version, &one.kind));
    let (mut warnings, mut room) = (Vec::new(), LONGEST);
    for (index, validation) in policy.items_at(&["spec", "validations"]).iter().enumerate() {
        for field in ["expression", "messageExpression"] {
            let expression = validation.str_at(&[field]);
            let faults = kinds.iter().filter(|_| 0 < room && !expression.is_empty()).filter_map(
                |(one, environment)| {
                    let issues = environment.check(expression).err()?;
                    Some(format!("{}/{}, Kind={}: {issues}\n", one.name.group, one.version, one.kind))
                },
            );
            let mut warning = faults.collect::<Vec<_>>().join("\n");
            let kept = warning.floor_char_boundary(room);
            room = room.saturating_sub(warning.len());
            warning.truncate(kept);
            if !warning.is_empty() {
                let place = format!("spec.validations[{index}].{field}");
                warnings.push(Value::from([("fieldRef", place), ("warning", warning)]));
            }
        }
    }
    warnings
}

/// Whether a rule names a resource; wildcards and subresources name none.
fn names(rule: &Value, resource: &ServedResource) -> bool {
    let has =
        |field: &str, text: &str| rule.items_at(&[field]).iter().any(|item| item.as_str() == Some(text));
    has("apiGroups", &resource.name.group)
        && has("apiVersions", &resource.version)
        && has("resources", &resource.name.resource)
}

/// What the policy's expressions can use when the object is one of `resource`.
fn typed(policy: &Value, resource: &ServedResource, objects: &dyn Objects) -> Environment {
    // Numbered, as upstream: two kinds of one name are two types.
    let declared = |resource: &ServedResource, number: u8| {
        declared_type(&objects.schema(resource)?, true, &format!("{}{number}", resource.kind))
    };
    let params = param_kind(policy);
    let mut plain = environment(params.is_some(), Purpose::Deciding).clone();
    if let Some(object) = declared(resource, 1) {
        plain.declare("object", object.clone());
        plain.declare("oldObject", object);
    }
    if let Some(params) =
        params.and_then(|kind| declared(&ParamResource::find(objects, &kind).ok()?.served, 2))
    {
        plain.declare("params", params);
    }
    let mut known = Vec::new();
    for variable in policy.items_at(&["spec", "variables"]) {
        let checked = with_variables(&plain, &known).check(variable.str_at(&["expression"]));
        let cel = checked.map_or(Type::Dyn, |checked| variable_type(checked.result_type()));
        take_over(&mut known, variable.str_at(&["name"]), cel);
    }
    with_variables(&plain, &known)
}
