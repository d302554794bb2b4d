//! A store whose spec is checked once, when it is read from the API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_lang::regex::Pattern;
use coffer_model::eso::store::{self, StoreKey};
use coffer_model::eso::{self, Condition};
use coffer_model::{Object, Selector};
use coffer_providers::contract::RetrySettings;
use coffer_providers::duration;
use coffer_template::{Meter, Regexp};
use coffer_types::time::Timestamp;
use serde::Deserialize as _;
use serde_json::{Map, Value as Json};

use super::usage::unusable;
use crate::{Error, ErrorKind};

/// The limit on computation for compiling the namespace patterns of a SecretStore. It is low, because any tenant can
/// write them and only a ClusterSecretStore uses them.
const PATTERN_STEPS: usize = 100_000;
const PATTERN_MEMORY: usize = 2 << 20;

/// A SecretStore or ClusterSecretStore. It has no `Debug`, because the settings of the fake provider contain values.
#[derive(Clone)]
pub struct Store {
    /// Its kind, namespace and name.
    pub key: StoreKey,
    /// The object's UID, which distinguishes it from earlier objects of the same name.
    pub uid: String,
    /// The object's `resourceVersion`, which changes with every write.
    pub resource_version: String,
    /// The object's `generation`, which changes with the spec.
    pub generation: i64,
    pub(crate) created: Option<Timestamp>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// Whether it has a deletion timestamp.
    pub deleting: bool,
    /// Its finalizers.
    pub finalizers: Vec<String>,
    /// Its controller class, or "".
    pub class: String,
    /// The provider's key and its specification, or why there is not exactly one.
    pub provider: Result<(String, Json), Error>,
    pub(crate) retry: Option<RetrySettings>,
    /// Names the part of `retrySettings` that is invalid and has no effect.
    pub retry_warning: Option<String>,
    /// The time between validations, if it sets one.
    pub refresh_interval: Result<Option<Duration>, Error>,
    pub(crate) admits: Vec<Admission>,
    /// The store's `status.capabilities`, such as `ReadWrite`, from its last validation.
    pub capabilities: String,
    /// The store's `status.fineCapabilities`, such as `GetSecret`, from its last validation.
    pub methods: Vec<String>,
    /// The conditions of its status.
    pub conditions: Vec<Condition>,
}

/// One entry of `spec.conditions`: which namespaces may use a cluster store.
#[derive(Clone)]
pub(crate) struct Admission {
    selector: Option<Selector>,
    namespaces: Vec<String>,
    regexes: Vec<(Result<Arc<Pattern>, Error>, String)>,
}

impl Store {
    /// Parses an object as the API returns it. `None` if it has no name or its metadata is invalid.
    pub fn parse(object: &Json, cluster: bool) -> Option<Self> {
        Self::of(&Object::deserialize(object).ok()?, cluster)
    }

    /// `None` when `object` has no name. A store whose spec is incomplete has no provider, so it cannot be used.
    pub fn of(object: &Object, cluster: bool) -> Option<Self> {
        let metadata = object.metadata.clone();
        let name = metadata.name.filter(|name| !name.is_empty())?;
        let key = StoreKey::new(cluster, &metadata.namespace.unwrap_or_default(), &name);

        let (spec, problem) = match eso::decode::<store::Spec>(&object.spec) {
            Ok(spec) => (spec, None),
            Err(error) => (eso::decode_partly(&object.spec), Some(error.into())),
        };
        let problem = object.problem.map(|it| Error::caused_by(ErrorKind::InvalidSpec, "", it)).or(problem);

        let status: store::Status = eso::decode_partly(&object.status);
        let meter = if cluster { Meter::default() } else { Meter::new(PATTERN_STEPS, PATTERN_MEMORY, 0) };
        Some(Self {
            provider: problem.map_or_else(|| provider(&name, spec.provider), Err),
            key,
            uid: metadata.uid.unwrap_or_default(),
            resource_version: metadata.resource_version.unwrap_or_default(),
            generation: metadata.generation.unwrap_or_default(),
            created: metadata.creation_timestamp.map(|time| time.0),
            labels: metadata.labels.unwrap_or_default(),
            annotations: metadata.annotations.unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            finalizers: metadata.finalizers.unwrap_or_default(),
            class: spec.controller,
            retry: spec.retry_settings.as_ref().map(retry),
            retry_warning: spec.retry_settings.as_ref().and_then(retry_warning),
            refresh_interval: refresh_interval(&spec.refresh_interval),
            admits: spec.conditions.into_iter().map(|condition| admission(&meter, condition)).collect(),
            capabilities: status.capabilities,
            methods: status.fine_capabilities,
            conditions: status.conditions,
        })
    }

