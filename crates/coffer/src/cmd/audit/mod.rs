//! `coffer audit`: what is stored, under which provider and key.

pub(crate) mod flags;
pub(crate) mod output;

use std::sync::Arc;

use coffer_control_plane::encryption;
use coffer_control_plane::routes::audit::{Line, PATH};
use coffer_keys::Health;
use coffer_keys::audit::snapshot::HashCheck;
use coffer_keys::audit::{Auditor, Report, live};
use coffer_keys::escrow::{Collection, Escrows, Summary};
use coffer_runtime::random::SystemRandom;
use coffer_store::kv::Kv;
use coffer_types::random::Random;
use coffer_types::terminal::escaped;
use futures::{AsyncBufReadExt as _, StreamExt as _};

use self::flags::Audit;
use crate::client::{self, Server};
use crate::cmd::keys::key_files;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::progress::Progress;
use crate::print::{self, put, say};
use crate::stored::{self, Location};

/// Prints the report. Exits with 1 if the audit finds a problem, and with 4 if its result is undetermined.
pub(crate) async fn run(global: &Global, flags: &Audit) -> Result<Exit, Failure> {
    let outcome = evaluate(global, flags).await?;
    if let Some(warning) = outcome.warning {
        say(&format!("coffer: warning: {warning}"));
    }

    let report = &outcome.report;
    let is_encrypted = report.copies.iter().any(|copies| 0 < copies.live && !copies.key.is_empty());
    let needs_keys = flags.store.snapshot.is_some() && flags.config.is_empty() && is_encrypted;
    match (&outcome.escrow, global.output) {
        (Some(summary), Output::Table) => {
            say(&format!("coffer: {}", crate::cmd::keys::output::escrow::lines(summary).join("\n  ")))
        }
        (None, Output::Table) if needs_keys => {
            say(&format!("coffer: {}", crate::cmd::keys::output::escrow::ABSENT))
        }
        _ => {}
    }

    let text = match global.output {
        Output::Table => {
            let note = if outcome.lacks_hash { stored::NO_HASH } else { "" };
            output::render(report, outcome.configuration(), &flags.store, print::paint(global.color)) + note
        }
        Output::Json | Output::Yaml | Output::Csv => print::document(&outcome.document(), global.output)?,
        Output::Name => report.findings.iter().map(|found| escaped(&found.etcd_key) + "\n").collect(),
    };
    put(&text)?;

    let exit = outcome.health.into();
    outcome.failure.map_or(Ok(exit), |failure| Err(Failure { exit, ..failure }))
}

/// The result of an audit, with the check of the server's configuration file.
pub(super) struct Outcome {
    pub(super) report: Report,
    /// The worse of the verdicts on the stored copies and on the server's configuration file.
    pub(super) health: Health,
    /// What is wrong with the server's configuration file, or why that is unknown.
    pub(super) failure: Option<Failure>,
    pub(super) warning: Option<&'static str>,
    /// The summary of the escrow, the encrypted copy of the keys that a backup can contain, if such a backup was
    /// audited.
    escrow: Option<Summary>,
    /// Whether a database of etcd was audited that has no hash to check.
    lacks_hash: bool,
}

impl Outcome {
    /// Returns the verdict if the check of the server's configuration file did not pass, and otherwise `None`.
    pub(super) fn configuration(&self) -> Option<Health> {
        self.failure.as_ref().map(|_| self.health)
    }

    /// Returns the document that `-o json` prints.
    pub(super) fn document(&self) -> impl serde::Serialize {
        Document {
            report: &self.report,
            configuration: self.failure.as_ref().map(|it| &*it.message),
            escrow: self.escrow.as_ref(),
            lacks_hash: self.lacks_hash,
        }
    }
}

/// Audits the store that the flags select. For a running server, it also checks the configuration file.
pub(super) async fn evaluate(global: &Global, flags: &Audit) -> Result<Outcome, Failure> {
    let (location, Findings { mut report, escrow }) =
        gather(global, flags).await.map_err(stored::sanitized)?;
    let (configuration, failure) = match &location {
        Location::Server(server) => check_configuration(server, &report).await.err().unzip(),
        _ => (None, None),
    };

    let health = report.health().max(configuration.unwrap_or(Health::Healthy));
    let one_etcd = flags.store.snapshot.is_some() || matches!(location, Location::Store(_));
    let warning = (one_etcd && report.copies.iter().all(|copies| copies.resource != "secrets")).then_some(
        "this etcd contains no Secrets under the audited prefix\n  if the server has --etcd-servers-overrides, audit each of its etcds",
    );

    let lacks_hash = matches!(&location, Location::File(backup) if backup.lacks_hash());
    report.clean &= failure.is_none();
    Ok(Outcome { report, health, failure: failure.map(stored::sanitized), warning, escrow, lacks_hash })
}

