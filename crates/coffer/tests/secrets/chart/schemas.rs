//! Generates `deploy/schemas`, the JSON schemas for editors and kubeconform, from the CRDs.

use super::*;

#[test]
fn the_json_schemas_are_current() {
    for crd in crd::all() {
        let group = &crd["spec"]["group"];
        let kind = &crd["spec"]["names"]["kind"];
        for version in items(&crd["spec"]["versions"]).iter().filter(|version| version["served"] == true) {
            let [group, kind, name] = [group, kind, &version["name"]].map(|it| it.as_str().expect("a name"));
            let mut schema = version["schema"]["openAPIV3Schema"].clone();
            convert(&mut schema);
            schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
            schema["properties"]["apiVersion"]["enum"] = json!([format!("{group}/{name}")]);
            schema["properties"]["kind"]["enum"] = json!([kind]);
            let path = format!("deploy/schemas/{group}/{}_{name}.json", kind.to_lowercase());
            pages::assert_current(&path, &format!("{schema}\n"));
        }
    }
}

/// Turns a CRD's schema into a JSON schema that accepts what the API server accepts under strict field validation.
fn convert(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    let fields = schema.get("properties").cloned().unwrap_or_default();
    if fields.is_object() && !schema.contains_key("x-kubernetes-preserve-unknown-fields") {
        schema.entry("additionalProperties").or_insert(false.into());
    }
    // Defaults are applied before validation.
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.retain(|name| fields[name.as_str().expect("a name")].get("default").is_none());
    }
    if schema.remove("nullable") == Some(true.into())
        && let Some(kind) = schema.get_mut("type")
    {
        *kind = json!([kind, "null"]);
    }
    schema.retain(|keyword, value| {
        !keyword.starts_with("x-kubernetes-") && (keyword != "required" || *value != json!([]))
    });
    for (keyword, child) in schema {
        match (keyword.as_str(), child) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(convert),
            ("items" | "additionalProperties", child) => convert(child),
            _ => {}
        }
    }
}
