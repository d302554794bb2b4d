//! The command's process and its signals.
//!
//! With a controlling terminal it shares Coffer's process group, so that input and job control work. Otherwise
//! it leads its own group, so that the signals which end it also reach its children. A restart ends them in either case.

use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::StreamExt;
use futures::stream::{BoxStream, poll_fn, select_all};
use rustix::process::{
    Pid, Signal, WaitOptions, getpgrp, kill_process, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::signal::unix::{SignalKind, signal};

use super::descendants::{self, Descendant};

/// The signals that request the end of the command. They go to its whole process group, if it leads one.
pub(super) const ENDING: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// The other signals that are forwarded. They go only to the command itself.
const NOTIFYING: [Signal; 5] = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::ALARM, Signal::WINCH];
/// The signals that a terminal sends to its whole foreground process group.
const FROM_TERMINAL: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];
/// How often a process group is checked for remaining members.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Catches the signals to forward. Those that are ignored, as under `nohup`, stay ignored for the command too.
pub(super) fn signals() -> io::Result<BoxStream<'static, Signal>> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let is_ignored = |number: &Signal| mask.unwrap_or(0) & (1 << (number.as_raw() - 1)) != 0;

    let mut streams = Vec::new();
    for number in ENDING.into_iter().chain(NOTIFYING).filter(|number| !is_ignored(number)) {
        let mut caught = signal(SignalKind::from_raw(number.as_raw()))?;
        streams.push(poll_fn(move |context| caught.poll_recv(context)).map(move |()| number).boxed());
    }
    Ok(select_all(streams).boxed())
}

pub(super) struct Child {
    process: tokio::process::Child,
    terminal: Option<File>,
    /// The process group, if the command leads one.
    group: Option<Pid>,
    /// Without such a group, the processes of the command that a restart has signalled.
    stopped: Vec<Descendant>,
}

impl Child {
    pub(super) fn spawn(command: tokio::process::Command) -> io::Result<Self> {
        Self::spawn_in(File::open("/dev/tty").ok(), command)
    }

    fn spawn_in(terminal: Option<File>, mut command: tokio::process::Command) -> io::Result<Self> {
        if terminal.is_none() {
            command.process_group(0);
        }
        let process = command.spawn()?;
        Ok(Self {
            group: pid(&process).filter(|_| terminal.is_none()),
            process,
            terminal,
            stopped: Vec::new(),
        })
    }

    /// Waits for the exit code, which is 128 plus the signal's number if a signal ended the command. With
    /// `whole_group`, it also waits for the command's other processes. It is safe to cancel.
    pub(super) async fn wait(&mut self, whole_group: bool, clock: &dyn Clock) -> io::Result<i32> {
        let status = self.process.wait().await?;
        while let Some(group) =
            self.group.filter(|group| whole_group && test_kill_process_group(*group).is_ok())
        {
            // As a container's first process, Coffer inherits the orphans and must reap them.
            let _ = waitpgid(group, WaitOptions::NOHANG);
            clock.sleep(POLL_INTERVAL).await;
        }
        while whole_group && self.stopped.iter().any(Descendant::is_running) {
            clock.sleep(POLL_INTERVAL).await;
        }
        Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)))
    }

    /// Passes a signal on, unless the terminal has delivered it already.
    pub(super) fn forward(&self, signal: Signal) {
        let foreground = self
            .terminal
            .as_ref()
            .is_some_and(|terminal| rustix::termios::tcgetpgrp(terminal) == Ok(getpgrp()));
        if !(foreground && FROM_TERMINAL.contains(&signal)) {
            self.send(signal);
        }
    }

    /// Sends `signal` to the command and to the processes that it has started, which have its old values too.
    pub(super) fn stop(&mut self, signal: Signal) {
        if self.group.is_none() {
            self.stopped.retain(Descendant::is_running);
            let roots = self.stopped.iter().map(|it| it.pid).chain(pid(&self.process)).collect();
            let mut found = descendants::of(roots);
            found.retain(|it| !self.stopped.contains(it));
            self.stopped.extend(found);
        }
        self.send(signal);
        for process in &self.stopped {
            // It may have ended since.
            let _ = kill_process(process.pid, signal);
        }
    }

    fn send(&self, signal: Signal) {
        let sent = match self.group.filter(|_| !NOTIFYING.contains(&signal)) {
            Some(group) => kill_process_group(group, signal),
            None => pid(&self.process).map_or(Ok(()), |pid| kill_process(pid, signal)),
        };
        if let Err(error) = sent {
            tracing::warn!(%error, "cannot signal the command");
        }
    }
}

/// Returns the ID of `process`, or `None` once it has been reaped.
fn pid(process: &tokio::process::Child) -> Option<Pid> {
    Pid::from_raw(process.id()?.cast_signed())
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use coffer_runtime::clock::SystemClock;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_restart_in_a_terminal_ends_the_program_behind_a_wrapper() {
        let mut wrapper = tokio::process::Command::new("/bin/sh");
        wrapper.args(["-c", "/bin/sh -c 'printf s; exec sleep 600'; true"]).stdout(Stdio::piped());
        let mut child = Child::spawn_in(File::open("/dev/null").ok(), wrapper).unwrap();
        let mut output = child.process.stdout.take().unwrap();
        assert_eq!(output.read_u8().await.unwrap(), b's');

        child.stop(Signal::TERM);
        assert_eq!(child.stopped.len(), 1);
        assert_eq!(child.wait(true, &SystemClock::new()).await.unwrap(), 143);
        assert_eq!(output.read(&mut [0]).await.unwrap(), 0, "no process has the pipe any more");
    }
}
