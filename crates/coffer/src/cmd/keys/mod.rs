//! `coffer keys …`.

mod change;
pub(crate) mod cluster;
mod derive;
mod doctor;
mod export;
pub(crate) mod flags;
mod init;
pub(crate) mod key_files;
mod migrate;
pub(crate) mod output;
mod recover;
pub(crate) mod root;
pub(crate) mod serve;

use cluster::Cluster;

use self::flags::KeysSubcommand;
use self::flags::rotation::Root;
use crate::exit::{Exit, Failure};
use crate::flags::Global;

/// Runs one of the commands about keys.
pub(crate) async fn run(global: &Global, command: &KeysSubcommand) -> Result<Exit, Failure> {
    forbid_core_dumps()?;
    let cluster = Cluster::connect(global);
    match command {
        KeysSubcommand::Init(flags) => init::run(&cluster.await?, flags).await,
        KeysSubcommand::Run(flags) => serve::manager(cluster.await?, flags).await,
        KeysSubcommand::Agent(flags) => serve::agent(cluster.await?, flags).await,
        KeysSubcommand::Status(flags) => cluster.await?.status(flags).await,
        KeysSubcommand::Plan => change::plan(&cluster.await?).await,
        KeysSubcommand::Rotate(flags) => change::rotate(&cluster.await?, flags).await,
        KeysSubcommand::Approve(flags) => change::approve(&cluster.await?, flags).await,
        KeysSubcommand::Rollback(flags) => change::rollback(&cluster.await?, flags).await,
        KeysSubcommand::Pause(flags) => change::pause(&cluster.await?, flags, true).await,
        KeysSubcommand::Resume(flags) => change::pause(&cluster.await?, flags, false).await,
        KeysSubcommand::History => cluster.await?.history().await,
        KeysSubcommand::Doctor(flags) => doctor::run(&cluster.await?, flags).await,
        KeysSubcommand::Export(flags) => export::run(global, flags).await,
        KeysSubcommand::Recover(flags) => recover::run(global, flags),
        KeysSubcommand::Root(Root::Create(flags)) => root::create(&cluster.await?, flags).await,
        KeysSubcommand::Root(Root::Check(flags)) => root::check(global, flags).await,
        KeysSubcommand::Derive(flags) => derive::run(global, flags),
        KeysSubcommand::Migrate(flags) => migrate::run(global, flags).await,
    }
}

/// Disables core dumps, so that a crash writes no key to disk. The size limit alone does not stop a dump that is piped
/// to a program.
#[cfg(target_os = "linux")]
pub(super) fn forbid_core_dumps() -> Result<(), Failure> {
    use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};

    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })
        .and_then(|()| set_dumpable_behavior(DumpableBehavior::NotDumpable))
        .map_err(|error| Failure::problem(format!("cannot disable core dumps: {error}")))
}

#[cfg(not(target_os = "linux"))]
fn forbid_core_dumps() -> Result<(), Failure> {
    Err(Failure::needs_linux())
}
