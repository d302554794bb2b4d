//! The runs of `cargo xtask conformance` that have a record, and what their results depend on.

/// Stands for a file that a person has to supply.
const PLACEHOLDER: &str = " PATH";

pub(super) struct Suite {
    /// What follows `cargo xtask conformance`. A run with other arguments may check less, and is not recorded.
    pub(super) arguments: &'static str,
    /// For the table of results, in Markdown.
    pub(super) method: &'static str,
    /// The crate that it tests. The sources of that crate and of its dependencies are inputs.
    pub(super) package: Option<&'static str>,
    /// Its other inputs, such as its tests and the pages whose commands it runs.
    pub(super) paths: &'static [&'static str],
}

impl Suite {
    pub(super) fn find(arguments: &str) -> Option<&'static Self> {
        let arguments = arguments.replace('=', " ");
        SUITES.iter().find(|suite| match suite.arguments.strip_suffix(PLACEHOLDER) {
            Some(name) => arguments.split(' ').next() == Some(name),
            None => arguments == suite.arguments,
        })
    }

    pub(super) fn needs_file(&self) -> bool {
        self.arguments.ends_with(PLACEHOLDER)
    }

    /// The name of its record, such as `kubernetes-json.json`.
    pub(super) fn file_name(&self) -> String {
        format!("{}.json", self.arguments.trim_end_matches(PLACEHOLDER).replace("--", "").replace(' ', "-"))
    }
}

