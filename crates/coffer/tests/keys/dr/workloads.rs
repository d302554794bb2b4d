//! Volumes, a Deployment and a CronJob under kube-controller-manager, which runs on both sites throughout.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use coffer_sim::peers::until;
use coffer_types::time::Timestamp;
use serde_json::Value;

use super::CHECK;
use super::runbook::Runbook;
use super::site::Site;
use super::volumes::{ALL_BOUND, Volumes, phases};

/// The time that a former Active's admission may take to notice the marker.
const MARKER_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Workloads {
    volumes: Volumes,
    /// The kubeconfig of the site that has the volumes.
    first_active: PathBuf,
    /// Whether the Standby has been Active, and has then rightly created Jobs.
    failed_over: Cell<bool>,
}

impl Workloads {
    pub(super) fn start(book: &mut Runbook) -> Self {
        book.active.start_controllers();
        book.standby.start_controllers();
        book.ok("kubectl --kubeconfig $ACTIVE -nshop create deployment web --image=web");
        book.ok(
            "kubectl --kubeconfig $ACTIVE -nshop create cronjob bill --image=bill --schedule='* * * * *'",
        );
        let volumes = Volumes::create(&book.active);
        let first_active = book.active.kubeconfig.clone();
        Self { volumes, first_active, failed_over: Cell::new(false) }
    }

    /// Asserts that the Standby has deleted no volume and run no Job since it became the Standby.
    pub(super) fn assert_standby_is_harmless(&self, book: &mut Runbook) {
        self.assert_volumes_stay(book);
        book.ok("kubectl --kubeconfig $STANDBY -nshop get deployment/web cronjob/bill");
        // The schedule must have been due on the Standby too.
        let marked = marked_at(&book.standby);
        until_created(&book.active, "jobs", marked + MARKER_DELAY);
        let since = if self.failed_over.get() { marked + MARKER_DELAY } else { Timestamp::UNIX_EPOCH };
        book.ok(CHECK);
        assert_eq!(created(&book.standby, since), [""; 0], "the Standby ran the CronJob");
    }

    /// Asserts that the new Active runs the workloads that it held back as the Standby.
    pub(super) fn assert_active_runs_them(&self, book: &mut Runbook) {
        self.failed_over.set(true);
        let promoted = Timestamp::now();
        for resource in ["jobs", "pods"] {
            until_created(&book.active, resource, promoted);
        }
        let pods = || book.active.kubectl.ok(&["-nshop", "get", "pods", "-lapp=web", "-oname"]);
        until("the Deployment's Pod", || (!pods().is_empty()).then_some(()));
        self.assert_volumes_stay(book);
    }

    fn assert_volumes_stay(&self, book: &mut Runbook) {
        for site in [&mut book.standby, &mut book.active] {
            assert!(site.has_controllers(), "kube-controller-manager has exited");
            self.volumes.assert_data_survives(site);
            assert_eq!(phases(site), if site.kubeconfig == self.first_active { ALL_BOUND } else { "" });
        }
    }
}

fn marked_at(site: &Site) -> Timestamp {
    let time = "-ojsonpath={.metadata.creationTimestamp}";
    site.kubectl.ok(&["-nkube-public", "get", "configmap/etcd-sync", time]).parse().expect("a time")
}

fn until_created(site: &Site, resource: &str, since: Timestamp) {
    until(&format!("new {resource}"), || created(site, since).into_iter().find(|name| name == resource));
}

/// Lists `jobs` or `pods` for each Job and each Job's Pod that the site's API server has created since `since`.
fn created(site: &Site, since: Timestamp) -> Vec<String> {
    let events = site.roles.audit_events().into_iter();
    let time = |event: &Value| event["stageTimestamp"].as_str()?.parse::<Timestamp>().ok();
    events
        .filter(|event| event["responseStatus"]["code"] == 201 && since <= time(event).expect("a time"))
        .map(|event| event["objectRef"]["resource"].as_str().expect("a resource").to_owned())
        .filter(|resource| resource == "jobs" || resource == "pods")
        .collect()
}
