//! Checks the versions of a CRD: their names, schemas, subresources, printer columns and selectable fields.

use std::collections::BTreeSet;

use coffer_lang::cel::limits::PER_OBJECT;
use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_json};

use super::{check_label, flag, versions};
use crate::schema::{Additional, Schema};
use crate::{rule, rule_checks, schema_rules, selectable, structural};

/// The maximum number of `selectableFields` in one version.
const SELECTABLE_FIELDS: usize = 8;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// Checks each version, and that their names are unique and exactly one of them is the storage version.
pub(super) fn check_versions(
    versions: &[Value],
    shared: &SharedByVersions<'_>,
    previous: &Previous<'_>,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let mut names = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let at = path.index(index);
        let name = version.str_at(&["name"]);
        names.insert(name);
        check_label(name, "", &at.child("name"), errors);
        check_version(version, shared, previous, &at, errors);
    }

    let shown = || {
        if versions.is_empty() {
            return Shown::verbatim("null".to_owned());
        }
        let versions: Vec<_> = versions.iter().map(summary).collect();
        Shown::verbatim(format!("[{}]", versions.join(",")))
    };
    if names.len() != versions.len() {
        errors.push(FieldError::invalid(path, shown(), "must contain unique version names"));
    }
    if versions.iter().filter(|version| flag(version, "storage")).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(FieldError::invalid(path, shown(), detail));
    }
}

/// Formats an entry of a CRD's `spec.versions` for an error message, as upstream does but without its long parts.
fn summary(version: &Value) -> String {
    let text = |name: &str| go_json(version.get(name).unwrap_or(&Value::Null));
    format!(
        r#"{{"Name":{},"Served":{},"Storage":{},"Deprecated":{},"DeprecationWarning":{},"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}}"#,
        text("name"),
        flag(version, "served"),
        flag(version, "storage"),
        flag(version, "deprecated"),
        text("deprecationWarning"),
    )
}

/// The schema, subresources, printer columns and selectable fields of a CRD, each if it is identical in all versions.
///
/// Upstream moves them up into `spec` before validation, so the paths of their errors name no version.
pub(super) struct SharedByVersions<'a> {
    pub(super) schema: Option<&'a Value>,
    subresources: Option<&'a Value>,
    columns: Option<&'a Value>,
    selectable: Option<&'a Value>,
}

impl<'a> SharedByVersions<'a> {
    pub(super) fn of(versions: &'a [Value]) -> Self {
        let common = |name: &str| {
            let first = versions.first()?.get(name).filter(|value| !value.is_null())?;
            versions.iter().all(|version| version.get(name) == Some(first)).then_some(first)
        };
        Self {
            schema: common("schema"),
            subresources: common("subresources"),
            columns: common("additionalPrinterColumns"),
            selectable: common("selectableFields"),
        }
    }

    pub(super) fn check(
        &self,
        versions: &[Value],
        previous: &Previous<'_>,
        path: &Path,
        errors: &mut FieldErrors,
    ) {
        let schema = self.schema.and_then(|schema| schema.get("openAPIV3Schema"));
        if let Some(schema) = schema {
            let stored = previous.rules(versions.first());
            let has_status = versions.iter().any(has_status);
            check_schema(schema, has_status, stored, &path.child("validation"), errors);
        }
        if let Some(subresources) = self.subresources {
            check_scale(subresources, path, errors);
        }
        if let Some(columns) = self.columns {
            check_columns(columns, path, errors);
        }
        if let Some(fields) = self.selectable {
            let at = path.child("selectableFields");
            match schema {
                Some(schema) => check_selectable(fields, &Schema::parse(schema), &at, errors),
                None => {
                    let detail = "may only be set when validations.schema is included";
                    errors.push(FieldError::invalid(&at, "", detail));
                }
            }
        }
    }
}

/// What the validation of a CRD update needs from the stored CRD, whose existing CEL rules are checked less strictly.
#[derive(Default)]
pub(super) struct Previous<'a> {
    expressions: rule::StoredExpressions,
    /// The names of the versions whose schemas the update does not change.
    unchanged: BTreeSet<&'a str>,
}

