//! Recognizes a base of Kustomize, which may lack what an overlay adds to it. Pure.

use std::collections::BTreeSet;

use coffer_operator::validation::{Problem, Severity};

use super::documents::Manifest;

/// The kinds and names of the objects that the kustomizations in the files patch. The name is "" for a whole kind.
pub(super) struct Overlays<'a>(BTreeSet<(&'a str, &'a str)>);

impl<'a> Overlays<'a> {
    /// Collects the targets of the patch files and of the kustomizations among `manifests`.
    pub(super) fn new(manifests: &'a [Manifest<'a>]) -> Self {
        let mut patched = BTreeSet::new();
        for manifest in manifests {
            if manifest.is_patch {
                patched.insert((manifest.kind(), manifest.name()));
            }
            let lists = ["patches", "patchesJson6902"].map(|field| manifest.json[field].as_array());
            for target in lists.into_iter().flatten().flatten().map(|patch| &patch["target"]) {
                // A name can be a regular expression.
                let name = target["name"].as_str().filter(|name| !name.contains(['*', '|', '+']));
                patched.extend(target["kind"].as_str().map(|kind| (kind, name.unwrap_or_default())));
            }
        }
        Self(patched)
    }

    /// If a kustomization patches `manifest`, turns the errors about its missing fields into warnings, since the patch
    /// may add them.
    pub(super) fn excuse(&self, manifest: &Manifest<'_>, problems: &mut [Problem]) {
        if ![manifest.name(), ""].iter().any(|name| self.0.contains(&(manifest.kind(), *name))) {
            return;
        }
        for problem in problems.iter_mut().filter(|problem| problem.severity == Severity::Error) {
            // The errors of a provider do not say which of its fields is wrong or missing.
            if manifest.value_at(&problem.path).is_null() || problem.path == ["spec", "provider"] {
                problem.severity = Severity::Warning;
                problem.remedy =
                    Some("a patch may complete it, so check the output of kustomize build".to_owned());
            }
        }
    }
}
