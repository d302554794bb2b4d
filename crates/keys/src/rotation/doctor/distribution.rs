//! Detects distributions that write the encryption file themselves, and managed control planes.

use coffer_runtime::api::Api;
use coffer_types::time::Clock;
use serde_json::Value as Json;

use super::servers::{CONFIG_FLAG, flag};
use super::site::Platform;
use super::{Concern, Finding, Outcome, failed, known, kubeadm, warning};
use crate::rotation::kinds::{annotation, text};

/// The end of the path to which Kubespray writes the file.
const KUBESPRAY_FILE: &str = "/ssl/secrets_encryption.yaml";
/// Substrings of the server's version that identify a managed service, with the service's name.
const MANAGED_VERSIONS: [(&str, &str); 4] =
    [("-eks-", "Amazon EKS"), ("-gke.", "Google GKE"), ("-aliyun", "Alibaba ACK"), ("+IKS", "IBM Cloud")];
/// Labels of worker nodes that identify a managed service, with the service's name.
const MANAGED_LABELS: [(&str, &str); 3] = [
    ("kubernetes.azure.com/cluster", "Azure AKS"),
    ("doks.digitalocean.com/node-id", "DigitalOcean"),
    ("lke.linode.com/pool-id", "Akamai LKE"),
];

/// The warning for a cluster whose encryption file or flags have another owner, if one is detected.
pub async fn distribution_warning(api: &Api, clock: &dyn Clock) -> Option<String> {
    let concern = check(&Platform::read(api, clock).await).err()?;
    (concern.outcome != Outcome::Unknown).then(|| format!("{}; {}", concern.message, concern.fix))
}

pub(super) fn check(platform: &Platform) -> Finding {
    if let Some(concern) = self_hosted(platform).or_else(|| managed(platform)) {
        return Err(concern);
    }

    // The check passes only if every fact that could show an owner was readable.
    let version = known(&platform.version)?;
    known(&platform.groups)?;
    known(&platform.control_plane)?;
    known(&platform.any_node)?;
    let pods = known(&platform.pods)?;
    if let Some(concern) = known(&platform.kubeadm)?.as_ref().and_then(|config| kubeadm::check(config, pods))
    {
        return Err(concern);
    }

    if version.contains("+k0s") {
        return Ok(
            "k0s writes no encryption file; on a controller that is not a Node, run the agent as a service"
                .to_owned(),
        );
    }
    Ok("no known distribution owns the encryption file".to_owned())
}

/// Detects a distribution that writes the EncryptionConfiguration itself, and so would undo Coffer's key rotation.
///
/// `owns` builds the failure for a distribution that controls the file, with advice on what to do instead.
fn self_hosted(platform: &Platform) -> Option<Concern> {
    let version = platform.version.as_deref().unwrap_or_default();
    let nodes = platform.control_plane.as_deref().unwrap_or_default();
    let owns = |name: &str, instead: &str| {
        failed(
            format!(
                "{name} rewrites the encryption file, which would remove Coffer's keys and make data unreadable"
            ),
            format!("run agents on its file only with --escrow-only, and {instead}"),
        )
    };

    // OpenShift shows in its API group, and Talos in the nodes' OS image.
    let mut groups = platform.groups.iter().flat_map(|list| list["groups"].as_array()).flatten();
    if groups.any(|group| group["name"] == "config.openshift.io") {
        return Some(owns("OpenShift", "set spec.encryption of the APIServer named cluster instead"));
    }
    if nodes.iter().any(|node| text(node, "/status/nodeInfo/osImage").starts_with("Talos")) {
        return Some(owns("Talos", "manage the keys in the machine configuration instead"));
    }

    // Kubespray shows in the name of the encryption file that an API server's Pod is given.
    let pods = platform.pods.as_deref().unwrap_or_default();
    if pods.iter().any(|pod| flag(pod, CONFIG_FLAG).is_some_and(|path| path.ends_with(KUBESPRAY_FILE))) {
        return Some(failed(
            "Kubespray rewrites the encryption file with its first key only, and its next run cannot read a rotated file",
            "run agents on its file only with --escrow-only",
        ));
    }

    // k3s and RKE2 show in the server's version. Any other cluster passes.
    let (name, program) = [("k3s", "k3s"), ("RKE2", "rke2")]
        .into_iter()
        .find(|(_, program)| version.contains(&format!("+{program}")))?;
    // k3s and RKE2 are known to own the file if they publish its hash, or a server uses their directory.
    let publishes_file_hash = nodes
        .iter()
        .any(|node| !annotation(node, &format!("{program}.io/encryption-config-hash")).is_empty());
    let uses_its_file =
        |pod: &Json| flag(pod, CONFIG_FLAG).is_some_and(|path| path.contains("/server/cred/"));
    if publishes_file_hash || pods.iter().any(uses_its_file) {
        return Some(owns(name, &format!("rotate with: {program} secrets-encrypt rotate-keys")));
    }
    Some(warning(
        format!("{name} rewrites the encryption file in its server/cred directory"),
        "rotate only a file of your own, outside that directory; on its file, run agents with --escrow-only",
    ))
}

/// Detects a control plane that a cloud provider runs.
fn managed(platform: &Platform) -> Option<Concern> {
    // Providers use the same versions for clusters whose control-plane nodes belong to the customer.
    if !platform.control_plane.as_ref().is_ok_and(Vec::is_empty) {
        return None;
    }

    let version = platform.version.as_deref().unwrap_or_default();
    let has_label = |label: &str| {
        platform.any_node.as_ref().is_ok_and(|node| node["metadata"]["labels"][label].is_string())
    };
    let by_version = MANAGED_VERSIONS.iter().find(|(part, _)| version.contains(part));
    let (_, name) = by_version.or_else(|| MANAGED_LABELS.iter().find(|(label, _)| has_label(label)))?;
    Some(failed(
        format!("{name} manages the control plane, so no agent can reach the encryption file"),
        "use the provider's encryption of Secrets instead",
    ))
}
