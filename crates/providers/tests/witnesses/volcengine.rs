//! Volcengine's Python SDK against the mock.

use std::process::Command;

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::volcengine::Volcengine;
use coffer_sim::peers::{program, run};

#[test]
fn the_sdk_signs_and_reads_as_the_mock_expects() {
    let server = MockServer::http(Volcengine::default());
    server.mock().secrets.insert("db".to_owned(), vec!["old".to_owned(), "new".to_owned()]);
    let output = run(Command::new(program("volcengine-sdk"))
        .env_clear()
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_volcengine.py"))
        .arg(server.url().trim_start_matches("http://"))
        .args(Volcengine::KEY)
        .args([Volcengine::ROLE, Volcengine::OIDC_TOKEN]));
    assert_eq!(server.unknown(), [""; 0]);
    assert_eq!(output.stdout, "new\nold\n404\n401\nnew\n", "{}", output.stderr);
}
