//! Describes the operations of each resource: their paths, parameters, request bodies and responses.

use serde_json::{Map, Value, json};

use super::schemas::{Components, add_kind, reference};
use crate::negotiate::Offers;
use crate::resources::Resource;
use crate::resources::info::ResourceInfo;

/// A parameter's name, its location (`path` or `query`) and its type.
type Parameter = (&'static str, &'static str, &'static str);

const NAME: Parameter = ("name", "path", "string");
const NAMESPACE: Parameter = ("namespace", "path", "string");
const PRETTY: Parameter = ("pretty", "query", "string");

const WRITE: &[Parameter] = &[
    ("dryRun", "query", "string"),
    ("fieldManager", "query", "string"),
    ("fieldValidation", "query", "string"),
];
const FORCE: Parameter = ("force", "query", "boolean");

const DELETE: &[Parameter] = &[
    ("dryRun", "query", "string"),
    ("gracePeriodSeconds", "query", "integer"),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", "query", "boolean"),
    ("orphanDependents", "query", "boolean"),
    ("propagationPolicy", "query", "string"),
];

const RESOURCE_VERSION: Parameter = ("resourceVersion", "query", "string");

/// The OpenAPI parameters of a list, which the deletion of a collection takes too.
const SELECT: &[Parameter] = &[
    ("continue", "query", "string"),
    ("fieldSelector", "query", "string"),
    ("labelSelector", "query", "string"),
    ("limit", "query", "integer"),
    RESOURCE_VERSION,
    ("resourceVersionMatch", "query", "string"),
    ("sendInitialEvents", "query", "boolean"),
    ("timeoutSeconds", "query", "integer"),
];
const WATCH: &[Parameter] = &[("allowWatchBookmarks", "query", "boolean"), ("watch", "query", "boolean")];

/// The names of the schemas that a resource's operations send and receive.
#[derive(Clone)]
struct SchemaNames {
    object: String,
    list: String,
    status: String,
    options: String,
    patch: String,
}

/// Adds the OpenAPI description of every path of a resource and of its subresources to `paths`. `object` and `list` are
/// the names of its schemas.
pub(super) fn add(
    resource: &Resource,
    (object, list): (String, String),
    components: &mut Components,
    paths: &mut Map<String, Value>,
) {
    let info = &resource.info;
    // Add the shared schemas that patches and deletions refer to.
    let meta =
        |kind: &str, components: &mut Components| add_kind("", "v1", kind, components).unwrap_or_default();
    const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";
    if info.verbs.contains(&"patch") {
        components.entry(PATCH.to_owned()).or_insert_with(|| json!({ "type": "object" }));
    }
    let mut status = String::new();
    let mut options = String::new();
    if info.verbs.contains(&"delete") {
        status = meta("Status", components);
        options = meta("DeleteOptions", components);
    }
    let names = SchemaNames { object, list, status, options, patch: PATCH.to_owned() };

    let root = match info.group.as_str() {
        "" => format!("/api/{}", info.version),
        group => format!("/apis/{group}/{}", info.version),
    };
    let plural = &info.plural;
    let collection = match info.namespaced {
        true => format!("{root}/namespaces/{{namespace}}/{plural}"),
        false => format!("{root}/{plural}"),
    };

    // Describes one path, with those of `verbs` that apply at its level: a collection or a single object.
    let add_path =
        |target: &Target<'_>, names: &SchemaNames, verbs: &[&str], paths: &mut Map<String, Value>| {
            let found: Vec<(&str, Operation)> = VERBS
                .iter()
                .filter(|(verb, _, level)| *level == target.level && verbs.contains(verb))
                .map(|(verb, method, _)| (*method, operation(info, target, names, verb)))
                .collect();
            if !found.is_empty() {
                paths.insert(target.path.clone(), path_item(found));
            }
        };
    let verbs: Vec<&str> = info.verbs.clone();
    let target = |path: String, level, subresource| Target {
        path,
        level,
        subresource,
        all_namespaces: false,
        body: None,
    };

    // The resource's own paths: its collection, one object, and the list across all namespaces.
    add_path(&target(collection.clone(), Level::Collection, ""), &names, &verbs, paths);
    add_path(&target(format!("{collection}/{{name}}"), Level::Object, ""), &names, &verbs, paths);
    if info.namespaced && verbs.contains(&"list") {
        let all_namespaces =
            Target { all_namespaces: true, ..target(format!("{root}/{plural}"), Level::Collection, "") };
        add_path(&all_namespaces, &names, &["list"], paths);
    }

    // One path for each subresource. One without a version of its own has the resource's group and version.
    for subresource in &info.subresources {
        let group = if subresource.version.is_empty() { &info.group } else { &subresource.group };
        let version = if subresource.version.is_empty() { &info.version } else { &subresource.version };
        // A subresource's body is the resource's own kind, as for `status`, or another one, as for `scale`.
        let own = subresource.kind == info.kind && subresource.version.is_empty();
        let object = match own {
            true => names.object.clone(),
            false => add_kind(group, version, &subresource.kind, components).unwrap_or_default(),
        };
        // `create` is a verb of the collection level, even on a subresource.
        let level = if subresource.verbs.contains(&"create") { Level::Collection } else { Level::Object };
        let path = format!("{collection}/{{name}}/{}", subresource.name);
        let body = (!own).then(|| (group.clone(), version.clone(), subresource.kind.clone()));
        let target = Target { path, level, subresource: &subresource.name, all_namespaces: false, body };
        add_path(&target, &SchemaNames { object, ..names.clone() }, &subresource.verbs, paths);
    }
}

