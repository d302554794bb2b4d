//! `coffer snapshot` and `coffer defrag`.

pub(crate) mod flags;

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use coffer_control_plane::routes::backup::{DEFRAG, DefragResult, SNAPSHOT};
use coffer_control_plane::store;
use coffer_keys::audit::Auditor;
use coffer_keys::audit::snapshot::HashCheck;
use coffer_keys::escrow::{Escrows, Summary};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::files;
use coffer_store::embedded::{
    DATA_FILE, Defragmented, Embedded, EmbeddedOptions, OpenError, SnapshotFile, StoreFile,
};
use coffer_store::key::DEFAULT_PREFIX;
use futures::io::AllowStdIo;
use indicatif::HumanBytes;
use tempfile::NamedTempFile;

use self::flags::{Snapshot, Target};
use crate::client::Server;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::{put, say};
use crate::signals::Signals;
use crate::stored;

/// Saves or restores a snapshot.
pub(crate) async fn snapshot(global: &Global, command: &Snapshot) -> Result<Exit, Failure> {
    let result = match command {
        Snapshot::Save { file, target } => {
            // Returning, unlike being killed, removes the unfinished file.
            let mut signals = Signals::listen()?;
            tokio::select! {
                saved = save(global, target, file) => saved,
                () = signals.shutdown_requested() => Err(Failure::problem("interrupted before completion")),
            }
        }
        Snapshot::Restore { file, data_dir, bump_revision } => restore(file, data_dir, *bump_revision),
    };
    result.map(|()| Exit::Done).map_err(stored::sanitized)
}

/// Defragments a running or stopped store.
pub(crate) async fn defrag(global: &Global, target: &Target) -> Result<Exit, Failure> {
    let done = defragment(global, target).await.map_err(stored::sanitized)?;
    let before = HumanBytes(done.bytes_before);
    let after = HumanBytes(done.bytes_after);
    put(&format!(
        "Purged the history before revision {}. The store had {before} and now has {after}.\n",
        done.revision
    ))?;
    Ok(Exit::Done)
}

/// The embedded store: opened by this process, or held by a running server.
enum Store<T> {
    Stopped(T),
    Running(Server),
}

/// Opens the store in `--data-dir` with `open`. Without that flag, or if a server has locked the directory, it
/// connects to the server instead.
async fn locate<T>(
    global: &Global,
    target: &Target,
    open: impl AsyncFnOnce(&Path) -> Result<T, OpenError>,
) -> Result<Store<T>, Failure> {
    let Some(directory) = &target.data_dir else { return stored::connect(global).await.map(Store::Running) };
    stored::reject_kubeconfig(global, "with --data-dir")?;
    let directory = stored::existing(directory)
        .map_err(|failure| failure.next("specify the server's --data-dir; for etcd, use etcdctl"))?;
    match open(&directory).await {
        Ok(store) => Ok(Store::Stopped(store)),
        Err(error) => stored::connect_to_lock_holder(global, &directory, &error, "--kubeconfig")
            .await
            .map(Store::Running),
    }
}

async fn defragment(global: &Global, target: &Target) -> Result<Defragmented, Failure> {
    let options = EmbeddedOptions::new(Arc::new(SystemClock::new()));
    match locate(global, target, async |directory: &Path| Embedded::open(directory, options).await).await? {
        Store::Stopped(store) => store.defragment().await.map_err(Failure::problem),
        Store::Running(server) => match server.client.request(post(DEFRAG)?).await {
            Ok(DefragResult::Done(done)) => Ok(done),
            Ok(DefragResult::Failed(error)) => Err(Failure::problem(error)),
            Err(error) => Err(rejected(&server, &error)),
        },
    }
}

/// Writes a snapshot to a temporary file, verifies it, and only then moves it to `path`.
async fn save(global: &Global, target: &Target, path: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::problem(format!("cannot save {}: {error}", path.display()));
    let destination = Destination::of(path)?;
    let mut file = destination.temporary().map_err(failed)?;

    let store = locate(global, target, async |directory: &Path| StoreFile::open(directory)).await?;
    match &store {
        Store::Stopped(store) => store.write_snapshot(&mut file).map_err(failed)?,
        Store::Running(server) => {
            let body = server
                .client
                .request_stream(post(SNAPSHOT)?)
                .await
                .map_err(|error| rejected(server, &error))?;
            futures::io::copy_buf(body, &mut AllowStdIo::new(&mut file)).await.map_err(failed)?;
        }
    }

    let snapshot = file.reopen().and_then(SnapshotFile::open);
    let snapshot = snapshot.map_err(|error| failed(error).next("see the server's log, and run it again"))?;
    let needs = needs(file.path());
    destination.publish(file).map_err(failed)?;
    say(&format!(
        "coffer: saved {} objects at revision {} to {}\n  {needs}",
        snapshot.keys(),
        snapshot.revision(),
        path.display()
    ));

    match &store {
        // If the server has not loaded its current encryption file, a copy of that file may not decrypt this snapshot.
        Store::Running(server) => {
            stored::require_loaded(stored::drift(server).await.ok().flatten().as_ref(), &[])
        }
        Store::Stopped(_) => Ok(()),
    }
}

