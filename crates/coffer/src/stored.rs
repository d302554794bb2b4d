//! Opens the store that a command reads: a running etcd, a file, or a running server's store.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_control_plane::routes::in_use;
use coffer_control_plane::{DataDir, store};
use coffer_keys::audit::drift::Drift;
use coffer_keys::backup::{Backup, BackupError};
use coffer_runtime::clock::SystemClock;
use coffer_store::embedded::{OpenError, StoreFile};
use coffer_store::kv::Kv;
use coffer_store::stored_resource::OPENSHIFT_ROOTS;
use coffer_types::terminal::escaped;
use coffer_types::time::Clock;
use serde::de::DeserializeOwned;

use crate::client::{self, Server};
use crate::exit::Failure;
use crate::flags::Global;
use crate::flags::storage::{EtcdFlags, StoreFlags};
use crate::print::say;

/// How long a server gets to reload an encryption file that has just changed.
const RELOAD_WAIT: Duration = Duration::from_secs(2);

/// The note on a database of etcd whose integrity is unknown.
pub(crate) const NO_HASH: &str = "The file ends without a SHA-256, so none was checked. A member's own database has none; \
    if this is a snapshot, it was cut, and etcd does not restore it.\n";

/// The source from which a command reads stored data.
pub(crate) enum Location {
    /// A running etcd.
    Store(Arc<dyn Kv>),
    /// A snapshot or a stopped store.
    File(Box<Backup>),
    /// The server that holds the store, with the keys that it uses.
    Server(Server),
}

/// Opens the store that the flags select, without writing to it.
pub(crate) async fn open(global: &Global, flags: &StoreFlags) -> Result<Location, Failure> {
    if flags.api_server {
        return Ok(Location::Server(connect(global).await?));
    }
    reject_kubeconfig(global, "without --api-server")?;
    if let Some(file) = &flags.snapshot {
        return Ok(Location::File(Box::new(backup(file)?)));
    }
    if let Some(directory) = &flags.data_dir {
        let directory = existing(directory)?;
        return match StoreFile::open(&directory) {
            Ok(file) => Ok(Location::File(Box::new(file.into()))),
            Err(error) => connect_to_lock_holder(global, &directory, &error, "--api-server --kubeconfig")
                .await
                .map(Location::Server),
        };
    }
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let etcd = with_etcdctl_variables(&flags.etcd)?;
    Ok(Location::Store(store::connect_once(&(&etcd).into(), &clock).await?))
}

/// Rejects the flags of a connection to an API server where they would be ignored.
pub(crate) fn reject_kubeconfig(global: &Global, condition: &str) -> Result<(), Failure> {
    let given = [
        ("--kubeconfig", global.kubeconfig.is_some()),
        ("--context", global.context.is_some()),
        ("--as", global.as_user.is_some()),
        ("--as-group", !global.as_group.is_empty()),
        ("--request-timeout", global.request_timeout.is_some()),
    ];
    match given.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag)) {
        Some(flag) => Err(Failure::usage(format!("{flag} has no effect {condition}"))),
        None => Ok(()),
    }
}

/// Fills in the etcd flags that were not given from the `ETCDCTL_*` variables.
fn with_etcdctl_variables(flags: &EtcdFlags) -> Result<EtcdFlags, Failure> {
    let variable =
        |name: &str| std::env::var(format!("ETCDCTL_{name}")).ok().filter(|value| !value.is_empty());
    let mut etcd = flags.clone();
    if etcd.etcd_servers.is_empty() {
        let endpoints = variable("ENDPOINTS").ok_or_else(|| {
            Failure::usage("no store was specified")
                .next("use --etcd-servers, --snapshot, --data-dir or --api-server, or set ETCDCTL_ENDPOINTS")
        })?;
        etcd.etcd_servers = endpoints.split_terminator(',').map(|url| url.trim().to_owned()).collect();
    }

    for (file, name) in [
        (&mut etcd.etcd_cafile, "CACERT"),
        (&mut etcd.etcd_certfile, "CERT"),
        (&mut etcd.etcd_keyfile, "KEY"),
    ] {
        *file = file.take().or_else(|| variable(name).map(PathBuf::from));
    }
    if etcd.etcd_certfile.is_some() != etcd.etcd_keyfile.is_some() {
        return Err(Failure::usage("a client certificate and its key must be specified together")
            .next("use --etcd-certfile and --etcd-keyfile, or set ETCDCTL_CERT and ETCDCTL_KEY"));
    }

    for name in ["USER", "INSECURE_SKIP_TLS_VERIFY", "DISCOVERY_SRV"] {
        if variable(name).is_some_and(|value| value != "false") {
            say(&format!("coffer: warning: ETCDCTL_{name} is not supported and is ignored"));
        }
    }
    Ok(etcd)
}

/// The etcd prefixes to try when nothing is found under `prefix`: OpenShift's, unless the user chose one.
pub(crate) fn other_prefixes(prefix: &str) -> &'static [&'static str] {
    if prefix == "/registry" { &OPENSHIFT_ROOTS } else { &[] }
}

/// Opens a backup; `-` is standard input.
pub(crate) fn backup(file: &Path) -> Result<Backup, Failure> {
    let scratch = std::env::temp_dir();
    let opened = match file.as_os_str() == "-" {
        true => Backup::read(&mut std::io::stdin(), &scratch),
        false => Backup::open(file, &scratch),
    };
    opened.map_err(|error| {
        let failure = Failure::unreachable(escaped(&format!("{}: {error}", file.display())));
        match error {
            BackupError::Unrecognised => failure.next(
                "gzip, zstd, xz, bzip2, zip and tar are unpacked; decrypt or unpack other formats first",
            ),
            _ if file.is_dir() => failure.next("specify the file in it, such as member/snap/db or state.db"),
            _ => failure,
        }
    })
}