/// Whether a path addresses a collection or one object, which decides the verbs that it can have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Collection,
    Object,
}

/// One URL path of a resource, whose operations the OpenAPI document describes.
struct Target<'r> {
    path: String,
    level: Level,
    subresource: &'r str,
    /// Whether the path lists a namespaced resource across all namespaces.
    all_namespaces: bool,
    /// Group, version and kind of the body when they are not the resource's.
    body: Option<(String, String, String)>,
}

/// Each verb with its HTTP method and the level of the path that serves it.
const VERBS: &[(&str, &str, Level)] = &[
    ("list", "get", Level::Collection),
    ("create", "post", Level::Collection),
    ("deletecollection", "delete", Level::Collection),
    ("get", "get", Level::Object),
    ("update", "put", Level::Object),
    ("patch", "patch", Level::Object),
    ("delete", "delete", Level::Object),
];

struct Operation {
    parameters: Vec<Parameter>,
    /// All fields of the operation other than its parameters.
    rest: Map<String, Value>,
}

/// Builds a path item from its operations by method. The parameters that all of them take move up to the path.
fn path_item(operations: Vec<(&str, Operation)>) -> Value {
    let mut common: Vec<Parameter> = operations
        .first()
        .map(|(_, first)| first.parameters.iter())
        .into_iter()
        .flatten()
        .filter(|parameter| operations.iter().all(|(_, other)| other.parameters.contains(parameter)))
        .copied()
        .collect();
    common.sort_unstable();

    let mut path = Map::new();
    for (method, Operation { parameters, mut rest }) in operations {
        let mut own: Vec<Parameter> =
            parameters.into_iter().filter(|parameter| !common.contains(parameter)).collect();
        own.sort_unstable();
        if !own.is_empty() {
            rest.insert("parameters".into(), described(&own));
        }
        path.insert(method.to_owned(), rest.into());
    }
    path.insert("parameters".into(), described(&common));
    path.into()
}

fn described(parameters: &[Parameter]) -> Value {
    let one = |(name, place, kind): &Parameter| {
        let mut parameter =
            json!({ "name": name, "in": place, "schema": { "type": kind, "uniqueItems": true } });
        if *place == "path"
            && let Value::Object(members) = &mut parameter
        {
            members.insert("required".into(), true.into());
        }
        parameter
    };
    parameters.iter().map(one).collect()
}

/// Builds the OpenAPI operation of one verb at one path.
fn operation(info: &ResourceInfo, target: &Target<'_>, names: &SchemaNames, verb: &str) -> Operation {
    let custom = info.behaviour.offers == Offers::Custom;
    let action = match verb {
        "create" => "post",
        "update" => "put",
        other => other,
    };
    let (group, version, kind) = match &target.body {
        // The subresources of a custom resource are labelled with its kind, whatever their body is.
        Some((group, version, kind)) if !custom => (group, version, kind),
        _ => (&info.group, &info.version, &info.kind),
    };

    let mut rest = Map::new();
    rest.insert("tags".into(), json!([format!("{}_{}", camel(&info.group, false), info.version)]));
    rest.insert("operationId".into(), operation_id(info, target, verb).into());
    rest.insert("responses".into(), responses(info, names, verb).into());
    rest.insert("x-kubernetes-action".into(), action.into());
    rest.insert(
        "x-kubernetes-group-version-kind".into(),
        json!({ "group": group, "version": version, "kind": kind }),
    );
    if let Some(body) = request_body(info, names, verb) {
        rest.insert("requestBody".into(), body);
    }
    Operation { parameters: parameters(info, target, verb), rest }
}

