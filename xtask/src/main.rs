//! The project's own tasks: `cargo xtask TASK`.

mod arrows;
mod bench;
mod binaries;
mod chart;
mod citations;
mod clippy;
mod cluster;
mod conformance;
mod control_plane;
mod crds;
mod deny;
mod dist;
mod files;
mod fuzz;
mod generate;
mod keys;
mod kubernetes;
mod lint;
mod node;
mod peers;
mod pki;
// A link to the file in coffer-sim: a dependency on that crate would build the store before any task could start.
mod port;
mod templates;
mod test;
mod trace;

use std::process::ExitCode;

use anyhow::Context as _;

const USAGE: &str = "\
Usage: cargo xtask TASK

Checks:
  test                   Run all checks and tests, installing the peers that they need
  test --quick           Run the checks and tests that need no peer
  test --only [FILTER ...]
                         Run only tests: all, or those whose CRATE/TARGET::NAME contains a filter
  check-arrows           Check crate dependencies and direct I/O against ARCHITECTURE.md
  check-docs             Check that the tests cited in Markdown pages exist
  deny                   Check the licences, versions and sources of dependencies against deny.toml
  lint                   Lint and type-check Python, Go and JavaScript
  generate [--check]     Regenerate the generated files, or fail if one is stale
  peers [NAME ...]       Install peers (default: those that the tests need)
  cluster [--coffer-server] [--coffer-node] [--node-config LINES] -- COMMAND
                         Run a command in a private cluster with containerd (needs root)
  fuzz [TARGET ...] [--seconds N]
                         Fuzz the named targets, or all, for N seconds each (default: 20)
  fuzz TARGET --input FILE
                         Replay one input

Packages:
  dist [--binary FILE] [--out DIRECTORY | --image-root DIRECTORY]
                         Build the archive and the container image, or only the image's files
  chart                  Render the Helm chart's plain manifests

Long suites:
  conformance packages [archive | image | install | crates ...]
                         Run the demo from the archive, the image (needs root) and cargo install; verify the crates
  conformance install    Install, upgrade and uninstall the chart on the upstream kubelet (needs root)
  conformance differential [FILTER ...]
                         Run the peer tests and their long variants against a live kube-apiserver
  conformance linearizability [--minutes N]
                         Check concurrent clients under faults for N minutes per engine (default: 5)
  conformance backup     Take 50 snapshots under write load and start a server from each
  conformance etcd       Run the store's suites on etcd 3.4, 3.5, 3.6 and 3.7
  conformance dr [simulation | coffer | kube-apiserver ...] [--seeds N] [--kubernetes VERSION]
                         Simulate the replicator with N seeds (10,000), and run the disaster-recovery runbooks
                         on each server; kube-apiserver (1.34) runs with its controllers and needs micromamba
  conformance upgrade    Finish rotations and a pair that commit df2d590 began; builds that commit unless
                         COFFER_RELEASED names its binary
  conformance vault      Run the provider suite on HashiCorp Vault, with LDAP and AWS logins; needs micromamba
  conformance kubernetes [--alone] [--json] [--focus EXPRESSION]
                         Run Kubernetes' API conformance tests; --alone omits kube-controller-manager,
                         and --json uses JSON instead of protobuf
  conformance coffer-node [kube-apiserver | coffer]
                         Run Kubernetes' tests of Secrets and service accounts on Coffer's node (needs root)
  conformance delivery [CASE ...]
                         Test Coffer's node with containerd, a private registry and failures (needs root)
  conformance node [--focus EXPRESSION]
                         Run the conformance tests for Secrets, projected volumes, service accounts and
                         webhooks with the upstream kubelet and kube-scheduler (needs root)
  conformance keys [simulation | migration | kube-apiserver ...] [--seeds N] [--kubernetes VERSION]
                         Simulate key rotation with N seeds (10,000), migrate 10,000 Secrets, and rotate the
                         keys of kube-apiserver (1.37 and 1.30); needs micromamba
  conformance clients [--changes N]
                         Run client-go and controller-runtime programs through N changes (default: 20000)
  conformance trace      Compare trace's verdicts with what containers hold on the upstream kubelet (needs root)
  conformance operator   Run the unmodified External Secrets Operator and its controller suite on Coffer
  conformance templates  Record the golden templates, regular expressions and gjson paths again, and test them
  conformance providers [NAME ...]
                         Run the External Secrets Operator and Coffer against the same mocks and compare
                         requests and results; needs user namespaces, unshare and ip
  conformance witnesses [NAME ...]
                         Test providers against third-party servers, and their mocks with vendors' SDKs
  conformance features   Check that each provider and generator compiles alone, without warnings
  conformance switch     Switch between the External Secrets Operator and Coffer three times; needs unshare and ip
  conformance simulation [--seeds N]
                         Run the operator among foreign objects, faults and kills with N seeds (default: 2000)
  conformance seeds      Run the random tests with new seeds
  conformance crds PATH  Compare the CRDs with upstream's, given as the output of `kubectl get crd -o json`
  conformance cel [--seconds N]
                         Compare random CEL expressions with upstream for N seconds (default: 60)
  conformance fuzz [--minutes N]
                         Fuzz every target for N minutes (default: 60)

