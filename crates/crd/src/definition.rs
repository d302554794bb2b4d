//! Defaulting and validation of the CustomResourceDefinition object itself.
//!
//! Apart from the name, `metadata` is left to the validation that all objects share.

use std::collections::BTreeSet;

use coffer_lang::cel::limits::PER_OBJECT;
use coffer_types::go::quote::go_quote;
use coffer_types::names::{is_dns1035_label, is_dns1123_subdomain};
use coffer_types::validation::field::{FieldError, FieldErrors, Path, Shown, go_json};
use coffer_types::validation::webhook::{check_service, check_url};
use coffer_types::{Map, Value};

use super::names::is_established;
use super::schema::{Additional, Schema};
use super::{formats, rule, rule_checks, schema_rules, selectable, structural};
use crate::ca_bundle::check_bundle;

/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
/// The annotation that a CRD in one of Kubernetes' own API groups must have.
const APPROVED: &str = "api-approved.kubernetes.io";
/// The maximum number of `selectableFields` in one version.
const SELECTABLE_FIELDS: usize = 8;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// Defaults the singular name, list kind, conversion strategy, webhook port and stored versions of a CRD.
pub fn apply_defaults(definition: &mut Value) {
    let kind = definition.str_at(&["spec", "names", "kind"]).to_owned();
    let names = definition.object_at_mut(&["spec", "names"]);
    let is_absent =
        |names: &Map, name: &str| names.get(name).and_then(Value::as_str).is_none_or(str::is_empty);
    if is_absent(names, "singular") && !kind.is_empty() {
        names.insert("singular".to_owned(), kind.to_lowercase().into());
    }
    if is_absent(names, "listKind") && !kind.is_empty() {
        names.insert("listKind".to_owned(), format!("{kind}List").into());
    }

    let spec = definition.object_at_mut(&["spec"]);
    let conversion = spec.entry("conversion".to_owned()).or_default();
    if conversion.is_null() {
        *conversion = Value::from([("strategy", "None")]);
    }

    let service = &["spec", "conversion", "webhook", "clientConfig", "service"];
    if definition
        .at(service)
        .is_some_and(|service| service.as_object().is_some() && service.get("port").is_none())
    {
        definition.set(&["spec", "conversion", "webhook", "clientConfig", "service", "port"], 443);
    }

    let stored_versions = definition.at(&["status", "storedVersions"]).and_then(Value::as_array);
    if stored_versions.is_none_or(<[Value]>::is_empty)
        && let Some(storage) = storage_version(definition).map(str::to_owned)
    {
        definition.set(&["status", "storedVersions"], Value::Array(vec![storage.into()]));
    }
}

/// Prepares a new CRD: sets generation 1, and replaces the client's status with the stored version.
pub fn prepare_create(definition: &mut Value) {
    definition.remove(&["status"]);
    definition.set(&["metadata", "generation"], 1);
    apply_defaults(definition);
}

/// Prepares an updated CRD: keeps the old status, adds a new storage version to `storedVersions`, and
/// increments the generation if the spec changed.
pub fn prepare_update(new: &mut Value, old: &Value) {
    match old.get("status") {
        Some(status) => new.set(&["status"], status.clone()),
        None => drop(new.remove(&["status"])),
    }
    apply_defaults(new);

    if let Some(storage) = storage_version(new).map(str::to_owned) {
        let status = new.object_at_mut(&["status"]);
        if let Some(stored) = status.get_mut("storedVersions").and_then(Value::as_array_mut)
            && !stored.iter().any(|version| version.as_str() == Some(&storage))
        {
            stored.push(storage.into());
        }
    }

    let generation = old.at(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0);
    let changed = new.get("spec") != old.get("spec");
    new.set(&["metadata", "generation"], generation.saturating_add(i64::from(changed)));
}

/// The version that objects are stored in.
pub fn storage_version(definition: &Value) -> Option<&str> {
    let storage = versions(definition).iter().find(|version| flag(version, "storage"))?;
    Some(storage.str_at(&["name"]))
}

