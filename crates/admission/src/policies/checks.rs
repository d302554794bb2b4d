//! Validates a policy's expressions when the policy is written, with upstream's messages and in upstream's order.

use coffer_lang::cel::declared::is_reserved;
use coffer_lang::cel::environment::Environment;
use coffer_lang::cel::types::Type;
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::names;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use super::mutator::PatchType;
use super::policy::param_kind;
use crate::expressions::compile::{
    Purpose, compile, declare_variable, environment, field_error, variable_type, with_variables,
};
use crate::expressions::conditions;

/// The maximum number of variables of one policy, because each is compiled with all before it. Upstream has no limit.
const MAX_VARIABLES: usize = 500;
/// The number of errors after which no more validations or mutations are compiled. An error can be far longer than
/// its expression.
const MAX_ERRORS: usize = 100;
const MAX_AUDIT_ANNOTATIONS: usize = 20;
/// The maximum length of an audit annotation's `valueExpression`, in bytes.
const MAX_ANNOTATION_EXPRESSION: usize = 5 * 1024;
/// The values that a validation's `reason` may have.
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];

/// Validates the conditions, variables, validations and audit annotations of a ValidatingAdmissionPolicy.
pub fn check_validating(policy: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let variables = check_conditions_and_variables(policy, &mut errors);
    let environment_for = |purpose| {
        let base = environment(param_kind(policy).is_some(), purpose);
        if variables.is_empty() { base.clone() } else { with_variables(base, &variables) }
    };
    let decisions = environment_for(Purpose::Decision);
    let messages = environment_for(Purpose::Message);

    let spec = Path::new("spec");
    let validations = spec_items(policy, "validations");
    if validations.is_empty() && spec_items(policy, "auditAnnotations").is_empty() {
        let detail = "validations or auditAnnotations must contain at least one item";
        errors.push(FieldError::required(&spec.child("validations"), detail));
        errors.push(FieldError::required(&spec.child("auditAnnotations"), detail));
        return errors;
    }

    for (index, validation) in validations.iter().enumerate() {
        if MAX_ERRORS < errors.len() {
            break;
        }
        let path = spec.child("validations").index(index);
        errors.extend(check_expression(validation, &decisions, &path));
        errors.extend(check_message_expression(validation, &messages, &path));
        errors.extend(check_message(validation, &path));
        errors.extend(check_reason(validation, &path));
    }

    check_audit_annotations(policy, &decisions, &mut errors);
    errors
}

/// Validates the conditions, variables, mutations and reinvocation policy of a MutatingAdmissionPolicy.
pub fn check_mutating(policy: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let variables = check_conditions_and_variables(policy, &mut errors);
    let environment =
        with_variables(environment(param_kind(policy).is_some(), Purpose::Mutation), &variables);

    let mutations = spec_items(policy, "mutations");
    let path = Path::of(&["spec", "mutations"]);
    if mutations.is_empty() {
        errors.push(FieldError::required(&path, "mutations must contain at least one item"));
    }
    for (index, mutation) in mutations.iter().enumerate() {
        if MAX_ERRORS < errors.len() {
            break;
        }
        check_mutation(mutation, &environment, &path.index(index), &mut errors);
    }

    let field = ["spec", "reinvocationPolicy"];
    errors.extend(check_enum(policy.str_at(&field), &["IfNeeded", "Never"], &Path::of(&field)));
    errors
}

fn spec_items<'p>(policy: &'p Value, field: &str) -> &'p [Value] {
    policy.items_at(&["spec", field])
}

fn check_enum(value: &str, supported: &[&str], path: &Path) -> Option<FieldError> {
    match value {
        "" => Some(FieldError::required(path, "")),
        _ => (!supported.contains(&value)).then(|| FieldError::not_supported(path, value, supported)),
    }
}

/// Checks that a mutation has a valid expression in the field of its `patchType`, and none in the other field.
fn check_mutation(mutation: &Value, environment: &Environment, path: &Path, errors: &mut FieldErrors) {
    let names = PatchType::ALL.map(PatchType::name);
    errors.extend(check_enum(mutation.str_at(&["patchType"]), &names, &path.child("patchType")));
    let Some(patch_type) = PatchType::of(mutation) else { return };

    let patch_path = path.child(patch_type.field());
    let rule = format!("be specified when patchType is {}", patch_type.name());
    match mutation.present(patch_type.field()).map(|patch| patch.str_at(&["expression"]).trim()) {
        None => errors.push(FieldError::required(&patch_path, format!("must {rule}"))),
        Some("") => errors.push(FieldError::required(&patch_path.child("expression"), "")),
        Some(expression) => {
            if let Err(error) = compile(environment, expression, &[patch_type.result()]) {
                errors.push(field_error(&patch_path.child("expression"), expression, error));
            }
        }
    }

    for other in PatchType::ALL.map(PatchType::field) {
        if other != patch_type.field() && mutation.present(other).is_some() {
            errors.push(FieldError::invalid(
                &path.child(other),
                &format!("{{{other}}}"),
                format!("must not {rule}"),
            ));
        }
    }
}