#[derive(serde::Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    report: &'a Report,
    #[serde(skip_serializing_if = "Option::is_none")]
    configuration: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    escrow: Option<&'a Summary>,
    #[serde(rename = "lacksHash", skip_serializing_if = "std::ops::Not::not")]
    lacks_hash: bool,
}

/// The result of reading a store.
struct Findings {
    report: Report,
    escrow: Option<Summary>,
}

/// Loads the keys, opens the store and audits it. OpenShift's prefixes are tried if the given one has no cluster.
async fn gather(global: &Global, flags: &Audit) -> Result<(Location, Findings), Failure> {
    let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
    let mut configs = Vec::new();
    for file in &flags.config {
        configs.extend(encryption::readers(Some(file), &random).await?);
    }

    // Reject a wrong prefix or identity before the store is opened. Identities are private keys that open an escrow.
    let prefix = &flags.store.etcd.etcd_prefix;
    let invalid = |error| Failure::usage(format!("--etcd-prefix: {error}"));
    Auditor::new(prefix, None).map_err(invalid)?;
    let identities = key_files::identities(&flags.identity, &[flags.store.snapshot.as_deref()])?;

    let location = stored::open(global, &flags.store).await?;
    // With `--identity`, the keys also come from the escrow, their encrypted copy inside the backup.
    if let (Location::File(backup), false) = (&location, flags.identity.is_empty()) {
        let mut collection = Collection::default();
        if !collection.add_escrows(backup, prefix, &identities).map_err(Failure::problem)? {
            return Err(key_files::no_escrow(backup, prefix, "specify its keys with --config"));
        }
        collection.damage().iter().for_each(|damage| say(&format!("coffer: warning: {}", escaped(damage))));
        configs.push(collection.transformers(random).map_err(Failure::problem)?);
    }

    let auditor = |prefix: &str| Auditor::with_configs(prefix, configs.clone()).map_err(invalid);
    let Findings { mut report, escrow } = audit_location(&location, &auditor(prefix)?, flags).await?;

    // If etcd or the file has neither Secrets nor namespaces under the prefix, add what is under OpenShift's prefixes.
    // `is_empty` ignores keys that belong to no resource, such as the health key of kine, a substitute for etcd.
    let is_empty = |report: &Report| report.copies.iter().all(|copies| copies.resource.is_empty());
    let lacks_cluster =
        report.copies.iter().all(|copies| copies.resource != "secrets" && copies.resource != "namespaces");
    if lacks_cluster && !matches!(location, Location::Server(_)) {
        for other in stored::other_prefixes(prefix) {
            let found = audit_location(&location, &auditor(other)?, flags).await?.report;
            if !is_empty(&found) {
                say(&format!("coffer: auditing OpenShift's prefix {other}"));
                report.merge(found);
            }
        }
    }

    if is_empty(&report) {
        return Err(Failure::unreachable(format!("nothing is stored under {prefix}"))
            .next("specify the API server's store, and its prefix with --etcd-prefix"));
    }
    Ok((location, Findings { report, escrow }))
}

async fn audit_location(location: &Location, auditor: &Auditor, flags: &Audit) -> Result<Findings, Failure> {
    match location {
        Location::Store(kv) => Ok(Findings { report: audit_store(&**kv, auditor).await?, escrow: None }),
        Location::File(backup) => {
            let hash = if flags.skip_hash_check { HashCheck::Skip } else { HashCheck::Check };
            let mut progress = Progress::bytes("reading");
            let (report, escrows) =
                Escrows::audit(backup, auditor, hash, &mut |done, total| progress.show(done, total))
                    .map_err(stored::unreadable)?;
            Ok(Findings { escrow: escrows.summary(auditor, &report), report })
        }
        Location::Server(server) => {
            stored::reject_keys(flags.config.first().map(|file| &**file))?;
            Ok(Findings { report: audit_server(server).await?, escrow: None })
        }
    }
}

