//! The annotations of Stakater's Reloader that concern Secrets. Pure.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use coffer_lang::regex::Pattern;
use serde_json::Value as Json;

use crate::cluster::object::strings_with;
use crate::secret::Secret;

const DOMAIN: &str = "reloader.stakater.com/";
const AUTO: &str = "reloader.stakater.com/auto";
const SECRET_AUTO: &str = "secret.reloader.stakater.com/auto";
const RELOAD: &str = "secret.reloader.stakater.com/reload";
const SEARCH: &str = "reloader.stakater.com/search";
const EXCLUDE: &str = "secrets.exclude.reloader.stakater.com/reload";
const PAUSE: &str = "deployment.reloader.stakater.com/pause-period";
const MATCH: &str = "reloader.stakater.com/match";
const IGNORE: &str = "reloader.stakater.com/ignore";
/// The number of name patterns of one workload that count, and the compiled size of each.
const MAX_PATTERNS: usize = 256;
const MAX_PATTERN_BYTES: usize = 256 * 1024;

/// What a workload's annotations say about one Secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// Never restart for it.
    Excluded,
    /// Nothing.
    Unstated,
    /// Restart if the pod spec uses it.
    IfUsed,
    /// Restart whether or not the pod spec uses it.
    Named,
}

/// A workload's annotations.
pub(super) struct Policy {
    annotations: BTreeMap<String, String>,
    patterns: OnceLock<Vec<Pattern>>,
}

impl Policy {
    /// The pod template's annotations count only if the workload itself selects nothing.
    pub(super) fn new(workload: &Json, template: &Json) -> Self {
        let selects = [AUTO, SECRET_AUTO, RELOAD, SEARCH].iter().any(|name| workload.get(name).is_some());
        let mut annotations = if selects { BTreeMap::new() } else { strings_with(template, DOMAIN) };
        annotations.extend(strings_with(workload, DOMAIN));
        Self { annotations, patterns: OnceLock::new() }
    }

    fn get(&self, name: &str) -> &str {
        self.annotations.get(name).map_or("", String::as_str)
    }

    /// Without `secret`, its annotations are assumed to allow a restart.
    pub(super) fn choice(&self, name: &str, secret: Option<&Secret>) -> Choice {
        let marked = |annotation| secret.map(|secret| secret.annotation(annotation) == Some("true"));
        let auto = [self.get(AUTO), self.get(SECRET_AUTO)];
        if marked(IGNORE) == Some(true)
            || self.get(EXCLUDE).split(',').any(|excluded| excluded.trim() == name)
        {
            Choice::Excluded
        } else if self.patterns().iter().any(|pattern| pattern.is_match(name)) {
            Choice::Named
        } else if auto.iter().any(|value| matches!(*value, "1" | "t" | "T" | "true" | "True" | "TRUE"))
            || (self.get(SEARCH) == "true" && marked(MATCH) != Some(false))
        {
            Choice::IfUsed
        } else if auto == ["", ""] {
            Choice::Unstated
        } else {
            Choice::Excluded
        }
    }

    /// An invalid pattern matches nothing.
    fn patterns(&self) -> &[Pattern] {
        self.patterns.get_or_init(|| {
            let listed = self.get(RELOAD).split(',').map(str::trim).filter(|pattern| !pattern.is_empty());
            let compile =
                |it| Pattern::new(&format!("^(?:{it})$")).ok().filter(|it| it.size() <= MAX_PATTERN_BYTES);
            listed.take(MAX_PATTERNS).filter_map(compile).collect()
        })
    }

    /// The workload's own minimum time between restarts.
    pub(super) fn pause(&self) -> Option<Duration> {
        coffer_providers::duration::parse(self.annotations.get(PAUSE)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_select_secrets_as_in_reloader() {
        // The annotations of the workload, its pod template and the Secret.
        for (annotations, expected) in [
            (json!([]), Choice::Unstated),
            (json!([{AUTO: "true"}]), Choice::IfUsed),
            (json!([{AUTO: "false"}]), Choice::Excluded),
            (json!([{AUTO: "false", SECRET_AUTO: "True"}]), Choice::IfUsed),
            (json!([{"configmap.reloader.stakater.com/auto": "true"}]), Choice::Unstated),
            (json!([{}, {AUTO: "true"}]), Choice::IfUsed),
            (json!([{RELOAD: "other"}, {AUTO: "true"}]), Choice::Unstated),
            (json!([{RELOAD: "(, other, d.*"}]), Choice::Named),
            (json!([{RELOAD: "d"}]), Choice::Unstated),
            (json!([{RELOAD: r"[\w-.]+"}]), Choice::Named),
            (json!([{SEARCH: "true"}]), Choice::Unstated),
            (json!([{SEARCH: "true"}, {}, {MATCH: "true"}]), Choice::IfUsed),
            (json!([{EXCLUDE: "a, db"}, {AUTO: "true"}]), Choice::Excluded),
            (json!([{RELOAD: "db"}, {}, {IGNORE: "true"}]), Choice::Excluded),
        ] {
            let secret =
                serde_json::from_value(json!({"metadata": {"annotations": annotations[2]}})).unwrap();
            let choice = Policy::new(&annotations[0], &annotations[1]).choice("db", Some(&secret));
            assert_eq!(choice, expected, "{annotations}");
        }
    }
}
