//! Checks the conversion strategy of a CRD, and its webhook.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::names::is_dns1035_label;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::validation::webhook::{check_service, check_url};

use crate::ca_bundle::check_bundle;
use crate::names::is_established;

/// Which checks apply to a CRD's conversion webhook. An update is exempt from a check that the stored CRD already
/// fails.
#[derive(Clone, Copy)]
pub(super) struct ConversionRules {
    /// The `caBundle` must contain a certificate.
    bundle: bool,
    /// `conversionReviewVersions` must include a supported version.
    review_version: bool,
}

impl ConversionRules {
    /// The checks for a new CRD. An invalid `caBundle` is accepted, but keeps the CRD from being established.
    pub(super) const NEW: Self = Self { bundle: false, review_version: true };

    pub(super) fn of_update(old: &Value) -> Self {
        let conversion = old.at(&["spec", "conversion"]).unwrap_or(&Value::Null);
        let bundle = conversion.at(&["webhook", "clientConfig", "caBundle"]);
        let readable = bundle.is_none_or(|bundle| check_bundle(&Path::new("caBundle"), bundle).is_empty());
        let reviews = conversion.at(&["webhook", "conversionReviewVersions"]).and_then(Value::as_array);
        let reviews = reviews.unwrap_or_default();
        Self {
            bundle: is_established(old) && readable,
            review_version: reviews.is_empty() || reviews.iter().any(is_review_version),
        }
    }
}

fn is_review_version(version: &Value) -> bool {
    matches!(version.as_str(), Some("v1" | "v1beta1"))
}

fn check_review_versions(versions: &[Value], needs_supported: bool, path: &Path, errors: &mut FieldErrors) {
    if versions.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        let at = path.index(index);
        let name = version.as_str().unwrap_or_default();
        if !seen.insert(name) {
            errors.push(FieldError::invalid(&at, name, "duplicate version"));
            continue;
        }
        errors.extend(is_dns1035_label(name).into_iter().map(|fault| FieldError::invalid(&at, name, fault)));
    }
    if needs_supported && !versions.iter().any(is_review_version) {
        let shown = Value::Array(versions.to_vec());
        errors.push(FieldError::invalid(path, &shown, "must include at least one of v1, v1beta1"));
    }
}

/// Checks a CRD's `spec.conversion`: the strategy `Webhook` needs a client configuration and review versions, and any
/// other must have neither.
pub(super) fn check_conversion(
    conversion: &Value,
    rules: ConversionRules,
    path: &Path,
    errors: &mut FieldErrors,
) {
    let client = conversion.at(&["webhook", "clientConfig"]).filter(|client| !client.is_null());
    let reviews =
        conversion.at(&["webhook", "conversionReviewVersions"]).and_then(Value::as_array).unwrap_or_default();
    let client_path = path.child("webhookClientConfig");

    match conversion.str_at(&["strategy"]) {
        "" => errors.push(FieldError::required(&path.child("strategy"), "")),
        "Webhook" => {
            match client {
                Some(client) => check_client_config(client, rules, &client_path, errors),
                None => {
                    let detail = "required when strategy is set to Webhook";
                    errors.push(FieldError::required(&client_path, detail));
                }
            }
            check_review_versions(
                reviews,
                rules.review_version,
                &path.child("conversionReviewVersions"),
                errors,
            );
            return;
        }
        "None" => {}
        other => {
            errors.push(FieldError::not_supported(&path.child("strategy"), other, &["None", "Webhook"]));
        }
    }

    let detail = "should not be set when strategy is not set to Webhook";
    if client.is_some() {
        errors.push(FieldError::forbidden(&client_path, detail));
    }
    if !reviews.is_empty() {
        errors.push(FieldError::forbidden(&path.child("conversionReviewVersions"), detail));
    }
}

fn check_client_config(client: &Value, rules: ConversionRules, path: &Path, errors: &mut FieldErrors) {
    let field = |name| client.get(name).filter(|value| !value.is_null());
    match (field("url"), field("service")) {
        (Some(url), None) => errors.extend(check_url(&path.child("url"), url.as_str().unwrap_or_default())),
        (None, Some(service)) => errors.extend(check_service(&path.child("service"), service)),
        _ => errors.push(FieldError::required(path, "exactly one of url or service is required")),
    }

    if rules.bundle
        && let Some(bundle) = field("caBundle")
    {
        errors.extend(check_bundle(&path.child("caBundle"), bundle));
    }
}
