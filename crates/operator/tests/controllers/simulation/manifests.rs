//! Random manifests for the scenario of ExternalSecrets and PushSecrets.

use coffer_providers::contract::Address;
use coffer_sim::random::SeededRandom;
use serde_json::{Value as Json, json};

use super::outside::{ELSEWHERE, MARKED};
use super::pick;
use crate::push_world::PUSHES;
use crate::world::{ES, external_secret, generated, remote_key, with};

/// The name of each store, with its backend. `a` and `twin` lead to the same one.
pub(super) const BACKENDS: [(&str, &str); 4] =
    [("a", "plain"), ("twin", "plain"), ("b", "other"), ("m", MARKED)];
/// The template expression that renders the source's value.
pub(super) const PLACEHOLDER: &str = "{{ .value }}";

/// The part that an object plays in a scenario. Its name starts with the role, also after a rename.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Role {
    /// An ExternalSecret whose password is generated once.
    Once,
    /// An ExternalSecret that generates a token every minute.
    Token,
    /// An ExternalSecret that replaces the hand-made Secret `stopgap` with a value from a store.
    Reader,
    /// An ExternalSecret with a misspelled remote key, so that the hand-made Secret `theirs` has to stay.
    Typo,
    /// A PushSecret of the Secret `source`.
    First,
    /// Another PushSecret of the Secret `source`, which may compete with the first for a remote key.
    Second,
    /// A PushSecret that generates a token every minute.
    Minted,
    /// A PushSecret whose password is generated once.
    Seeded,
}

impl Role {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn plural(self) -> &'static str {
        if matches!(self, Self::Once | Self::Token | Self::Reader | Self::Typo) { ES } else { PUSHES }
    }

    /// Returns whether `object` has this role.
    pub(super) fn is_of(self, object: &Json) -> bool {
        name(object).starts_with(&self.name())
    }

    /// Draws a random spec for an object of this role.
    pub(super) fn spec(self, random: &SeededRandom) -> Json {
        let creation = pick(random, &["Owner", "Orphan", "CreateOrMerge"]);
        let mut target = json!({"name": self.name(), "creationPolicy": creation});
        let template = pick(random, &[None, None, Some("db://"), Some("https://")])
            .map(|scheme| format!("{scheme}{PLACEHOLDER}"));
        let generator = |kind: &str| json!({"generatorRef": {"kind": kind, "name": "g"}});

        let mut object = match self {
            Self::Once => {
                if let Some(url) = &template {
                    target["template"] = json!({"data": {"value": PLACEHOLDER, "url": url}});
                }
                let policy = pick(random, &["CreatedOnce", "OnChange", "Periodic"]);
                with(
                    with(generated("Password", "g", "8760h"), "refreshPolicy", json!(policy)),
                    "target",
                    target,
                )
            }
            Self::Token => with(generated("Token", "g", "1m"), "target", target),
            Self::Reader => with(
                external_secret("b", "5m", &[remote_key("config").as_key("value")]),
                "target",
                json!({"name": "stopgap", "creationPolicy": creation}),
            ),
            Self::Typo => {
                let target =
                    json!({"name": "theirs", "deletionPolicy": pick(random, &["Delete", "Merge", "Retain"])});
                with(external_secret("a", "5m", &[remote_key("typo").as_key("value")]), "target", target)
            }
            Self::First | Self::Second => {
                let keys = ["k0", "k0", "k0", "k1", "k1", "theirs", "shared", ELSEWHERE];
                let mut object = push(
                    random,
                    json!({"secret": {"name": "source"}}),
                    &keys,
                    pick(random, &["", "", "p", "q"]),
                );
                if let Some(value) = &template {
                    object["spec"]["template"] = json!({"data": {"value": value}});
                }
                object
            }
            Self::Minted => push(random, generator("Token"), &["t0", "t0", "t0", "t1", "t1", "taken"], ""),
            Self::Seeded => with(
                push(random, generator("Password"), &["s0", "s0", "s1"], ""),
                "refreshInterval",
                json!("0s"),
            ),
        };
        object["spec"].take()
    }
}

/// Draws a PushSecret that pushes the key `value` of `selector` to one of the remote `keys`, in random stores.
pub(super) fn push(random: &SeededRandom, selector: Json, keys: &[&str], property: &str) -> Json {
    let stores = pick(random, &[&["a"][..], &["a"], &["twin"], &["b"], &["m"], &["a", "m"], &["twin", "b"]]);
    json!({"spec": {
        "refreshInterval": "1m", "deletionPolicy": "Delete", "selector": selector,
        "updatePolicy": pick(random, &["Replace", "Replace", "IfNotExists"]),
        "secretStoreRefs": stores.iter().map(|name| json!({"name": name})).collect::<Json>(),
        "data": [{"match": {"secretKey": "value", "remoteRef": {"remoteKey": pick(random, keys), "property": property}}}],
    }})
}

/// Returns the addresses that the spec of a PushSecret writes to.
pub(super) fn addresses(object: &Json) -> Vec<Address> {
    let text = |field: &str| object["spec"]["data"][0]["match"]["remoteRef"][field].as_str().unwrap();
    let stores = object["spec"]["secretStoreRefs"].as_array().unwrap();
    let backends = BACKENDS.iter().filter(|(name, _)| stores.iter().any(|store| store["name"] == *name));
    backends.map(|(_, backend)| Address::new(*backend, text("remoteKey"), text("property"))).collect()
}

/// Returns the entries in the `syncedPushSecrets` of a PushSecret's status, for all stores.
pub(super) fn entries(object: &mut Json) -> impl Iterator<Item = &mut Json> {
    let stores =
        object["status"]["syncedPushSecrets"].as_object_mut().into_iter().flat_map(|it| it.values_mut());
    stores.flat_map(|it| it.as_object_mut().unwrap().values_mut())
}

pub(super) fn name(object: &Json) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}
