//! Options with which upstream skips the verification of certificates. Coffer always verifies them.

use crate::contract::ProviderError;

/// Tells the user that `option` has no effect, and what to do instead.
pub(super) fn notice(option: &str) -> String {
    format!(
        "{option} is not honoured: certificates are always verified. \
         Add the server's CA to the operator's SSL_CERT_FILE, and use a host name that the certificate lists"
    )
}

/// Adds the notice to a certificate error if the store sets such an `option`.
pub(super) fn explain(error: ProviderError, option: Option<&str>) -> ProviderError {
    match (error, option) {
        (ProviderError::Retryable(message), Some(option)) if message.contains("invalid peer certificate") => {
            ProviderError::Retryable(format!("{message}; {}", notice(option)))
        }
        (error, _) => error,
    }
}