pub(super) const SUITES: &[Suite] = &[
    Suite {
        arguments: "backup",
        method: "50 snapshots under write load, and a server from each",
        package: Some("coffer"),
        paths: &["peers", "crates/coffer/tests"],
    },
    Suite {
        arguments: "cel",
        method: "random expressions, compared with kube-apiserver's environment",
        package: Some("coffer-lang"),
        paths: &["crates/crypto/tests", "peers/go/cel", "crates/lang/tests"],
    },
    Suite {
        arguments: "clients",
        method: "client-go 0.37 and controller-runtime 0.25; 20,000 changes, with cut connections; fabric8 8.0",
        package: Some("coffer"),
        paths: &["peers", "crates/coffer/tests"],
    },
    Suite {
        arguments: "coffer-node",
        method: "Kubernetes' tests of Secrets and service accounts on Coffer's node",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "collector",
        method: "deletions and a restore beside the garbage collector of Kubernetes 1.34",
        package: Some("coffer"),
        paths: &["deploy", "peers", "crates/coffer/tests"],
    },
    Suite {
        arguments: "crds PATH",
        method: "ESO's schemas, without the `conditions` of a ClusterGenerator and the further logins of `openBao`",
        package: None,
        paths: &["crates/resolver/src/fields/crds.jsonl", "deploy/crds"],
    },
    Suite {
        arguments: "delivery",
        method: "containerd, runc and a private registry, with restarts and failures",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "differential",
        method: "the tests with peers, on a live kube-apiserver instead of its recordings",
        package: Some("coffer"),
        paths: &["crates", "deploy", "docs", "examples", "peers", "README.md"],
    },
    Suite {
        arguments: "dr",
        method: "seeded simulation; the runbooks on two sites with kube-apiserver and kube-controller-manager 1.34",
        package: Some("coffer"),
        paths: &["deploy", "peers", "crates/coffer/tests", "crates/keys/tests", "docs/encryption"],
    },
    Suite {
        arguments: "envtest",
        method: "four suites of controller-runtime 0.25, unchanged, compared with kube-apiserver",
        package: Some("coffer"),
        paths: &["peers"],
    },
    Suite {
        arguments: "etcd",
        method: "etcd 3.5.35, 3.6.16 and 3.7.3; 3.4.23 without watch progress requests",
        package: Some("coffer-store"),
        paths: &["peers/go/etcd", "crates/store/tests"],
    },
    Suite {
        arguments: "features",
        method: "each provider and generator compiled alone",
        package: Some("coffer-providers"),
        paths: &[],
    },
    Suite {
        arguments: "fuzz --minutes 5",
        method: "libFuzzer on each decoder",
        package: Some("coffer-fuzz"),
        paths: &[],
    },
    Suite {
        arguments: "gitops",
        method: "a debug binary's image and chart from a local registry, on kubelet 1.37.2, with Flux's two controllers, OpenBao and PostgreSQL 15; Argo CD 3.4.3 without a kubelet",
        package: Some("coffer"),
        paths: &["deploy", "peers", "docs/rotation", "examples"],
    },
    Suite {
        arguments: "install",
        method: "the chart and the image on kube-apiserver, kubelet 1.37.2 and containerd, with OpenBao",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "keys",
        method: "seeded simulation; kube-apiserver 1.37 and 1.30 under writes",
        package: Some("coffer"),
        paths: &[
            "crates/crypto/tests",
            "deploy",
            "peers",
            "crates/coffer/tests",
            "crates/keys/tests",
            "docs/encryption",
        ],
    },
    Suite {
        arguments: "kms",
        method: "the guide's static pod on kubelet 1.37.2, with OpenBao and kube-apiserver 1.30, 1.34 and 1.37",
        package: Some("coffer"),
        paths: &["deploy/kms", "peers", "docs/encryption/encryption.md", "docs/encryption/kms.md"],
    },
    Suite {
        arguments: "kubernetes",
        method: "Kubernetes' API conformance tests, with kube-controller-manager 1.37.2",
        package: Some("coffer"),
        paths: &["peers"],
    },
    Suite {
        arguments: "kubernetes --alone",
        method: "the same without kube-controller-manager",
        package: Some("coffer"),
        paths: &["peers"],
    },
    Suite {
        arguments: "kubernetes --json",
        method: "the same in JSON, with kube-controller-manager",
        package: Some("coffer"),
        paths: &["peers"],
    },
    Suite {
        arguments: "linearizability",
        method: "five 5-minute scenarios on both stores, with killed processes and failing disks",
        package: Some("coffer-store"),
        paths: &["peers/go/etcd", "crates/store/tests"],
    },
    Suite {
        arguments: "long",
        method: "the cases on real peers of which CI runs only a few",
        package: Some("coffer"),
        paths: &["crates", "deploy", "docs", "examples", "peers", "README.md"],
    },
    Suite {
        arguments: "node",
        method: "kubelet and kube-scheduler 1.37.2, containerd 1.6.20",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "operator",
        method: "unmodified ESO 0.16.2 on Coffer's API server",
        package: Some("coffer"),
        paths: &["deploy", "peers", "crates/coffer/tests"],
    },
    Suite {
        arguments: "outages",
        method: "[rejected watches, resets, a restore and servers that move](docs/contributing/testing.md#outages), each with its time to recover",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "packages",
        method: "the archives, the images, `cargo install` and the crates; actionlint. [Other platforms](docs/start/install.md#macos-and-windows) have fewer checks",
        package: Some("coffer"),
        paths: &["deploy", "peers", ".dockerignore", ".github", "Dockerfile", "LICENSE", "README.md"],
    },
    Suite {
        arguments: "providers",
        method: "ESO and Coffer on the same mocks",
        package: Some("coffer"),
        paths: &["crates/providers/tests", "deploy", "peers", "crates/operator/tests/providers"],
    },
    Suite {
        arguments: "restart",
        method: "a wrong and a right password on the kubelet and containerd; Reloader 1.4.22 on the same workloads",
        package: Some("coffer"),
        paths: &["deploy", "peers", "docs/rotation"],
    },
    Suite {
        arguments: "rotate",
        method: "[each issuer on its real server](docs/contributing/testing.md#credential-rotation), under pods that log in, with kills and outages",
        package: Some("coffer"),
        paths: &["deploy", "peers", "docs/rotation", "examples"],
    },
    Suite {
        arguments: "seeds",
        method: "the random tests, with new seeds",
        package: Some("coffer"),
        paths: &["deploy", "crates", "peers/go/cel"],
    },
    Suite {
        arguments: "simulation",
        method: "the operator's controllers on stateful mocks, with foreign objects, edits, outages and kills",
        package: Some("coffer-operator"),
        paths: &["deploy", "crates/operator/tests/controllers"],
    },
    Suite {
        arguments: "switch",
        method: "ESO and Coffer take turns three times, with a hand-back, OpenBao and moto",
        package: Some("coffer"),
        paths: &["deploy", "peers", "crates/coffer/tests"],
    },
    Suite {
        arguments: "templates",
        method: "results recorded from the Go libraries",
        package: Some("coffer-providers"),
        paths: &[
            "peers/go/templates",
            "crates/lang/tests",
            "crates/providers/tests",
            "crates/template/tests",
        ],
    },
    Suite {
        arguments: "trace",
        method: "trace's verdicts and what containers hold, on kubelet 1.37.2 and containerd 1.6.20",
        package: Some("coffer"),
        paths: &["deploy", "peers"],
    },
    Suite {
        arguments: "upgrade",
        method: "key rotations, a pair and credentials that each baseline began, with its CRDs and RBAC rules",
        package: Some("coffer"),
        paths: &["deploy", "peers", "crates/coffer/tests", "docs/encryption"],
    },
    Suite {
        arguments: "vault",
        method: "Vault 2.0.1, with OpenLDAP and moto",
        package: Some("coffer-providers"),
        paths: &["crates/resolver/src/fields/crds.jsonl", "crates/providers/tests"],
    },
    Suite {
        arguments: "witnesses",
        method: "Barbican 23, goiardi 0.11.10, and twelve vendors' SDKs on the mocks",
        package: Some("coffer-providers"),
        paths: &["crates/resolver/src/fields/crds.jsonl", "peers", "crates/providers/tests"],
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::peers::root;
    use crate::tasks::Task;

    #[test]
    fn every_suite_has_an_entry_that_can_run() {
        let task = Task::command();
        let suites = task.find_subcommand("conformance").unwrap().get_subcommands().map(|it| it.get_name());
        let listed = SUITES.iter().map(|it| it.arguments.split(' ').next().unwrap());
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(suites));
        for Suite { arguments, paths, .. } in SUITES {
            assert!(
                Task::try_parse_from(
                    format!("xtask conformance {}", arguments.replace("PATH", "Cargo.toml")).split(' ')
                )
                .is_ok(),
                "{arguments}"
            );
            assert!(paths.iter().all(|path| root().join(path).exists()), "{paths:?}");
        }
    }

    #[test]
    fn a_part_of_a_suite_has_no_record() {
        for (arguments, expected) in [
            ("rotate", Some("rotate.json")),
            ("rotate faults", None),
            ("simulation --seeds 1", None),
            ("fuzz --minutes=5", Some("fuzz-minutes-5.json")),
            ("crds eso.json", Some("crds.json")),
        ] {
            assert_eq!(Suite::find(arguments).map(Suite::file_name).as_deref(), expected);
        }
    }

    #[test]
    fn the_weekly_workflow_runs_every_suite_that_needs_no_file() {
        let workflow = std::fs::read_to_string(root().join(".github/workflows/weekly.yml")).unwrap();
        let (_, matrix) = workflow.split_once("        suite:\n").unwrap();
        let listed = matrix.lines().map_while(|line| line.trim().strip_prefix("- "));
        let expected = SUITES.iter().filter(|it| !it.needs_file()).map(|it| it.arguments);
        assert_eq!(Vec::from_iter(listed), Vec::from_iter(expected));
    }
}
