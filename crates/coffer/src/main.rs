//! Carries a Kubernetes Secret through its whole life: the command line.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "the flags and helpers of servers stay"))]

mod cli;
mod client;
mod cmd;
mod config_files;
mod environment;
mod exit;
mod flags;
mod listen;
mod logging;
mod notices;
#[cfg(target_os = "linux")]
mod open_files;
mod print;
mod process;
mod signals;
mod stored;
mod vault;

use std::process::ExitCode;
use std::time::Duration;

use cli::Command;
use exit::Failure;

/// The stack size of each thread. CEL rules may nest 250 levels deep, and each level takes several calls.
const THREAD_STACK_BYTES: usize = 16 * 1024 * 1024;
/// How long the operator's exit waits for blocking tasks, such as a DNS lookup or a store's key derivation.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    // On Windows, the main thread has only 1 MiB of stack.
    if cfg!(windows)
        && let Ok(thread) = std::thread::Builder::new().stack_size(THREAD_STACK_BYTES).spawn(run)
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
    // Selects the process's crypto provider. This fails only if one is already installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = match runtime.enable_all().thread_stack_size(THREAD_STACK_BYTES).build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&Failure::problem(format!("cannot start: {error}"))),
    };

    let timeout = blocking_timeout(&cli.command);
    let result = runtime.block_on(cli::dispatch::run(cli));
    runtime.block_on(coffer_control_plane::store::close_embedded());
    let code = match result {
        Ok(exit) => exit.into(),
        Err(failure) => report(&failure),
    };
    shut_down(runtime, timeout);
    code
}

/// Returns how long the exit waits for blocking tasks, or `None` to wait until they end, as they may be writing files.
fn blocking_timeout(command: &Command) -> Option<Duration> {
    matches!(command, Command::Operator(_) | Command::Webhook(_) | Command::Certcontroller(_))
        .then_some(BLOCKING_TIMEOUT)
}

/// Shuts the runtime down, and waits at most `timeout` for its blocking tasks.
fn shut_down(runtime: tokio::runtime::Runtime, timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => runtime.shutdown_timeout(timeout),
        None => drop(runtime),
    }
}

/// Prints `failure` to standard error, and returns its exit code.
fn report(failure: &Failure) -> ExitCode {
    logging::message(tracing::Level::ERROR, &format!("coffer: {failure}"));
    failure.exit.into()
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
        let (start, started) = mpsc::channel::<()>();
        let (release, released) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || {
            start.send(()).unwrap();
            released.recv_timeout(Duration::from_secs(120))
        });
        started.recv().unwrap();

        shut_down(runtime, timeout("operator"));
        assert!(release.send(()).is_ok(), "the exit waited for the task");
    }
}
