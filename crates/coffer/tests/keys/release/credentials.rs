//! This version takes over the logins, keys, tokens and leases that `peers/release/credentials.py` recorded.
//!
//! The checks are in `peers/release/resume.py`, which shares its servers with the recorder.
//! The suite `upgrade` also runs the long tests.

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::program;
use serde::de::IgnoredAny;

use super::unpack;

/// The sample has each issuer and each state at least once.
#[test]
fn a_sample_of_credentials_stays_and_its_rotations_finish() {
    take_over("ce552992-credentials-sample");
}

#[test]
fn a_change_in_place_numbered_copies_and_the_lease_of_a_command_continue() {
    resume("resume_interrupted.py", "ce552992-interrupted");
}

fn take_over(archive: &str) {
    resume("resume.py", archive);
}

fn resume(script: &str, archive: &str) {
    let (directory, IgnoredAny) = unpack(archive);
    let [kubectl, ..] = ["kubectl", "psql", "mariadb"].map(program);
    let peers = kubectl.parent().expect("a directory");
    let path = format!("{}:{}", peers.display(), std::env::var("PATH").expect("PATH"));

    let output = Command::new("python3")
        .arg("-B")
        .arg(pages::path("peers/release").join(script))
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
    fn every_sampled_credential_of_0_1_2_stays_too() {
        take_over("23e8d210-credentials-sample");
    }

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
