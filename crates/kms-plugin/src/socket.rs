//! Binds the plugin's Unix socket so that only its owner can ever connect, and no two plugins share it.

use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tokio::net::UnixListener;

const SOCKET_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// The kernel's limit on a socket's path. The socket is first bound under a path that is three bytes longer.
const LONGEST_PATH: usize = 107;

/// Why the socket could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// Another plugin holds the socket's lock, or another program listens on the socket.
    #[error("another plugin serves {0}")]
    InUse(PathBuf),
    /// The path exists and is not a socket.
    #[error("{0} already exists and is not a socket")]
    NotASocket(PathBuf),
    /// The path exceeds the kernel's limit.
    #[error("{0} is too long for a socket: at most {LONGEST_PATH} bytes")]
    TooLong(PathBuf),
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    Files {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// A bound socket, removed when it is dropped.
#[derive(Debug)]
pub struct Socket {
    path: PathBuf,
    /// The lock on `PATH.lock`. The kernel releases it however the plugin ends.
    lock: File,
}

impl Socket {
    /// Binds `path`. A socket that a dead plugin left there is replaced, and one that is in use is an error.
    ///
    /// The socket is created in a private directory, gets its mode there, and is then moved into place, so other users
    /// cannot connect at any moment.
    pub fn bind(path: &Path) -> Result<(UnixListener, Self), SocketError> {
        let directory = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        if !directory.exists() {
            let created = DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory);
            created.map_err(failed("create the directory", directory))?;
        }

        let lock = lock(path)?;
        require_unused(path)?;
        let listener = bind_privately(directory, path)?;
        Ok((listener, Self { path: path.to_owned(), lock }))
    }
}

/// Returns a function that wraps the error of a file operation.
fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SocketError {
    let path = path.to_owned();
    move |source| SocketError::Files { action, path, source }
}

/// Fails unless `path` is absent, or is a socket on which nobody listens.
fn require_unused(path: &Path) -> Result<(), SocketError> {
    match path.symlink_metadata() {
        Ok(existing) if !existing.file_type().is_socket() => {
            return Err(SocketError::NotASocket(path.to_owned()));
        }
        // This listener does not hold the lock: it is another program, or a plugin in another container.
        Ok(_) if UnixStream::connect(path).is_ok() => return Err(SocketError::InUse(path.to_owned())),
        Ok(_) => tracing::info!(path = %path.display(), "replacing a stale socket"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed("look at", path)(error)),
    }
    Ok(())
}

/// Binds a socket in a private subdirectory of `directory`, restricts its mode, and moves it to `path`.
///
/// The caller holds the lock, so no other plugin uses that subdirectory.
fn bind_privately(directory: &Path, path: &Path) -> Result<UnixListener, SocketError> {
    let mut private = std::ffi::OsString::from(".");
    private.push(path.file_name().unwrap_or_default());
    let private = directory.join(private);
    let temporary = private.join("s");
    if LONGEST_PATH < temporary.as_os_str().len().max(path.as_os_str().len()) {
        return Err(SocketError::TooLong(path.to_owned()));
    }

    match std::fs::remove_dir_all(&private) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(failed("clear", &private)(error));
        }
        _ => {}
    }
    let created = DirBuilder::new().mode(DIRECTORY_MODE).create(&private);
    created.map_err(failed("create the directory", &private))?;

    let bound = UnixListener::bind(&temporary).map_err(failed("bind", &temporary)).and_then(|listener| {
        std::fs::set_permissions(&temporary, Permissions::from_mode(SOCKET_MODE))
            .map_err(failed("protect", &temporary))?;
        std::fs::rename(&temporary, path).map_err(failed("put in place", path))?;
        Ok(listener)
    });
    // If the directory cannot be removed now, the next start clears it.
    let _ = std::fs::remove_dir_all(&private);
    bound
}

/// Locks the file `PATH.lock`, which only one process can do at a time.
fn lock(path: &Path) -> Result<File, SocketError> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let name = PathBuf::from(name);

    let failed = |source| SocketError::Files { action: "lock", path: name.clone(), source };
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(SOCKET_MODE)
        .open(&name)
        .map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(SocketError::InUse(path.to_owned())),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // The lock file stays. If it were removed, two other processes could lock two files of one name.
        let _ = std::fs::remove_file(&self.path);
        // Closing is not enough: a child that another thread is starting shares the file until it runs its program.
        let _ = self.lock.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.symlink_metadata().expect("is there").permissions().mode() & 0o777
    }

    #[tokio::test]
    async fn only_its_owner_may_connect() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("new/kms.sock");
        let (_listener, socket) = Socket::bind(&path).expect("can be bound");
        assert_eq!((mode(&path), mode(path.parent().expect("a parent"))), (0o600, 0o700));
        UnixStream::connect(&path).expect("is served");

        drop(socket);
        assert!(!path.exists());
        let left: Vec<_> =
            std::fs::read_dir(path.parent().expect("a parent")).expect("a directory").collect();
        assert_eq!(left.len(), 1, "the lock alone: {left:?}");
    }

    #[tokio::test]
    async fn a_dropped_socket_is_free_although_a_child_still_shares_its_lock() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kms.sock");
        let bound = Socket::bind(&path).expect("can be bound");
        let _inherited = bound.1.lock.try_clone().expect("a copy");
        drop(bound);
        Socket::bind(&path).expect("it is free again");
    }

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_one_in_use_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kms.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("can be bound"));
        std::fs::create_dir(directory.path().join(".coffer-kms")).expect("can be made");
        let (listener, socket) = Socket::bind(&path).expect("nobody serves it");
        assert!(matches!(Socket::bind(&path), Err(SocketError::InUse(_))));
        drop((listener, socket));

        let foreign = std::os::unix::net::UnixListener::bind(&path).expect("can be bound");
        let error = Socket::bind(&path).expect_err("another program serves it");
        assert_eq!(error.to_string(), format!("another plugin serves {}", path.display()));
        drop(foreign);
        Socket::bind(&path).expect("nobody serves it any more");
    }

    #[tokio::test]
    async fn a_path_that_cannot_be_a_socket_is_rejected_and_left_unchanged() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        std::fs::write(&path, "content").expect("can be written");
        assert!(matches!(Socket::bind(&path), Err(SocketError::NotASocket(_))));
        assert_eq!(std::fs::read(&path).expect("is there"), b"content");

        let long = directory.path().join("s".repeat(100));
        assert!(matches!(Socket::bind(&long), Err(SocketError::TooLong(_))));
        let error = Socket::bind(&path.join("below/kms.sock")).expect_err("a file is no directory");
        assert!(error.to_string().starts_with("cannot create the directory"), "{error}");
    }
}
