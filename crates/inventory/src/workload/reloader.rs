//! The annotations of Stakater's Reloader. Pure.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use coffer_lang::regex::Pattern;
use serde_json::Value as Json;

use crate::input::{Input, InputKind};
use crate::object::strings_with;
use crate::secret::Secret;

const DOMAIN: &str = "reloader.stakater.com/";
const AUTO: &str = "reloader.stakater.com/auto";
const SEARCH: &str = "reloader.stakater.com/search";
const STRATEGY: &str = "reloader.stakater.com/rollout-strategy";
const PAUSE: &str = "deployment.reloader.stakater.com/pause-period";
const MATCH: &str = "reloader.stakater.com/match";
const IGNORE: &str = "reloader.stakater.com/ignore";
/// The layers of a [`Policy`] that are not inherited.
const OWN_LAYERS: usize = 2;
/// The number of name patterns in one annotation that count.
const MAX_PATTERNS: usize = 256;
/// The compiled size above which a name pattern is ignored.
const MAX_PATTERN_BYTES: usize = 256 * 1024;

/// The names of Reloader's annotations for one kind of object, such as Secrets.
struct Names {
    auto: &'static str,
    reload: &'static str,
    exclude: &'static str,
}

const SECRETS: Names = Names {
    auto: "secret.reloader.stakater.com/auto",
    reload: "secret.reloader.stakater.com/reload",
    exclude: "secrets.exclude.reloader.stakater.com/reload",
};
const CONFIG_MAPS: Names = Names {
    auto: "configmap.reloader.stakater.com/auto",
    reload: "configmap.reloader.stakater.com/reload",
    exclude: "configmaps.exclude.reloader.stakater.com/reload",
};

const CLASSES: Names = Names {
    auto: "secretproviderclass.reloader.stakater.com/auto",
    reload: "secretproviderclass.reloader.stakater.com/reload",
    exclude: "secretproviderclasses.exclude.reloader.stakater.com/reload",
};

/// Whether a workload's Reloader annotations ask for a restart when a certain Secret or ConfigMap changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// The workload is never restarted for the object.
    Excluded,
    /// The annotations neither ask for a restart nor rule it out.
    Unstated,
    /// The workload is restarted if its pod spec uses the object.
    IfUsed,
    /// An annotation names the object, so the workload is restarted even if its pod spec does not use it.
    Named,
}

/// What the Reloader annotations of a Secret or ConfigMap say about it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// Whether no workload is restarted for the object.
    pub is_ignored: bool,
    /// Whether it causes restarts of the workloads that have the annotation `search`.
    is_match: bool,
}

impl Marks {
    pub fn of(object: &Secret) -> Self {
        let has = |annotation| object.annotation(annotation) == Some("true");
        let is_internal = coffer_model::annotations::is_internal(object.metadata.labels.as_ref());
        Self { is_ignored: has(IGNORE) || is_internal, is_match: has(MATCH) }
    }
}

/// The Reloader annotations of a workload and of its pod template.
#[derive(Clone)]
pub struct Policy {
    /// The annotations in their order of precedence: the workload's own, its template's, and the inherited ones.
    layers: Vec<BTreeMap<String, String>>,
    /// The compiled patterns of the annotation `reload`, for Secrets, ConfigMaps and SecretProviderClasses.
    patterns: [OnceLock<Vec<Pattern>>; 3],
}

impl Policy {
    pub fn new(workload: &Json, template: &Json) -> Self {
        let layers = vec![strings_with(workload, DOMAIN), strings_with(template, DOMAIN)];
        Self { layers, patterns: Default::default() }
    }

    /// Replaces the inherited annotations with those of `lender`, the workload from which this one takes its template.
    pub fn inherit(&mut self, lender: Option<&Self>) {
        self.layers.truncate(OWN_LAYERS);
        self.layers.extend(lender.into_iter().flat_map(|it| it.layers.iter().take(OWN_LAYERS)).cloned());
        self.patterns = Default::default();
    }

    /// Whether the workload or its template has any Reloader annotation.
    pub fn is_stated(&self) -> bool {
        self.layers.iter().any(|it| !it.is_empty())
    }

    /// Whether a `reload` annotation may name objects that the pod spec does not use. Few workloads have one, so
    /// this saves a search of all objects.
    pub fn has_names(&self) -> bool {
        self.layers.iter().flat_map(BTreeMap::keys).any(|it| it.ends_with("/reload"))
    }

    pub fn names(&self, input: &Input) -> bool {
        self.has_names() && self.choice(input, None) == Choice::Named
    }

    pub fn is_same(&self, other: &Self) -> bool {
        self.layers == other.layers
    }

