//! Converts HorizontalPodAutoscalers between the stored `autoscaling/v2` and `v1`.
//!
//! `v1` has fields for only one metric, CPU utilization. Everything else of `v2` is kept there as JSON in
//! annotations.

use super::{json, normalize};
use crate::meta::Meta;
use crate::schema;
use crate::validation::field::go_json;
use crate::{Map, Value};

const GROUP: &str = "autoscaling";
const KIND: &str = "HorizontalPodAutoscaler";
const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CONVERSION_ANNOTATIONS: [&str; 6] = [
    METRICS,
    CURRENT_METRICS,
    CONDITIONS,
    BEHAVIOR,
    "autoscaling.alpha.kubernetes.io/scale-down-tolerance",
    "autoscaling.alpha.kubernetes.io/scale-up-tolerance",
];
/// The target CPU utilization of an autoscaler that has no metric.
const DEFAULT_PERCENT: i64 = 80;
/// Each type of autoscaler metric, with the field that describes a metric of that type.
const SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
    ("External", "external"),
];

/// Converts a HorizontalPodAutoscaler from the stored `v2` to `v1`. What `v1` has no field for goes into annotations as
/// JSON.
pub fn to_v1(stored: &Value) -> Value {
    let mut served = stored.clone();
    drop_annotations(&mut served);
    let metrics = take_list(&mut served, "spec", "metrics");
    let current = take_list(&mut served, "status", "currentMetrics");
    let conditions = take_list(&mut served, "status", "conditions");
    let behavior = served.remove(&["spec", "behavior"]).filter(|behavior| !behavior.is_null());

    // CPU utilization has fields of its own.
    if let Some(percent) = metrics.iter().find_map(cpu_percent) {
        served.set(&["spec", "targetCPUUtilizationPercentage"], percent);
    }
    let mut current_cpu = current.iter().rev().filter(|metric| is_cpu(metric));
    let used =
        current_cpu.find_map(|metric| metric.at(&["resource", "current", "averageUtilization"]).cloned());
    if let Some(percent) = used {
        served.set(&["status", "currentCPUUtilizationPercentage"], percent);
    }

    // Everything else goes into annotations.
    let others: Vec<String> = metrics
        .iter()
        .filter(|item| cpu_percent(item).is_none())
        .map(|item| v1_metric_json(item, false))
        .collect();
    let mut annotate = |name: &str, text: String| served.set(&["metadata", "annotations", name], text);
    if !others.is_empty() {
        annotate(METRICS, array(&others));
    }
    if !current.is_empty() {
        annotate(
            CURRENT_METRICS,
            array(&current.iter().map(|item| v1_metric_json(item, true)).collect::<Vec<_>>()),
        );
    }
    if let Some(behavior) = behavior {
        annotate(BEHAVIOR, behavior_json(&behavior));
    }
    if !conditions.is_empty() {
        annotate(CONDITIONS, array(&conditions.iter().map(condition).collect::<Vec<_>>()));
    }
    in_version("v1", served)
}