/// Reports damage that shows only after a backup has been opened.
pub(crate) fn unreadable(error: BackupError) -> Failure {
    Failure::unreachable(escaped(&format!("cannot read the stored data: {error}")))
}

/// Escapes a message that may quote a server.
pub(crate) fn sanitized(failure: Failure) -> Failure {
    Failure { message: escaped(&failure.message), ..failure }
}

/// Finds the embedded store, which is either `directory` itself or inside it, as in the `--data-dir` of `coffer up`.
pub(crate) fn existing(directory: &Path) -> Result<PathBuf, Failure> {
    store::find_embedded(directory).ok_or_else(|| {
        Failure::unreachable(format!("{} contains no embedded store", directory.display())).next(
            "specify the --data-dir of coffer up or coffer apiserver, or --etcd-servers if it uses etcd",
        )
    })
}

/// Connects to the `coffer up` that has locked `store`, if `error` is that lock, through the kubeconfig next to the
/// store. For any other server, the failure suggests `flags` instead.
pub(crate) async fn connect_to_lock_holder(
    global: &Global,
    store: &Path,
    error: &OpenError,
    flags: &str,
) -> Result<Server, Failure> {
    if !matches!(error, OpenError::Locked { .. }) {
        return Err(Failure::problem(error));
    }

    let kubeconfig = store.join("..").join(DataDir::KUBECONFIG);
    // Next to any other directory, a file of that name may belong to another cluster.
    let of_up = store.canonicalize().is_ok_and(|path| path.ends_with("store"));
    if !of_up || !kubeconfig.is_file() {
        return Err(Failure::unreachable(error)
            .next(format!("or query that process: use {flags} FILE instead of --data-dir")));
    }
    connect(&Global { kubeconfig: Some(kubeconfig), context: None, ..global.clone() }).await
}

/// Connects to the API server that the flags select, without retries. A busy server says when to try again, and that
/// is reported to the user.
pub(crate) async fn connect(global: &Global) -> Result<Server, Failure> {
    let mut config = client::configuration(global)?;
    config.retry = false;
    // An audit of a large store may be silent for long.
    config.deadline = false;
    Server::of(config).await
}

/// Fails if `--config` was given for a running server, which can decrypt only with its own loaded keys.
pub(crate) fn reject_keys(config: Option<&Path>) -> Result<(), Failure> {
    match config {
        None => Ok(()),
        Some(_) => Err(Failure::usage("a running server uses its loaded keys, not those of --config")
            .next("omit --config, or stop the server first")),
    }
}

/// Sends a GET request to one of the server's storage endpoints, and decodes the response.
pub(crate) async fn query<T: DeserializeOwned>(server: &Server, path: &str) -> Result<T, Failure> {
    let request = http::Request::get(path).body(Vec::new()).map_err(Failure::usage)?;
    server.client.request::<T>(request).await.map_err(|error| request_failure(server, &error))
}

/// Compares a server's loaded encryption configuration with its file. `None` for kube-apiserver and for a
/// server without a configuration.
pub(crate) async fn drift(server: &Server) -> Result<Option<Drift>, Failure> {
    let clock = SystemClock::new();
    let deadline = clock.monotonic() + RELOAD_WAIT;
    loop {
        let request = http::Request::get(in_use::PATH).body(Vec::new()).map_err(Failure::usage)?;
        match server.client.request::<Drift>(request).await {
            Ok(drift) if drift.loaded() || deadline < clock.monotonic() => return Ok(Some(drift)),
            Ok(_) => clock.sleep(RELOAD_WAIT / 10).await,
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
            Err(error) => return Err(request_failure(server, &error)),
        }
    }
}

/// Fails unless the API server has loaded the present version of its encryption file, since a key rotation that has not
/// begun looks like a finished one. `drift` compares the two, and `used` lists the resource, provider and key of stored
/// values.
pub(crate) fn require_loaded(drift: Option<&Drift>, used: &[(&str, &str, &str)]) -> Result<(), Failure> {
    const NOT_LOADED: &str = "the server has not loaded its current encryption configuration";
    let Some(drift) = drift.filter(|drift| !drift.loaded()) else { return Ok(()) };
    let lost = Vec::from_iter(drift.only_in_memory(used));
    if lost.is_empty() {
        return Err(Failure::problem(NOT_LOADED)
            .next("see its log for the cause; without automatic reload, it loads the file only at startup"));
    }
    let verb = if lost.len() == 1 { "exists" } else { "exist" };
    Err(Failure::problem(format!(
        "{NOT_LOADED}, and {} {verb} only in its memory: do not restart it",
        escaped(&lost.join(", "))
    ))
    .next("put the missing keys or rules back into the file; if no copy or escrow has them, export the objects with kubectl now"))
}

/// Converts the error of a request to a server's storage endpoint to a failure with advice.
pub(crate) fn request_failure(server: &Server, error: &kube::Error) -> Failure {
    match error {
        kube::Error::Api(status) if status.code == 404 => Failure::unreachable(format!(
            "{} is not a Coffer API server: it has no storage audit endpoint",
            server.url
        ))
        .status(status.code)
        .next("specify its etcd: --etcd-servers URL"),
        kube::Error::Api(status) if status.code == 429 => {
            let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
            client::unreachable(&server.url, error).next(format!("run it again in {} s", seconds.max(1)))
        }
        kube::Error::SerdeError(_) => other_version(server),
        error => client::unreachable(&server.url, error),
    }
}

/// Builds the failure for a response that this version of Coffer cannot decode.
pub(crate) fn other_version(server: &Server) -> Failure {
    Failure::unreachable(format!("{} returned a response from an incompatible version of Coffer", server.url))
}
