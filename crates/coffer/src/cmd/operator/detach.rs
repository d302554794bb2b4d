//! `coffer operator detach`: the last step before an uninstall.

use std::sync::Arc;

use coffer_check::{CHECK_PERMISSIONS, Operators};
use coffer_operator::detach::{self, Error, Outcome, Plan};
use coffer_runtime::api::{Api, ApiError};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::site::Site;
use coffer_types::terminal::printable;
use coffer_types::time::Clock;

use super::leaving;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put, say};

pub(super) struct Options {
    pub(super) dry_run: bool,
    pub(super) force: bool,
}

pub(super) async fn run(global: &Global, Options { dry_run, force }: Options) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let api = Api::new(server.client.clone());
    let clock = Arc::new(SystemClock::new());
    let namespace = global.namespace.clone().unwrap_or_default();

    // This comes first, because a plan is current only if the operator had stopped before it was made.
    let stopped = if dry_run { Ok(()) } else { require_stopped(global, &api, &*clock, force).await };
    let plan = detach::plan(api.clone(), clock, namespace.clone()).await;
    let plan = plan.map_err(|error| failed(&server.url, &error))?;

    // The plan is printed before any write, because the records that name the credentials are about to go.
    show(&plan, global.output)?;
    leaving::warn_of_scope(&namespace);
    if 0 < plan.count(Outcome::Expires) {
        say("Warning: without Coffer, nothing renews or replaces the credentials that expire.");
    }
    if !force && 0 < plan.count(Outcome::Unfinished) {
        return Err(unfinished());
    }
    if dry_run {
        say("Nothing was changed. Stop the operator, and run this again without --dry-run.");
        return Ok(Exit::Done);
    }

    stopped?;
    plan.apply(api, force).await.map_err(|error| match error {
        Error::Unfinished => unfinished(),
        Error::Api(error) => failed(&server.url, &error),
    })?;
    say(if namespace.is_empty() {
        "Detached. You can now uninstall Coffer and delete its CRDs. Pushed values stay in their stores."
    } else {
        "Detached this namespace. Before you delete the CRDs, detach the others too."
    });
    Ok(Exit::Done)
}

/// Fails unless it is known that neither an operator nor a replicator would undo the changes.
async fn require_stopped(global: &Global, api: &Api, clock: &dyn Clock, force: bool) -> Result<(), Failure> {
    match Site::read(api, clock).await {
        Site::Active | Site::Forbidden => {}
        Site::Standby => {
            let problem = "this cluster is a Standby, so nothing was changed";
            return Err(Failure::problem(problem).next("detach the Active, or promote this cluster first"));
        }
        Site::Unknown(error) => {
            let problem = format!("cannot tell whether this cluster is a Standby: {error}");
            return Err(Failure::unreachable(printable(&problem)));
        }
    }

    let operators = Operators::read(api.client(), clock).await;
    let active = operators.active(global.namespace.as_deref().unwrap_or_default());
    match (active.first(), operators.failure()) {
        (Some(operator), _) => Err(leaving::still_running(global, operator)),
        (None, Some(error)) if !force => {
            let problem =
                format!("cannot tell whether an operator is running, so nothing was changed: {error}");
            Err(Failure::problem(printable(&problem)).next("make sure that it has stopped, and add --force"))
        }
        (None, _) => Ok(()),
    }
}

fn show(plan: &Plan, output: Output) -> Result<(), Failure> {
    put(&match output {
        Output::Table if plan.items.is_empty() => "Nothing depends on the operator.\n".to_owned(),
        Output::Table => leaving::table("PLAN", &plan.items),
        Output::Name => {
            plan.items.iter().filter(|it| it.result == Outcome::Keep).map(leaving::name).collect()
        }
        format => document(plan, format)?,
    })
}

fn unfinished() -> Failure {
    Failure::problem("a rotation is unfinished, so nothing was changed").next(
        "let the operator finish it, as `coffer rotate es/NAME --status --wait` shows, or leave it so with --force",
    )
}

fn failed(url: &str, error: &ApiError) -> Failure {
    let again = "run this again, and keep the CRDs until it has succeeded";
    let next =
        if error.code == 403 { format!("{CHECK_PERMISSIONS}; then {again}") } else { again.to_owned() };
    Failure::unreachable(printable(&format!("{url}: {error}"))).status(error.code).next(next)
}
