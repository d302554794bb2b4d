//! `coffer kms-plugin`: its start-up errors, its socket and its health port.

use std::io::Write as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;

use coffer_kms_plugin::{LocalKeys, Plugin};
use coffer_sim::peers::{Process, free_port, request, run, until};
use coffer_sim::{SeededRandom, SimClock};
use tokio::io::AsyncReadExt as _;

use super::fixture::{Fixture, coffer};

const KEYS: &str = "one: QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE=\n";

fn write(path: &Path, content: &str, mode: u32) {
    std::fs::write(path, content).expect("written");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("own file");
}

#[test]
fn what_keeps_it_from_starting() {
    let fixture = Fixture::new();
    let at = fixture.path();
    write(&at.join("keys"), KEYS, 0o600);
    write(&at.join("open"), KEYS, 0o644);
    write(&at.join("broken"), "one: QUFB\n", 0o600);
    let socket = at.join("kms.sock");
    let listen = format!("--listen=unix://{}", socket.display());

    let check = |arguments: &[&str], code: i32, expected: &str| {
        let ran = run(coffer(at).arg("kms-plugin").args(arguments));
        assert_eq!((ran.code, ran.stdout.as_str()), (code, ""), "{arguments:?}: {}", ran.stderr);
        let text = ran.stderr.replace(&at.display().to_string(), "DIR");
        assert_eq!(text, expected, "{arguments:?}");
        assert!(!text.contains("QUFB"), "{text}");
    };

    // The key file is missing, readable by others, or malformed.
    let missing = "coffer: cannot read missing: No such file or directory (os error 2)\n  specify a readable file with ";
    check(&["--key-file=missing", &listen], 3, &format!("{missing}--key-file\n"));
    check(
        &["--key-file=open", &listen],
        1,
        "coffer: open contains keys but is accessible to other users (mode 0644)\n  type: chmod 600 open\n",
    );
    check(
        &["--key-file=broken", &listen],
        1,
        "coffer: broken: line 1: the key must be 32 bytes, got 3\n  its lines are NAME: BASE64, the first is the write key; generate a key with: openssl rand -base64 32\n",
    );

    // The address to listen on is invalid.
    check(
        &["--key-file=keys", "--listen=tcp://localhost:1"],
        2,
        "coffer: --listen: unsupported scheme \"tcp\" for remote KMS provider\n  write it as: --listen \
         unix:///run/coffer/kms.sock\n",
    );
    check(
        &["--key-file=keys", "--listen=unix:///@"],
        2,
        "coffer: --listen \"unix:///@\" has no path\n  write it as: --listen unix:///run/coffer/kms.sock\n",
    );

    // The flags of the transit engine are invalid.
    check(
        &["--transit-address=localhost", "--transit-key=k", "--transit-token-file=token", &listen],
        2,
        "coffer: --transit-address \"localhost\" is not a URL\n  write it as http://HOST:PORT or https://HOST:PORT\n",
    );
    check(
        &[
            "--transit-address=http://localhost:1",
            "--transit-key=../x",
            "--transit-token-file=token",
            &listen,
        ],
        2,
        "coffer: --transit-key \"../x\" is not a valid name\n  use only letters, digits, '-', '_', '.' and '/'\n",
    );
    check(
        &["--transit-address=http://localhost:1", "--transit-key=k", "--transit-token-file=missing", &listen],
        3,
        "coffer: cannot read missing: No such file or directory (os error 2)\n  set --transit-token-file to a readable file\n",
    );

    // The secret ID is empty or too large. The role ID has the largest allowed size.
    write(&at.join("empty"), "\n", 0o600);
    write(&at.join("largest"), &"a".repeat(16_384), 0o600);
    write(&at.join("large"), &"a".repeat(16_385), 0o600);
    for (file, problem) in
        [("empty", "contains no secret ID"), ("large", "is too large for a secret ID: at most 16384 bytes")]
    {
        let secret_id = format!("--transit-secret-id-file={file}");
        check(
            &[
                "--transit-address=http://localhost:1",
                "--transit-key=k",
                "--transit-role-id-file=largest",
                &secret_id,
                &listen,
            ],
            3,
            &format!(
                "coffer: {file} {problem}\n  set each of --transit-role-id-file and --transit-secret-id-file to a readable file\n"
            ),
        );
    }

    // The socket's path is taken by a listener or by a regular file.
    let in_use =
        "coffer: another plugin serves DIR/kms.sock\n  stop it, or specify another path with --listen\n";
    let other = UnixListener::bind(&socket).expect("can be bound");
    check(&["--key-file=keys", &listen], 1, in_use);
    let warning = "coffer: warning: --listen unix://runDIR/kms.sock means DIR/kms.sock; a whole path follows three slashes";
    check(&["--key-file=keys", &listen.replace("://", "://run")], 1, &format!("{warning}\n{in_use}"));
    drop(other);
    check(
        &["--key-file=keys", &format!("--listen=unix://{}/keys", at.display())],
        1,
        "coffer: DIR/keys already exists and is not a socket\n  specify another path with --listen\n",
    );
}

