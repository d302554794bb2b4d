//! `cargo xtask conformance rotate`. The scripts are in `peers/rotate`.

use std::num::NonZeroU32;

use crate::cluster::{Cluster, Maker, Setup};
use crate::peers::install;

/// The parts and cases that need further peers.
const PEERS: [(&str, &[&str]); 17] = [
    ("access-keys", &["moto", "weed"]),
    ("accounts", &["mysqld"]),
    ("applications", &["mysqld", "node-drivers", "postgres-18", "python-drivers"]),
    ("contract", &["meilisearch", "moto", "mysqld", "rabbitmq-server", "weed"]),
    ("databases", &["mysqld", "pgbouncer", "postgres-18"]),
    ("deaf-server", &["redis-server"]),
    ("drivers", &["go-drivers", "jdbc-drivers", "mysqld", "node-drivers", "python-drivers"]),
    ("hosted", &["mysqld", "pgbouncer", "postgres-18"]),
    ("isolation", &["coffer-23e8d210", "moto"]),
    ("mysql", &["mysqld"]),
    ("passwords", &["redis-server"]),
    ("postgres", &["pgbouncer"]),
    ("postgres-18", &["pgbouncer", "postgres-18"]),
    ("recipes", &["gitea", "meilisearch", "rabbitmq-server"]),
    ("redis", &["redis-server"]),
    ("redis-login", &["redis-server"]),
    ("setup", &["redis-server"]),
];

/// The parts mostly wait, so the whole suite runs on several clusters at once: one for each of these groups, and one
/// for all other parts.
const GROUPS: [&[&str]; 2] = [
    &["databases", "pools", "redis-login", "setup", "setup-guards"],
    &["access-keys", "accounts", "applications", "contract", "drivers", "hosted", "recipes", "runbooks"],
];

/// This part races Coffer against kubectl, so it runs when the other clusters have stopped.
const ALONE: &str = "cut-over";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only these parts or cases of peers/rotate/main.py, such as steady, faults or databases
    parts: Vec<String>,
    /// How many rotations `steady`, `baseline` and `pools` measure
    #[arg(long, default_value = "20")]
    rotations: NonZeroU32,
}

pub(crate) fn conformance(arguments: &Arguments) -> anyhow::Result<()> {
    install(&["bao", "mariadb", "openssl", "postgres"])?;
    let is_chosen =
        |name: &str| arguments.parts.is_empty() || arguments.parts.iter().any(|part| part == name);
    for (_, peers) in PEERS.iter().filter(|(part, _)| is_chosen(part)) {
        install(peers)?;
    }

    if !arguments.parts.is_empty() {
        let parts = Vec::from_iter(arguments.parts.iter().map(String::as_str));
        return run_side_by_side(&[&parts], arguments.rotations);
    }
    let others = [&["--except", ALONE], GROUPS.concat().as_slice()].concat();
    let mut selections = GROUPS.to_vec();
    selections.push(&others);
    let result = run_side_by_side(&selections, arguments.rotations);
    result.and(run_side_by_side(&[&[ALONE]], arguments.rotations))
}

/// Runs `main.py` once for each selection of parts, each on its own cluster.
fn run_side_by_side(selections: &[&[&str]], rotations: NonZeroU32) -> anyhow::Result<()> {
    let rotations = rotations.to_string();
    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "syncFrequency: 20s" };
    let mut runs = Vec::new();
    // The clusters start in turn, because the first one installs their programs.
    for selection in selections {
        let command = [&["python3", "peers/rotate/main.py", &rotations], *selection].concat();
        runs.push((Cluster::start(setup)?, command));
    }
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (mut cluster, command) in runs {
            threads.push(scope.spawn(move || cluster.supervise(&command)));
        }
        let errors = threads.into_iter().filter_map(|it| it.join().expect("no thread panics").err());
        let errors = Vec::from_iter(errors.map(|error| format!("{error:#}")));
        anyhow::ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    })
}
