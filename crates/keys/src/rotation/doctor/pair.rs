//! Evaluates the preconditions that concern both sites of a pair.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value as Json;

use super::rotation::{config, follows_kms};
use super::site::FENCE;
use super::{Concern, Finding, Site, Subject, failed, known, unknown, warning};
use crate::pair::{DATA_KEY, MarkerStatus, StandbyReport};
use crate::rotation::ActivationPolicy;
use crate::rotation::kinds::text;
use crate::rotation::role::Role;
use crate::rotation::status::{STALE_AFTER, is_recent};

pub(super) fn checks(active: &Site, standby: &Site) -> [(Subject, Finding); 8] {
    [
        (Subject::Clusters, clusters(active, standby)),
        (Subject::Roles, roles(active, standby)),
        (Subject::Roots, roots(active, standby)),
        (Subject::Group, group(active, standby)),
        (Subject::Resources, resources(active, standby)),
        (Subject::Replicator, replicator(active, standby)),
        (Subject::StandbyReport, standby_report(active)),
        (Subject::Fence, fence(standby)),
    ]
}

fn clusters(active: &Site, standby: &Site) -> Finding {
    let fix = "check that the kubeconfigs name two clusters that were installed separately";
    match (known(&active.uid)?.as_str(), known(&standby.uid)?.as_str()) {
        ("", _) | (_, "") => Err(unknown("a site has no namespace kube-system", fix)),
        (one, other) if one == other => Err(failed("kube-system has the same UID on both sites", fix)),
        _ => Ok("the sites are different clusters".to_owned()),
    }
}

fn roles(active: &Site, standby: &Site) -> Finding {
    match (known(&active.role)?.0, known(&standby.role)?.0) {
        (Role::Active, Role::Standby) => {}
        (Role::Standby, Role::Active) => {
            return Err(failed(
                "the site given as the Active has the marker, and the other has none",
                "swap the kubeconfigs",
            ));
        }
        (Role::Standby, Role::Standby) => {
            return Err(failed(
                "both sites have the marker kube-public/etcd-sync",
                "promote the site with the current data, as docs/encryption/disaster-recovery.md describes",
            ));
        }
        (Role::Active, Role::Active) => {
            return Err(failed(
                "neither site has the marker kube-public/etcd-sync",
                "on the site whose data may be replaced, run: kubectl -n kube-public create configmap etcd-sync",
            ));
        }
    }

    for (site, role) in [(active, Role::Active), (standby, Role::Standby)] {
        let running = known(&site.config)?.as_ref().and_then(|config| config.status.rotation.role);
        if let Some(other) = running.filter(|running| *running != role) {
            return Err(failed(
                format!("the {role:?}'s manager still runs as {other:?}"),
                "it exits a minute after the marker changes; make sure that it is restarted",
            ));
        }
    }
    Ok("only the Standby has the marker".to_owned())
}

fn roots(active: &Site, standby: &Site) -> Finding {
    let copy = "install the Active's root file on the Standby with: coffer keys root create --root-file FILE";
    match (known(&active.root)?, known(&standby.root)?) {
        (Err(problem), _) => Err(failed(
            format!("on the Active: {}", problem.message),
            "install one root file on both sites with: coffer keys root create --root-file FILE",
        )),
        (_, Err(problem)) => Err(failed(format!("on the Standby: {}", problem.message), copy)),
        (Ok(one), Ok(other)) if one == other => Ok("the roots are equal".to_owned()),
        _ => Err(failed(
            "the sites have different roots",
            format!("{copy} --name NAME; then select it with: coffer keys init --root-secret NAME"),
        )),
    }
}

fn group(active: &Site, standby: &Site) -> Finding {
    let describe_group = |site, role: Role| -> Result<String, Concern> {
        let settings = config(site)?.spec.derivation().ok_or_else(|| {
            failed(
                format!("the {role:?} generates random keys"),
                "on both sites, with one group, run: coffer keys init --group GROUP",
            )
        })?;
        Ok(format!("group {:?} and dimension {:?}", settings.group, settings.dimension))
    };

    match (describe_group(active, Role::Active)?, describe_group(standby, Role::Standby)?) {
        (one, other) if one == other => Ok(format!("both sites have {one}")),
        (one, other) => Err(failed(
            format!("the Active has {one}, the Standby {other}"),
            "on the Standby, with the Active's values, run: coffer keys init --group GROUP --dimension DIMENSION",
        )),
    }
}

