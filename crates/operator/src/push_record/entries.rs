//! Expands `data` and `dataTo` into the writes for one store. No I/O.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};

use coffer_model::eso::push_secret::{
    BUNDLE_REWRITE, Conversion, DataTo, Entry, Rewrite, Route, Spec, StoreRef,
};
use coffer_providers::budget;
use coffer_providers::contract::{Destination, PushRef, SecretMap, SourceSecret};
use coffer_resolver::fetch::check_transformed;
use coffer_template::{Data, Engine, Limit, Meter, MissingKey, Regexp};
use coffer_types::SecretBytes;
use coffer_types::go::quote::go_quote;
use regex::{Captures, Regex};

/// Why the entries of a spec cannot be expanded. The messages are ESO's.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum EntryError {
    #[error(transparent)]
    Limit(#[from] Limit),
    #[error("{0}: {1}")]
    During(&'static str, Box<Self>),
    #[error("failed to expand dataTo: dataTo[{0}]: {1}")]
    Rule(usize, Box<Self>),
    #[error("secret key {0} does not exist")]
    MissingKey(String),
    #[error("secret name collision during conversion: {0}")]
    Collision(String),
    #[error("match failed: failed to compile regexp pattern {}: {}", go_quote(.0), .1)]
    Pattern(String, String),
    #[error("{BUNDLE_REWRITE}")]
    BundleRewrite,
    #[error("rewrite[{0}]: invalid {1}")]
    InvalidRewrite(usize, String),
    #[error("rewrite[{index}] on key {}: {why}", go_quote(.key))]
    Rewrite { index: usize, key: String, why: String },
    #[error("empty remote key produced for source key {}", go_quote(.0))]
    EmptyRemoteKey(String),
    #[error("duplicate remote key {remote} from source key {key} (conflicts with {other})")]
    DuplicateInRules { remote: String, key: String, other: String },
    #[error(
        "duplicate remote key {destination}: source keys {first} and {second} both map to the same destination"
    )]
    Duplicate { destination: String, first: String, second: String },
}

fn during(step: &'static str) -> impl Fn(EntryError) -> EntryError {
    move |error| EntryError::During(step, Box::new(error))
}

/// An entry, with the data in which its `secretKey` is looked up.
pub(crate) struct Write<'a> {
    pub(crate) entry: Entry,
    pub(crate) data: Cow<'a, SecretMap>,
}

impl<'d> Write<'d> {
    /// The write for one entry of `spec.data`, with the keys of `data` converted as the entry says.
    pub(crate) fn new(entry: &Entry, data: &'d SecretMap) -> Result<Self, EntryError> {
        let data = match entry.conversion_strategy {
            Conversion::None => Cow::Borrowed(data),
            conversion if data.keys().all(|key| converted(conversion, key) == key.as_str()) => {
                Cow::Borrowed(data)
            }
            conversion => {
                let keys = converted_keys(conversion, data);
                select(data, keys.map_err(during("could not apply conversion strategy to keys"))?)
            }
        };
        Ok(Self { entry: entry.clone(), data })
    }

    /// Splits this into the entry and its data. The data is `None` if it is the unchanged source.
    pub(crate) fn detach(self) -> (Entry, Option<SecretMap>) {
        match self.data {
            Cow::Borrowed(_) => (self.entry, None),
            Cow::Owned(data) => (self.entry, Some(data)),
        }
    }

    /// Counts the memory of this write's copy of the data against the resource limits of `meter`.
    fn charged(self, meter: &Meter) -> Result<Self, Limit> {
        let data = if let Cow::Owned(data) = &self.data { budget::size(data) } else { 0 };
        let metadata = self.entry.metadata.as_ref().map_or(Ok(0), coffer_model::tree::measure);
        let size = data
            + self.entry.route.remote_ref.remote_key.len()
            + metadata.map_err(|_| meter.exceed(Limit::Data))?;
        meter.keep(size)?;
        meter.copy(size)?;
        Ok(self)
    }

    pub(crate) fn check_key(&self) -> Result<(), EntryError> {
        let key = &self.entry.route.secret_key;
        if key.is_empty() || self.data.contains_key(key) {
            Ok(())
        } else {
            Err(EntryError::MissingKey(key.clone()))
        }
    }

    /// The source as the provider receives it.
    pub(crate) fn secret(self, source: &Arc<SourceSecret>) -> Arc<SourceSecret> {
        match self.data {
            Cow::Borrowed(_) => source.clone(),
            Cow::Owned(data) => Arc::new(SourceSecret { data, ..SourceSecret::clone(source) }),
        }
    }
}