/// Converts a HorizontalPodAutoscaler from `v1` to the stored `v2`. `v1` has fields only for CPU utilization, and keeps
/// its other metrics, conditions and behavior as JSON in annotations.
pub fn to_v2(served: &Value) -> Value {
    let mut stored = served.clone();
    let parse_annotation = |name: &str| {
        let text = served.at(&["metadata", "annotations", name])?.as_str()?;
        json::decode_untyped(text.as_bytes()).ok().map(|decoded| decoded.object)
    };
    let list_annotation = |name: &str| {
        parse_annotation(name).and_then(|value| match value {
            Value::Array(items) if items.iter().all(|item| matches!(item, Value::Object(_))) => Some(items),
            _ => None,
        })
    };
    drop_annotations(&mut stored);

    // The target metrics are those of the annotation, followed by the CPU percentage. With neither, the default
    // percentage applies.
    let mut metrics: Vec<Value> =
        list_annotation(METRICS).unwrap_or_default().iter().map(|item| v2_metric(item, false)).collect();
    let percent = stored.remove(&["spec", "targetCPUUtilizationPercentage"]).filter(|item| !item.is_null());
    let percent = percent.or_else(|| metrics.is_empty().then(|| DEFAULT_PERCENT.into()));
    if let Some(percent) = percent {
        let target = Value::from([("type", Value::from("Utilization")), ("averageUtilization", percent)]);
        metrics.push(cpu("target", target));
    }
    stored.set(&["spec", "metrics"], metrics);

    // The current metrics are those of the annotation, or else only the CPU percentage.
    let used = stored.remove(&["status", "currentCPUUtilizationPercentage"]).filter(|item| !item.is_null());
    let current = match (list_annotation(CURRENT_METRICS), used) {
        (Some(current), _) => current.iter().map(|item| v2_metric(item, true)).collect(),
        (None, Some(percent)) => vec![cpu("current", Value::from([("averageUtilization", percent)]))],
        (None, None) => Vec::new(),
    };
    if !current.is_empty() {
        stored.set(&["status", "currentMetrics"], current);
    }

    if let Some(conditions) = list_annotation(CONDITIONS) {
        stored.set(&["status", "conditions"], conditions);
    }
    if let Some(behavior) = parse_annotation(BEHAVIOR).map(|behavior| with_json_names(&behavior))
        && behavior.as_object().is_some_and(|members| !members.is_empty())
    {
        stored.set(&["spec", "behavior"], behavior);
    }
    in_version("v2", stored)
}

fn in_version(version: &str, mut object: Value) -> Value {
    object.set_type(&crate::meta::api_version(GROUP, version), KIND);
    if let (Some(kind), Value::Object(members)) = (schema::lookup(GROUP, version, KIND), &mut object) {
        normalize(kind.message, members);
    }
    object
}

fn drop_annotations(object: &mut Value) {
    for name in CONVERSION_ANNOTATIONS {
        object.remove(&["metadata", "annotations", name]);
    }
    if object.at(&["metadata", "annotations"]).and_then(Value::as_object).is_some_and(Map::is_empty) {
        object.remove(&["metadata", "annotations"]);
    }
}

