//! `coffer keys migrate`.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use coffer_keys::migrate::{Client, Options, Progress, Stopped, run as migrate};
use coffer_keys::rotation::{report, standby_proof};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::files;
use coffer_types::terminal::{columns, escaped};

use super::flags::Migrate;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::progress::Progress as Bar;
use crate::print::{self, put, say};
use crate::signals::Signals;
use crate::{client, stored};

const PERMISSIONS: &str =
    "migration needs list and patch on each resource in all namespaces; select another user with --context";

/// The last step of a migration. The API does not show which store a server has, or what its former values were.
const PURGE: &str = "coffer: the former values stay in the store's history and free pages; if any were plaintext, remove them\n  \
    for etcd: etcdctl compact --physical REVISION; etcdctl defrag --cluster\n  \
    for the embedded store: coffer defrag\n  \
    coffer audit prints the command for your store, with the revision";

/// Rewrites the stored objects under the write key, the key with which the API server now encrypts, and prints the
/// counts. Exits with 1 if one could not be rewritten.
pub(crate) async fn run(global: &Global, flags: &Migrate) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    // `drift` compares the keys that the server has loaded with those in its configuration file. kube-apiserver usually
    // denies this request, so a failure only means that the keys are unknown.
    let drift = stored::drift(&server).await.ok().flatten();
    // `require_loaded` fails if the server has not loaded the present version of that file.
    let require_loaded = || stored::require_loaded(drift.as_ref(), &[]);
    if drift.as_ref().is_some_and(|drift| !drift.only_in_memory(&[]).is_empty()) {
        // Migrating would put more objects under a key that a restart loses.
        require_loaded()?;
    }

    // Without named resources, all that are configured for encryption are migrated.
    let mut configured: Vec<String> =
        drift.iter().flat_map(|drift| drift.resources()).map(str::to_owned).collect();
    if flags.resources.is_empty()
        && let Ok(Some(rotation)) = report::status(&Api::new(server.client.clone())).await
    {
        configured.extend(rotation.resources);
    }
    let objects = resources(&server, &flags.resources, configured).await?;

    if !flags.dry_run && !flags.ignore_standby {
        require_standby(&server).await?;
    }

    // Resume from the checkpoint file, which keeps the progress of an earlier run.
    let mut progress = Progress::new(&server.url, &objects.resources(), flags.dry_run);
    if let Some(file) = &flags.checkpoint {
        progress = load_checkpoint(file, progress)?;
        // An unwritable checkpoint must fail before any work is done.
        save(file, &progress).map_err(|error| unusable("write", file, &error))?;
    }

    // Rewrite the objects until that is done or a signal arrives, which leaves `ended` as `None`. Up to here there was
    // no progress to report, so a signal simply ended the process.
    let mut signals = Signals::listen()?;
    let options = Options { rate: flags.rate, clock: Arc::new(SystemClock::new()) };
    let mut bar = Bar::items("rewriting");
    let mut on_progress = |progress: &Progress| {
        bar.show(progress.done(), progress.done() + progress.remaining());
        flags.checkpoint.as_deref().map_or(Ok(()), |file| save(file, progress))
    };
    let ended = tokio::select! {
        ended = migrate(&objects, &mut progress, &options, &mut on_progress) => Some(ended),
        () = signals.shutdown_requested() => None,
    };
    drop(bar);
    put(&format_progress(&progress, global)?)?;

    // Turn the way in which the run ended into an exit code. `next` is the advice that a failure gets.
    let next = match &ended {
        Some(Err(Stopped::List { error, .. } | Stopped::Forbidden { error, .. })) => match error.error.code {
            401 => client::CHECK_CREDENTIALS.to_owned(),
            403 => PERMISSIONS.to_owned(),
            _ => resume_advice(flags),
        },
        _ => resume_advice(flags),
    };
    match ended {
        None => Err(Failure::problem("interrupted before completion").next(next)),
        Some(Err(error @ Stopped::List { .. })) => {
            Err(stored::sanitized(Failure::unreachable(error)).next(next))
        }
        Some(Err(error)) => Err(stored::sanitized(Failure::problem(error)).next(next)),
        Some(Ok(())) => {
            if let Some(file) = flags.checkpoint.as_deref() {
                remove(file)?;
            }
            require_loaded()?;
            if drift.is_none() && !flags.dry_run {
                say(&unverified_notice(flags, &progress));
            }
            if !flags.dry_run && progress.failed() == 0 {
                say(PURGE);
            }
            Ok(if progress.failed() == 0 { Exit::Done } else { Exit::Problem })
        }
    }
}

/// Fails unless a Standby that shares the KMS can read the key to which the objects would move.
async fn require_standby(server: &client::Server) -> Result<(), Failure> {
    let failure = match standby_proof::obstacle(&Api::new(server.client.clone()), &SystemClock::new()).await {
        Ok(None) => return Ok(()),
        Ok(Some(cause)) => Failure::problem(format!("nothing was migrated: {cause}")),
        Err(error) => Failure::unreachable(format!("cannot check the Standby's KMS: {error}")),
    };
    Err(stored::sanitized(failure).next("fix that and repeat the command, or add --ignore-standby"))
}

