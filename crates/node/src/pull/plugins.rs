//! Credential provider plugins. Their output appears in no message, since it may contain credentials.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use coffer_runtime::api::{Api, ObjectKey, SERVICE_ACCOUNTS};
use coffer_types::go::duration::parse_non_negative;
use coffer_types::time::Clock;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::keyring::{self, Credential, InvalidAuth, Origin, OriginError};
use super::records::Grant;
use super::reference;
use crate::agent::Agent;
use crate::settings::{decode, duration};

/// The supported versions of the plugins' configuration and protocol.
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
/// How long a plugin may run, as in the kubelet.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many bytes of a plugin's output are read.
const RESPONSE_LIMIT: u64 = 1024 * 1024;
/// The lifetime of the service account token that a plugin receives.
const TOKEN_SECONDS: i64 = 3600;

/// Why a credential provider plugin has provided no credentials for an image.
#[derive(Debug, thiserror::Error)]
pub(super) enum PluginError {
    #[error("the pod has no service account")]
    NoServiceAccount,
    #[error("the pod's service account does not exist")]
    ServiceAccountNotFound,
    /// The request for the service account failed with this message.
    #[error("{0}")]
    ServiceAccountUnreadable(String),
    #[error("the service account lacks the annotation {0}")]
    MissingAnnotation(String),
    /// The request for the service account's token failed with this message.
    #[error("{0}")]
    Token(String),
    /// The program could not be run, or has exited with a failure.
    #[error(transparent)]
    Execution(std::io::Error),
    #[error("no response within a minute")]
    TimedOut,
    #[error("its output is not a CredentialProviderResponse of {0}")]
    InvalidResponse(String),
    #[error("invalid cacheKeyType")]
    InvalidCacheKeyType,
    #[error("invalid cacheDuration")]
    InvalidCacheDuration,
    #[error(transparent)]
    InvalidAuth(#[from] InvalidAuth),
    #[error("returning the token as a password needs cacheType Token")]
    TokenAsPassword,
}

/// The providers of a CredentialProviderConfig.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plugins {
    providers: Vec<Provider>,
}

/// A plugin's cached credentials with their expiry in monotonic time. The key is the caller's identity, and the
/// repository or registry for which they are valid ("" for all).
type Cache = BTreeMap<(String, String), (Vec<Credential>, Duration)>;

/// One plugin, as an entry of `providers` configures it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Provider {
    name: String,
    match_images: Vec<String>,
    #[serde(deserialize_with = "duration")]
    default_cache_duration: Option<Duration>,
    api_version: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    token_attributes: Option<TokenAttributes>,
    #[serde(skip)]
    program: PathBuf,
    /// The lock is held while the plugin runs, so that pods which start together share one call.
    #[serde(skip)]
    cache: tokio::sync::Mutex<Cache>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: Option<String>,
}

/// The settings of a plugin that is called with a token of the pod's service account.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TokenAttributes {
    service_account_token_audience: String,
    cache_type: CacheType,
    require_service_account: bool,
    required_service_account_annotation_keys: Option<Vec<String>>,
    optional_service_account_annotation_keys: Option<Vec<String>>,
}

/// Whether a plugin's cached credentials serve every pod of a service account, or only one token.
#[derive(Deserialize, PartialEq)]
enum CacheType {
    ServiceAccount,
    Token,
}

/// The identity with which a plugin is called. By default it is the node's.
#[derive(Default)]
struct Caller {
    /// The fields that this identity adds to the plugin's request.
    fields: Json,
    /// Separates the cached credentials of this identity from those of others.
    cache_key: String,
    grant: Grant,
}

impl Plugins {
    /// Loads a file, or the JSON and YAML files of a directory. The programs are in `bin_dir`.
    pub fn load(config: &Path, bin_dir: &Path) -> Result<Self, String> {
        let mut files = vec![config.to_owned()];
        if let Ok(entries) = std::fs::read_dir(config) {
            files = entries.flatten().map(|entry| entry.path()).collect();
            files.retain(|file| {
                matches!(
                    file.extension().and_then(|extension| extension.to_str()),
                    Some("json" | "yaml" | "yml")
                )
            });
            files.sort();
        }

        let mut plugins = Self::default();
        for file in files {
            let content = std::fs::read(&file).map_err(|error| error.to_string());
            content
                .and_then(|content| plugins.add(&content, bin_dir))
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }

        if plugins.providers.is_empty() {
            return Err(format!("{} configures no provider", config.display()));
        }
        Ok(plugins)
    }

