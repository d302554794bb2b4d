//! Compares the labels and annotations of an object with the table. No message quotes a value.

use std::fmt;

use super::spelling::{intended_setting, is_meant_for_coffer, setting_without_domain};
use super::{Form, Kind, Name, Writer, find};
use crate::Labels;

/// The longest name that Kubernetes accepts, with its domain.
const MAX_SHOWN_BYTES: usize = 317;

/// A label or annotation that will not do what its author has meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// Whether the mistake is in a label or in an annotation.
    pub form: Form,
    /// The name of the label or annotation, as it was typed.
    pub name: String,
    /// Whether the mistake stops the work on its object. Otherwise the label or annotation merely has no effect.
    pub is_error: bool,
    /// What is wrong.
    pub message: String,
    /// How to fix the mistake, or `None` if the message already says so.
    pub remedy: Option<String>,
}

impl Mistake {
    /// Creates the error for an annotation that stops the work on its object.
    pub fn invalid_annotation(name: &str, message: String) -> Self {
        Self { form: Form::Annotation, name: name.to_owned(), is_error: true, message, remedy: None }
    }

    /// Creates the warning for an annotation that has no effect, in whole or in part.
    pub fn ineffective_annotation(name: &str, message: String, remedy: &str) -> Self {
        Self { is_error: false, remedy: Some(remedy.to_owned()), ..Self::invalid_annotation(name, message) }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(formatter, "{}; {remedy}", self.message),
            None => formatter.write_str(&self.message),
        }
    }
}

/// Finds the labels and annotations of an object of `kind` that are meant for Coffer, but are unknown, misplaced or
/// invalid.
pub fn mistakes(kind: Kind, labels: &Labels, annotations: &Labels) -> Vec<Mistake> {
    let annotations =
        annotations.iter().map(|(name, value)| Entry { kind, form: Form::Annotation, name, value });
    let labels = labels.iter().map(|(name, value)| Entry { kind, form: Form::Label, name, value });
    annotations.chain(labels).filter_map(Entry::mistake).collect()
}

/// One label or annotation of an object.
#[derive(Clone, Copy)]
struct Entry<'a> {
    kind: Kind,
    form: Form,
    name: &'a str,
    value: &'a str,
}

impl Entry<'_> {
    fn mistake(self) -> Option<Mistake> {
        if !is_meant_for_coffer(self.name) {
            return self.lacks_domain();
        }
        let Some(row) = find(self.name) else {
            let remedy =
                self.suggestion().unwrap_or_else(|| "remove it, or use a domain of your own".to_owned());
            return Some(self.without_effect("is unknown and has no effect", remedy));
        };
        if !self.may_have(row) {
            return Some(self.misplaced(row));
        }
        if row.writer != Writer::Coffer && row.form != self.form {
            let section = if row.form == Form::Label { "labels" } else { "annotations" };
            return Some(self.without_effect("has no effect", format!("move it to the {section}")));
        }

        let syntax = row.syntax.filter(|syntax| !(syntax.accepts)(self.value))?;
        Some(Mistake {
            form: self.form,
            name: self.name.to_owned(),
            is_error: syntax.is_strict,
            message: format!("{} must be {}", self.subject(), syntax.expected),
            remedy: None,
        })
    }

    /// Reports an ExternalSecret's annotation that would be a setting if it had the domain `coffer.dev`.
    fn lacks_domain(self) -> Option<Mistake> {
        let is_place_of_settings = self.kind == Kind::ExternalSecret && self.form == Form::Annotation;
        let setting = setting_without_domain(self.name).filter(|_| is_place_of_settings)?;
        Some(self.without_effect("has no effect", format!("did you mean {}?", setting.name)))
    }

    /// Whether the label or annotation that `row` describes may occur on this kind of object.
    ///
    /// Coffer writes its own names on objects of many kinds, so one of them counts as misplaced only on an
    /// ExternalSecret or PushSecret.
    fn may_have(self, row: &Name) -> bool {
        let has_settings = matches!(self.kind, Kind::ExternalSecret | Kind::PushSecret);
        row.kinds.contains(&self.kind) || row.writer == Writer::Coffer && !has_settings
    }

    fn misplaced(self, row: &Name) -> Mistake {
        let remedy = self.suggestion().unwrap_or_else(|| match row.writer {
            Writer::Coffer => "remove it, because Coffer keeps this record on other objects".to_owned(),
            _ => format!("it belongs in the metadata of {}", described(row.kinds)),
        });
        self.without_effect("has no effect here", remedy)
    }

    fn suggestion(self) -> Option<String> {
        let setting = intended_setting(self.name, self.kind).filter(|setting| setting.name != self.name)?;
        Some(format!("did you mean {}?", setting.name))
    }

    fn without_effect(self, predicate: &str, remedy: String) -> Mistake {
        Mistake {
            form: self.form,
            name: self.name.to_owned(),
            is_error: false,
            message: format!("{} {predicate}", self.subject()),
            remedy: Some(remedy),
        }
    }

    /// Returns "the label NAME" or "the annotation NAME" for a message.
    ///
    /// In a file, a mistyped `name=value` or `name:value` is one key, so the name is cut at its first invalid character
    /// to hide the value.
    fn subject(self) -> String {
        let is_valid = |character: &char| character.is_ascii_alphanumeric() || "./-_".contains(*character);
        let shown = String::from_iter(self.name.chars().take_while(is_valid).take(MAX_SHOWN_BYTES));
        format!("the {} {shown}", if self.form == Form::Label { "label" } else { "annotation" })
    }
}

