//! Turns the flags of `coffer sync` into connections and rules.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use coffer_config::encryption::{Reload, Transformers, parse};
use coffer_keys::sync::{Error, KeyProof, Link, MarkerSettings, Preset, Rules, load_rules, verify_target};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_store::etcd::{ConnectError, EtcdConfig, EtcdKv};
use coffer_store::key::clean_prefix;
use coffer_store::kv::Kv;
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;

use super::flags::{LinkFlags, RuleFlags};
use crate::client;
use crate::config_files::read_for;
use crate::exit::Failure;
use crate::flags::Global;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Source(_) | Error::Target(_) | Error::Api(_) => Self::unreachable(error),
            Error::Misconfigured(_) | Error::Rules(_) => Self::usage(error),
            _ => Self::problem(error),
        }
    }
}

/// The connections to both sites and all replication rules, for a command that only reads.
pub(super) struct Sites {
    pub(super) link: Link,
    pub(super) rules: Rules,
    /// The Standby's API server, or `None` with `--no-api-server`.
    pub(super) standby: Option<Api>,
}

pub(super) async fn sites(global: &Global, flags: &LinkFlags) -> Result<Sites, Failure> {
    let standby = api(global, &flags.rules).await?;
    let (link, mut rules) = stores(flags).await?;
    if let Some(api) = &standby {
        verify_target(&link, api).await?;
        rules = load_rules(api, rules).await?;
    }
    Ok(Sites { link, rules, standby })
}

/// Connects to both etcds, and builds the rules that say which keys are replicated: from the flags, and from the
/// built-in set (preset) that was recorded when the sites were paired.
pub(super) async fn stores(flags: &LinkFlags) -> Result<(Link, Rules), Failure> {
    // An invalid rule is reported even if a site is down.
    local_rules(&flags.rules, Preset::Legacy)?;
    let link = link(flags).await?;
    let rules = local_rules(&flags.rules, Preset::of_pair(&link).await?)?;
    Ok((link, rules))
}

async fn link(flags: &LinkFlags) -> Result<Link, Failure> {
    if let Some(url) = flags.source_etcd_servers.iter().find(|url| flags.target_etcd_servers.contains(url)) {
        return Err(Failure::usage(format!(
            "{} is both a source and a target",
            coffer_http::redact_url(url)
        )));
    }

    let proof = match flags.encryption_provider_config.clone() {
        Some(file) => {
            transformers(&file)?;
            KeyProof::Decryption(Arc::new(move || transformers(&file).map_err(|failure| failure.message)))
        }
        None if flags.assume_same_keys => KeyProof::Assumed,
        None => KeyProof::Published,
    };

    let source = [&flags.source_etcd_cafile, &flags.source_etcd_certfile, &flags.source_etcd_keyfile];
    let target = [&flags.target_etcd_cafile, &flags.target_etcd_certfile, &flags.target_etcd_keyfile];
    Ok(Link {
        root: root(&flags.rules)?,
        source: etcd("--source-etcd", &flags.source_etcd_servers, source).await?,
        target: etcd("--target-etcd", &flags.target_etcd_servers, target).await?,
        proof,
        clock: Arc::new(SystemClock::new()),
    })
}

/// Connects to one site. Each later connection reads the files again, because the replicator outlives a certificate.
async fn etcd(
    flag: &'static str,
    servers: &[String],
    files: [&Option<PathBuf>; 3],
) -> Result<Arc<dyn Kv>, Failure> {
    let servers = servers.to_vec();
    let files = files.map(Clone::clone);
    let config = etcd_config(flag, &servers, &files)?;
    let reload = Arc::new(move || etcd_config(flag, &servers, &files).map_err(|failure| failure.message));

    match EtcdKv::connect(EtcdConfig { reload: Some(reload), ..config }).await {
        Ok(store) => Ok(Arc::new(store)),
        Err(error @ ConnectError::Unreachable(_)) => Err(Failure::unreachable(error)
            .next(format!("check {flag}-servers and, for TLS, {flag}-cafile, -certfile and -keyfile"))),
        Err(error) => Err(Failure::usage(format!("{flag}-servers: {error}"))),
    }
}

