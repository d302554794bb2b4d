//! Ctrl-C and SIGTERM.

#[cfg(unix)]
use tokio::signal::unix::{Signal as Interrupt, Signal as Terminate, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak as Terminate, CtrlC as Interrupt, ctrl_break, ctrl_c};

use crate::exit::{Exit, Failure};
use crate::say;

/// Ctrl-C and SIGTERM, which end nothing by themselves from when this is made.
pub(crate) struct Signals {
    interrupt: Interrupt,
    terminate: Terminate,
}

impl Signals {
    /// Listens.
    pub(crate) fn listen() -> Result<Self, Failure> {
        #[cfg(unix)]
        let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
        #[cfg(windows)]
        let (interrupt, terminate) = (ctrl_c(), ctrl_break());
        let failed = |error| Failure::problem(format!("cannot listen to signals: {error}"));
        Ok(Self { interrupt: interrupt.map_err(failed)?, terminate: terminate.map_err(failed)? })
    }

    /// Completes when the user or the system asks the process to end, and says so. When it is asked once
    /// more, the process ends at once.
    pub(crate) async fn asked_to_end(&mut self) {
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

/// Says that what was asked to end has ended.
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
