//! `spec.provider.secretserver`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::json;

use crate::credentials::Trust;
use crate::credentials::inline::ValueOrRef;

/// The ID of the local site, which every Secret Server has.
const LOCAL_SITE: u64 = 1;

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
    /// The site of new secrets, unless a push's metadata names one. Defaults to 1.
    #[serde(rename = "siteId")]
    #[schemars(with = "Option<isize>", range(min = 1))]
    pub(super) site_id: Option<u64>,
    /// Makes 0 the default site, which only some servers accept.
    #[serde(default, rename = "disableSiteIDValidation")]
    disable_site_id_validation: bool,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

impl Spec {
    /// The site of a new secret whose push names none.
    pub(super) fn site(&self) -> u64 {
        self.site_id.unwrap_or(if self.disable_site_id_validation { 0 } else { LOCAL_SITE })
    }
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
