//! `coffer demo`: delivers and rotates a credential step by step, in a temporary cluster.

mod dr;
pub(crate) mod flags;
mod service;
mod story;

use std::path::{Path, PathBuf};

use coffer_runtime::clock::SystemClock;
use coffer_types::SecretBytes;
use coffer_types::terminal::{Paint, quote};
use coffer_types::time::Clock;

use self::flags::Demo;
use self::service::Service;
use self::story::Story;
use crate::cmd::ui;
use crate::cmd::up::{LocalCluster, LocalClusterOptions};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::flags::storage::EtcdFlags;
use crate::print::{self, put};
use crate::signals::{self, Signals};
use crate::vault::Vault;

const NAMESPACE: &str = "default";
const NODE: &str = "coffer";

/// Runs the demo. Unless `--once` is set, its cluster keeps running until Ctrl-C.
pub(crate) async fn run(global: &Global, flags: &Demo) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let directory = EmptyDirectory::choose(flags.data_dir.as_deref())?;
    // With a Vault or OpenBao, the demo rotates a password in it instead of the built-in service's token.
    let vault = match (&flags.vault_addr, &flags.vault_token_file) {
        (Some(address), Some(file)) => Some(Vault::new(address, read_token(file)?)?),
        _ => None,
    };
    let clock = SystemClock::new();
    let started = clock.monotonic();
    let mut narrator = Narrator { paint: print::paint(global.color), step: 0 };

    // `--dr` runs the other demo instead: disaster recovery with two sites.
    if flags.dr {
        let outcome =
            Box::pin(dr::run(global, &mut narrator, &directory.path, flags.once, &mut signals)).await;
        directory.remove();
        return outcome.map(|()| Exit::Done);
    }

    narrator.step("Everything starts in one process: API server, operator, node, keys")?;
    let service = Service::start().await?;
    let options = cluster_options(&directory.path);
    let cluster = match LocalCluster::start_unless_interrupted(options, &mut signals).await {
        Ok(Some(cluster)) => cluster,
        ended => {
            directory.remove();
            return ended.and(Err(interrupted()));
        }
    };

    // The story is the sequence of steps that the demo runs and prints.
    let story = Box::pin(async {
        let mut story = Story { narrator: &mut narrator, client: &cluster.admin, clock: &clock, started };
        match &vault {
            Some(vault) => story.of_store(vault).await?,
            None => story.of_token(&service).await?,
        }
        put("All steps succeeded.\n")
    });
    let mut outcome = tokio::select! {
        outcome = story => outcome,
        () = signals.shutdown_requested() => Err(interrupted()),
    };
    if outcome.is_ok() && !flags.once {
        outcome = serve_console(global, &mut narrator, &cluster, &mut signals).await;
    }

    let stopped = cluster.stop().await;
    directory.remove();
    outcome.and(stopped)?;
    if !flags.once {
        signals::ended();
    }
    Ok(Exit::Done)
}

/// Serves the console until Ctrl-C.
async fn serve_console(
    global: &Global,
    narrator: &mut Narrator,
    cluster: &LocalCluster,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let console = ui::of_demo(global, &cluster.kubeconfig).await?;
    narrator.step("It keeps running until Ctrl-C; open the console, or use another terminal")?;
    narrator.line(&console.link(&format!("/secrets/{NAMESPACE}/db")))?;
    narrator.line(&format!("export KUBECONFIG={}", quote(&cluster.kubeconfig.to_string_lossy())))?;
    narrator.line("kubectl get secret,externalsecret,pod")?;
    narrator.line(&command("rotate es/db --status"))?;
    narrator.line(&command("trace secret/db"))?;
    ui::serve(console, signals).await;
    Ok(())
}

/// Formats a `coffer` command for another terminal, with this program's full path, because it may not be on the `PATH`.
fn command(arguments: &str) -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "coffer".into());
    format!("{} {arguments}", quote(&program.to_string_lossy()))
}

fn cluster_options(directory: &Path) -> LocalClusterOptions {
    LocalClusterOptions {
        runtime: Default::default(),
        audit_log: Default::default(),
        data_dir: directory.to_owned(),
        listen: ([127, 0, 0, 1], 0).into(),
        etcd: EtcdFlags { etcd_prefix: "/registry".to_owned(), ..EtcdFlags::default() },
        node_name: NODE.to_owned(),
        retire: None,
    }
}

fn interrupted() -> Failure {
    Failure::problem("interrupted before the demo finished")
}

fn read_token(file: &Path) -> Result<SecretBytes, Failure> {
    let text = std::fs::read(file).map_err(|error| {
        Failure::unreachable(format!("cannot read the token file {}: {error}", file.display()))
            .next("specify a readable file with --vault-token-file")
    })?;
    let token = SecretBytes::new(text);
    let trimmed = token.expose().trim_ascii();
    if trimmed.is_empty() {
        return Err(Failure::unreachable(format!("the token file {} is empty", file.display()))
            .next("write a token that may write secret/coffer-demo/* into it"));
    }
    Ok(SecretBytes::new(trimmed.to_vec()))
}

/// The demo's data directory, which is empty or does not exist at the start.
struct EmptyDirectory {
    path: PathBuf,
    /// Whether the demo has chosen the directory itself, and so removes it at the end.
    is_temporary: bool,
}

impl EmptyDirectory {
    /// Uses the directory `wanted` if it is empty or missing. Without one, it picks a random name among the
    /// temporary files.
    fn choose(wanted: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = wanted else {
            let mut bytes = [0_u8; 8];
            coffer_types::random::Random::fill(&coffer_runtime::random::SystemRandom::new(), &mut bytes)
                .map_err(Failure::problem)?;
            let name = format!("coffer-demo-{:016x}", u64::from_le_bytes(bytes));
            return Ok(Self { path: std::env::temp_dir().join(name), is_temporary: true });
        };

        match std::fs::read_dir(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(Failure::problem(format!("cannot use {}: {error}", path.display()))
                    .next("specify an empty directory, or one that does not exist, with --data-dir"));
            }
            Ok(mut entries) => {
                if entries.next().is_some() {
                    return Err(Failure::usage(format!("{} is not empty", path.display())).next(
                        "the demo needs an empty directory; to keep using this one, run: coffer up --data-dir DIR",
                    ));
                }
            }
        }
        Ok(Self { path: path.to_owned(), is_temporary: false })
    }

    fn remove(self) {
        if self.is_temporary {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// Prints the demo's numbered steps and their lines to standard output.
struct Narrator {
    paint: Paint,
    step: usize,
}

impl Narrator {
    fn step(&mut self, title: &str) -> Result<(), Failure> {
        self.step += 1;
        put(&format!("{} {}\n", self.paint.bold(&format!("{}.", self.step)), self.paint.bold(title)))
    }

    fn line(&self, text: &str) -> Result<(), Failure> {
        put(&format!("   {text}\n").replace("   \n", "\n"))
    }
}
