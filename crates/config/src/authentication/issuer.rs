//! Validates `jwt[].issuer`.

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::go::url::Url;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use x509_parser::pem::Pem;

use super::{ALGORITHMS, Issuer};
use crate::document;

/// Reads the `issuer` of a JWT authenticator, and adds its violations to `errors`. Its URL must not be one of
/// `reserved`, the issuers of service account tokens.
pub(super) fn read(value: &Value, path: &Path, reserved: &[String], errors: &mut FieldErrors) -> Issuer {
    let optional = |key| Some(value.str_at(&[key])).filter(|text| !text.is_empty()).map(str::to_owned);
    let issuer = Issuer {
        url: value.str_at(&["url"]).to_owned(),
        discovery_url: optional("discoveryURL"),
        certificate_authority: optional("certificateAuthority"),
        audiences: document::strings(value, "audiences"),
        algorithms: ALGORITHMS.map(str::to_owned).to_vec(),
        egress_selector: optional("egressSelectorType"),
    };

    // Both URLs must be plain HTTPS URLs. Each has one more rule, which `check_url` gets as a pair: whether it is
    // violated, and its message.
    if issuer.url.is_empty() {
        errors.push(FieldError::required(&path.child("url"), ""));
    } else {
        let mut reserved = reserved.to_vec();
        reserved.sort();
        let overlap = format!("URL must not overlap with disallowed issuers: [{}]", reserved.join(" "));
        check_url(&issuer.url, &path.child("url"), (reserved.contains(&issuer.url), &overlap), errors);
    }
    if let Some(url) = &issuer.discovery_url {
        let same = !issuer.url.is_empty() && url.trim_end_matches('/') == issuer.url.trim_end_matches('/');
        check_url(
            url,
            &path.child("discoveryURL"),
            (same, "discoveryURL must be different from URL"),
            errors,
        );
    }

    check_audiences(&issuer.audiences, value.str_at(&["audienceMatchPolicy"]), path, errors);
    if let Some(detail) = issuer.certificate_authority.as_deref().and_then(certificate_error) {
        errors.push(FieldError::invalid(&path.child("certificateAuthority"), "<omitted>", detail));
    }
    if let Some(selector) = &issuer.egress_selector
        && !matches!(selector.as_str(), "controlplane" | "cluster")
    {
        let detail = "egress selector must be either controlplane or cluster";
        errors.push(FieldError::invalid(&path.child("egressSelectorType"), selector, detail));
    }
    issuer
}

/// Checks that `text` is a plain HTTPS URL. `own_rule` is a rule of this field alone: whether it is violated, and
/// its message.
fn check_url(text: &str, path: &Path, own_rule: (bool, &str), errors: &mut FieldErrors) {
    let parsed = Url::parse(text);
    let mut rules = vec![own_rule];
    match &parsed {
        Ok(url) => rules.extend([
            (url.scheme != "https", "URL scheme must be https"),
            (url.user().is_some(), "URL must not contain a username or password"),
            (!url.raw_query().is_empty(), "URL must not contain a query"),
            (!url.fragment().is_empty(), "URL must not contain a fragment"),
        ]),
        Err(error) => rules.push((true, error)),
    }

    let has_password = parsed.as_ref().is_ok_and(|url| matches!(url.user(), Some((_, Some(_)))));
    let shown = if has_password { "<omitted>" } else { text };
    let violated = rules.into_iter().filter(|(violated, _)| *violated);
    errors.extend(violated.map(|(_, detail)| FieldError::invalid(path, shown, detail)));
}

fn check_audiences(audiences: &[String], policy: &str, issuer: &Path, errors: &mut FieldErrors) {
    let path = issuer.child("audiences");
    let mut seen = BTreeSet::new();
    for (index, audience) in audiences.iter().enumerate() {
        if audience.is_empty() {
            errors.push(FieldError::required(&path.index(index), ""));
        }
        if !seen.insert(audience) {
            errors.push(FieldError::duplicate(&path.index(index), audience));
        }
    }

    let invalid = |detail| FieldError::invalid(&issuer.child("audienceMatchPolicy"), policy, detail);
    errors.push(match (audiences.len(), policy) {
        (0, _) => FieldError::required(&path, format!("at least one {path} is required")),
        (_, "MatchAny") | (1, "") => return,
        (1, _) => invalid("audienceMatchPolicy must be empty or MatchAny for single audience"),
        _ => invalid("audienceMatchPolicy must be MatchAny for multiple audiences"),
    });
}

fn certificate_error(pem: &str) -> Option<&'static str> {
    let blocks = Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    let certificates: Vec<Pem> = blocks.filter(|block| block.label == "CERTIFICATE").collect();
    if certificates.is_empty() {
        return Some("data does not contain any valid RSA or ECDSA certificates");
    }
    certificates.iter().any(|block| block.parse_x509().is_err()).then_some("x509: malformed certificate")
}