fn etcd_config(
    flag: &str,
    servers: &[String],
    [ca, certificate, key]: &[Option<PathBuf>; 3],
) -> Result<EtcdConfig, Failure> {
    let file = |name: &str, path: &Option<PathBuf>| {
        path.as_deref().map(|path| read_for(&format!("{flag}-{name}"), path)).transpose()
    };
    let mut config = EtcdConfig::new(servers.to_vec(), Arc::new(SystemClock::new()));
    config.ca = file("cafile", ca)?;
    config.identity = file("certfile", certificate)?.zip(file("keyfile", key)?.map(SecretBytes::new));
    Ok(config)
}

fn transformers(file: &Path) -> Result<Transformers, Failure> {
    let name = file.to_string_lossy();
    let bytes = SecretBytes::new(read_for("--encryption-provider-config", file)?);
    let config = parse(&name, bytes.expose(), Reload::Never).map_err(Failure::usage)?;
    Transformers::build_unconnected(&name, &config, Arc::new(SystemRandom::new())).map_err(Failure::usage)
}

fn root(flags: &RuleFlags) -> Result<String, Failure> {
    clean_prefix(&flags.etcd_prefix).map_err(|error| Failure::usage(format!("--etcd-prefix: {error}")))
}

/// Connects to the Standby's API server, or returns `None` with `--no-api-server`.
pub(super) async fn api(global: &Global, flags: &RuleFlags) -> Result<Option<Api>, Failure> {
    if !flags.no_api_server {
        let hint = "select the Standby with --kubeconfig, or work without it with --no-api-server";
        return Ok(Some(Api::new(
            client::connect(global).await.map_err(|failure| failure.next(hint))?.client,
        )));
    }
    if global.kubeconfig.is_some() || global.context.is_some() {
        return Err(Failure::usage("--kubeconfig and --context have no effect with --no-api-server"));
    }
    Ok(None)
}

/// Builds the replication rules from a built-in set (preset) and from `--rules-dir`. `recorded` is the preset to use
/// unless `--preset` is given.
fn local_rules(flags: &RuleFlags, recorded: Preset) -> Result<Rules, Failure> {
    let preset = match flags.preset.as_deref() {
        None => recorded,
        Some("legacy") => Preset::Legacy,
        Some(_) => Preset::Standard,
    };

    // A legacy pair that has such a list must still start.
    if preset != Preset::Legacy && flags.local_namespaces.as_ref().is_some_and(|list| list.contains('*')) {
        return Err(Failure::usage("--local-namespaces takes no wildcards")
            .next("add a line such as /registry/*/preview-*/ to ignore-prefix-file.txt"));
    }
    let mut rules = preset.rules(&root(flags)?, flags.local_namespaces.as_deref());
    let Some(directory) = &flags.rules_dir else { return Ok(rules) };

    let names: std::io::Result<Vec<_>> = std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let mut names = names
        .map_err(|error| Failure::unreachable(format!("cannot read {}: {error}", directory.display())))?;
    names.sort();
    // A mounted ConfigMap has hidden entries.
    for name in names.iter().map(|name| name.to_string_lossy()).filter(|name| !name.starts_with('.')) {
        let path = directory.join(&*name);
        let text = to_utf8(&read_for("--rules-dir", &path)?)
            .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
        rules = rules.with(&directory.to_string_lossy(), &name, &String::from_utf8_lossy(text.expose()))?;
    }
    Ok(rules)
}

/// Builds the replication rules from the flags, the replicator's settings and the Standby's ConfigMaps, for a command
/// that does not connect to etcd.
pub(super) async fn all_rules(api: Option<&Api>, flags: &RuleFlags) -> Result<Rules, Failure> {
    let Some(api) = api else { return local_rules(flags, Preset::Standard) };
    let settings = MarkerSettings::read(api).await?;
    Ok(load_rules(api, settings.apply_to(local_rules(flags, settings.preset)?)).await?)
}
