//! `coffer keys doctor`.

use coffer_keys::rotation::doctor::{Outcome, Site, evaluate, evaluate_pair};

use super::cluster::Cluster;
use super::flags::rotation::Doctor;
use crate::exit::{Exit, Failure};
use crate::flags::Global;

/// Diagnoses the key rotation of one site, or of the pair if the flags select a Standby.
pub(crate) async fn run(cluster: &Cluster<'_>, flags: &Doctor) -> Result<Exit, Failure> {
    let site = Site::read(&cluster.api, &cluster.clock);
    let diagnosis = if flags.standby_kubeconfig.is_some() || flags.standby_context.is_some() {
        let global = Global {
            kubeconfig: flags.standby_kubeconfig.clone().or_else(|| cluster.global.kubeconfig.clone()),
            context: flags.standby_context.clone(),
            ..cluster.global.clone()
        };
        let standby = Cluster::connect(&global).await?;
        let (active, standby) = tokio::join!(site, Site::read(&standby.api, &standby.clock));
        evaluate_pair(&active, &standby)
    } else {
        evaluate(&site.await)
    };
    super::output::doctor::diagnosis(cluster.global, &diagnosis)?;
    Ok(match diagnosis.outcome {
        Outcome::Passed | Outcome::Warning => Exit::Done,
        Outcome::Failed => Exit::Problem,
        _ => Exit::Undetermined,
    })
}
