//! Volumes on storage that both sites reach, as they would a shared NFS server or cloud account.

use std::path::PathBuf;

use coffer_sim::peers::until;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::runbook::Runbook;
use super::site::Site;
use super::{CHECK, fill};

/// `kube-public` is local to each site, and `shop` is replicated. Each has a claim, whose volume has its name.
const NAMESPACES: [&str; 2] = ["kube-public", "shop"];
pub(super) const ALL_BOUND: &str = "kube-public=Bound shop=Bound data=Bound data=Bound ";

pub(super) struct Volumes(TempDir);

impl Volumes {
    pub(super) fn create(site: &Site) -> Self {
        let volumes = Self(tempfile::tempdir().expect("a directory"));
        for namespace in NAMESPACES {
            volumes.add(site, namespace, &json!({"namespace": namespace, "name": "data"}));
            let claim = json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"namespace": namespace, "name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            });
            site.kubectl.apply(&claim.to_string());
        }
        until("bound volumes", || (phases(site) == ALL_BOUND).then_some(()));
        volumes
    }

    /// Lets the site's controller reclaim a volume without a claim, to show that it could delete the others.
    /// The fence does not apply to `kube-system`.
    pub(super) fn assert_data_survives(&self, site: &Site) {
        let file =
            self.add(site, "unclaimed", &json!({"namespace": "kube-system", "name": "gone", "uid": "gone"}));
        until(
            "the deletion of an unclaimed volume, which upstream allows only in the default TMPDIR",
            || (!file.exists() && !phases(site).contains("unclaimed")).then_some(()),
        );
        for name in NAMESPACES {
            assert!(self.file(name).exists(), "the data of the volume {name} was deleted");
        }
    }

    fn add(&self, site: &Site, name: &str, claim: &Value) -> PathBuf {
        let directory = self.0.path().join(name);
        std::fs::create_dir(&directory).expect("a directory");
        std::fs::write(self.file(name), name).expect("written");
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {
                "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "claimRef": claim,
                "hostPath": {"path": directory}, "persistentVolumeReclaimPolicy": "Delete",
            },
        });
        site.kubectl.apply(&volume.to_string());
        self.file(name)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name).join("data")
    }
}

/// `NAME=PHASE ` for each volume and then each claim.
pub(super) fn phases(site: &Site) -> String {
    site.kubectl.ok(&[
        "get",
        "pv,pvc",
        "-A",
        "-ojsonpath={range .items[*]}{.metadata.name}={.status.phase} {end}",
    ])
}

/// `cargo xtask conformance dr` runs these, with the peers that it installs.
mod own_suite {
    use super::*;

    #[test]
    fn a_requested_volume_arrives_only_with_its_claim() {
        const RULES: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: volumes, namespace: kube-system, labels: {coffer.dev/sync-rules: 'true'}}
data:
  sync-prefix-file.txt: |
    /registry/persistentvolumes/
    /registry/persistentvolumeclaims/
    /registry/
";
        const KEYS: &str = "--encryption-provider-config $STANDBY_FILE";
        let book = &mut Runbook::on(Site::start(b'a'), Site::start(b'a'));
        fill(book);
        book.standby.manifest("apply", "deploy/sync/fence.yaml");
        book.active.start_controllers();
        book.standby.start_controllers();
        let volumes = Volumes::create(&book.active);

        book.standby.kubectl.apply(RULES);
        book.ok("kubectl --kubeconfig $STANDBY -n kube-public create configmap etcd-sync");
        book.ok(&format!("coffer sync run $SITES {KEYS} &"));
        book.ok("kubectl --kubeconfig $STANDBY wait --for=create pv/shop --timeout=5m");

        volumes.assert_data_survives(&book.standby);
        book.ok(&format!("{CHECK} {KEYS}"));
        // A claim that precedes its volume is Lost until the controller's next resync.
        book.ok("kubectl --kubeconfig $STANDBY -nshop wait --for=jsonpath={.status.phase}=Bound pvc/data --timeout=2m");
        assert_eq!(phases(&book.standby), "shop=Bound data=Bound ");
        assert_eq!(phases(&book.active), ALL_BOUND);
    }
}