/// Lists `kinds` for a message, as in "a Secret or a ConfigMap".
fn described(kinds: &[Kind]) -> String {
    let nouns = kinds.iter().map(|kind| match kind {
        Kind::ExternalSecret => "an ExternalSecret",
        Kind::PushSecret => "a PushSecret",
        Kind::Secret => "a Secret",
        Kind::ConfigMap => "a ConfigMap",
        Kind::Workload => "a Deployment, StatefulSet, DaemonSet or Rollout",
        Kind::EtcdEncryptionConfig => "an EtcdEncryptionConfig",
        Kind::ClusterGenerator => "a ClusterGenerator",
        Kind::WebhookGenerator => "a Webhook generator",
        Kind::Other => "another object",
    });
    Vec::from_iter(nouns).join(" or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only_mistake(kind: Kind, name: &str, value: &str) -> Option<(bool, String)> {
        let annotations = [(name.to_owned(), value.to_owned())].into();
        mistakes(kind, &Labels::new(), &annotations).pop().map(|it| (it.is_error, it.to_string()))
    }

    #[test]
    fn each_mistake_has_its_severity_and_remedy() {
        for (kind, name, value, is_error, ending) in [
            (
                Kind::ExternalSecret,
                "coffer.dev/pause",
                "true",
                false,
                "here; did you mean coffer.dev/paused?",
            ),
            (Kind::ExternalSecret, "coffer.dev/team", "a", false, "remove it, or use a domain of your own"),
            (
                Kind::ExternalSecret,
                "coffer.dev/rotation",
                "true",
                false,
                "keeps this record on other objects",
            ),
            (Kind::ExternalSecret, "coffer.dev/retire", "true", true, "must be when-unused"),
            (Kind::ExternalSecret, "coffer.dev/adopt", "yes", false, "must be true or false"),
            (Kind::PushSecret, "coffer.dev/paused", "true", false, "in the metadata of an ExternalSecret"),
            (Kind::Workload, "coffer.dev/restart-window", "0 2 * * 6", true, "such as \"0 2 * * 6 4h\""),
            (Kind::ConfigMap, "coffer.dev/sync-rules", "true", false, "move it to the labels"),
            (Kind::Secret, "coffer.dev/acknowledged-holders", "web", false, "separated by commas"),
        ] {
            let found = only_mistake(kind, name, value).expect(name);
            assert!(found.0 == is_error && found.1.ends_with(ending), "{found:?}");
        }
    }

    #[test]
    fn valid_settings_and_records_are_no_mistakes() {
        for (kind, name, value) in [
            (Kind::ExternalSecret, "coffer.dev/keep-for", "7d"),
            (Kind::ExternalSecret, "coffer.dev/source-versions", "{}"),
            (Kind::ExternalSecret, "owner", "team-a"),
            (Kind::EtcdEncryptionConfig, "coffer.dev/pause", "maintenance"),
            (Kind::Secret, "coffer.dev/provenance-0123456789ab", "{}"),
            (Kind::Workload, "coffer.dev/restart-window", "0 0 * * 6 2d"),
        ] {
            assert_eq!(only_mistake(kind, name, value), None, "{name}");
        }
    }

    #[test]
    fn a_setting_without_its_domain_requests_nothing_and_is_named() {
        for name in ["paused", "external-secrets.io/paused"] {
            let (is_error, message) = only_mistake(Kind::ExternalSecret, name, "true").expect(name);
            assert!(!is_error && message.ends_with("did you mean coffer.dev/paused?"), "{message}");
            assert!(!super::super::requests_value(name), "{name}");
            assert_eq!(only_mistake(Kind::Workload, name, "true"), None, "{name}");
        }
        assert!(
            ["force-sync", "external-secrets.io/force-sync"].into_iter().all(super::super::requests_value)
        );
    }

    #[test]
    fn a_value_that_is_part_of_the_key_is_not_shown() {
        let (_, message) =
            only_mistake(Kind::ExternalSecret, "coffer.dev/check-login=redis://:hunter2@a", "").unwrap();
        assert!(!message.contains("hunter2"), "{message}");
    }
}
