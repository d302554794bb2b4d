//! Values from an HTTP endpoint that returns a JSON object.

use std::collections::BTreeMap;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use super::exchange;
use crate::contract::{
    Exchange, Generated, Generator, GeneratorKind, Identity, ProviderContext, Result, SecretMap, Tested,
    Witness,
};
use crate::references::{KEY_PATTERN, NAME_PATTERN, SecretKeySelector};
use crate::stores::webhook::endpoint::{Dialect, Endpoint, Operation};
use crate::stores::webhook::select;
use crate::stores::webhook::spec::{RequestSpec, Selection, TemplateSecret};

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, shared with ESO 0.16.2.";
    GeneratorKind::of::<Spec>("Webhook", Tested { witness: Witness::Mock, details })
}

/// Calls an HTTP endpoint and uses the members of the JSON object that it returns.
#[derive(Clone, Deserialize, JsonSchema)]
pub(super) struct Spec {
    #[serde(flatten)]
    request: RequestSpec,
    /// Selects the object in the response.
    result: Selection,
    /// Secrets that templates can use. Each needs the label `external-secrets.io/type: webhook`.
    #[serde(default)]
    secrets: Vec<TemplateSecret<LocalSecret>>,
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct LocalSecret {
    /// Name of a Secret in the namespace that uses the generator.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    name: String,
    /// Has no effect.
    #[schemars(length(min = 1, max = 253), pattern(KEY_PATTERN))]
    key: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let Exchange { identity, expires } = context.exchange().cloned().unwrap_or_default();
        let mut values = BTreeMap::new();
        let mut dialect = Dialect::Upstream;
        if let Some(identity) = &identity {
            let token = exchange::token(identity, context).await?;
            values.insert(Identity::TEMPLATE_NAME.to_owned(), SecretMap::from([("token".to_owned(), token)]));
            dialect = Dialect::Exchange;
        }

        let endpoint =
            Endpoint::with_values(self.request.clone(), selectors(&self.secrets), values, dialect, context)
                .await?;
        let sent = context.clock().now();
        let body = endpoint.call(Operation::Generate, SecretMap::new()).await?;

        let data = select::map(&body, &self.result.json_path)?;
        let end =
            expires.map(|path| exchange::expiry(&body, &path, sent, context.clock().now())).transpose()?;
        Ok(Generated::from(data).until(end))
    }
}

pub(super) fn selectors(secrets: &[TemplateSecret<LocalSecret>]) -> Vec<TemplateSecret<SecretKeySelector>> {
    Vec::from_iter(secrets.iter().map(|secret| {
        let name = secret.secret_ref.name.clone();
        let key = secret.secret_ref.key.clone();
        TemplateSecret {
            name: secret.name.clone(),
            secret_ref: SecretKeySelector { name, key, namespace: None },
        }
    }))
}
