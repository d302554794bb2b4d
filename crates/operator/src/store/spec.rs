//! A store as it is read from the API: parsed once, valid after.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_lang::regex::Pattern;
use coffer_providers::contract::RetrySettings;
use coffer_providers::duration;
use coffer_template::{Meter, Regexp};
use serde_json::Value as Json;

use super::StoreKey;
use crate::external_secret::spec::{Condition, texts};
use crate::object::Selector;

/// The allowance for the namespace patterns of a SecretStore, which any tenant can write and nothing uses.
const PATTERN_STEPS: usize = 100_000;
const PATTERN_MEMORY: usize = 2 << 20;

/// One store. No `Debug` of the provider's part: the fake's holds values.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) key: StoreKey,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) generation: i64,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) deleting: bool,
    pub(crate) finalizers: Vec<String>,
    pub(crate) class: String,
    /// The provider's key and its specification, or why there is not exactly one.
    pub(crate) provider: Result<(String, Json), String>,
    pub(crate) retry: Option<RetrySettings>,
    /// Names the part of `retrySettings` that is invalid and has no effect.
    pub(crate) retry_warning: Option<String>,
    pub(crate) refresh_interval: Result<Option<Duration>, String>,
    pub(crate) admits: Vec<Admission>,
    pub(crate) capabilities: String,
    pub(crate) conditions: Vec<Condition>,
}

/// One entry of `spec.conditions`: which namespaces may use a cluster store.
#[derive(Clone)]
pub(crate) struct Admission {
    selector: Selector,
    namespaces: Vec<String>,
    regexes: Vec<(Result<Arc<Pattern>, String>, String)>,
}

