//! `coffer node`: the node alone, on any Kubernetes API server.

pub(crate) mod flags;
pub(crate) mod settings;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use coffer_node::files::RealFiles;
use coffer_node::volume::mounter::RealMounter;
use coffer_node::volume::tmpfs::{self, InUse};
use coffer_node::{NodeConfig, NodeError};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal::quote;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use self::flags::Node;
use crate::client::{self, Server};
use crate::environment::host_name;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::listen::bind;
use crate::print::say;
use crate::signals::{self, Signals};

/// Runs the node agent until a signal arrives.
pub(crate) async fn run(global: &Global, flags: &Node) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let file = flags.config.as_deref().map(settings::read).transpose()?.unwrap_or_default();
    let Server { client, url } = client::connect(global).await?;
    // The path is absolute, because that is how it appears in pod reports and in the mount table.
    let root = std::path::absolute(&flags.root_dir).map_err(Failure::problem)?;
    let name = flags.hostname_override.clone().unwrap_or_else(host_name);
    let stop = CancellationToken::new();

    // Combine the flags and the configuration file. Once the node has started, it tells `location` where it keeps
    // Secret volumes. `runtime` describes the container runtime, if there is one.
    let (started, location) = oneshot::channel();
    let mut config = config(client, name.clone(), root.clone(), Arc::default());
    config.started = Some(started);
    settings::standalone(flags, file, &mut config).await?;
    let runtime = config.runtime.as_ref().map(coffer_node::Runtime::version);

    if let Some(address) = flags.metrics_addr {
        let listener = bind(address, "--metrics-addr").await?;
        tokio::spawn(coffer_runtime::health::serve(
            listener,
            None,
            Some(config.metrics.clone()),
            stop.clone(),
        ));
    }

    let node = coffer_node::run(config, stop.clone());
    tokio::pin!(node);
    // Print the startup message once the node has started. This future never ends.
    let announce = async {
        if let Ok(location) = location.await {
            let root = root.display();
            let location = location.describe();
            say(&format!("coffer: node {name} works for {url} until Ctrl-C; use -v for details"));
            say(&match &runtime {
                Some(runtime) => format!("  its root directory is {root}; containers run on {runtime}"),
                None => format!("  its root directory is {root}; Secret volumes are {location}"),
            });
        }
        std::future::pending::<()>().await;
    };

    tokio::select! {
        ended = &mut node => ended.map_err(|error| failure(&url, &error))?,
        () = announce => {}
        () = signals.shutdown_requested() => {
            stop.cancel();
            node.await.map_err(|error| failure(&url, &error))?;
            if runtime.is_none() {
                // Remove the volumes' files: no container holds them, and nobody would keep them current.
                clear(&name, &root).await?;
            }
            signals::ended();
        }
    }
    Ok(Exit::Done)
}

/// Builds the configuration of a node that uses this machine's clock, file system and mounts.
pub(crate) fn config(
    client: kube::Client,
    node_name: String,
    root: PathBuf,
    metrics: Arc<Registry>,
) -> NodeConfig {
    NodeConfig {
        client,
        instance: instance(&node_name, &root),
        node_name,
        root,
        memory_candidates: memory_candidates(),
        file: Default::default(),
        runtime: None,
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::new()),
        mounter: Arc::new(RealMounter),
        files: Arc::new(RealFiles),
        metrics,
        started: None,
    }
}

/// Fails if the node would start without a container runtime on a `root` directory whose volumes containers may still
/// use.
pub(crate) fn check_unused(root: &Path) -> Result<(), Failure> {
    tmpfs::check_unused(&RealMounter, root).map_err(|error| match &error {
        InUse::Mounted(_) => Failure::usage(format!("cannot start without a container runtime: {error}")).next(format!(
            "add --container-runtime-endpoint, as before; stopping Coffer leaves containers running, so only if \
             crictl ps lists none, unmount their volumes: umount --recursive {}/*",
            quote(&root.join(tmpfs::PODS).to_string_lossy())
        )),
        _ => Failure::problem(error),
    })
}

/// Wipes and unmounts the Secret volumes that a node has left in memory, and reports a mount that was still busy.
pub(crate) async fn clear(node_name: &str, root: &Path) -> Result<(), Failure> {
    let clock = SystemClock::new();
    let instance = instance(node_name, root);
    match tmpfs::clear(&RealMounter, &clock, root, &memory_candidates(), &instance).await {
        Ok(None) => Ok(()),
        Ok(Some(detached)) => {
            say(&format!("coffer: {detached}"));
            Ok(())
        }
        Err(error) => Err(Failure::problem(format!("cannot clear {}: {error}", root.display()))
            .next(format!("see what is mounted there: findmnt {}", root.display()))),
    }
}

/// Returns the directories in which the node may keep Secret volumes in memory, in the order of preference.
pub(super) fn memory_candidates() -> Vec<PathBuf> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    runtime.into_iter().chain([PathBuf::from("/dev/shm")]).collect()
}

/// Returns the name of a node's directory in memory. It includes a hash of `root`, so that two nodes of the
/// same name on one machine do not share it.
fn instance(node_name: &str, root: &Path) -> String {
    format!("{node_name}-{:016x}", fingerprint(root))
}

/// Hashes a path with FNV-1a, which gives the same result at every start. The path is not secret.
fn fingerprint(path: &Path) -> u64 {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute
        .as_os_str()
        .as_encoded_bytes()
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Converts the error that stopped the node to a failure, with advice if the server rejected its registration.
pub(crate) fn failure(url: &str, error: &NodeError) -> Failure {
    let NodeError::Register { node, error } = error else { return Failure::problem(error) };
    let kube::Error::Api(status) = &**error else { return client::unreachable(url, error) };
    let rejected = Failure::problem(format!("cannot register node {node} at {url}: {}", status.message));
    match status.code {
        401 => rejected.next(
            "the server does not accept the kubeconfig's credentials: specify another with --kubeconfig",
        ),
        403 => rejected.next(format!(
            "act as this node (user system:node:{node} in the group system:nodes), \
             or set this user's node name with --hostname-override"
        )),
        _ => rejected,
    }
}
