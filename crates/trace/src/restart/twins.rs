//! Whether two objects of a command have the same values, so that a failure on one speaks against the other. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_types::SecretBytes;

use super::member::Member;
use super::record::{Hold, KeyChange};
use crate::gather::Subject;
use crate::{Input, InputKind};

/// A shorter value recurs by accident and can be guessed, so it links only the Secrets of one namespace.
pub(super) const DISTINCTIVE_BYTES: usize = 12;

/// The changed keys of `input` whose values `by` has received through another object, each with that object and key.
pub(super) fn find(member: &Member<'_>, input: &Input, by: &Member<'_>) -> BTreeMap<String, (Input, String)> {
    let is_near = by.controller.object.namespace == member.controller.object.namespace;
    let others = by.changes.iter().filter(|(other, _)| !(is_near && *other == input));
    let tried = others.flat_map(|(other, change)| change.all_keys().into_iter().map(move |key| (other, key)));
    let tried = Vec::from_iter(tried.filter(|(other, key)| by.will_receive(other, key)));
    let twin = |key: String| {
        let found = value(member.subjects, input, &key)?;
        let (other, name) = tried.iter().find(|(other, name)| {
            let are_secrets = input.kind == InputKind::Secret && other.kind == InputKind::Secret;
            let is_telling = are_secrets && (is_near || DISTINCTIVE_BYTES <= found.len());
            (is_telling || (*other, name) == (input, &key)) && value(by.subjects, other, name) == Some(found)
        })?;
        Some((key, ((*other).clone(), name.clone())))
    };
    member.changes.get(input).map(KeyChange::all_keys).into_iter().flatten().filter_map(twin).collect()
}

/// A hold for each twin key of `hold`, with the object that `by` uses, and with `by` while it would get that value again.
/// `input` is the object that is withheld, and `subjects` are those of its namespace.
pub(super) fn split<'h, 'm, 'a>(
    hold: &'h Hold,
    (subjects, input): (&[(Input, Subject)], &Input),
    by: Option<&'m Member<'a>>,
) -> impl Iterator<Item = (Hold, &'h Input, Option<&'m Member<'a>>)> {
    hold.twins.iter().map(move |(key, (other, name))| {
        let is_retried = |by: &&Member<'_>| {
            value(subjects, input, key).is_some_and(|it| value(by.subjects, other, name) == Some(it))
                && by.can_retry(other, name, &BTreeSet::new())
        };
        let twins = [(key.clone(), (other.clone(), name.clone()))].into();
        (Hold { keys: [key.clone()].into(), twins, ..hold.clone() }, other, by.filter(is_retried))
    })
}

fn value<'a>(subjects: &'a [(Input, Subject)], input: &Input, key: &str) -> Option<&'a SecretBytes> {
    subjects.iter().find(|it| it.0 == *input)?.1.secret.as_ref()?.data.get(key)
}
