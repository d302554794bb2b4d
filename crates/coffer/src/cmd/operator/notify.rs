//! The operator's notification endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_operator::OperatorConfig;
use coffer_operator::notify::{Endpoint, PATH, Settings};
use coffer_providers::contract::ProcessEnvironment;
use coffer_runtime::serve::{Certificate, TlsPolicy, serve};

use super::flags::NotificationFlags;
use crate::exit::Failure;
use crate::print::say;
use crate::process::{Process, bind};

/// Starts the endpoint if it is enabled. Returns it, for the operator's options, and its URL.
pub(super) async fn listen(
    flags: &NotificationFlags,
    config: &OperatorConfig,
    process: &Process<'_>,
) -> Result<Option<(Arc<Endpoint>, String)>, Failure> {
    let address = flags.notification_addr.and_then(|address| address.0);
    let Some((address, token_file)) = address.zip(flags.notification_token_file.clone()) else {
        return Ok(None);
    };

    let settings = Settings {
        token_file,
        environment: Arc::new(ProcessEnvironment { variables: BTreeMap::new() }),
        rate: flags.notification_rate,
        delay: flags.notification_delay,
    };
    let endpoint = Endpoint::new(settings, config.clock.clone(), &config.metrics).await.map_err(|why| {
        Failure::unreachable(format!("--notification-token-file: {why}"))
            .next("create a token with: openssl rand -hex 32")
    })?;

    let tls = tls(flags, &process.tls)?;
    let (listener, address) = bind(address, "--notification-addr").await?;
    if tls.is_none() && !address.ip().is_loopback() {
        say(
            "coffer: notification tokens are not encrypted; set --notification-tls-cert-file, or use a TLS proxy",
        );
    }

    let url = format!("{}://{address}{PATH}", if tls.is_some() { "https" } else { "http" });
    let endpoint = Arc::new(endpoint);
    tokio::spawn(serve(listener, tls, endpoint.clone(), process.stop.clone()));
    Ok(Some((endpoint, url)))
}

fn tls(flags: &NotificationFlags, policy: &TlsPolicy) -> Result<Option<rustls::ServerConfig>, Failure> {
    let files = flags.notification_tls_cert_file.clone().zip(flags.notification_tls_key_file.clone());
    let Some((chain, key)) = files else { return Ok(None) };
    let certificate = Certificate::from_files(chain, key);
    certificate
        .reload()
        .map_err(|why| Failure::unreachable(format!("--notification-tls-cert-file: {why}")))?;
    policy.server_config(certificate).map(Some).map_err(Failure::usage)
}
