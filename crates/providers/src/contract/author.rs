//! Who wrote a spec, and what that lets it use of the process.

use super::{METADATA_DISABLED, ProviderError};

/// The operator's environment variables that hold no identity, and that stores of isolated namespaces may therefore
/// use. Any other one is hidden from them, so that a new login method is safe by default.
const SETTINGS: [&str; 27] = [
    "AKEYLESS_URL",
    "AWS_CA_BUNDLE",
    "AWS_DEFAULT_REGION",
    "AWS_MAX_ATTEMPTS",
    "AWS_REGION",
    "AWS_USE_DUALSTACK_ENDPOINT",
    "AWS_USE_FIPS_ENDPOINT",
    "AZURE_AUTHORITY_HOST",
    "AZURE_CLOUD",
    "AZURE_ENVIRONMENT",
    "AZURE_TENANT_ID",
    "CLOUDRU_CSM_ADDRESS",
    "CLOUDRU_IAM_ADDRESS",
    "COFFER_ONEPASSWORD_CORE",
    "DOPPLER_BASE_URL",
    "GOOGLE_CLOUD_UNIVERSE_DOMAIN",
    "KSM_HOSTNAME",
    "KUBERNETES_SERVICE_HOST",
    "KUBERNETES_SERVICE_PORT",
    "OCI_DEFAULT_REALM",
    "OCI_KUBERNETES_SERVICE_ACCOUNT_CERT_PATH",
    "VAULT_CACERT",
    "VAULT_CACERT_BYTES",
    "VAULT_NAMESPACE",
    "VOLC_BOOTSTRAP_REGION_LIST_CONF",
    "VOLC_ENABLE_DUALSTACK",
    METADATA_DISABLED,
];

/// The end of an error message, which says how an administrator can lift a namespace's isolation.
const TRUST_ADVICE: &str = "An administrator can also add the namespace to the chart's trustedNamespaces";

/// Who wrote the spec of a store or generator. It decides whether the provider may use the identity of this process,
/// such as its pod's token, and connect to local addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Author {
    /// The author of a cluster-wide object.
    Administrator,
    /// A namespace that may use the identity and the local addresses of the process.
    #[default]
    Trusted,
    /// A namespace that may use neither the identity nor the local addresses of the process.
    Isolated,
    /// A namespace that the operator trusts, but to which a CLI command does not lend its user's identity or local
    /// addresses.
    Stranger,
}

impl Author {
    pub(super) fn may_use_identity(self) -> bool {
        matches!(self, Self::Administrator | Self::Trusted)
    }

    /// Returns the error for a spec that may not use the identity of the process. `field` is the part of the spec
    /// that selects that identity.
    pub(super) fn refusal(self, field: &str) -> ProviderError {
        ProviderError::config(match self {
            Self::Stranger => {
                format!("{field} would use your own identity, which needs --ambient-credentials=all")
            }
            _ => format!(
                "{field} uses the operator's identity, which an isolated namespace may not. Give it a login of \
                 the namespace, or use a ClusterSecretStore or ClusterGenerator. {TRUST_ADVICE}"
            ),
        })
    }

    /// Returns the advice that ends the error when a spec names a local address, such as `localhost`, that its author
    /// may not reach.
    pub fn local_address_advice(self) -> String {
        match self {
            Self::Stranger => "a namespaced object reaches it only with --ambient-credentials=all".to_owned(),
            _ => format!(
                "an isolated namespace may not connect to it. Name another address, or use a ClusterSecretStore or \
                 ClusterGenerator. {TRUST_ADVICE}"
            ),
        }
    }
}

/// Whether the operator's environment variable `name` holds no identity, so that even a store of an isolated namespace
/// may use it.
pub(super) fn is_setting(name: &str) -> bool {
    let is_aws_endpoint = name.starts_with("AWS_ENDPOINT_URL")
        || name.starts_with("AWS_") && name.ends_with("_ENDPOINT") && !name.contains("METADATA");
    is_aws_endpoint || SETTINGS.contains(&name)
}
