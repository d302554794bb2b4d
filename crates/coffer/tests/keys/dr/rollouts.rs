//! Rollouts that the kube-controller-managers of both sites carry out at once.

use coffer_sim::peers::until;
use serde_json::json;

use super::CHECK;
use super::runbook::Runbook;
use super::site::Site;

const DEPLOYMENTS: usize = 10;
const VERSIONS: usize = 6;

fn roll_out(site: &Site, version: usize) {
    let deployment = |index| {
        let name = format!("web{index}");
        let pod = json!({"containers": [{"name": "app", "image": format!("{name}:{version}")}]});
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "default", "name": name},
            "spec": {
                "selector": {"matchLabels": {"app": name}},
                // No kubelet makes a Pod available.
                "strategy": {"rollingUpdate": {"maxUnavailable": 1}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
            },
        })
    };
    let items = Vec::from_iter((0..DEPLOYMENTS).map(deployment));
    site.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
}

fn until_pods(site: &Site, version: usize) {
    let wanted = Vec::from_iter((0..DEPLOYMENTS).map(|index| format!("web{index}:{version}"))).join(" ");
    let images = ["get", "pods", "-A", "-ojsonpath={.items[*].spec.containers[0].image}"];
    until(&format!("exactly the Pods {wanted}"), || (site.kubectl.ok(&images) == wanted).then_some(()));
}

/// `cargo xtask conformance dr` runs these, with the peers that it installs.
mod own_suite {
    use super::*;

    #[test]
    fn sixty_rollouts_and_a_failover_leave_exactly_the_wanted_pods() {
        const FLAGS: &str = "$SITES --source-kubeconfig $ACTIVE --assume-same-keys";
        let book = &mut Runbook::on(Site::start(b'a'), Site::start(b'a'));
        book.standby.start_controllers();
        book.ok(&format!("coffer sync pair {FLAGS}"));
        // The Active's controllers start late, so that the Standby's are certain to act on the first version before them.
        roll_out(&book.active, 0);
        until_pods(&book.standby, 0);
        book.active.start_controllers();
        for version in 1..=VERSIONS {
            until_pods(&book.active, version - 1);
            roll_out(&book.active, version);
        }
        until_pods(&book.active, VERSIONS);
        book.ok(&format!("{CHECK} --assume-same-keys"));
        book.ok(&format!("coffer sync failover {FLAGS}"));
        until_pods(&book.standby, VERSIONS);
    }
}