fn take_list(object: &mut Value, part: &str, field: &str) -> Vec<Value> {
    match object.remove(&[part, field]) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

fn is_cpu(metric: &Value) -> bool {
    metric.str_at(&["type"]) == "Resource" && metric.str_at(&["resource", "name"]) == "cpu"
}

fn cpu_percent(metric: &Value) -> Option<Value> {
    let percent = metric.at(&["resource", "target", "averageUtilization"]).filter(|item| !item.is_null());
    percent.filter(|_| is_cpu(metric)).cloned()
}

fn cpu(field: &'static str, value: Value) -> Value {
    let resource = Value::from([("name", Value::from("cpu")), (field, value)]);
    Value::from([("type", Value::from("Resource")), ("resource", resource)])
}

fn array(items: &[String]) -> String {
    format!("[{}]", items.join(","))
}

/// Encodes a JSON object from already encoded values, in the given order. A field without a value is omitted.
fn object(fields: &[(&str, Option<String>)]) -> String {
    let present = fields.iter().filter_map(|(name, text)| Some(format!("{:?}:{}", name, text.as_ref()?)));
    format!("{{{}}}", present.collect::<Vec<_>>().join(","))
}

/// Encodes the field at `path` as JSON, if it is set.
fn text(object: &Value, path: &[&str]) -> Option<String> {
    object.at(path).filter(|value| !value.is_null()).map(go_json)
}

/// Encodes a field that Go always writes. `absent` is the JSON for an unset one.
fn json_or(object: &Value, path: &[&str], absent: &str) -> Option<String> {
    Some(text(object, path).unwrap_or_else(|| absent.to_owned()))
}

/// Encodes a `v2` metric as JSON in the layout of `v1`. It is a current value if `is_status` is set, and else a target.
fn v1_metric_json(metric: &Value, is_status: bool) -> String {
    let mut fields = vec![("type", json_or(metric, &["type"], "\"\""))];
    for (_, field) in SOURCES {
        let source = metric.get(field).filter(|source| !source.is_null());
        fields.push((field, source.map(|source| v1_source_json(field, source, is_status))));
    }
    object(&fields)
}

/// Encodes the details of an autoscaler's `v2` metric as JSON in the layout of `v1`, for an annotation. `field` is the
/// member that holds them, such as `pods`. They are a current value if `is_status` is set, and else a target.
fn v1_source_json(field: &str, source: &Value, is_status: bool) -> String {
    // `part` is the member that has the amounts in `v2`. The other three are the amounts' names in `v1`.
    let (part, value, average, percent) = if is_status {
        ("current", "currentValue", "currentAverageValue", "currentAverageUtilization")
    } else {
        ("target", "targetValue", "targetAverageValue", "targetAverageUtilization")
    };
    const ZERO: &str = "\"0\"";

    // Read the parts as JSON text. `of` gives `None` for an unset amount, which `object` then omits. `amount_or_zero`
    // and `json_or` are for the fields that Go always writes.
    let of = |name: &str| text(source, &[part, name]);
    let amount_or_zero = |name: &str| json_or(source, &[part, name], ZERO);
    let name = json_or(source, &["metric", "name"], "\"\"");
    let selector = text(source, &["metric", "selector"]);

    match field {
        "object" => {
            let described = |name: &str| text(source, &["describedObject", name]);
            let target = object(&[
                ("kind", json_or(source, &["describedObject", "kind"], "\"\"")),
                ("name", json_or(source, &["describedObject", "name"], "\"\"")),
                ("apiVersion", described("apiVersion").filter(|version| version != "\"\"")),
            ]);
            object(&[
                ("target", Some(target)),
                ("metricName", name),
                (value, amount_or_zero("value")),
                ("selector", selector),
                ("averageValue", of("averageValue")),
            ])
        }
        "pods" => {
            object(&[("metricName", name), (average, amount_or_zero("averageValue")), ("selector", selector)])
        }
        "external" => {
            let total = if is_status { amount_or_zero("value") } else { of("value") };
            object(&[
                ("metricName", name),
                ("metricSelector", selector),
                (value, total),
                (average, of("averageValue")),
            ])
        }
        // `resource` and `containerResource`.
        _ => {
            let amount = if is_status { amount_or_zero("averageValue") } else { of("averageValue") };
            object(&[
                ("name", json_or(source, &["name"], "\"\"")),
                (percent, of("averageUtilization")),
                (average, amount),
                ("container", text(source, &["container"]).filter(|_| field == "containerResource")),
            ])
        }
    }
}

fn condition(condition: &Value) -> String {
    let non_empty = |name: &str| text(condition, &[name]).filter(|text| text != "\"\"");
    object(&[
        ("type", json_or(condition, &["type"], "\"\"")),
        ("status", json_or(condition, &["status"], "\"\"")),
        ("lastTransitionTime", json_or(condition, &["lastTransitionTime"], "null")),
        ("reason", non_empty("reason")),
        ("message", non_empty("message")),
    ])
}

/// Encodes `spec.behavior` for its annotation. Upstream marshals its internal struct, which has no JSON tags, so
/// the field names are capitalized.
fn behavior_json(behavior: &Value) -> String {
    let direction = |field: &str| {
        let rules = behavior.get(field).filter(|rules| !rules.is_null());
        let Some(rules) = rules else { return "null".to_owned() };
        let policies = rules.get("policies").and_then(Value::as_array).map(|policies| {
            let policy = |policy: &Value| {
                object(&[
                    ("Type", json_or(policy, &["type"], "\"\"")),
                    ("Value", json_or(policy, &["value"], "0")),
                    ("PeriodSeconds", json_or(policy, &["periodSeconds"], "0")),
                ])
            };
            array(&policies.iter().map(policy).collect::<Vec<_>>())
        });
        object(&[
            ("StabilizationWindowSeconds", json_or(rules, &["stabilizationWindowSeconds"], "null")),
            ("SelectPolicy", json_or(rules, &["selectPolicy"], "null")),
            ("Policies", Some(policies.unwrap_or_else(|| "null".to_owned()))),
            ("Tolerance", json_or(rules, &["tolerance"], "null")),
        ])
    };
    object(&[("ScaleUp", Some(direction("scaleUp"))), ("ScaleDown", Some(direction("scaleDown")))])
}

/// Converts Go's field names to JSON names by lowercasing their first letter, and drops fields that are null.
fn with_json_names(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let present = members.iter().filter(|(_, value)| !value.is_null());
            let lowercased = present.map(|(name, value)| {
                let mut letters = name.chars();
                let first = letters.next().map(|letter| letter.to_ascii_lowercase());
                (first.into_iter().chain(letters).collect(), with_json_names(value))
            });
            Value::Object(lowercased.collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(with_json_names).collect()),
        other => other.clone(),
    }
}

