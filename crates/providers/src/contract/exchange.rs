//! The settings of a token exchange. They come from the annotations of a Webhook generator, whose spec is upstream's.

use super::Result;

/// What a Webhook generator sends as its proof, and where its response says how long the result is valid.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exchange {
    /// The ServiceAccount and audience of the token that the templates receive, if any.
    pub identity: Option<Identity>,
    /// The JSONPath of the lifetime or the expiry.
    pub expires: Option<String>,
}

impl Exchange {
    /// Checks the syntax of a value for [`Self::expires`].
    pub fn check_path(path: &str) -> Result<()> {
        #[cfg(feature = "webhook")]
        return crate::stores::webhook::select::validate(path);
        #[cfg(not(feature = "webhook"))]
        Err(super::config(format!("{path} needs a build with the feature webhook")))
    }
}

/// A ServiceAccount of the namespace that uses the generator, and the audience of its token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The name of the ServiceAccount.
    pub service_account: String,
    /// The only audience of the token.
    pub audience: String,
}

impl Identity {
    /// The name under which templates find the token, as in `{{ .identity.token }}`.
    pub const TEMPLATE_NAME: &'static str = "identity";

    /// Describes an identity.
    pub fn new(service_account: &str, audience: &str) -> Self {
        Self { service_account: service_account.to_owned(), audience: audience.to_owned() }
    }
}
