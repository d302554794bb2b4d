//! Exec credential plugins. Errors name the command and its exit status, never its arguments,
//! environment or output.

use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_types::time::Clock;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::io::AsyncReadExt;

use super::Config;
use super::credentials::{Credentials, bearer};
use super::kubeconfig::{Cluster, document};

const V1: &str = "client.authentication.k8s.io/v1";
const V1BETA1: &str = "client.authentication.k8s.io/v1beta1";
const OUTPUT_LIMIT: u64 = 1024 * 1024;
/// How long a kubeconfig's credential plugin may run. It is long enough for a login in a browser.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Exec {
    pub(super) command: String,
    args: Vec<String>,
    env: Vec<Variable>,
    api_version: String,
    install_hint: String,
    provide_cluster_info: bool,
    interactive_mode: String,
}

#[derive(Default, Clone, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

impl Exec {
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.command.is_empty() || self.env.iter().any(|variable| variable.name.is_empty()) {
            return Err("exec needs a command, and a name for each env entry".to_owned());
        }
        match (self.api_version.as_str(), self.interactive_mode.as_str()) {
            (V1 | V1BETA1, "" | "Never" | "IfAvailable" | "Always") => Ok(()),
            (V1 | V1BETA1, _) => Err("exec.interactiveMode must be Never, IfAvailable or Always".to_owned()),
            _ => Err(format!("exec.apiVersion must be {V1} or {V1BETA1}")),
        }
    }

    /// Runs a kubeconfig's credential plugin, and stores the token or certificate that it prints in `credentials`.
    pub(super) async fn run(
        &self,
        config: &Config,
        credentials: &mut Credentials,
        clock: &dyn Clock,
    ) -> Result<(), String> {
        let output = tokio::select! {
            output = self.output(config, credentials.tls.authority.as_deref()) => output,
            () = clock.sleep(TIMEOUT) => Err(format!("did not finish within {} s", TIMEOUT.as_secs())),
        };
        output
            .and_then(|output| self.accept(&output, credentials))
            .map_err(|reason| format!("the exec plugin {} {reason}", self.command))
    }

    /// Runs the plugin and returns its standard output. An error continues the sentence "the exec plugin COMMAND
    /// …".
    async fn output(&self, config: &Config, authority: Option<&[u8]>) -> Result<Vec<u8>, String> {
        let interactive = config.interactive && self.interactive_mode != "Never";
        if !interactive && self.interactive_mode == "Always" {
            return Err("needs a terminal on standard input".to_owned());
        }

        let mut info = json!({"kind": "ExecCredential", "apiVersion": self.api_version, "spec": {"interactive": interactive}});
        if self.provide_cluster_info {
            info["spec"]["cluster"] = cluster_info(&config.cluster, authority);
        }
        let failed = |error: std::io::Error| {
            let hint = self.install_hint.replace(|one: char| one.is_control() && one != '\n', "");
            format!("cannot be run: {error}\n{hint}").trim_end().to_owned()
        };

        // Standard error is inherited: plugins print their login prompts there.
        let mut child = tokio::process::Command::new(&self.command)
            .args(&self.args)
            .envs(self.env.iter().map(|variable| (&variable.name, &variable.value)))
            .env("KUBERNETES_EXEC_INFO", info.to_string())
            .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;

        let mut output = Vec::new();
        let mut stdout = child.stdout.take().ok_or("has no standard output")?.take(OUTPUT_LIMIT + 1);
        stdout.read_to_end(&mut output).await.map_err(failed)?;
        if stdout.limit() == 0 {
            return Err(format!("printed more than {OUTPUT_LIMIT} bytes"));
        }

        let status = child.wait().await.map_err(failed)?;
        if status.success() { Ok(output) } else { Err(format!("failed with {status}")) }
    }

    /// Parses the ExecCredential that the plugin printed into `credentials`.
    fn accept(&self, output: &[u8], credentials: &mut Credentials) -> Result<(), String> {
        let output = document(output).unwrap_or_default();
        if output["apiVersion"] != *self.api_version {
            return Err(format!("printed no ExecCredential of version {}", self.api_version));
        }
        let field = |name| output["status"][name].as_str().filter(|value: &&str| !value.is_empty());
        credentials.tls.identity =
            match (field("clientCertificateData"), field("clientKeyData"), field("token")) {
                (Some(chain), Some(key), _) => Some((chain.into(), key.to_owned().into())),
                (None, None, Some(_)) => None,
                _ => return Err("must return a token, or a certificate with its key".to_owned()),
            };
        credentials.authorization =
            field("token").map(bearer).transpose().map_err(|_| "returned an invalid token")?;
        let expires = field("expirationTimestamp").map(str::parse).transpose();
        credentials.expires = expires.map_err(|_| "returned an invalid expirationTimestamp")?;
        Ok(())
    }
}

fn cluster_info(cluster: &Cluster, authority: Option<&[u8]>) -> Json {
    let extension =
        cluster.extensions.iter().find(|entry| entry["name"] == "client.authentication.k8s.io/exec");
    let fields = [
        ("server", json!(cluster.server)),
        ("tls-server-name", json!(cluster.tls_server_name)),
        ("insecure-skip-tls-verify", json!(cluster.insecure_skip_tls_verify)),
        ("certificate-authority-data", json!(BASE64_STANDARD.encode(authority.unwrap_or_default()))),
        ("proxy-url", json!(cluster.proxy_url)),
        ("disable-compression", json!(cluster.disable_compression)),
        ("config", json!(extension.map(|entry| &entry["extension"]))),
    ];
    fields.into_iter().filter(|(_, value)| *value != "" && *value != false).collect()
}
