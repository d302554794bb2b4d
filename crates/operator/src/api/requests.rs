//! Whether an edit of the annotations requests new values. Pure.
//!
//! A manifest that replaces the object removes the `force-sync` that a command has left. That requests nothing.

use std::collections::BTreeMap;

use coffer_model::hash;

use super::object::FORCE_SYNC;

/// Summarizes `annotations`, so that [`is_served`] can later tell whether an edit has requested new values. The result
/// is the `digest` of all but the `force-sync` annotations, followed by a hash of each of those, with spaces between
/// them.
pub(crate) fn stamp(
    mut annotations: BTreeMap<String, String>,
    digest: impl FnOnce(&BTreeMap<String, String>) -> String,
) -> String {
    let forced = FORCE_SYNC.map(|name| {
        let prefix = name.strip_suffix(FORCE_SYNC[0])?;
        Some(format!("{prefix}{}", hash::text_hash(&annotations.remove(name)?)))
    });
    forced.into_iter().flatten().fold(digest(&annotations), |text, request| format!("{text} {request}"))
}

/// Whether no new values were requested between two summaries of an object's annotations, the `recorded` and the
/// `present` one. Both come from [`stamp`].
pub(crate) fn is_served(present: &str, recorded: &str) -> bool {
    let mut present = present.split(' ');
    let mut recorded = recorded.split(' ');
    present.next() == recorded.next() && present.all(|request| recorded.clone().any(|it| it == request))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_value_of_either_annotation_is_a_request() {
        let of = |all: &[(&str, &str)]| {
            let annotations = all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            stamp(annotations.collect(), |it| it.len().to_string())
        };
        let [short, long] = FORCE_SYNC;
        let recorded = of(&[(short, "1"), (long, "2")]);
        for (present, expected) in [
            (&[][..], true),
            (&[(short, "1")], true),
            (&[(long, "2")], true),
            (&[(long, "3")], false),
            (&[(short, "1"), (long, "1")], false),
            (&[(short, "1"), (long, "2"), ("other", "")], false),
        ] {
            assert_eq!(is_served(&of(present), &recorded), expected, "{present:?}");
        }
    }
}
