//! A credential that a store gives either inline or as a reference.

use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, Result, config};
use crate::references::SecretKeySelector;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ValueOrRef {
    /// The value itself.
    #[serde(default)]
    value: String,
    /// The value in a Secret.
    secret_ref: Option<SecretKeySelector>,
}

impl ValueOrRef {
    /// Checks the credential of `field`. `check_namespace` receives the namespace of its reference.
    pub(crate) fn check(
        &self,
        field: &str,
        check_namespace: impl FnOnce(Option<&str>) -> Result<()>,
    ) -> Result<()> {
        match (self.value.is_empty(), &self.secret_ref) {
            (true, Some(selector)) if selector.name.is_empty() || selector.key.is_empty() => {
                Err(config(format!("{field}.secretRef requires a name and a key")))
            }
            (true, Some(selector)) => check_namespace(selector.namespace.as_deref()),
            (false, None) => Ok(()),
            _ => Err(config(format!("{field} must have exactly one of value and secretRef"))),
        }
    }

    /// Returns the exact bytes of the inline value or of the referenced key.
    pub(crate) async fn resolve(&self, context: &ProviderContext) -> Result<SecretBytes> {
        match &self.secret_ref {
            Some(selector) => context.secret(selector).await,
            None => Ok(self.value.clone().into()),
        }
    }

    /// Returns the value without surrounding white space, as a header needs it.
    pub(crate) async fn resolve_text(&self, context: &ProviderContext) -> Result<SecretBytes> {
        match &self.secret_ref {
            Some(selector) => context.secret_text(selector).await,
            None => Ok(self.value.trim().to_owned().into()),
        }
    }
}