/// The plugin replaces a stale socket, restricts the new one to its owner, and removes it on exit.
#[test]
fn it_serves_until_it_is_asked_to_end() {
    let fixture = Fixture::new();
    let at = fixture.path();
    write(&at.join("keys"), KEYS, 0o600);
    let socket = at.join("kms.sock");
    drop(UnixListener::bind(&socket).expect("can be bound"));
    let listen = format!("--listen=unix://{}", socket.display());
    let start =
        |name: &str| Process::start(name, coffer(at).args(["kms-plugin", "--key-file=keys", &listen]), at);

    let mut first = start("first");
    first.wait_until(|| UnixStream::connect(&socket).is_ok());
    assert_eq!(socket.metadata().expect("is there").permissions().mode() & 0o777, 0o600);

    let mut second = start("second");
    assert_eq!(second.wait(), 1);
    assert!(second.log().contains("another plugin serves"), "{}", second.log());

    first.signal(rustix::process::Signal::TERM);
    assert_eq!(first.wait(), 0, "{}", first.log());
    assert!(!socket.exists());
    let log = first.log();
    assert!(
        log.contains("coffer: the KMS plugin serves unix://") && log.contains(" under key one."),
        "{log}"
    );
    assert!(!log.contains("QUFB"), "{log}");
}

#[test]
fn with_a_health_port_it_outlasts_its_backend_and_explains_an_old_servers_call() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    write(&at.join("id"), "CANARY", 0o600);
    let name = format!("coffer-test-{}", std::process::id());
    let [health, absent] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let line = format!(
        "kms-plugin -v --listen=unix:///@{name} --healthz-addr={health} --transit-address=http://{absent} \
         --transit-key=k --transit-role-id-file=id --transit-secret-id-file=id"
    );
    let mut plugin = Process::start("plugin", coffer(at).env("COFFER_LOG", "warn").args(line.split(' ')), at);

    let get = |path| request(&format!("http://{health}"), "GET", path, &[], "");
    plugin.wait_until(|| get("/healthz").is_some_and(|response| response.status == 200));
    assert_eq!(get("/readyz").expect("a response").status, 500);
    let second = run(coffer(at).args(line.split(' ')));
    assert!(second.code == 1 && second.stderr.contains("another plugin serves @"), "{second:?}");

    // The preface, empty SETTINGS, and HEADERS of a POST whose authority is an encoded path.
    let call = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x0b\x01\x04\0\0\0\x01\x83\x86\x84\x01\x06%2Fkms";
    let address = SocketAddr::from_abstract_name(name).expect("a short name");
    let mut stream = UnixStream::connect_addr(&address).expect("connected");
    stream.write_all(call).expect("sent");
    until("the remedy", || plugin.log().contains("1.29 to 1.31 needs an abstract socket").then_some(()));
    let metrics = get("/metrics").expect("a response").body;
    assert!(metrics.contains("coffer_kms_rejections_total{reason=\"malformed\"} 1"), "{metrics}");
    assert!(plugin.log().contains("login cannot be reached") && !plugin.log().contains("CANARY"));
}

#[tokio::test]
async fn only_the_allowed_uid_gets_a_response() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("keys");
    write(&file, KEYS, 0o600);
    let keys = Arc::new(LocalKeys::open(&file, Arc::new(SeededRandom::new(1))).expect("valid"));
    let own = rustix::process::geteuid().as_raw();
    for allowed in [own, own + 1] {
        let path = directory.path().join(allowed.to_string());
        let listener = tokio::net::UnixListener::bind(&path).expect("can be bound");
        let plugin = Plugin::new(keys.clone(), Arc::new(SimClock::default()), &Default::default());
        tokio::spawn(plugin.serve(listener, Some(allowed), Default::default()));

        // An HTTP/2 server sends its settings first.
        let mut stream = tokio::net::UnixStream::connect(path).await.expect("connected");
        assert_eq!(stream.read_u8().await.is_ok(), allowed == own);
    }
}
