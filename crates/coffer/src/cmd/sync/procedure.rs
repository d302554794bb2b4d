//! `coffer sync pair` and `coffer sync failover`.

use std::path::PathBuf;
use std::sync::Arc;

use coffer_keys::sync::procedure::{Entry, Failover, PairSettings, Pairing, Run, Site, Stopped};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal::quote;
use serde_json::json;

use super::flags::{LinkFlags, ProcedureFlags};
use super::{flags as cli, setup};
use crate::client;
use crate::cmd::keys::output::by_output;
use crate::cmd::keys::root::read_file;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::say;

const IF_LOST: &str = "if the Active is lost, add --active-lost";

pub(super) async fn pair(global: &Global, flags: &cli::Pair) -> Result<Exit, Failure> {
    let shared = &flags.shared;
    let random = SystemRandom::new();
    let mut sites = sites(global, shared).await?;
    for (site, nodes) in sites.iter_mut().zip([&flags.source_nodes, &flags.target_nodes]) {
        site.nodes.clone_from(nodes);
    }

    let mut settings = PairSettings::default();
    settings.root_file = flags.root_file.clone().unwrap_or_default();
    settings.root = settings.root_file.exists().then(|| read_file(&settings.root_file)).transpose()?;
    settings.group.clone_from(&flags.group);
    settings.demote.clone_from(&flags.demote);
    settings.replicator_command = format!("coffer sync run {} {}", sites[1].flags, replicator_flags(shared));

    let stores = setup::stores(&shared.link).await?;
    let pairing = Pairing::new(sites, stores, settings, &random);
    follow(global, shared, "The sites are paired.\n", async |run| pairing.run(run).await).await
}

pub(super) async fn failover(global: &Global, flags: &cli::Failover) -> Result<Exit, Failure> {
    let shared = &flags.shared;
    let sites = sites(global, shared).await?;
    let failover = if flags.active_lost {
        Failover::unplanned(sites, Arc::new(SystemClock::new()), flags.force).await
    } else {
        let (link, rules) = setup::stores(&shared.link).await.map_err(|failure| match failure.exit {
            Exit::Unreachable => Failure { next: format!("{}; {IF_LOST}", failure.next), ..failure },
            _ => failure,
        })?;
        Failover::planned(sites, link, rules)
    };
    let done = "The Standby is promoted. Point clients to it.\n";
    follow(global, shared, done, async |run| failover.run(run).await).await
}

