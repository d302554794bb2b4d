//! `coffer demo`: the main job, shown step by step.

mod dr;
mod service;
mod story;

use std::path::{Path, PathBuf};

use coffer_runtime::clock::SystemClock;
use coffer_trace::text::quote;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;

use self::service::Service;
use self::story::Story;
use super::ui;
use super::up::{Chain, ChainOptions};
use crate::cli::{Demo, EtcdFlags, Global};
use crate::exit::{Exit, Failure};
use crate::print::Paint;
use crate::put;
use crate::signals::{self, Signals};
use crate::vault::Vault;

const NAMESPACE: &str = "default";
const NODE: &str = "coffer";

/// Runs the show.
pub(crate) async fn run(global: &Global, flags: &Demo) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let fresh = Fresh::make(flags.data_dir.as_deref())?;
    let vault = match (&flags.vault_addr, &flags.vault_token_file) {
        (Some(address), Some(file)) => Some(Vault::new(address, read_token(file)?)?),
        _ => None,
    };
    let clock = SystemClock::new();
    let started = clock.monotonic();
    let mut show = Show { paint: Paint::new(global.color), step: 0 };
    if flags.dr {
        let outcome = Box::pin(dr::run(global, &mut show, &fresh.path, flags.once, &mut signals)).await;
        fresh.remove();
        return outcome.map(|()| Exit::Done);
    }
    show.step("Everything starts in one process: API server, operator, node, keys")?;
    let service = Service::start().await?;
    let options = chain_options(&fresh.path);
    let chain = match Chain::start_unless_asked_to_end(options, &mut signals).await {
        Ok(Some(chain)) => chain,
        ended => {
            fresh.remove();
            return ended.and(Err(interrupted()));
        }
    };
    let story = Box::pin(async {
        let mut story = Story { show: &mut show, client: &chain.admin, clock: &clock, started };
        match &vault {
            Some(vault) => story.of_store(vault).await?,
            None => story.of_token(&service).await?,
        }
        put("All steps succeeded.\n")
    });
    let mut outcome = tokio::select! {
        outcome = story => outcome,
        () = signals.asked_to_end() => Err(interrupted()),
    };
    if outcome.is_ok() && !flags.once {
        outcome = stay(global, &mut show, &chain, &mut signals).await;
    }
    let stopped = chain.stop().await;
    fresh.remove();
    outcome.and(stopped)?;
    if !flags.once {
        signals::ended();
    }
    Ok(Exit::Done)
}

/// Serves the console until Ctrl-C.
async fn stay(global: &Global, show: &mut Show, chain: &Chain, signals: &mut Signals) -> Result<(), Failure> {
    let console = ui::of_demo(global, &chain.kubeconfig).await?;
    show.step("It keeps running until Ctrl-C; open the console, or use another terminal")?;
    show.line(&console.link(&format!("/secrets/{NAMESPACE}/db")))?;
    show.line(&format!("export KUBECONFIG={}", quote(&chain.kubeconfig.to_string_lossy())))?;
    show.line("kubectl get secret,externalsecret,pod")?;
    show.line(&command("rotate es/db --status"))?;
    show.line(&command("trace secret/db"))?;
    ui::serve(console, signals).await;
    Ok(())
}

/// A command for another terminal. After `cargo quick demo`, no `coffer` is on the `PATH`.
fn command(arguments: &str) -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "coffer".into());
    format!("{} {arguments}", quote(&program.to_string_lossy()))
}

fn chain_options(directory: &Path) -> ChainOptions {
    ChainOptions {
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

/// A directory that was empty.
struct Fresh {
    path: PathBuf,
    /// Whether we made it and may remove it.
    ours: bool,
}

impl Fresh {
    fn make(wanted: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = wanted else {
            let mut bytes = [0_u8; 8];
            coffer_types::random::Random::fill(&coffer_runtime::random::SystemRandom::new(), &mut bytes)
                .map_err(Failure::problem)?;
            let name = format!("coffer-demo-{:016x}", u64::from_le_bytes(bytes));
            return Ok(Self { path: std::env::temp_dir().join(name), ours: true });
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
        Ok(Self { path: path.to_owned(), ours: false })
    }

    fn remove(self) {
        if self.ours {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// The show's own lines are the command's output.
struct Show {
    paint: Paint,
    step: usize,
}

impl Show {
    fn step(&mut self, title: &str) -> Result<(), Failure> {
        self.step += 1;
        put(&format!("{} {}\n", self.paint.bold(&format!("{}.", self.step)), self.paint.bold(title)))
    }

    fn line(&self, text: &str) -> Result<(), Failure> {
        put(&format!("   {text}\n").replace("   \n", "\n"))
    }
}