/// Checks the fields that both kinds of policy have, and returns the names and types of the variables.
fn check_conditions_and_variables(policy: &Value, errors: &mut FieldErrors) -> Vec<(String, Type)> {
    let spec = Path::new("spec");
    let base = environment(param_kind(policy).is_some(), Purpose::Decision);
    errors.extend(conditions::check(
        spec_items(policy, "matchConditions"),
        &spec.child("matchConditions"),
        base,
    ));
    check_variables(spec_items(policy, "variables"), base, &spec.child("variables"), errors)
}

/// Compiles each variable with those before it, and returns their names and types. One that fails has the type `dyn`.
fn check_variables(
    variables: &[Value],
    base: &Environment,
    path: &Path,
    errors: &mut FieldErrors,
) -> Vec<(String, Type)> {
    if MAX_VARIABLES < variables.len() {
        errors.push(FieldError::too_many(path, variables.len(), MAX_VARIABLES));
    }

    let mut declared = Vec::new();
    for (index, variable) in variables.iter().enumerate().take(MAX_VARIABLES) {
        let path = path.index(index);
        let name = variable.str_at(&["name"]);
        if name.trim().is_empty() {
            errors.push(FieldError::required(&path.child("name"), "name is not specified"));
        } else if !is_identifier(name) {
            errors.push(FieldError::invalid(&path.child("name"), name, "must be a valid CEL identifier"));
        }

        let expression = variable.str_at(&["expression"]);
        if expression.trim().is_empty() {
            errors.push(FieldError::required(&path.child("expression"), "expression is not specified"));
            continue;
        }
        let cel_type = match compile(&with_variables(base, &declared), expression, &[]) {
            Ok(program) => variable_type(program.result_type()),
            Err(error) => {
                errors.push(field_error(&path.child("expression"), expression, error));
                Type::Dyn
            }
        };
        declare_variable(&mut declared, name, cel_type);
    }
    declared
}

fn is_identifier(name: &str) -> bool {
    let starts_with_digit = name.starts_with(|first: char| first.is_ascii_digit());
    let is_one_word = name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric());
    is_one_word && !starts_with_digit && !is_reserved(name)
}

fn check_expression(validation: &Value, environment: &Environment, path: &Path) -> Option<FieldError> {
    let expression = validation.str_at(&["expression"]);
    let path = path.child("expression");
    if expression.trim().is_empty() {
        return Some(FieldError::required(&path, "expression is not specified"));
    }
    compile(environment, expression, &[Type::Bool]).err().map(|error| field_error(&path, expression, error))
}

fn check_message_expression(
    validation: &Value,
    environment: &Environment,
    path: &Path,
) -> Option<FieldError> {
    let expression = validation.str_at(&["messageExpression"]);
    if expression.is_empty() {
        return None;
    }

    let path = path.child("messageExpression");
    if expression.trim().is_empty() {
        return Some(FieldError::invalid(&path, expression, "must be non-empty if specified"));
    }
    compile(environment, expression, &[Type::String]).err().map(|error| field_error(&path, expression, error))
}

fn check_message(validation: &Value, path: &Path) -> Option<FieldError> {
    let message = validation.str_at(&["message"]);
    let detail = if !message.is_empty() && message.trim().is_empty() {
        "must be non-empty if specified"
    } else if message.trim().contains(['\n', '\r']) {
        "must not contain line breaks"
    } else {
        return None;
    };
    Some(FieldError::invalid(&path.child("message"), message, detail))
}

fn check_reason(validation: &Value, path: &Path) -> Option<FieldError> {
    let reason = validation.get("reason")?.as_str()?;
    (!REASONS.contains(&reason)).then(|| FieldError::not_supported(&path.child("reason"), reason, &REASONS))
}

fn check_audit_annotations(policy: &Value, environment: &Environment, errors: &mut FieldErrors) {
    let annotations = spec_items(policy, "auditAnnotations");
    let path = Path::new("spec").child("auditAnnotations");
    if MAX_AUDIT_ANNOTATIONS < annotations.len() {
        let detail = format!("must not have more than {MAX_AUDIT_ANNOTATIONS} auditAnnotations");
        errors.push(FieldError::invalid(&path, &Value::Array(annotations.to_vec()), detail));
    }

    for (index, annotation) in annotations.iter().enumerate() {
        let key = annotation.str_at(&["key"]);
        let key_path = path.index(index).child("key");
        check_annotation_key(key, policy.name(), &key_path, errors);
        errors.extend(check_value_expression(annotation, environment, &path.index(index)));
        if annotations[..index].iter().any(|earlier| earlier.str_at(&["key"]) == key) {
            errors.push(FieldError::duplicate(&key_path, key));
        }
    }
}