/// Runs the `procedure` of `coffer sync pair` or `failover`, and prints each step as it begins, and then the result.
/// `done` is the message for a success.
async fn follow(
    global: &Global,
    flags: &ProcedureFlags,
    done: &str,
    procedure: impl AsyncFnOnce(Run<'_>) -> Result<(), Stopped>,
) -> Result<Exit, Failure> {
    let clock = SystemClock::new();
    let mut steps = Vec::<Entry>::new();
    // The procedure reports its progress to `show`, which prints it and collects the steps for the result.
    let mut show = |entry: &Entry| {
        if !flags.dry_run {
            say(lines(entry).trim_end());
        }
        // An entry with an obstacle says what the current step waits for, and is no new step.
        match steps.last_mut().filter(|_| entry.obstacle.is_some()) {
            Some(begun) => begun.obstacle.clone_from(&entry.obstacle),
            None => steps.push(entry.clone()),
        }
    };
    let mut run = Run::new(&clock, flags.timeout, &mut show);
    run.dry_run = flags.dry_run;
    let result = Box::pin(procedure(run)).await;

    // Print the result. After a failure, only JSON, YAML and the steps of a dry run are printed. `established` says
    // whether the procedure was really carried out, and has succeeded.
    let has_plan = flags.dry_run && !steps.is_empty();
    let is_document = matches!(global.output, Output::Json | Output::Yaml);
    if result.is_ok() || has_plan || is_document {
        let text = match flags.dry_run {
            true => String::from_iter(steps.iter().map(lines)) + "This was a dry run; nothing has changed.\n",
            false => done.to_owned(),
        };
        let error = result.as_ref().err().map(ToString::to_string);
        let established = result.is_ok() && !flags.dry_run;
        let shown =
            json!({"dryRun": flags.dry_run, "established": established, "steps": steps, "error": error});
        by_output(global, &shown, &text, "")?;
    }

    result.map(|()| Exit::Done).map_err(|stopped| match stopped {
        Stopped::Refused { cause, advice } => Failure::problem(cause).next(advice),
        Stopped::Failed(error) => error.into(),
        other => Failure::timed_out(other).next("repeat the command to continue"),
    })
}

fn lines(entry: &Entry) -> String {
    if let Some(obstacle) = &entry.obstacle {
        return format!("  waiting: {}\n", obstacle.replace('\n', "\n  "));
    }
    let notes = entry.notes.iter().map(|note| format!("  {note}\n"));
    let commands = entry.commands.iter().map(|command| format!("  start: {command}\n"));
    format!("{}\n{}", entry.step, String::from_iter(notes.chain(commands)))
}

/// Connects to the API servers of both sites, and returns the Active and then the Standby.
async fn sites(global: &Global, flags: &ProcedureFlags) -> Result<[Site; 2], Failure> {
    if flags.link.rules.no_api_server {
        return Err(Failure::usage("this command needs both API servers; omit --no-api-server"));
    }
    let source =
        Global { kubeconfig: Some(flags.source_kubeconfig.clone()), context: None, ..global.clone() };
    let site = async |global: &Global, etcd: Vec<Flag>| {
        let mut site = Site::new(Api::new(client::connect(global).await?.client));
        site.flags =
            format_flags("", [("kubeconfig", path(&global.kubeconfig)), ("context", global.context.clone())]);
        site.etcd_flags = format_flags("", etcd.into_iter().chain([prefix(&flags.link)]));
        Ok::<_, Failure>(site)
    };
    let [source_etcd, target_etcd] = etcd_flags(&flags.link);
    Ok([site(&source, source_etcd).await?, site(global, target_etcd).await?])
}

/// The name of a flag, and its value if it is set.
type Flag = (&'static str, Option<String>);

/// Formats the flags with which `coffer sync run` would connect to the same two sites.
fn replicator_flags(flags: &ProcedureFlags) -> String {
    let link = &flags.link;
    let [source, target] = etcd_flags(link);
    let others = [
        ("source-kubeconfig", Some(flags.source_kubeconfig.display().to_string())),
        ("encryption-provider-config", path(&link.encryption_provider_config)),
        ("local-namespaces", link.rules.local_namespaces.clone()),
        ("preset", link.rules.preset.clone()),
        ("rules-dir", path(&link.rules.rules_dir)),
        prefix(link),
    ];
    let assumed = if link.assume_same_keys { " --assume-same-keys" } else { "" };
    format!(
        "{} {} {}{assumed}",
        format_flags("source-", source),
        format_flags("target-", target),
        format_flags("", others)
    )
}

fn etcd_flags(link: &LinkFlags) -> [Vec<Flag>; 2] {
    let flags = |servers: &[String], [ca, certificate, key]: [&Option<PathBuf>; 3]| {
        let urls = Vec::from_iter(servers.iter().map(|url| coffer_http::redact_url(url).to_string()));
        let servers = ("etcd-servers", Some(urls.join(",")).filter(|urls| !urls.is_empty()));
        vec![
            servers,
            ("etcd-cafile", path(ca)),
            ("etcd-certfile", path(certificate)),
            ("etcd-keyfile", path(key)),
        ]
    };
    [
        flags(
            &link.source_etcd_servers,
            [&link.source_etcd_cafile, &link.source_etcd_certfile, &link.source_etcd_keyfile],
        ),
        flags(
            &link.target_etcd_servers,
            [&link.target_etcd_cafile, &link.target_etcd_certfile, &link.target_etcd_keyfile],
        ),
    ]
}

fn prefix(link: &LinkFlags) -> Flag {
    ("etcd-prefix", Some(link.rules.etcd_prefix.clone()).filter(|prefix| prefix != "/registry"))
}

fn path(path: &Option<PathBuf>) -> Option<String> {
    path.as_ref().map(|path| path.display().to_string())
}

/// Formats the flags that are set for a shell, with the prefix `side` before each name.
fn format_flags(side: &str, flags: impl IntoIterator<Item = Flag>) -> String {
    let set =
        flags.into_iter().filter_map(|(name, value)| Some(format!("--{side}{name} {}", quote(&value?))));
    Vec::from_iter(set).join(" ")
}
