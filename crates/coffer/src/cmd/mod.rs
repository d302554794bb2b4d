//! One file for each command.

mod apiserver;
mod audit;
mod backup;
mod config;
mod demo;
mod generate;
mod inspect;
mod keys;
mod kms_plugin;
mod monitor;
mod node;
mod operator;
mod providers;
mod restart;
mod restarter;
pub(crate) mod rotate;
mod run;
mod store;
mod stored;
mod sync;
mod template;
mod trace;
mod ui;
mod up;
mod watch;

use crate::cli::{Cli, Command};
use crate::exit::{Exit, Failure};

/// Runs the command that the user named.
pub(crate) async fn run(cli: Cli) -> Result<Exit, Failure> {
    match cli.command {
        Command::Demo(flags) => demo::run(&cli.global, &flags).await,
        Command::Up(flags) => up::run(&flags).await,
        Command::Apiserver(flags) => apiserver::run(&flags).await,
        Command::Operator(flags) => operator::run(&cli.global, &flags).await,
        Command::Webhook(flags) => operator::webhook::run(&cli.global, &flags).await,
        Command::Certcontroller(flags) => operator::certcontroller::run(&cli.global, &flags).await,
        Command::Providers => providers::run(&cli.global),
        Command::Store(command) => store::run(&cli.global, &command).await,
        Command::Node(flags) => node::run(&cli.global, &flags).await,
        Command::Run(flags) => run::run(&cli.global, &flags).await,
        Command::Trace(flags) => trace::run(&cli.global, &flags).await,
        Command::Restart(flags) => restart::run(&cli.global, &flags).await,
        Command::Rotate(flags) => rotate::run(&cli.global, &flags).await,
        Command::Refresh(flags) => rotate::refresh::run(&cli.global, &flags).await,
        Command::Restarter(flags) => restarter::run(&cli.global, &flags).await,
        Command::Monitor(flags) => monitor::run(&cli.global, &flags).await,
        Command::Ui(flags) => ui::run(&cli.global, &flags).await,
        Command::Keys(command) => keys::run(&cli.global, &command.command).await,
        Command::Sync(command) => sync::run(&cli.global, &command).await,
        Command::Audit(flags) => audit::run(&cli.global, &flags).await,
        Command::Inspect(flags) => inspect::run(&cli.global, &flags).await,
        Command::Snapshot(command) => backup::snapshot(&cli.global, &command).await,
        Command::Defrag(flags) => backup::defrag(&cli.global, &flags).await,
        Command::KmsPlugin(flags) => kms_plugin::run(&flags).await,
        Command::Watch(flags) => watch::run(&flags).await,
        Command::Template(flags) => template::run(&cli.global, &flags),
        Command::Config(command) => config::run(&command.command),
        Command::Version { .. } => generate::version(&cli.global),
        Command::Completion { shell } => generate::completion(shell),
        Command::Man { command } => generate::man(&command),
    }
}
