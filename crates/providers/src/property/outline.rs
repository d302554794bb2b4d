//! Parses a document once for all the properties that are read from it.
//!
//! Each provider has its own rules for properties. The outline therefore selects nothing itself: it gives the provider
//! a smaller document, which lacks only members that no such rule can reach.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use coffer_template::{Limit, Meter};
use parking_lot::Mutex;

use crate::budget::pay_for_decoding;
use crate::contract::{Document, PropertyRoot, RemoteRef};
use crate::json;

/// The size up to which a JSON secret is passed whole to its provider, because cutting out a property's part would cost
/// more.
const SMALL: usize = 4 << 10;
/// The most dotted names in a property for which its part is cut out of a large JSON secret.
const MAX_STEPS: usize = 16;

/// The name of a member, and the position of its value in the document.
type Member = (String, Range<usize>);

/// A fetched JSON secret with an index of its objects, so that selecting many properties parses it only once.
pub struct Outline {
    document: Document,
    /// The objects that have been parsed so far, by their offset in the document, each with its members sorted by name.
    /// `None` if the value there is no valid object.
    objects: Mutex<HashMap<usize, Option<Arc<[Member]>>>>,
}

impl Outline {
    /// Wraps a fetched secret. It is parsed only when a property is selected from it.
    pub fn new(document: Document) -> Self {
        Self { document, objects: Mutex::default() }
    }

    /// The whole document.
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// Returns the document reduced to the members that the property of `reference` can reach. A provider selects the
    /// same value from it, with less work. A small document, or one whose property is no plain path, is returned whole.
    pub fn excerpt(
        &self,
        meter: &Meter,
        root: PropertyRoot,
        reference: &RemoteRef,
    ) -> Result<Document, Limit> {
        let length = self.document.content.len();
        let is_worthwhile = SMALL < length && !reference.remote.metadata && is_plain(&reference.property);
        let path = match root {
            PropertyRoot::Document if is_worthwhile => reference.property.clone(),
            PropertyRoot::Member(name) if is_worthwhile => format!("{name}.{}", reference.property),
            _ => return Ok(self.document.clone()),
        };

        let mut excerpt = Vec::new();
        self.write(meter, 0..length, Some(&path), &mut excerpt)?;
        Ok(Document::new(excerpt.into()).with_version(self.document.version.as_str()))
    }

    /// Appends what `path` can reach of the value at `range`, or all of it if there is no path.
    fn write(
        &self,
        meter: &Meter,
        range: Range<usize>,
        path: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<(), Limit> {
        let members = if path.is_some() { self.members(meter, range.clone())? } else { None };
        let Some((members, path)) = members.zip(path) else {
            meter.copy(range.len())?;
            out.extend_from_slice(&self.document.content.expose()[range]);
            return Ok(());
        };

        // Many providers prefer a member whose name has the dots.
        let whole = (path, None);
        let first_step = path.split_once('.').map(|(name, rest)| (name, Some(rest)));
        let mut separator = "";
        out.push(b'{');
        for (name, rest) in [whole].into_iter().chain(first_step) {
            let start = members.partition_point(|(other, _)| other.as_str() < name);
            for (_, value) in members[start..].iter().take_while(|(other, _)| other == name) {
                meter.spend(1)?;
                out.extend_from_slice(format!("{separator}\"{name}\":").as_bytes());
                self.write(meter, value.clone(), rest, out)?;
                separator = ",";
            }
        }
        out.push(b'}');
        Ok(())
    }

    fn members(&self, meter: &Meter, range: Range<usize>) -> Result<Option<Arc<[Member]>>, Limit> {
        if let Some(known) = self.objects.lock().get(&range.start) {
            return Ok(known.clone());
        }
        let content = self.document.content.expose();
        let value = &content[range.clone()];
        pay_for_decoding(meter, value)?;

        let position = |text: &str| {
            let start = text.as_ptr().addr() - content.as_ptr().addr();
            start..start + text.len()
        };
        let mut members = None;
        if let Some(parsed) = std::str::from_utf8(value).ok().and_then(json::members) {
            meter.keep(parsed.iter().map(|(name, _)| size_of::<Member>() + name.len()).sum())?;
            let mut sorted =
                Vec::from_iter(parsed.into_iter().map(|(name, value)| (name, position(value.get()))));
            // The sort is stable, because providers differ in which of two equal names they take.
            sorted.sort_by(|(one, _), (other, _)| one.cmp(other));
            members = Some(Arc::from(sorted));
        }
        self.objects.lock().insert(range.start, members.clone());
        Ok(members)
    }
}

/// Whether `property` is only names and the dots between them, without a wildcard, a query or an escape.
fn is_plain(property: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || matches!(it, '-' | '_' | '/' | ':'))
    };
    property.split('.').count() <= MAX_STEPS && property.split('.').all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(document: &str, root: PropertyRoot, property: &str) -> String {
        let outline = Outline::new(Document::new(format!("{document}{:SMALL$}", "").into()));
        let reference = RemoteRef { property: property.to_owned(), ..RemoteRef::default() };
        outline.excerpt(&Meter::default(), root, &reference).unwrap().text().unwrap().trim_end().to_owned()
    }

    #[test]
    fn an_excerpt_has_every_member_that_a_property_may_name() {
        let document =
            r#"{"z": 0, "a": {"b": [1, 2], "c": 3}, "a.b": 4, "\u0061": "5", "data": {"k": 6, "l": 7}}"#;
        let cases = [
            (PropertyRoot::Document, "z", r#"{"z":0}"#),
            (PropertyRoot::Document, "a", r#"{"a":{"b": [1, 2], "c": 3},"a":"5"}"#),
            (PropertyRoot::Document, "a.b", r#"{"a.b":4,"a":{"b":[1, 2]},"a":"5"}"#),
            (PropertyRoot::Document, "a.b.1", r#"{"a":{"b":[1, 2]},"a":"5"}"#),
            (PropertyRoot::Document, "absent", "{}"),
            (PropertyRoot::Member("data"), "k", r#"{"data":{"k":6}}"#),
            (PropertyRoot::Document, "a*", document),
            (PropertyRoot::Document, "", document),
            (PropertyRoot::Unknown, "z", document),
        ];
        for (root, property, expected) in cases {
            assert_eq!(excerpt(document, root, property), expected, "{property}");
        }
        for other in ["[1]", "text", r#"{"a": 1, broken"#] {
            assert_eq!(excerpt(other, PropertyRoot::Document, "a"), other);
        }
    }

    #[test]
    fn generated_paths_select_the_same_in_an_excerpt_as_in_the_document() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/gjson.jsonl");
        let mut document = String::new();
        let mut count = 0;
        for line in std::fs::read_to_string(file).unwrap().lines() {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            match record["in"].as_str() {
                None => document = record["document"].as_str().unwrap().to_owned(),
                Some(path) if is_plain(path) => {
                    let found = crate::property::get(&excerpt(&document, PropertyRoot::Document, path), path);
                    assert_eq!(found, crate::property::get(&document, path), "{line}");
                    count += 1;
                }
                Some(_) => {}
            }
        }
        assert!(20 < count, "{count}");
    }
}