/// Expands the spec into the writes for one store: first those of `dataTo`, then those of `data`. `is_target` says
/// whether the storeRef of a dataTo rule means this store.
pub(crate) fn expand<'a>(
    spec: &Spec,
    data: &'a SecretMap,
    is_target: &dyn Fn(&StoreRef) -> bool,
    engine: &Engine,
) -> Result<Vec<Write<'a>>, EntryError> {
    // `meter` limits the work that one spec can cause; `spend` and `charged` fail once that is used up.
    let meter = &engine.meter();
    let mut writes = Vec::new();

    // Expand the `dataTo` rules for this store. `origins` has the rule and source key behind each remote key, so that a
    // duplicate can name both. A write without a source key is a bundle: several keys in one value.
    let mut origins = HashMap::new();
    let rules = spec.data_to.iter().filter(|rule| rule.store_ref.as_ref().is_some_and(is_target));
    for (index, rule) in rules.enumerate() {
        let failed = |error| EntryError::Rule(index, Box::new(error));
        for write in expand_rule(rule, data, engine).map_err(failed)? {
            let Route { secret_key, remote_ref, .. } = &write.entry.route;
            let source = if secret_key.is_empty() {
                "(bundle)".into()
            } else {
                converted(rule.conversion_strategy, secret_key)
            };
            if let Some(other) =
                origins.insert(remote_ref.remote_key.clone(), format!("dataTo[{index}]:{source}"))
            {
                let remote = go_quote(&remote_ref.remote_key);
                let source = go_quote(&source);
                return Err(failed(EntryError::DuplicateInRules { remote, key: source, other }));
            }

            // An explicit entry for the same source key overrides the rule.
            meter.spend(spec.data.len() / 8)?;
            let overrides =
                |entry: &Entry| converted(entry.conversion_strategy, secret_key) == entry.route.secret_key;
            if !spec.data.iter().any(overrides) {
                writes.push(write);
            }
        }
    }

    // Add the explicit entries. One that converts key names costs work for each key of the source.
    for entry in &spec.data {
        let steps = if entry.conversion_strategy == Conversion::None { 1 } else { KEY_STEPS * data.len() };
        meter.spend(steps)?;
        writes.push(Write::new(entry, data)?.charged(meter)?);
    }
    check_destinations(&writes).map_err(during("failed to merge data entries"))?;
    Ok(writes)
}

/// The original keys that `rule` selects, by their converted form.
pub(crate) fn matching<'a>(
    rule: &DataTo,
    data: &'a SecretMap,
    meter: &Meter,
) -> Result<BTreeMap<String, &'a str>, EntryError> {
    meter.spend(KEY_STEPS * data.len())?;
    let mut keys = converted_keys(rule.conversion_strategy, data).map_err(during("conversion failed"))?;
    let filter = Regexp::new(meter, &rule.filter.regexp)
        .map_err(|error| EntryError::Pattern(rule.filter.regexp.clone(), error))?;
    keys.retain(|key, _| filter.is_match(meter, key) == Ok(true));
    meter.exceeded().map_or(Ok(()), Err)?;
    Ok(keys)
}

/// The writes of one `dataTo` rule: a single one with all matching keys if it names a remote key, and otherwise one for
/// each matching key.
fn expand_rule<'a>(
    rule: &DataTo,
    data: &'a SecretMap,
    engine: &Engine,
) -> Result<Vec<Write<'a>>, EntryError> {
    if !rule.remote_key.is_empty() && !rule.rewrite.is_empty() {
        return Err(EntryError::BundleRewrite);
    }
    let meter = &engine.meter();
    let keys = matching(rule, data, meter)?;
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(entry) = rule.bundle() {
        return Ok(vec![Write { entry, data: select(data, keys) }.charged(meter)?]);
    }

    let mut remote_keys: Vec<String> = keys.keys().cloned().collect();
    for (index, operation) in rule.rewrite.iter().enumerate() {
        rewrite(index, operation, &mut remote_keys, engine).map_err(during("rewrite failed"))?;
    }
    let writes = keys.into_iter().zip(remote_keys).map(|((converted, original), remote_key)| {
        if remote_key.is_empty() {
            return Err(EntryError::EmptyRemoteKey(converted));
        }
        Ok(Write { entry: rule.entry(original, remote_key), data: Cow::Borrowed(data) }.charged(meter)?)
    });
    writes.collect()
}

