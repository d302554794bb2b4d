//! Validates manifests without a cluster.
//!
//! `sources` finds the files, and `documents` splits and parses them. Each manifest is then compared with its CRD in
//! `schemas`, and with the operator's own validator. `references` and `consumers` compare the manifests with each other.
//!
//! - A folder is searched for `.yaml`, `.yml` and `.json` files. Hidden entries, links to folders and the `templates`
//!   of a Helm chart are left out. A document there that is not valid YAML is reported only if it names
//!   `external-secrets.io/v1` or `coffer.dev/`, and is not a template in a folder named `templates`.
//! - A file can have several documents, or a `List`. It can be UTF-8, or UTF-16 with a byte order mark, with any line
//!   ends and at most 64 MiB.
//! - A file that a kustomization in its folder or the parent folder lists as a patch is only a part of an object. Only
//!   its fields and annotations are checked. If a patch among the files targets an object, a field that this object
//!   lacks is only a warning.
//! - A value with a variable of Flux, such as `${APP}`, and a value that SOPS has encrypted are not checked.
//! - A manifest without a namespace counts as being in every namespace, unless `-n` gives it one.
//!
//! Each step of a manifest's check runs only if the earlier ones have found no error:
//!
//! | Step | Objects | Finds |
//! |---|---|---|
//! | Schema | ESO's and Coffer's kinds for syncing: ExternalSecrets, PushSecrets, their cluster kinds, stores and generators | Unknown kinds, versions, fields and values, wrong types, missing fields, and violations of the CRDs' patterns and rules |
//! | Spec | The same | What the webhook or the operator rejects, such as an invalid duration, conflicting policies, or a store's incomplete login |
//! | Templates | ExternalSecrets and PushSecrets | Syntax errors and unknown functions, also in rewrites and in the ConfigMaps of `templateFrom`. A key that no `data` entry fetches is a warning, and so is a missing key that the Secret's type requires. |
//! | Names | Every kind | The mistakes in Coffer's annotations and labels, with the operator's own parsers |
//! | References | ExternalSecrets and PushSecrets | A store or generator that the files have under a similar name, as another kind or in another namespace; two owners of one Secret in one folder |
//! | Selectors | ExternalSecrets and ClusterExternalSecrets | A `version`, `property`, `metadataPolicy` or filter of `find` that the store in the files cannot apply |
//! | Passwords | ExternalSecrets and PushSecrets | A generated password without a `refreshInterval`, which would be replaced every hour |
//! | Consumers | Pods and workloads | A `secretKeyRef` to a key that its ExternalSecret does not write; a container that reads the password of a `DatabaseLogin` or `AccessKey` in the files, but not the name that changes with it |
//!
//! It does not notice a template that reads an optional entry as `.level`, which fails while that entry is absent. At
//! most 20 problems are reported for one manifest. No finding shows a value of a Secret or of an annotation. An error
//! in a template quotes that template, unless it is from a Secret.

mod consumers;
mod documents;
mod index;
mod overlays;
mod passwords;
mod references;
mod report;
mod schemas;
mod selectors;
mod sources;

use std::path::PathBuf;

use coffer_model::annotations::names::is_meant_for_coffer;
use coffer_operator::validation::{Problem, Severity, check_names, check_spec};
use coffer_template::Engine;
use coffer_types::user_error::UserError;

use self::documents::{Manifest, Parsed};
use self::index::Index;
use self::overlays::Overlays;
use self::report::Findings;
pub use self::report::Report;
use self::schemas::Schemas;
use crate::manifests::fields::unquoted_metadata;

/// Validates the manifests in the files and folders at `paths`. Those without a namespace are taken to be in
/// `namespace`. If `is_strict`, a warning fails the check too.
pub fn check(
    paths: &[PathBuf],
    namespace: &str,
    engine: &Engine,
    is_strict: bool,
) -> Result<Report, UserError> {
    let sources = sources::read(paths)?;
    let mut findings = Findings::default();
    let Parsed { manifests, unparsed } = documents::parse(&sources.files, &mut findings);

    let schemas = Schemas::new();
    let index = Index::new(&manifests, namespace);
    let overlays = Overlays::new(&manifests);
    let mut checked = 0;
    for manifest in &manifests {
        // The operator's kinds get a full validation. Coffer's labels and annotations are checked in all kinds.
        let is_own_kind = schemas.is_responsible_for(&manifest.json);
        let mut problems =
            if is_own_kind { check_own_kind(manifest, &schemas, engine) } else { check_other_kind(manifest) };
        problems.extend(
            check_names(&manifest.json)
                .into_iter()
                .filter(|problem| !is_about_placeholder(manifest, problem)),
        );
        // Check what the manifest refers to, and its consumers. Skip that for an invalid manifest or a Kustomize patch,
        // whose broken references may only be an effect of its being wrong or incomplete.
        if !manifest.is_patch && problems.iter().all(|problem| problem.severity != Severity::Error) {
            problems.extend(references::check(manifest, &index, engine));
            problems.extend(selectors::check(manifest, &index));
            problems.extend(consumers::check(manifest, &index, engine));
            problems.extend(passwords::check(manifest, &index, engine));
        }
        // A base of Kustomize may lack what an overlay adds, so such errors become warnings.
        overlays.excuse(manifest, &mut problems);
        checked += usize::from(is_own_kind);
        findings.add(manifest, problems);
    }

    // `checked` counts the manifests of the operator's kinds, and `other` all other documents.
    let other = manifests.len() - checked + unparsed;
    Ok(Report::new(findings, report::Counts { checked, other, charts: sources.charts }, is_strict))
}

/// Checks a manifest of one of the operator's kinds. The operator's validator runs only if the schema has found no
/// error, so that no problem is the effect of another.
fn check_own_kind(manifest: &Manifest<'_>, schemas: &Schemas, engine: &Engine) -> Vec<Problem> {
    let mut problems = schemas.check(manifest);
    if !manifest.is_patch && problems.iter().all(|problem| problem.severity != Severity::Error) {
        let of_spec = check_spec(&manifest.json, engine).into_iter();
        problems.extend(of_spec.filter(|problem| !is_about_placeholder(manifest, problem)));
    }
    if let Some(path) = manifest.repeated_key() {
        let steps = Vec::from_iter(path.iter().map(String::as_str));
        let problem = Problem::warning(&steps, "the map has this key twice, and its first value is lost");
        problems.push(problem.with_remedy("remove one of them, or put --- between two manifests"));
    }
    problems
}

fn check_other_kind(manifest: &Manifest<'_>) -> Vec<Problem> {
    unquoted_metadata(&manifest.json, is_meant_for_coffer).into_iter().map(schemas::problem).collect()
}

/// Whether `problem` rejects a value that a deployment tool has yet to fill in.
fn is_about_placeholder(manifest: &Manifest<'_>, problem: &Problem) -> bool {
    // A problem at `spec` itself is about a rule among its fields.
    problem.severity == Severity::Error && 1 < problem.path.len() && manifest.has_placeholder(&problem.path)
}
