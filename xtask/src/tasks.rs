//! The command line: each task, its arguments and the function that runs it.

use std::num::NonZeroU32;

use clap::{Parser, Subcommand, ValueEnum};

use crate::cluster::Maker;
use crate::{
    arrows, bench, chart, citations, clippy, cluster, conformance, crds, deny, dist, envtest, fuzz, generate,
    gitops, keys, kms, kubernetes, lint, node, outages, peers, restart, rotate, site, suites, templates,
    test, trace,
};

const ESO: &str = "COFFER_ESO=PATH makes `conformance providers`, `conformance switch` and `bench operator` run \
    that binary of the External Secrets Operator.";

/// The project's own tasks
#[derive(Parser)]
#[command(bin_name = "cargo xtask", args_override_self = true, after_help = ESO)]
pub(crate) enum Task {
    /// Run the quick tests that need no peer, on the build of `cargo quick`
    Test {
        /// Also install the peers, and run their tests and all linters. Needs Python 3.15, apt and root
        #[arg(long)]
        peers: bool,
        /// Run only tests of both tiers: all, or those whose name contains FILTER or begins as CRATE/TARGET::NAME does
        #[arg(long, value_name = "FILTER", num_args = 0..)]
        only: Option<Vec<String>>,
        /// Build and run only the tests of one area, of both tiers
        #[arg(long, conflicts_with = "only")]
        area: Option<test::Area>,
    },
    /// Check crate dependencies and direct I/O against ARCHITECTURE.md
    CheckArrows,
    /// Check that the tests cited in Markdown pages exist
    CheckDocs,
    /// Check the licences, versions and sources of dependencies against deny.toml
    Deny,
    /// Lint and type-check Python, Go and JavaScript
    Lint,
    /// Lint Rust, on the build of `test --peers` and `test --only`
    Clippy,
    /// Regenerate the CRDs, the plain manifests, the generated pages, and the output of changed Go generators
    Generate {
        /// Fail if a file is stale instead of rewriting it
        #[arg(long)]
        check: bool,
        /// Run only the Go generators, which need upstream's sources
        #[arg(long)]
        upstream: bool,
    },
    /// Install peers
    Peers {
        /// Defaults to those that the tests need; --list prints all
        #[arg(allow_hyphen_values = true)]
        names: Vec<String>,
    },
    /// Run a command in a private cluster with containerd (needs root)
    Cluster(cluster::Arguments),
    /// Fuzz decoders, or replay one input
    Fuzz {
        /// Defaults to all
        targets: Vec<String>,
        /// How long each target runs
        #[arg(long, default_value_t = 20)]
        seconds: u32,
        /// Replay this file on one target
        #[arg(long, value_name = "FILE", requires = "targets", conflicts_with = "seconds")]
        input: Option<String>,
    },
    /// Build the archive and the container image
    Dist(dist::Arguments),
    /// Push the image and the chart of a release to a registry
    Publish(dist::Publication),
    /// Build the manual as a site with a search
    Site(site::Arguments),
    /// Regenerate only the Helm chart's plain manifests
    Chart,
    /// Run a long suite, and record its result
    #[command(after_help = ESO, arg_required_else_help = true, args_conflicts_with_subcommands = true)]
    Conformance {
        /// List the suites that have not passed on the present sources, and fail if there is one
        #[arg(long)]
        stale: bool,
        /// Run those suites. After an interruption, the same command continues with the unfinished one
        #[arg(long, requires = "stale")]
        run: bool,
        #[command(subcommand)]
        suite: Option<Conformance>,
    },
    /// Run a benchmark
    #[command(subcommand, after_help = ESO)]
    Bench(Bench),
}

