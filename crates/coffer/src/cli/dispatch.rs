//! Runs the command that the user named.

use super::{Cli, Command, generate};
use crate::cmd;
use crate::exit::{Exit, Failure};

pub(crate) async fn run(cli: Cli) -> Result<Exit, Failure> {
    match cli.command {
        #[cfg(target_os = "linux")]
        Command::Demo(flags) => cmd::demo::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Up(flags) => cmd::up::run(&flags).await,
        #[cfg(target_os = "linux")]
        Command::Apiserver(flags) => cmd::apiserver::run(&flags).await,
        Command::Operator(flags) => cmd::operator::run(&cli.global, &flags).await,
        Command::Webhook(flags) => cmd::operator::webhook::run(&cli.global, &flags).await,
        Command::Certcontroller(flags) => cmd::operator::certcontroller::run(&cli.global, &flags).await,
        Command::Providers => cmd::providers::run(&cli.global),
        Command::Store(command) => cmd::store::run(&cli.global, &command).await,
        #[cfg(target_os = "linux")]
        Command::Node(flags) => cmd::node::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Run(flags) => cmd::run::run(&cli.global, &flags).await,
        Command::Import(flags) => cmd::import::run(&cli.global, &flags).await,
        Command::Check(flags) => cmd::check::run(&cli.global, &flags).await,
        Command::Credentials(flags) => cmd::credentials::run(&cli.global, &flags).await,
        Command::Trace(flags) if flags.older_than.is_some() => {
            cmd::credentials::run_for_trace(&cli.global, &flags).await
        }
        Command::Trace(flags) => cmd::trace::run(&cli.global, &flags).await,
        Command::Restart(flags) => cmd::restart::run(&cli.global, &flags).await,
        Command::Setup(flags) => cmd::setup::run(&cli.global, &flags).await,
        Command::Rotate(flags) => cmd::rotate::run(&cli.global, &flags).await,
        Command::Refresh(flags) => cmd::rotate::refresh::run(&cli.global, &flags).await,
        Command::Restarter(flags) => cmd::restarter::run(&cli.global, &flags).await,
        Command::Monitor(flags) => cmd::monitor::run(&cli.global, &flags).await,
        Command::Ui(flags) => cmd::ui::run(&cli.global, &flags).await,
        Command::Keys(command) => cmd::keys::run(&cli.global, &command.command).await,
        #[cfg(target_os = "linux")]
        Command::Sync(command) => cmd::sync::run(&cli.global, &command).await,
        Command::Audit(flags) => cmd::audit::run(&cli.global, &flags).await,
        Command::Inspect(flags) => cmd::inspect::run(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::Snapshot(command) => cmd::backup::snapshot(&cli.global, &command).await,
        #[cfg(target_os = "linux")]
        Command::Defrag(flags) => cmd::backup::defrag(&cli.global, &flags).await,
        #[cfg(target_os = "linux")]
        Command::KmsPlugin(flags) => cmd::kms_plugin::run(&flags).await,
        #[cfg(target_os = "linux")]
        Command::Watch(flags) => cmd::watch::run(&flags).await,
        Command::Template(flags) => cmd::template::run(&cli.global, &flags),
        Command::Config(command) => cmd::config::run(&command.command),
        Command::Version { .. } => generate::version(&cli.global),
        Command::Completion { shell } => generate::completion(shell),
        Command::Man { command } => generate::man(&command),
        #[cfg(not(target_os = "linux"))]
        _ => Err(Failure::needs_linux()),
    }
}
