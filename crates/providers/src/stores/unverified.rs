//! Options with which upstream skips the verification of certificates. Coffer always verifies them.

/// Returns the message that `option` has no effect, and what to do instead.
pub(super) fn notice(option: &str) -> String {
    format!(
        "{option} is not honoured: certificates are always verified. \
         Add the server's CA to the operator's SSL_CERT_FILE, and use a host name that the certificate lists"
    )
}
