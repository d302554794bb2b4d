//! This version goes on following the KMS that `peers/release/kms.py` recorded.

use coffer_sim::peers::{Process, until};
use serde::Deserialize;
use serde_json::Value;

use super::{Release, contains, unpack};

#[derive(Deserialize)]
struct Recorded {
    status: Value,
    history: Vec<Value>,
}

#[test]
fn the_key_ids_and_their_history_continue_with_the_next_key() {
    let (directory, recorded) = unpack::<Recorded>("ce552992-kms");
    let release = Release { directory, key_commands: &[] };
    let path = |name: &str| release.directory.path().join(name);
    let keys = std::fs::read_to_string(path("kms-keys")).expect("the keys");
    std::fs::write(path("kms-keys"), format!("three: {}=\n{keys}", "A".repeat(43))).expect("written");
    let mut plugin =
        release.command("kms-plugin --key-file=kms-keys --listen=unix:///proc/self/cwd/kms.sock");
    let _plugin = Process::start("plugin", &mut plugin, release.directory.path());
    until("the plugin", || path("kms.sock").exists().then_some(()));
    let _server = release.start();

    let json = |line: &str| serde_json::from_str::<Value>(&release.run(line).stdout).unwrap_or_default();
    let ids = |status: &Value, usage: &str| {
        let keys = status["kms"]["keys"].as_array().into_iter().flatten();
        Vec::from_iter(keys.filter(|key| key["usage"] == usage).map(|key| key["keyId"].clone()))
    };
    let earlier = [ids(&recorded.status, "Write"), ids(&recorded.status, "Unneeded")].concat();
    assert_eq!(earlier.len(), 2, "{}", recorded.status);
    until("both earlier key IDs to be unneeded", || {
        let unneeded = ids(&json("keys status --wait -o json"), "Unneeded");
        earlier.iter().all(|id| unneeded.contains(id)).then_some(())
    });

    let history = json("keys history -o json");
    let history = history.as_array().expect("a list");
    assert!(recorded.history.len() < history.len(), "{history:?}");
    assert!(history.iter().zip(&recorded.history).all(|(new, old)| contains(new, old)), "{history:?}");
    assert!(release.get("/api/v1/namespaces/default/secrets/db").contains("cmVjb3JkZWQ="));
}
