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
use coffer_trace::holders::forecast::Forecast;
use coffer_trace::holders::searching;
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

    let mut proposal = Proposal::new(&application, &choices).map_err(|error| escaped(error.into()))?;
    let findings = Findings::of(&application, &proposal, &template_engine());
    let surroundings = read_surroundings(global, &server, &application, &proposal).await;
    if surroundings.has_no_hidden_copy {
        proposal.acknowledge_short_password(&application);
    }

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

    Ok(if findings.has_problem() || advice.has_loss() {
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

    // An operator isolates namespaces by default.
    found.is_isolated = found.lacks_operator
        || presence::is_isolated(&api, namespace, &SystemClock::new()).await.unwrap_or(true);
    let secret = ObjectKey::new(namespace, application.name());
    let options = searching(global.trace_options(), &secret.name, false);
    match Forecast::find(&server.client, &secret, options, found.is_isolated).await {
        Ok(forecast) => {
            found.has_no_hidden_copy =
                found.is_isolated && forecast.is_complete() && forecast.not_awaited.is_empty();
            let consumers = Vec::from_iter(application.consumers.iter().map(ToString::to_string));
            let own = format!("Secret/{}", application.name());
            let is_other =
                |it: &String| !consumers.contains(it) && *it != own && !forecast.not_awaited.contains(it);
            found.other_holders = forecast.holders.iter().filter(|it| is_other(it)).cloned().collect();
            found.not_awaited = forecast.not_awaited;
        }
        Err(error) => {
            found.not_checked.push(format!("copies of the Secret: {}", ApiError::from(error).message))
        }
    }
    found
}
