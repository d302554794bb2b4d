//! Generates the field reference of each page in `docs/providers`, and the index.
//!
//! The text above [`MARKER`] is written by hand, except for the paragraph that starts with [`WITNESS`].
//! `cargo xtask generate` rewrites the rest.

use std::path::{Path, PathBuf};

use coffer_providers::contract::{Evidence, Operation, PropertySupport, Selectors, Support};
use coffer_providers::{catalog, registry};
use coffer_sim::golden;
use serde_json::Value as Json;

const MARKER: &str = "<!-- Generated below. Update: cargo xtask generate -->";
const WITNESS: &str = "Tested against:";
/// The index says this once, and marks the rows to which it applies.
const NEVER_RUN: &str = "Never run against the real service.";

#[test]
fn pages_match_the_specs() {
    let mut problems = Vec::new();
    let mut index =
        "## Stores\n\n| Key in `spec.provider` | Can | `status.capabilities` | Tested against |\n|---|---|---|---|\n".to_owned();
    let (stores, generators) = (catalog::stores(), catalog::generators());
    for entry in registry::stores() {
        let (key, capabilities) = (entry.provider.key(), entry.provider.capabilities().as_str());
        let file = format!("{}.md", key.to_lowercase());
        let listed = stores.iter().find(|listed| listed.name == key).unwrap();
        let witness = &listed.tested_against;
        let operations: Vec<_> = listed.operations.iter().map(|operation| operation.as_str()).collect();
        page(&file, &format!("spec.provider.{key}"), (entry.schema)().as_value(), witness, &mut problems);
        index += &format!("| [`{key}`]({file}) | {} | {capabilities} | {witness} |\n", operations.join(", "));
    }
    index += &selectors();
    index += "\n## Generators\n\n| Kind | Tested against |\n|---|---|\n";
    for entry in registry::generators() {
        let kind = entry.name;
        let file = format!("generator-{}.md", kind.to_lowercase());
        let listed = generators.iter().find(|listed| listed.name == kind).unwrap();
        let witness = &listed.tested_against;
        page(&file, "spec", (entry.schema)().as_value(), witness, &mut problems);
        index += &format!("| [`{kind}`]({file}) | {witness} |\n");
    }
    let index = format!("In both tables, † means: {NEVER_RUN}\n\n{}", index.replace(NEVER_RUN, "†"));
    update("README.md", &index, None, &mut problems);
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn the_guide_to_optional_entries_has_the_evidence_of_each_store() {
    let mut groups = std::collections::BTreeMap::<String, Vec<String>>::new();
    for store in catalog::stores().iter().filter(|it| it.operations.contains(&Operation::Read)) {
        let evidence = match registry::absence(store.name).expect(store.name) {
            Evidence::OwnError => "Yes, by an error of its own".to_owned(),
            Evidence::Listing => "Yes, by its list of secrets".to_owned(),
            Evidence::Inconclusive(reason) => format!("No, because {reason}"),
        };
        groups.entry(evidence).or_default().push(format!("`{}`", store.name));
    }

    let page = std::fs::read_to_string(coffer_sim::pages::path("docs/syncing/optional-entries.md")).unwrap();
    for (evidence, stores) in groups {
        let row = format!("| {evidence} | {} |\n", stores.join(", "));
        assert!(page.contains(&row), "the page lacks the row {row}");
    }
}

/// The table of the fields that each store applies.
fn selectors() -> String {
    let support = |support| match support {
        Support::Applied => "yes",
        Support::Limited(note) => note,
        Support::Rejected => "no",
    };
    let property = |support| match support {
        PropertySupport::Applied => "yes",
        PropertySupport::Shared => "added",
        PropertySupport::Rejected => "no",
    };
    let mut table = "\n## Fields that each store applies\n\n\
A sync with a field that says *no* fails. Where a property says *added*, Coffer [applies it itself](#selecting-values).\n\n\
| Store | `version` | `metadataPolicy` | `property` | `extract.property` | `find.name` | `find.path` | `find.tags` |\n\
|---|---|---|---|---|---|---|---|\n".to_owned();
    for entry in registry::stores().iter().filter(|it| registry::absence(it.provider.key()).is_some()) {
        for &Selectors { variant, version, metadata, property: own, extract_property, name, path, tags } in
            entry.selectors
        {
            let variant = if variant.is_empty() { String::new() } else { format!(" with `{variant}`") };
            let cells = [
                support(version),
                support(metadata),
                property(own),
                property(extract_property),
                support(name),
                support(path),
                support(tags),
            ];
            table += &format!("| `{}`{variant} | {} |\n", entry.provider.key(), cells.join(" | "));
        }
    }
    table
}

/// Checks one page.
fn page(file: &str, root: &str, schema: &Json, witness: &str, problems: &mut Vec<String>) {
    let rows = rows(schema, "");
    let undocumented = rows.iter().filter(|row| row.ends_with("|  |\n"));
    problems.extend(undocumented.map(|row| format!("{file}: no doc comment: {row}")));
    let reference = if rows.is_empty() {
        format!("`{root}` has no fields.\n")
    } else {
        format!(
            "## Fields of `{root}`\n\n| Field | Type | Default | Description |\n|---|---|---|---|\n{}",
            rows.concat()
        )
    };
    update(file, &reference, Some(witness), problems);
}

/// Compares or rewrites the generated part of a file.
fn update(file: &str, generated: &str, witness: Option<&str>, problems: &mut Vec<String>) {
    let Ok(current) = std::fs::read_to_string(path(file)) else {
        problems.push(format!("{file} is missing"));
        return;
    };
    let mut introduction = current.split(MARKER).next().unwrap().trim_end().to_owned();
    if let Some(witness) = witness {
        match current.split("\n\n").find(|paragraph| paragraph.starts_with(WITNESS)) {
            Some(old) => introduction = introduction.replacen(old, &format!("{WITNESS} {witness}"), 1),
            None => problems.push(format!("{file}: no paragraph starts with {WITNESS:?}")),
        }
    }
    let expected = format!("{introduction}\n\n{MARKER}\n\n{generated}");
    if golden::updating() {
        std::fs::write(path(file), expected).unwrap();
    } else if current != expected {
        problems.push(format!("{file} is stale; run cargo xtask generate"));
    }
}

fn rows(schema: &Json, prefix: &str) -> Vec<String> {
    let mut table = Vec::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let default = match field["default"].to_string().trim_matches('"') {
            "null" | "" | "0" | "false" | "[]" | "{}" => {
                if items(&schema["required"]).any(|required| required == name) { "required" } else { "" }
                    .to_owned()
            }
            value => format!("`{value}`"),
        };
        let description = cell(field["description"].as_str().unwrap_or_default());
        let field = without_null(field);
        table.push(format!("| `{prefix}{name}` | {} | {default} | {description} |\n", type_name(field)));
        let (nested, suffix) = field.get("items").map_or((field, ""), |item| (item, "[]"));
        if reference_type(nested).is_none() {
            table.extend(rows(nested, &format!("{prefix}{name}{suffix}.")));
        }
    }
    table
}

