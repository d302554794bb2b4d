//! Variables that have no effect, and what TLS errors advise.

use coffer_providers::client::ignored_variables;
use coffer_sim::mocks::{MockServer, Request, Response};
use serde_json::json;

use crate::world::{World, read, strings};

const SKIP_VERIFY: &str = "VAULT_SKIP_VERIFY is ignored (certificates are always verified; set caBundle or caProvider in the store)";

async fn error_of(world: &World, spec: serde_json::Value) -> String {
    read(&world.open("vault", &spec).await.unwrap(), "a/b", "").await.unwrap_err().to_string()
}

#[test]
fn ignored_variables_are_named_without_their_values() {
    let variables = strings(&[
        ("VAULT_SKIP_VERIFY", "true"),
        ("BAO_TOKEN", "canary"),
        ("KSM_SKIP_VERIFY", ""),
        ("VAULT_CACERT", "/ca.crt"),
        ("VAULT_SERVICE_HOST", "10.0.0.1"),
    ]);
    assert_eq!(ignored_variables(&variables), [SKIP_VERIFY, "BAO_TOKEN is ignored (set auth in the store)"]);
}

#[tokio::test]
async fn a_certificate_error_names_the_providers_ignored_variables() {
    let mut world = World::default();
    world.environment.variables =
        strings(&[("VAULT_SKIP_VERIFY", "true"), ("VAULT_ADDR", "a"), ("KSM_SKIP_VERIFY", "true")]);
    let server = MockServer::https(|_: &Request| Some(Response::new(200, "")));
    let error = error_of(&world, json!({"server": server.url()})).await;
    assert!(error.contains("invalid peer certificate") && error.ends_with(SKIP_VERIFY), "{error}");
    assert_eq!(error.matches("is ignored").count(), 1, "{error}");
}

#[cfg(feature = "peers")]
mod peers {
    use super::*;

    #[tokio::test]
    async fn a_server_that_renegotiates_gets_a_cause_and_a_way_around_it() {
        use std::io::{BufRead as _, BufReader, Write as _};
        use std::process::{Command, Stdio};

        use coffer_sim::peers::{Pki, free_port, program, until};

        let directory = tempfile::tempdir().unwrap();
        let pki = Pki::create(directory.path());
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(program("openssl"));
        command.args(["s_server", "-tls1_2", "-accept", &address]);
        command.arg("-cert").arg(pki.path("apiserver.crt")).arg("-key").arg(pki.path("apiserver.key"));
        let mut server =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let (mut input, output) = (server.stdin.take().unwrap(), server.stdout.take().unwrap());
        // As IIS does, the server asks for a client certificate after it has read the request.
        std::thread::spawn(move || {
            for _ in
                BufReader::new(output).lines().map_while(Result::ok).filter(|line| line.starts_with("GET "))
            {
                input.write_all(b"R\n").unwrap();
            }
        });
        until("openssl listens", || std::net::TcpStream::connect(&address).ok());
        let authority = std::fs::read_to_string(pki.path("ca.crt")).unwrap();
        let spec = json!({"server": format!("https://{address}"), "caBundle": authority});
        let error = error_of(&World::default(), spec).await;
        server.kill().unwrap();
        server.wait().unwrap();
        assert!(["renegotiation", "TLS proxy"].iter().all(|part| error.contains(part)), "{error}");
    }

    #[tokio::test]
    async fn a_server_with_only_cbc_or_p521_gets_a_cause_and_a_way_around_it() {
        use coffer_sim::peers::{Pki, Process, free_port, program};

        let directory = tempfile::tempdir().unwrap();
        let pki = Pki::create(directory.path());
        let authority = std::fs::read_to_string(pki.path("ca.crt")).unwrap();
        for options in ["-tls1_2 -cipher ECDHE-ECDSA-AES256-SHA", "-groups P-521"] {
            let address = format!("127.0.0.1:{}", free_port());
            let mut command = std::process::Command::new(program("openssl"));
            command.args(["s_server", "-www", "-accept", &address]).args(options.split(' '));
            command.arg("-cert").arg(pki.path("apiserver.crt")).arg("-key").arg(pki.path("apiserver.key"));
            let mut server = Process::start("openssl", &mut command, directory.path());
            server.wait_until(|| std::net::TcpStream::connect(&address).is_ok());
            let spec = json!({"server": format!("https://{address}"), "caBundle": authority});
            let error = error_of(&World::default(), spec).await;
            assert!(
                ["CBC", "P-521", "TLS proxy"].iter().all(|part| error.contains(part)),
                "{options}: {error}"
            );
        }
    }
}