/// Returns the warning for a finished run on a server that does not report which keys it has loaded.
fn unverified_notice(flags: &Migrate, progress: &Progress) -> String {
    let scope = if flags.resources.is_empty() && progress.resources.len() == 1 {
        ", and only Secrets were processed"
    } else {
        ""
    };
    format!(
        "coffer: the server does not report which keys it has loaded{scope}\n  \
         before you remove a key, run: coffer audit --etcd-servers URL --config FILE"
    )
}

fn resume_advice(flags: &Migrate) -> String {
    match &flags.checkpoint {
        Some(_) => "run the same command to resume".to_owned(),
        None => "run the same command again; each migrated object costs one request. With --checkpoint FILE it resumes where it stopped"
            .to_owned(),
    }
}

/// Returns a client for the resources to migrate: the `named` ones, or else Secrets and those of the `configured` ones
/// that the server has.
async fn resources(
    server: &client::Server,
    named: &[String],
    configured: Vec<String>,
) -> Result<Client, Failure> {
    let names =
        if named.is_empty() { [vec!["secrets".to_owned()], configured].concat() } else { named.to_vec() };
    let (objects, unknown) = Client::new(server.client.clone(), &names).await.map_err(|error| {
        Failure::unreachable(format!("{}: API discovery failed: {error}", server.url))
            .next("select a running server with --kubeconfig and --context")
    })?;
    match unknown.first() {
        Some(name) if !named.is_empty() => Err(Failure::usage(format!(
            "the server has no resource {name:?} that can be listed and patched"
        ))
        .next("specify resources as: secrets configmaps deployments.apps; kubectl api-resources lists them")),
        _ => Ok(objects),
    }
}

fn unusable(verb: &str, file: &Path, error: &io::Error) -> Failure {
    Failure::unreachable(format!("cannot {verb} {}: {error}", file.display()))
        .next("specify a writable file in an existing directory with --checkpoint")
}

/// Loads the progress of an earlier run from the checkpoint `file`, or returns `new` if that does not exist.
fn load_checkpoint(file: &Path, new: Progress) -> Result<Progress, Failure> {
    let text = match std::fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(new),
        Err(error) => return Err(unusable("read", file, &error)),
    };

    let other = |what: &str| {
        Failure::usage(format!("{} {what}", file.display()))
            .next("specify another file with --checkpoint, or remove this one to start over")
    };
    let progress: Progress = serde_json::from_slice(&text).map_err(|_| other("is not a checkpoint"))?;
    let resources: Vec<String> = new.resources.into_iter().map(|counted| counted.resource).collect();
    match progress.belongs_to(&new.server, &resources, new.dry_run) {
        true => Ok(progress),
        false => Err(other("is the checkpoint of another run: other resources, or another server")),
    }
}

/// Writes the checkpoint, so that a crash leaves either the old or the new one.
fn save(file: &Path, progress: &Progress) -> io::Result<()> {
    files::replace(file, &serde_json::to_vec_pretty(progress)?)
}

fn remove(file: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Failure::problem(format!("done, but cannot remove {}: {error}", file.display())))
        }
        _ => Ok(()),
    }
}

fn format_progress(progress: &Progress, global: &Global) -> Result<String, Failure> {
    match global.output {
        Output::Table => Ok(table(progress)),
        Output::Json | Output::Yaml | Output::Csv => print::document(progress, global.output),
        Output::Name => Ok(progress
            .resources
            .iter()
            .flat_map(|counted| {
                counted.failed.iter().map(move |failed| format!("{}/{}", counted.resource, failed.name))
            })
            .map(|name| escaped(&name) + "\n")
            .collect()),
    }
}

fn table(progress: &Progress) -> String {
    let head = ["RESOURCE", "DONE", "REWRITTEN", "GONE", "FAILED", "STATE"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    let mut failures = Vec::new();
    for counted in &progress.resources {
        let state = match (counted.finished, progress.dry_run) {
            (true, true) => "nothing was written; coffer audit lists the objects that need migration",
            (true, false) => "finished",
            (false, _) => "not finished",
        };
        let counts = [counted.done, counted.rewritten, counted.gone, counted.failed.len() as u64]
            .map(|count| count.to_string());
        rows.push([vec![counted.resource.clone()], counts.to_vec(), vec![state.to_owned()]].concat());
        failures.extend(counted.failed.iter().map(|failed| {
            vec![escaped(&format!("{}/{}", counted.resource, failed.name)), escaped(&failed.reason)]
        }));
    }

    let mut text = columns(&rows, "");
    if !failures.is_empty() {
        text.push_str("\nNot rewritten\n");
        text.push_str(&columns(&failures, "  "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_reasons_from_the_server_cannot_control_the_terminal() {
        let mut progress = serde_json::json!(Progress::new("server", &["roles".to_owned()], false));
        progress["resources"][0]["failed"] =
            serde_json::json!([{"name": "a\u{1b}[2J", "reason": "b\r\u{9b}"}]);
        let text = table(&serde_json::from_value(progress).expect("a checkpoint"));
        assert!(text.ends_with("  roles/a\\u001b[2J   b\\u000d\\u009b\n"), "{text:?}");
    }
}
