//! Checks that a schema is structural, so that pruning and defaulting know the type of every field.

use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use super::schema::{Additional, Rules, Schema};

/// Reports every way in which `schema` is not structural, sorted by message.
pub(super) fn validate(schema: &Schema, path: &Path) -> FieldErrors {
    let mut errors = FieldErrors::new();
    check_invariants(schema, Level::Root, path, &mut errors);
    check_completeness(schema, schema, path, path, &mut errors);
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// Checks that `schema` and each of its children specify a type, and use no keywords that conflict with it.
fn check_invariants(schema: &Schema, level: Level, path: &Path, errors: &mut FieldErrors) {
    if schema.kind == "array" && schema.items.is_none() {
        errors.push(FieldError::required(&path.child("items"), "must be specified"));
    }
    if let Some(items) = &schema.items {
        check_invariants(items, Level::Item, &path.child("items"), errors);
    }
    for (name, property) in &schema.properties {
        check_invariants(property, Level::Field, &path.child("properties").key(name), errors);
    }

    let additional = path.child("additionalProperties");
    if level == Level::Root && !matches!(schema.additional, Additional::Absent) {
        errors.push(FieldError::forbidden(&additional, "must not be used at the root"));
    }
    if let Additional::Schema(below) = &schema.additional {
        check_invariants(below, Level::Field, &additional, errors);
    }

    check_int_or_string(schema, path, errors);
    check_value_rules(schema, int_or_string_in_any_of(schema), int_or_string_in_all_of(schema), path, errors);
    check_type(schema, level, path, errors);
    check_meta_fields(schema, level, path, errors);
}

fn check_int_or_string(schema: &Schema, path: &Path, errors: &mut FieldErrors) {
    if !schema.int_or_string {
        return;
    }
    let detail = "must be false if x-kubernetes-int-or-string is true";
    if schema.preserve_unknown {
        errors.push(FieldError::invalid(&path.child("x-kubernetes-preserve-unknown-fields"), true, detail));
    }
    if schema.embedded_resource {
        errors.push(FieldError::invalid(&path.child("x-kubernetes-embedded-resource"), true, detail));
    }
}

fn check_type(schema: &Schema, level: Level, path: &Path, errors: &mut FieldErrors) {
    let at = path.child("type");
    let kind = &schema.kind;
    if schema.embedded_resource && kind != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(match kind.is_empty() {
            true => FieldError::required(&at, detail),
            false => FieldError::invalid(&at, kind, detail),
        });
    } else if kind.is_empty() && !schema.int_or_string && !schema.preserve_unknown {
        let detail = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.push(FieldError::required(&at, detail));
    }

    if schema.embedded_resource && !matches!(schema.additional, Additional::Absent) {
        let detail = "must not be used if x-kubernetes-embedded-resource is set";
        errors.push(FieldError::forbidden(&path.child("additionalProperties"), detail));
    }
    if level == Level::Root && !kind.is_empty() && kind != "object" {
        errors.push(FieldError::invalid(&at, kind, "must be object at the root"));
    }
}

/// Checks what the schema of a resource says about `kind`, `apiVersion` and `metadata`.
fn check_meta_fields(schema: &Schema, level: Level, path: &Path, errors: &mut FieldErrors) {
    let is_resource = level == Level::Root || schema.embedded_resource;
    let properties = path.child("properties");
    for name in ["kind", "apiVersion"] {
        if let Some(property) =
            schema.property(name).filter(|property| is_resource && property.kind != "string")
        {
            errors.push(FieldError::invalid(
                &properties.key(name).child("type"),
                &property.kind,
                "must be string",
            ));
        }
    }

    if let Some(metadata) = schema.property("metadata") {
        let at = properties.key("metadata");
        if is_resource && metadata.kind != "object" {
            errors.push(FieldError::invalid(&at.child("type"), &metadata.kind, "must be object"));
        }
        if level == Level::Root && !restricts_names_only(metadata) {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly \
                          specified";
            errors.push(FieldError::forbidden(&at, detail));
        }
    }

    if schema.embedded_resource && !schema.preserve_unknown && schema.properties.is_empty() {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without \
                      x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(&properties, detail));
    }
}

fn restricts_names_only(metadata: &Schema) -> bool {
    metadata.properties.keys().all(|name| matches!(name.as_str(), "name" | "generateName"))
        && metadata.items.is_none()
        && matches!(metadata.additional, Additional::Absent)
        && metadata.required.is_empty()
        && metadata.rules.is_none()
        && metadata.validations.is_none()
        && metadata.list_type.is_none()
        && metadata.map_type.is_none()
        && metadata.list_map_keys.is_empty()
        && !metadata.nullable
        && !metadata.preserve_unknown
        && !metadata.embedded_resource
        && !metadata.int_or_string
        && !metadata.titled
        && !metadata.described
}

/// Checks the schemas under `anyOf`, `allOf`, `oneOf` and `not`, and the `pattern`.
///
/// The two flags exempt the `anyOf: [{type: integer}, {type: string}]` of an int-or-string, which may
/// appear directly or in the first `allOf`, although nested schemas may otherwise have no type.
fn check_value_rules(
    schema: &Schema,
    skip_any_of: bool,
    skip_first_all_of: bool,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let Some(rules) = &schema.rules else { return };
    if !skip_any_of {
        for (index, below) in rules.any_of.iter().enumerate() {
            check_nested(below, false, &path.child("anyOf").index(index), errors);
        }
    }
    for (index, below) in rules.all_of.iter().enumerate() {
        check_nested(below, skip_first_all_of && index == 0, &path.child("allOf").index(index), errors);
    }
    for (index, below) in rules.one_of.iter().enumerate() {
        check_nested(below, false, &path.child("oneOf").index(index), errors);
    }
    if let Some(below) = &rules.not {
        check_nested(below, false, &path.child("not"), errors);
    }
    check_pattern(rules, path, errors);
}