/// Checks that `POLICY/KEY`, under which an annotation appears in the audit log, is a qualified name.
fn check_annotation_key(key: &str, policy_name: &str, path: &Path, errors: &mut FieldErrors) {
    if policy_name.is_empty() {
        errors.push(FieldError::invalid(path, key, "requires metadata.name be non-empty"));
        return;
    }

    let qualified = format!("{policy_name}/{key}");
    for detail in names::is_qualified_name(&qualified) {
        errors.push(FieldError::invalid(path, qualified.as_str(), detail));
    }
}

fn check_value_expression(annotation: &Value, environment: &Environment, path: &Path) -> Option<FieldError> {
    let expression = annotation.str_at(&["valueExpression"]);
    let trimmed = expression.trim();
    let path = path.child("valueExpression");
    if trimmed.is_empty() {
        return Some(FieldError::required(&path, "valueExpression is not specified"));
    }
    if MAX_ANNOTATION_EXPRESSION < trimmed.len() {
        let detail = format!("must not exceed {MAX_ANNOTATION_EXPRESSION} bytes in length");
        return Some(FieldError::required(&path, detail));
    }

    let error = compile(environment, trimmed, &[Type::String, Type::Null]).err()?;
    Some(field_error(&path, expression, error))
}

#[cfg(test)]
mod tests {
    use coffer_types::codec::yaml;

    use super::*;

    fn check(spec: &str) -> Vec<String> {
        let policy = format!("{{metadata: {{name: config}}, spec: {spec}}}");
        let policy = yaml::decode_untyped(policy.as_bytes()).expect("YAML").object;
        check_validating(&policy).iter().map(ToString::to_string).collect()
    }

    /// Cases of upstream's TestValidateValidatingAdmissionPolicy.
    #[test]
    fn expressions_of_policies_are_checked_as_upstream() {
        let none = "Required value: validations or auditAnnotations must contain at least one item";
        let none = [format!("spec.validations: {none}"), format!("spec.auditAnnotations: {none}")];
        for (spec, expected) in [
            ("{}", &[&*none[0], &*none[1]][..]),
            ("{validations: [{expression: 'object.x < 100'}]}", &[]),
            (
                "{validations: [{expression: '  '}]}",
                &["spec.validations[0].expression: Required value: expression is not specified"],
            ),
            (
                "{validations: [{expression: 'true', reason: Unauthorized}]}",
                &["spec.validations[0].reason: Unsupported value: \"Unauthorized\": supported values: \"Forbidden\", \"Invalid\", \"RequestEntityTooLarge\""],
            ),
            (
                "{validations: [{expression: '1 + 1'}]}",
                &["spec.validations[0].expression: Invalid value: \"1 + 1\": must evaluate to bool but got int"],
            ),
            (
                "{validations: [{expression: 'request.userInfo.groups.map(g, [timestamp(g)])'}]}",
                &["spec.validations[0].expression: Invalid value: \"request.userInfo.groups.map(g, [timestamp(g)])\": must evaluate to bool but got list(list(google.protobuf.Timestamp))"],
            ),
            (
                "{variables: [{name: a, expression: '1'}, {name: a, expression: 'true'}], validations: [{expression: variables.a}]}",
                &[],
            ),
            (
                "{validations: [{expression: 'true', messageExpression: '0 == 0'}]}",
                &["spec.validations[0].messageExpression: Invalid value: \"0 == 0\": must evaluate to string but got bool"],
            ),
            (
                "{validations: [{expression: 'true', message: ' ', messageExpression: ' '}]}",
                &[
                    "spec.validations[0].messageExpression: Invalid value: \" \": must be non-empty if specified",
                    "spec.validations[0].message: Invalid value: \" \": must be non-empty if specified",
                ],
            ),
            (
                "{validations: [{expression: 'true', message: \"a\\nb\"}]}",
                &["spec.validations[0].message: Invalid value: \"a\\nb\": must not contain line breaks"],
            ),
            (
                "{auditAnnotations: [{key: a, valueExpression: 'true'}]}",
                &["spec.auditAnnotations[0].valueExpression: Invalid value: \"true\": must evaluate to one of [string null_type] but got bool"],
            ),
            (
                "{auditAnnotations: [{key: a, valueExpression: '''v'''}, {key: a, valueExpression: 'null'}]}",
                &["spec.auditAnnotations[1].key: Duplicate value: \"a\""],
            ),
            (
                "{matchConditions: [{expression: 'true'}], validations: [{expression: 'true'}]}",
                &["spec.matchConditions[0].name: Required value"],
            ),
            (
                "{variables: [{name: '    ', expression: 'true'}], validations: [{expression: 'true'}]}",
                &["spec.variables[0].name: Required value: name is not specified"],
            ),
            (
                "{variables: [{name: 4ever, expression: 'true'}], validations: [{expression: 'true'}]}",
                &["spec.variables[0].name: Invalid value: \"4ever\": must be a valid CEL identifier"],
            ),
            (
                "{variables: [{name: while, expression: 'true'}], validations: [{expression: 'true'}]}",
                &["spec.variables[0].name: Invalid value: \"while\": must be a valid CEL identifier"],
            ),
            (
                "{variables: [{name: a, expression: ''}], validations: [{expression: 'true'}]}",
                &["spec.variables[0].expression: Required value: expression is not specified"],
            ),
            (
                "{paramKind: {apiVersion: v1, kind: ConfigMap}, matchConditions: [{name: a, expression: 'params.x == 1'}],
                  validations: [{expression: 'params.x == 1 && authorizer.path(''/'').check(''get'').allowed()', messageExpression: 'params.y + ''!'''}]}",
                &[],
            ),
        ] {
            assert_eq!(check(spec), expected, "{spec}");
        }

