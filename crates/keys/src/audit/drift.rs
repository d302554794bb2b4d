//! Compares the encryption configuration that a server has loaded with the file that it would restart with.
//!
//! These types are the response of `GET /coffer/v1/encryption`. They identify keys by check values.

use std::collections::BTreeSet;

use coffer_config::encryption::{GroupResource, ShownProvider, ShownRule};
use serde::{Deserialize, Serialize};

/// The loaded configuration and the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drift {
    same: bool,
    in_use: Configuration,
    file: Configuration,
}

/// One configuration, without its keys.
#[derive(Debug, Serialize, Deserialize)]
pub struct Configuration {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    hash: String,
    rules: Vec<Rule>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    error: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Rule {
    resources: Vec<String>,
    providers: Vec<Provider>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Provider {
    provider: String,
    keys: Vec<Key>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Key {
    name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    check_value: String,
}

/// Identifies a key by its provider, its name and its check value.
type KeyId<'a> = (&'a str, &'a str, &'a str);
const IDENTITY: KeyId<'static> = ("identity", "", "");

impl Drift {
    /// Compares two configurations.
    pub fn new(in_use: Configuration, file: Configuration) -> Self {
        Self { same: in_use.hash == file.hash, in_use, file }
    }

    /// Whether the server has loaded the file.
    pub fn loaded(&self) -> bool {
        self.same
    }

    /// The resources that the loaded configuration names, wildcards included.
    pub fn resources(&self) -> impl Iterator<Item = &str> {
        self.in_use.rules.iter().flat_map(|rule| &rule.resources).map(String::as_str)
    }

    /// Whether values of `resource` under this provider and key are readable now, but not after a restart.
    pub fn loses(&self, resource: &str, provider: &str, key: &str) -> bool {
        let kept = self.file.keys(resource);
        self.in_use.keys(resource).iter().any(|id| (id.0, id.1) == (provider, key) && !kept.contains(id))
    }

    /// Names the keys that the server has loaded but its file lacks, so that a restart would lose them. It considers
    /// the write keys and those in `used`.
    ///
    /// Each entry of `used` is a resource, a provider and the name of a key.
    pub fn only_in_memory(&self, used: &[(&str, &str, &str)]) -> BTreeSet<String> {
        let writing = self.resources().filter_map(|resource| {
            self.in_use.keys(resource).first().map(|&(provider, key, _)| (resource, provider, key))
        });
        let lost = writing
            .chain(used.iter().copied())
            .filter(|(resource, provider, key)| self.loses(resource, provider, key));
        lost.map(|(_, provider, key)| match key {
            "" => format!("the {provider} provider"),
            key => format!("{provider} key {key}"),
        })
        .collect()
    }
}

impl Configuration {
    /// Describes a valid configuration whose file has this hash.
    pub fn new(hash: String, rules: &[ShownRule]) -> Self {
        let provider = |shown: &ShownProvider| Provider {
            provider: shown.provider.to_string(),
            keys: shown
                .keys
                .iter()
                .cloned()
                .map(|key| Key { name: key.name, check_value: key.check_value })
                .collect(),
        };
        let rules = rules.iter().map(|rule| Rule {
            resources: rule.resources.clone(),
            providers: rule.providers.iter().map(provider).collect(),
        });
        Self { hash, rules: rules.collect(), error: String::new() }
    }

    /// Describes a file that is unreadable or invalid.
    pub fn invalid(hash: String, error: String) -> Self {
        Self { hash, rules: Vec::new(), error }
    }

    /// Returns the keys of a resource, with the write key first. The most specific pattern that has a rule applies.
    fn keys(&self, resource: &str) -> Vec<KeyId<'_>> {
        let exact = GroupResource::parse(resource);
        let in_group = GroupResource::new(&exact.group, "*");
        for pattern in [exact, in_group, GroupResource::new("*", "*")] {
            let applies =
                |rule: &&Rule| rule.resources.iter().any(|name| GroupResource::parse(name) == pattern);
            let mut found = Vec::new();
            for Provider { provider, keys } in
                self.rules.iter().filter(applies).flat_map(|rule| &rule.providers)
            {
                if keys.is_empty() {
                    found.push(IDENTITY);
                }
                found.extend(keys.iter().map(|key| (&**provider, &*key.name, &*key.check_value)));
            }
            if !found.is_empty() {
                return found;
            }
        }
        vec![IDENTITY]
    }
}
