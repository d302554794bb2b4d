//! Decides which tests run, and in what order.

use std::process::Command;

use super::runner::Job;
use crate::binaries::{self, Binary};

/// Tests by binary (`folder/target`) and the start of their name.
type Selection = &'static [(&'static str, &'static str)];

/// Tests outside the `peers` binaries that need a peer, Python or root.
const WITH_PEERS: Selection = &[
    ("control-plane/coffer_control_plane", "watched_file::tests::k13_a_file_replaced_behind_"),
    ("providers/behaviour", "cloud::"),
    ("providers/behaviour", "kubernetes::"),
    ("providers/behaviour", "local_generators::openssh_"),
    ("providers/behaviour", "tls_advice::a_server_that_renegotiates_"),
    ("providers/behaviour", "tls_advice::a_server_with_only_cbc_"),
    ("providers/behaviour", "vault::"),
    ("providers/behaviour", "vault_requests::an_empty_auth_namespace_"),
    ("xtask/xtask", "peers::"),
];

/// The peers' cache of all other tests, so that one that lacks its entry fails on every machine.
const NO_PEERS: &str = "/nonexistent/add-this-test-to-WITH_PEERS-in-xtask";

/// Tests that mostly wait for a peer's timer. They start first and take no worker.
const WAITING: Selection = &[
    // kube-apiserver reads its encryption configuration once a minute.
    ("coffer/peers", "reload::k7_"),
    // Servers cache the status of a KMS plugin for 20 seconds.
    ("coffer/peers", "kms::a_stock_apiserver_uses_our_plugin"),
    ("coffer/peers", "kms::coffer_uses_an_independent_plugin"),
    // Webhooks time out and are retried, and so is a failed issuer.
    ("coffer/peers", "access::authorizers::webhooks_have_"),
    ("coffer/peers", "access::reload::issuers_change_"),
    // Clients retry until their deadline while etcd or the plugin's backend is down.
    ("coffer/peers", "canary::faults::a_lost_etcd_"),
    ("coffer/peers", "kms::field_case_k43_"),
    // The page polls, and waits for outages to end.
    ("coffer/peers", "console::"),
    // A crashing pod has 30 seconds to recover.
    ("coffer/peers", "restart::"),
    // etcd's leases expire in real time.
    ("store/peers", "promises::leases_end_their_keys_when_their_time_is_over"),
    ("store/peers", "registry_store::write::create_with_ttl"),
    ("store/peers", "registry_store::unready::guaranteed_update_with_ttl"),
];

/// Long variants of tests that the gate has. Only `cargo xtask conformance differential` runs them.
const LONG: Selection = &[
    // store/it runs the same tests on the same engine, with fewer rounds.
    ("store/peers", "kv::crash::"),
    ("store/peers", "kv::kill::"),
    ("store/peers", "linearizability::"),
    // The gate has aesgcm, and crypto/peers checks every cipher against upstream's code.
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_identity"),
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_aescbc"),
    ("coffer/peers", "interchange::each_reads_what_the_other_wrote_secretbox"),
    // The gate has every kind in protobuf, and a migration from other encodings.
    ("coffer/peers", "stored_forms::every_kind_is_stored_as_upstream_stores_it_in_json"),
    ("coffer/peers", "stored_forms::every_kind_is_stored_as_upstream_stores_it_in_yaml"),
    // The gate has this scenario on Coffer, and migrates through kube-apiserver in reload::k7.
    ("coffer/peers", "migrate::through_a_stock_server"),
    // The gate audits another snapshot of kube-apiserver's data.
    ("coffer/peers", "audit::k41_"),
    // The gate runs the same code with 10 swaps.
    ("coffer/peers", "access::reload::fifty_swaps_"),
    // operator/field checks what the operator requests and keeps of other Secrets.
    ("coffer/peers", "memory::"),
    // operator/field checks each limit, cancellation and undecodable objects.
    ("coffer/peers", "isolation::"),
];

/// Tests that only `cargo xtask conformance dr` and `upgrade` run. Most need peers that only those install.
const OWN_TASK: Selection = &[
    ("coffer/peers", "dr::members::"),
    ("coffer/peers", "dr::rollouts::"),
    ("coffer/peers", "dr::upgrade::"),
    ("coffer/peers", "dr::volumes::"),
];

