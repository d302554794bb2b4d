//! Finds the typing mistakes in a manifest that would otherwise render another result without an error.
//!
//! It checks names, enum values and types against the operator's CRDs. Required fields and validation rules are left
//! to the API server, so that a manifest with only a template still renders. Messages never quote a value.

use serde_json::Value as Json;

const GROUP: &str = "external-secrets.io";
const METADATA: &str = "annotations creationTimestamp deletionGracePeriodSeconds deletionTimestamp finalizers \
    generateName generation labels managedFields name namespace ownerReferences resourceVersion selfLink uid";

/// A mistake, and the keys and list indexes that lead to it.
pub(super) struct Mistake {
    pub(super) path: Vec<String>,
    pub(super) cause: String,
}

impl Mistake {
    fn new(path: &[&str], cause: impl Into<String>) -> Self {
        Self { path: path.iter().map(|step| (*step).to_owned()).collect(), cause: cause.into() }
    }

    fn under(mut self, step: impl ToString) -> Self {
        self.path.insert(0, step.to_string());
        self
    }
}

/// Checks an ExternalSecret or PushSecret, a list that holds one, or a document that was meant to be one.
pub(super) fn check(document: &Json, crds: &[Json]) -> Result<(), Mistake> {
    if let Some(items) = document["items"].as_array().filter(|_| document["kind"].is_string()) {
        let check_item =
            |(index, item)| check(item, crds).map_err(|mistake| mistake.under(index).under("items"));
        return items.iter().enumerate().try_for_each(check_item);
    }
    let api_version = document["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    let kind = document["kind"].as_str().unwrap_or_default();
    let Some(crd) = crds.iter().find(|crd| crd["spec"]["names"]["kind"] == kind) else {
        let kinds = crds.iter().filter(|crd| crd["spec"]["group"] == GROUP);
        let kinds: Vec<_> = kinds.filter_map(|crd| crd["spec"]["names"]["kind"].as_str()).collect();
        return if group == GROUP { Err(Mistake::new(&["kind"], one_of(&kinds))) } else { Ok(()) };
    };
    if !matches!(kind, "ExternalSecret" | "PushSecret") {
        return Ok(());
    }
    let versions = || crd["spec"]["versions"].as_array().into_iter().flatten();
    let found = versions().find(|served| group == GROUP && served["name"] == version);
    // A misspelled `apiVersion` is an unknown field in any version.
    let schema =
        found.or(versions().next()).map_or(&Json::Null, |served| &served["schema"]["openAPIV3Schema"]);
    check_value(document, schema)?;
    if found.is_none() {
        let names = versions().filter_map(|served| Some(format!("{GROUP}/{}", served["name"].as_str()?)));
        return Err(Mistake::new(&["apiVersion"], one_of(&names.collect::<Vec<_>>())));
    }
    let known: Vec<_> = METADATA.split_whitespace().collect();
    match keys(&document["metadata"]).find(|name| !known.contains(name)) {
        Some(name) => Err(unknown(name, &known).under("metadata")),
        None => check_secret_keys(document),
    }
}

fn check_value(value: &Json, schema: &Json) -> Result<(), Mistake> {
    let (fits, expected) = match schema["type"].as_str() {
        _ if value.is_null() => return Ok(()),
        Some("object") => (value.is_object(), "a map"),
        Some("array") => (value.is_array(), "a list"),
        Some("string") => (value.is_string(), "a string; put the value in quotes"),
        Some("boolean") => (value.is_boolean(), "true or false"),
        Some("integer" | "number") => (value.is_number(), "a number"),
        _ => return Ok(()),
    };
    if !fits {
        return Err(Mistake::new(&[], format!("expected {expected}")));
    }
    if let Some(allowed) = schema["enum"].as_array().filter(|allowed| !allowed.contains(value)) {
        return Err(Mistake::new(&[], one_of(&allowed.iter().filter_map(Json::as_str).collect::<Vec<_>>())));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        check_value(item, &schema["items"]).map_err(|mistake| mistake.under(index))?;
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        let is_closed =
            schema["properties"].is_object() && schema["x-kubernetes-preserve-unknown-fields"] != true;
        let inner = match schema["properties"].get(name) {
            Some(inner) => inner,
            None if is_closed => return Err(unknown(name, &keys(&schema["properties"]).collect::<Vec<_>>())),
            None => &schema["additionalProperties"],
        };
        check_value(member, inner).map_err(|mistake| mistake.under(name))?;
    }
    Ok(())
}

/// The CRD allows any key in a template, but the API server rejects the Secret.
fn check_secret_keys(document: &Json) -> Result<(), Mistake> {
    let target = &document["spec"]["target"];
    match keys(&target["template"]["data"]).find(|key| !is_secret_key(key)) {
        Some(key) if target["manifest"].is_null() => {
            Err(Mistake::new(&["spec", "target", "template", "data", key], KEY_RULE))
        }
        _ => Ok(()),
    }
}

pub(super) const KEY_RULE: &str = "a key of a Secret must have 1 to 253 letters, digits, '-', '_' or '.'";

pub(super) fn is_secret_key(key: &str) -> bool {
    coffer_types::names::is_config_map_key(key).is_empty()
}

fn keys(map: &Json) -> impl Iterator<Item = &str> {
    map.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn unknown(name: &str, known: &[&str]) -> Mistake {
    // `{key:value}` without a space is one key, which must not be printed.
    let shown = name.split([':', '=', ' ']).next().unwrap_or_default();
    Mistake::new(&[shown], format!("unknown field; {}", one_of(known)))
}

fn one_of<T: std::borrow::Borrow<str>>(names: &[T]) -> String {
    format!("expected one of {}", names.join(", "))
}
