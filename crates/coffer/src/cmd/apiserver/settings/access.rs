//! Reads the files of the authentication and authorization flags.

use std::path::Path;
use std::sync::Arc;

use coffer_auth::authn::{FrontProxy, X509};
use coffer_auth::authz::Abac;
use coffer_auth::outbound::Services;
use coffer_config::authentication::{self, OidcFlags};
use coffer_config::authorization::{self, Authorizer};
use coffer_config::document::Rejected;
use coffer_control_plane::WatchedFile;
use coffer_http::SystemNetwork;
use coffer_runtime::metrics::Registry;
use coffer_server::access::{LoadedFile, SecurityConfig, Stat};
use coffer_server::encryption::ConfigFile as _;
use coffer_server::security::SecurityError;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use crate::cmd::apiserver::flags::Apiserver;
use crate::cmd::apiserver::flags::authentication::{AuthenticationFlags, Oidc, RequestHeaders};
use crate::cmd::apiserver::flags::authorization::AuthorizationFlags;
use crate::config_files::{read_for, stat};
use crate::environment;
use crate::exit::Failure;

/// Whether anonymous requests are accepted. As in kube-apiserver, the mode AlwaysAllow overrides `--anonymous-auth`.
pub(crate) fn anonymous(flags: &Apiserver) -> bool {
    let wanted = flags.authentication.anonymous_auth.unwrap_or(true);
    if wanted && flags.authorization.authorization_mode.iter().any(|mode| mode == "AlwaysAllow") {
        tracing::warn!("--anonymous-auth is turned off, because --authorization-mode includes AlwaysAllow");
        return false;
    }
    wanted
}

/// Sets the server's authenticators and authorizers from the flags and their files. It contacts no webhook or issuer.
pub(crate) async fn load(
    flags: &Apiserver,
    access: &mut SecurityConfig,
    clock: &Arc<dyn Clock>,
    random: &Arc<dyn Random>,
    metrics: &Arc<Registry>,
) -> Result<(), Failure> {
    let services = Services {
        clock: clock.clone(),
        random: random.clone(),
        metrics: metrics.clone(),
        network: Arc::new(SystemNetwork::new(environment::proxies(), clock.clone())),
        variables: environment::variables(),
    };

    // Apply the flags for service account tokens.
    let AuthenticationFlags { proxy, service_accounts: accounts, .. } = &flags.authentication;
    access.max_token_expiration = accounts.service_account_max_token_expiration.filter(|max| !max.is_zero());
    access.jwks_uri.clone_from(&accounts.service_account_jwks_uri);
    access.legacy_token_period = Some(accounts.legacy_service_account_token_clean_up_period);
    if accounts.service_account_lookup == Some(false) {
        tracing::warn!(
            "--service-account-lookup=false is ignored: deleting its Secret always revokes a token"
        );
    }

    // Set up the authorizers, the JWT issuers and the webhook that reviews tokens.
    authorizers(access, &flags.authorization, &services).await?;
    issuers(access, &flags.authentication, &services).await?;
    if let Some(kubeconfig) = &flags.authentication.authentication_token_webhook_config_file {
        let version = &flags.authentication.authentication_token_webhook_version;
        let ttl = flags.authentication.authentication_token_webhook_cache_ttl;
        access.set_token_webhook(kubeconfig, version, ttl, &services).await.map_err(Failure::problem)?;
    }

    // The token file and the CA bundles are watched, so that the server reloads them.
    if let Some(file) =
        load_watched("--token-auth-file", if_regular_file(flags.token_auth_file.as_deref())).await?
    {
        access.reload_tokens(file);
    }

    // Load the CAs that verify the certificates of clients and of an authenticating proxy.
    let clients = authority("--client-ca-file", flags.client_ca_file.as_deref(), clock).await?;
    access.set_authorities(clients, front_proxy(proxy, clock).await?).map_err(Failure::usage)?;
    Ok(())
}

