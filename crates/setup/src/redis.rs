//! Decides whether a Redis server can get a second password while it runs. Pure.
//!
//! That needs one server that takes its password from the Secret when its container starts. Its pod is not restarted,
//! so nothing else in that pod may keep the password that it has started with.

use coffer_model::json::{items, string};
use coffer_resolver::login_keys::{Consumer, Container, Variable};
use coffer_types::user_error::UserError;
use serde_json::Value as Json;

use crate::application::Application;
use crate::engine::Engine;
use crate::login::Login;
use crate::server::{is_sentinel, server_port};
use crate::workload::pod_spec;

const BY_HAND: &str = "add a second password with ACL SETUSER on each server, and change the Secret by hand";
/// The flags of a server that is one of several.
const REPLICATION_FLAGS: [&str; 3] = ["--replicaof", "--slaveof", "--cluster-enabled"];
const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];
/// The clients with which a probe can ask without a password.
const CLIENTS: [&str; 2] = ["redis-cli", "valkey-cli"];

/// Fails unless the server that reads `login` has that shape.
pub(super) fn require_supported(application: &Application, login: &Login) -> Result<(), UserError> {
    let secret = application.name();
    let key = &login.password_key;
    let servers = Vec::from_iter(application.servers(Engine::Redis, key).map(|(it, _)| it));
    if application.containers_reading(key).iter().any(is_sentinel) {
        return Err(UserError::problem(format!("Sentinel reads Secret {secret}, and has the password twice"))
            .next("add a second password with ACL SETUSER on each server and Sentinel, and change the Secret by hand"));
    }
    let Some(server) = servers.first() else {
        return Err(UserError::problem(format!(
            "no Redis server in this namespace reads Secret {secret}, so a new password would not outlast a restart"
        ))
        .next("run this command for the server's own Secret; or change the password in a store, and add a login check"));
    };

    let manifest = &application.manifests[&server.to_string()];
    let text = pod_spec(manifest).to_string();
    let is_replicated = REPLICATION_FLAGS.iter().any(|it| text.contains(it));
    if 1 < servers.len() || Some(1) < manifest["spec"]["replicas"].as_u64() || is_replicated {
        let message =
            format!("{server} is one of several Redis servers, and a new password would reach only one");
        return Err(UserError::problem(message).next(BY_HAND));
    }
    if !["Deployment", "StatefulSet"].contains(&string(&manifest["kind"])) {
        return Err(UserError::problem(format!("{server} runs Redis, and is no Deployment or StatefulSet"))
            .next(BY_HAND));
    }
    if !login.user.is_empty() || text.contains("--aclfile") {
        let message =
            format!("{server} has users of its own, whose passwords it may not take from the Secret");
        return Err(UserError::problem(message).next(BY_HAND));
    }
    require_no_stale_reader(application, server, pod_spec(manifest), key)
}

/// Fails if a part of the `server`'s `pod` would keep the password in `key` from its start.
fn require_no_stale_reader(
    application: &Application,
    server: &Consumer,
    pod: &Json,
    key: &str,
) -> Result<(), UserError> {
    let keys = application.keys();
    let reads = |it: &Container<'_>| it.keys_read(application.name(), &keys).contains(key);
    for container in server.containers().filter(reads) {
        let name = container.name();
        let Some(manifest) = items(&pod["containers"]).iter().find(|it| it["name"] == name) else {
            return Err(UserError::problem(format!(
                "the init container {name} of {server} reads the password, so a restarted server would get an ended one"
            ))
            .next("let the server's own container read the Secret, with --requirepass"));
        };
        if server_port(&container, Engine::Redis).is_none() {
            return Err(UserError::problem(format!(
                "the container {name} of {server} reads the password, and would not be restarted with a new one"
            ))
            .next("move it into a workload of its own"));
        }
        if PROBES.iter().any(|it| keeps_password(application, &container, manifest, &manifest[it], key)) {
            return Err(UserError::problem(format!(
                "a probe of {server} may use the password from its container's start, and would fail after a rotation"
            ))
            .next("use a tcpSocket probe, or one that reads a mounted file; in Bitnami's chart, set auth.usePasswordFiles"));
        }
    }
    Ok(())
}

/// Whether `probe` may log in with a variable, or with a file that the kubelet does not update.
fn keeps_password(
    application: &Application,
    container: &Container<'_>,
    manifest: &Json,
    probe: &Json,
    key: &str,
) -> bool {
    let [program, arguments @ ..] = items(&probe["exec"]["command"]) else { return false };
    let secret = application.name();
    let gets_key =
        |it: &Variable<'_>| matches!(*it, Variable::Secret(name, own) if (name, own) == (secret, key));
    let named = container.variables().into_iter().filter(|(_, it)| gets_key(it)).map(|(name, _)| name);
    let imports = items(&manifest["envFrom"]).iter().any(|it| it["secretRef"]["name"] == secret);
    let variables = Vec::from_iter(named.chain(imports.then_some(key)));

    let pod =
        application.manifests.values().map(pod_spec).find(|it| items(&it["containers"]).contains(manifest));
    let is_of_secret = |mount: &&Json| {
        let mut volumes = pod.into_iter().flat_map(|it| items(&it["volumes"]));
        volumes.any(|it| it["name"] == mount["name"] && it.to_string().contains(&format!("\"{secret}\"")))
    };
    let has_sub_path = items(&manifest["volumeMounts"])
        .iter()
        .filter(is_of_secret)
        .any(|it| !string(&it["subPath"]).is_empty());

    // A script can do anything, but a client takes a password only from an argument or from `*CLI_AUTH`.
    let is_anonymous = CLIENTS.contains(&string(program))
        && !arguments.iter().any(|it| string(it).contains('$'))
        && !variables.iter().any(|it| it.ends_with("CLI_AUTH"));
    (!variables.is_empty() || has_sub_path) && !is_anonymous
}
