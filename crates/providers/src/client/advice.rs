//! What to do about TLS failures, and about variables that only the vendors' clients read.

use std::collections::BTreeMap;

use coffer_http::{ErrorKind, TlsFailure};

/// The cause of the TLS alert `HandshakeFailure`, and the way around it.
pub const HANDSHAKE_ADVICE: &str = "the server may need a client certificate, or TLS 1.2 renegotiation, a CBC or \
    RSA key exchange cipher suite or the curve P-521, which Coffer does not support; enable TLS 1.3, or ECDHE with \
    AES-GCM on P-256, or connect through a TLS proxy";

const TRUST: &str = "certificates are always verified; set caBundle or caProvider in the store";
const TRUST_FILE: &str = "certificates are always verified; add the CA to the file in SSL_CERT_FILE";
const VAULT: &[&str] = &["VAULT_", "BAO_"];

/// Variables that have an effect in the External Secrets Operator and none here.
const IGNORED: [Ignored; 19] = [
    Ignored::tls(VAULT, &["SKIP_VERIFY"], TRUST),
    Ignored::tls(VAULT, &["CAPATH"], "set caBundle or caProvider in the store"),
    Ignored::tls(&["BAO_"], &["CACERT", "CACERT_BYTES"], "set VAULT_CACERT, or caBundle in the store"),
    Ignored::tls(VAULT, &["CLIENT_CERT", "CLIENT_KEY"], "set tls in a vault store"),
    Ignored::tls(VAULT, &["TLS_SERVER_NAME"], "use a host name that the server's certificate lists"),
    Ignored::other(VAULT, &["ADDR", "AGENT_ADDR", "SRV_LOOKUP"], "the store's server is always used"),
    Ignored::other(VAULT, &["TOKEN"], "set auth in the store"),
    Ignored::other(&["BAO_"], &["NAMESPACE"], "set VAULT_NAMESPACE, or namespace in the store"),
    Ignored::other(VAULT, &["HTTP_PROXY", "PROXY_ADDR"], "set HTTPS_PROXY"),
    Ignored::other(VAULT, &["MAX_RETRIES"], "set retrySettings in the store"),
    Ignored::other(VAULT, &["HEADERS", "MFA", "WRAP_TTL"], "set headers in a vault store"),
    Ignored::other(VAULT, &["CLIENT_TIMEOUT"], "a request may take 30 s"),
    Ignored::other(VAULT, &["RATE_LIMIT"], "limit the requests with --concurrent"),
    Ignored::other(VAULT, &["DISABLE_REDIRECTS"], "one redirect is always followed"),
    Ignored::tls(&["DOPPLER_"], &["VERIFY_TLS"], TRUST_FILE),
    Ignored::tls(&["KSM_"], &["SKIP_VERIFY"], TRUST_FILE),
    Ignored::other(&["CLOUDRU_"], &["DISCOVERY_URL"], "set CLOUDRU_IAM_ADDRESS and CLOUDRU_CSM_ADDRESS"),
    Ignored::other(&["AWS_"], &["RETRY_MODE"], "set AWS_MAX_ATTEMPTS, or retrySettings in the store"),
    Ignored::other(
        &["GOOGLE_"],
        &["EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES"],
        "no program is run; use a credential_source with a file or a url",
    ),
];

/// Which providers' vendor clients read which environment variables, as the start of a provider's metric label and a
/// prefix of variables. A TLS error mentions only that provider's ignored variables.
const READERS: [(&str, &str); 5] = [
    ("HashiCorp/Vault", "VAULT_"),
    ("OpenBao", "VAULT_"),
    ("OpenBao", "BAO_"),
    ("Doppler", "DOPPLER_"),
    ("Keeper", "KSM_"),
];

/// A group of environment variables that have an effect in ESO and none in Coffer. Their names are all combinations of
/// a prefix and a suffix.
struct Ignored {
    prefixes: &'static [&'static str],
    suffixes: &'static [&'static str],
    advice: &'static str,
    affects_tls: bool,
}

/// Returns a warning for each environment variable that is set and has an effect in ESO, but none in Coffer. No message
/// contains a value.
pub fn ignored_variables(variables: &BTreeMap<String, String>) -> Vec<String> {
    IGNORED.iter().flat_map(|ignored| ignored.messages(variables, |_| true)).collect()
}

/// Returns the advice for a failed connection of `provider`. It is empty unless the failure is one of TLS.
pub(super) fn for_failure(
    kind: ErrorKind,
    provider: &str,
    variables: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut parts = Vec::new();
    if kind == ErrorKind::Tls(TlsFailure::HandshakeAlert) {
        parts.push(HANDSHAKE_ADVICE.to_owned());
    }
    if matches!(
        kind,
        ErrorKind::Certificate(_) | ErrorKind::Tls(TlsFailure::HandshakeAlert | TlsFailure::Alert)
    ) {
        let reads =
            |prefix: &str| READERS.iter().any(|(label, own)| provider.starts_with(label) && *own == prefix);
        let ignored = IGNORED.iter().filter(|ignored| ignored.affects_tls);
        parts.extend(ignored.flat_map(|ignored| ignored.messages(variables, reads)));
    }
    parts
}

impl Ignored {
    const fn tls(
        prefixes: &'static [&'static str],
        suffixes: &'static [&'static str],
        advice: &'static str,
    ) -> Self {
        Self { prefixes, suffixes, advice, affects_tls: true }
    }

    const fn other(
        prefixes: &'static [&'static str],
        suffixes: &'static [&'static str],
        advice: &'static str,
    ) -> Self {
        Self { prefixes, suffixes, advice, affects_tls: false }
    }

    fn messages(&self, variables: &BTreeMap<String, String>, wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let prefixes = self.prefixes.iter().filter(|prefix| wanted(prefix));
        prefixes
            .flat_map(|prefix| self.suffixes.iter().map(move |suffix| format!("{prefix}{suffix}")))
            .filter(|name| variables.get(name).is_some_and(|value| !value.is_empty()))
            .map(|name| format!("{name} is ignored ({})", self.advice))
            .collect()
    }
}
