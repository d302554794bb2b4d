//! The CA that verifies a store's server.

use base64::Engine as _;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::references::{KEY_PATTERN, NAME_PATTERN, NAMESPACE_PATTERN, SecretKeySelector};

/// A Secret or ConfigMap that holds a PEM CA bundle.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub struct CaProvider {
    /// The kind of the object.
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["Secret", "ConfigMap"]))]
    pub kind: String,
    /// Name of the object.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    pub name: String,
    /// The key that holds the bundle.
    #[serde(default)]
    #[schemars(length(min = 1, max = 253), pattern(KEY_PATTERN))]
    pub key: String,
    /// Namespace of the object. Required in a ClusterSecretStore and ignored elsewhere.
    #[schemars(length(min = 1, max = 63), pattern(NAMESPACE_PATTERN))]
    pub namespace: Option<String>,
}

/// The `caBundle` and `caProvider` fields, for flattening into a spec.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Trust {
    /// Base64-encoded PEM CA bundle that verifies the server. Defaults to the system's roots.
    #[schemars(extend("format" = "byte"))]
    pub ca_bundle: String,
    /// A Secret or ConfigMap that holds the CA bundle.
    pub ca_provider: Option<CaProvider>,
}

impl Trust {
    /// The PEM bundle, or `None` for the system's roots.
    pub async fn authority(&self, context: &ProviderContext) -> Result<Option<Vec<u8>>> {
        match &self.ca_provider {
            _ if !self.ca_bundle.is_empty() => decode_bundle(self.ca_bundle.as_bytes()).map(Some),
            Some(provider) => provider.read(context).await.map(Some),
            None => Ok(None),
        }
    }
}

impl CaProvider {
    async fn read(&self, context: &ProviderContext) -> Result<Vec<u8>> {
        let Self { kind, name, key, namespace } = self.clone();
        if context.is_cluster_store() && namespace.is_none() {
            return Err(config("missing namespace on caProvider secret"));
        }
        match kind.as_str() {
            "Secret" => {
                let pem =
                    context.secret(&SecretKeySelector { name, namespace, key }).await.map_err(|error| {
                        error.context("failed to get cert from secret: failed to resolve secret key ref")
                    })?;
                decode_bundle(pem.expose())
            }
            "ConfigMap" => {
                let pem =
                    context.config_map_key(namespace.as_deref(), &name, &key).await.map_err(|error| {
                        error.context(&format!("failed to get caProvider configMap {name} -> {key}"))
                    })?;
                decode_bundle(pem.as_bytes())
            }
            other => Err(config(format!("unsupported CA provider type: {other}"))),
        }
    }
}

/// Returns the PEM in `bundle`, which may be base64-encoded up to twice.
fn decode_bundle(bundle: &[u8]) -> Result<Vec<u8>, ProviderError> {
    const MARK: &[u8] = b"-----BEGIN CERTIFICATE-----";
    let is_pem = |text: &[u8]| text.windows(MARK.len()).any(|window| window == MARK);
    let mut text = bundle.to_vec();
    // `caBundle` is base64 in the object, and users encode once more by accident.
    for _ in 0..2 {
        if is_pem(&text) {
            return Ok(text);
        }
        let kept: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let engines =
            [&base64::engine::general_purpose::STANDARD, &base64::engine::general_purpose::URL_SAFE];
        let Some(decoded) = engines.into_iter().find_map(|engine| engine.decode(&kept).ok()) else {
            return Err(ProviderError::config(
                "failed to decode ca bundle: failed to decode base64".to_owned(),
            ));
        };
        text = decoded;
    }
    if is_pem(&text) {
        return Ok(text);
    }
    Err(ProviderError::config("failed to parse the new certificate, not valid pem data"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::FailureKind;

    #[test]
    fn bundles_are_decoded_twice_at_most() {
        let pem = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        let once = base64::engine::general_purpose::STANDARD.encode(pem);
        let twice = base64::engine::general_purpose::STANDARD.encode(&once);
        for good in [pem, &once, &twice] {
            assert_eq!(decode_bundle(good.as_bytes()).unwrap(), pem.as_bytes());
        }
        for bad in ["%%%", "aGVsbG8=", ""] {
            assert!(
                matches!(decode_bundle(bad.as_bytes()), Err(ProviderError { kind: FailureKind::Config, .. })),
                "{bad}"
            );
        }
    }
}
