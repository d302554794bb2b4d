//! `coffer kms-plugin`: a KMS v2 plugin on a Unix socket.

pub(crate) mod flags;

use std::io::ErrorKind;
use std::sync::Arc;

use coffer_kms_plugin::transit::{AppRole, Transit, TransitConfig, TransitError};
use coffer_kms_plugin::{Backend, BackendError, KeyFileError, LocalKeys, Plugin, Socket, SocketError};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::health;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_server::kms::socket_name;
use coffer_types::random::Random;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;

use self::flags::KmsPlugin;
use crate::exit::{Exit, Failure};
use crate::print::say;
use crate::process;
use crate::signals::{self, Signals};

/// Runs the KMS plugin until a signal arrives.
pub(crate) async fn run(flags: &KmsPlugin) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
    let path = socket_path(&flags.listen)?;

    // Open the backend that has the key, and test it. `state` describes the result for the startup message.
    let metrics = Arc::new(Registry::default());
    let plugin = Plugin::new(backend(flags, &random).await?, Arc::new(SystemClock::new()), &metrics);
    let state = match plugin.check().await {
        Ok(key) => format!("under key {key}"),
        // With a health endpoint, keep running. A pod that exits is restarted up to five minutes later, which would
        // prolong an outage of the backend.
        Err(error) if flags.healthz_addr.0.is_some() => {
            tracing::warn!(%error, "the backend is unhealthy");
            "without a working key".to_owned()
        }
        Err(error) => return Err(backend_failure(&error)),
    };

    // Listen on the Unix socket. `socket` stands for its file, and is `None` for an abstract socket.
    let (listener, socket) = bind(&path).map_err(|error| match &error {
        SocketError::InUse(_) => {
            Failure::problem(&error).next("stop it, or specify another path with --listen")
        }
        SocketError::Files { source, .. } if source.kind() == ErrorKind::PermissionDenied => Failure::problem(&error)
            .next("run the plugin as the owner of the socket's directory, or specify another path with --listen"),
        _ => Failure::problem(&error).next("specify another path with --listen"),
    })?;

    let stop = CancellationToken::new();
    let mut line = format!(
        "coffer: the KMS plugin serves unix:///{} {state} until Ctrl-C",
        path.trim_start_matches('/')
    );
    if let Some(address) = flags.healthz_addr.0 {
        let (listener, address) = process::bind(address, "--healthz-addr").await?;
        tokio::spawn(health::serve(listener, Some(plugin.health()), Some(metrics), stop.clone()));
        line += &format!("; probes and metrics at http://{address}");
    }

    // An abstract socket has no file permissions, so only this user's connections are accepted on it.
    let only_uid = socket.is_none().then(|| rustix::process::geteuid().as_raw());
    let serving = tokio::spawn(plugin.serve(listener, only_uid, stop.clone()));
    say(&line);

    signals.shutdown_requested().await;
    // Removing the socket file stops new connections, while the calls in flight still get their response.
    drop(socket);
    stop.cancel();
    serving.await.map_err(|_| Failure::problem("the plugin stopped"))?;
    signals::ended();
    Ok(Exit::Done)
}

/// Returns the socket's path from the value of `--listen`. The path of an abstract socket starts with `@`.
fn socket_path(listen: &str) -> Result<String, Failure> {
    let path = socket_name(listen).map_err(|error| {
        Failure::usage(format!("--listen: {error}")).next("write it as: --listen unix:///run/coffer/kms.sock")
    })?;
    if !path.starts_with(['/', '@']) || path == "@" {
        return Err(Failure::usage(format!("--listen {listen:?} has no path"))
            .next("write it as: --listen unix:///run/coffer/kms.sock"));
    }

    // kube-apiserver drops the URL's host too, so a cluster may depend on the same mistake in both configurations.
    if listen.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/')) {
        say(&format!("coffer: warning: --listen {listen} means {path}; a whole path follows three slashes"));
    }
    Ok(path)
}

/// Binds the Unix socket at `path`. Returns the listener, and the socket's file unless it is abstract.
fn bind(path: &str) -> Result<(UnixListener, Option<Socket>), SocketError> {
    let Some(name) = path.strip_prefix('@') else {
        return Socket::bind(path.as_ref()).map(|(listener, socket)| (listener, Some(socket)));
    };
    match UnixListener::bind(format!("\0{name}")) {
        Ok(listener) => Ok((listener, None)),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(SocketError::InUse(path.into())),
        Err(error) if error.kind() == ErrorKind::InvalidInput => Err(SocketError::TooLong(path.into())),
        Err(source) => Err(SocketError::Files { action: "bind", path: path.into(), source }),
    }
}