    /// Rejects namespace patterns that do not compile, with the messages of upstream's webhook.
    pub fn check_conditions(&self) -> Result<(), Error> {
        let mut errors = Vec::new();
        for (condition, admission) in self.admits.iter().enumerate() {
            for (index, (regex, _)) in admission.regexes.iter().enumerate() {
                if let Err(error) = regex {
                    errors.push(format!(
                        "failed to compile {index}th namespace regex in {condition}th condition: {error}"
                    ));
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(invalid(errors.join("\n"))) }
    }

    /// Whether its Ready condition is True.
    pub fn is_ready(&self) -> bool {
        Condition::ready(&self.conditions).is_some_and(Condition::holds)
    }

    /// Whether this is a ClusterSecretStore whose conditions restrict the namespaces that may use it.
    pub(crate) fn restricts_namespaces(&self) -> bool {
        self.key.cluster && !self.admits.is_empty()
    }

    /// Whether an ExternalSecret in `namespace`, which has these `labels`, may use the store.
    pub fn admits(&self, labels: &BTreeMap<String, String>, namespace: &str) -> Result<bool, Error> {
        if !self.restricts_namespaces() {
            return Ok(true);
        }
        any_matches(self.admits.iter().map(|admission| admission.matches(labels, namespace)))
    }
}

/// Whether one of the `conditions` of a cluster-wide object admits a namespace with these labels.
pub(super) fn any_admits(
    conditions: &[store::Namespaces],
    labels: &BTreeMap<String, String>,
    namespace: &str,
) -> Result<bool, Error> {
    let meter = Meter::default();
    any_matches(conditions.iter().map(|it| admission(&meter, it.clone()).matches(labels, namespace)))
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidSpec, message)
}

fn provider(name: &str, members: Map<String, Json>) -> Result<(String, Json), Error> {
    let found = members.len();
    members.into_iter().next().filter(|_| found == 1).ok_or_else(|| {
        invalid(format!("store error for {name}: secret stores must only have exactly one backend specified, found {found}"))
    })
}

fn retry(settings: &store::RetrySettings) -> RetrySettings {
    RetrySettings {
        // A negative count means no retries, not the default.
        max_retries: settings.max_retries.map(|count| u32::try_from(count).unwrap_or(0)),
        interval: settings.retry_interval.as_deref().and_then(|text| duration::parse(text).ok()),
    }
}

fn retry_warning(settings: &store::RetrySettings) -> Option<String> {
    let why = duration::parse(settings.retry_interval.as_deref()?).err()?;
    Some(format!("retrySettings.retryInterval is ignored: {why}; use a duration such as 5s"))
}

fn refresh_interval(value: &Json) -> Result<Option<Duration>, Error> {
    let interval = match value {
        Json::Null => return Ok(None),
        Json::String(text) => match duration::parse_signed(text) {
            Err(why) => return Err(invalid(format!("invalid refreshInterval {text:?}: {why}"))),
            Ok((true, _)) => {
                return Err(invalid(format!("invalid refreshInterval {text:?}: must not be negative")));
            }
            Ok((false, interval)) => interval,
        },
        number => match number.as_i64() {
            Some(seconds) => {
                Duration::from_secs(u64::try_from(seconds).map_err(|_| {
                    invalid(format!("invalid refreshInterval {seconds}: must not be negative"))
                })?)
            }
            None => return Err(invalid("invalid refreshInterval: neither a number nor a text".to_owned())),
        },
    };
    Ok((!interval.is_zero()).then_some(interval))
}

fn admission(meter: &Meter, condition: store::Namespaces) -> Admission {
    let compile = |source: String| {
        let pattern = Regexp::new(meter, &source).map(|regexp| Arc::new(regexp.into_pattern()));
        let pattern = match meter.exceeded() {
            Some(_) => Err("the namespace patterns are too many or too large".to_owned()),
            None => pattern,
        };
        (pattern.map_err(invalid), source)
    };
    Admission {
        selector: condition.namespace_selector,
        namespaces: condition.namespaces.into_iter().map(|name| name.0).collect(),
        regexes: condition.namespace_regexes.into_iter().map(compile).collect(),
    }
}

impl Admission {
    fn matches(&self, labels: &BTreeMap<String, String>, namespace: &str) -> Result<bool, Error> {
        let selected = self
            .selector
            .iter()
            .map(|selector| selector.valid().map(|_| selector.matches(labels)).map_err(unusable));
        let named =
            self.namespaces.iter().map(|name| Ok(labels.get("kubernetes.io/metadata.name") == Some(name)));
        let matched = self.regexes.iter().map(|(regex, source)| match regex {
            Ok(regex) => Ok(regex.is_match(namespace)),
            Err(error) => Err(unusable(format!("failed to compile regex {source}: {error}"))),
        });
        any_matches(selected.chain(named).chain(matched))
    }
}

/// Whether any condition matches. An invalid condition is an error only if no other one matches, so that it stops no
/// other tenant.
fn any_matches(results: impl Iterator<Item = Result<bool, Error>>) -> Result<bool, Error> {
    let mut outcome = Ok(false);
    for result in results {
        match result {
            Ok(true) => return result,
            _ => outcome = outcome.and(result),
        }
    }
    outcome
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
                store(json!({"provider": union})).provider.unwrap_err().to_string(),
                format!(
                    "store error for s: secret stores must only have exactly one backend specified, found {found}"
                )
            );
        }
        assert_eq!(store(json!({"provider": {"fake": {"data": []}}})).provider.unwrap().0, "fake");
    }

    #[test]
    fn a_store_with_undecodable_conditions_keeps_its_class_and_cannot_be_used() {
        let store = store(
            json!({"controller": "other", "provider": {"fake": {}}, "conditions": {"namespaces": ["a"]}}),
        );
        assert_eq!(store.class, "other");
        assert_eq!(store.provider.unwrap_err().to_string(), "spec.conditions does not match the schema");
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
            assert_eq!(found.map_err(String::from), expected.map_err(str::to_owned), "{interval}");
        }
    }

    #[test]
    fn an_invalid_condition_stops_no_namespace_that_another_admits() {
        let selector = json!({"matchExpressions": [{"key": "a", "operator": "Typo"}]});
        for invalid in [json!({"namespaceRegexes": ["("]}), json!({"namespaceSelector": selector})] {
            let store = store(json!({"conditions": [invalid, {"namespaceRegexes": ["^prod$"]}]}));
            assert_eq!(store.admits(&BTreeMap::new(), "prod").ok(), Some(true), "{invalid}");
            assert!(store.admits(&BTreeMap::new(), "dev").is_err(), "{invalid}");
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
                store(json!({"conditions": conditions})).admits(&labels, "prod").ok(),
                Some(expected),
                "{conditions}"
            );
        }
        assert!(store(json!({"conditions": [{"namespaceRegexes": ["("]}]})).admits(&labels, "prod").is_err());
    }
}