/// Returns warnings about schema features that have no effect, except those that `old` already had.
pub fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let new = Ineffective::of(new);
    let old = old.map(Ineffective::of).unwrap_or_default();

    let formats = new.formats.iter().filter(|format| !old.formats.contains(format));
    let formats = formats.map(|format| format!("unrecognized format {}", go_quote(format)));
    let sets = new.set_item_types.difference(&old.set_item_types).map(|kind| {
        format!(
            "x-kubernetes-list-type: set for items of type {} is not supported by server-side apply or CEL \
             validation rules",
            go_quote(kind)
        )
    });
    formats.chain(sets).collect()
}

/// The features in a CRD's schemas that are accepted but have no effect.
#[derive(Default)]
struct Ineffective {
    /// The unrecognized formats, in the order in which they first appear.
    formats: Vec<String>,
    /// The non-scalar item types of lists of type `set`.
    set_item_types: BTreeSet<String>,
}

impl Ineffective {
    fn of(definition: &Value) -> Self {
        let shared = SharedByVersions::of(versions(definition)).schema;
        let per_version = versions(definition).iter().filter_map(|version| version.get("schema"));
        let schemas: Vec<&Value> = shared.map_or_else(|| per_version.collect(), |shared| vec![shared]);

        let mut found = Self::default();
        for schema in schemas.into_iter().filter_map(|schema| schema.get("openAPIV3Schema")) {
            found.add(&Schema::parse(schema));
        }
        found
    }

    fn add(&mut self, schema: &Schema) {
        if let Some(rules) = &schema.rules
            && !rules.format.is_empty()
            && !formats::is_known(&rules.format, &schema.kind)
            && !self.formats.contains(&rules.format)
        {
            self.formats.push(rules.format.clone());
        }
        if let (Some("set"), Some(items)) = (schema.list_type.as_deref(), &schema.items)
            && matches!(items.kind.as_str(), "object" | "array")
        {
            self.set_item_types.insert(items.kind.clone());
        }

        let children = schema.items.as_deref().into_iter().chain(schema.nested());
        for child in children.chain(schema.properties.values()).chain(schema.additional_schema().flatten()) {
            self.add(child);
        }
    }
}

/// Returns `spec.versions`, or an empty slice if the field is missing.
pub fn versions(definition: &Value) -> &[Value] {
    definition.at(&["spec", "versions"]).and_then(Value::as_array).unwrap_or_default()
}

fn flag(value: &Value, name: &str) -> bool {
    value.get(name).and_then(Value::as_bool).unwrap_or(false)
}

/// Checks that the name is `PLURAL.GROUP`. It is separate because upstream reports it among the name errors.
pub fn validate_name(definition: &Value) -> FieldErrors {
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    let wanted = format!("{}.{}", spec.str_at(&["names", "plural"]), spec.str_at(&["group"]));
    let mut errors = FieldErrors::new();
    for field in ["generateName", "name"] {
        let found = definition.str_at(&["metadata", field]);
        if !found.is_empty() && found != wanted {
            let detail = "must be spec.names.plural+\".\"+spec.group";
            errors.push(FieldError::invalid(&Path::of(&["metadata", field]), found, detail));
        }
    }
    errors
}

/// Validates a new CRD.
pub fn validate(definition: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let spec = definition.get("spec").unwrap_or(&Value::Null);
    check_spec(definition, spec, ConversionRules::NEW, &Previous::default(), &mut errors);
    check_status(definition, &mut errors);
    check_approval(definition, None, &mut errors);
    check_preserve(spec, &mut errors);
    errors
}

/// Validates an update of a CRD, including its immutable fields.
pub fn validate_update(new: &Value, old: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let spec = new.get("spec").unwrap_or(&Value::Null);
    check_spec(new, spec, ConversionRules::of_update(old), &Previous::of(new, old), &mut errors);

    let always_immutable: [&[&str]; 2] = [&["spec", "group"], &["spec", "names", "plural"]];
    let immutable_once_established: &[&[&str]] =
        if is_established(old) { &[&["spec", "scope"], &["spec", "names", "kind"]] } else { &[] };
    for path in immutable_once_established.iter().chain(&always_immutable) {
        if new.str_at(path) != old.str_at(path) {
            errors.push(FieldError::invalid(&Path::of(path), new.str_at(path), "field is immutable"));
        }
    }

    check_status(new, &mut errors);
    check_approval(new, Some(old), &mut errors);
    if !old.get("spec").is_some_and(|spec| flag(spec, "preserveUnknownFields")) {
        check_preserve(spec, &mut errors);
    }
    errors
}

