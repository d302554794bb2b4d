//! Which objects and properties a store may read.

use std::sync::Arc;

use coffer_template::{Limit, Meter};

use super::spec;
use crate::budget::Budget;
use crate::contract::{Result, config};
use crate::pattern::Compiled;

pub(super) struct Whitelist(Arc<[Rule]>);

struct Rule {
    name: Compiled,
    namespace: Option<Compiled>,
    properties: Vec<Compiled>,
}

impl Whitelist {
    pub(super) fn new(meter: &Meter, spec: &spec::Whitelist, cluster_store: bool) -> Result<Self> {
        let rules = spec.rules.iter().enumerate().map(|(index, rule)| {
            Rule::new(meter, rule, cluster_store)
                .map_err(|error| error.context(&format!("whitelist.rules[{index}]")))
        });
        rules.collect::<Result<_>>().map(Self)
    }

    /// Whether the store may read this object and property. `namespace` is empty for a cluster-scoped object, and
    /// `property` for the whole object.
    pub(super) async fn allows(&self, namespace: &str, name: &str, property: &str) -> Result<bool, Limit> {
        if self.0.is_empty() {
            return Ok(true);
        }
        let rules = self.0.clone();
        let [namespace, name, property] = [namespace, name, property].map(str::to_owned);
        Budget::current()
            .run(move |meter| rules.iter().any(|it| it.allows(meter, &namespace, &name, &property)))
            .await
    }
}

impl Rule {
    fn new(
        meter: &Meter,
        spec::Rule { name, namespace, properties }: &spec::Rule,
        cluster_store: bool,
    ) -> Result<Self> {
        if name.is_empty() && namespace.is_empty() && properties.is_empty() {
            return Err(config("whitelist rule must define name, namespace, or properties"));
        }
        if !cluster_store && !namespace.is_empty() {
            return Err(config("namespace is not supported for a SecretStore, which reads only its own"));
        }
        let compile = |pattern: &String| {
            Compiled::new(meter, pattern).map_err(|error| match meter.exceeded() {
                Some(_) => error,
                None => config(format!("invalid regular expression {pattern:?}")),
            })
        };
        Ok(Self {
            name: compile(name)?,
            namespace: (!namespace.is_empty()).then(|| compile(namespace)).transpose()?,
            properties: properties.iter().map(compile).collect::<Result<_>>()?,
        })
    }

    /// Whether this rule admits the object and property. The result has no meaning if matching has exceeded the limit
    /// on computation in `meter`.
    fn allows(&self, meter: &Meter, namespace: &str, name: &str, property: &str) -> bool {
        let matches = |pattern: &Compiled, text: &str| pattern.is_match(meter, text) == Ok(true);
        let is_set_and_matches = |pattern: &Compiled, text: &str| !text.is_empty() && matches(pattern, text);
        matches(&self.name, name)
            && self.namespace.as_ref().is_none_or(|it| is_set_and_matches(it, namespace))
            && (self.properties.is_empty()
                || self.properties.iter().any(|it| is_set_and_matches(it, property)))
    }
}
