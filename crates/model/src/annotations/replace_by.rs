//! The annotation with which a person says when the credentials in a Secret have to be replaced. Pure.

use std::time::Duration;

use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::duration;

/// On a Secret: a date such as `2030-06-30`, or a maximum age such as `90d`.
pub const REPLACE_BY: &str = "coffer.dev/replace-by";

/// The value of [`REPLACE_BY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplaceBy {
    /// A fixed time. A date without a time means its start in UTC.
    Date(Timestamp),
    /// The longest time for which a value may stay the same.
    MaximumAge(Duration),
}

impl ReplaceBy {
    /// Parses a date, a time in RFC 3339, or a duration of at least a day. `3m` is more likely meant as months.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let date = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).map(Self::Date);
        date.ok().or_else(|| {
            duration::parse(text).filter(|age| Duration::from_hours(24) <= *age).map(Self::MaximumAge)
        })
    }

    /// Reads the annotation of a Secret. The result is `Some(None)` if it is invalid, misspelt or a label.
    pub fn of(metadata: &ObjectMeta) -> Option<Option<Self>> {
        if let Some(text) = metadata.annotations.as_ref().and_then(|it| it.get(REPLACE_BY)) {
            return Some(Self::parse(text));
        }
        let mut names = metadata.annotations.iter().chain(&metadata.labels).flat_map(|it| it.keys());
        let is_meant = |name: &String| {
            let letters = name.replace(['-', '_'], "").to_lowercase();
            letters == "replaceby" || letters.starts_with("coffer") && letters.ends_with("replaceby")
        };
        names.any(is_meant).then_some(None)
    }

    /// The deadline for a value that exists `since` then. Both are Unix seconds.
    pub fn deadline(self, since: i64) -> i64 {
        match self {
            Self::Date(date) => date.as_second(),
            Self::MaximumAge(age) => since.saturating_add_unsigned(age.as_secs()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_a_date_or_an_age() {
        for (text, deadline) in [
            ("1970-01-03", 172_800),
            (" 1970-01-03\n", 172_800),
            ("1970-01-03T01:00:00+01:00", 172_800),
            ("2d", 172_900),
            ("24h", 86_500),
        ] {
            assert_eq!(ReplaceBy::parse(text).map(|it| it.deadline(100)), Some(deadline), "{text}");
        }
        for text in [
            "",
            "90",
            "0d",
            "3m",
            "23h",
            "-1h",
            "90 days",
            "1y",
            "01/02/2030",
            "2030-02-30",
            "2030-06",
            "never",
        ] {
            assert_eq!(ReplaceBy::parse(text), None, "{text}");
        }
    }
}