fn v2_metric(metric: &Value, is_status: bool) -> Value {
    let mut converted = Value::object();
    converted.set_str(&["type"], metric.str_at(&["type"]));
    for (_, field) in SOURCES {
        if let Some(source) = metric.get(field).filter(|source| !source.is_null()) {
            converted.set(&[field], v2_source(field, source, is_status));
        }
    }
    converted
}

/// Converts the details of an autoscaler's metric from the layout of `v1` to that of `v2`. `field` is the member that
/// holds them, such as `pods`. They are a current value if `is_status` is set, and else a target.
fn v2_source(field: &str, source: &Value, is_status: bool) -> Value {
    let prefix = if is_status { "current" } else { "target" };
    let get = |name: &str| source.get(name).filter(|value| !value.is_null()).cloned();
    let of = |name: &str| get(&format!("{prefix}{name}"));

    // Read the amounts, which `v1` names with the prefix, as in `targetValue`. The average of an `object` metric has no
    // prefix. Its `targetValue` is always written, so that a zero beside an average means that it is unset.
    let mut value = of("Value");
    let mut average = of("AverageValue");
    let percent = of("AverageUtilization");
    if field == "object" {
        average = get("averageValue");
        if !is_status && average.is_some() && value.as_ref().and_then(Value::as_str) == Some("0") {
            value = None;
        }
    }

    let mut converted = Value::object();
    // Identify the metric.
    if matches!(field, "resource" | "containerResource") {
        converted.set_str(&["name"], source.str_at(&["name"]));
        if let Some(container) = get("container") {
            converted.set(&["container"], container);
        }
    } else {
        converted.set_str(&["metric", "name"], source.str_at(&["metricName"]));
        let selector = get(if field == "external" { "metricSelector" } else { "selector" });
        if let Some(selector) = selector {
            converted.set(&["metric", "selector"], selector);
        }
    }
    if let Some(target) = get("target").filter(|_| field == "object") {
        converted.set(&["describedObject"], target);
    }

    // `v1` has no type of target. It follows from the amounts that are set.
    if !is_status {
        let kind = match field {
            "pods" => "AverageValue",
            "object" if average.is_some() => "AverageValue",
            "object" => "Value",
            "external" if value.is_none() => "AverageValue",
            "external" => "Value",
            _ if percent.is_some() => "Utilization",
            _ => "AverageValue",
        };
        converted.set(&[prefix, "type"], kind);
    }

    for (name, amount) in [("value", value), ("averageValue", average), ("averageUtilization", percent)] {
        if let Some(amount) = amount {
            converted.set(&[prefix, name], amount);
        }
    }
    converted
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a version, an object in it, and upstream's conversion to the other version (from
    /// `peers/go/kinds`).
    const CONVERSIONS: &str = include_str!("../../tests/golden/kinds/autoscaling.txt");

    #[test]
    fn autoscalers_convert_as_upstream_converts_them() {
        let mut seen = 0;
        for line in CONVERSIONS.lines().filter(|line| !line.starts_with('#')) {
            let [from, given, expected] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let to = if from == "v1" { "v2" } else { "v1" };
            let decode = |version: &str, text: &str| {
                let kind = schema::lookup(GROUP, version, KIND).expect("built in");
                let mut object = json::decode(kind.message, text.as_bytes()).expect("an object").object;
                object.set_type(&kind.api_version(), KIND);
                crate::defaults::apply(kind.message, &mut object);
                object
            };
            let given = decode(from, given);
            let found = if from == "v1" { to_v2(&given) } else { to_v1(&given) };
            let encode = |object: &Value| {
                let kind = schema::lookup(GROUP, to, KIND).expect("built in");
                let mut out = Vec::new();
                json::encode(kind.message, object, &mut out);
                String::from_utf8(out).expect("text")
            };
            assert_eq!(encode(&found), encode(&decode(to, expected)), "{from}");
            seen += 1;
        }
        assert_eq!(seen, 9);
    }
}
