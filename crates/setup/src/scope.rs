//! What the caller has named, and so vouches for. Pure.

use std::collections::BTreeSet;
use std::str::FromStr;

use coffer_providers::login::connection_string::{is_host, split_port};
use coffer_types::terminal::quote;

use crate::login::Login;
use crate::names::canonical_host;

/// The namespaces and servers that a command may use.
#[derive(Default)]
pub struct Scope {
    /// The namespaces whose Secrets get manifests, or `None` for all.
    pub namespaces: Option<BTreeSet<String>>,
    /// The servers at which passwords are tried, and for which the operator may get an administrator.
    pub servers: Vec<NamedServer>,
    /// The namespace for the Secrets of those administrators, if the operator serves all namespaces and that is known.
    pub operator_namespace: Option<String>,
    /// Whether the operator serves only one namespace, and so reads no ClusterGenerator.
    pub is_operator_scoped: bool,
    /// The flags that make a suggested command select the same cluster, each preceded by a space.
    pub connection_flags: String,
}

/// The value of `--server`.
#[derive(Debug, Clone)]
pub struct NamedServer {
    /// The name or address by which the operator and the applications reach it.
    pub host: String,
    /// `None` stands for the usual port of its kind.
    pub port: Option<u16>,
    /// Where the caller reaches it instead, as through `kubectl port-forward`.
    pub tunnel: Option<(String, u16)>,
}

impl FromStr for NamedServer {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write it as HOST, HOST:PORT or HOST[:PORT]=LOCAL_HOST:LOCAL_PORT";
        let address = |text: &str| {
            let (host, port) = split_port(text);
            let port = port.map(|it| it.parse().ok().filter(|it| *it != 0).ok_or(FORM)).transpose()?;
            if is_host(host) { Ok((host.to_owned(), port)) } else { Err(FORM) }
        };
        let (own, tunnel) = text.split_once('=').map_or((text, None), |(own, it)| (own, Some(it)));
        let (host, port) = address(own)?;
        let tunnel = tunnel.map(|it| address(it).and_then(|(host, port)| Ok((host, port.ok_or(FORM)?))));
        Ok(Self { host, port, tunnel: tunnel.transpose()? })
    }
}

impl Scope {
    pub(super) fn includes(&self, namespace: &str) -> bool {
        self.namespaces.as_ref().is_none_or(|it| it.contains(namespace))
    }

    pub(super) fn server_of(&self, login: &Login) -> Option<&NamedServer> {
        self.servers.iter().find(|it| {
            canonical_host(&it.host) == canonical_host(&login.host)
                && it.port.unwrap_or(login.engine.default_port()) == login.port
        })
    }

    /// The command that sets up one Secret.
    pub(super) fn command(&self, namespace: &str, secret: &str) -> String {
        let target = format!("secret/{secret}");
        format!("coffer setup{} -n {} {}", self.connection_flags, quote(namespace), quote(&target))
    }
}
