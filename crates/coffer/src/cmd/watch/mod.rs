//! `coffer watch PATH… [-- COMMAND…]`: reports every change of a mounted Secret.
//!
//! The kubelet updates a volume by swapping a symlink, so a watch on a file sees one deletion and then nothing.
//! This command watches the symlinks on the way to the file, and compares what it reads.

pub(crate) mod flags;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use coffer_control_plane::WatchedFile;
use coffer_runtime::clock::SystemClock;
use coffer_server::encryption::ConfigFile as _;
use coffer_types::SecretBytes;
use coffer_types::time::Clock as _;
use futures::future::select_all;

use self::flags::Watch;
use crate::exit::{Exit, Failure};
use crate::print::{put, say};
use crate::signals::{self, Signals};

/// The symlink that the kubelet swaps to update a volume.
const DATA_LINK: &str = "..data";
/// How often the paths are read even without a notification, in case the system has missed a change.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Watches files until a signal arrives. After a change, it runs the command, or prints the changed paths if there is
/// none. Exits with 3 if a path is missing at the start, or if the command cannot be run.
pub(crate) async fn run(flags: &Watch) -> Result<Exit, Failure> {
    if let Some(program) = flags.command.first() {
        require_program(program)?;
    }

    let mut signals = Signals::listen()?;
    let clock = SystemClock::new();
    let mut watched = Vec::new();
    for path in &flags.paths {
        watched.push(Watched::new(path).await?);
    }
    say(&format!("coffer: watching {} until Ctrl-C", list(&flags.paths)));

    loop {
        let changed = select_all(watched.iter().map(|target| Box::pin(target.file.changed())));
        tokio::select! {
            () = signals.shutdown_requested() => break,
            _ = changed => {}
            () = clock.sleep(POLL_INTERVAL) => {}
        }

        let mut changed = Vec::new();
        for target in &mut watched {
            if target.has_changed().await {
                changed.push(target.path.clone());
            }
        }
        match (changed.as_slice(), flags.command.as_slice()) {
            ([], _) => {}
            (changed, []) => {
                for path in changed {
                    put(&format!("{}\n", path.display()))?;
                }
            }
            // Several paths of one volume change together, so the command runs once for all of them. `execute` returns
            // false if a signal has asked to stop.
            (_, [program, arguments @ ..]) => {
                if !execute(program, arguments, &mut signals).await? {
                    break;
                }
            }
        }
    }
    signals::ended();
    Ok(Exit::Done)
}

/// A file or a volume that is watched.
struct Watched {
    /// The path as the user has given it.
    path: PathBuf,
    file: WatchedFile,
    /// The state at the last successful read.
    state: State,
}

/// The part of a watched path that is compared to detect a change.
#[derive(PartialEq, Eq)]
enum State {
    /// The target of a volume's `..data` symlink, which is a new directory after every update.
    Volume(PathBuf),
    /// The content of a file.
    File(Content),
}

/// The bytes of a file, which can be compared but not printed.
struct Content(SecretBytes);

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        self.0.expose() == other.0.expose()
    }
}

impl Eq for Content {}

impl Watched {
    async fn new(path: &Path) -> Result<Self, Failure> {
        let cannot_read = |error: &str| {
            Failure::unreachable(format!("cannot read {}: {error}", path.display()))
                .next("specify the directory of a mounted volume, or a file in one")
        };
        let is_directory = std::fs::metadata(path).map_err(|error| cannot_read(&error.to_string()))?.is_dir();
        let link = path.join(DATA_LINK);
        if is_directory && std::fs::read_link(&link).is_err() {
            return Err(Failure::usage(format!(
                "{} is a directory but not a mounted volume",
                path.display()
            ))
            .next("specify a file, or a volume (which has a ..data symlink)"));
        }

        let file = WatchedFile::new(if is_directory { &link } else { path });
        let state = read_state(&file, is_directory.then_some(link.as_path())).await;
        let state = state.map_err(|error| cannot_read(&error))?;
        Ok(Self { path: path.to_owned(), file, state })
    }

    /// Reads the path again, and returns whether it has changed. A path that is briefly missing has not.
    async fn has_changed(&mut self) -> bool {
        let link = matches!(self.state, State::Volume(_)).then(|| self.path.join(DATA_LINK));
        match read_state(&self.file, link.as_deref()).await {
            Ok(state) if state != self.state => {
                self.state = state;
                true
            }
            Ok(_) | Err(_) => false,
        }
    }
}

/// Reads the target of `link` for a volume, or else the content of `file`. It also renews the watch, so that it covers
/// the symlinks that the path now leads through.
async fn read_state(file: &WatchedFile, link: Option<&Path>) -> Result<State, String> {
    match link {
        None => file.read().await.map(|bytes| State::File(Content(bytes))),
        Some(link) => {
            file.watch();
            std::fs::read_link(link).map(State::Volume).map_err(|error| error.to_string())
        }
    }
}

/// Fails if `program` does not exist, so that this is reported at the start and not after the first change.
fn require_program(program: &OsString) -> Result<(), Failure> {
    let path = Path::new(program);
    // This is the system's own default for an unset `PATH`.
    let search_path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    let found = match path.components().count() {
        1 => std::env::split_paths(&search_path).any(|directory| directory.join(path).is_file()),
        _ => path.is_file(),
    };
    if found {
        return Ok(());
    }
    let name = program.to_string_lossy();
    Err(Failure::unreachable(format!("cannot run {name}: there is no such program"))
        .next("after --, specify a path or a program in $PATH"))
}

/// Runs the command to its end, and reports a failure without acting on it. Returns false if a signal arrived
/// meanwhile.
async fn execute(program: &OsString, arguments: &[OsString], signals: &mut Signals) -> Result<bool, Failure> {
    let name = program.to_string_lossy();
    let cannot_run = |error: std::io::Error| {
        Failure::unreachable(format!("cannot run {name}: {error}")).next("specify a program after --")
    };
    let mut command = tokio::process::Command::new(program);
    let mut child = command.args(arguments).stdin(Stdio::null()).spawn().map_err(cannot_run)?;

    let mut keeps_watching = true;
    let status = tokio::select! {
        status = child.wait() => status,
        () = signals.shutdown_requested() => {
            keeps_watching = false;
            child.wait().await
        }
    };
    let status = status.map_err(cannot_run)?;
    if !status.success() {
        say(&format!("coffer: {name} ended with {status}"));
    }
    Ok(keeps_watching)
}

fn list(paths: &[PathBuf]) -> String {
    let shown: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    shown.join(", ")
}
