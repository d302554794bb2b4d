//! The originals, and coffer beside them, as processes: started on free loopback ports, with directories of their own,
//! ended by process id when dropped.
//!
//! Programs come from the cache that `peers/install.py` fills. A missing one is a failure of
//! the test that wants it, never a skip.

mod api;
pub mod chart;
mod client;
mod coffer;
mod eso;
mod etcd;
mod http;
mod kube_apiserver;
mod kube_controller_manager;
mod kubectl;
mod moto;
mod openbao;
mod pki;
mod port;
mod process;
mod roles;

use std::path::PathBuf;

pub use api::Api;
pub use client::{block_on, client};
pub use coffer::Coffer;
pub use eso::Eso;
pub use etcd::Etcd;
pub use http::{Answer, request};
pub use kube_apiserver::{ApiserverOptions, KubeApiserver};
pub use kube_controller_manager::KubeControllerManager;
pub use kubectl::Kubectl;
pub use moto::Moto;
pub use openbao::OpenBao;
pub use pki::Pki;
pub use port::free_port;
pub use process::{Output, Process, run, run_into, until};
pub use roles::{Account, Controller, Denial, Release, Roles, install_crds};

/// A program of the peers' cache.
///
/// # Panics
/// When it is not installed; the text says how to install it.
pub fn program(name: &str) -> PathBuf {
    let cache = std::env::var_os("COFFER_PEERS").map(PathBuf::from).unwrap_or_else(|| {
        let caches = std::env::var_os("XDG_CACHE_HOME")
            .map(PathBuf::from)
            .unwrap_or_else(|| PathBuf::from(std::env::var_os("HOME").expect("HOME is set")).join(".cache"));
        caches.join("coffer-peers")
    });
    let path = cache.join("bin").join(name);
    assert!(path.exists(), "{} is missing; install it with: cargo xtask peers {name}", path.display());
    path
}

/// `PATH` with the peers first, for a script that runs them.
pub fn path_with_peers() -> String {
    let kubectl = program("kubectl");
    let peers = kubectl.parent().unwrap_or(&kubectl);
    format!("{}:{}", peers.display(), std::env::var("PATH").unwrap_or_default())
}

/// A server of Kubernetes in the minor version that `COFFER_KUBERNETES` names, such as `1.30`.
fn kubernetes_program(name: &str) -> PathBuf {
    match std::env::var("COFFER_KUBERNETES") {
        Ok(version) if !version.is_empty() => program(&format!("{name}-{version}")),
        _ => program(name),
    }
}