/// Opens the backend that the flags select: a key file, a PKCS#11 token, or the Transit engine of OpenBao or Vault.
async fn backend(flags: &KmsPlugin, random: &Arc<dyn Random>) -> Result<Arc<dyn Backend>, Failure> {
    if let Some(file) = &flags.key_file {
        let keys = LocalKeys::open(file, random.clone()).map_err(|error| match &error {
            KeyFileError::Unreadable { .. } => Failure::unreachable(&error)
                .next("specify a readable file with --key-file"),
            KeyFileError::Open { file, .. } => {
                Failure::problem(&error).next(format!("type: chmod 600 {file}"))
            }
            KeyFileError::Wrong { .. } => Failure::problem(&error).next(
                "its lines are NAME: BASE64, the first is the write key; generate a key with: openssl rand -base64 32",
            ),
        })?;
        return Ok(Arc::new(keys));
    }

    #[cfg(feature = "pkcs11")]
    if let Some(token) = token(&flags.pkcs11, random)? {
        return Ok(token);
    }

    let (Some(address), Some(key)) = (&flags.transit_address, &flags.transit_key) else {
        return Err(Failure::usage("no backend was specified").next(
            "specify one with --key-file, or with --transit-address, --transit-key and --transit-token-file",
        ));
    };

    let authority = match &flags.transit_ca_file {
        Some(file) => Some(crate::config_files::read_for("--transit-ca-file", file)?),
        None => None,
    };
    let config = TransitConfig {
        address: address.clone(),
        mount: flags.transit_mount.clone(),
        key: key.clone(),
        namespace: flags.transit_namespace.clone(),
        token_file: flags.transit_token_file.clone().unwrap_or_default(),
        authority,
        proxies: crate::environment::proxies(),
        clock: Arc::new(SystemClock::new()),
    };

    // Log in with an AppRole if its two files are given, and otherwise with the token file.
    let transit = match flags.transit_role_id_file.clone().zip(flags.transit_secret_id_file.clone()) {
        Some((role_id, secret_id)) => {
            Transit::with_app_role(config, AppRole::new(&flags.transit_approle_mount, role_id, secret_id))
                .map_err(|error| {
                    invalid_transit(error, "each of --transit-role-id-file and --transit-secret-id-file")
                })
        }
        None => Transit::new(config).map_err(|error| invalid_transit(error, "--transit-token-file")),
    };
    Ok(Arc::new(match flags.transit_ca_file.clone() {
        Some(file) => transit?.reloading_authority(file),
        None => transit?,
    }))
}

fn invalid_transit(error: TransitError, file_flags: &str) -> Failure {
    let usage = Failure::usage(format!("--transit-{error}"));
    match error {
        TransitError::Address(_) => usage.next("write it as http://HOST:PORT or https://HOST:PORT"),
        TransitError::Name { .. } => usage.next("use only letters, digits, '-', '_', '.' and '/'"),
        TransitError::Token(_) => {
            Failure::unreachable(error).next(format!("set {file_flags} to a readable file"))
        }
        TransitError::Tls(_) => {
            Failure::problem(error).next("set --transit-ca-file to the CA's certificate in PEM")
        }
    }
}

/// Opens the PKCS#11 token, or returns `None` if the flags select none.
#[cfg(feature = "pkcs11")]
fn token(flags: &flags::Pkcs11Flags, random: &Arc<dyn Random>) -> Result<Option<Arc<dyn Backend>>, Failure> {
    use coffer_kms_plugin::pkcs11::{Pkcs11Config, Token};

    let (Some(module), Some(token), Some(key), Some(pin_file)) =
        (&flags.pkcs11_module, &flags.pkcs11_token, &flags.pkcs11_key, &flags.pkcs11_pin_file)
    else {
        return Ok(None);
    };
    let token = Token::new(Pkcs11Config {
        module: module.clone(),
        token: token.clone(),
        key: key.clone(),
        pin_file: pin_file.clone(),
        random: random.clone(),
    })
    .map_err(|error| {
        Failure::unreachable(error).next("set --pkcs11-module to the vendor's PKCS#11 library")
    })?;
    Ok(Some(Arc::new(token)))
}

fn backend_failure(error: &BackendError) -> Failure {
    match error {
        BackendError::Denied(_) => Failure::problem(error).next(
            "the credentials must be valid, and allowed to read MOUNT/keys/KEY and to update MOUNT/encrypt/KEY and MOUNT/decrypt/KEY",
        ),
        BackendError::Unavailable(_) => {
            Failure::unreachable(error).next("start or unseal it, or check --transit-address; a private CA needs --transit-ca-file")
        }
        BackendError::NoSuchKey(_) => {
            Failure::problem(error).next("specify an existing key, or create one with: bao write -f MOUNT/keys/KEY")
        }
        BackendError::Invalid(_) => Failure::problem(error),
    }
}
