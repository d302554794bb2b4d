//! The API client, compared with kubectl.

mod connections;
mod kubeconfig;

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_runtime::api::Api;
use coffer_runtime::client::Sources;
use coffer_sim::SimClock;
use coffer_sim::mocks::{MockServer, Request, Response};
use coffer_sim::peers::Pki;
use serde_json::{Value as Json, json};

const CLUSTER: &str = "server: '$URL', certificate-authority: server-ca";
const EXEC: &str = "apiVersion: client.authentication.k8s.io/v1beta1, command: ./plugin";
/// Its token is its argument, `$EXTRA` and the file `token`.
const PLUGIN: &str = r#"#!/bin/sh
cd "$(dirname "$0")" && echo "$KUBERNETES_EXEC_INFO" >> runs
printf '{"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential",
  "status": {"token": "%s", "expirationTimestamp": %s}}' "$1$EXTRA$(cat token)" "${EXPIRES:-null}"
exit "${CODE:-0}"
"#;

/// Responds with the path and the identity headers.
fn echo(request: &Request) -> Option<Response> {
    let identity = request.headers.iter().map(|(name, value)| format!("{name}: {value:?}"));
    let mut headers: Vec<_> =
        identity.filter(|line| line.contains("authorization") || line.starts_with("impersonate")).collect();
    headers.sort();
    let status = if request.bearer() == "revoked" { 401 } else { 200 };
    Some(Response::json(
        status,
        &json!({"path": request.path, "headers": headers, "token": request.bearer()}),
    ))
}

type Echo = MockServer<fn(&Request) -> Option<Response>>;

struct World {
    directory: tempfile::TempDir,
    https: Echo,
    http: Echo,
    clock: SimClock,
}

impl World {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Pki::create(directory.path());
        let clock = SimClock::new("2100-01-01T00:00:00Z".parse().expect("a time"));
        let world = Self { directory, https: Echo::https(echo), http: Echo::http(echo), clock };
        world.write("server-ca", world.https.ca_pem());
        world.write("token", "from-file\n");
        std::fs::set_permissions(world.write("plugin", PLUGIN), PermissionsExt::from_mode(0o700))
            .expect("executable");
        world
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, content: &str) -> PathBuf {
        let content = content
            .replace("$URL", self.https.url())
            .replace("$PLAIN", self.http.url().trim_start_matches("http://"))
            .replace("$CA", &BASE64_STANDARD.encode(self.https.ca_pem()))
            .replace("$EXEC", EXEC);
        std::fs::write(self.path(name), content).expect("written");
        self.path(name)
    }

    fn sources(&self, files: &[&str]) -> Sources {
        let paths: Vec<_> = files.iter().map(|name| self.path(name).display().to_string()).collect();
        let variables = [("KUBECONFIG".to_owned(), paths.join(":"))].into();
        Sources { variables, service_account_dir: self.path(""), ..Sources::default() }
    }

    async fn connect(&self, sources: &Sources) -> Result<Api, String> {
        let config = sources.load().map_err(|error| error.to_string())?;
        config.connect(Arc::new(self.clock.clone())).await.map(Api::new)
    }

    async fn api(&self, cluster: &str, user: &str) -> Result<Api, String> {
        self.write("config", &kubeconfig(cluster, user));
        self.connect(&self.sources(&["config"])).await
    }
}

fn kubeconfig(cluster: &str, user: &str) -> String {
    format!(
        "clusters: [{{name: k, cluster: {{{cluster}}}}}]\nusers: [{{name: u, user: {{{user}}}}}]\n\
         contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\ncurrent-context: c\n"
    )
}

async fn get(api: &Api) -> Result<Json, String> {
    api.request(http::Request::get("/echo").body(Vec::new()).expect("a request"))
        .await
        .map_err(|error| error.message)
}
