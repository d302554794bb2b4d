//! Unmounts a tmpfs that a process may still be using.
//!
//! | attempt | result | next step |
//! |---|---|---|
//! | any | unmounted | none |
//! | before the last | busy | wait, twice as long each time, and try again |
//! | the last | busy | wipe the remaining files, detach lazily, and report the processes that hold the mount |
//! | any | another error | return the error |

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coffer_types::time::Clock;

use super::holders::Holder;
use super::mounter::Mounter;
use crate::files::wipe;

/// How often unmounting is tried before a busy mount is detached. The pauses add up to 1.5 seconds.
const ATTEMPTS: u32 = 5;
/// The pause between the first and the second attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// A mount that stayed busy and was detached. The kernel frees it when no process uses it any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detached {
    /// The former mount point.
    pub path: PathBuf,
    /// The processes that kept the mount busy.
    pub holders: Vec<Holder>,
}

impl fmt::Display for Detached {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} was busy after {ATTEMPTS} attempts to unmount it: its Secret files were wiped and it was detached; ",
            self.path.display()
        )?;
        if self.holders.is_empty() {
            return formatter.write_str("the process that uses it is unknown");
        }
        let holders: Vec<String> =
            self.holders.iter().map(|holder| format!("process {} ({})", holder.pid, holder.name)).collect();
        write!(formatter, "it goes when {} let it go", holders.join(", "))
    }
}

/// The step that follows an attempt to unmount.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Done,
    Again(Duration),
    Detach,
    Fail,
}

/// Chooses the step after an attempt to unmount. A busy mount is retried with a doubling delay, and detached after the
/// last attempt. Attempts are counted from 1.
fn next(attempt: u32, outcome: Result<(), io::ErrorKind>) -> Next {
    match outcome {
        Ok(()) => Next::Done,
        Err(io::ErrorKind::ResourceBusy) if attempt < ATTEMPTS => {
            Next::Again(FIRST_PAUSE.saturating_mul(1 << (attempt - 1)))
        }
        Err(io::ErrorKind::ResourceBusy) => Next::Detach,
        Err(_) => Next::Fail,
    }
}