/// Applies the rewrite `operation`, which is at `index` in its rule, to each of `keys`.
fn rewrite(
    index: usize,
    operation: &Rewrite,
    keys: &mut [String],
    engine: &Engine,
) -> Result<(), EntryError> {
    let on_key =
        |key: &str, error: &str| EntryError::Rewrite { index, key: key.to_owned(), why: error.to_owned() };
    let meter = &engine.meter();
    if let Some(regexp) = &operation.regexp {
        let pattern = Regexp::new(meter, &regexp.source).map_err(|error| {
            EntryError::InvalidRewrite(index, format!("regexp {}: {error}", go_quote(&regexp.source)))
        })?;
        for key in keys {
            let rewritten = pattern.replace_all(meter, key.as_bytes(), regexp.target.as_bytes())?;
            let rewritten =
                rewritten.and_then(|key| String::from_utf8(key).ok()).filter(|key| key.len() <= KEY_LIMIT);
            meter.keep(rewritten.as_ref().map_or(0, String::len).saturating_sub(key.len()))?;
            *key = rewritten.ok_or_else(|| on_key(key, KEY_TOO_LONG))?;
        }
    } else if let Some(transform) = &operation.transform {
        let engine = engine.clone().with_delimiters("", "").with_missing_key(MissingKey::NoValue);
        for key in keys {
            let input = SecretMap::from([("value".to_owned(), SecretBytes::new(key.as_bytes().to_vec()))]);
            *key = match engine.render("t", transform.template.as_bytes(), Data::Flat(&input)) {
                Ok(output) if KEY_LIMIT < output.expose().len() => return Err(on_key(key, KEY_TOO_LONG)),
                Ok(output) => {
                    meter.keep(output.len().saturating_sub(key.len()))?;
                    let name = String::from_utf8(output.expose().to_vec())
                        .map_err(|_| on_key(key, "the new name is not valid UTF-8"))?;
                    check_transformed(key, &name).map_err(|why| on_key(key, why))?;
                    name
                }
                Err(error) if error.is_parse() => {
                    return Err(EntryError::InvalidRewrite(index, format!("template: {error}")));
                }
                Err(error) => return Err(on_key(key, &format!("template exec: {error}"))),
            };
        }
    }
    Ok(())
}

/// The steps of computation that converting one key counts against a namespace's limit.
const KEY_STEPS: usize = 4;
/// The longest result of a rewrite, in bytes. It bounds the memory of chained rewrites, and the size of the status.
const KEY_LIMIT: usize = 4096;
const KEY_TOO_LONG: &str = "the result is longer than 4096 bytes";

/// Fails if two writes have the same remote key and property.
fn check_destinations(writes: &[Write<'_>]) -> Result<(), EntryError> {
    let mut sources = HashMap::new();
    for Route { secret_key, remote_ref, .. } in writes.iter().map(|write| &write.entry.route) {
        if let Some(first) = sources.insert(remote_ref, secret_key) {
            let mut destination = go_quote(&remote_ref.remote_key);
            if !remote_ref.property.is_empty() {
                destination = format!("{destination} with property {}", go_quote(&remote_ref.property));
            }
            let (first, second) = (go_quote(first), go_quote(secret_key));
            return Err(EntryError::Duplicate { destination, first, second });
        }
    }
    Ok(())
}

fn select(data: &SecretMap, keys: BTreeMap<String, &str>) -> Cow<'static, SecretMap> {
    Cow::Owned(keys.into_iter().map(|(converted, original)| (converted, data[original].clone())).collect())
}

fn converted(conversion: Conversion, key: &str) -> Cow<'_, str> {
    static ESCAPE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("_U([0-9a-fA-F]{4,5})_").expect("a valid pattern"));
    if conversion != Conversion::ReverseUnicode {
        return key.into();
    }
    ESCAPE.replace_all(key, |escape: &Captures<'_>| {
        let character = u32::from_str_radix(&escape[1], 16).ok().and_then(char::from_u32);
        character.unwrap_or(char::REPLACEMENT_CHARACTER).to_string()
    })
}

/// The original keys by their converted form.
fn converted_keys(conversion: Conversion, data: &SecretMap) -> Result<BTreeMap<String, &str>, EntryError> {
    let mut keys = BTreeMap::new();
    for original in data.keys() {
        if keys.insert(converted(conversion, original).into_owned(), original.as_str()).is_some() {
            return Err(EntryError::Collision(converted(conversion, original).into_owned()));
        }
    }
    Ok(keys)
}

pub(crate) fn destination(entry: &Entry) -> Destination {
    let to = &entry.route.remote_ref;
    let remote = PushRef { key: to.remote_key.clone(), property: to.property.clone() };
    Destination::new(remote, &entry.route.secret_key, entry.metadata.clone())
}