/// What an update needs from the stored CRD, whose existing rules are validated less strictly.
#[derive(Default)]
struct Previous<'a> {
    expressions: rule::StoredExpressions,
    /// The names of the versions whose schemas the update does not change.
    unchanged: BTreeSet<&'a str>,
}

impl<'a> Previous<'a> {
    fn of(new: &'a Value, old: &Value) -> Self {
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

fn check_spec(
    definition: &Value,
    spec: &Value,
    rules: ConversionRules,
    previous: &Previous<'_>,
    errors: &mut FieldErrors,
) {
    let path = Path::new("spec");
    check_group(spec.str_at(&["group"]), &path.child("group"), errors);
    match spec.str_at(&["scope"]) {
        "" => errors.push(FieldError::required(&path.child("scope"), "")),
        "Cluster" | "Namespaced" => {}
        other => {
            errors.push(FieldError::not_supported(&path.child("scope"), other, &["Cluster", "Namespaced"]));
        }
    }

    let versions = versions(definition);
    let schemas: Vec<_> = versions.iter().map(|version| version.at(&["schema", "openAPIV3Schema"])).collect();
    let versions_path = path.child("versions");
    for (index, _) in schemas.iter().enumerate().filter(|(_, schema)| schema.is_none_or(Value::is_null)) {
        let at = versions_path.index(index).child("schema").child("openAPIV3Schema");
        errors.push(FieldError::required(&at, ""));
    }
    let shared = SharedByVersions::of(versions);
    check_versions(versions, &shared, previous, &versions_path, errors);

    for name in ["plural", "singular", "kind", "listKind"] {
        if spec.str_at(&["names", name]).is_empty() {
            errors.push(FieldError::required(&path.child("names").child(name), ""));
        }
    }
    check_names(spec.get("names").unwrap_or(&Value::Null), &path.child("names"), errors);
    shared.check(versions, previous, &path, errors);

    let conversion = spec.get("conversion").unwrap_or(&Value::Null);
    if flag(spec, "preserveUnknownFields")
        && !conversion.is_null()
        && conversion.str_at(&["strategy"]) != "None"
    {
        let at = path.child("conversion").child("strategy");
        let detail = "must be None if spec.preserveUnknownFields is true";
        errors.push(FieldError::invalid(&at, conversion.str_at(&["strategy"]), detail));
    }
    check_conversion(conversion, rules, &path.child("conversion"), errors);
}

/// Checks each version, and that their names are unique and exactly one of them is the storage version.
fn check_versions(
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

/// Formats a version as Go does, but without the parts that are too long for an error message.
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

/// The fields that are identical in all versions.
///
/// Upstream moves them up into `spec` before validation, so the paths of their errors name no version.
struct SharedByVersions<'a> {
    schema: Option<&'a Value>,
    subresources: Option<&'a Value>,
    columns: Option<&'a Value>,
    selectable: Option<&'a Value>,
}

impl<'a> SharedByVersions<'a> {
    fn of(versions: &'a [Value]) -> Self {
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

    fn check(&self, versions: &[Value], previous: &Previous<'_>, path: &Path, errors: &mut FieldErrors) {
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

fn check_group(group: &str, path: &Path, errors: &mut FieldErrors) {
    if group.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let problems = is_dns1123_subdomain(group);
    if !problems.is_empty() {
        errors.push(FieldError::invalid(path, group, problems.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(path, group, "should be a domain with at least one dot"));
    }
}

/// Checks that `name` is a DNS label. A kind may have mixed case, which a `message_prefix` indicates.
fn check_label(name: &str, message_prefix: &str, path: &Path, errors: &mut FieldErrors) {
    let lowered = if message_prefix.is_empty() { name.to_owned() } else { name.to_lowercase() };
    let problems = is_dns1035_label(&lowered);
    if !problems.is_empty() {
        errors.push(FieldError::invalid(path, name, format!("{message_prefix}{}", problems.join(","))));
    }
}

fn check_names(names: &Value, path: &Path, errors: &mut FieldErrors) {
    const MIXED: &str = "may have mixed case, but should otherwise match: ";
    for (name, message_prefix) in [("plural", ""), ("singular", ""), ("kind", MIXED), ("listKind", MIXED)] {
        let value = names.str_at(&[name]);
        if !value.is_empty() {
            check_label(value, message_prefix, &path.child(name), errors);
        }
    }

    let list = |name| names.get(name).and_then(Value::as_array).unwrap_or_default().iter().enumerate();
    for (index, name) in list("shortNames") {
        check_label(name.as_str().unwrap_or_default(), "", &path.child("shortNames").index(index), errors);
    }
    let kind = names.str_at(&["kind"]);
    let list_kind = names.str_at(&["listKind"]);
    if !kind.is_empty() && kind == list_kind {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(&path.child("listKind"), list_kind, detail));
    }
    for (index, name) in list("categories") {
        check_label(name.as_str().unwrap_or_default(), "", &path.child("categories").index(index), errors);
    }
}

fn has_status(version: &Value) -> bool {
    version.at(&["subresources", "status"]).is_some_and(|status| !status.is_null())
}

/// Checks the fields of one version, except the `shared` ones, which are checked once for all versions.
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

/// Which conversion checks apply. An update is exempt from a check that the stored CRD already fails.
#[derive(Clone, Copy)]
struct ConversionRules {
    /// The `caBundle` must contain a certificate.
    bundle: bool,
    /// `conversionReviewVersions` must include a supported version.
    review_version: bool,
}

impl ConversionRules {
    /// The checks for a new CRD. An invalid `caBundle` is accepted, but keeps the CRD from being established.
    const NEW: Self = Self { bundle: false, review_version: true };

    fn of_update(old: &Value) -> Self {
        let conversion = old.at(&["spec", "conversion"]).unwrap_or(&Value::Null);
        let bundle = conversion.at(&["webhook", "clientConfig", "caBundle"]);
        let readable = bundle.is_none_or(|bundle| check_bundle(&Path::new("caBundle"), bundle).is_empty());
        let reviews = conversion.at(&["webhook", "conversionReviewVersions"]).and_then(Value::as_array);
        let reviews = reviews.unwrap_or_default();
        Self {
            bundle: is_established(old) && readable,
            review_version: reviews.is_empty() || reviews.iter().any(is_review_version),
        }
    }
}

fn is_review_version(version: &Value) -> bool {
    matches!(version.as_str(), Some("v1" | "v1beta1"))
}

fn check_review_versions(versions: &[Value], needs_supported: bool, path: &Path, errors: &mut FieldErrors) {
    if versions.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let at = path.index(index);
        let name = version.as_str().unwrap_or_default();
        if !seen.insert(name) {
            errors.push(FieldError::invalid(&at, name, "duplicate version"));
            continue;
        }
        errors.extend(is_dns1035_label(name).into_iter().map(|fault| FieldError::invalid(&at, name, fault)));
    }
    if needs_supported && !versions.iter().any(is_review_version) {
        let shown = Value::Array(versions.to_vec());
        errors.push(FieldError::invalid(path, &shown, "must include at least one of v1, v1beta1"));
    }
}

fn check_conversion(conversion: &Value, rules: ConversionRules, path: &Path, errors: &mut FieldErrors) {
    let client = conversion.at(&["webhook", "clientConfig"]).filter(|client| !client.is_null());
    let reviews =
        conversion.at(&["webhook", "conversionReviewVersions"]).and_then(Value::as_array).unwrap_or_default();
    let client_path = path.child("webhookClientConfig");

    match conversion.str_at(&["strategy"]) {
        "" => errors.push(FieldError::required(&path.child("strategy"), "")),
        "Webhook" => {
            match client {
                Some(client) => check_client_config(client, rules, &client_path, errors),
                None => {
                    let detail = "required when strategy is set to Webhook";
                    errors.push(FieldError::required(&client_path, detail));
                }
            }
            check_review_versions(
                reviews,
                rules.review_version,
                &path.child("conversionReviewVersions"),
                errors,
            );
            return;
        }
        "None" => {}
        other => {
            errors.push(FieldError::not_supported(&path.child("strategy"), other, &["None", "Webhook"]));
        }
    }

    let detail = "should not be set when strategy is not set to Webhook";
    if client.is_some() {
        errors.push(FieldError::forbidden(&client_path, detail));
    }
    if !reviews.is_empty() {
        errors.push(FieldError::forbidden(&path.child("conversionReviewVersions"), detail));
    }
}

fn check_client_config(client: &Value, rules: ConversionRules, path: &Path, errors: &mut FieldErrors) {
    let field = |name| client.get(name).filter(|value| !value.is_null());
    match (field("url"), field("service")) {
        (Some(url), None) => errors.extend(check_url(&path.child("url"), url.as_str().unwrap_or_default())),
        (None, Some(service)) => errors.extend(check_service(&path.child("service"), service)),
        _ => errors.push(FieldError::required(path, "exactly one of url or service is required")),
    }

    if rules.bundle
        && let Some(bundle) = field("caBundle")
    {
        errors.extend(check_bundle(&path.child("caBundle"), bundle));
    }
}

fn check_status(definition: &Value, errors: &mut FieldErrors) {
    let path = Path::new("status");
    if let Some(names) = definition.at(&["status", "acceptedNames"]) {
        check_names(names, &path.child("acceptedNames"), errors);
    }

    let at = path.child("storedVersions");
    let stored = definition.at(&["status", "storedVersions"]).cloned().unwrap_or_default();
    let Some(stored_versions) = stored.as_array().filter(|stored| !stored.is_empty()) else {
        errors.push(FieldError::invalid(&at, &stored, "must have at least one stored version"));
        return;
    };

    let names: Vec<_> = versions(definition).iter().map(|version| version.str_at(&["name"])).collect();
    for version in versions(definition).iter().filter(|version| flag(version, "storage")) {
        let name = version.str_at(&["name"]);
        if !stored_versions.iter().any(|stored| stored.as_str() == Some(name)) {
            errors.push(FieldError::invalid(&at, &stored, format!("must have the storage version {name}")));
        }
    }

    for (index, version) in stored_versions.iter().enumerate() {
        let version = version.as_str().unwrap_or_default();
        if !names.contains(&version) {
            let detail = format!(
                "missing from spec.versions; {version} was previously a storage version, and must remain in \
                 spec.versions until a storage migration ensures no data remains persisted in {version} and removes \
                 {version} from status.storedVersions"
            );
            errors.push(FieldError::invalid(&at.index(index), version, detail));
        }
    }
}

/// The state of the [`APPROVED`] annotation, which must be a URL or begin with `unapproved`.
#[derive(PartialEq)]
enum Approval<'a> {
    Missing,
    Invalid(&'a str),
    Given,
}

fn approval(definition: &Value) -> Approval<'_> {
    match definition.str_at(&["metadata", "annotations", APPROVED]) {
        "" => Approval::Missing,
        text if text.starts_with("unapproved") => Approval::Given,
        text => match text.split_once("://") {
            Some((scheme, rest)) if !scheme.is_empty() && !rest.is_empty() && !rest.starts_with('/') => {
                Approval::Given
            }
            _ => Approval::Invalid(text),
        },
    }
}

fn check_approval(new: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    let group = new.str_at(&["spec", "group"]);
    let protected = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|own| group == *own || group.strip_suffix(own).is_some_and(|rest| rest.ends_with('.')));
    let approval = approval(new);
    let unchanged = old
        .is_some_and(|old| std::mem::discriminant(&self::approval(old)) == std::mem::discriminant(&approval));
    if !protected || unchanged {
        return;
    }

    let at = Path::of(&["metadata", "annotations"]).key(APPROVED);
    let lead = format!("protected groups must have approval annotation \"{APPROVED}\"");
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    match approval {
        Approval::Missing => errors.push(FieldError::required(&at, format!("{lead}, {see}"))),
        Approval::Invalid(text) => {
            let detail = format!("{lead} with either a URL or a reason starting with \"unapproved\", {see}");
            errors.push(FieldError::invalid(&at, text, detail));
        }
        Approval::Given => {}
    }
}

fn check_preserve(spec: &Value, errors: &mut FieldErrors) {
    if flag(spec, "preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.push(FieldError::invalid(&Path::of(&["spec", "preserveUnknownFields"]), true, detail));
    }
}