fn resources(active: &Site, standby: &Site) -> Finding {
    let on_active = BTreeSet::from_iter(config(active)?.resources());
    let on_standby = BTreeSet::from_iter(config(standby)?.resources());
    if on_active.is_empty() || on_standby.is_empty() {
        let fix = "on each site, see: coffer keys status";
        return Err(unknown("a site has not reported what its servers encrypt", fix));
    }

    let join = |names: Vec<&String>| names.into_iter().cloned().collect::<Vec<_>>().join(",");
    if on_active == on_standby {
        return Ok(format!("both sites encrypt {}", join(on_active.iter().collect())));
    }

    let message =
        format!("only one site encrypts {}", join(on_active.symmetric_difference(&on_standby).collect()));
    let place =
        if follows_kms(active) { " the servers' encryption files" } else { ": coffer keys init --resources" };
    let fix = format!("on both sites, list {} in{place}", join(on_active.union(&on_standby).collect()));
    // A Standby that encrypts more can still read everything until the roles change.
    Err(if on_active.is_subset(&on_standby) { warning(message, fix) } else { failed(message, fix) })
}

fn replicator(active: &Site, standby: &Site) -> Finding {
    if is_replicated_to(active)? {
        return Err(failed(
            "a replicator writes to the site given as the Active",
            "check the order of the kubeconfigs; if it is right, stop that replicator",
        ));
    }
    if !is_replicated_to(standby)? {
        return Err(failed(
            "no replicator holds its Lease on the Standby",
            "start one with: coffer sync run",
        ));
    }

    let inspect = "see the details with: coffer sync check";
    let status: MarkerStatus = serde_json::from_str(payload(&known(&standby.role)?.1))
        .map_err(|_| unknown("the replicator has not written its status to the marker", inspect))?;
    match status.problem {
        Some(problem) => Err(failed(problem.to_string(), inspect)),
        None => Ok("a replicator holds its Lease and reports no problem with the keys".to_owned()),
    }
}

/// Whether a replicator holds its Lease on this site, and so writes to it.
fn is_replicated_to(site: &Site) -> Result<bool, Concern> {
    Ok(known(&site.replicator_lease)?.as_ref().is_some_and(|lease| {
        let duration = Duration::from_secs(lease["spec"]["leaseDurationSeconds"].as_u64().unwrap_or(0));
        !text(lease, "/spec/holderIdentity").is_empty()
            && is_recent(text(lease, "/spec/renewTime").parse().ok(), site.now, duration)
    }))
}

fn standby_report(active: &Site) -> Finding {
    let object = known(&active.standby_report)?.as_ref();
    let report = object.and_then(|object| serde_json::from_str::<StandbyReport>(payload(object)).ok());
    let is_current =
        report.is_some_and(|report| is_recent(report.observed_at.parse().ok(), active.now, STALE_AFTER));
    let policy = config(active)?.spec.deterministic.activation_policy();

    let absent = "the Active has no current report of the Standby";
    let fix = "add --source-kubeconfig to coffer sync run";
    match (is_current, policy) {
        (false, _) if follows_kms(active) => {
            Err(failed(format!("{absent}, which must read a new key ID first"), fix))
        }
        (false, ActivationPolicy::Ready) => Err(failed(format!("{absent}, so no key is approved"), fix)),
        (false, _) => Err(warning(absent, fix)),
        (true, ActivationPolicy::Timed) if !follows_kms(active) => Err(warning(
            "a new key writes after a delay, even if the Standby lacks it",
            "on the Active, run: coffer keys init --approval ready",
        )),
        (true, _) => Ok("the Active has a current report of the Standby".to_owned()),
    }
}

fn fence(standby: &Site) -> Finding {
    match known(&standby.fence)? {
        Some(_) => Ok(format!("the Standby has the ValidatingAdmissionPolicyBinding {FENCE}")),
        None => Err(warning(
            format!(
                "the Standby lacks the ValidatingAdmissionPolicyBinding {FENCE}, so Jobs and CronJobs are not replicated"
            ),
            "on the Standby, run: kubectl apply -f deploy/sync/fence.yaml",
        )),
    }
}

fn payload(config_map: &Json) -> &str {
    config_map["data"][DATA_KEY].as_str().unwrap_or_default()
}
