//! `spec.provider.secretserver`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::json;

use crate::credentials::Trust;
use crate::credentials::inline::ValueOrRef;

/// Delinea Secret Server or Platform.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.token) || (has(self.username) && has(self.password))",
    "message": "either token, or both username and password, must be set",
}]))]
pub struct Spec {
    /// The address of the server or platform.
    #[serde(rename = "serverURL")]
    pub(super) server_url: String,
    /// The user, or a platform client ID.
    pub(super) username: Option<Credential>,
    /// The password or client secret.
    pub(super) password: Option<Credential>,
    /// The user's domain.
    #[serde(default)]
    pub(super) domain: String,
    /// An access token, used instead of a login.
    pub(super) token: Option<Credential>,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

/// A credential whose schema also has upstream's rules.
#[derive(Deserialize)]
pub(super) struct Credential(pub(super) ValueOrRef);

impl JsonSchema for Credential {
    fn schema_name() -> Cow<'static, str> {
        "Credential".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = ValueOrRef::json_schema(generator);
        if let Some(value) = schema.pointer_mut("/properties/value") {
            value["minLength"] = 1.into();
        }
        let rules = json!([{
            "rule": "has(self.value) != has(self.secretRef)",
            "message": "exactly one of value or secretRef must be set",
        }]);
        schema.insert("x-kubernetes-validations".to_owned(), rules);
        schema
    }
}
