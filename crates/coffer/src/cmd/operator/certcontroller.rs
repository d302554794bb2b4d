//! `coffer certcontroller`: issues and renews the webhook's certificate.

use std::sync::Arc;

use coffer_operator::certs::{Controller, Settings};
use coffer_runtime::api::{Api, ObjectKey};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::lease::Election;

use super::flags::Certcontroller;
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;
use crate::process::{Process, done, election};

/// Runs until a signal arrives or the leadership is lost.
pub(crate) async fn run(global: &Global, flags: &Certcontroller) -> Result<Exit, Failure> {
    let process = Process::new(global, &flags.process)?;
    process.ignore_rate_limit();
    let configuration = client::configuration(global)?.with_metrics(&process.metrics);
    let election = election(&flags.election, &configuration.namespace)?;
    let clock = Arc::new(SystemClock::new());
    let api = Api::new(crate::process::start::connect(&configuration, &*clock).await?.client);

    let secret = ObjectKey::new(&flags.secret_namespace, &flags.secret_name);
    let settings = Settings {
        service: ObjectKey::new(&flags.service_namespace, &flags.service_name),
        secret: secret.clone(),
        crd_names: flags.crd_names.iter().filter(|name| !name.is_empty()).cloned().collect(),
        interval: flags.crd_requeue_interval,
    };
    let controller = Arc::new(Controller::new(settings, api.clone(), clock.clone()));
    controller.export(&process.metrics);
    let probed = controller.clone();
    process.health.add("validation-webhook-inject", move || probed.is_ready());

    let election = election.map(|config| Election::new(config, api, clock));
    if let Some(election) = &election {
        process.health.add("lease", election.readiness());
        election.export(&process.metrics);
    }

    let endpoints = process.listen(flags.healthz_addr, "--healthz-addr").await?;
    say(&format!("coffer: the certcontroller maintains Secret {secret}; {endpoints}"));
    let stop = process.stop.clone();
    let work = async {
        match election {
            Some(election) => done(election.run(stop, |stop| controller.run(stop)).await)?,
            None => controller.run(stop).await,
        }
        Ok(())
    };
    process.run(work).await
}
