//! `coffer keys init`.

use coffer_keys::rotation::agent::NodeFile;
use coffer_keys::rotation::role::Role;
use coffer_keys::rotation::saved_keys::Change;
use coffer_keys::rotation::{CRDS, Error, control, doctor};
use serde_json::{Value as Json, json};

use super::cluster::{Cluster, Escrow};
use super::flags::rotation::Init;
use crate::exit::{Exit, Failure};
use crate::flags::Output;
use crate::print::{self, put, say};

pub(crate) async fn run(cluster: &Cluster<'_>, flags: &Init) -> Result<Exit, Failure> {
    if let Some(resources) = &flags.resources {
        check_resources(cluster, resources).await?;
    }
    // Detecting the distribution cannot show which file the agents were given, so this is only a warning.
    if !flags.follow_kms
        && let Some(warning) = doctor::distribution_warning(&cluster.api, &cluster.clock).await
    {
        say(&format!("coffer: warning: {warning}"));
    }

    let file = flags.config.as_deref().map(NodeFile::read).transpose().map_err(Failure::unreachable)?;
    let config = match control::preview(&cluster.api, &changes(flags)).await {
        Err(Error::Rejected(rule)) => return Err(Failure::usage(rule)),
        other => cluster.check(other)?,
    };
    if !flags.no_escrow {
        let escrow = if flags.dry_run { Escrow::DryRun } else { Escrow::Required };
        cluster.check_escrow(Change::Configure(&config), escrow).await?;
    }
    let rules = file.as_ref().map(|file| &file.keys.rules[..]);
    let effects =
        super::output::effects(&cluster.check(control::effects(&cluster.api, &config, rules).await)?);

    if flags.dry_run && matches!(cluster.global.output, Output::Table | Output::Yaml) {
        put(&format!("{CRDS}---\n{}", print::document(&config, Output::Yaml)?))?;
        say(&effects);
        return Ok(Exit::Done);
    }
    say(&effects);
    if !flags.dry_run {
        cluster.check(control::configure(&cluster.api, &cluster.clock, &changes(flags)).await)?;
    }
    let text = "Configured key rotation. Follow it with: coffer keys status --wait\n";
    super::output::by_output(cluster.global, &config, text, "etcdencryptionconfig/default\n")?;
    Ok(Exit::Done)
}

/// Rejects a resource that the server does not have, because a misspelt one would stay in plaintext. On a Standby this
/// is only a warning, as it may receive the CRD later.
async fn check_resources(cluster: &Cluster<'_>, resources: &[String]) -> Result<(), Failure> {
    let unserved = cluster.check(control::unserved(&cluster.api, resources).await)?;
    if unserved.is_empty() {
        return Ok(());
    }
    let message = format!("--resources: the server has no resource {unserved:?}");
    if cluster.check(control::read_role(&cluster.api).await)? == Role::Standby {
        say(&format!("coffer: warning: {message}"));
        return Ok(());
    }
    Err(Failure::usage(message).next("use the plural and its group, such as configmaps or deployments.apps"))
}

/// Builds a merge patch for the spec of the EtcdEncryptionConfig from the flags that were given.
fn changes(flags: &Init) -> Json {
    let policy = flags
        .approval
        .as_deref()
        .map(|name| if name == "manual" { name.to_owned() } else { format!("{name}-approval") });
    // An empty name would be a node that never reports.
    let nodes = flags.nodes.as_ref().map(|names| {
        names.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).collect::<Vec<_>>()
    });
    let fields = [
        ("type", json!(flags.follow_kms.then_some("kms"))),
        ("resources", json!(flags.resources)),
        ("rotationInterval", json!(flags.rotation_interval)),
        ("keepRevisions", json!(flags.keep)),
        ("migration.qps", json!(flags.rate)),
        ("pruneDelay", json!(flags.prune_delay)),
        ("nodes", json!(nodes)),
        ("keyStrategy", json!(flags.group.as_ref().map(|_| "deterministic"))),
        ("deterministic.replicationGroupID", json!(flags.group)),
        ("deterministic.dimension", json!(flags.dimension)),
        ("deterministic.rootSecretRef.name", json!(flags.root_secret)),
        ("deterministic.activationPolicy", json!(policy)),
        ("deterministic.approvalDelay", json!(flags.approval_delay)),
    ];

    let mut spec = json!({});
    for (path, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        *path.split('.').fold(&mut spec, |parent, name| &mut parent[name]) = value;
    }
    spec
}
