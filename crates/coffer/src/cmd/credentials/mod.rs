//! `coffer credentials`, and `coffer trace --older-than`, which is a view of the same report.

mod csv;
pub(crate) mod flags;
mod gate;
mod output;

use std::sync::Arc;

use coffer_trace::Credentials;
use parking_lot::Mutex;

use self::gate::Gate;
use super::trace::flags::{SourceFlags, Trace};
use super::trace::{failed, with_source};
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::progress::Progress;
use crate::print::{self, document, put};

pub(crate) async fn run(global: &Global, flags: &flags::Credentials) -> Result<Exit, Failure> {
    let (report, exit) = evaluate(global, flags).await?;
    put(&render(global, flags, &report)?)?;
    Ok(exit)
}

/// Runs `coffer trace --older-than`, whose documents have one item for each Secret.
pub(crate) async fn run_for_trace(global: &Global, trace: &Trace) -> Result<Exit, Failure> {
    if trace.source.ambient_credentials && trace.all_namespaces {
        return Err(Failure::usage(
            "with -A, --ambient-credentials would give your identity to every tenant's store",
        )
        .next("list a namespace that you trust with: --all -n NAMESPACE"));
    }
    let flags = flags::Credentials {
        all_namespaces: trace.all_namespaces,
        selector: trace.selector.clone(),
        older_than: trace.older_than,
        expires_within: None,
        skip_source: trace.source.skip_source,
        ambient_credentials: trace.source.ambient_credentials,
    };

    let (report, exit) = evaluate(global, &flags).await?;
    put(&match (global.output, flags.older_than) {
        (Output::Json | Output::Yaml, Some(limit)) => {
            document(&output::by_secret(&report, limit), global.output)?
        }
        _ => render(global, &flags, &report)?,
    })?;
    Ok(exit)
}

/// Lists the credentials, and leaves out those that pass the limits of `flags`.
async fn evaluate(global: &Global, flags: &flags::Credentials) -> Result<(Credentials, Exit), Failure> {
    let defaults = global.trace_options();
    let source = SourceFlags {
        skip_source: flags.skip_source,
        ambient_credentials: flags.ambient_credentials,
        expires_within: flags.expires_within.unwrap_or(defaults.expiry_warning),
    };
    let mut options = with_source(defaults, &source);
    options.selector.clone_from(&flags.selector);
    let bar = Mutex::new(Progress::items("reading stores"));
    options.on_progress = Some(Arc::new(move |done, total| bar.lock().show(done, total)));

    let server = client::connect(global).await?;
    let namespace = if flags.all_namespaces { "" } else { server.client.default_namespace() };
    let report =
        coffer_trace::credentials(&server.client, namespace, flags.older_than.is_some(), &options).await;
    let mut report = report.map_err(|error| failed(&server, &error))?;
    if report.secrets == 0 && flags.selector.is_some() {
        return Err(Failure::problem("no Secret has these labels"));
    }

    let gate = Gate { older_than: flags.older_than, checks_expiry: flags.expires_within.is_some() };
    let exit = gate.apply(&mut report);
    Ok((report, exit))
}

fn render(global: &Global, flags: &flags::Credentials, report: &Credentials) -> Result<String, Failure> {
    Ok(match global.output {
        Output::Table => {
            let layout = output::Layout {
                has_namespaces: flags.all_namespaces,
                has_creation: flags.older_than.is_some(),
                is_verbose: 0 < global.verbose,
                paint: print::paint(global.color),
            };
            output::table(report, &layout)
        }
        Output::Csv => {
            // A spreadsheet has no place for the summary, which says what is missing from it.
            print::say(&format!("coffer: {}", report.summary));
            csv::render(&report.credentials)
        }
        Output::Name => output::names(report),
        format => document(report, format)?,
    })
}
