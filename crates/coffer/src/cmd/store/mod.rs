//! `coffer store check`.

pub(crate) mod flags;

use std::sync::Arc;
use std::time::Duration;

use coffer_check::CHECK_SERVER;
use coffer_providers::contract::Ambient;
use coffer_resolver::store_check::{
    self, CLUSTER_SECRET_STORES, Config, Report, SECRET_STORES, Status, Step, StepName,
};
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::pages::Pages;
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal::{Paint, columns, escaped};
use coffer_types::time::Clock;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value as Json, json};

use self::flags::StoreCommand;
use crate::client::{self, CHECK_CREDENTIALS, Server};
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{self, document, put};
use crate::{environment, notices};

/// The time limit for reading the store from the API server.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How many stores are checked at once. It is small, because many of them may log in to the same server.
const CONCURRENT: usize = 8;
const NOT_CHECKED: &str =
    "its paths and keys were not checked; coffer operator plan reads those that are in use";

pub(crate) async fn run(global: &Global, command: &StoreCommand) -> Result<Exit, Failure> {
    let StoreCommand::Check(flags) = command;
    if flags.all_namespaces {
        return run_all(global).await;
    }
    let (kinds, name) = parse(&flags.store).map_err(|why| {
        Failure::usage(escaped(&why))
            .next("write it as: coffer store check [secretstore/|clustersecretstore/]NAME")
    })?;

    let server = client::connect(global).await?;
    let clock = SystemClock::new();
    let object = tokio::select! {
        object = find(&server, &kinds, name) => object?,
        () = clock.sleep(TIMEOUT) => {
            let message = format!("{} did not respond within {} s", server.url, TIMEOUT.as_secs());
            return Err(Failure::unreachable(message).next(CHECK_SERVER));
        }
    };

    let report = check(&server, &object, flags.ambient_credentials).await?;
    put(&match global.output {
        Output::Table => table(&report, print::paint(global.color)),
        Output::Name => reference(&report) + "\n",
        format => document(&report, format)?,
    })?;
    Ok(exit(&[report]))
}

async fn run_all(global: &Global) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let mut objects = list(&server, &CLUSTER_SECRET_STORES).await?;
    objects.extend(list(&server, &SECRET_STORES).await?);
    let checks = stream::iter(&objects).map(|object| check(&server, object, false));
    let mut reports: Vec<Report> = checks.buffer_unordered(CONCURRENT).try_collect().await?;
    reports.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));

    put(&match global.output {
        Output::Table => overview(&reports),
        Output::Name => reports.iter().map(|it| reference(it) + "\n").collect(),
        format => document(&json!({"items": reports}), format)?,
    })?;
    notices::warn_about_installation(global, &server, "").await;
    Ok(exit(&reports))
}

async fn check(server: &Server, object: &Json, ambient_credentials: bool) -> Result<Report, Failure> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let config = Config {
        namespace: server.client.default_namespace().to_owned(),
        random: Arc::new(SystemRandom::new()),
        ambient: Ambient::system(environment::variables(), clock.clone()),
        ambient_credentials,
        clock,
    };
    let report = store_check::run(server.client.clone(), config, object).await;
    report.ok_or_else(|| Failure::unreachable(format!("{} returned no store", server.url)))
}

fn exit(reports: &[Report]) -> Exit {
    if reports.iter().any(|it| it.status == Status::Failed) {
        Exit::Problem
    } else if reports.iter().all(|it| it.status == Status::Passed) {
        Exit::Done
    } else {
        Exit::Undetermined
    }
}

/// Parses kubectl's `NAME`, `KIND/NAME` or `KIND NAME`, and returns the kinds of store to try and the name.
fn parse(words: &[String]) -> Result<(Vec<Resource>, &str), String> {
    let (kind, name) = match words {
        [kind, name] => (Some(kind.as_str()), name.as_str()),
        [word] => word.split_once('/').map_or((None, word.as_str()), |(kind, name)| (Some(kind), name)),
        _ => return Err("name one store".to_owned()),
    };
    if words.len() == 2 && words.iter().any(|word| word.contains('/')) {
        return Err("check one store at a time".to_owned());
    }
    let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric()) && !name.contains('/');
    if !is_name {
        return Err(format!("{name:?} is not the name of a store"));
    }

    let Some(kind) = kind else { return Ok((vec![SECRET_STORES, CLUSTER_SECRET_STORES], name)) };
    let lower = kind.to_lowercase();
    match lower.trim_end_matches(".external-secrets.io").trim_end_matches(".v1") {
        "ss" | "secretstore" | "secretstores" => Ok((vec![SECRET_STORES], name)),
        "css" | "clustersecretstore" | "clustersecretstores" => Ok((vec![CLUSTER_SECRET_STORES], name)),
        _ if words.len() == 2 => Err(format!("{kind:?} is not a kind of store; check one store at a time")),
        _ => Err(format!("{kind:?} is not a kind of store")),
    }
}

/// Reads the store `name` as the first of `kinds` that has it.
async fn find(server: &Server, kinds: &[Resource], name: &str) -> Result<Json, Failure> {
    let api = Api::new(server.client.clone());
    let namespace = server.client.default_namespace();
    let mut absent = Vec::new();
    for kind in kinds {
        match api.get::<Json>(kind, &ObjectKey::new(namespace, name)).await {
            Ok(Some(object)) => return Ok(object),
            Ok(None) if kind.namespaced => {
                absent.push(format!("no {} {name:?} in namespace {namespace}", kind.kind))
            }
            Ok(None) => absent.push(format!("no {} {name:?}", kind.kind)),
            Err(error) => {
                let earlier: String = absent.iter().map(|text| format!("there is {text}, and ")).collect();
                let message =
                    format!("{earlier}{} {name:?} cannot be read from {}: {error}", kind.kind, server.url);
                return Err(Failure::unreachable(escaped(&message)).next(remedy(&error)));
            }
        }
    }

    let failure = Failure::unreachable(escaped(&format!("there is {}", absent.join(" and "))))
        .next("list the stores with: kubectl get secretstores,clustersecretstores --all-namespaces");
    Err(notices::blame_missing_crds(server, failure).await)
}

