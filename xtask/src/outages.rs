//! `cargo xtask conformance outages`. The cases are in `peers/outages`.

use std::env;
use std::process::Command;

use crate::cluster::built_coffer;
use crate::peers::{cache, install, root, run};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only these cases of peers/outages, such as busy or restore
    cases: Vec<String>,
}

pub(crate) fn conformance(arguments: &Arguments) -> anyhow::Result<()> {
    install(&["bao", "etcd", "helm", "kube-apiserver", "kubectl", "mariadb", "openssl", "postgres"])?;
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([cache()?.join("bin")].into_iter().chain(env::split_paths(&inherited)))?;
    let modules = env::join_paths(["peers/roles", "peers/rotate"].map(|folder| root().join(folder)))?;
    run(Command::new("python3")
        .args(["-B", "peers/outages/main.py"])
        .args(&arguments.cases)
        .env("COFFER", std::path::absolute(built_coffer()?)?)
        .env("PATH", path)
        .env("PYTHONPATH", modules))
}