Benchmarks:
  bench trip             Compare create, get, list, watch and memory with kube-apiserver on one etcd
  bench store            Compare writes, reads, memory and start-up time with kube-apiserver
  bench sync [KEYS ...]  Compare replication with etcdctl make-mirror (default: 20000 200000)
  bench node [PODS]      Compare write-to-file time and memory with the kubelet (default: 50; needs root)
  bench clients          Measure 1,000 watchers, server-side apply and memory per watch
  bench authorization [BINDINGS]
                         Compare a tenant's reads under 10,000 bindings and a cached webhook
  bench transform        Compare encryption and decryption with kube-apiserver's code
  bench template         Compare a whole template render with External Secrets' engine
  bench trace [SIZE ...] Compare trace -A with kubectl on SIZE Secrets and pods (default: 1000 10000)
  bench cel              Compare CEL compilation and evaluation with upstream; measure hostile rules
  bench admission        Compare writes under 50 policies and 64 match conditions with kube-apiserver
  bench operator [SIZE ...]
                         Compare the first sync of SIZE ExternalSecrets with ESO (default: 1000 10000)
  bench audit            Compare the audit of a 1 GiB snapshot with etcdutl
  bench demo             Measure the demo's memory and the time to its first file
  bench build            Time a cold build for `cargo quick`

COFFER_ESO=PATH makes conformance providers, conformance switch and bench operator run that binary of the
External Secrets Operator.
";

fn number(text: &str) -> anyhow::Result<u32> {
    text.parse().map_err(|_| anyhow::anyhow!("{text:?} is not a number"))
}

