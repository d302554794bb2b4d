//! `cargo xtask conformance rotate`. The scripts are in `peers/rotate`.

use std::num::NonZeroU32;

use crate::cluster::{Cluster, Maker, Setup};
use crate::peers::install;

/// The parts that need further peers.
const PEERS: [(&str, &[&str]); 9] = [
    ("access-keys", &["moto", "weed"]),
    ("accounts", &["mysqld"]),
    ("applications", &["mysqld", "node-drivers", "postgres-18", "python-drivers"]),
    ("contract", &["meilisearch", "moto", "mysqld", "rabbitmq-server", "weed"]),
    ("databases", &["mysqld", "postgres-18"]),
    ("drivers", &["go-drivers", "jdbc-drivers", "mysqld", "node-drivers", "python-drivers"]),
    ("hosted", &["mysqld", "pgbouncer", "postgres-18"]),
    ("isolation", &["coffer-12a8b946", "moto"]),
    ("recipes", &["gitea", "meilisearch", "rabbitmq-server"]),
];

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
    let rotations = arguments.rotations.to_string();
    let mut command = vec!["python3", "peers/rotate/main.py", &rotations];
    command.extend(arguments.parts.iter().map(String::as_str));
    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "syncFrequency: 20s" };
    Cluster::start(setup)?.supervise(&command)
}
