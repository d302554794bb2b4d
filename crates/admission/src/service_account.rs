//! ServiceAccount: makes a pod run as an existing service account, and mounts that account's token.
//!
//! An account with the annotation `kubernetes.io/enforce-mountable-secrets` also limits its pods to the Secrets
//! that it lists.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_auth::pod_references::{Place, SecretReference, secret_references};
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation};
use coffer_auth::tokens::claims::WARN_ONLY_SECONDS;
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::Meta as _;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use super::{forbid, is_new_pod};

const DEFAULT_ACCOUNT: &str = "default";
const ENFORCE_ANNOTATION: &str = "kubernetes.io/enforce-mountable-secrets";
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME_PREFIX: &str = "kube-api-access-";
const DEFAULT_MODE: i64 = 0o644;
/// How many times the `default` account is looked up. A controller creates it shortly after its namespace.
const ATTEMPTS_FOR_DEFAULT: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(150);
/// The characters of generated names. Vowels and easily confused digits are left out.
const NAME_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const NAME_LENGTH: usize = 5;

/// Gives new pods their service account, its token volume and its image pull secrets.
pub struct ServiceAccounts {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
}

impl ServiceAccounts {
    /// Creates the plugin, which reads ServiceAccounts from `objects` and names token volumes with `random`.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self { objects, clock, random }
    }

    /// Returns the ServiceAccount that a pod names, or a 403 status if it cannot be found.
    async fn account(&self, request: &Admission<'_>, pod: &Value) -> Result<Value, Status> {
        let namespace = &request.attributes.namespace;
        let name = pod.str_at(&["spec", "serviceAccountName"]);
        if name.is_empty() {
            let message = format!("no service account specified for pod {namespace}/{}", pod.name());
            return Err(forbid(request, Some(pod), message));
        }

        let reject = |cause: &dyn std::fmt::Display| {
            forbid(
                request,
                Some(pod),
                format!("error looking up service account {namespace}/{name}: {cause}"),
            )
        };
        let resource = GroupResource::new("", "serviceaccounts");
        let cached = self.objects.get(&resource, namespace, name, false).await;
        if let Some(account) = cached.map_err(|error| reject(&error))? {
            return Ok(account);
        }

        let attempts = if name == DEFAULT_ACCOUNT { ATTEMPTS_FOR_DEFAULT } else { 1 };
        for attempt in 0..attempts {
            if 0 < attempt {
                self.clock.sleep(RETRY_INTERVAL).await;
            }
            let live = self.objects.get(&resource, namespace, name, true).await;
            if let Some(account) = live.map_err(|error| reject(&error))? {
                return Ok(account);
            }
        }
        Err(reject(&format!("serviceaccount {} not found", quote(name))))
    }

    fn volume_name(&self) -> Result<String, Status> {
        let mut bytes = [0_u8; NAME_LENGTH];
        self.random.fill(&mut bytes).map_err(Status::internal)?;
        let characters =
            bytes.iter().map(|byte| char::from(NAME_ALPHABET[usize::from(*byte) % NAME_ALPHABET.len()]));
        Ok(VOLUME_PREFIX.chars().chain(characters).collect())
    }
}

#[async_trait]
impl Admit for ServiceAccounts {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|_| is_new_pod(request)) else { return Ok(()) };
        if is_mirror(pod) {
            return Ok(());
        }

        if pod.str_at(&["spec", "serviceAccountName"]).is_empty() {
            pod.set(&["spec", "serviceAccountName"], DEFAULT_ACCOUNT);
            pod.set(&["spec", "serviceAccount"], DEFAULT_ACCOUNT);
        }
        let account = self.account(request, pod).await?;

        if automounts(&account, pod) {
            mount_token(pod, || self.volume_name())?;
        }
        inherit_pull_secrets(pod, &account);
        Ok(())
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object else { return Ok(()) };
        let only_ephemeral = updates_ephemeral_containers(request);
        if !is_new_pod(request) && !only_ephemeral {
            return Ok(());
        }

        let reject = |message: &str| forbid(request, object, message);
        if !only_ephemeral && is_mirror(pod) {
            return check_mirror(pod).map_err(reject);
        }

        let account = self.account(request, pod).await?;
        if enforces_mountable_secrets(&account) {
            check_references(&account, pod, only_ephemeral).map_err(|message| reject(&message))?;
        }
        Ok(())
    }
}

fn updates_ephemeral_containers(request: &Admission<'_>) -> bool {
    let attributes = request.attributes;
    request.operation == Operation::Update
        && attributes.group.is_empty()
        && attributes.resource == "pods"
        && attributes.subresource == "ephemeralcontainers"
}

/// Copies the account's image pull secrets to a pod that names none itself.
fn inherit_pull_secrets(pod: &mut Value, account: &Value) {
    let inherited = account.items_at(&["imagePullSecrets"]);
    if pod.items_at(&["spec", "imagePullSecrets"]).is_empty() && !inherited.is_empty() {
        let names = inherited.iter().map(|secret| Value::from([("name", secret.str_at(&["name"]))]));
        pod.set(&["spec", "imagePullSecrets"], names.collect::<Vec<_>>());
    }
}

fn is_mirror(pod: &Value) -> bool {
    pod.annotations().contains_key(MIRROR_ANNOTATION)
}

