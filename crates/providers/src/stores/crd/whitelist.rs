//! Which objects and properties a store may read.

use regex::Regex;

use super::spec;
use crate::contract::{Result, config};
use crate::strategies::compile_name;

pub(super) struct Whitelist(Vec<Rule>);

struct Rule {
    name: Regex,
    namespace: Option<Regex>,
    properties: Vec<Regex>,
}

impl Whitelist {
    pub(super) fn new(spec: &spec::Whitelist, cluster_store: bool) -> Result<Self> {
        let rules = spec.rules.iter().enumerate().map(|(index, rule)| {
            Rule::new(rule, cluster_store)
                .map_err(|error| error.context(&format!("whitelist.rules[{index}]")))
        });
        rules.collect::<Result<_>>().map(Self)
    }

    /// `namespace` is empty for a cluster-scoped object, and `property` for the whole object.
    pub(super) fn allows(&self, namespace: &str, name: &str, property: &str) -> bool {
        let matches = |pattern: &Regex, text: &str| !text.is_empty() && pattern.is_match(text);
        self.0.is_empty()
            || self.0.iter().any(|rule| {
                rule.name.is_match(name)
                    && rule.namespace.as_ref().is_none_or(|pattern| matches(pattern, namespace))
                    && (rule.properties.is_empty()
                        || rule.properties.iter().any(|pattern| matches(pattern, property)))
            })
    }
}

impl Rule {
    fn new(spec::Rule { name, namespace, properties }: &spec::Rule, cluster_store: bool) -> Result<Self> {
        if name.is_empty() && namespace.is_empty() && properties.is_empty() {
            return Err(config("whitelist rule must define name, namespace, or properties"));
        }
        if !cluster_store && !namespace.is_empty() {
            return Err(config("namespace is not supported for a SecretStore, which reads only its own"));
        }
        let compile = |pattern: &String| {
            compile_name(pattern).map_err(|_| config(format!("invalid regular expression {pattern:?}")))
        };
        Ok(Self {
            name: compile(name)?,
            namespace: (!namespace.is_empty()).then(|| compile(namespace)).transpose()?,
            properties: properties.iter().map(compile).collect::<Result<_>>()?,
        })
    }
}
