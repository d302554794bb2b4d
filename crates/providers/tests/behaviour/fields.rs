//! One table of cases for every store: no field that selects a value is ignored, and a selected value is exact.

use coffer_providers::contract::{FailureKind, Find, PropertySupport, RemoteRef, Selectors, Support};
use coffer_providers::registry;

use super::{MATCHES, Suite};
use crate::subject::Feature;
use crate::world::{strings, text};

/// The value whose reference gets the fields.
const OBJECT: &str = r#"{"user":"ada","member":"canary-member"}"#;

/// The name of a member, its JSON, and the value that has to arrive.
const MEMBERS: [(&str, &str, &str); 4] = [
    ("id", "12345678901234567891", "12345678901234567891"),
    ("ratio", "0.250", "0.250"),
    ("pin", r#""007""#, "007"),
    ("quoted", r#""\"a\\b\"\n""#, "\"a\\b\"\n"),
];

type Edit<T> = fn(&mut T);

/// Each of these selects something else than the secret's current value.
const REFERENCES: [(&str, Edit<RemoteRef>); 4] = [
    ("a version that does not exist", |it| "999".clone_into(&mut it.remote.version)),
    ("a version that is no number", |it| "nonesuch".clone_into(&mut it.remote.version)),
    ("the metadata", |it| it.remote.metadata = true),
    ("a property that does not exist", |it| "nonesuch".clone_into(&mut it.property)),
];

/// No seeded secret passes one of these filters.
const FILTERS: [(&str, Edit<Find>); 4] = [
    ("a name", |it| it.name = Some("nonesuch".to_owned())),
    ("a path", |it| it.path = Some("nonesuch".to_owned())),
    ("a tag", |it| it.tags = strings(&[("nonesuch", "nonesuch")])),
    ("a tag and a path", |it| (it.path, it.tags) = (Some("nonesuch".to_owned()), strings(&[("a", "b")]))),
];

impl Suite<'_> {
    pub(super) async fn each_field_of_a_reference_is_honoured_or_rejected(&self) {
        self.subject.seed("fields", OBJECT.as_bytes());
        let reader = self.open().await.reader;
        let plain = self.subject.reference("fields");
        let whole = RemoteRef { property: String::new(), ..plain.clone() };
        let value = reader.get_secret(&plain).await.unwrap();
        let members = reader.get_secret_map(&whole).await.ok().filter(|members| !members.is_empty());

        for (case, edit) in REFERENCES {
            let [mut one, mut all] = [plain.clone(), whole.clone()];
            edit(&mut one);
            edit(&mut all);
            self.world.network.reset();
            let read = reader.get_secret(&one).await;
            assert!(read.as_ref() != Ok(&value), "data ignores {case}");
            if let Err(unsupported) = self.selectors().check_value(&one) {
                assert_eq!(read.err(), Some(unsupported.into()), "{case}");
                assert!(self.world.network.reset().is_empty(), "{case} is rejected after a request");
            }
            let extracted = reader.get_secret_map(&all).await.ok();
            assert!(members.is_none() || extracted != members, "extract ignores {case}");
        }

        if self.selectors().version == Support::Rejected {
            let mut latest = plain.clone();
            "latest".clone_into(&mut latest.remote.version);
            assert!(reader.get_secret(&latest).await == Ok(value), "the latest version is the current value");
        }
        if plain.property.is_empty() {
            let member = RemoteRef { property: "member".to_owned(), ..plain };
            match self.selectors().check_value(&member) {
                Ok(()) => match reader.get_secret(&member).await {
                    Ok(read) => assert_eq!(text(&read), "canary-member"),
                    // A store's own rules may name a field of its record rather than a member of the value.
                    Err(error) => assert_eq!(self.selectors().property, PropertySupport::Applied, "{error}"),
                },
                Err(unsupported) => {
                    assert_eq!(reader.get_secret(&member).await.err(), Some(unsupported.into()))
                }
            }
        }
    }

    /// A store may refuse to look into a JSON value, but what it delivers from one is exact.
    pub(super) async fn members_are_exact_or_rejected(&self) {
        let mut delivered = 0;
        for (name, json, expected) in MEMBERS {
            self.subject.seed("member", format!(r#"{{"{name}":{json}}}"#).as_bytes());
            let reader = self.open().await.reader;
            let object = self.subject.reference("member");
            // The value of some stores is itself a property.
            let path = if object.property.is_empty() {
                name.to_owned()
            } else {
                format!("{}.{name}", object.property)
            };
            let read = reader.get_secret(&RemoteRef { property: path, ..object.clone() }).await.ok();
            let extracted =
                reader.get_secret_map(&object).await.ok().and_then(|mut members| members.remove(name));
            for value in read.iter().chain(&extracted) {
                assert_eq!(text(value), expected);
                delivered += 1;
            }
        }
        // Without a property, Devolutions Server reads the field `password` of an entry.
        let is_plain = self.subject.reference("member").property.is_empty() && self.subject.key() != "dvls";
        assert!(0 < delivered || !is_plain || self.selectors().property == PropertySupport::Rejected);
    }

    /// Runs after the check of `find`, which has seeded the matches.
    pub(super) async fn each_filter_is_honoured_or_rejected(&self) {
        let reader = self.open().await.reader;
        let all = self.subject.find("match");
        if !self.has(Feature::Find) {
            if let Err(unsupported) = self.selectors().check_find(&all) {
                assert_eq!(reader.get_all_secrets(&all).await.err(), Some(unsupported.into()));
            }
            return;
        }

        assert_eq!(reader.get_all_secrets(&all).await.unwrap().len(), MATCHES);
        for (case, edit) in FILTERS {
            let mut find = all.clone();
            edit(&mut find);
            match (reader.get_all_secrets(&find).await, self.selectors().check_find(&find)) {
                (found, Err(unsupported)) => assert_eq!(found.err(), Some(unsupported.into()), "{case}"),
                (Ok(found), Ok(())) => assert!(found.is_empty(), "find ignores {case}: {:?}", found.keys()),
                // Some stores report an empty result, or a folder that does not exist, as an error.
                (Err(error), Ok(())) => assert_ne!(error.kind, FailureKind::Auth, "{case}: {error}"),
            }
        }
    }

    pub(super) fn selectors(&self) -> Selectors {
        registry::store(self.subject.key()).unwrap().selectors_of(&self.subject.spec()).unwrap()
    }
}
