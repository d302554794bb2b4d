//! The fallback cluster of `coffer run`: the server that `coffer up` has started in the current directory.
//!
//! That directory may come from somebody else's repository or archive, and nobody has named its kubeconfig.
//! So the file may hold credentials, but may not say to run a program or to send the content of another file.
//! Its server has to be on this machine, because that server chooses the variables of the command.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::os::fd::IntoRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use coffer_runtime::client::{Config, ConfigError, Sources};
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::Value as Json;

use crate::client::{self, LOCAL_KUBECONFIG};
use crate::exit::Failure;
use crate::flags::Global;
use crate::print::say;

/// The fields of a user that are credentials themselves.
const EMBEDDED_CREDENTIALS: [&str; 3] = ["client-certificate-data", "client-key-data", "token"];
/// The largest file, in bytes. `coffer up` writes a few thousand.
const MAX_FILE: u64 = 1 << 20;

/// Why the local kubeconfig is not used.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error("it belongs to another user")]
    OtherOwner,
    #[error("its user has more than embedded credentials, and so may run a program or read a file")]
    NotSelfContained,
    #[error("its server is not on this machine")]
    RemoteServer,
    #[error("it is not a kubeconfig of coffer up")]
    Invalid,
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
}

/// Selects the cluster as every command does, and the local server only if no kubeconfig is named or found.
pub(super) fn configuration(global: &Global) -> Result<Config, Failure> {
    let sources = client::sources(global);
    let is_named = sources.variables.get("KUBECONFIG").is_some_and(|paths| !paths.is_empty());

    let config = match sources.load() {
        Err(ConfigError::Absent(_)) if !is_named && Path::new(LOCAL_KUBECONFIG).is_file() => {
            let config = load_local(sources).map_err(|reason| {
                Failure::unreachable(format!("{LOCAL_KUBECONFIG} is not used by default: {reason}"))
                    .next(format!("if you trust it, add: --kubeconfig {LOCAL_KUBECONFIG}"))
            })?;
            say(&format!("coffer: using {LOCAL_KUBECONFIG}"));
            config
        }
        loaded => loaded.map_err(|error| client::unusable(&error))?,
    };
    client::with_flags(config, global)
}

fn load_local(sources: Sources) -> Result<Config, Unusable> {
    let file = File::open(LOCAL_KUBECONFIG)?;
    if file.metadata()?.uid() != rustix::process::geteuid().as_raw() {
        return Err(Unusable::OtherOwner);
    }
    let mut bytes = Vec::new();
    file.take(MAX_FILE).read_to_end(&mut bytes)?;

    let documents = coffer_template::yaml::documents(&bytes).map_err(|_| Unusable::Invalid)?;
    let [document] = &documents[..] else { return Err(Unusable::Invalid) };
    if !has_only_embedded_credentials(document) {
        return Err(Unusable::NotSelfContained);
    }
    if !has_only_local_servers(document) {
        return Err(Unusable::RemoteServer);
    }

    let kubeconfig = Some(private_copy(document)?);
    Sources { kubeconfig, ..sources }.load().map_err(|_| Unusable::Invalid)
}

fn has_only_embedded_credentials(document: &Json) -> bool {
    let is_embedded = |entry: &Json| {
        let user = entry["user"].as_object();
        user.is_some_and(|fields| fields.keys().all(|field| EMBEDDED_CREDENTIALS.contains(&field.as_str())))
    };
    document["users"].as_array().is_some_and(|users| users.iter().all(is_embedded))
}

fn has_only_local_servers(document: &Json) -> bool {
    let is_local = |entry: &Json| {
        let cluster = &entry["cluster"];
        cluster["proxy-url"].is_null() && cluster["server"].as_str().is_some_and(is_loopback)
    };
    document["clusters"].as_array().is_some_and(|clusters| clusters.iter().all(is_local))
}

fn is_loopback(url: &str) -> bool {
    let Ok(url) = url.parse::<http::Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The path of a copy in memory, which lasts as long as the process. A client reads its kubeconfig again to renew
/// its credentials, and by then the original may have been replaced with one that was never checked.
fn private_copy(document: &Json) -> std::io::Result<PathBuf> {
    let mut copy = File::from(memfd_create("kubeconfig", MemfdFlags::CLOEXEC)?);
    copy.write_all(document.to_string().as_bytes())?;
    Ok(format!("/proc/self/fd/{}", copy.into_raw_fd()).into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_loopback_address_without_a_proxy_is_local() {
        for (cluster, expected) in [
            (json!({"server": "https://127.0.0.1:6443"}), true),
            (json!({"server": "https://[::1]:6443"}), true),
            (json!({"server": "https://localhost:6443"}), true),
            (json!({"server": "https://localhost.example.com"}), false),
            (json!({"server": "https://127.0.0.1@example.com"}), false),
            (json!({"server": "https://127.0.0.1:6443", "proxy-url": "http://example.com"}), false),
        ] {
            let document = json!({"clusters": [{"cluster": cluster}]});
            assert_eq!(has_only_local_servers(&document), expected, "{cluster}");
        }
    }
}