fn parameters(info: &ResourceInfo, target: &Target<'_>, verb: &str) -> Vec<Parameter> {
    let custom = info.behaviour.offers == Offers::Custom;
    let mut parameters = vec![PRETTY];
    if info.namespaced && !target.all_namespaces {
        parameters.push(NAMESPACE);
    }
    if target.level == Level::Object || !target.subresource.is_empty() {
        parameters.push(NAME);
    }
    match verb {
        "create" | "update" => parameters.extend(WRITE),
        "patch" => parameters.extend(WRITE.iter().chain([&FORCE])),
        "delete" => parameters.extend(DELETE),
        "list" => parameters.extend(SELECT.iter().chain(WATCH)),
        "deletecollection" if custom => parameters.extend(SELECT.iter().chain(WATCH)),
        "deletecollection" => parameters.extend(SELECT.iter().chain(DELETE)),
        "get" if custom => parameters.push(RESOURCE_VERSION),
        _ => {}
    }
    parameters
}

/// Builds the `responses` of a verb's OpenAPI operation, by status code.
fn responses(info: &ResourceInfo, names: &SchemaNames, verb: &str) -> Map<String, Value> {
    let custom = info.behaviour.offers == Offers::Custom;
    let codes: &[&str] = match verb {
        "create" => &["200", "201", "202"],
        "update" => &["200", "201"],
        "patch" if custom => &["200"],
        "patch" => &["200", "201"],
        "delete" => &["200", "202"],
        _ => &["200"],
    };
    let schema = match verb {
        "list" => &names.list,
        "delete" if info.behaviour.returns_deleted => &names.object,
        "delete" | "deletecollection" => &names.status,
        _ => &names.object,
    };

    let mut media = vec!["application/json", "application/yaml"];
    if !custom {
        media.push("application/vnd.kubernetes.protobuf");
        if verb == "list" {
            media.extend([
                "application/json;stream=watch",
                "application/vnd.kubernetes.protobuf;stream=watch",
            ]);
        }
    }

    let mut responses = Map::new();
    for code in codes {
        let description = match *code {
            "201" => "Created",
            "202" => "Accepted",
            _ => "OK",
        };
        responses.insert(
            (*code).to_owned(),
            json!({ "description": description, "content": content(&media, schema) }),
        );
    }
    responses.insert("401".into(), json!({ "description": "Unauthorized" }));
    responses
}

/// Describes the request body of a verb, if it takes one.
fn request_body(info: &ResourceInfo, names: &SchemaNames, verb: &str) -> Option<Value> {
    let custom = info.behaviour.offers == Offers::Custom;
    let any: &[&str] = if custom { &["application/json", "application/yaml"] } else { &["*/*"] };
    match verb {
        "create" | "update" => Some(json!({ "content": content(any, &names.object), "required": true })),
        "delete" | "deletecollection" if !(custom && verb == "deletecollection") => {
            Some(json!({ "content": content(any, &names.options) }))
        }
        "patch" => {
            let mut media = vec![
                "application/apply-patch+yaml",
                "application/json-patch+json",
                "application/merge-patch+json",
            ];
            if !custom {
                media.push("application/strategic-merge-patch+json");
            }
            Some(json!({ "content": content(&media, &names.patch), "required": true }))
        }
        _ => None,
    }
}

fn content(media: &[&str], schema: &str) -> Value {
    let one = |media: &&str| ((*media).to_owned(), json!({ "schema": reference(schema) }));
    media.iter().map(one).collect::<Map<_, _>>().into()
}

/// Builds an operation's ID as upstream does, such as `readCoreV1NamespacedSecretStatus`.
fn operation_id(info: &ResourceInfo, target: &Target<'_>, verb: &str) -> String {
    let (action, collection) = match verb {
        "get" => ("read", ""),
        "update" => ("replace", ""),
        "deletecollection" => ("delete", "Collection"),
        other => (other, ""),
    };
    let group = camel(&info.group, true);
    let version = capitalize(&info.version);
    let namespaced = if info.namespaced && !target.all_namespaces { "Namespaced" } else { "" };
    let all_namespaces = if target.all_namespaces { "ForAllNamespaces" } else { "" };
    let subresource = capitalize(target.subresource);
    format!("{action}{group}{version}{collection}{namespaced}{}{subresource}{all_namespaces}", info.kind)
}

/// Converts a group's name to camel case: `RbacAuthorization` for `rbac.authorization.k8s.io`, and
/// `ExternalSecretsIo` for `external-secrets.io`.
fn camel(group: &str, capitalize_first: bool) -> String {
    let name = match group {
        "" => "core",
        group => group.strip_suffix(".k8s.io").unwrap_or(group),
    };
    let mut parts = name.split(['.', '-']);
    let head = parts.next().unwrap_or_default();
    let head = if capitalize_first { capitalize(head) } else { head.to_owned() };
    parts.map(capitalize).fold(head, |text, part| text + &part)
}

fn capitalize(text: &str) -> String {
    let mut rest = text.chars();
    rest.next().map_or_else(String::new, |first| first.to_ascii_uppercase().to_string() + rest.as_str())
}
