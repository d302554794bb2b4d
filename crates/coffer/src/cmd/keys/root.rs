//! `coffer keys root`, and the reading of root files.

#[cfg(unix)]
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coffer_crypto::check_value::root_check_value;
use coffer_crypto::derive::{DeriveError, SECRET_LEN};
use coffer_keys::rotation::agent::{create_private, read_bounded};
use coffer_keys::rotation::role::Role;
use coffer_keys::rotation::{ROOT_SECRET, control, generate};
use coffer_runtime::random::SystemRandom;
use coffer_types::SecretBytes;
use serde_json::json;

use super::cluster::Cluster;
use super::flags::rotation::{RootCheck, RootCreate};
use super::output::by_output;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;

/// The permission bits of the group and of other users.
const OTHERS: u32 = 0o077;

/// Installs the root secret, from which both sites derive their encryption keys, as a Secret. It comes from
/// `--root-file`, which is first generated if it does not exist.
pub(super) async fn create(cluster: &Cluster<'_>, flags: &RootCreate) -> Result<Exit, Failure> {
    let file = flags.root_file.display();
    let secret = format!("kube-system/{}", flags.name);
    // `installed` is the root that the Secret has already, if any. `check` only turns an error into a `Failure`.
    let installed = cluster.check(control::read_root(&cluster.api, &flags.name).await)?;
    let is_new = !flags.root_file.exists();
    let root =
        if is_new { cluster.check(generate(&SystemRandom::new()))? } else { read_file(&flags.root_file)? };

    // Never replace an installed root. Only the Active site may generate one, since its Standby needs the same.
    if installed.as_ref().is_some_and(|installed| *installed != root) {
        return Err(Failure::problem(format!(
            "Secret {secret} exists, and {file} does not contain its root"
        ))
        .next("specify its file, or give a new root another --name"));
    }
    if is_new && cluster.check(control::read_role(&cluster.api).await)? == Role::Standby {
        return Err(Failure::problem(format!(
            "{file} does not exist, and a Standby must not generate a root"
        ))
        .next("copy the Active's root file here"));
    }

    if is_new && !flags.dry_run {
        create_private(&flags.root_file, &root)
            .map_err(|error| Failure::problem(format!("cannot create {file}: {error}")))?;
        say(&format!("coffer: generated {file}; back it up outside the cluster, and use it on both sites"));
    }

    // Create the Secret if it is missing, and print what was done.
    let text = match (&installed, flags.dry_run) {
        (Some(_), _) => format!("Secret {secret} already equals {file}.\n"),
        (None, true) => {
            format!("Would create Secret {secret} from {}{file}.\n", if is_new { "a new " } else { "" })
        }
        (None, false) => {
            cluster.check(control::create_root(&cluster.api, &flags.name, &root).await)?;
            format!("Created Secret {secret}.\n")
        }
    };
    let shown = json!({"secret": secret, "newFile": is_new, "newSecret": installed.is_none(), "dryRun": flags.dry_run});
    by_output(cluster.global, &shown, &text, &format!("secret/{}\n", flags.name)).map(|()| Exit::Done)
}

/// Prints the check value of the root secret, a fingerprint by which two sites can compare it. Exits with 1 if the
/// cluster's root differs from `--root-file`.
pub(super) async fn check(global: &Global, flags: &RootCheck) -> Result<Exit, Failure> {
    let file = flags.root_file.as_deref().map(read_file).transpose()?;
    let (root, group) = match &file {
        Some(root) if flags.offline => (root.clone(), flags.group.clone()),
        _ => installed(&Cluster::connect(global).await?, flags).await?,
    };
    let value = group.as_ref().and_then(|group| root_check_value(root.expose(), group));
    let matches = file.filter(|_| !flags.offline).map(|file| file == root);

    let mut text = match &value {
        Some(value) => format!("Root check value: {value}\n"),
        None => "The root is valid. Add --group to print its check value.\n".to_owned(),
    };
    text += matches.map_or("", |same| {
        if same { "The Secret equals the file.\n" } else { "The Secret differs from the file.\n" }
    });
    let shown = json!({"group": group, "rootCheckValue": value, "matchesFile": matches});
    by_output(global, &shown, &text, &value.map(|value| value + "\n").unwrap_or_default())?;
    Ok(if matches == Some(false) { Exit::Problem } else { Exit::Done })
}

/// Reads the root secret of deterministic keys from the cluster, and returns it with the ID of the replication group,
/// from `--group` or from the cluster.
async fn installed(
    cluster: &Cluster<'_>,
    flags: &RootCheck,
) -> Result<(SecretBytes, Option<String>), Failure> {
    let settings = cluster.report_if_set_up().await?.and_then(|report| report.deterministic);
    let (name, group) = settings.map(|settings| (settings.root_secret, settings.group)).unzip();
    let name = flags.name.as_deref().or(name.as_deref()).unwrap_or(ROOT_SECRET);
    let root = cluster.check(control::read_root(&cluster.api, name).await)?.ok_or_else(|| {
        Failure::problem(format!("Secret kube-system/{name} does not exist"))
            .next("install it with: coffer keys root create")
    })?;
    Ok((root, flags.group.clone().or(group)))
}

/// Reads the root secret of deterministic keys from `file`. A Secret volume has mode 0644, so a wide mode only causes a
/// warning.
pub(in crate::cmd) fn read_file(file: &Path) -> Result<SecretBytes, Failure> {
    let shown = file.display();
    let root = read_bounded(file).map_err(|error| {
        Failure::unreachable(format!("cannot read {shown}: {error}"))
            .next("specify a readable file with --root-file")
    })?;
    if root.len() != SECRET_LEN {
        return Err(Failure::problem(format!("{shown}: {}", DeriveError::Root(root.len())))
            .next(repair_advice(root.expose())));
    }

    #[cfg(unix)]
    let mode =
        file.metadata().ok().filter(|found| found.is_file()).map(|found| found.permissions().mode() & 0o777);
    #[cfg(unix)]
    if let Some(mode) = mode.filter(|mode| mode & OTHERS != 0) {
        say(&format!(
            "coffer: warning: {shown} contains a root secret but is accessible to other users (mode {mode:04o})"
        ));
    }
    Ok(root)
}

/// Returns advice for a root file of the wrong length. The file may be the only copy, so no advice overwrites it.
fn repair_advice(content: &[u8]) -> &'static str {
    let text: Vec<u8> = content.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let text = SecretBytes::from(text);
    match (text.len(), content.get(SECRET_LEN..)) {
        (64, _) if text.expose().iter().all(u8::is_ascii_hexdigit) => {
            "decode it into a new file: xxd -r -p FILE > NEW_FILE"
        }
        (44, _) if text.expose().ends_with(b"=") => "decode it into a new file: base64 -di FILE > NEW_FILE",
        (_, Some(b"\n" | b"\r\n")) => "copy it without the newline: head -c 32 FILE > NEW_FILE",
        _ => "specify the file with the 32 raw bytes of the group's root",
    }
}
