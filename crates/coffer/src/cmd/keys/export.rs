//! `coffer keys export`.

use std::path::PathBuf;
use std::time::Duration;

use coffer_keys::rotation::export::{Collection, Coverage, Protection, Written, record};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Clock as _;

use super::flags::rotation::Export;
use super::key_files::{KeyFiles, identities, is_stdout, require_new};
use super::output::export as print;
use super::output::export::Exported;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::Global;

const DEFAULT_CONFIG: &str = "/etc/kubernetes/encryption-provider.conf";
/// The time limit for the requests to the cluster. A server without its etcd accepts requests and never responds.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);
const NO_RESPONSE: &str = "the API server did not respond in 30 seconds";

/// Runs `coffer keys export`, which saves the encryption keys that a restore would need. It writes the file even if
/// keys are missing, and reports that with the exit code.
pub(crate) async fn run(global: &Global, flags: &Export) -> Result<Exit, Failure> {
    let out = flags.out.as_deref().filter(|_| !flags.dry_run);
    out.map_or(Ok(()), require_new)?;
    // `protection` says whether the file is encrypted, and to whom.
    let protection = protection(flags)?;

    // Collect the keys from the given files and, unless offline, from the cluster.
    let mut collection = read_files(flags)?;
    // `coverage` says which keys the cluster uses that the collection lacks, and what could not be checked.
    let (api, coverage) = match flags.offline {
        true => (None, Coverage::default()),
        false => read_cluster(global, &mut collection).await,
    };

    // Summarize the export. `roots` counts the root secrets from which keys are derived, `plugins` names the KMS
    // plugins, whose keys cannot be exported, and `unknown` has the reasons why more keys may be missing.
    let (allowed_missing, missing) =
        coverage.missing.into_iter().partition(|key| flags.allow_missing.contains(&key.name));
    let mut exported = Exported {
        file: out.map(|out| out.display().to_string()),
        encrypted: !flags.recipient.is_empty(),
        keys: collection.keys(),
        roots: collection.root_count(),
        plugins: collection.plugins(),
        missing,
        allowed_missing,
        unknown: [collection.damage(), &coverage.unknown].concat(),
        recorded: false,
    };

    // Write the file, unless this is a dry run.
    if let Some(out) = out {
        let now = SystemClock::new().now();
        let written = match is_stdout(out) {
            true => collection.write_to(&mut std::io::stdout(), &protection, now),
            false => collection.write(out, &protection, now),
        };
        let written = written.map_err(|error| {
            let empty = exported.keys.is_empty() && exported.roots == 0;
            let hint = [&exported.unknown[..], &["name a node's file with --config".to_owned()]].concat();
            Failure::problem(error).next(if empty { hint.join("\n  ") } else { String::new() })
        })?;
        // Record in the cluster which keys have been exported.
        if let Some(api) = &api {
            record_in_cluster(api, &written, &mut exported).await;
        }
    }

    print::exported(global, &exported)?;
    Ok(match (exported.missing.is_empty(), exported.unknown.is_empty()) {
        (false, _) => Exit::Problem,
        (true, false) => Exit::Undetermined,
        (true, true) => Exit::Done,
    })
}

fn protection(flags: &Export) -> Result<Protection, Failure> {
    if flags.plain {
        return Ok(Protection::Plain);
    }
    let recipients = flags.recipient.iter().map(|text| text.parse()).collect::<Result<_, _>>();
    recipients.map(Protection::Age).map_err(|error| Failure::usage(format!("--recipient: {error}")))
}

fn read_files(flags: &Export) -> Result<Collection, Failure> {
    let default = [PathBuf::from(DEFAULT_CONFIG)];
    let use_default = flags.config.is_empty() && default[0].try_exists().unwrap_or(true);
    let files = KeyFiles {
        configs: &[],
        nodes: if use_default { &default } else { &flags.config },
        histories: &flags.history,
        roots: &flags.root_file,
        exports: &flags.merge,
        identities: &identities(&flags.identity, &[])?,
    };
    files.read()
}

/// Awaits `request`, or returns `None` after [`CLUSTER_TIMEOUT`].
async fn in_time<T>(request: impl Future<Output = T>) -> Option<T> {
    let clock = SystemClock::new();
    tokio::select! {
        response = request => Some(response),
        () = clock.sleep(CLUSTER_TIMEOUT) => None,
    }
}

/// Adds the cluster's keys to `collection`, and returns which keys it still lacks. The client is `None` if the cluster
/// could not be reached.
async fn read_cluster(global: &Global, collection: &mut Collection) -> (Option<Api>, Coverage) {
    let api = match client::connect(global).await {
        Ok(server) => Api::new(server.client),
        Err(failure) => return (None, Coverage::unreachable(failure.message)),
    };
    match in_time(collection.add_cluster(&api)).await {
        Some(coverage) => (Some(api), coverage),
        None => (None, Coverage::unreachable(NO_RESPONSE.to_owned())),
    }
}

async fn record_in_cluster(api: &Api, written: &Written, exported: &mut Exported) {
    let cause = match in_time(record(api, written)).await {
        Some(Ok(recorded)) => return exported.recorded = recorded,
        Some(Err(error)) => error.to_string(),
        None => NO_RESPONSE.to_owned(),
    };
    exported.unknown.push(format!("cannot record the export in the cluster: {cause}"));
}