/// Configures the authorizers from `--authorization-config`, or else from `--authorization-mode` and its related flags.
async fn authorizers(
    access: &mut SecurityConfig,
    flags: &AuthorizationFlags,
    services: &Services,
) -> Result<(), Failure> {
    const CONFLICT: &str = "--authorization-config can not be specified when --authorization-mode or \
        --authorization-webhook-* flags are defined";
    let mode_flags = authorization::Flags {
        modes: flags.authorization_mode.clone(),
        webhook_config_file: flags.authorization_webhook_config_file.clone(),
        webhook_version: flags.authorization_webhook_version.clone(),
        authorized_ttl: flags.authorization_webhook_cache_authorized_ttl,
        unauthorized_ttl: flags.authorization_webhook_cache_unauthorized_ttl,
    };

    let file = load_watched("--authorization-config", flags.authorization_config.as_deref()).await?;
    let config = match &file {
        None => mode_flags
            .configuration()
            .map_err(|error| Failure::usage(error).next("write it as: --authorization-mode RBAC"))?,
        Some(_) if mode_flags != authorization::Flags::default() => return Err(Failure::usage(CONFLICT)),
        Some(file) => authorization::parse(file.content.expose(), &stat).map_err(|error| match error {
            Rejected::Decode(_) => {
                rejected(file, "failed to load AuthorizationConfiguration from file", &error)
            }
            _ => rejected(file, "invalid authorization configuration", &error),
        })?,
    };

    let policy = flags.authorization_policy_file.as_deref();
    if policy.is_some() && file.is_none() && !config.authorizers.contains(&Authorizer::Abac) {
        return Err(Failure::usage("cannot specify --authorization-policy-file without mode ABAC"));
    }
    let abac = policy.map(abac).transpose()?;
    let file = file.map(|file| (file, stat as Stat));
    access.set_authorization(config, abac, file, services).await.map_err(Failure::problem)
}

fn abac(path: &Path) -> Result<Abac, Failure> {
    Abac::parse(&text("--authorization-policy-file", path)?)
        .map_err(|error| Failure::problem(format!("error reading policy file {}, {error}", path.display())))
}

/// Configures the JWT issuers from `--authentication-config`, or else from the `--oidc-*` flags.
async fn issuers(
    access: &mut SecurityConfig,
    flags: &AuthenticationFlags,
    services: &Services,
) -> Result<(), Failure> {
    const CONFLICT: &str = "authentication-config file and oidc-* flags are mutually exclusive";
    const ANONYMOUS: &str = "anonymous: Forbidden: --anonymous-auth flag cannot be set when anonymous field is \
        configured in authentication configuration file";

    // Take the configuration from the file or from the flags. `access.issuers` are the issuers of service account
    // tokens, which it must not repeat.
    let oidc = oidc(flags.oidc.clone())?;
    let file = load_watched("--authentication-config", flags.authentication_config.as_deref()).await?;
    let config = match &file {
        None => oidc.configuration(&access.issuers).map_err(Failure::usage)?,
        Some(_) if oidc != OidcFlags::default() => return Err(Failure::usage(CONFLICT)),
        Some(file) => authentication::parse(file.content.expose(), &access.issuers).map_err(|error| {
            let unreadable = format!("failed to load authentication configuration from file {:?}", file.name);
            match error {
                Rejected::Decode(_) => rejected(file, &unreadable, &error),
                // The file is valid by itself, so it clashes with those issuers. The usual advice to run
                // `coffer config check` would not help, because that does not know the flags.
                _ if authentication::parse(file.content.expose(), &[]).is_ok() => {
                    Failure::problem(format!("invalid authentication configuration: {error}"))
                        .next("an issuer's url must differ from every --service-account-issuer")
                }
                _ => rejected(file, "invalid authentication configuration", &error),
            }
        })?,
    };

    // Apply the configuration, and reload the `--oidc-ca-file` when it changes.
    if config.anonymous.is_some() && flags.anonymous_auth.is_some() {
        return Err(Failure::usage(ANONYMOUS));
    }
    access.set_authentication(config, file, services).map_err(Failure::problem)?;
    if let Some(file) =
        load_watched("--oidc-ca-file", if_regular_file(flags.oidc.oidc_ca_file.as_deref())).await?
    {
        access.reload_oidc_ca(oidc, file, services);
    }
    Ok(())
}

