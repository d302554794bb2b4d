//! What makes two objects copies of each other. Pure.
//!
//! The hashes have a key that exists only in this process, and none leaves its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use super::trial::Place;
use crate::copies::credentials;
use crate::restart::twins::DISTINCTIVE_BYTES;
use crate::secret::Secret;
use crate::{Input, InputKind};

/// The only key in the trial of a value, which each Secret may have under another name.
const VALUE: &str = "value";
/// The credentials that are taken from one value.
const MAX_PARTS: usize = 8;
const MAX_LINE_BYTES: usize = 1024;

/// One version of an object.
pub(super) struct Content {
    whole: u64,
    /// By key. Settings coincide all the time, so only a Secret has these.
    values: BTreeMap<String, Value>,
    /// The credentials inside those values, such as the password of a URL.
    parts: BTreeSet<(String, Value)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Value {
    pub(super) hash: u64,
    /// Whether it is compared with those of other namespaces.
    pub(super) is_distinctive: bool,
}

/// What a trial is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// The name and all data of an object.
    Object(u64),
    Value(Value),
}

/// The part of one object in one trial. It translates between the key names of the two.
pub(super) struct Share<'a> {
    pub(super) topic: Topic,
    pub(super) place: Place,
    content: &'a Content,
}

impl Content {
    /// `None` if the object has no data.
    pub(super) fn new(
        namespace: &str,
        input: &Input,
        object: &Secret,
        hasher: &impl BuildHasher,
    ) -> Option<Self> {
        let data = Vec::from_iter(object.data.iter().map(|(key, value)| (key, value.expose())));
        let hashed = |value: &[u8]| {
            let is_distinctive = DISTINCTIVE_BYTES <= value.len();
            Value { hash: hasher.hash_one((value, (!is_distinctive).then_some(namespace))), is_distinctive }
        };
        let (mut values, mut parts) = (BTreeMap::new(), BTreeSet::new());
        for (key, value) in data.iter().filter(|_| input.kind == InputKind::Secret) {
            values.insert((*key).clone(), hashed(value));
            let inner = Some(value)
                .filter(|it| is_line(it))
                .into_iter()
                .flat_map(|it| credentials::within(it))
                .take(MAX_PARTS);
            parts.extend(inner.map(|(_, it)| ((*key).clone(), hashed(it.expose()))));
        }
        (!data.is_empty()).then(|| Self { whole: hasher.hash_one((input, &data)), values, parts })
    }

    /// Each key with its value, and with each of its parts.
    fn all(&self) -> impl Iterator<Item = (&String, Value)> {
        self.values.iter().chain(self.parts.iter().map(|(key, it)| (key, it))).map(|(key, it)| (key, *it))
    }

    pub(super) fn has(&self, topic: Topic) -> bool {
        match topic {
            Topic::Object(hash) => hash == self.whole,
            Topic::Value(value) => self.all().any(|it| it.1 == value),
        }
    }

    /// Those of the whole object and of the `changed` keys.
    pub(super) fn topics(&self, changed: impl IntoIterator<Item = String>) -> BTreeSet<Topic> {
        let changed = BTreeSet::from_iter(changed);
        let values = self.all().filter(|it| changed.contains(it.0));
        values.map(|it| Topic::Value(it.1)).chain([Topic::Object(self.whole)]).collect()
    }

    pub(super) fn share(&self, namespace: &str, input: &Input, topic: Topic) -> Share<'_> {
        Share { topic, place: Place::new(namespace, input), content: self }
    }
}

/// A file mostly changes for other reasons than its passwords, which it shares with other files.
fn is_line(value: &[u8]) -> bool {
    value.len() <= MAX_LINE_BYTES && !value.trim_ascii_end().contains(&b'\n')
}

impl Share<'_> {
    /// The trial's name for a key of the object, unless it is about another value.
    pub(super) fn name(&self, key: &str) -> Option<String> {
        match self.topic {
            Topic::Object(_) => Some(key.to_owned()),
            Topic::Value(value) => (self.content.values.get(key) == Some(&value) || self.is_part_of(key))
                .then(|| VALUE.to_owned()),
        }
    }

    /// Whether the trial is only about a part of this key's value, so that its success does not prove the key.
    pub(super) fn is_part_of(&self, key: &str) -> bool {
        matches!(self.topic, Topic::Value(value) if self.content.parts.contains(&(key.to_owned(), value)))
    }

    pub(super) fn names(&self, keys: &BTreeSet<String>) -> BTreeSet<String> {
        keys.iter().filter_map(|key| self.name(key)).collect()
    }

    /// Those of the object's `keys` that have one of these names in the trial.
    pub(super) fn keys(&self, keys: &BTreeSet<String>, names: &BTreeSet<String>) -> BTreeSet<String> {
        keys.iter().filter(|key| self.name(key).is_some_and(|it| names.contains(&it))).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::RandomState;

    use super::*;

    #[test]
    fn a_password_links_the_urls_that_have_it() {
        let hasher = RandomState::new();
        let [plain, url, other] = [
            "s3cret-0f-the-db",
            "postgres://app:s3cret-0f-the-db@db/app",
            "a: 1\nurl: postgres://app:s3cret-0f-the-db@db/app",
        ]
        .map(|value| {
            let mut object = Secret::default();
            object.data.insert("k".to_owned(), value.as_bytes().to_vec().into());
            Content::new("n", &Input::new(InputKind::Secret, "db"), &object, &hasher).unwrap()
        });
        let shared =
            |it: &Content| Vec::from_iter(&plain.topics(["k".to_owned()]) & &it.topics(["k".to_owned()]));
        let ([topic], []) = (&shared(&url)[..], &shared(&other)[..]) else { panic!("the wrong links") };
        let input = Input::new(InputKind::Secret, "db");
        assert_eq!([&plain, &url].map(|it| it.share("n", &input, *topic).is_part_of("k")), [false, true]);
    }

    #[test]
    fn a_value_links_secrets_under_any_name_but_a_short_one_only_within_its_namespace() {
        let (hasher, long) = (RandomState::new(), "twelve bytes");
        let topics = |namespace, kind, name, key: &str, value: &str| {
            let mut object = Secret::default();
            object.data.insert(key.to_owned(), value.as_bytes().to_vec().into());
            Content::new(namespace, &Input::new(kind, name), &object, &hasher)
                .unwrap()
                .topics([key.to_owned()])
        };
        for (kind, namespace, name, key, value, expected) in [
            (InputKind::Secret, "n", "other", "token", "true", true),
            (InputKind::Secret, "far", "other", "token", long, true),
            (InputKind::Secret, "far", "other", "pw", &long[1..], false),
            (InputKind::Secret, "far", "db", "pw", "true", true),
            (InputKind::ConfigMap, "n", "other", "pw", long, false),
            (InputKind::ConfigMap, "far", "db", "pw", "true", true),
        ] {
            let (one, other) =
                (topics("n", kind, "db", "pw", value), topics(namespace, kind, name, key, value));
            assert_eq!(!one.is_disjoint(&other), expected, "{kind} {namespace} {name} {key}");
        }
    }
}
