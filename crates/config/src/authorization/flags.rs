//! The chain that `--authorization-mode` describes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use coffer_types::go::quote::{go_quote, quote_list};

use super::{AUTHORIZED_TTL, AuthorizationConfiguration, Authorizer, MAX_TIMEOUT, UNAUTHORIZED_TTL, Webhook};

/// `--authorization-mode` and `--authorization-webhook-*`. The default means that none is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Flags {
    /// The types of the authorizers, in order. Defaults to RBAC.
    pub modes: Vec<String>,
    /// The webhook's kubeconfig.
    pub webhook_config_file: Option<PathBuf>,
    /// The version of SubjectAccessReview that the webhook receives. Defaults to `v1beta1`.
    pub webhook_version: Option<String>,
    /// How long a request that the webhook allowed is cached. Defaults to 5 minutes.
    pub authorized_ttl: Option<Duration>,
    /// How long any other result of the webhook is cached. Defaults to 30 seconds.
    pub unauthorized_ttl: Option<Duration>,
}

impl Flags {
    /// Validates the `--authorization-*` flags, and returns the chain of authorizers that they describe.
    pub fn configuration(&self) -> Result<AuthorizationConfiguration, String> {
        let mut authorizers: Vec<_> =
            self.modes.iter().map(|mode| self.authorizer(mode)).collect::<Result<_, _>>()?;
        let distinct: BTreeSet<&str> = self.modes.iter().map(String::as_str).collect();
        if self.webhook_config_file.is_some() && !distinct.contains("Webhook") {
            return Err("cannot specify --authorization-webhook-config-file without mode Webhook".to_owned());
        }
        if distinct.len() < self.modes.len() {
            let modes = quote_list(&self.modes);
            return Err(format!("authorization-mode {modes} has mode specified more than once"));
        }

        if authorizers.is_empty() {
            authorizers.push(Authorizer::Rbac);
        }
        Ok(AuthorizationConfiguration { authorizers })
    }

    fn authorizer(&self, mode: &str) -> Result<Authorizer, String> {
        if mode != "Webhook" {
            return Authorizer::built_in(mode)
                .ok_or_else(|| format!("authorization-mode {} is not a valid mode", go_quote(mode)));
        }
        let kubeconfig = self.webhook_config_file.clone();
        Ok(Authorizer::Webhook(Webhook {
            name: "default".to_owned(),
            kubeconfig: kubeconfig
                .ok_or("authorization-mode Webhook's authorization config file not passed")?,
            version: self.webhook_version.as_deref().unwrap_or("v1beta1").to_owned(),
            timeout: MAX_TIMEOUT,
            authorized_ttl: self.authorized_ttl.unwrap_or(AUTHORIZED_TTL),
            unauthorized_ttl: self.unauthorized_ttl.unwrap_or(UNAUTHORIZED_TTL),
            deny_on_failure: false,
            match_conditions: Vec::new(),
        }))
    }
}
