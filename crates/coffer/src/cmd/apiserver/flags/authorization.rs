//! The authorization flags of `coffer apiserver`. Defaults are applied later, so that flags which
//! conflict with a configuration file can be detected.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::flags::go_duration;

/// The authorizers, from a file or from flags.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthorizationFlags {
    /// AuthorizationConfiguration with the ordered authorizers; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) authorization_config: Option<PathBuf>,

    /// Ordered list of authorizers: AlwaysAllow, AlwaysDeny, ABAC, Webhook, Node, RBAC [default: RBAC]
    #[arg(long, value_name = "MODE,…", value_delimiter = ',')]
    pub(crate) authorization_mode: Vec<String>,

    /// Rules of the ABAC authorizer, one JSON object per line
    #[arg(long, value_name = "FILE")]
    pub(crate) authorization_policy_file: Option<PathBuf>,

    /// Kubeconfig of the webhook for --authorization-mode Webhook
    #[arg(long, value_name = "FILE")]
    pub(crate) authorization_webhook_config_file: Option<PathBuf>,

    /// SubjectAccessReview version of the webhook: v1 or v1beta1 [default: v1beta1]
    #[arg(long, value_name = "VERSION")]
    pub(crate) authorization_webhook_version: Option<String>,

    /// How long to cache requests that the webhook allowed; 0 disables the cache [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = go_duration)]
    pub(crate) authorization_webhook_cache_authorized_ttl: Option<Duration>,

    /// How long to cache the webhook's other responses; 0 disables the cache [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = go_duration)]
    pub(crate) authorization_webhook_cache_unauthorized_ttl: Option<Duration>,
}