/// Tests at a time in each binary. Many wait for a server, so this exceeds a worker's one core.
const THREADS: usize = 4;
/// It takes longer than all others together. One more thread keeps it from running alone at the end.
const LONGEST: &str = "coffer/peers";

/// Which tests run.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tier {
    /// Those that need no peer.
    Quick,
    /// All except [`LONG`].
    Gate,
    /// All that need a peer, without recordings.
    Live,
}

/// Compiles the tests. With filters, only those run whose `folder/target::name` contains one.
pub(super) fn jobs(tier: Tier, filters: &[&str]) -> anyhow::Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for binary in build(tier)? {
        let mut tests = binary.tests()?;
        let mut waiting = take(&mut tests, &binary.name, WAITING)?;
        for test in take(&mut tests, &binary.name, OWN_TASK)? {
            eprintln!("xtask: left to `conformance dr` or `upgrade`: {}::{test}", binary.name);
        }
        if tier == Tier::Gate {
            for test in take(&mut tests, &binary.name, LONG)? {
                eprintln!("xtask: left to `conformance differential`: {}::{test}", binary.name);
            }
        }
        let mut with_peers = take(&mut tests, &binary.name, WITH_PEERS)?;
        if tier == Tier::Quick {
            with_peers.clear();
        }
        for (tests, waits, needs_peers) in [
            (&mut waiting, true, true),
            (&mut with_peers, false, true),
            (&mut tests, false, binary.needs_peers()),
        ] {
            tests.retain(|test| {
                let name = format!("{}::{test}", binary.name);
                filters.is_empty() || filters.iter().any(|filter| name.contains(filter))
            });
            if !tests.is_empty() {
                let mut command = command(&binary, tier, tests, waits)?;
                command.envs((!needs_peers).then_some(("COFFER_PEERS", NO_PEERS)));
                jobs.push(Job { name: binary.name.clone(), command, waits, needs_peers });
            }
        }
    }
    Ok(jobs)
}

fn build(tier: Tier) -> anyhow::Result<Vec<Binary>> {
    let mut binaries = binaries::build(&["--all-features"])?;
    binaries.retain(|binary| match tier {
        Tier::Quick => !binary.needs_peers(),
        Tier::Gate => true,
        Tier::Live => binary.needs_peers(),
    });
    // The longest start first, so that none runs alone at the end.
    binaries.sort_by_key(|binary| (!binary.needs_peers(), binary.name.clone()));
    Ok(binaries)
}

/// Removes the selected tests and returns them. An entry that selects nothing is an error.
fn take(tests: &mut Vec<String>, binary: &str, selection: Selection) -> anyhow::Result<Vec<String>> {
    let mut taken = Vec::new();
    for (_, prefix) in selection.iter().filter(|(name, _)| *name == binary) {
        let before = taken.len();
        taken.extend(tests.extract_if(.., |test| test.starts_with(prefix)));
        anyhow::ensure!(before < taken.len(), "{binary} has no test {prefix}; update {}", file!());
    }
    Ok(taken)
}

fn command(binary: &Binary, tier: Tier, tests: &[String], waits: bool) -> anyhow::Result<Command> {
    let threads = match (waits, binary.name.as_str()) {
        (true, _) => tests.len(),
        (false, LONGEST) => THREADS + 1,
        (false, _) => THREADS,
    };
    let mut command = binary.command()?;
    command
        .args([&format!("--test-threads={threads}"), "--exact"])
        .args(tests)
        .envs((tier == Tier::Live).then_some(("COFFER_LIVE", "1")));
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_takes_only_its_own_tests_and_must_match() {
        let selection = &[("a/peers", "kv::"), ("b/peers", "watch::")];
        let mut tests = ["kv::one", "watch::kv::two"].map(str::to_owned).to_vec();
        assert_eq!(take(&mut tests, "a/peers", selection).unwrap(), ["kv::one"]);
        assert_eq!(tests, ["watch::kv::two"]);
        assert!(take(&mut tests, "a/peers", selection).is_err());
    }
}