async fn list(server: &Server, kind: &Resource) -> Result<Vec<Json>, Failure> {
    let explain = |error: kube::Error| {
        let error = ApiError::from(error);
        let message = format!("{}s cannot be listed on {}: {error}", kind.kind, server.url);
        Failure::unreachable(escaped(&message)).next(remedy(&error))
    };
    let mut pages = Pages::new(&server.client, kind.path("", "", "") + "?limit=500");
    let mut objects = Vec::new();
    while let Some(object) = pages.next().await.map_err(explain)? {
        objects.push(object);
    }
    Ok(objects)
}

fn remedy(error: &ApiError) -> &'static str {
    match error.code {
        401 => CHECK_CREDENTIALS,
        403 => "ask an administrator for this permission, or select another user with --context",
        404 => "install the operator's CRDs, or select another cluster with --context",
        _ => CHECK_SERVER,
    }
}

fn overview(reports: &[Report]) -> String {
    if reports.is_empty() {
        return "The cluster has no stores.\n".to_owned();
    }
    let mut rows = vec![["NAMESPACE", "NAME", "PROVIDER", "RESULT", "DETAIL"].map(str::to_owned).to_vec()];
    for report in reports {
        let cause = last_step(report).map(|step| format!("{}: {}", label(step.name), step.detail));
        let detail = Vec::from_iter(cause.into_iter().chain(report.warnings.clone())).join("; ");
        let namespace = if report.namespace.is_empty() { "-" } else { report.namespace.as_str() };
        let cells = [namespace, &reference(report), &report.provider, result(report.status), &detail];
        rows.push(cells.map(line).to_vec());
    }

    let passed = reports.iter().filter(|it| it.status == Status::Passed).count();
    let next = match passed == reports.len() {
        true => "paths and keys were not checked; coffer operator plan reads those that are in use",
        false => "see the steps and the remedy with: coffer store check -n NAMESPACE NAME",
    };
    format!("{}\n{passed} of {} passed from this machine.\n  {next}\n", columns(&rows, ""), reports.len())
}

fn table(report: &Report, paint: Paint) -> String {
    let mut rows = vec![["STEP", "RESULT", "DETAIL"].map(str::to_owned).to_vec()];
    for step in &report.steps {
        rows.push(vec![label(step.name).to_owned(), result(step.status).to_owned(), line(&step.detail)]);
    }
    let mut text = columns(&rows, "") + "\n";
    for warning in &report.warnings {
        text += &format!("Warning: {}\n", line(warning));
    }

    let place = if report.namespace.is_empty() { String::new() } else { format!("{}/", report.namespace) };
    let store = escaped(&format!("{} {place}{}", report.kind, report.name));
    let Some(step) = last_step(report) else {
        let verdict = paint.green(&format!("{store} passes these steps from this machine."));
        return format!("{text}{verdict}\n  {NOT_CHECKED}\n");
    };
    let verdict = match step.status {
        Status::Failed => paint.red(&format!("{store} fails at the {} step.", label(step.name))),
        _ => paint.bold(&format!("{store} could not be checked at the {} step.", label(step.name))),
    };
    format!("{text}{verdict}\n  {}\n", line(&step.fix))
}

/// Returns the step at which the check stopped, or `None` if the store passed.
fn last_step(report: &Report) -> Option<&Step> {
    report.steps.iter().find(|step| Some(step.name) == report.step)
}

fn reference(report: &Report) -> String {
    escaped(&format!("{}/{}", report.kind.to_lowercase(), report.name))
}

fn result(status: Status) -> &'static str {
    match status {
        Status::Passed => "passed",
        Status::Failed => "failed",
        Status::Unknown => "unknown",
        Status::Skipped => "skipped",
        Status::NotRun => "not run",
    }
}

fn label(step: StepName) -> &'static str {
    match step {
        StepName::Spec => "spec",
        StepName::Credentials => "credentials",
        StepName::Connection => "connection",
        StepName::Tls => "TLS",
        StepName::Login => "login",
    }
}

/// Converts text from a manifest or a server to one line that is safe for a terminal.
fn line(text: &str) -> String {
    escaped(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_are_named_as_in_kubectl() {
        for (line, expected) in [
            ("a", "SecretStore ClusterSecretStore"),
            ("ss/a", "SecretStore"),
            ("SecretStore a", "SecretStore"),
            ("secretstores.v1.external-secrets.io/a", "SecretStore"),
            ("css a", "ClusterSecretStore"),
            ("clustersecretstore.external-secrets.io/a", "ClusterSecretStore"),
            ("secret/a", ""),
            ("b a", ""),
            ("ss/", ""),
            ("ss/..", ""),
            ("ss ss/a", ""),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let (kinds, name) = parse(&words).unwrap_or((Vec::new(), "a"));
            let kinds: Vec<&str> = kinds.iter().map(|kind| kind.kind).collect();
            assert_eq!((kinds.join(" ").as_str(), name), (expected, "a"), "{line}");
        }
    }

    #[test]
    fn two_stores_are_rejected_with_the_reason() {
        for words in [["a", "b"], ["ss/a", "css/b"], ["a", "css/b"]] {
            let why = parse(&words.map(str::to_owned)).err().unwrap_or_default();
            assert!(why.ends_with("check one store at a time"), "{words:?}: {why}");
        }
    }
}
