//! API servers that have no agent, and that the manager finds only through their identity Leases.

use coffer_sim::peers::until;
use serde_json::Value;

use super::cluster::{Cluster, GROUP_PATH};

/// The names of the API servers' identity Leases.
fn leases(cluster: &Cluster) -> Vec<Value> {
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases?labelSelector=apiserver.kubernetes.io/identity";
    let list = cluster.get(path);
    list["items"].as_array().into_iter().flatten().map(|lease| lease["metadata"]["name"].clone()).collect()
}

/// CI rotates keys on real servers. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn a_rotation_waits_for_a_server_without_an_agent() {
        let mut cluster = Cluster::start(1, false);
        assert!(leases(&cluster).is_empty());
        cluster
            .keys("init --no-escrow --resources=secrets --prune-delay=0s --rate=1000 --keep=1 --nodes=n0", 0);
        assert_eq!(cluster.settle(), "key_1");

        cluster.join();
        let before = until("both Leases", || Some(leases(&cluster)).filter(|names| names.len() == 2));
        cluster.keys("rotate", 0);
        let status = cluster.status("the second server", |status| {
            status["phase"] == "Preparing" && status["missingNodes"][0].to_string().contains(" (127.0.0.1:")
        });
        assert_eq!(status["revision"], 1);
        let doctor = cluster.keys("doctor", 1);
        assert!(doctor.lines().any(|line| line.starts_with("Failed") && line.contains("Agents")), "{doctor}");
        cluster.agents.push(cluster.agent(1));
        assert_eq!(cluster.settle(), "key_2");

        cluster.servers[1].kill();
        cluster.servers[1].restart();
        until("a replaced Lease", || Some(leases(&cluster)).filter(|now| now.len() == 2 && *now != before));
        cluster.keys("rotate --wait", 0);

        cluster.servers[1].end();
        assert_eq!(leases(&cluster).len(), 1);
        cluster.delete(&format!("{GROUP_PATH}/etcdencryptionconfigs/default"));
        until("no Lease", || leases(&cluster).is_empty().then_some(()));
    }
}
