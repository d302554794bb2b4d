//! Carries a Kubernetes Secret through its whole life: the command line.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "the flags and helpers of servers stay"))]

mod cli;
mod client;
mod cmd;
mod config_files;
mod environment;
mod exit;
mod listen;
mod logging;
mod manifests;
#[cfg(target_os = "linux")]
mod open_files;
mod print;
mod server_settings;
mod signals;
mod vault;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use cli::Command;
use exit::Failure;

/// Room of each thread's stack: rules in CEL may nest 250 deep, and each depth takes several calls.
const THREAD_STACK: usize = 16 * 1024 * 1024;
/// How long the operator's exit waits for blocking tasks, such as a DNS lookup or a store's key derivation.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    // The first thread has only 1 MiB of stack there.
    if cfg!(windows)
        && let Ok(thread) = std::thread::Builder::new().stack_size(THREAD_STACK).spawn(run)
    {
        return thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    run()
}

fn run() -> ExitCode {
    // clap ends the process itself: with 0 after --help, with 2 on wrong usage.
    let cli = cli::shared::parse();
    // The demo provokes failures, and explains them in its own words.
    let is_quiet = matches!(cli.command, cli::Command::Demo(_)) && cli.global.verbose == 0;
    let level = if is_quiet { Some("error") } else { cli.command.log_level() };
    logging::start(cli.global.verbose, level, cli.command.log_json());
    #[cfg(target_os = "linux")]
    open_files::raise_limit(&cli.command);
    // The one provider of TLS and crypto in this process; a second call would only fail.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = match runtime.enable_all().thread_stack_size(THREAD_STACK).build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&Failure::problem(format!("cannot start: {error}"))),
    };
    let timeout = blocking_timeout(&cli.command);
    let result = runtime.block_on(cmd::run(cli));
    runtime.block_on(coffer_control_plane::store::close_embedded());
    let code = match result {
        Ok(exit) => exit.into(),
        Err(failure) => report(&failure),
    };
    end(runtime, timeout);
    code
}

/// `None` for the commands whose blocking tasks may be writing files.
fn blocking_timeout(command: &Command) -> Option<Duration> {
    matches!(command, Command::Operator(_) | Command::Webhook(_) | Command::Certcontroller(_))
        .then_some(BLOCKING_TIMEOUT)
}

fn end(runtime: tokio::runtime::Runtime, timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => runtime.shutdown_timeout(timeout),
        None => drop(runtime),
    }
}

fn report(failure: &Failure) -> ExitCode {
    logging::message(tracing::Level::ERROR, &format!("coffer: {failure}"));
    failure.exit.into()
}

/// Writes to standard output; a reader that has gone away is no failure.
pub(crate) fn put(text: &str) -> Result<(), Failure> {
    put_bytes(text.as_bytes())
}

/// Writes a secret to standard output, because the user asked for it.
pub(crate) fn put_secret(secret: &coffer_types::SecretBytes) -> Result<(), Failure> {
    put_bytes(secret.expose())
}

fn put_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::problem(format!("cannot write the output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Tells the user something that is not the command's output.
pub(crate) fn say(text: &str) {
    logging::message(tracing::Level::INFO, text);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use clap::Parser as _;

    use super::*;

    #[test]
    fn the_operator_exits_while_a_blocking_task_runs() {
        let timeout = |name| blocking_timeout(&cli::Cli::try_parse_from(["coffer", name]).unwrap().command);
        assert_eq!(timeout("up"), None);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let ((start, started), (release, released)) = (mpsc::channel::<()>(), mpsc::channel::<()>());
        runtime.spawn_blocking(move || {
            start.send(()).unwrap();
            released.recv_timeout(Duration::from_secs(120))
        });
        started.recv().unwrap();
        end(runtime, timeout("operator"));
        assert!(release.send(()).is_ok(), "the exit waited for the task");
    }
}
