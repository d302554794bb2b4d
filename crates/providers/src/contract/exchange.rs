//! The settings of a token exchange. They come from the annotations of a Webhook generator, whose spec is upstream's.

use super::Result;

/// The settings with which a Webhook generator exchanges a ServiceAccount token for a credential: which token it sends,
/// and where the response says how long the credential is valid.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exchange {
    /// The ServiceAccount and audience of the token that the templates receive, if any.
    pub identity: Option<Identity>,
    /// The JSONPath at which the response has the credential's lifetime or expiry.
    pub expires: Option<String>,
}

impl Exchange {
    /// Checks the syntax of the JSONPath at which a Webhook generator's response has the credential's expiry.
    pub fn check_path(path: &str) -> Result<()> {
        #[cfg(feature = "webhook")]
        return crate::stores::webhook::select::validate(path);
        #[cfg(not(feature = "webhook"))]
        Err(super::config(format!("{path} needs a build with the feature webhook")))
    }
}

/// A ServiceAccount of the namespace that uses the generator, and the audience of its token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The name of the ServiceAccount.
    pub service_account: String,
    /// The only audience of the token.
    pub audience: String,
}

impl Identity {
    /// The name under which templates find the token, as in `{{ .identity.token }}`.
    pub const TEMPLATE_NAME: &'static str = "identity";

    /// Selects the ServiceAccount whose token a Webhook generator sends, and the audience of that token.
    pub fn new(service_account: &str, audience: &str) -> Self {
        Self { service_account: service_account.to_owned(), audience: audience.to_owned() }
    }
}