    /// Validates and adds the providers of one configuration file.
    fn add(&mut self, content: &[u8], bin_dir: &Path) -> Result<(), String> {
        for mut provider in decode::<Self>(content, "CredentialProviderConfig", &VERSIONS)?.providers {
            provider.program = bin_dir.join(&provider.name);
            let version =
                provider.api_version.strip_prefix("credentialprovider.kubelet.k8s.io/").unwrap_or_default();

            let problems = [
                (provider.name.contains(['/', ' ']), "the name must not contain '/' or spaces"),
                (self.providers.iter().any(|other| other.name == provider.name), "duplicate provider name"),
                (provider.match_images.is_empty(), "matchImages must not be empty"),
                (!VERSIONS.contains(&version), "expected apiVersion credentialprovider.kubelet.k8s.io/v1"),
                (provider.token_attributes.is_some() && version != "v1", "tokenAttributes need version v1"),
                (!provider.program.is_file(), "its program is not in --image-credential-provider-bin-dir"),
            ];

            if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
                return Err(format!("provider {:?}: {problem}", provider.name));
            }
            self.providers.push(provider);
        }
        Ok(())
    }

    /// Calls the credential provider plugins that match an image repository, and returns each one's credentials or
    /// error.
    pub(super) async fn provide(&self, agent: &Agent, pod: &Pod, repository: &str) -> Vec<Origin> {
        let mut origins = Vec::new();
        for provider in &self.providers {
            if provider.match_images.iter().all(|pattern| reference::matches(pattern, repository).is_err()) {
                continue;
            }

            let provided = async {
                let caller = provider.caller(agent, pod).await?;
                provider.provide(&*agent.config.clock, caller, repository).await
            };
            let credentials = provided.await.map_err(OriginError::Plugin);
            origins.push(Origin { label: format!("plugin {:?}", provider.name), credentials });
        }
        origins
    }
}

impl Provider {
    /// Chooses the identity for a call on behalf of `pod`: its service account if the plugin takes tokens, or
    /// else the node.
    async fn caller(&self, agent: &Agent, pod: &Pod) -> Result<Caller, PluginError> {
        let Some(attributes) = &self.token_attributes else { return Ok(Caller::default()) };
        let name = match pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_ref()) {
            None if attributes.require_service_account => return Err(PluginError::NoServiceAccount),
            None => return Ok(Caller::default()),
            Some(name) => ObjectKey::new(pod.namespace().unwrap_or_default(), name),
        };

        let account: Option<Json> = Api::new(agent.config.client.clone())
            .get(&SERVICE_ACCOUNTS, &name)
            .await
            .map_err(|error| PluginError::ServiceAccountUnreadable(error.message))?;
        let metadata = &account.ok_or(PluginError::ServiceAccountNotFound)?["metadata"];

        let required = attributes.required_service_account_annotation_keys.as_deref().unwrap_or_default();
        if let Some(key) = required.iter().find(|key| metadata["annotations"][key].is_null()) {
            return Err(PluginError::MissingAnnotation(key.clone()));
        }
        let keys =
            required.iter().chain(attributes.optional_service_account_annotation_keys.iter().flatten());
        let annotations: Json =
            keys.filter_map(|key| Some((key.clone(), metadata["annotations"].get(key)?.clone()))).collect();