fn kubernetes_run(options: &[&str]) -> anyhow::Result<()> {
    let (mut group, mut content_type, mut focus) = (kubernetes::Group::Api, kubernetes::PROTOBUF, None);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match *option {
            "--alone" => group = kubernetes::Group::Alone,
            "--json" => content_type = kubernetes::JSON,
            "--focus" => focus = Some(*options.next().context("--focus needs an expression")?),
            other => anyhow::bail!("unknown option {other}"),
        }
    }
    kubernetes::conformance(group, content_type, focus)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match words.as_slice() {
        ["test"] => test::all(),
        ["test", "--quick"] => test::quick(),
        ["test", "--only", filters @ ..] => test::only(filters),
        ["check-arrows"] => arrows::check(),
        ["check-docs"] => citations::check(),
        ["lint"] => lint::check(),
        ["deny"] => deny::check(),
        ["generate"] => generate::write(),
        ["generate", "--check"] => generate::check(),
        ["peers", names @ ..] => peers::install(names),
        ["cluster", arguments @ ..] => cluster::task(arguments),
        ["fuzz", target, "--input", input] => fuzz::again(target, input),
        ["fuzz", names @ .., "--seconds", seconds] => {
            number(seconds).and_then(|seconds| fuzz::run(names, seconds))
        }
        ["fuzz", names @ ..] => fuzz::run(names, fuzz::SECONDS),
        ["dist", arguments @ ..] => dist::task(arguments),
        ["chart"] => chart::render(),
        ["conformance", "packages", parts @ ..] => dist::conformance(parts),
        ["conformance", "install"] => chart::conformance(),
        ["conformance", "linearizability"] => conformance::linearizability(5),
        ["conformance", "linearizability", "--minutes", minutes] => {
            number(minutes).and_then(conformance::linearizability)
        }
        ["conformance", "differential", filters @ ..] => test::live(filters),
        ["conformance", "vault"] => conformance::vault(),
        ["conformance", "backup"] => conformance::backup(),
        ["conformance", "etcd"] => conformance::etcd(),
        ["conformance", "dr", arguments @ ..] => keys::dr(arguments),
        ["conformance", "keys", arguments @ ..] => keys::rotation(arguments),
        ["conformance", "upgrade"] => keys::upgrade(),
        ["conformance", "clients"] => conformance::clients(20_000),
        ["conformance", "clients", "--changes", changes] => number(changes).and_then(conformance::clients),
        ["conformance", "kubernetes", options @ ..] => kubernetes_run(options),
        ["conformance", "node"] => node::conformance(None),
        ["conformance", "coffer-node", servers @ ..] => node::coffer_node(servers),
        ["conformance", "delivery", cases @ ..] => node::delivery(cases),
        ["conformance", "node", "--focus", focus] => node::conformance(Some(focus)),
        ["conformance", "operator"] => conformance::operator(),
        ["conformance", "trace"] => trace::conformance(),
        ["conformance", "templates"] => templates::conformance(),
        ["conformance", "providers", names @ ..] => conformance::providers(names),
        ["conformance", "witnesses", names @ ..] => conformance::witnesses(names),
        ["conformance", "features"] => conformance::features(),
        ["conformance", "switch"] => conformance::switch(),
        ["conformance", "simulation"] => conformance::simulation(2000),
        ["conformance", "simulation", "--seeds", seeds] => number(seeds).and_then(conformance::simulation),
        ["conformance", "seeds"] => conformance::seeds(),
        ["conformance", "crds", path] => crds::compare(path),
        ["conformance", "cel"] => conformance::cel(60),
        ["conformance", "cel", "--seconds", seconds] => number(seconds).and_then(conformance::cel),
        ["conformance", "fuzz"] => conformance::fuzz(60),
        ["conformance", "fuzz", "--minutes", minutes] => number(minutes).and_then(conformance::fuzz),
        ["bench", "trip"] => bench::trip(),
        ["bench", "store"] => bench::store(),
        ["bench", "sync", sizes @ ..] => bench::sync(sizes),
        ["bench", "node"] => node::bench(50),
        ["bench", "node", pods] => number(pods).and_then(node::bench),
        ["bench", "clients"] => bench::clients(),
        ["bench", "authorization"] => bench::authorization("10000"),
        ["bench", "authorization", bindings] => bench::authorization(bindings),
        ["bench", "transform"] => bench::transform(),
        ["bench", "admission"] => bench::admission(),
        ["bench", "template"] => templates::bench(),
        ["bench", "trace", sizes @ ..] => trace::bench(sizes),
        ["bench", "cel"] => bench::cel(),
        ["bench", "operator", sizes @ ..] => bench::operator(sizes),
        ["bench", "audit"] => bench::audit(),
        ["bench", "demo"] => bench::demo(),
        ["bench", "build"] => bench::build(),
        ["--help" | "-h" | "help"] => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
