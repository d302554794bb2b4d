//! `coffer setup`: prints the manifests that rotate the credential in an existing Secret. It changes nothing.

pub(crate) mod flags;

use std::sync::Arc;

use coffer_inventory::target::{self, Target};
use coffer_model::secret::Secret;
use coffer_operator::presence;
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_setup::{Advice, Application, Findings, Proposal, ReadError, Surroundings};
use coffer_trace::gather;
use coffer_types::terminal::{self, quote};

use self::flags::Setup;
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{self, put, say};

pub(crate) async fn run(global: &Global, flags: &Setup) -> Result<Exit, Failure> {
    let target = parse_target(&flags.target)?;
    let server = client::connect(global).await?;
    let application = Application::read(&server.client, &target).await.map_err(|error| match error {
        ReadError::ExternalSecrets(error) => client::unreachable(&server.url, &error),
        ReadError::Secret(error) => {
            Failure::unreachable(terminal::escaped(&format!("{}: {}", server.url, error.message)))
        }
        ReadError::Target(error) => error.into(),
    })?;
    let choices = flags.choices();
    choices.check(&application)?;

    let proposal = Proposal::new(&application, &choices).map_err(|error| escaped(error.into()))?;
    let findings = Findings::of(&application, &proposal, &template_engine());
    let surroundings = read_surroundings(global, &server, &application, &proposal).await;

    let generator = print::document(&proposal.generator, Output::Yaml)?;
    let external_secret = print::document(&proposal.external_secret, Output::Yaml)?;
    put(&format!("{generator}---\n{external_secret}"))?;
    let advice = Advice {
        application: &application,
        proposal: &proposal,
        findings: &findings,
        surroundings: &surroundings,
    };
    say(&advice.text());

    Ok(if findings.has_problem() {
        Exit::Problem
    } else if application.unlisted.is_some() {
        Exit::Undetermined
    } else {
        Exit::Done
    })
}

fn parse_target(arguments: &[String]) -> Result<Target, Failure> {
    let usage = |why: &str| Failure::usage(why).next("write it as: coffer setup secret/NAME [-n NAMESPACE]");
    match target::parse(arguments).map_err(|why| usage(&why))?.as_slice() {
        [target] if target.external_secret().is_some() || target.to_string().starts_with("secret/") => {
            Ok(target.clone())
        }
        _ => Err(usage("setup takes one Secret or ExternalSecret")),
    }
}

/// Escapes a failure for the terminal, because it can quote names of variables and parameters from the cluster.
fn escaped(failure: Failure) -> Failure {
    Failure {
        message: terminal::escaped(&failure.message),
        next: terminal::escaped(&failure.next),
        ..failure
    }
}

pub(super) fn template_engine() -> coffer_template::Engine {
    coffer_template::Engine::new(Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()))
}

/// Reads what the advice needs. A request that fails only makes the advice less complete, which it then says.
async fn read_surroundings(
    global: &Global,
    server: &Server,
    application: &Application,
    proposal: &Proposal,
) -> Surroundings {
    let api = Api::new(server.client.clone());
    let namespace = application.namespace();
    let scope = format!("{} -n {}", global.trace_options().quoted_connection_flags(), quote(namespace));
    let mut found = Surroundings { scope, ..Surroundings::default() };
    found.not_checked.extend(application.unlisted.iter().map(|why| format!("the workloads: {why}")));

    if let Some(name) = &proposal.admin_secret {
        match api.get::<Secret>(&SECRETS, &ObjectKey::new(namespace, name)).await {
            Ok(secret) => {
                found.has_admin_secret = secret.is_some();
                let name = secret.as_ref().and_then(|it| it.data.get("username"));
                found.administrator = name.map(|it| String::from_utf8_lossy(it.expose()).into_owned());
            }
            Err(error) => found.not_checked.push(format!("the administrator's Secret: {}", error.message)),
        }
    }
    match presence::is_served(&api, namespace, &SystemClock::new()).await {
        Ok(is_served) => found.lacks_operator = !is_served,
        Err(error) => found.not_checked.push(format!("whether an operator rotates here: {}", error.message)),
    }
    match other_holders(global, server, application).await {
        Ok(holders) => found.other_holders = holders,
        Err(error) => found.not_checked.push(format!("copies of the Secret: {}", error.message)),
    }
    found
}

/// Finds the holders of the Secret's values that are not its consumers, as `coffer rotate --dry-run` would.
async fn other_holders(
    global: &Global,
    server: &Server,
    application: &Application,
) -> Result<Vec<String>, ApiError> {
    let options = coffer_holders::searching(global.trace_options(), application.name(), false);
    let names = [application.name().to_owned()];
    let traces = gather::report(&server.client, application.namespace(), &names, &options).await?;

    let consumers = Vec::from_iter(application.consumers.iter().map(ToString::to_string));
    let holders = traces.items.iter().flat_map(|it| coffer_holders::holders(it, |_| true));
    let own = format!("Secret/{}", application.name());
    Ok(holders.filter(|it| !consumers.contains(it) && *it != own).collect())
}
