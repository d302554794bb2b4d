//! Validates the `caBundle` of a conversion webhook.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::Value;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::validation::webhook::bundle_bytes;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// What is wrong with the `caBundle` of a webhook.
pub(crate) fn check_bundle(path: &Path, bundle: &Value) -> FieldErrors {
    let bytes = bundle_bytes(bundle).unwrap_or_default();
    if bytes.is_empty() {
        return FieldErrors::new();
    }
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&bytes).collect();
    let fault = if certificates.is_empty() || certificates.iter().any(Result::is_err) {
        Some("unable to parse bytes as PEM block".to_owned())
    } else {
        let parsed = |one: &CertificateDer<'_>| x509_parser::parse_x509_certificate(one).is_ok();
        let whole = certificates.iter().flatten().any(parsed);
        (!whole).then(|| "failed to parse certificate: x509: malformed certificate".to_owned())
    };
    fault
        .map(|fault| {
            let shown = STANDARD.encode(&bytes);
            FieldError::invalid(path, &shown, format!("unable to load root certificates: {fault}"))
        })
        .into_iter()
        .collect()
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
