//! Validates the `caBundle` of a conversion webhook.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::validation::webhook::bundle_bytes;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// Checks that a non-empty `caBundle` is PEM and contains at least one well-formed certificate.
pub(crate) fn check_bundle(path: &Path, bundle: &Value) -> FieldErrors {
    let bytes = bundle_bytes(bundle).unwrap_or_default();
    if bytes.is_empty() {
        return FieldErrors::new();
    }

    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&bytes).collect();
    let is_well_formed = |der: &CertificateDer<'_>| x509_parser::parse_x509_certificate(der).is_ok();
    let problem = if certificates.is_empty() || certificates.iter().any(Result::is_err) {
        "unable to parse bytes as PEM block"
    } else if certificates.iter().flatten().any(is_well_formed) {
        return FieldErrors::new();
    } else {
        "failed to parse certificate: x509: malformed certificate"
    };

    let detail = format!("unable to load root certificates: {problem}");
    FieldErrors::from([FieldError::invalid(path, &STANDARD.encode(&bytes), detail)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::texts;

    #[test]
    fn a_bundle_is_certificates() {
        let path = Path::new("caBundle");
        assert!(check_bundle(&path, &Value::from("")).is_empty());
        assert_eq!(
            texts(&check_bundle(&path, &Value::from("aGVsbG8="))),
            [
                "caBundle: Invalid value: \"aGVsbG8=\": unable to load root certificates: unable to parse bytes as PEM block"
            ]
        );
    }
}
