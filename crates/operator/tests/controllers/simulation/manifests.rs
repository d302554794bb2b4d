//! The objects of a run. Each has a role, which is the start of its name and outlasts a rename.

use coffer_providers::contract::Address;
use coffer_sim::random::SeededRandom;
use serde_json::{Value as Json, json};

use super::outside::{ELSEWHERE, MARKED};
use crate::push_world::PUSHES;
use crate::world::{ES, external_secret, generated, with};

/// Each store with its backend. Two lead to the same one.
pub(super) const BACKENDS: [(&str, &str); 4] =
    [("a", "plain"), ("twin", "plain"), ("b", "other"), ("m", MARKED)];
pub(super) const PLACEHOLDER: &str = "{{ .value }}";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Role {
    /// ExternalSecrets: a password that is generated once, and a periodic token.
    Once,
    Token,
    /// It replaces the hand-made Secret `stopgap`.
    Reader,
    /// Its key is misspelled, so the hand-made Secret `theirs` has to stay.
    Typo,
    /// PushSecrets: two of the Secret `source`, one of a periodic token, and one of a password that is generated once.
    First,
    Second,
    Minted,
    Seeded,
}

impl Role {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn plural(self) -> &'static str {
        if matches!(self, Self::Once | Self::Token | Self::Reader | Self::Typo) { ES } else { PUSHES }
    }

    pub(super) fn is_of(self, object: &Json) -> bool {
        name(object).starts_with(&self.name())
    }

    pub(super) fn spec(self, random: &SeededRandom) -> Json {
        let creation = pick(random, &["Owner", "Orphan", "CreateOrMerge"]);
        let mut target = json!({"name": self.name(), "creationPolicy": creation});
        let text = pick(random, &[None, None, Some("db://"), Some("https://")])
            .map(|it| format!("{it}{PLACEHOLDER}"));
        let generator = |kind: &str| json!({"generatorRef": {"kind": kind, "name": "g"}});
        let mut object = match self {
            Self::Once => {
                text.iter()
                    .for_each(|it| target["template"] = json!({"data": {"value": PLACEHOLDER, "url": it}}));
                let policy = pick(random, &["CreatedOnce", "OnChange", "Periodic"]);
                with(
                    with(generated("Password", "g", "8760h"), "refreshPolicy", json!(policy)),
                    "target",
                    target,
                )
            }
            Self::Token => with(generated("Token", "g", "1m"), "target", target),
            Self::Reader => with(
                external_secret("b", "5m", &["value=config"]),
                "target",
                json!({"name": "stopgap", "creationPolicy": creation}),
            ),
            Self::Typo => {
                let target =
                    json!({"name": "theirs", "deletionPolicy": pick(random, &["Delete", "Merge", "Retain"])});
                with(external_secret("a", "5m", &["value=typo"]), "target", target)
            }
            Self::First | Self::Second => {
                let keys = ["k0", "k0", "k0", "k1", "k1", "theirs", "shared", ELSEWHERE];
                let mut object = push(
                    random,
                    json!({"secret": {"name": "source"}}),
                    &keys,
                    pick(random, &["", "", "p", "q"]),
                );
                text.iter().for_each(|it| object["spec"]["template"] = json!({"data": {"value": it}}));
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

pub(super) fn push(random: &SeededRandom, selector: Json, keys: &[&str], property: &str) -> Json {
    let stores = pick(random, &[&["a"][..], &["a"], &["twin"], &["b"], &["m"], &["a", "m"], &["twin", "b"]]);
    json!({"spec": {
        "refreshInterval": "1m", "deletionPolicy": "Delete", "selector": selector,
        "updatePolicy": pick(random, &["Replace", "Replace", "IfNotExists"]),
        "secretStoreRefs": stores.iter().map(|name| json!({"name": name})).collect::<Json>(),
        "data": [{"match": {"secretKey": "value", "remoteRef": {"remoteKey": pick(random, keys), "property": property}}}],
    }})
}

/// The addresses in the spec of a PushSecret.
pub(super) fn addresses(object: &Json) -> Vec<Address> {
    let text = |field: &str| object["spec"]["data"][0]["match"]["remoteRef"][field].as_str().unwrap();
    let stores = object["spec"]["secretStoreRefs"].as_array().unwrap();
    let backends = BACKENDS.iter().filter(|(name, _)| stores.iter().any(|store| store["name"] == *name));
    backends.map(|(_, backend)| Address::new(*backend, text("remoteKey"), text("property"))).collect()
}

/// The entries in the status of a PushSecret.
pub(super) fn entries(object: &mut Json) -> impl Iterator<Item = &mut Json> {
    let stores =
        object["status"]["syncedPushSecrets"].as_object_mut().into_iter().flat_map(|it| it.values_mut());
    stores.flat_map(|it| it.as_object_mut().unwrap().values_mut())
}

pub(super) fn name(object: &Json) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

pub(super) fn pick<T: Copy>(random: &SeededRandom, choices: &[T]) -> T {
    choices[usize::try_from(random.below(choices.len() as u64)).unwrap()]
}
