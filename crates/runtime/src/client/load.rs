//! Finds and merges kubeconfig files, or falls back to the pod's service account.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coffer_http::Proxies;
use reqwest::Url;

use super::kubeconfig::{Cluster, Context, Entry, Kubeconfig, User};
use super::{Config, ConfigError, Sources};

/// The size limit of a kubeconfig or credential file, which is enough for thousands of clusters.
const FILE_LIMIT: u64 = 64 * 1024 * 1024;

/// The separator between the files in `KUBECONFIG`.
const SEPARATOR: &str = if cfg!(windows) { ";" } else { ":" };
/// The environment variables that can name the home directory, which contains `.kube/config`.
const HOMES: &[&str] = if cfg!(windows) { &["HOME", "USERPROFILE"] } else { &["HOME"] };

impl Sources {
    /// Reads the kubeconfig files and selects the cluster and user. Without a kubeconfig, a pod uses its service
    /// account. A broken kubeconfig is an error, even inside a pod.
    pub fn load(&self) -> Result<Config, ConfigError> {
        let paths = self.paths();
        let mut merged: Option<Kubeconfig> = None;
        for path in &paths {
            let invalid = |reason| ConfigError::Invalid { path: path.display().to_string(), reason };
            let bytes = match read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.explicit().is_none() => {
                    continue;
                }
                other => other.map_err(|error| invalid(error.to_string()))?,
            };
            let file = Kubeconfig::parse(&bytes, path.parent().unwrap_or(path)).map_err(invalid)?;
            merged.get_or_insert_default().merge(file);
        }

        let path = paths.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(SEPARATOR);
        let context = self.context.as_deref().filter(|name| !name.is_empty());
        let is_empty =
            merged.as_ref().is_none_or(|file| file.clusters.is_empty() && file.current_context.is_empty());
        let may_use_pod = is_empty && context.is_none() && self.explicit().is_none();
        match (self.pod().filter(|_| may_use_pod), &merged) {
            (Some((cluster, user)), _) => self.config(cluster, user, ""),
            (None, Some(file)) => {
                let name = context.unwrap_or(&file.current_context);
                let Some(entry) = find(&file.contexts, name) else {
                    return Err(ConfigError::NoContext { path, name: name.to_owned() });
                };
                self.select(file, name, &entry.context)
            }
            (None, None) => return Err(ConfigError::Absent(path)),
        }
        .map_err(|reason| ConfigError::Invalid { path, reason })
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn explicit(&self) -> Option<&PathBuf> {
        self.kubeconfig.as_ref().filter(|path| !path.as_os_str().is_empty())
    }

    fn paths(&self) -> Vec<PathBuf> {
        match (self.explicit(), self.variable("KUBECONFIG")) {
            (Some(path), _) => vec![path.clone()],
            (None, Some(list)) => {
                list.split(SEPARATOR).filter(|path| !path.is_empty()).map(PathBuf::from).collect()
            }
            (None, None) => {
                let homes = HOMES.iter().filter_map(|name| self.variable(name));
                let files = Vec::from_iter(homes.map(|home| Path::new(home).join(".kube").join("config")));
                let file = files.iter().find(|it| it.exists()).or(files.last());
                vec![file.cloned().unwrap_or_else(|| "/.kube/config".into())]
            }
        }
    }

    fn select(&self, file: &Kubeconfig, name: &str, context: &Context) -> Result<Config, String> {
        let cluster = find(&file.clusters, &context.cluster)
            .ok_or_else(|| format!("it has no cluster {:?}", context.cluster))?;
        let user = find(&file.users, &context.user).map(|entry| entry.user.clone()).unwrap_or_default();
        user.validate()?;

        let config = self.config(cluster.cluster.clone(), user, &context.namespace)?;
        let origin = Self { context: Some(name.to_owned()), ..self.clone() };
        Ok(Config { origin: Some(Arc::new(origin)), ..config })
    }

    pub(super) fn config(&self, cluster: Cluster, mut user: User, namespace: &str) -> Result<Config, String> {
        let server = server_url(&cluster.server)?;
        if server.scheme() == "http" {
            // Like kubectl, send no credentials in the clear.
            let User { as_user, as_uid, as_groups, as_user_extra, .. } = user;
            user = User { as_user, as_uid, as_groups, as_user_extra, ..User::default() };
        }

        let proxies = Arc::new(match cluster.proxy_url.as_str() {
            "" => Proxies::from_variables(|name| self.variables.get(name).cloned()),
            url => Proxies::fixed(url).map_err(|error| error.to_string())?,
        });
        let namespace = match namespace {
            "" => self.pod_namespace().unwrap_or_else(|| "default".to_owned()),
            named => named.to_owned(),
        };

        let interactive = self.interactive;
        Ok(Config {
            namespace,
            retry: true,
            deadline: true,
            silence: super::transport::DEADLINE,
            server,
            cluster,
            user,
            proxies,
            interactive,
            requests: None,
            origin: None,
        })
    }

    /// Returns the cluster and the service account of the pod that this process runs in, if any.
    fn pod(&self) -> Option<(Cluster, User)> {
        let host = self.variable("KUBERNETES_SERVICE_HOST")?;
        let port = self.variable("KUBERNETES_SERVICE_PORT")?;
        let file = |name| {
            let path = self.service_account_dir.join(name);
            path.is_file().then(|| path.to_string_lossy().into_owned())
        };
        let server = if host.contains(':') {
            format!("https://[{host}]:{port}")
        } else {
            format!("https://{host}:{port}")
        };
        let cluster = Cluster {
            server,
            certificate_authority: file("ca.crt").unwrap_or_default(),
            ..Cluster::default()
        };
        Some((cluster, User { token_file: file("token")?, ..User::default() }))
    }

    fn pod_namespace(&self) -> Option<String> {
        self.pod()?;
        let file = || std::fs::read_to_string(self.service_account_dir.join("namespace")).ok();
        let name = self.variable("POD_NAMESPACE").map(str::to_owned).or_else(file)?;
        Some(name.trim().to_owned()).filter(|name| !name.is_empty())
    }
}

impl Config {
    /// This configuration with the credentials and the CA that its kubeconfig has now. Tools such as kubeadm embed
    /// them there, and renew them by rewriting the file.
    ///
    /// `None` if the file is gone or invalid, or if the context now leads to another server.
    pub(super) fn renewed(&self) -> Option<Self> {
        let origin = self.origin.as_ref()?;
        // A pipe can be read only once, and opening it again would block.
        if origin.paths().iter().any(|path| path.exists() && !path.is_file()) {
            return None;
        }
        let current = origin.load().ok().filter(|current| current.cluster.server == self.cluster.server)?;

        let Cluster { certificate_authority, certificate_authority_data, .. } = current.cluster;
        let cluster = Cluster { certificate_authority, certificate_authority_data, ..self.cluster.clone() };
        Some(Self { cluster, user: current.user, ..self.clone() })
    }
}

fn find<'a>(list: &'a [Entry], name: &str) -> Option<&'a Entry> {
    list.iter().find(|entry| entry.name == name)
}

/// Parses a cluster's `server`. As in kubectl, `HOST:PORT` means plain HTTP.
fn server_url(server: &str) -> Result<Url, String> {
    if server.is_empty() {
        return Err("its cluster has no server".to_owned());
    }
    let full = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };
    let url = Url::parse(&full)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https") && !server.starts_with('/'));
    let mut url = url.ok_or("its server must be a URL or a host:port pair")?;
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path)?.take(FILE_LIMIT + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::Error::other(format!("it is larger than {FILE_LIMIT} bytes")));
    }
    Ok(bytes)
}
