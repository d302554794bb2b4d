//! Runs the short database rotation cases of the scripts in `peers/rotate`. `cargo xtask conformance rotate databases
//! accounts` runs all cases on all database servers.

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::path_with_peers;

use super::cluster::Cluster;

#[test]
fn two_logins_take_turns_and_no_other_is_changed() {
    run("database_login.py", &["postgres", "turns", "tenants", "rights"]);
}

#[test]
fn the_output_of_setup_takes_a_hand_made_secret_over() {
    run("database_login.py", &["postgres", "hand_made", "fixed_name"]);
}

#[test]
fn a_pod_keeps_its_login_and_an_emergency_ends_the_hand_made_one() {
    run("database_login.py", &["postgres", "running_pod", "leaked_hand_made"]);
}

#[test]
fn a_new_session_holds_its_login_on_postgresql() {
    run("database_login.py", &["postgres", "saved_login"]);
}

/// Runs a script against a new cluster. The first argument names the database server, and the others name cases.
fn run(script: &str, arguments: &[&str]) {
    let cluster = Cluster::start();
    let output = Command::new("python3")
        .arg("-B")
        .arg(pages::path("peers/rotate").join(script))
        .args(arguments)
        .env("PATH", path_with_peers())
        .env("KUBECONFIG", cluster.server.kubeconfig())
        .env("COFFER_BINARY", crate::quiet().get_program())
        .output()
        .expect("python3");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

/// CI rotates logins on PostgreSQL, and takes over MariaDB's accounts. operator/controllers has the rules.
mod long {
    use super::*;

    #[test]
    fn logins_outlast_holders_rebuilds_and_prunes() {
        run("database_login.py", &["postgres", "untraced", "held", "rebuilt", "pruned"]);
    }

    #[test]
    fn sessions_testify_on_mariadb() {
        run("database_login.py", &["mariadb", "saved_login", "bystanders", "without_process", "parsec"]);
    }

    #[test]
    fn two_passwords_of_an_account_take_turns() {
        run("accounts.py", &["mariadb", "slots"]);
    }
}
