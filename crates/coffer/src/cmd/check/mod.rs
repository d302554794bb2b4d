//! `coffer check`: tests an installation, or with `-f` manifests.

pub(crate) mod flags;

use std::sync::Arc;

use coffer_check::{Error, Report, Request};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_template::Engine;
use coffer_types::terminal::printable;

use self::flags::Check;
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, paint, put};

pub(crate) async fn run(global: &Global, flags: &Check) -> Result<Exit, Failure> {
    if !flags.files.is_empty() {
        return check_files(global, flags);
    }

    let request = Request {
        namespace: global.namespace.as_deref().unwrap_or_default(),
        connection_flags: global.trace_options().quoted_connection_flags(),
        tests_webhook: true,
        dates_store_checks: false,
    };
    let report = installation(&client::connect(global).await?, request).await?;
    put(&match global.output {
        Output::Table => report.table(paint(global.color)),
        Output::Name => report.names(),
        format => document(&report, format)?,
    })?;
    Ok(report.outcome().into())
}

/// Checks the installation in the cluster of `server`.
pub(crate) async fn installation(server: &Server, request: Request<'_>) -> Result<Report, Failure> {
    coffer_check::installation(&server.client, request, &SystemClock::new()).await.map_err(
        |error| match error {
            Error::Api(error) => client::failed(&server.url, &error),
            Error::NoNamespace(_) => Failure::unreachable(printable(&error.to_string()))
                .status(404)
                .next("list them with: kubectl get namespaces"),
        },
    )
}

fn check_files(global: &Global, flags: &Check) -> Result<Exit, Failure> {
    let engine = Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()))
        .with_delimiters(&flags.template_left_delimiter, &flags.template_right_delimiter);
    let namespace = global.namespace.as_deref().unwrap_or_default();
    let report = coffer_check::files::check(&flags.files, namespace, &engine, flags.strict)?;
    put(&match global.output {
        Output::Table => report.table(paint(global.color)),
        Output::Name => report.names(),
        format => document(&report, format)?,
    })?;
    Ok(report.outcome().into())
}