    /// Whether the annotations ask for a restart when this Secret or ConfigMap changes. `object` has its own Reloader
    /// annotations. Without them, it is assumed to allow a restart.
    pub fn choice(&self, Input { kind, name }: &Input, object: Option<Marks>) -> Choice {
        let (names, patterns) = match kind {
            InputKind::Secret => (SECRETS, &self.patterns[0]),
            InputKind::ConfigMap => (CONFIG_MAPS, &self.patterns[1]),
            InputKind::ProviderClass => (CLASSES, &self.patterns[2]),
        };
        // A layer counts only if those before it select nothing of this kind.
        let selectors = [AUTO, names.auto, names.reload, SEARCH];
        let last = self.layers.iter().position(|layer| selectors.iter().any(|it| layer.contains_key(*it)));
        let layers = last.map_or(&self.layers[..], |last| &self.layers[..=last]);
        let get = |name: &str| layers.iter().find_map(|it| it.get(name)).map_or("", String::as_str);

        let is_excluded = object.is_some_and(|it| it.is_ignored)
            || get(names.exclude).split(',').any(|excluded| excluded.trim() == name);
        let is_named =
            || patterns.get_or_init(|| compile(get(names.reload))).iter().any(|it| it.is_match(name));
        let auto = [get(AUTO), get(names.auto)];
        let is_auto = auto.iter().any(|value| matches!(*value, "1" | "t" | "T" | "true" | "True" | "TRUE"));
        let is_found_by_search = get(SEARCH) == "true" && object.is_none_or(|it| it.is_match);

        if is_excluded {
            Choice::Excluded
        } else if is_named() {
            Choice::Named
        } else if is_auto || is_found_by_search {
            Choice::IfUsed
        } else if auto == ["", ""] {
            Choice::Unstated
        } else {
            Choice::Excluded
        }
    }

    /// Whether an Argo Rollout asks for a new revision instead of a restart.
    pub(crate) fn rolls_template(&self) -> bool {
        self.layers[0].get(STRATEGY).is_some_and(|it| it == "rollout")
    }

    /// The workload's own minimum time between restarts.
    pub fn pause(&self) -> Option<Duration> {
        coffer_providers::duration::parse(self.layers.iter().find_map(|it| it.get(PAUSE))?).ok()
    }
}

/// Compiles a comma-separated list of patterns, each of which must match a whole name. Invalid ones are left out.
fn compile(patterns: &str) -> Vec<Pattern> {
    let listed = patterns.split(',').map(str::trim).filter(|pattern| !pattern.is_empty());
    let compile = |it| Pattern::new(&format!("^(?:{it})$")).ok().filter(|it| it.size() <= MAX_PATTERN_BYTES);
    listed.take(MAX_PATTERNS).filter_map(compile).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_select_inputs_as_in_reloader() {
        select(InputKind::Secret, &SECRETS, &CONFIG_MAPS);
        select(InputKind::ConfigMap, &CONFIG_MAPS, &SECRETS);
        select(InputKind::ProviderClass, &CLASSES, &SECRETS);
    }

    fn select(kind: InputKind, Names { auto, reload, exclude }: &Names, other: &Names) {
        // The annotations of the workload, its pod template and the Secret.
        for (annotations, expected) in [
            (json!([]), Choice::Unstated),
            (json!([{AUTO: "true"}]), Choice::IfUsed),
            (json!([{AUTO: "false"}]), Choice::Excluded),
            (json!([{AUTO: "false", *auto: "True"}]), Choice::IfUsed),
            (json!([{other.auto: "true"}]), Choice::Unstated),
            (json!([{}, {AUTO: "true"}]), Choice::IfUsed),
            (json!([{*reload: "other"}, {AUTO: "true"}]), Choice::Unstated),
            (json!([{*reload: "(, other, d.*"}]), Choice::Named),
            (json!([{*reload: "d"}]), Choice::Unstated),
            (json!([{*reload: r"[\w-.]+"}]), Choice::Named),
            (json!([{other.reload: "x"}, {AUTO: "true"}]), Choice::IfUsed),
            (json!([{SEARCH: "true"}]), Choice::Unstated),
            (json!([{SEARCH: "true"}, {}, {MATCH: "true"}]), Choice::IfUsed),
            (json!([{*exclude: "a, db"}, {AUTO: "true"}]), Choice::Excluded),
            (json!([{*reload: "db"}, {}, {IGNORE: "true"}]), Choice::Excluded),
        ] {
            let secret =
                serde_json::from_value(json!({"metadata": {"annotations": annotations[2]}})).unwrap();
            let choice = Policy::new(&annotations[0], &annotations[1])
                .choice(&Input::new(kind, "db"), Some(Marks::of(&secret)));
            assert_eq!(choice, expected, "{annotations}");
        }
    }
}
