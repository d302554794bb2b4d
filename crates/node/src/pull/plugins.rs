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

use super::keyring::{self, Credential, Origin};
use super::records::Grant;
use super::reference;
use crate::agent::Agent;
use crate::settings::{decode, duration};

const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
/// The kubelet's time limit.
const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_LIMIT: u64 = 1024 * 1024;
const TOKEN_SECONDS: i64 = 3600;

/// The providers of a CredentialProviderConfig.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plugins {
    providers: Vec<Provider>,
}

/// Credentials and their expiry in monotonic time, by caller and image scope.
type Cache = BTreeMap<(String, String), (Vec<Credential>, Duration)>;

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
    /// Locked during a call, so that pods which start together share it.
    #[serde(skip)]
    cache: tokio::sync::Mutex<Cache>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TokenAttributes {
    service_account_token_audience: String,
    cache_type: CacheType,
    require_service_account: bool,
    required_service_account_annotation_keys: Option<Vec<String>>,
    optional_service_account_annotation_keys: Option<Vec<String>>,
}

#[derive(Deserialize, PartialEq)]
enum CacheType {
    ServiceAccount,
    Token,
}

/// The identity with which a plugin is called. By default it is the node's.
#[derive(Default)]
struct Caller {
    /// More fields of the request.
    fields: Json,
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
                matches!(file.extension().and_then(|one| one.to_str()), Some("json" | "yaml" | "yml"))
            });
            files.sort();
        }
        let mut all = Self::default();
        for file in files {
            let content = std::fs::read(&file).map_err(|error| error.to_string());
            content
                .and_then(|content| all.add(&content, bin_dir))
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }
        if all.providers.is_empty() {
            return Err(format!("{} configures no provider", config.display()));
        }
        Ok(all)
    }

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
            if let Some((_, problem)) = problems.iter().find(|(present, _)| *present) {
                return Err(format!("provider {:?}: {problem}", provider.name));
            }
            self.providers.push(provider);
        }
        Ok(())
    }

    /// Calls the providers that match a repository.
    pub(super) async fn provide(&self, agent: &Agent, pod: &Pod, repository: &str) -> Vec<Origin> {
        let mut origins = Vec::new();
        for provider in &self.providers {
            if provider.match_images.iter().any(|pattern| reference::matches(pattern, repository).is_ok()) {
                let provided = async {
                    provider
                        .provide(&*agent.config.clock, provider.caller(agent, pod).await?, repository)
                        .await
                };
                origins.push((
                    format!("plugin {:?}", provider.name),
                    provided.await.map_err(|error| format!("failed: {error}")),
                ));
            }
        }
        origins
    }
}

impl Provider {
    async fn caller(&self, agent: &Agent, pod: &Pod) -> Result<Caller, String> {
        let Some(wanted) = &self.token_attributes else { return Ok(Caller::default()) };
        let name = match pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_ref()) {
            None if wanted.require_service_account => return Err("the pod has no service account".to_owned()),
            None => return Ok(Caller::default()),
            Some(name) => ObjectKey::new(pod.namespace().unwrap_or_default(), name),
        };
        let account: Option<Json> = Api::new(agent.config.client.clone())
            .get(&SERVICE_ACCOUNTS, &name)
            .await
            .map_err(|error| error.message)?;
        let metadata = &account.ok_or("the pod's service account does not exist")?["metadata"];
        let required = wanted.required_service_account_annotation_keys.as_deref().unwrap_or_default();
        if let Some(key) = required.iter().find(|key| metadata["annotations"][key].is_null()) {
            return Err(format!("the service account lacks the annotation {key}"));
        }
        let keys = required.iter().chain(wanted.optional_service_account_annotation_keys.iter().flatten());
        let annotations: Json =
            keys.filter_map(|key| Some((key.clone(), metadata["annotations"].get(key)?.clone()))).collect();
        let token = agent
            .request_token(pod, &(wanted.service_account_token_audience.clone(), TOKEN_SECONDS))
            .await?
            .text;
        let digest = (wanted.cache_type == CacheType::Token).then(|| crate::digest::sha256(token.expose()));
        Ok(Caller {
            cache_key: json!([metadata["uid"], annotations, digest]).to_string(),
            fields: json!({"serviceAccountToken": String::from_utf8_lossy(token.expose()), "serviceAccountAnnotations": annotations}),
            grant: Grant::account(metadata),
        })
    }

    async fn provide(
        &self,
        clock: &dyn Clock,
        caller: Caller,
        repository: &str,
    ) -> Result<Vec<Credential>, String> {
        let scopes = [("Image", repository), ("Registry", reference::registry(repository)), ("Global", "")];
        let key = |scope: &str| (caller.cache_key.clone(), scope.to_owned());
        let mut cache = self.cache.lock().await;
        cache.retain(|_, (_, expiry)| clock.monotonic() < *expiry);
        if let Some((cached, _)) = scopes.iter().find_map(|(_, scope)| cache.get(&key(scope))) {
            return Ok(cached.clone());
        }
        let mut request = caller.fields;
        (request["kind"], request["apiVersion"]) =
            (json!("CredentialProviderRequest"), json!(self.api_version));
        request["image"] = json!(repository);
        let response = tokio::select! {
            response = self.execute(&request) => response.map_err(|error| error.to_string())?,
            () = clock.sleep(TIMEOUT) => return Err("no response within a minute".to_owned()),
        };
        if response["kind"] != "CredentialProviderResponse" || response["apiVersion"] != self.api_version {
            return Err(format!("its output is not a CredentialProviderResponse of {}", self.api_version));
        }
        let (_, scope) = scopes
            .iter()
            .find(|(kind, _)| response["cacheKeyType"] == *kind)
            .ok_or("invalid cacheKeyType")?;
        let lifetime = response["cacheDuration"]
            .as_str()
            .map(parse_non_negative)
            .transpose()
            .map_err(|_| "invalid cacheDuration")?;
        let mut credentials = keyring::of_entries(&response["auth"])?;
        let shared =
            self.token_attributes.as_ref().is_some_and(|wanted| wanted.cache_type != CacheType::Token);
        for credential in &mut credentials {
            if shared && request["serviceAccountToken"] == credential.password {
                return Err("returning the token as a password needs cacheType Token".to_owned());
            }
            credential.grant = caller.grant.clone();
        }
        if let Some(lifetime) =
            lifetime.or(self.default_cache_duration).filter(|lifetime| !lifetime.is_zero())
        {
            cache.insert(key(scope), (credentials.clone(), clock.monotonic() + lifetime));
        }
        Ok(credentials)
    }

    async fn execute(&self, request: &Json) -> std::io::Result<Json> {
        let mut command = tokio::process::Command::new(&self.program);
        command
            .args(self.args.iter().flatten())
            .envs(self.env.iter().flatten().map(|one| (&one.name, one.value.as_deref().unwrap_or_default())));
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
        let response = json!({"kind": "CredentialProviderResponse", "apiVersion": version, "cacheKeyType": "Registry", "auth": {"*.example": {"password": "%s"}}});
        // Each call returns another password.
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
                .map(|all| all[0].password.clone())
        };
        let first = password("a.example/one").await.unwrap();
        assert_eq!(password("a.example/two").await.unwrap(), first);
        assert_ne!(password("b.example/one").await.unwrap(), first);
        clock.advance(Duration::from_secs(60));
        assert_ne!(password("a.example/one").await.unwrap(), first);
        assert_eq!(password("broken.example/a").await.unwrap_err(), "exit status: 3");
    }
}