impl<'a> Previous<'a> {
    pub(super) fn of(new: &'a Value, old: &Value) -> Self {
        let mut expressions = rule::StoredExpressions::default();
        for schema in versions(old).iter().filter_map(|version| version.at(&["schema", "openAPIV3Schema"])) {
            expressions.add(&Schema::parse(schema));
        }

        let is_unchanged = |version: &&Value| {
            let name = version.str_at(&["name"]);
            let old = versions(old).iter().find(|version| version.str_at(&["name"]) == name);
            old.is_some_and(|old| {
                old.at(&["schema", "openAPIV3Schema"]) == version.at(&["schema", "openAPIV3Schema"])
            })
        };
        let unchanged = versions(new).iter().filter(is_unchanged).map(|version| version.str_at(&["name"]));
        Self { expressions, unchanged: unchanged.collect() }
    }

    fn rules(&self, version: Option<&Value>) -> rule_checks::Stored<'_> {
        rule_checks::Stored {
            expressions: &self.expressions,
            unchanged: version.is_some_and(|version| self.unchanged.contains(version.str_at(&["name"]))),
        }
    }
}

fn has_status(version: &Value) -> bool {
    version.at(&["subresources", "status"]).is_some_and(|status| !status.is_null())
}

/// Checks the fields of one version of a CRD, except the `shared` ones, which are checked once for all versions.
fn check_version(
    version: &Value,
    shared: &SharedByVersions<'_>,
    previous: &Previous<'_>,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let warning = version.get("deprecationWarning").and_then(Value::as_str);
    if let Some(warning) = warning {
        let at = path.child("deprecationWarning");
        let detail = if !flag(version, "deprecated") {
            Some("can only be set for deprecated versions")
        } else if warning.len() > 256 {
            Some("must be <= 256 characters long")
        } else if warning.is_empty() {
            Some("must not be an empty string")
        } else {
            None
        };
        errors.extend(detail.map(|detail| FieldError::invalid(&at, warning, detail)));
    }

    let schema = version.at(&["schema", "openAPIV3Schema"]).filter(|schema| !schema.is_null());
    if let (Some(schema), None) = (schema, shared.schema) {
        let stored = previous.rules(Some(version));
        check_schema(schema, has_status(version), stored, &path.child("schema"), errors);
    }
    if let (Some(subresources), None) = (version.get("subresources"), shared.subresources) {
        check_scale(subresources, path, errors);
    }
    if let (Some(columns), None) = (version.get("additionalPrinterColumns"), shared.columns) {
        check_columns(columns, path, errors);
    }

    let fields = version.get("selectableFields").filter(|_| shared.selectable.is_none());
    if let Some(fields) = fields.filter(|fields| fields.as_array().is_some_and(|all| !all.is_empty())) {
        let at = path.child("selectableFields");
        // Upstream has moved a shared schema up into `spec`, which leaves this version without one.
        match schema.filter(|_| shared.schema.is_none()) {
            Some(schema) => check_selectable(fields, &Schema::parse(schema), &at, errors),
            None => {
                let detail = "may only be set when `version.schema.openAPIV3Schema` is not included";
                errors.push(FieldError::invalid(&at, "", detail));
            }
        }
    }
}

fn check_columns(columns: &Value, path: &Path, errors: &mut FieldErrors) {
    for (index, column) in columns.as_array().unwrap_or_default().iter().enumerate() {
        check_column(column, &path.child("additionalPrinterColumns").index(index), errors);
    }
}

/// Checks an `openAPIV3Schema`. Its defaults and CEL rules are checked only if the schema is structural.
fn check_schema(
    tree: &Value,
    has_status: bool,
    stored: rule_checks::Stored<'_>,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let at = path.child("openAPIV3Schema");
    let schema = Schema::parse(tree);
    if has_status && schema.kind != "object" {
        let detail = "only \"object\" is allowed as the type at the root of the schema if the status subresource is \
                      enabled";
        errors.push(FieldError::invalid(&at.child("type"), &schema.kind, detail));
    } else if has_status && !has_only_root_fields(&schema) {
        let detail = format!(
            "only [{ROOT_FIELDS}] fields are allowed at the root of the schema if the status subresource is enabled"
        );
        errors.push(FieldError::invalid(&at, Shown::verbatim("{}"), detail));
    }
    if schema.nullable {
        errors.push(FieldError::forbidden(&at.child("nullable"), "nullable cannot be true at the root"));
    }

    let mut structural_errors = structural::validate(&schema, &at);
    if structural_errors.is_empty() {
        let mut budget = PER_OBJECT as i64;
        schema_rules::check_defaults(tree, &schema, &at, &mut budget, &mut structural_errors);
    }
    let is_structural = structural_errors.is_empty();
    errors.extend(structural_errors);

    let keyword_errors = schema_rules::check(&schema, &at);
    let rule_errors = is_structural.then(|| rule_checks::check(tree, &schema, &at, &keyword_errors, stored));
    errors.extend(keyword_errors);
    errors.extend(rule_errors.into_iter().flatten());
}