#[derive(Subcommand)]
pub(crate) enum Conformance {
    /// Run the demo from the archives, the images (needs root) and cargo install; compile the clients and crates
    Packages {
        /// Defaults to all
        parts: Vec<dist::Part>,
    },
    /// Install, upgrade and uninstall the chart on the upstream kubelet (needs root)
    Install,
    /// Install the chart from a registry, and feed it with Flux, on the upstream kubelet (needs root)
    Gitops(gitops::Arguments),
    /// Encrypt a kubeadm node through the KMS plugin and OpenBao, and break both (needs root)
    Kms(kms::Arguments),
    /// Run the peer tests and their long variants against a live kube-apiserver
    Differential {
        /// Run only the tests whose CRATE/TARGET::NAME contains one of these
        filters: Vec<String>,
    },
    /// Run the tests that CI leaves out because it has shorter ones of their kind (needs root)
    Long {
        /// Run only the tests whose CRATE/TARGET::NAME contains one of these
        filters: Vec<String>,
    },
    /// Check concurrent clients under faults
    Linearizability {
        /// How long each engine runs
        #[arg(long, default_value_t = 5)]
        minutes: u32,
    },
    /// Take 50 snapshots under write load and start a server from each
    Backup,
    /// Run the store's suites on etcd 3.4, 3.5, 3.6 and 3.7
    Etcd,
    /// Run controller-runtime's own suites under envtest, on kube-apiserver and on Coffer
    Envtest,
    /// Simulate the replicator, and run the disaster-recovery runbooks on each server; kube-apiserver (1.34) runs
    /// with its controllers and needs micromamba
    Dr(keys::Choice<keys::DrPart>),
    /// Finish rotations and a pair that the last release began; builds it unless COFFER_RELEASED names a binary
    Upgrade,
    /// Run the provider suite on HashiCorp Vault, with LDAP and AWS logins; needs micromamba
    Vault,
    /// Run Kubernetes' API conformance tests
    Kubernetes {
        /// Omit kube-controller-manager
        #[arg(long)]
        alone: bool,
        /// Use JSON instead of protobuf
        #[arg(long)]
        json: bool,
        /// Run only the tests that match
        #[arg(long, value_name = "EXPRESSION", allow_hyphen_values = true)]
        focus: Option<String>,
    },
    /// Run Kubernetes' tests of Secrets and service accounts on Coffer's node (needs root)
    CofferNode {
        /// Defaults to both
        server: Option<Server>,
    },
    /// Test Coffer's node with containerd, a private registry and failures (needs root)
    Delivery {
        /// Defaults to all
        #[arg(allow_hyphen_values = true)]
        cases: Vec<String>,
    },
    /// Run the conformance tests for Secrets, projected volumes, service accounts and webhooks with the upstream
    /// kubelet and kube-scheduler (needs root)
    Node {
        /// Run only the tests that match
        #[arg(long, value_name = "EXPRESSION", allow_hyphen_values = true)]
        focus: Option<String>,
    },
    /// Simulate key rotation, migrate 10,000 Secrets, and rotate the keys of kube-apiserver (1.37 and 1.30); needs
    /// micromamba
    Keys(keys::Choice<keys::RotationPart>),
    /// Run client-go, controller-runtime and fabric8 programs; needs Maven and a JDK
    Clients {
        /// How many changes each program sees
        #[arg(long, default_value_t = 20_000)]
        changes: u32,
    },
    /// Compare trace's verdicts with what containers hold on the upstream kubelet (needs root)
    Trace,
    /// Roll a wrong and a right password on the upstream kubelet, and compare with Reloader (needs root)
    Restart {
        /// Run only this part
        part: Option<restart::Part>,
    },
    /// Rotate PostgreSQL users from OpenBao under pods that log in, on the upstream kubelet (needs root)
    Rotate(rotate::Arguments),
    /// Break the links to real servers, and print the time that each recovery takes (needs root)
    Outages(outages::Arguments),
    /// Run the unmodified External Secrets Operator and its controller suite on Coffer
    Operator,
    /// Record the golden templates, regular expressions and gjson paths again, and test them
    Templates,
    /// Run the External Secrets Operator and Coffer against the same mocks and compare requests and results; needs
    /// user namespaces, unshare and ip
    Providers {
        /// Defaults to all
        #[arg(allow_hyphen_values = true)]
        names: Vec<String>,
    },
    /// Test providers against third-party servers, and their mocks with vendors' SDKs (needs micromamba)
    Witnesses {
        /// Defaults to all
        names: Vec<String>,
    },
    /// Check that each provider and generator compiles alone, without warnings
    Features,
    /// Switch between the External Secrets Operator and Coffer three times; needs unshare and ip
    Switch,
    /// Delete and restore ExternalSecrets beside upstream's garbage collector (1.34); needs micromamba
    Collector,
    /// Run the operator among foreign objects, faults and kills
    Simulation {
        /// How many seeds run
        #[arg(long, default_value_t = 2000)]
        seeds: u32,
    },
    /// Run the random tests with new seeds
    Seeds,
    /// Compare the CRDs with upstream's
    Crds {
        /// The output of `kubectl get crd -o json`
        #[arg(value_parser = existing_file)]
        path: String,
    },
    /// Compare random CEL expressions with upstream
    Cel {
        /// How long the comparison runs
        #[arg(long, default_value_t = 60)]
        seconds: u32,
    },
    /// Fuzz every target
    Fuzz {
        /// How long each target runs
        #[arg(long, default_value_t = 60)]
        minutes: u32,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Server {
    KubeApiserver,
    Coffer,
}

#[derive(Subcommand)]
pub(crate) enum Bench {
    /// Compare create, get, list, watch and memory with kube-apiserver on one etcd
    Trip,
    /// Compare writes, reads, memory and start-up time with kube-apiserver
    Store,
    /// Compare the start, the memory and a test suite under envtest with kube-apiserver
    Envtest,
    /// Compare replication with etcdctl make-mirror
    Sync {
        /// Numbers of keys; defaults to 20000 and 200000
        sizes: Vec<NonZeroU32>,
    },
    /// Compare write-to-file time and memory with the kubelet (needs root)
    Node {
        /// The number of pods
        #[arg(default_value_t = 50)]
        pods: u32,
    },
    /// Measure 1,000 watchers, server-side apply and memory per watch
    Clients,
    /// Compare reads and writes of custom resources with kube-apiserver and with Secrets
    Custom {
        /// The number of ExternalSecrets; Coffer is also measured with ten times as many
        #[arg(default_value = "10000")]
        objects: NonZeroU32,
    },
    /// Compare every verb, subresource, document and controller, at two sizes
    Width {
        /// The seed of the generated objects
        #[arg(default_value = "1")]
        seed: NonZeroU32,
    },
    /// Compare a tenant's reads under many bindings and a cached webhook
    Authorization {
        /// The number of bindings
        #[arg(default_value = "10000")]
        bindings: NonZeroU32,
    },
    /// Compare encryption and decryption with kube-apiserver's code
    Transform,
    /// Compare a whole template render with External Secrets' engine
    Template,
    /// Measure eight concurrent rotations beside 60 Secrets of 700 kB, and 20 and 200 database logins
    Rotations,
    /// Compare trace -A with kubectl; measure the search by value and the monitor
    Trace {
        /// Numbers of Secrets and pods; defaults to 1000 and 10000
        sizes: Vec<NonZeroU32>,
    },
    /// Count the instructions of a trace of 500 and of 5,000 keys (needs valgrind)
    TraceKeys,
    /// Compare the cost of automatic restarts with Reloader's (needs root)
    Restart {
        /// Numbers of Secrets, with as many ConfigMaps and a fifth as many workloads; defaults to 1000 and 10000
        sizes: Vec<NonZeroU32>,
    },
    /// Compare CEL compilation and evaluation with upstream; measure hostile rules
    Cel,
    /// Compare writes under 50 policies and 64 match conditions with kube-apiserver
    Admission,
    /// Compare the first sync of ExternalSecrets with ESO
    Operator {
        /// Numbers of ExternalSecrets; defaults to 1000 and 10000
        sizes: Vec<NonZeroU32>,
    },
    /// Compare the audit of a 1 GiB snapshot with etcdutl
    Audit,
    /// Time `coffer check -f` on 10,000 manifests
    Check,
    /// Measure the demo's memory and the time to its first file
    Demo,
    /// Time a cold build for `cargo quick`
    Build,
}

impl Task {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Test { only: Some(filters), .. } => test::only(&borrow(&filters)),
            Self::Test { area: Some(area), .. } => test::only(&area.filters()),
            Self::Test { peers: true, .. } => test::with_peers(),
            Self::Test { .. } => test::without_peers(),
            Self::CheckArrows => arrows::check(),
            Self::CheckDocs => citations::check(),
            Self::Deny => deny::check(),
            Self::Clippy => clippy::check(),
            Self::Lint => lint::check(),
            Self::Generate { check, upstream } => match (check, upstream) {
                (false, false) => generate::write(),
                (true, false) => generate::check(),
                (false, true) => generate::upstream::write(),
                (true, true) => generate::upstream::check(),
            },
            Self::Peers { names } => peers::install(&borrow(&names)),
            Self::Cluster(arguments) => cluster::task(&arguments),
            Self::Fuzz { targets, seconds, input } => match (targets.as_slice(), input) {
                (_, None) => fuzz::run(&borrow(&targets), seconds),
                ([target], Some(input)) => fuzz::again(target, &input),
                (_, Some(_)) => anyhow::bail!("--input needs exactly one target"),
            },
            Self::Dist(arguments) => dist::task(arguments),
            Self::Publish(publication) => dist::publish(&publication),
            Self::Site(arguments) => site::task(&arguments),
            Self::Chart => chart::render(),
            Self::Conformance { suite: Some(suite), .. } => suites::record(|| suite.run()),
            Self::Conformance { run: true, .. } => suites::run_stale(),
            Self::Conformance { .. } => suites::list_stale(),
            Self::Bench(benchmark) => benchmark.run(),
        }
    }
}

