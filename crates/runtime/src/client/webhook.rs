//! The kubeconfig files that configure how an API server calls its webhooks.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::Answer;
use coffer_types::SecretBytes;
use coffer_types::go::duration;
use coffer_types::time::Clock;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, Request};
use http_body_util::BodyExt as _;
use tokio::sync::Mutex;
use tower::BoxError;

use super::credentials::{Credentials, impersonation};
use super::kubeconfig::{Cluster, Kubeconfig};
use super::transport::Transport;
use super::{Config, Sources, load};

/// The largest response of an authentication or authorization webhook.
const RESPONSE_LIMIT: usize = 3 * 1024 * 1024;

/// A webhook that an API server calls, as configured by a kubeconfig. The `server` of the current context is its
/// complete URL.
pub struct Endpoint {
    transport: Arc<Transport>,
    clock: Arc<dyn Clock>,
    origin: String,
    path_and_query: String,
    timeout: Duration,
}

/// The error of a webhook call that got no response.
#[derive(Debug)]
pub struct CallError {
    /// The URL and the cause. Never contains a body or a credential.
    pub message: String,
    /// `TimedOut`, `ConnectionReset` and so on; `Other` if the cause is not the socket.
    pub kind: io::ErrorKind,
}

impl Endpoint {
    /// Loads a kubeconfig and its credentials. Sends no request.
    pub async fn load(
        path: &Path,
        variables: BTreeMap<String, String>,
        timeout: Duration,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, String> {
        if path.as_os_str().is_empty() {
            return Err("the path of the webhook's kubeconfig is empty".to_owned());
        }
        let sources = Sources { kubeconfig: Some(path.to_owned()), variables, ..Sources::default() };
        let mut config = sources.load().map_err(|error| error.to_string())?;

        let limit = duration::format(timeout.as_nanos().try_into().unwrap_or(i64::MAX));
        // client-go drops a trailing slash.
        let path_and_query =
            format!("/{}?timeout={}", config.server.path().trim_matches('/'), limit.replace('µ', "u"));

        config.server.set_path("");
        let origin = config.url();
        let transport =
            Transport::new(config, clock.clone()).await.map_err(|error| unusable(path, &error))?;
        Ok(Self { transport, clock, origin, path_and_query, timeout })
    }

    /// Checks that a webhook's kubeconfig and the files that it names can be loaded. It runs no credential plugin.
    pub async fn check(path: &Path, clock: Arc<dyn Clock>) -> Result<(), String> {
        let sources = Sources { kubeconfig: Some(path.to_owned()), ..Sources::default() };
        let mut config = sources.load().map_err(|error| error.to_string())?;
        config.user.exec = None;
        Transport::new(config, clock).await.map(drop).map_err(|error| unusable(path, &error))
    }

    /// Posts JSON and reads the whole response within the timeout.
    pub async fn post(&self, body: Vec<u8>) -> Result<Answer, CallError> {
        let result = tokio::select! {
            result = self.exchange(body) => result,
            () = self.clock.sleep(self.timeout) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "context deadline exceeded").into())
            }
        };
        result.map_err(|error| {
            let mut cause: &(dyn Error + 'static) = &*error;
            while let Some(source) = cause.source() {
                cause = source;
            }
            CallError {
                message: format!("Post \"{}{}\": {cause}", self.origin, self.path_and_query),
                kind: cause.downcast_ref::<io::Error>().map_or(io::ErrorKind::Other, io::Error::kind),
            }
        })
    }

    async fn exchange(&self, body: Vec<u8>) -> Result<Answer, BoxError> {
        let request = Request::post(&self.path_and_query)
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json, */*")
            .body(kube::client::Body::from(body))?;
        let (head, mut chunks) = self.transport.clone().send(request).await?.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = chunks.frame().await {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if RESPONSE_LIMIT < body.len() {
                return Err(format!("the response is larger than {RESPONSE_LIMIT} bytes").into());
            }
        }
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body: SecretBytes::new(body) })
    }
}

/// The users of a kubeconfig, named after the admission webhooks that they authenticate to.
pub struct Users {
    by_name: BTreeMap<String, (Config, Mutex<Option<Credentials>>)>,
    /// The user of the current context, whose credentials go to a webhook that matches no user's name.
    current: Option<String>,
}

/// The credentials for one webhook.
#[derive(Clone, Default)]
pub struct Login {
    /// PEM of a client certificate and of its key.
    pub identity: Option<(Vec<u8>, SecretBytes)>,
    /// `Authorization` and the impersonation headers.
    pub headers: HeaderMap,
}

impl Users {
    /// Reads a kubeconfig. The files that it refers to are read on first use.
    pub fn load(path: &Path, variables: BTreeMap<String, String>) -> Result<Self, String> {
        let sources = Sources { variables, ..Sources::default() };
        Self::read(path, &sources).map_err(|error| unusable(path, &error))
    }

    fn read(path: &Path, sources: &Sources) -> Result<Self, String> {
        let bytes = SecretBytes::new(load::read(path).map_err(|error| error.to_string())?);
        let file = Kubeconfig::parse(bytes.expose(), path.parent().unwrap_or(path))?;
        let context = file.contexts.iter().find(|entry| entry.name == file.current_context);
        let current = context.map(|entry| entry.context.user.clone());

        let mut by_name = BTreeMap::new();
        for entry in file.users {
            entry.user.validate()?;
            // Credentials are loaded only for an HTTPS server. This one is never contacted.
            let cluster = Cluster { server: "https://webhook.invalid".to_owned(), ..Cluster::default() };
            by_name.insert(entry.name, (sources.config(cluster, entry.user, "")?, Mutex::default()));
        }
        Ok(Self { by_name, current })
    }

    /// Returns the credentials with which to call the admission webhook at `target`, which is `host:port`. They are
    /// empty if no user matches.
    pub async fn credentials(&self, target: &str, clock: &dyn Clock) -> Result<Login, String> {
        let found = user_names(target).iter().chain(&self.current).find_map(|name| self.by_name.get(name));
        let Some((config, cached)) = found else { return Ok(Login::default()) };

        let mut cached = cached.lock().await;
        let credentials = match cached.clone() {
            Some(known) if known.expires.is_none_or(|expires| clock.now() < expires) => known,
            _ => Credentials::load(config, clock).await?,
        };
        *cached = Some(credentials.clone());

        let mut headers =
            impersonation(&config.user).map_err(|error| format!("cannot impersonate: {error}"))?;
        headers.extend(credentials.authorization.map(|value| (AUTHORIZATION, value)));
        Ok(Login { identity: credentials.tls.identity, headers })
    }
}

/// Returns the kubeconfig user names that apply to the webhook at `host:port`, most specific first: the address itself,
/// wildcards such as `*.svc:443`, the same without port 443, and `*`.
fn user_names(target: &str) -> Vec<String> {
    let without_port = target.strip_suffix(":443").map(|host| host.trim_matches(['[', ']']));
    let mut names = Vec::new();
    for name in std::iter::once(target).chain(without_port) {
        names.push(name.to_owned());
        names.extend(name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..])));
    }
    names.push("*".to_owned());
    names
}

fn unusable(path: &Path, reason: &str) -> String {
    format!("cannot use the kubeconfig {}: {reason}", path.display())
}

#[cfg(test)]
mod tests {
    use super::user_names;

    #[test]
    fn users_match_by_host_then_by_wildcard() {
        assert_eq!(user_names("a.svc:443"), ["a.svc:443", "*.svc:443", "a.svc", "*.svc", "*"]);
        assert_eq!(user_names("a.b.svc:8443"), ["a.b.svc:8443", "*.b.svc:8443", "*.svc:8443", "*"]);
    }
}
