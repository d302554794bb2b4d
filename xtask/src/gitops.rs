//! `cargo xtask conformance gitops`. The scenarios are in `peers/gitops`.

use std::process::Command;

use anyhow::Context as _;

use crate::cluster::{Cluster, Maker, Setup, built_coffer};
use crate::control_plane::{path_with_peers, program};
use crate::peers::{cache, install, root, run, stdout};

/// The name that selects the sequences under Argo CD, which need no kubelet and no image.
const ARGO_CD: &str = "argo-cd";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only these scenarios of peers/gitops/scenarios.py, or argo-cd and optionally its parts
    scenarios: Vec<String>,
    /// Run only the named scenarios, if any, and then open a shell in the installed cluster
    #[arg(long)]
    shell: bool,
}

pub(crate) fn conformance(arguments: &Arguments) -> anyhow::Result<()> {
    match arguments.scenarios.as_slice() {
        [first, parts @ ..] if first == ARGO_CD => {
            anyhow::ensure!(!arguments.shell, "{ARGO_CD} has no shell");
            argo_cd(parts)
        }
        [] if !arguments.shell => flux(arguments).and(argo_cd(&[])),
        _ => flux(arguments),
    }
}

fn argo_cd(parts: &[String]) -> anyhow::Result<()> {
    install(&["argocd", "etcd", "helm", "kube-apiserver", "kube-controller-manager", "kubectl"])?;
    // The Python of the Kubernetes client can read YAML.
    install(&["kubernetes-client", "openssl", "redis-server"])?;
    let modules = std::env::join_paths(["peers/outages", "peers/roles"].map(|folder| root().join(folder)))?;
    run(Command::new(cache()?.join("venv/bin/python3"))
        .args(["-B", "peers/gitops/argo_cd/main.py"])
        .args(parts)
        .env("ARGOCD", program("argocd")?)
        .env("COFFER", std::path::absolute(built_coffer()?)?)
        .env("PATH", path_with_peers()?)
        .env("PYTHONPATH", modules))
}

/// Publishes the image and the chart, installs them on upstream's API server and kubelet, and runs the scenarios.
fn flux(arguments: &Arguments) -> anyhow::Result<()> {
    stdout(Command::new("python3").args(["-B", "peers/gitops/scenarios.py"]).args(&arguments.scenarios))?;
    install(&["bao", "docker-registry", "helm", "mariadb", "postgres", "skopeo"])?;
    install(&["helm-controller", "helm-controller-crd", "kustomize-controller", "kustomize-controller-crd"])?;

    let coffer = built_coffer()?;
    let xtask = std::env::current_exe()?;
    let packages = tempfile::tempdir()?;
    stdout(Command::new(&xtask).args(["dist", "--binary"]).arg(&coffer).arg("--out").arg(packages.path()))?;

    let mut command = vec![
        "PYTHONPATH=peers/rotate:peers/node:peers/install",
        "python3",
        "peers/gitops/main.py",
        xtask.to_str().context("the path of xtask is not UTF-8")?,
        packages.path().to_str().context("the temporary directory's path is not UTF-8")?,
    ];
    command.extend(arguments.shell.then_some("--shell"));
    command.extend(arguments.scenarios.iter().map(String::as_str));

    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "" };
    // With this plugin, as on OpenShift, an owner reference needs permissions on its owner.
    let flags = vec!["--enable-admission-plugins=OwnerReferencesPermissionEnforcement".to_owned()];
    Cluster::start_with_flags(setup, coffer, flags)?.supervise(&command)
}
