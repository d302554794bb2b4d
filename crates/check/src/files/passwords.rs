//! Warns about a generated password that is replaced every hour, only because its manifest names no interval. Pure.

use coffer_model::eso;
use coffer_model::eso::template::Template;
use coffer_operator::validation::Problem;
use coffer_resolver::spec::calls_random_function;
use coffer_template::Engine;
use serde_json::Value as Json;

use super::documents::Manifest;
use super::index::{Index, is_of_operator};

/// The kinds of generators whose values exist nowhere else.
const KINDS: [&str; 3] = ["Password", "SSHKey", "UUID"];

pub(super) fn check<'a>(manifest: &'a Manifest<'a>, index: &Index<'a>, engine: &Engine) -> Option<Problem> {
    let path: &[&str] = match manifest.kind() {
        _ if !is_of_operator(manifest) => return None,
        "ExternalSecret" | "PushSecret" => &["spec"],
        "ClusterExternalSecret" => &["spec", "externalSecretSpec"],
        "ClusterPushSecret" => &["spec", "pushSecretSpec"],
        _ => return None,
    };
    let spec = path.iter().fold(&manifest.json, |value, key| &value[key]);
    let is_hourly = spec["refreshInterval"].is_null()
        && spec["refreshPolicy"].as_str().is_none_or(|it| it == "Periodic")
        && spec["target"]["immutable"] != true
        && spec["updatePolicy"] != "IfNotExists";
    if !is_hourly {
        return None;
    }

    let sources = spec["dataFrom"].as_array().into_iter().flatten().map(|it| &it["sourceRef"]);
    let template = eso::decode::<Template>(spec.get("template").unwrap_or(&spec["target"]["template"]));
    let has_password = sources.chain([&spec["selector"]]).any(|it| is_password(&it["generatorRef"], index))
        || template.is_ok_and(|it| calls_random_function(&it, Some(engine)));

    let once = if manifest.kind().ends_with("PushSecret") {
        "updatePolicy: IfNotExists"
    } else {
        "refreshPolicy: CreatedOnce"
    };
    has_password.then(|| {
        Problem::warning(path, "without a refreshInterval, the generated password is replaced every hour")
            .with_remedy(format!("set {once} to keep it, or set refreshInterval"))
    })
}

fn is_password(reference: &Json, index: &Index<'_>) -> bool {
    let is_listed = |kind: &Json| KINDS.iter().any(|it| kind == it);
    let wrapped = || index.find("ClusterGenerator", "", reference["name"].as_str().unwrap_or_default());
    is_listed(&reference["kind"])
        || reference["kind"] == "ClusterGenerator"
            && wrapped().iter().any(|it| is_listed(&it.json["spec"]["kind"]))
}