fn check_mirror(pod: &Value) -> Result<(), &'static str> {
    if !pod.str_at(&["spec", "serviceAccountName"]).is_empty() {
        return Err("a mirror pod may not reference service accounts");
    }
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    if !secret_references(spec).is_empty() {
        return Err("a mirror pod may not reference secrets");
    }

    let projects_token = spec
        .items_at(&["volumes"])
        .iter()
        .flat_map(|volume| volume.items_at(&["projected", "sources"]))
        .any(|source| source.get("serviceAccountToken").is_some());
    if projects_token {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

/// Whether the token is mounted. The pod's setting overrides the account's, and the default is to mount it.
fn automounts(account: &Value, pod: &Value) -> bool {
    let of_pod = pod.at(&["spec", "automountServiceAccountToken"]).and_then(Value::as_bool);
    of_pod.or_else(|| account.get("automountServiceAccountToken")?.as_bool()).unwrap_or(true)
}

/// Whether the account's annotation `kubernetes.io/enforce-mountable-secrets` is true, by the rules of Go's
/// `strconv.ParseBool`.
fn enforces_mountable_secrets(account: &Value) -> bool {
    matches!(account.annotation(ENFORCE_ANNOTATION), Some("1" | "t" | "T" | "true" | "TRUE" | "True"))
}

/// Checks that the account lists every Secret that the pod refers to.
///
/// Upstream inspects only secret volumes, environment variables and pull secrets. This function inspects every
/// reference, because each one gives the pod access to a Secret.
fn check_references(account: &Value, pod: &Value, only_ephemeral: bool) -> Result<(), String> {
    for SecretReference { name, place } in secret_references(pod.get("spec").unwrap_or(&Value::Null)) {
        let is_ephemeral = matches!(
            place,
            Place::Variable { containers: "ephemeralContainers", .. }
                | Place::AllVariables { containers: "ephemeralContainers", .. }
        );
        if only_ephemeral && !is_ephemeral {
            continue;
        }

        let (list, noun) = match place {
            Place::PullSecret { .. } => ("imagePullSecrets", "imagePullSecret"),
            _ => ("secrets", "secret"),
        };
        if !account.items_at(&[list]).iter().any(|listed| listed.str_at(&["name"]) == name) {
            return Err(format!(
                "{} is not allowed because service account {} does not reference that {noun}",
                describe_reference(name, &place),
                account.name()
            ));
        }
    }
    Ok(())
}

/// Describes where a pod refers to the Secret `name`, in upstream's wording.
fn describe_reference(name: &str, place: &Place<'_>) -> String {
    match place {
        Place::SecretVolume => format!("volume with secret.secretName=\"{name}\""),
        Place::OtherVolume { volume } => format!("volume {volume} referencing secret.secretName=\"{name}\""),
        Place::Variable { containers, container, variable } => {
            let kind = container_kind(containers);
            format!("{kind} {container} with envVar {variable} referencing secret.secretName=\"{name}\"")
        }
        Place::AllVariables { containers, container } => {
            let kind = container_kind(containers);
            format!("{kind} {container} with envFrom referencing secret.secretName=\"{name}\"")
        }
        Place::PullSecret { index } => format!("imagePullSecrets[{index}].name=\"{name}\""),
    }
}

fn container_kind(containers: &str) -> &'static str {
    match containers {
        "initContainers" => "init container",
        "ephemeralContainers" => "ephemeral container",
        _ => "container",
    }
}

/// Mounts the token into each container that mounts nothing at its path, and adds the volume if the pod lacks it.
fn mount_token(pod: &mut Value, new_name: impl FnOnce() -> Result<String, Status>) -> Result<(), Status> {
    let mut volume_names = pod.items_at(&["spec", "volumes"]).iter().map(|volume| volume.str_at(&["name"]));
    let existing = volume_names.find(|name| name.starts_with(VOLUME_PREFIX)).map(str::to_owned);
    let has_volume = existing.is_some();
    let name = existing.map_or_else(new_name, Ok)?;

    let mut needs_volume = false;
    for list in ["initContainers", "containers"] {
        let containers =
            pod.get_mut("spec").and_then(|spec| spec.get_mut(list)).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            needs_volume |= add_token_mount(container, &name);
        }
    }

    if needs_volume && !has_volume {
        let mut volumes = pod.items_at(&["spec", "volumes"]).to_vec();
        volumes.push(token_volume(&name));
        pod.set(&["spec", "volumes"], volumes);
    }
    Ok(())
}

/// Mounts `volume` at the token's path unless the container already uses that path. Returns whether it did.
fn add_token_mount(container: &mut Value, volume: &str) -> bool {
    let mut mounts = container.items_at(&["volumeMounts"]).to_vec();
    if mounts.iter().any(|mount| mount.str_at(&["mountPath"]) == MOUNT_PATH) {
        return false;
    }

    let mut mount = Value::from([("name", volume), ("mountPath", MOUNT_PATH)]);
    mount.set(&["readOnly"], true);
    mounts.push(mount);
    container.set(&["volumeMounts"], mounts);
    true
}

/// Builds the projected volume with the files `token`, `ca.crt` and `namespace`.
fn token_volume(name: &str) -> Value {
    let token =
        Value::from([("path", Value::from("token")), ("expirationSeconds", WARN_ONLY_SECONDS.into())]);

    let ca_file = Value::from([("key", "ca.crt"), ("path", "ca.crt")]);
    let ca = Value::from([("name", Value::from("kube-root-ca.crt")), ("items", Value::from(vec![ca_file]))]);

    let namespace_field = Value::from([("apiVersion", "v1"), ("fieldPath", "metadata.namespace")]);
    let namespace_file = Value::from([("path", Value::from("namespace")), ("fieldRef", namespace_field)]);

    let sources = vec![
        Value::from([("serviceAccountToken", token)]),
        Value::from([("configMap", ca)]),
        Value::from([("downwardAPI", Value::from([("items", vec![namespace_file])]))]),
    ];
    let projected =
        Value::from([("defaultMode", Value::from(DEFAULT_MODE)), ("sources", Value::from(sources))]);
    Value::from([("name", Value::from(name)), ("projected", projected)])
}