/// Unmounts `path`. If it stays busy, this wipes its files, detaches it, and returns the processes that hold it.
pub async fn unmount(mounter: &dyn Mounter, clock: &dyn Clock, path: &Path) -> io::Result<Option<Detached>> {
    for attempt in 1.. {
        let outcome = mounter.unmount(path);
        match next(attempt, outcome.as_ref().copied().map_err(io::Error::kind)) {
            Next::Done => return Ok(None),
            Next::Again(pause) => clock.sleep(pause).await,
            Next::Detach => break,
            Next::Fail => return outcome.map(|()| None),
        }
    }

    let holders = mounter.holders(path);
    // A holder keeps its access to a detached mount indefinitely, so no content may be left in it.
    wipe(path)?;
    mounter.detach(path)?;
    Ok(Some(Detached { path: path.to_owned(), holders }))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use coffer_sim::clock::SimClock;
    use parking_lot::Mutex;

    use super::*;
    use crate::files::wipe_and_remove;

    #[test]
    fn every_attempt_has_one_next_step() {
        use io::ErrorKind::{PermissionDenied, ResourceBusy};
        for attempt in 1..=ATTEMPTS {
            assert_eq!(next(attempt, Ok(())), Next::Done);
            assert_eq!(next(attempt, Err(PermissionDenied)), Next::Fail);
            let busy = next(attempt, Err(ResourceBusy));
            let expected = [100, 200, 400, 800].get(attempt as usize - 1);
            match expected {
                Some(pause) => assert_eq!(busy, Next::Again(Duration::from_millis(*pause))),
                None => assert_eq!(busy, Next::Detach),
            }
        }
    }

    /// A mounter whose first `attempts` unmounts fail with `error`, and which logs its calls.
    struct Busy {
        attempts: Mutex<u32>,
        error: io::ErrorKind,
        log: Mutex<Vec<String>>,
    }

    impl Mounter for Busy {
        fn mount_tmpfs(&self, _: &Path, _: u64) -> io::Result<()> {
            Ok(())
        }

        fn unmount(&self, _: &Path) -> io::Result<()> {
            self.log.lock().push("unmount".to_owned());
            let mut left = self.attempts.lock();
            if *left == 0 {
                return Ok(());
            }
            *left -= 1;
            Err(self.error.into())
        }

        fn detach(&self, path: &Path) -> io::Result<()> {
            let sizes: Vec<u64> = file_sizes(path);
            self.log.lock().push(format!("detach, files of {sizes:?} bytes"));
            Ok(())
        }

        fn holders(&self, _: &Path) -> Vec<Holder> {
            self.log.lock().push("holders".to_owned());
            vec![Holder { pid: 42, name: "scanner".to_owned() }]
        }

        fn in_memory(&self, _: &Path) -> io::Result<bool> {
            Ok(true)
        }

        fn is_mount_point(&self, _: &Path) -> io::Result<bool> {
            Ok(true)
        }
    }

    fn file_sizes(path: &Path) -> Vec<u64> {
        let mut sizes = Vec::new();
        for entry in std::fs::read_dir(path).expect("a directory").flatten() {
            let metadata = entry.metadata().expect("metadata");
            if metadata.is_dir() {
                sizes.extend(file_sizes(&entry.path()))
            } else {
                sizes.push(metadata.len())
            }
        }
        sizes
    }

    /// Unmounts through a [`Busy`] mounter, and returns the result, the mounter's log and the simulated time
    /// that has passed.
    async fn run(
        attempts: u32,
        error: io::ErrorKind,
    ) -> (io::Result<Option<Detached>>, Vec<String>, Duration) {
        let mount = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(mount.path().join("late")).expect("made");
        std::fs::write(mount.path().join("late/password"), "hunter2").expect("written");
        let busy = Busy { attempts: Mutex::new(attempts), error, log: Mutex::default() };

        let clock = SimClock::default();
        let done = {
            let done = unmount(&busy, &clock, mount.path());
            tokio::pin!(done);
            loop {
                tokio::select! {
                    biased;
                    done = &mut done => break done,
                    () = tokio::task::yield_now() => {
                        if let Some(due) = clock.next_wake() {
                            clock.advance(due - clock.monotonic());
                        }
                    }
                }
            }
        };
        (done, busy.log.into_inner(), clock.monotonic())
    }

    #[tokio::test]
    async fn a_busy_mount_is_wiped_and_detached_and_its_holder_is_reported() {
        let (done, log, waited) = run(0, io::ErrorKind::ResourceBusy).await;
        assert_eq!(
            (done.expect("unmounted"), log, waited),
            (None, vec!["unmount".to_owned()], Duration::ZERO)
        );

        // A mount that is released before the last attempt is unmounted normally.
        let (done, log, waited) = run(ATTEMPTS - 1, io::ErrorKind::ResourceBusy).await;
        assert_eq!(done.expect("unmounted"), None);
        assert_eq!((log, waited), (vec!["unmount".to_owned(); 5], Duration::from_millis(1_500)));

        // A mount that is never released is wiped and detached.
        let (done, log, _) = run(u32::MAX, io::ErrorKind::ResourceBusy).await;
        let detached = done.expect("detached").expect("told");
        assert_eq!(log[..5], vec!["unmount".to_owned(); 5]);
        assert_eq!(log[5..], ["holders", "detach, files of [0] bytes"]);
        let text = detached.to_string();
        assert!(text.ends_with("it goes when process 42 (scanner) let it go"), "{text}");
        assert!(text.contains("busy after 5 attempts"), "{text}");

        let (done, log, _) = run(1, io::ErrorKind::PermissionDenied).await;
        assert_eq!(done.expect_err("refused").kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(log, ["unmount"]);
    }

    /// A process that has a file open reads nothing from it after the wipe, even if the file is read-only.
    #[test]
    fn an_open_file_is_empty_after_the_wipe() {
        use std::os::unix::fs::PermissionsExt as _;
        let base = tempfile::tempdir().expect("a directory");
        let volume = base.path().join("volume");
        std::fs::create_dir(&volume).expect("made");
        let file = volume.join("password");
        std::fs::write(&file, "hunter2").expect("written");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o400)).expect("read-only");
        let mut open = std::fs::File::open(&file).expect("open");

        wipe_and_remove(&volume).expect("wiped");
        let mut read = String::new();
        open.read_to_string(&mut read).expect("read");
        assert_eq!(read, "");
        assert!(!volume.exists());
    }
}
