//! From flags and `--config` to the node's settings.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use coffer_node::pull::Plugins;
use coffer_node::server::Server;
use coffer_node::settings::KubeletConfiguration;
use coffer_node::{NodeConfig, Runtime};
use coffer_server::kubelet::Kubelets;
use coffer_types::encoding::to_utf8;

use super::flags::{Node, RuntimeFlags};
use crate::exit::Failure;
use crate::print::say;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const KUBELET_PORT: u16 = 10250;
/// A subdirectory that only a kubelet's root has. Such a root is rejected, because persistent volumes are
/// mounted in it.
const KUBELET_DIRECTORY: &str = "plugins_registry";

/// Reads the KubeletConfiguration of `--config`, and warns about the fields that have no effect.
pub(super) fn read(path: &Path) -> Result<KubeletConfiguration, Failure> {
    let unreadable = |error| Failure::unreachable(format!("cannot read {}: {error}", path.display()));
    let directory = std::path::absolute(path).map_err(unreadable)?.with_file_name("");
    let file = to_utf8(&std::fs::read(path).map_err(unreadable)?)
        .map_err(|error| error.to_string())
        .and_then(|text| KubeletConfiguration::parse(text.expose(), &directory))
        .map_err(|error| Failure::problem(format!("{}: {error}", path.display())))?;
    if !file.ignored().is_empty() {
        say(&format!("coffer: these fields of --config have no effect: {}", file.ignored().join(", ")));
    }
    Ok(file)
}

/// Completes the configuration of `coffer node`. Flags override the file.
pub(super) async fn standalone(
    flags: &Node,
    mut file: KubeletConfiguration,
    config: &mut NodeConfig,
) -> Result<(), Failure> {
    if config.root.join(KUBELET_DIRECTORY).exists() {
        return Err(Failure::usage(format!("{} is a kubelet's root directory", config.root.display()))
            .next("select another with --root-dir"));
    }

    let endpoint =
        flags.runtime.container_runtime_endpoint.as_ref().unwrap_or(&file.container_runtime_endpoint);
    if endpoint.is_empty() {
        super::check_unused(&config.root)?;
    } else {
        let node_ip = flags.node_ip.or_else(coffer_node::default_address).unwrap_or(LOOPBACK);
        let address = (file.address.unwrap_or(node_ip), flags.port.or(file.port).unwrap_or(KUBELET_PORT));
        let server = Server::bind(address.into(), node_ip, &file).await.map_err(Failure::problem)?;
        config.runtime = Some(connect(&flags.runtime, endpoint, config, node_ip, server).await?);
        file.pod_logs_dir.get_or_insert_with(|| "/var/log/pods".into());
    }
    config.file = file;
    Ok(())
}

/// Starts the kubelet endpoint of the node in `coffer up`, and returns it with the API server's client for it.
/// Both are `None` without a container runtime.
pub(crate) async fn private_server(
    flags: &RuntimeFlags,
) -> Result<(Option<Server>, Option<Kubelets>), Failure> {
    if flags.container_runtime_endpoint.as_deref().is_none_or(str::is_empty) {
        return Ok((None, None));
    }
    let (server, certificate, client) = Server::private(LOOPBACK).await.map_err(Failure::problem)?;
    let kubelets = Kubelets::new(
        client.certificate.as_bytes(),
        client.key.expose(),
        certificate.as_bytes(),
        vec!["InternalIP".to_owned()],
    );
    Ok((Some(server), Some(kubelets.map_err(Failure::problem)?)))
}

/// Completes the configuration of the node in `coffer up`.
pub(crate) async fn embedded(
    flags: &RuntimeFlags,
    server: Option<Server>,
    config: &mut NodeConfig,
) -> Result<(), Failure> {
    if let Some((endpoint, server)) = flags.container_runtime_endpoint.as_ref().zip(server) {
        config.runtime = Some(connect(flags, endpoint, config, LOOPBACK, server).await?);
    }
    Ok(())
}

/// Connects to the container runtime at `endpoint`, and checks that it can see the node's mounts.
async fn connect(
    flags: &RuntimeFlags,
    endpoint: &str,
    config: &NodeConfig,
    node_ip: IpAddr,
    server: Server,
) -> Result<Runtime, Failure> {
    let paths =
        flags.image_credential_provider_config.as_ref().zip(flags.image_credential_provider_bin_dir.as_ref());
    let plugins =
        paths.map(|(file, programs)| Plugins::load(file, programs)).transpose().map_err(Failure::problem)?;
    let runtime = Runtime::connect(config, endpoint, node_ip, server, plugins.unwrap_or_default())
        .await
        .map_err(|error| {
            Failure::unreachable(error)
                .next("run as root, and check that the runtime is running with its CRI plugin enabled")
        })?;

    runtime.check_mounts(config).map_err(|hidden| {
        Failure::problem(hidden).next(
            "run Coffer in the runtime's mount namespace: under systemd, remove PrivateTmp, ProtectHome, ProtectSystem \
             and similar settings; in a container, mount the directory at the same path with shared propagation",
        )
    })?;
    Ok(runtime)
}