fn type_name(schema: &Json) -> String {
    let variants = items(&schema["oneOf"]).chain([schema]);
    let values = variants.flat_map(|variant| items(&variant["enum"]).chain([&variant["const"]]));
    let values: Vec<_> = values.filter_map(Json::as_str).map(|value| format!("`{value}`")).collect();
    if !values.is_empty() {
        return values.join(", ");
    }
    if let Some(name) = reference_type(schema) {
        return format!("[{name}](README.md#references)");
    }
    match schema["type"].as_str().or(schema["type"][0].as_str()).unwrap_or("any") {
        "array" => format!("list of {}", type_name(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_name(&schema["additionalProperties"]))
        }
        name => name.to_owned(),
    }
}

/// The name of a selector that the index describes once for all pages.
fn reference_type(schema: &Json) -> Option<&'static str> {
    let fields = schema["properties"].as_object()?;
    let has = |name| fields.len() == 3 && fields.contains_key("namespace") && fields.contains_key(name);
    if has("audiences") {
        Some("ServiceAccount")
    } else {
        // References to ConfigMaps have the same fields, but require some of them.
        (has("key") && schema["required"].is_null()).then_some("Secret key")
    }
}

fn without_null(schema: &Json) -> &Json {
    schema["anyOf"].get(0).unwrap_or(schema)
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/providers").join(file)
}
