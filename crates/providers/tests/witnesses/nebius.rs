//! Nebius's Python SDK against the mock.

use std::process::Command;

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::nebius::Nebius;
use coffer_sim::peers::{program, run};

#[test]
fn the_sdk_logs_in_and_reads_payloads() {
    let server = MockServer::https(Nebius::default());
    let versions = [b"old".to_vec(), vec![0xff]].map(|value| [("password".to_owned(), value)].into());
    server.mock().secrets.insert("db".to_owned(), versions.into());
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("ca.pem"), server.ca_pem()).unwrap();
    std::fs::write(directory.path().join("credentials.json"), Nebius::credentials("key")).unwrap();
    let output = run(Command::new(program("nebius-sdk"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_nebius.py"))
        .args([server.url().trim_start_matches("https://"), "ca.pem", "credentials.json"])
        .current_dir(directory.path())
        .env_clear());
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert!(!server.mock().sessions.is_empty());
    assert_eq!(server.unknown(), [""; 0]);
}