impl Conformance {
    fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Packages { parts } => dist::conformance(&parts),
            Self::Install => chart::conformance(),
            Self::Kms(arguments) => kms::conformance(&arguments),
            Self::Gitops(arguments) => gitops::conformance(&arguments),
            Self::Differential { filters } => test::live(&borrow(&filters)),
            Self::Long { filters } => test::long(&borrow(&filters)),
            Self::Linearizability { minutes } => conformance::linearizability(minutes),
            Self::Backup => conformance::backup(),
            Self::Envtest => envtest::conformance(),
            Self::Etcd => conformance::etcd(),
            Self::Dr(choice) => keys::dr(&choice),
            Self::Upgrade => keys::upgrade(),
            Self::Vault => conformance::vault(),
            Self::Kubernetes { alone, json, focus } => kubernetes::conformance(
                if alone { kubernetes::Group::Alone } else { kubernetes::Group::Api },
                if json { kubernetes::JSON } else { kubernetes::PROTOBUF },
                focus.as_deref(),
            ),
            Self::CofferNode { server } => node::coffer_node(match server {
                None => &[Maker::Upstream, Maker::Coffer],
                Some(Server::KubeApiserver) => &[Maker::Upstream],
                Some(Server::Coffer) => &[Maker::Coffer],
            }),
            Self::Delivery { cases } => node::delivery(&borrow(&cases)),
            Self::Node { focus } => node::conformance(focus.as_deref()),
            Self::Keys(choice) => keys::rotation(&choice),
            Self::Clients { changes } => conformance::clients(changes),
            Self::Trace => trace::conformance(),
            Self::Restart { part } => restart::conformance(part),
            Self::Outages(arguments) => outages::conformance(&arguments),
            Self::Rotate(arguments) => rotate::conformance(&arguments),
            Self::Operator => conformance::operator(),
            Self::Templates => templates::conformance(),
            Self::Providers { names } => conformance::providers(&borrow(&names)),
            Self::Witnesses { names } => conformance::witnesses(&borrow(&names)),
            Self::Features => conformance::features(),
            Self::Collector => conformance::collector(),
            Self::Switch => conformance::switch(),
            Self::Simulation { seeds } => conformance::simulation(seeds),
            Self::Seeds => conformance::seeds(),
            Self::Crds { path } => crds::compare(&path),
            Self::Cel { seconds } => conformance::cel(seconds),
            Self::Fuzz { minutes } => conformance::fuzz(minutes),
        }
    }
}

