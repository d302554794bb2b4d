//! Recognizes the settings that people have mistyped.

use strsim::osa_distance;

use super::settings::SETTINGS;
use super::{Kind, Name};

const DOMAIN: &str = "coffer.dev";
const PRODUCT: &str = "coffer";
/// The largest edit distance at which a name counts as a mistyped setting. Two swapped letters count as one edit.
const MAX_DISTANCE: usize = 2;
/// The length of the longest name that is compared. A longer one cannot be close to any setting.
const MAX_COMPARED_BYTES: usize = 64;

/// Whether `name` is in Coffer's domain, or is a setting with a mistake in that domain, such as `cofer.dev/paused`.
pub fn is_meant_for_coffer(name: &str) -> bool {
    let domain = name.split_once('/').map_or("", |(domain, _)| domain).to_ascii_lowercase();
    let is_in_domain =
        domain.strip_suffix(DOMAIN).is_some_and(|start| start.is_empty() || start.ends_with('.'));
    is_in_domain || intended_setting(name, Kind::Other).is_some()
}

/// The setting of an ExternalSecret that `name` spells without a domain, or under that of the External Secrets Operator.
///
/// Such a name can have a meaning of its own on other objects, so it does not count as meant for Coffer in general.
pub(super) fn setting_without_domain(name: &str) -> Option<&'static Name> {
    let bare = name.strip_prefix("external-secrets.io/").unwrap_or(name);
    let mut settings = SETTINGS.iter().filter(|setting| setting.kinds.contains(&Kind::ExternalSecret));
    settings.find(|setting| setting.name.split_once('/').is_some_and(|(_, rest)| rest == bare))
}

/// Finds the setting of which `name` is most likely a misspelling. Among equally close ones, it prefers one that
/// applies to `kind`.
pub(super) fn intended_setting(name: &str, kind: Kind) -> Option<&'static Name> {
    if MAX_COMPARED_BYTES < name.len() {
        return None;
    }
    let typed = with_usual_domain(&name.to_ascii_lowercase());
    if !may_name_coffer(&typed) {
        return None;
    }

    let ranked = SETTINGS.iter().map(|setting| (distance(&typed, setting.name), setting));
    let near = ranked.filter(|(distance, _)| *distance <= MAX_DISTANCE);
    near.min_by_key(|(distance, setting)| (*distance, !setting.kinds.contains(&kind)))
        .map(|(_, setting)| setting)
}

/// Replaces a mistaken domain such as `coffer.io` or `coffer` with `coffer.dev`.
fn with_usual_domain(name: &str) -> String {
    match name.split_once('/') {
        Some((domain, rest)) if domain.split('.').next() == Some(PRODUCT) => format!("{DOMAIN}/{rest}"),
        _ => name.to_owned(),
    }
}

/// Whether `name` contains or starts with something like "coffer". This cheap filter keeps most annotations of other
/// programs from being compared with every setting.
fn may_name_coffer(name: &str) -> bool {
    name.contains(PRODUCT)
        || name.get(..PRODUCT.len()).is_some_and(|start| osa_distance(start, PRODUCT) <= MAX_DISTANCE)
}

/// The number of letters by which two names differ. Their separators and the order of their words do not count.
fn distance(typed: &str, known: &str) -> usize {
    let mut typed_words = words(typed);
    let mut known_words = words(known);
    let in_given_order = osa_distance(&typed_words.concat(), &known_words.concat());

    typed_words.sort_unstable();
    known_words.sort_unstable();
    in_given_order.min(osa_distance(&typed_words.concat(), &known_words.concat()))
}

fn words(name: &str) -> Vec<&str> {
    name.split(|character: char| !character.is_alphanumeric()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_recognized_in_spite_of_its_spelling() {
        for (typed, expected) in [
            ("coffer.dev/retrie", "coffer.dev/retire"),
            ("coffer.dev/keepFor", "coffer.dev/keep-for"),
            ("coffer.dev/keep_for", "coffer.dev/keep-for"),
            ("coffer.dev/login-check", "coffer.dev/check-login"),
            ("coffer.dev/login-checks", "coffer.dev/check-login"),
            ("coffer.io/paused", "coffer.dev/paused"),
            ("coffer/paused", "coffer.dev/paused"),
            ("dev.coffer/paused", "coffer.dev/paused"),
            ("coffer.dev.paused", "coffer.dev/paused"),
        ] {
            assert_eq!(
                intended_setting(typed, Kind::ExternalSecret).map(|it| it.name),
                Some(expected),
                "{typed}"
            );
        }
    }

    #[test]
    fn the_names_of_other_programs_are_not_claimed() {
        for name in
            ["force-sync", "paused", "coffee.dev/owner", "notcoffer.dev/team", "example.com/paused", "é", ""]
        {
            assert!(!is_meant_for_coffer(name), "{name}");
        }
    }
}