fn check_pattern(rules: &Rules, path: &Path, errors: &mut FieldErrors) {
    let Some(pattern) = &rules.pattern else { return };
    if let Err(error) = pattern.regex() {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(FieldError::invalid(&path.child("pattern"), pattern.text(), detail));
    }
}

/// Rejects the keywords that are forbidden under `allOf`, `anyOf`, `oneOf` and `not`.
fn check_nested(schema: &Schema, skip_any_of: bool, path: &Path, errors: &mut FieldErrors) {
    check_value_rules(schema, skip_any_of, false, path, errors);
    if let Some(items) = &schema.items {
        check_nested(items, false, &path.child("items"), errors);
    }
    for (name, property) in &schema.properties {
        check_nested(property, false, &path.child("properties").key(name), errors);
    }

    let forbidden = [
        (!schema.kind.is_empty(), "type", "must be empty to be structural"),
        (
            !matches!(schema.additional, Additional::Absent),
            "additionalProperties",
            "must be undefined to be structural",
        ),
        (schema.default.is_some(), "default", "must be undefined to be structural"),
        (schema.titled, "title", "must be empty to be structural"),
        (schema.described, "description", "must be empty to be structural"),
        (schema.nullable, "nullable", "must be false to be structural"),
        (schema.preserve_unknown, "x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
        (schema.embedded_resource, "x-kubernetes-embedded-resource", "must be false to be structural"),
        (schema.int_or_string, "x-kubernetes-int-or-string", "must be false to be structural"),
        (!schema.list_map_keys.is_empty(), "x-kubernetes-list-map-keys", "must be empty to be structural"),
        (schema.list_type.is_some(), "x-kubernetes-list-type", "must be undefined to be structural"),
        (schema.map_type.is_some(), "x-kubernetes-map-type", "must be undefined to be structural"),
        (schema.validations.is_some(), "x-kubernetes-validations", "must be empty to be structural"),
    ];
    for (_, name, detail) in forbidden.into_iter().filter(|(is_there, ..)| *is_there) {
        errors.push(FieldError::forbidden(&path.child(name), detail));
    }
    if schema.properties.contains_key("metadata") {
        let at = path.child("properties").key("metadata");
        errors.push(FieldError::forbidden(&at, "must not be specified in a nested context"));
    }
}

fn int_or_string_in_any_of(schema: &Schema) -> bool {
    schema.rules.as_ref().is_some_and(|rules| is_int_or_string(&rules.any_of))
}

fn int_or_string_in_all_of(schema: &Schema) -> bool {
    let first = schema.rules.as_ref().and_then(|rules| rules.all_of.first());
    first.is_some_and(int_or_string_in_any_of)
}

fn is_int_or_string(alternatives: &[Schema]) -> bool {
    matches!(alternatives, [first, second] if is_only(first, "integer") && is_only(second, "string"))
}

/// Whether the schema has the type `kind` and no other keyword.
fn is_only(schema: &Schema, kind: &str) -> bool {
    schema.kind == kind
        && schema.properties.is_empty()
        && schema.items.is_none()
        && schema.rules.is_none()
        && schema.required.is_empty()
        && schema.default.is_none()
        && !schema.nullable
        && !schema.titled
        && !schema.described
}

/// Checks that every field that a schema under `allOf`, `anyOf`, `oneOf` or `not` of `rules` constrains is also
/// specified in `schema`.
fn check_completeness(
    rules: &Schema,
    schema: &Schema,
    schema_path: &Path,
    rules_path: &Path,
    errors: &mut FieldErrors,
) {
    let Some(value_rules) = &rules.rules else { return };
    let lists =
        [("allOf", &value_rules.all_of), ("anyOf", &value_rules.any_of), ("oneOf", &value_rules.one_of)];
    for (name, list) in lists {
        for (index, below) in list.iter().enumerate() {
            check_nested_completeness(
                below,
                Some(schema),
                schema_path,
                &rules_path.child(name).index(index),
                errors,
            );
        }
    }
    if let Some(below) = &value_rules.not {
        check_nested_completeness(below, Some(schema), schema_path, &rules_path.child("not"), errors);
    }
}

fn check_nested_completeness(
    rules: &Schema,
    schema: Option<&Schema>,
    schema_path: &Path,
    rules_path: &Path,
    errors: &mut FieldErrors,
) {
    let Some(schema) = schema else {
        errors.push(FieldError::required(schema_path, format!("because it is defined in {rules_path}")));
        return;
    };
    check_completeness(rules, schema, schema_path, rules_path, errors);
    if let Some(items) = &rules.items {
        check_nested_completeness(
            items,
            schema.items.as_deref(),
            &schema_path.child("items"),
            &rules_path.child("items"),
            errors,
        );
    }
    for (name, property) in &rules.properties {
        let schema_path = schema_path.child("properties").key(name);
        let rules_path = rules_path.child("properties").key(name);
        check_nested_completeness(property, schema.property(name), &schema_path, &rules_path, errors);
    }
}
