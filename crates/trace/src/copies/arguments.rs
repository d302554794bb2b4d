//! The arguments that a container still states after an edit. Pure.
//!
//! An argument that was dropped or is now expanded takes its value from elsewhere, so it is not compared.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::cluster::object::{items, string};

/// Stands for all arguments in a report, because the name of one can be a part of a value.
pub(super) const KEY: &str = "args";

/// What identifies an argument across an edit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name<'a> {
    /// The flag before it, or its part before a `=` or `:`.
    label: &'a str,
    /// Whether it has a URL with `USER:PASSWORD@`.
    has_login: bool,
}

/// The command and the arguments, separated by blanks.
pub(super) fn line(container: &Json) -> String {
    Vec::from_iter(items(&container["command"]).iter().chain(items(&container["args"])).map(string)).join(" ")
}

/// The parts of an `earlier` and a `present` line that can be compared, the latter as the kubelet delivers it.
pub(super) fn comparable(earlier: &str, present: &str, is_defined: impl Fn(&str) -> bool) -> [String; 2] {
    // The kubelet leaves an undefined `$(NAME)` as it is. A shell can expand any other form.
    let is_reference = |rest: &str| {
        rest.strip_prefix('(').and_then(|it| it.split_once(')')).is_none_or(|(name, _)| is_defined(name))
    };
    let is_expanded = |word: &str| {
        word.contains('`') || word.split("$$").flat_map(|it| it.split('$').skip(1)).any(is_reference)
    };
    let expanded = BTreeSet::from_iter(words(present).filter(|it| is_expanded(it.1)).map(|it| it.0));
    let stated = BTreeSet::from_iter(words(present).map(|it| it.0).filter(|it| !expanded.contains(it)));
    let [earlier, present] = [earlier, present]
        .map(|line| Vec::from_iter(words(line).filter(|it| stated.contains(&it.0)).map(|it| it.1)).join(" "));
    [earlier, present.replace("$$", "$")]
}

fn words(line: &str) -> impl Iterator<Item = (Name<'_>, &str)> {
    let before = [""].into_iter().chain(line.split_whitespace());
    line.split_whitespace().zip(before).map(|(word, before)| {
        let url = word.split_once("://").map(|it| it.1);
        let is_value =
            before.starts_with('-') && !before.contains('=') && !word.starts_with('-') && url.is_none();
        let label = if is_value { before } else { word.split(['=', ':']).next().unwrap_or(word) };
        let has_login = url.and_then(|it| it.rsplit_once('@')).is_some_and(|it| it.0.contains(':'));
        (Name { label, has_login }, word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_compared_unless_it_was_dropped_or_is_expanded() {
        for (earlier, present, expected) in [
            ("--password=OLD", "--password=", true),
            ("--password=OLD", "--password typo", true),
            ("--password OLD -v", "--password  -v", true),
            ("--password=OLD", "--home=$(P) --password=", true),
            ("--password=OLD", "--password=$(UNDEFINED)", true),
            ("--password=OLD", "--password=a$$b", true),
            ("-v db://a:OLD@db", "db://a:@db", true),
            ("app --password=OLD", "app", false),
            ("--password OLD", "--password-file /p", false),
            ("--password OLD", "--password $(P)", false),
            ("sh -c app --password=OLD", "sh -c app --password=\"$ANY\"", false),
            ("sh -c app --password=OLD", "sh -c app --password=$(cat /p)", false),
            ("-v db://a:OLD@db", "-v db://a@db:1", false),
        ] {
            let [compared, _] = comparable(earlier, present, |name| name == "P");
            assert_eq!(compared.contains("OLD"), expected, "{present}");
        }
    }
}