impl Bench {
    fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Trip => bench::trip(),
            Self::Envtest => envtest::bench(),
            Self::Store => bench::store(),
            Self::Sync { sizes } => bench::sync(&sizes),
            Self::Node { pods } => node::bench(pods),
            Self::Clients => bench::clients(),
            Self::Custom { objects } => bench::custom(objects),
            Self::Width { seed } => bench::width(seed),
            Self::Authorization { bindings } => bench::authorization(bindings),
            Self::Transform => bench::transform(),
            Self::Template => templates::bench(),
            Self::Rotations => trace::bench_rotations(),
            Self::Trace { sizes } => trace::bench(&sizes),
            Self::Restart { sizes } => restart::bench(&sizes),
            Self::TraceKeys => trace::bench_keys(),
            Self::Cel => bench::cel(),
            Self::Admission => bench::admission(),
            Self::Operator { sizes } => bench::operator(&sizes),
            Self::Audit => bench::audit(),
            Self::Check => bench::check(),
            Self::Demo => bench::demo(),
            Self::Build => bench::build(),
        }
    }
}

/// A mistyped path is wrong usage, and must not be recorded as a failure of its suite.
fn existing_file(path: &str) -> std::io::Result<String> {
    std::fs::metadata(path).map(|_| path.to_owned())
}

