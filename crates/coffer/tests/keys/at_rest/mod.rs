//! Stored data: what audit and inspect read, backups, and servers that outlive their keys and certificates.

mod backup;
mod files;
mod servers;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_config::encryption::{Reload, Transformers, parse};
use coffer_sim::SeededRandom;
use coffer_sim::peers::{Output, program, run};
use serde_json::{Value, json};

/// The value of every Secret in these tests.
const PASSWORD: &str = "correct-horse-battery-staple";
/// Key names as k3s generates them, each with the byte that its key repeats.
const OLD: (&str, u8) = ("aescbckey-2026-03-01T10:05:00Z", 1);
const NEW: (&str, u8) = ("aescbckey-2026-03-01T10:40:00Z", 2);

/// Runs a shell line in `directory`, with `coffer` and the peers on the path. No output may contain the
/// password, a digest or a control character.
#[track_caller]
fn sh(directory: &Path, line: &str) -> Output {
    let folders = [
        Path::new(env!("CARGO_BIN_EXE_coffer")),
        &program("etcdctl"),
        Path::new("/usr/bin/sh"),
        Path::new("/bin/sh"),
    ]
    .map(|program| program.parent().expect("a folder").to_owned());
    let path = std::env::join_paths(folders).expect("a search path");
    let output =
        run(Command::new("bash").args(["-ec", line]).current_dir(directory).env_clear().env("PATH", path));
    let text = format!("{}{}", output.stdout, output.stderr);
    coffer_sim::marks::Mark::new(PASSWORD).assert_absent(line, &text);
    assert!(
        !text.contains(|character: char| character.is_control() && character != '\n'),
        "{line}: {text:?}"
    );
    assert!(!text.as_bytes().windows(16).any(|run| run.iter().all(u8::is_ascii_hexdigit)), "{line}: {text}");
    output
}

/// Runs each line and compares its exit code and a part of its output, ignoring the width of columns.
#[track_caller]
fn check(directory: &Path, cases: &[(&str, i32, &str)]) {
    let mut mismatches = String::new();
    for (line, code, part) in cases {
        let output = sh(directory, line);
        let text = output.stdout + &output.stderr;
        if output.code != *code || !Vec::from_iter(text.split_whitespace()).join(" ").contains(part) {
            mismatches += &format!("$ {line}\nexpected {code} and {part:?}, got {}:\n{text}\n", output.code);
        }
    }
    assert!(mismatches.is_empty(), "{mismatches}");
}

/// An EncryptionConfiguration with aescbc keys, if any, and then identity.
fn config(resource: &str, keys: &[(&str, u8)]) -> String {
    let key = |(name, byte): &(&str, u8)| json!({"aescbc": {"keys": [{"name": name, "secret": STANDARD.encode([*byte; 32])}]}});
    let providers: Vec<Value> = keys.iter().map(key).chain([json!({"identity": {}})]).collect();
    let rules = json!([{"resources": [resource], "providers": providers}]);
    json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules})
        .to_string()
}

fn object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": {"password": STANDARD.encode(PASSWORD)}})
}

/// The bytes that a server with these keys would store for `object`.
fn stored(keys: &[(&str, u8)], object: &Value) -> Vec<u8> {
    let config = parse("test", config("secrets", keys).as_bytes(), Reload::Never).expect("valid");
    let transformers =
        Transformers::build_unconnected("test", &config, Arc::new(SeededRandom::new(1))).expect("valid");
    transformers
        .transformer_for("", "secrets")
        .to_storage(object.to_string().as_bytes(), b"")
        .expect("encrypted")
}

fn write(directory: &Path, name: &str, content: impl AsRef<[u8]>) {
    std::fs::write(directory.join(name), content).expect("written");
}
