//! `spec.provider.barbican`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::references::SecretKeySelector;

const IS_APPLICATION: &str = "(has(self.authType) && self.authType == 'applicationCredential')";
const NO_PASSWORD: &str = "password auth requires both username and password";
const NO_APPLICATION: &str =
    "applicationCredential auth requires both applicationCredentialID and applicationCredentialSecret";

/// Reads secrets from OpenStack Barbican.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of Keystone.
    #[serde(default, rename = "authURL")]
    pub(super) auth_url: String,
    /// The project. An application credential implies it.
    #[serde(default)]
    pub(super) tenant_name: String,
    /// The domain of the user and the project.
    #[serde(default)]
    pub(super) domain_name: String,
    /// The region. Defaults to the first.
    #[serde(default)]
    pub(super) region: String,
    /// Credentials for Keystone.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": format!("{IS_APPLICATION} || (has(self.username) && has(self.password))"), "message": NO_PASSWORD},
    {
        "rule": "self.authType != 'applicationCredential' || (has(self.applicationCredentialID) && has(self.applicationCredentialSecret))",
        "message": NO_APPLICATION,
    },
    {
        "rule": format!("{IS_APPLICATION} || (!has(self.applicationCredentialID) && !has(self.applicationCredentialSecret))"),
        "message": "password auth should not include applicationCredential fields",
    },
    {
        "rule": "self.authType != 'applicationCredential' || (!has(self.username) && !has(self.password))",
        "message": "applicationCredential auth should not include password fields",
    },
]))]
pub(super) struct Auth {
    /// The login method.
    #[serde(default)]
    #[schemars(extend("default" = "password", "enum" = ["password", "applicationCredential"]))]
    auth_type: String,
    /// The user name. Set exactly one field.
    username: Option<Name>,
    /// The user's password.
    password: Option<Password>,
    /// The ID of an application credential. Set exactly one field.
    #[serde(rename = "applicationCredentialID")]
    application_credential_id: Option<Name>,
    /// The secret of the application credential.
    application_credential_secret: Option<Password>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub(super) struct Name {
    /// The value itself.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub(super) value: String,
    /// The value, stored in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Password {
    /// The value, stored in a Secret.
    pub(super) secret_ref: SecretKeySelector,
}

/// The credentials that `authType` selects.
pub(super) struct Login<'a> {
    pub(super) method: Method,
    pub(super) name: &'a Name,
    pub(super) secret: &'a SecretKeySelector,
}

pub(super) enum Method {
    Password,
    Application,
}

impl Auth {
    pub(super) fn login(&self) -> Result<Login<'_>> {
        let (method, name, secret, incomplete) = match self.auth_type.as_str() {
            "" | "password" => (Method::Password, &self.username, &self.password, NO_PASSWORD),
            "applicationCredential" => (
                Method::Application,
                &self.application_credential_id,
                &self.application_credential_secret,
                NO_APPLICATION,
            ),
            _ => return Err(config("authType must be password or applicationCredential")),
        };
        let name = name.as_ref().filter(|name| !name.value.is_empty() || name.secret_ref.is_some());
        let (name, secret) = name.zip(secret.as_ref()).ok_or_else(|| config(incomplete))?;
        Ok(Login { method, name, secret: &secret.secret_ref })
    }
}
