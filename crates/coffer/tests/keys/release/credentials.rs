//! This version takes over the logins, keys, tokens and leases that `peers/release/credentials.py` recorded.
//!
//! The checks are in `peers/release/resume.py`, which shares its servers with the recorder.
//! The tests whose names begin with `every_` are too slow for CI, so the suite `upgrade` runs them.

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::program;
use serde::de::IgnoredAny;

use super::unpack;

/// The sample has each issuer and each state at least once.
#[test]
fn a_sample_of_credentials_stays_and_its_rotations_finish() {
    take_over("23e8d210-credentials-sample");
}

fn take_over(archive: &str) {
    let (directory, IgnoredAny) = unpack(archive);
    let [kubectl, ..] = ["kubectl", "psql", "mariadb"].map(program);
    let peers = kubectl.parent().expect("a directory");
    let path = format!("{}:{}", peers.display(), std::env::var("PATH").expect("PATH"));

    let output = Command::new("python3")
        .arg("-B")
        .arg(pages::path("peers/release/resume.py"))
        .arg(crate::quiet().get_program())
        .args([peers, directory.path()])
        .env("PATH", path)
        .output()
        .expect("Python starts");

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

/// CI takes over each issuer and each state of the latest release once.
mod long {
    use super::*;

    #[test]
    fn every_sampled_credential_of_0_1_1_stays_too() {
        take_over("9e0fa4e8-credentials-sample");
    }

    #[test]
    fn every_credential_of_db8ef8e2_stays_and_its_rotation_finishes() {
        take_over("db8ef8e2-credentials");
    }

    #[test]
    fn every_credential_of_12a8b946_stays_and_its_rotation_finishes() {
        take_over("12a8b946-credentials");
    }
}