fn borrow(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parse(line: &str) -> Result<Task, ErrorKind> {
        Task::try_parse_from(["xtask"].into_iter().chain(line.split_whitespace()))
            .map_err(|error| error.kind())
    }

    #[test]
    fn the_docs_and_scripts_name_only_existing_tasks_and_options() {
        let mut files = crate::files::with_extension("md").unwrap();
        files.extend([".ci/run", "Dockerfile"].map(|file| peers::root().join(file)));
        let mut found = 0;
        for file in files {
            for rest in std::fs::read_to_string(&file).unwrap().split("cargo xtask ").skip(1) {
                let line = rest.split(['`', '#', '\n', '&', '|', '<']).next().unwrap();
                let line = line.trim_end().trim_end_matches("-->");
                // These stand for any benchmark or suite.
                if !matches!(line, "bench NAME" | "conformance SUITE") {
                    // A sentence may name an option without its value.
                    let is_unknown =
                        matches!(parse(line), Err(ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument));
                    assert!(!is_unknown, "{}: {line}", file.display());
                    found += 1;
                }
            }
        }
        assert_ne!(found, 0);
    }

    #[test]
    fn options_for_other_programs_are_passed_on() {
        assert!(matches!(parse("peers --list"), Ok(Task::Peers { names }) if names == ["--list"]));
        assert!(matches!(
            parse("conformance providers aws --nocapture"),
            Ok(Task::Conformance { suite: Some(Conformance::Providers { names }), .. }) if names == ["aws", "--nocapture"]
        ));
    }

    #[test]
    fn only_without_a_filter_still_omits_the_checks() {
        assert!(matches!(parse("test"), Ok(Task::Test { only: None, .. })));
        assert!(
            matches!(parse("test --only"), Ok(Task::Test { only: Some(filters), .. }) if filters.is_empty())
        );
    }

    #[test]
    fn wrong_arguments_are_rejected() {
        for (line, expected) in [
            ("cluster --coffer-node --", ErrorKind::MissingRequiredArgument),
            ("fuzz --input file", ErrorKind::MissingRequiredArgument),
            ("dist --out a --image-root b", ErrorKind::ArgumentConflict),
            ("conformance packages tarball", ErrorKind::InvalidValue),
            ("conformance dr migration", ErrorKind::InvalidValue),
            ("conformance keys --kubernetes 1.2", ErrorKind::InvalidValue),
            ("conformance keys --seeds many", ErrorKind::ValueValidation),
            ("conformance --run", ErrorKind::MissingRequiredArgument),
            ("conformance --stale backup", ErrorKind::ArgumentConflict),
            ("conformance crds missing.json", ErrorKind::ValueValidation),
            ("bench sync 0", ErrorKind::ValueValidation),
        ] {
            assert_eq!(parse(line).err(), Some(expected), "{line}");
        }
    }
}
