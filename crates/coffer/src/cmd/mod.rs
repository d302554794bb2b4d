//! One file for each command.

#[cfg(target_os = "linux")]
mod apiserver;
mod audit;
#[cfg(target_os = "linux")]
mod backup;
mod check;
mod config;
#[cfg(target_os = "linux")]
mod demo;
mod generate;
mod import;
mod inspect;
mod keys;
#[cfg(target_os = "linux")]
mod kms_plugin;
mod monitor;
#[cfg(target_os = "linux")]
mod node;
mod operator;
mod providers;
mod restart;
mod restarter;
pub(crate) mod rotate;
#[cfg(target_os = "linux")]
mod run;
mod setup;
mod store;
mod stored;
#[cfg(target_os = "linux")]
mod sync;
mod template;
mod trace;
mod ui;
#[cfg(target_os = "linux")]
mod up;
#[cfg(target_os = "linux")]
mod watch;

use crate::cli::{Cli, Command};
use crate::exit::{Exit, Failure};

/// Runs the command that the user named.
pub(crate) async fn run(cli: Cli) -> Result<Exit, Failure> {
    match cli.command {
        #[cfg(target_os = "linux")]
        Command::Demo(flags) => demo::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Up(flags) => up::run(&flags).await,
        #[cfg(target_os = "linux")]
        Command::Apiserver(flags) => apiserver::run(&flags).await,
        Command::Operator(flags) => operator::run(&cli.global, &flags).await,
        Command::Webhook(flags) => operator::webhook::run(&cli.global, &flags).await,
        Command::Certcontroller(flags) => operator::certcontroller::run(&cli.global, &flags).await,
        Command::Providers => providers::run(&cli.global),
        Command::Store(command) => store::run(&cli.global, &command).await,
        #[cfg(target_os = "linux")]
        Command::Node(flags) => node::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Run(flags) => run::run(&cli.global, &flags).await,
        Command::Import(flags) => import::run(&cli.global, &flags).await,
        Command::Check(flags) => check::run(&cli.global, &flags).await,
        Command::Trace(flags) => trace::run(&cli.global, &flags).await,
        Command::Restart(flags) => restart::run(&cli.global, &flags).await,
        Command::Setup(flags) => setup::run(&cli.global, &flags).await,
        Command::Rotate(flags) => rotate::run(&cli.global, &flags).await,
        Command::Refresh(flags) => rotate::refresh::run(&cli.global, &flags).await,
        Command::Restarter(flags) => restarter::run(&cli.global, &flags).await,
        Command::Monitor(flags) => monitor::run(&cli.global, &flags).await,
        Command::Ui(flags) => ui::run(&cli.global, &flags).await,
        Command::Keys(command) => keys::run(&cli.global, &command.command).await,
        #[cfg(target_os = "linux")]
        Command::Sync(command) => sync::run(&cli.global, &command).await,
        Command::Audit(flags) => audit::run(&cli.global, &flags).await,
        Command::Inspect(flags) => inspect::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Snapshot(command) => backup::snapshot(&cli.global, &command).await,
        #[cfg(target_os = "linux")]
        Command::Defrag(flags) => backup::defrag(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::KmsPlugin(flags) => kms_plugin::run(&flags).await,
        #[cfg(target_os = "linux")]
        Command::Watch(flags) => watch::run(&flags).await,
        Command::Template(flags) => template::run(&cli.global, &flags),
        Command::Config(command) => config::run(&command.command),
        Command::Version { .. } => generate::version(&cli.global),
        Command::Completion { shell } => generate::completion(shell),
        Command::Man { command } => generate::man(&command),
        #[cfg(not(target_os = "linux"))]
        _ => Err(Failure::needs_linux()),
    }
}