        let long = "A".repeat(MAX_ANNOTATION_EXPRESSION + 1);
        let long = check(&format!("{{auditAnnotations: [{{key: a, valueExpression: '{long}'}}]}}"));
        let expected =
            "spec.auditAnnotations[0].valueExpression: Required value: must not exceed 5120 bytes in length";
        assert_eq!(long, [expected]);
    }

    /// For these cases, upstream's test gives only the beginning of the message.
    #[test]
    fn what_does_not_compile_is_refused_with_its_place() {
        for (spec, begins) in [
            (
                "{validations: [{expression: 'object.x in [1, 2, '}]}",
                "spec.validations[0].expression: Invalid value: \"object.x in [1, 2, \": compilation failed: ERROR: <input>:1:20: Syntax error: missing ']' at '<EOF>",
            ),
            (
                "{validations: [{expression: 'true', messageExpression: 'object.x in [1, 2, '}]}",
                "spec.validations[0].messageExpression: Invalid value: \"object.x in [1, 2, \": compilation failed: ERROR: <input>:1:20: Syntax error: missing ']' at '<EOF>",
            ),
            (
                "{auditAnnotations: [{key: a, valueExpression: 'object.x in [1, 2, '}]}",
                "spec.auditAnnotations[0].valueExpression: Invalid value: \"object.x in [1, 2, \": compilation failed: ERROR: <input>:1:19: Syntax error: missing ']' at '<EOF>",
            ),
            (
                "{auditAnnotations: [{key: '@', valueExpression: 'null'}]}",
                "spec.auditAnnotations[0].key: Invalid value: \"config/@\": name part must consist of alphanumeric characters",
            ),
            (
                "{variables: [{name: foo, expression: '114 + ''514'''}], validations: [{expression: 'true'}]}",
                "spec.variables[0].expression: Invalid value: \"114 + '514'\": compilation failed: ERROR: <input>:1:5: found no matching overload for '_+_' applied to '(int, string)",
            ),
            (
                "{variables: [{name: foo, expression: 1 + 1}, {name: bar, expression: variables.foo + 1}],
                  validations: [{expression: variables.foo > 1}, {expression: variables.replicas == 2}]}",
                "spec.validations[1].expression: Invalid value: \"variables.replicas == 2\": compilation failed: ERROR: <input>:1:10: undefined field 'replicas'",
            ),
            (
                "{variables: [{name: correct, expression: object}, {name: bar, expression: variables.foo + 1}, {name: foo, expression: 1 + 1}],
                  validations: [{expression: variables.foo > 1}]}",
                "spec.variables[1].expression: Invalid value: \"variables.foo + 1\": compilation failed: ERROR: <input>:1:10: undefined field 'foo'",
            ),
            (
                "{validations: [{expression: 'variables.foo > 1'}]}",
                "spec.validations[0].expression: Invalid value: \"variables.foo > 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'variables'",
            ),
            (
                "{validations: [{expression: 'params.x == 1'}]}",
                "spec.validations[0].expression: Invalid value: \"params.x == 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'params'",
            ),
            (
                "{validations: [{expression: 'true', messageExpression: 'authorizer.path(''/'').check(''get'').reason()'}]}",
                "spec.validations[0].messageExpression: Invalid value: \"authorizer.path('/').check('get').reason()\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'authorizer'",
            ),
        ] {
            let found = check(spec);
            assert!(found.len() == 1 && found[0].starts_with(begins), "{spec}: {found:?}");
        }
    }
}
