//! `cargo xtask conformance kms`. The scenarios are in `peers/kms`.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use crate::cluster::built_coffer;
use crate::control_plane::{path_with_peers, program};
use crate::keys::{NEWEST, OLDEST, PACKAGED};
use crate::peers::{cache, install, run};

const VERSIONS: [&str; 3] = [OLDEST, PACKAGED, NEWEST];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only these versions of kube-apiserver; the newest also gets the faults
    #[arg(value_parser = VERSIONS, default_values = VERSIONS)]
    versions: Vec<String>,
}

/// Follows the guide to the KMS plugin with kubeadm, the kubelet and OpenBao.
pub(crate) fn conformance(arguments: &Arguments) -> anyhow::Result<()> {
    anyhow::ensure!(std::fs::metadata("/proc/self")?.uid() == 0, "a node needs root");
    install(&["bao", "containerd", "etcd", "kubectl", "kubelet"])?;
    let coffer = built_coffer()?;
    let image = tempfile::NamedTempFile::new()?;
    crate::dist::image(&coffer, image.path())?;

    for version in &arguments.versions {
        let is_newest = version == NEWEST;
        // The packages of the older servers have kubeadm too.
        let packaged = format!("kube-apiserver-{}", if is_newest { PACKAGED } else { version });
        let server = if is_newest { "kube-apiserver" } else { &packaged };
        install(&[&packaged, server])?;

        let work = tempfile::tempdir()?;
        let paths = [
            ("work", work.path().to_owned()),
            ("coffer", coffer.clone()),
            ("image", image.path().to_owned()),
            ("server", program(server)?),
            ("kubeadm", program(&packaged)?.canonicalize()?.with_file_name("kubeadm")),
            ("containerd", cache()?.join("deb/containerd")),
        ];
        // Every process and container ends with the script, which is the first in its PID namespace.
        run(Command::new("unshare")
            .args(["--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child"])
            .args(["python3", "-Bu", "peers/kms/main.py"])
            .args(paths.map(|(name, path)| format!("--{name}={}", path.display())))
            .args(is_newest.then_some("--faults"))
            .env("PATH", path_with_peers()?))?;
    }
    Ok(())
}