/// Keeps `path` only if it is a regular file. A pipe can be read only once, so it cannot be reloaded.
fn if_regular_file(path: Option<&Path>) -> Option<&Path> {
    path.filter(|path| path.is_file())
}

fn oidc(flags: Oidc) -> Result<OidcFlags, Failure> {
    let authority = flags.oidc_ca_file.map(|path| text("--oidc-ca-file", &path)).transpose()?;
    Ok(OidcFlags {
        issuer_url: flags.oidc_issuer_url.unwrap_or_default(),
        client_id: flags.oidc_client_id.unwrap_or_default(),
        certificate_authority: authority.unwrap_or_default(),
        username_claim: flags.oidc_username_claim.unwrap_or_default(),
        username_prefix: flags.oidc_username_prefix.unwrap_or_default(),
        groups_claim: flags.oidc_groups_claim.unwrap_or_default(),
        groups_prefix: flags.oidc_groups_prefix.unwrap_or_default(),
        signing_algorithms: flags.oidc_signing_algs,
        required_claims: flags.oidc_required_claim.into_iter().collect(),
    })
}

async fn front_proxy(
    flags: &RequestHeaders,
    clock: &Arc<dyn Clock>,
) -> Result<Option<(FrontProxy, LoadedFile)>, Failure> {
    let path = flags.requestheader_client_ca_file.as_deref();
    let Some((authority, file)) = authority("--requestheader-client-ca-file", path, clock).await? else {
        return Ok(None);
    };

    let list = |flag: &str, values: &[String]| match values {
        // Go reads `--flag=` as an empty list.
        [only] if only.is_empty() => Ok(Vec::new()),
        _ if values.iter().all(|value| !value.trim().is_empty()) => Ok(values.to_vec()),
        _ => Err(Failure::usage(format!("empty value in \"requestheader-{flag}\""))),
    };
    let proxy = FrontProxy {
        authority,
        allowed_names: list("allowed-names", &flags.requestheader_allowed_names)?,
        username_headers: list("username-headers", &flags.requestheader_username_headers)?,
        uid_headers: list("uid-headers", &flags.requestheader_uid_headers)?,
        group_headers: list("group-headers", &flags.requestheader_group_headers)?,
        extra_prefixes: list("extra-headers-prefix", &flags.requestheader_extra_headers_prefix)?,
    };
    Ok(Some((proxy, file)))
}

/// Loads the CA bundle at `path` for verifying client certificates. `flag` names it in errors.
async fn authority(
    flag: &str,
    path: Option<&Path>,
    clock: &Arc<dyn Clock>,
) -> Result<Option<(Arc<X509>, LoadedFile)>, Failure> {
    let Some(file) = load_watched(flag, path).await? else { return Ok(None) };
    let authority = X509::new(file.content.expose(), clock.clone()).map_err(|error| {
        Failure::problem(SecurityError::ClientCa(error))
            .next(format!("{flag} {} must contain PEM certificates", file.name))
    })?;
    Ok(Some((Arc::new(authority), file)))
}

/// Reads the file that `flag` names, together with a source from which the server can reload it.
async fn load_watched(flag: &str, path: Option<&Path>) -> Result<Option<LoadedFile>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let name = path.display().to_string();
    let source = WatchedFile::new(path);
    let content = source.read().await.map_err(|error| {
        Failure::unreachable(format!("cannot read {name}: {error}"))
            .next(format!("specify a readable file with {flag}"))
    })?;
    Ok(Some(LoadedFile { name, source: Box::new(source), content }))
}

fn text(flag: &str, path: &Path) -> Result<String, Failure> {
    String::from_utf8(read_for(flag, path)?)
        .map_err(|_| Failure::problem(format!("{flag} {} is not UTF-8 text", path.display())))
}

fn rejected(file: &LoadedFile, context: &str, error: &Rejected) -> Failure {
    Failure::problem(format!("{context}: {error}"))
        .next(format!("for line numbers, run: coffer config check {}", file.name))
}
