//! The certificate controller's writes.

use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_runtime::api::{ObjectKey, Resource, SECRETS};
use serde_json::{Value as Json, json};

use super::material::{Material, Pair};
use super::{CRDS, Controller, Error, WEBHOOKS, items};

/// ESO's field manager, which GitOps tools are configured to ignore.
const MANAGER: &str = "external-secrets";

impl Controller {
    /// Renews the certificates if needed, and returns the CA in base64.
    pub(super) async fn renew_secret(&self) -> Result<String, Error> {
        let key = &self.settings.secret;
        let service = &self.settings.service;
        let secret: Option<Json> = self.api.get(&SECRETS, key).await?;
        let secret = secret.ok_or_else(|| format!("Secret {key} does not exist; create it empty"))?;
        let value = |name| BASE64_STANDARD.decode(secret["data"][name].as_str().unwrap_or_default());
        let old = Material {
            ca: Pair { chain: value("ca.crt")?, key: value("ca.key")?.into() },
            server: Pair { chain: value("tls.crt")?, key: value("tls.key")?.into() },
        };

        let new = old.renewed(&format!("{}.{}.svc", service.name, service.namespace), self.clock.now())?;
        let [ca, ca_key, chain, key] =
            [&new.ca.chain, new.ca.key.expose(), &new.server.chain, new.server.key.expose()]
                .map(|bytes| BASE64_STANDARD.encode(bytes));
        if new != old {
            let data = json!({"ca.crt": ca, "ca.key": ca_key, "tls.crt": chain, "tls.key": key});
            self.patch(&SECRETS, &secret, json!({"data": data})).await?;
        }
        Ok(ca)
    }

    pub(super) async fn inject_webhooks(&self, ca: &str) -> Result<(), Error> {
        const SELECTOR: &str = "external-secrets.io/component=webhook";
        let configurations = self.list(&WEBHOOKS, SELECTOR).await?;
        if configurations.is_empty() {
            return Err(format!("no ValidatingWebhookConfiguration has the label {SELECTOR}").into());
        }
        let mut result = Ok(());
        for configuration in configurations {
            let mut webhooks = items(&configuration["webhooks"]).to_vec();
            for webhook in &mut webhooks {
                if webhook["name"].as_str().is_some_and(|name| name.ends_with("external-secrets.io")) {
                    webhook["clientConfig"] = self.client_config(&webhook["clientConfig"], ca);
                }
            }
            if webhooks != items(&configuration["webhooks"]) {
                result =
                    result.and(self.patch(&WEBHOOKS, &configuration, json!({"webhooks": webhooks})).await);
            }
        }
        result
    }

    pub(super) async fn inject_crd(&self, name: &str, ca: &str) -> Result<(), Error> {
        let crd: Option<Json> = self.api.get(&CRDS, &ObjectKey::new("", name)).await?;
        let crd = crd.ok_or_else(|| format!("resource not ready: {name}"))?;
        let Some(old) = crd.pointer("/spec/conversion/webhook/clientConfig") else { return Ok(()) };
        let new = self.client_config(old, ca);
        if new == *old {
            return Ok(());
        }
        self.patch(&CRDS, &crd, json!({"spec": {"conversion": {"webhook": {"clientConfig": new}}}})).await
    }

    fn client_config(&self, old: &Json, ca: &str) -> Json {
        let mut new = old.as_object().cloned().unwrap_or_default();
        new.insert("caBundle".to_owned(), ca.into());
        if let Some(service @ Json::Object(_)) = new.get_mut("service") {
            service["name"] = self.settings.service.name.as_str().into();
            service["namespace"] = self.settings.service.namespace.as_str().into();
        }
        new.into()
    }

    /// Patches `object` unless it has changed since it was read.
    async fn patch(&self, resource: &Resource, object: &Json, mut patch: Json) -> Result<(), Error> {
        let field = |name| object["metadata"][name].as_str().unwrap_or_default();
        let key = ObjectKey::new(field("namespace"), field("name"));
        patch["metadata"] = json!({"resourceVersion": field("resourceVersion")});
        self.api.merge_patch::<Json>(resource, &key, "", &patch, MANAGER).await?;
        tracing::info!(kind = resource.kind, name = %key, "updated the webhook's certificates");
        Ok(())
    }
}
