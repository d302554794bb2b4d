//! `spec.provider.crd`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;
use crate::stores::kubernetes::spec::{Auth, Server};

/// Reads Kubernetes objects of one kind.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.auth) || has(self.authRef)", "message": "one of auth or authRef is required"},
    {
        "rule": "[has(self.auth),has(self.authRef)].filter(x,x==true).size() <= 1",
        "message": "at most one of the fields in [auth authRef] may be set",
    },
]))]
pub struct Spec {
    /// The API server.
    #[serde(default)]
    pub(super) server: Server,
    /// How to authenticate. Set exactly one method.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
    pub(super) auth: Option<Auth>,
    /// A kubeconfig, instead of `server` and `auth`.
    pub(super) auth_ref: Option<SecretKeySelector>,
    /// The kind to read.
    pub(super) resource: Resource,
    /// Limits what can be read.
    #[serde(default)]
    pub(super) whitelist: Whitelist,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Resource {
    /// The API group; empty for the core group.
    pub(super) group: String,
    /// The API version.
    #[schemars(length(min = 1))]
    pub(super) version: String,
    /// The kind.
    #[schemars(length(min = 1))]
    pub(super) kind: String,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(default)]
pub(super) struct Whitelist {
    /// A read must match one rule, if there are any.
    pub(super) rules: Vec<Rule>,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(default)]
pub(super) struct Rule {
    /// A regular expression for the name.
    pub(super) name: String,
    /// A regular expression for the namespace.
    pub(super) namespace: String,
    /// Regular expressions for the property.
    pub(super) properties: Vec<String>,
}