const ROOT_FIELDS: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
                           MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties \
                           ExternalDocs Example XPreserveUnknownFields XValidations";

/// Whether the schema uses only [`ROOT_FIELDS`], as the root of a schema with a status subresource must.
fn has_only_root_fields(schema: &Schema) -> bool {
    let plain = schema.rules.as_ref().is_none_or(|rules| {
        rules.values.is_none() && rules.min_properties.is_none() && rules.max_properties.is_none()
    });
    plain
        && schema.nested().next().is_none()
        && matches!(schema.additional, Additional::Absent)
        && schema.default.is_none()
        && !schema.nullable
        && !schema.embedded_resource
        && !schema.int_or_string
        && schema.list_type.is_none()
        && schema.map_type.is_none()
        && schema.list_map_keys.is_empty()
}

fn check_scale(subresources: &Value, path: &Path, errors: &mut FieldErrors) {
    let Some(scale) = subresources.get("scale").filter(|scale| !scale.is_null()) else { return };
    let path = path.child("subresources");
    for (name, root, required) in [
        ("specReplicasPath", "spec", true),
        ("statusReplicasPath", "status", true),
        ("labelSelectorPath", "status", false),
    ] {
        let at = path.child(&format!("scale.{name}"));
        let value = scale.str_at(&[name]);
        if value.is_empty() {
            if required {
                errors.push(FieldError::required(&at, ""));
            }
        } else if !value.starts_with('.') {
            errors.push(FieldError::invalid(&at, value, "must be a simple json path starting with ."));
        } else if !value.starts_with(&format!(".{root}.")) && (required || !value.starts_with(".spec.")) {
            let detail = if required {
                format!("should be a json path under .{root}")
            } else {
                "should be a json path under either .spec or .status".to_owned()
            };
            errors.push(FieldError::invalid(&at, value, detail));
        }
    }
}

fn check_column(column: &Value, path: &Path, errors: &mut FieldErrors) {
    let text = |name: &str| column.str_at(&[name]);
    if text("name").is_empty() {
        errors.push(FieldError::required(&path.child("name"), ""));
    }

    let types = format!("must be one of {}", COLUMN_TYPES.join(","));
    match text("type") {
        "" => errors.push(FieldError::required(&path.child("type"), types)),
        kind if COLUMN_TYPES.contains(&kind) => {}
        kind => errors.push(FieldError::invalid(&path.child("type"), kind, types)),
    }

    let format = text("format");
    if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
        let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
        errors.push(FieldError::invalid(&path.child("format"), format, detail));
    }

    let at = path.child("JSONPath");
    match text("jsonPath") {
        "" => errors.push(FieldError::required(&at, "")),
        path if path.starts_with('.') => {}
        path => errors.push(FieldError::invalid(&at, path, "must be a simple json path starting with .")),
    }
}

/// Checks that the `selectableFields` are few and distinct, and name scalar fields of `schema` outside `metadata`.
fn check_selectable(fields: &Value, schema: &Schema, path: &Path, errors: &mut FieldErrors) {
    let fields = fields.as_array().unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (index, field) in fields.iter().enumerate() {
        let at = path.index(index).child("jsonPath");
        let json_path = field.str_at(&["jsonPath"]);
        if json_path.is_empty() {
            errors.push(FieldError::required(&at, ""));
            continue;
        }
        let (names, found) = match selectable::resolve(json_path, schema) {
            Ok(resolved) => resolved,
            Err(why) => {
                errors.push(FieldError::invalid(&at, json_path, format!("is an invalid path: {why}")));
                continue;
            }
        };

        if names.first().is_some_and(|name| name == "metadata") {
            errors.push(FieldError::invalid(&at, json_path, "must not point to fields in metadata"));
        }
        let kind = found.map_or("", |found| found.kind.as_str());
        if !matches!(kind, "string" | "boolean" | "integer") {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings \
                          with formats are allowed.";
            errors.push(FieldError::invalid(&at, json_path, detail));
        }
        if !seen.insert(names) {
            errors.push(FieldError::duplicate(&at, json_path));
        }
    }

    if SELECTABLE_FIELDS < seen.len() {
        errors.push(FieldError::too_many(path, seen.len(), SELECTABLE_FIELDS));
    }
}