impl Store {
    /// From the API's JSON; `None` when it has no name.
    pub(crate) fn parse(object: &Json, cluster: bool) -> Option<Self> {
        let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
        let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
        if text("name").is_empty() {
            return None;
        }
        let namespace = if cluster { String::new() } else { text("namespace") };
        let key = StoreKey { cluster, namespace, name: text("name") };
        let meter = if cluster { Meter::default() } else { Meter::new(PATTERN_STEPS, PATTERN_MEMORY, 0) };
        let conditions = status["conditions"].as_array().into_iter().flatten();
        Some(Self {
            provider: provider(&key.name, &spec["provider"]),
            key,
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            generation: metadata["generation"].as_i64().unwrap_or_default(),
            labels: texts(&metadata["labels"]),
            annotations: texts(&metadata["annotations"]),
            deleting: metadata["deletionTimestamp"].is_string(),
            finalizers: strings(&metadata["finalizers"]),
            class: spec["controller"].as_str().unwrap_or_default().to_owned(),
            retry: retry(&spec["retrySettings"]),
            retry_warning: retry_warning(&spec["retrySettings"]),
            refresh_interval: refresh_interval(&spec["refreshInterval"]),
            admits: spec["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|condition| admission(&meter, condition))
                .collect(),
            capabilities: status["capabilities"].as_str().unwrap_or_default().to_owned(),
            conditions: conditions
                .filter_map(|condition| serde::Deserialize::deserialize(condition).ok())
                .collect(),
        })
    }

    /// Rejects namespace patterns that do not compile, with the messages of upstream's webhook.
    pub(crate) fn check_conditions(&self) -> Result<(), String> {
        let mut errors = Vec::new();
        for (condition, admission) in self.admits.iter().enumerate() {
            for (index, (regex, _)) in admission.regexes.iter().enumerate() {
                errors.extend(regex.as_ref().err().map(|error| {
                    format!("failed to compile {index}th namespace regex in {condition}th condition: {error}")
                }));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    /// Whether its Ready condition is True.
    pub(crate) fn is_ready(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }

    /// Whether an ExternalSecret of a namespace with these labels may use it.
    pub(crate) fn admits(&self, labels: &BTreeMap<String, String>, namespace: &str) -> Result<bool, String> {
        if !self.key.cluster || self.admits.is_empty() {
            return Ok(true);
        }
        for admission in &self.admits {
            if admission.matches(labels, namespace)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn provider(name: &str, union: &Json) -> Result<(String, Json), String> {
    let members = union.as_object().map(|members| members.iter().collect::<Vec<_>>()).unwrap_or_default();
    match members.as_slice() {
        [(key, spec)] => Ok(((*key).clone(), (*spec).clone())),
        more => Err(format!(
            "store error for {name}: secret stores must only have exactly one backend specified, found {}",
            more.len()
        )),
    }
}

fn retry(settings: &Json) -> Option<RetrySettings> {
    settings.as_object()?;
    Some(RetrySettings {
        // A negative count means no retries, not the default.
        max_retries: settings["maxRetries"].as_i64().map(|count| u32::try_from(count).unwrap_or(0)),
        interval: settings["retryInterval"].as_str().and_then(|text| duration::parse(text).ok()),
    })
}

fn retry_warning(settings: &Json) -> Option<String> {
    let why = duration::parse(settings["retryInterval"].as_str()?).err()?;
    Some(format!("retrySettings.retryInterval is ignored: {why}; use a duration such as 5s"))
}

fn refresh_interval(value: &Json) -> Result<Option<Duration>, String> {
    let interval = match value {
        Json::Null => return Ok(None),
        Json::String(text) => match duration::parse_signed(text) {
            Err(why) => return Err(format!("invalid refreshInterval {text:?}: {why}")),
            Ok((true, _)) => return Err(format!("invalid refreshInterval {text:?}: must not be negative")),
            Ok((false, interval)) => interval,
        },
        number => match number.as_i64() {
            Some(seconds) => Duration::from_secs(
                u64::try_from(seconds)
                    .map_err(|_| format!("invalid refreshInterval {seconds}: must not be negative"))?,
            ),
            None => return Err("invalid refreshInterval: neither a number nor a text".to_owned()),
        },
    };
    Ok((!interval.is_zero()).then_some(interval))
}

fn strings(list: &Json) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

fn admission(meter: &Meter, condition: &Json) -> Admission {
    let compile = |source: String| {
        let pattern = Regexp::new(meter, &source).map(|regexp| Arc::new(regexp.into_pattern()));
        let too_many = |_| "the namespace patterns are too many or too large".to_owned();
        (meter.exceeded().map(too_many).map_or(pattern, Err), source)
    };
    Admission {
        selector: condition["namespaceSelector"].clone().into(),
        namespaces: strings(&condition["namespaces"]),
        regexes: strings(&condition["namespaceRegexes"]).into_iter().map(compile).collect(),
    }
}

impl Admission {
    fn matches(&self, labels: &BTreeMap<String, String>, namespace: &str) -> Result<bool, String> {
        self.selector.valid()?;
        if self.selector.matches(labels)
            || self.namespaces.iter().any(|name| labels.get("kubernetes.io/metadata.name") == Some(name))
        {
            return Ok(true);
        }
        for (regex, source) in &self.regexes {
            let regex =
                regex.as_ref().map_err(|error| format!("failed to compile regex {source}: {error}"))?;
            if regex.is_match(namespace) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn store(spec: Json) -> Store {
        Store::parse(&json!({"metadata": {"name": "s"}, "spec": spec}), true).unwrap()
    }

    #[test]
    fn a_store_has_one_provider() {
        let cases = [(json!({}), 0), (json!({"vault": {}, "fake": {}}), 2)];
        for (union, found) in cases {
            assert_eq!(
                store(json!({"provider": union})).provider.unwrap_err(),
                format!(
                    "store error for s: secret stores must only have exactly one backend specified, found {found}"
                )
            );
        }
        assert_eq!(store(json!({"provider": {"fake": {"data": []}}})).provider.unwrap().0, "fake");
    }

    #[test]
    fn intervals() {
        let cases = [
            (Json::Null, Ok(None)),
            (json!(0), Ok(None)),
            (json!(30), Ok(Some(Duration::from_secs(30)))),
            (json!("1m"), Ok(Some(Duration::from_secs(60)))),
            (json!(-1), Err("invalid refreshInterval -1: must not be negative")),
            (json!("-1s"), Err("invalid refreshInterval \"-1s\": must not be negative")),
            (json!("x"), Err("invalid refreshInterval \"x\": time: invalid duration \"x\"")),
        ];
        for (interval, expected) in cases {
            let found = store(json!({"refreshInterval": interval})).refresh_interval;
            assert_eq!(found, expected.map_err(str::to_owned), "{interval}");
        }
    }

    #[test]
    fn namespaces_that_may_use_a_cluster_store() {
        let cases = [
            (json!([]), true),
            (json!([{}]), false),
            (json!([{"namespaceSelector": {}}]), true),
            (json!([{"namespaceSelector": {"matchLabels": {"team": "a"}}}]), true),
            (json!([{"namespaceSelector": {"matchLabels": {"team": "b"}}}]), false),
            (json!([{"namespaceSelector": {"matchLabels": {"team": "b"}}}, {"namespaces": ["prod"]}]), true),
            (json!([{"namespaces": ["other"]}]), false),
            (json!([{"namespaceRegexes": ["^pr"]}]), true),
            (json!([{"namespaceRegexes": ["ro"]}]), true),
            (json!([{"namespaceRegexes": ["x"]}]), false),
            (json!([{"namespaceRegexes": [r"^[\w-.]+\Qod\E$"]}]), true),
            (
                json!([{"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "In", "values": ["a"]}]}}]),
                true,
            ),
            (
                json!([{"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "DoesNotExist"}]}}]),
                false,
            ),
        ];
        let labels: BTreeMap<String, String> = [("team", "a"), ("kubernetes.io/metadata.name", "prod")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        for (conditions, expected) in cases {
            assert_eq!(
                store(json!({"conditions": conditions})).admits(&labels, "prod"),
                Ok(expected),
                "{conditions}"
            );
        }
        assert!(store(json!({"conditions": [{"namespaceRegexes": ["("]}]})).admits(&labels, "prod").is_err());
    }
}
