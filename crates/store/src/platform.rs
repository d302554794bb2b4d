//! The calls on files and sockets that differ between operating systems.
//!
//! Only Linux runs servers. Elsewhere the client commands read stores, so the same code has to compile there.

use std::io;
use std::path::Path;

#[cfg(unix)]
pub use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};

/// A connection to a Unix socket.
#[cfg(unix)]
pub use tokio::net::UnixStream;

#[cfg(windows)]
pub use self::windows::{DirBuilderExt, FileExt, OpenOptionsExt, UnixStream};

/// Connects to the Unix socket at `path`.
///
/// # Errors
/// If nothing listens there, and always on Windows.
pub async fn connect(path: &Path) -> io::Result<UnixStream> {
    #[cfg(unix)]
    return UnixStream::connect(path).await;
    #[cfg(windows)]
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!("the Unix socket {} needs Linux or macOS", path.display()),
    ))
}

#[cfg(windows)]
mod windows {
    use std::fs::{DirBuilder, File, OpenOptions};
    use std::io;
    use std::os::windows::fs::FileExt as _;

    /// A placeholder, because connecting always fails on Windows.
    pub type UnixStream = tokio::io::Empty;

    /// Windows has no modes. A new directory inherits the access rules of its parent.
    pub trait DirBuilderExt {
        /// Changes nothing.
        fn mode(&mut self, _: u32) -> &mut Self {
            self
        }
    }

    impl DirBuilderExt for DirBuilder {}

    /// Windows has no modes. A new file inherits the access rules of its directory.
    pub trait OpenOptionsExt {
        /// Changes nothing.
        fn mode(&mut self, _: u32) -> &mut Self {
            self
        }
    }

    impl OpenOptionsExt for OpenOptions {}

    /// As on Unix, except that the calls move the file's position.
    pub trait FileExt {
        /// Fills `out` from `offset` on.
        fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()>;

        /// Writes `data` from `offset` on.
        fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    }

    impl FileExt for File {
        fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
            let length = out.len();
            repeat(length, io::ErrorKind::UnexpectedEof, |done| {
                self.seek_read(&mut out[done..], offset + done as u64)
            })
        }

        fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
            repeat(data.len(), io::ErrorKind::WriteZero, |done| {
                self.seek_write(&data[done..], offset + done as u64)
            })
        }
    }

    /// Calls `step` with the number of bytes transferred so far, until they reach `length`. A step that
    /// transfers nothing fails with `stall`.
    fn repeat(
        length: usize,
        stall: io::ErrorKind,
        mut step: impl FnMut(usize) -> io::Result<usize>,
    ) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            match step(done)? {
                0 => return Err(stall.into()),
                count => done += count,
            }
        }
        Ok(())
    }
}