/// Describes which keys a restore of `snapshot` needs, according to its escrow, the encrypted copy of the keys inside
/// it.
fn needs(snapshot: &Path) -> String {
    match escrow_of(snapshot) {
        Ok(None) => crate::cmd::keys::output::escrow::ABSENT.to_owned(),
        Ok(Some(summary)) => crate::cmd::keys::output::escrow::lines(&summary).join("\n  "),
        Err(failure) => {
            format!("keep the encryption keys, because its escrow is unknown: {}", failure.message)
        }
    }
}

fn escrow_of(snapshot: &Path) -> Result<Option<Summary>, Failure> {
    let backup = stored::backup(snapshot)?;
    let escrows = Escrows::read(&backup).map_err(stored::unreadable)?;
    let prefix = escrows.prefixes().first().copied().unwrap_or(DEFAULT_PREFIX);
    let auditor = Auditor::new(prefix, None).map_err(Failure::problem)?;
    let report = backup.audit(&auditor, HashCheck::Skip, &mut |_, _| {}).map_err(stored::unreadable)?;
    Ok(escrows.summary(&auditor, &report))
}

/// Where `coffer snapshot save` puts a snapshot, after it has been verified in a temporary file.
enum Destination<'a> {
    Stdout,
    File { path: &'a Path, directory: &'a Path },
}

impl<'a> Destination<'a> {
    fn of(path: &'a Path) -> Result<Self, Failure> {
        if path.as_os_str() == "-" {
            return match io::stdout().is_terminal() {
                true => Err(Failure::usage("a snapshot is not written to a terminal").next("specify a file")),
                false => Ok(Self::Stdout),
            };
        }

        // A mistyped path must not replace the store, its keys or a device.
        let replaceable = path.symlink_metadata().map_or(true, |found| {
            found.is_file() && (found.len() == 0 || File::open(path).and_then(SnapshotFile::open).is_ok())
        });
        if !replaceable {
            return Err(Failure::usage(format!(
                "{} exists and is not a valid snapshot file",
                path.display()
            ))
            .next("specify another file, or - for standard output"));
        }

        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Ok(Self::File { path, directory })
    }

    /// Creates an empty temporary file with mode 0600. For a file destination, it is in the same directory.
    fn temporary(&self) -> io::Result<NamedTempFile> {
        match self {
            Self::Stdout => NamedTempFile::new(),
            Self::File { directory, .. } => NamedTempFile::with_prefix_in(".coffer-snapshot-", directory),
        }
    }

    /// Copies the verified `file` to standard output, or syncs it and renames it into place.
    fn publish(self, file: NamedTempFile) -> io::Result<()> {
        match self {
            Self::Stdout => {
                io::copy(&mut file.reopen()?, &mut io::stdout()).and_then(|_| io::stdout().flush())
            }
            Self::File { path, .. } => files::put_in_place(file, path),
        }
    }
}

fn restore(file: &Path, data_dir: &Path, bump: u32) -> Result<(), Failure> {
    if let Some(existing) = store::find_embedded(data_dir) {
        return Err(Failure::problem(OpenError::Exists { path: existing.join(DATA_FILE) }));
    }
    let backup = stored::backup(file)?;
    let snapshot = backup.coffer_snapshot().ok_or_else(|| {
        Failure::usage(format!("{} was not written by `coffer snapshot save`", file.display()))
            .next("restore an etcd snapshot with: etcdutl snapshot restore")
    })?;

    let directory = data_dir.join("store");
    snapshot.restore(&directory, bump).map_err(Failure::problem)?;
    say(&format!(
        "coffer: restored {} objects of revision {} to {}",
        snapshot.keys(),
        snapshot.revision(),
        directory.display()
    ));

    if !data_dir.join("encryption.yaml").exists() {
        say(&format!(
            "  before `coffer up`, copy encryption.yaml and pki/ from your backup to {}",
            data_dir.display()
        ));
        say(
            "  with an escrow, `coffer keys recover` writes that file; then give `coffer up` --escrow-recipient again",
        );
    }
    say("  to check that your keys decrypt everything, run `coffer audit` with this --data-dir and --config");
    Ok(())
}

fn post(path: &str) -> Result<http::Request<Vec<u8>>, Failure> {
    http::Request::post(path).body(Vec::new()).map_err(Failure::usage)
}

fn rejected(server: &Server, error: &kube::Error) -> Failure {
    match error {
        kube::Error::Api(status) if status.code == 404 => {
            Failure::unreachable(format!("{} does not support this command", server.url))
                .next("for kube-apiserver, use etcdctl")
        }
        error => crate::client::unreachable(&server.url, error),
    }
}
