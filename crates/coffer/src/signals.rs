//! Turns Ctrl-C and SIGTERM into a graceful shutdown.

#[cfg(unix)]
use tokio::signal::unix::{Signal as Interrupt, Signal as Terminate, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak as Terminate, CtrlC as Interrupt, ctrl_break, ctrl_c};

use crate::exit::{Exit, Failure};
use crate::print::say;

/// A listener for Ctrl-C and SIGTERM. Once it has been created, those signals no longer end the process.
pub(crate) struct Signals {
    interrupt: Interrupt,
    terminate: Terminate,
}

impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn listen() -> Result<Self, Failure> {
        #[cfg(unix)]
        let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
        #[cfg(windows)]
        let (interrupt, terminate) = (ctrl_c(), ctrl_break());
        let failed = |error| Failure::problem(format!("cannot listen to signals: {error}"));
        Ok(Self { interrupt: interrupt.map_err(failed)?, terminate: terminate.map_err(failed)? })
    }

    /// Waits for a signal, and reports that the process is stopping. A second signal then ends the process at once.
    pub(crate) async fn shutdown_requested(&mut self) {
        self.next().await;
        let again = Self::listen();
        say("coffer: stopping; press Ctrl-C again to exit immediately");
        if let Ok(mut again) = again {
            tokio::spawn(async move {
                again.next().await;
                end_at_once();
            });
        }
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Reports that a graceful shutdown has finished.
pub(crate) fn ended() {
    say("coffer: stopped");
}

#[expect(clippy::exit, reason = "whatever still runs is what the user does not want to wait for")]
fn end_at_once() {
    say(
        "coffer: exited immediately; if pods ran, their Secret files may remain on the tmpfs until the next start with this directory",
    );
    std::process::exit(i32::from(Exit::Problem as u8));
}