/// Checks that the server's configuration file has the keys in use. A server audits with its loaded keys, which proves
/// nothing about a restart.
async fn check_configuration(server: &Server, report: &Report) -> Result<(), (Health, Failure)> {
    let drift = stored::drift(server).await.map_err(|failure| {
        let message = format!("the encryption configuration file was not checked: {}", failure.message);
        (Health::Unknown, Failure { message, ..failure })
    })?;
    let live = report.copies.iter().filter(|copies| 0 < copies.live);
    let used: Vec<_> = live.map(|copies| (&*copies.resource, &*copies.provider, &*copies.key)).collect();
    stored::require_loaded(drift.as_ref(), &used).map_err(|failure| (Health::Failed, failure))
}

async fn audit_store(kv: &dyn Kv, auditor: &Auditor) -> Result<Report, Failure> {
    let mut progress = Progress::items("reading");
    live::audit(&[kv], auditor, &mut |done, total| progress.show(done, total))
        .await
        .map_err(|error| Failure::unreachable(format!("the store did not respond: {error}")))
}

/// Has a running server audit its own store, and shows the progress that it streams back.
async fn audit_server(server: &Server) -> Result<Report, Failure> {
    let Server { client, url } = server;
    let mut progress = Progress::items("reading");
    let request = http::Request::get(PATH).body(Vec::new()).map_err(Failure::usage)?;
    let response =
        client.request_stream(request).await.map_err(|error| stored::request_failure(server, &error))?;
    let mut lines = response.lines();
    while let Some(line) = lines.next().await {
        let line = line.map_err(|error| client::unreachable(url, &kube::Error::ReadEvents(error)))?;
        match serde_json::from_str(&line).map_err(|_| stored::other_version(server))? {
            Line::Progress { done, total } => progress.show(done, total),
            Line::Report(report) => return Ok(report),
            Line::Failed(why) => return Err(Failure::unreachable(format!("{url}: {why}"))),
        }
    }
    Err(Failure::unreachable(format!("{url} closed the connection before the audit finished"))
        .next("run it again"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Requests an audit from a mock server that responds with the status and headers `head`, and with `body`.
    async fn audit_mock(head: &str, body: &str) -> Result<Report, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let response = format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{body}");
        let responding = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut request = [0; 4096];
            let read = stream.read(&mut request).await.expect("a request");
            assert!(request[..read].starts_with(b"GET /coffer/v1/audit HTTP/1.1\r\n"));
            stream.write_all(response.as_bytes()).await.expect("sent");
        });
        let mut config = kube::Config::new(url.parse().expect("a URL"));
        config.default_retry = false;
        let server = Server { client: config.try_into().expect("a client"), url: url.clone() };
        let result = audit_server(&server).await;
        responding.await.expect("no panic");
        result.map_err(|failure| {
            assert_eq!(failure.exit, Exit::Unreachable);
            failure.to_string().replace(&url, "URL")
        })
    }

    #[tokio::test]
    async fn a_servers_audit_is_followed_to_its_end() {
        const LINES: &str = "200 OK\r\ncontent-type: application/x-ndjson";
        let report = Report {
            revision: 7,
            opened: true,
            clean: true,
            copies: Vec::new(),
            findings: Vec::new(),
            residue: Default::default(),
        };
        let line = |line: &Line| serde_json::to_string(line).expect("JSON") + "\n";
        let progress = line(&Line::Progress { done: 1, total: 2 });
        let whole = format!("{progress}{progress}{}", line(&Line::Report(report.clone())));
        assert_eq!(audit_mock(LINES, &whole).await, Ok(report));
        let failed = line(&Line::Failed("the store has not responded for 60 s".to_owned()));
        for (head, body, expected) in [
            (LINES, format!("{progress}{failed}"), "URL: the store has not responded for 60 s"),
            (LINES, progress, "URL closed the connection before the audit finished\n  run it again"),
            (
                LINES,
                "{\"revision\":7}\n".to_owned(),
                "URL returned a response from an incompatible version of Coffer",
            ),
            (
                "429 Too Many Requests\r\ncontent-type: application/json\r\nretry-after: 5",
                serde_json::json!({
                    "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                    "message": "an audit is already running", "reason": "TooManyRequests",
                    "details": {"retryAfterSeconds": 5}, "code": 429,
                })
                .to_string(),
                "URL rejected the request: an audit is already running\n  run it again in 5 s",
            ),
        ] {
            assert_eq!(audit_mock(head, &body).await, Err(expected.to_owned()));
        }
    }
}
