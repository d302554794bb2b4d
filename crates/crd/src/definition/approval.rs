//! Checks the approval annotation of a CRD in one of Kubernetes' own API groups.

use coffer_types::Value;
use coffer_types::go::url::Url;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

/// The annotation that a CRD in one of Kubernetes' own API groups must have.
const APPROVED: &str = "api-approved.kubernetes.io";

/// The state of the [`APPROVED`] annotation, which must be a URL or begin with `unapproved`.
#[derive(PartialEq)]
enum Approval<'a> {
    Missing,
    Invalid(&'a str),
    Given,
}

fn approval(definition: &Value) -> Approval<'_> {
    match definition.str_at(&["metadata", "annotations", APPROVED]) {
        "" => Approval::Missing,
        text if text.starts_with("unapproved") => Approval::Given,
        text if Url::parse(text).is_ok_and(|url| !url.scheme.is_empty() && !url.host.is_empty()) => {
            Approval::Given
        }
        text => Approval::Invalid(text),
    }
}

/// Requires a valid `api-approved.kubernetes.io` annotation on a CRD below `k8s.io` or `kubernetes.io`. An update may
/// leave it missing or invalid if it was so before.
pub(super) fn check_approval(new: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    let group = new.str_at(&["spec", "group"]);
    let protected = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|own| group == *own || group.strip_suffix(own).is_some_and(|rest| rest.ends_with('.')));
    let approval = approval(new);
    let unchanged = old
        .is_some_and(|old| std::mem::discriminant(&self::approval(old)) == std::mem::discriminant(&approval));
    if !protected || unchanged {
        return;
    }

    let at = Path::of(&["metadata", "annotations"]).key(APPROVED);
    let lead = format!("protected groups must have approval annotation \"{APPROVED}\"");
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    match approval {
        Approval::Missing => errors.push(FieldError::required(&at, format!("{lead}, {see}"))),
        Approval::Invalid(text) => {
            let detail = format!("{lead} with either a URL or a reason starting with \"unapproved\", {see}");
            errors.push(FieldError::invalid(&at, text, detail));
        }
        Approval::Given => {}
    }
}
