//! Whether two objects of a command have the same values, so that a failure on one speaks against the other. Pure.

use std::collections::BTreeSet;

use coffer_types::SecretBytes;

use super::member::Member;
use super::record::{Halt, Hold};
use crate::gather::Subject;
use crate::{Input, InputKind};

/// A shorter value recurs by accident and can be guessed, so it links only the Secrets of one namespace.
pub(super) const DISTINCTIVE_BYTES: usize = 12;

/// The hold for `input` of `member`, if `by` has failed on one of its changed values through another object.
pub(super) fn hold(member: &Member<'_>, input: &Input, by: &Member<'_>, halt: &Halt) -> Option<Hold> {
    let (own, object) = (member.changes.get(input)?, &by.controller.object);
    let is_near = object.namespace == member.controller.object.namespace;
    let mut others = by.changes.iter().filter(|(twin, _)| !(is_near && *twin == input));
    others.find_map(|(twin, change)| {
        let is_shared = |key: &String| {
            let Some(found) = value(member.subjects, input, key) else { return false };
            let are_secrets = [input, twin].iter().all(|it| it.kind == InputKind::Secret);
            let is_telling = are_secrets && (is_near || DISTINCTIVE_BYTES <= found.len());
            change.all_keys().iter().any(|other| {
                (is_telling || (twin, other) == (input, key))
                    && by.will_receive(twin, other)
                    && value(by.subjects, twin, other) == Some(found)
            })
        };
        let keys = BTreeSet::from_iter(own.all_keys().into_iter().filter(is_shared));
        (!keys.is_empty()).then(|| Hold {
            by: object.to_string(),
            namespace: object.namespace.clone().filter(|_| !is_near),
            started: halt.started.max(own.changed.max(change.changed) + 1),
            version: None,
            twin: Some(twin.clone()),
            keys,
            implied: BTreeSet::new(),
        })
    })
}

/// Whether `by` would still get the values that `hold` withholds from `input`, which is among `subjects`.
pub(super) fn is_retried(
    hold: &Hold,
    (subjects, input): (&[(Input, Subject)], &Input),
    by: &Member<'_>,
) -> bool {
    let Some(twin) = &hold.twin else { return true };
    let secret = by.subjects.iter().find(|it| it.0 == *twin).and_then(|it| it.1.secret.as_ref());
    hold.keys.iter().all(|key| {
        let mut others = secret.iter().flat_map(|it| &it.data);
        others.any(|(other, found)| {
            value(subjects, input, key) == Some(found) && by.can_retry(twin, other, &hold.implied)
        })
    })
}

fn value<'a>(subjects: &'a [(Input, Subject)], input: &Input, key: &str) -> Option<&'a SecretBytes> {
    subjects.iter().find(|it| it.0 == *input)?.1.secret.as_ref()?.data.get(key)
}