        let issued =
            agent.request_token(pod, &attributes.service_account_token_audience, TOKEN_SECONDS).await;
        let token = issued.map_err(|error| PluginError::Token(error.to_string()))?.value;
        let digest =
            (attributes.cache_type == CacheType::Token).then(|| crate::digest::sha256(token.expose()));
        Ok(Caller {
            cache_key: json!([metadata["uid"], annotations, digest]).to_string(),
            fields: json!({
                "serviceAccountToken": String::from_utf8_lossy(token.expose()),
                "serviceAccountAnnotations": annotations,
            }),
            grant: Grant::account(metadata),
        })
    }

    /// Returns the plugin's credentials for a repository, from the cache or else by running the plugin.
    ///
    /// The plugin is an image credential provider, and `caller` is the identity with which it is called.
    async fn provide(
        &self,
        clock: &dyn Clock,
        caller: Caller,
        repository: &str,
    ) -> Result<Vec<Credential>, PluginError> {
        // The plugin's `cacheKeyType` says whether its response is valid for this image, its registry or all images.
        let scopes = [("Image", repository), ("Registry", reference::registry(repository)), ("Global", "")];
        let key = |scope: &str| (caller.cache_key.clone(), scope.to_owned());
        let mut cache = self.cache.lock().await;
        cache.retain(|_, (_, expiry)| clock.monotonic() < *expiry);
        if let Some((cached, _)) = scopes.iter().find_map(|(_, scope)| cache.get(&key(scope))) {
            return Ok(cached.clone());
        }

        let mut request = caller.fields;
        request["kind"] = json!("CredentialProviderRequest");
        request["apiVersion"] = json!(self.api_version);
        request["image"] = json!(repository);
        let response = tokio::select! {
            response = self.execute(&request) => response.map_err(PluginError::Execution)?,
            () = clock.sleep(TIMEOUT) => return Err(PluginError::TimedOut),
        };

        if response["kind"] != "CredentialProviderResponse" || response["apiVersion"] != self.api_version {
            return Err(PluginError::InvalidResponse(self.api_version.clone()));
        }
        let (_, scope) = scopes
            .iter()
            .find(|(kind, _)| response["cacheKeyType"] == *kind)
            .ok_or(PluginError::InvalidCacheKeyType)?;
        let lifetime = response["cacheDuration"].as_str().map(parse_non_negative).transpose();
        let lifetime = lifetime.map_err(|_| PluginError::InvalidCacheDuration)?;

        // Each credential gets the caller's `grant`, which says which pods may use an image that it has pulled.
        let mut credentials = keyring::of_entries(&response["auth"])?;
        // A cache that the pods of a service account share must not hand one pod's token to another.
        let is_cache_shared = self
            .token_attributes
            .as_ref()
            .is_some_and(|attributes| attributes.cache_type != CacheType::Token);
        for credential in &mut credentials {
            if is_cache_shared && request["serviceAccountToken"] == credential.password {
                return Err(PluginError::TokenAsPassword);
            }
            credential.grant = caller.grant.clone();
        }

        let lifetime = lifetime.or(self.default_cache_duration).filter(|lifetime| !lifetime.is_zero());
        if let Some(lifetime) = lifetime {
            cache.insert(key(scope), (credentials.clone(), clock.monotonic() + lifetime));
        }
        Ok(credentials)
    }

    /// Runs the plugin with `request` as its input. Output that is not JSON is returned as `null`.
    async fn execute(&self, request: &Json) -> std::io::Result<Json> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(self.args.iter().flatten()).envs(
            self.env
                .iter()
                .flatten()
                .map(|variable| (&variable.name, variable.value.as_deref().unwrap_or_default())),
        );

        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;

        let mut output = Vec::new();
        if let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) {
            // A plugin need not read its request.
            let _ = stdin.write_all(format!("{request}\n").as_bytes()).await;
            drop(stdin);
            stdout.take(RESPONSE_LIMIT).read_to_end(&mut output).await?;
        }

        match child.wait().await? {
            status if status.success() => Ok(serde_json::from_slice(&output).unwrap_or_default()),
            status => Err(std::io::Error::other(status.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_is_cached_for_its_scope_and_duration() {
        let version = "credentialprovider.kubelet.k8s.io/v1";
        let response = json!({
            "kind": "CredentialProviderResponse",
            "apiVersion": version,
            "cacheKeyType": "Registry",
            "auth": {"*.example": {"password": "%s"}},
        });
        // The password is the shell's process ID, so each run of the plugin returns another one.
        let script = r#"grep -q broken && { echo hidden; exit 3; }; printf "$RESPONSE" $$"#;
        let config = json!({"kind": "CredentialProviderConfig", "apiVersion": "kubelet.config.k8s.io/v1", "providers": [{
            "name": "sh", "apiVersion": version, "matchImages": ["*.example"], "defaultCacheDuration": "1m",
            "args": ["-c", script], "env": [{"name": "RESPONSE", "value": response.to_string()}, {"name": "EMPTY"}],
        }]});
        let mut plugins = Plugins::default();
        plugins.add(config.to_string().as_bytes(), Path::new("/bin")).unwrap();

        let clock = coffer_sim::clock::SimClock::new(Default::default());
        let password = async |image| {
            plugins.providers[0]
                .provide(&clock, Caller::default(), image)
                .await
                .map(|credentials| credentials[0].password.clone())
        };

        let first = password("a.example/one").await.unwrap();
        assert_eq!(password("a.example/two").await.unwrap(), first);
        assert_ne!(password("b.example/one").await.unwrap(), first);
        clock.advance(Duration::from_secs(60));
        assert_ne!(password("a.example/one").await.unwrap(), first);
        assert_eq!(password("broken.example/a").await.unwrap_err().to_string(), "exit status: 3");
    }
}
