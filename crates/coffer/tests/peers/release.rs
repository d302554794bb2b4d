//! Compatibility with commit 16dbd9f: its data opens, and its commands, flags and JSON fields still exist.
//!
//! `peers/release/record.py` wrote the archive with that commit's binary. `COFFER_UPDATE` never rewrites it.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use coffer_sim::peers::{Output, Process, run, until};
use regex::Regex;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::quiet;
use crate::requests::client;
use crate::upstream::block_on;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/recordings/release-16dbd9f.tar.gz");

/// For how many seconds the recorded CA is used. It expires after ten years; without one, the server creates its own.
const CA_IN_USE: i64 = 9 * 365 * 24 * 3600;

#[derive(Deserialize)]
struct Recorded {
    time: i64,
    /// The items of each collection, by its path.
    objects: BTreeMap<String, Vec<Value>>,
    help: BTreeMap<String, String>,
    /// The exit code and output of each command, without and with a running server.
    offline: BTreeMap<String, (i32, Value)>,
    online: BTreeMap<String, (i32, Value)>,
    routes: BTreeMap<String, String>,
}

#[test]
fn every_object_of_the_released_data_directory_is_read() {
    let (release, recorded) = Release::unpack();
    let _server = release.start();
    let mut count = 0;
    for (path, objects) in &recorded.objects {
        let list = last_document(&release.get(path));
        for old in objects {
            let name = format!("{path} {}", old["metadata"]["name"]);
            let mut items = list["items"].as_array().expect("items").iter();
            let new = items.find(|new| new["metadata"]["uid"] == old["metadata"]["uid"]);
            let new = new.unwrap_or_else(|| panic!("{name} is lost"));
            assert!(contains(new, &lasting_part(old, new)), "{name} has changed");
            count += 1;
        }
    }
    assert!(150 < count, "only {count} objects");
}

#[test]
fn one_command_rotates_the_keys_of_the_released_data_directory() {
    let (release, _) = Release::unpack();
    let mut server = release.start();
    let values = || {
        let list = last_document(&release.get("/api/v1/secrets?labelSelector=fixture"));
        Vec::from_iter(list["items"].as_array().expect("items").iter().map(|secret| secret["data"].clone()))
    };
    let before = values();
    for (command, keys) in
        [("rotate", "key_1\n"), ("rotate", "key_2\nkey_1\n"), ("rollback", "key_1\nkey_2\n")]
    {
        let (output, keys) =
            (release.run(&format!("keys {command} --wait -o name")), format!("{keys}aesgcm/key1\n"));
        assert_eq!((output.code, output.stdout), (0, keys), "{}{}", output.stderr, server.log());
    }
    server.terminate();
    std::fs::remove_file(release.0.path().join("up.log")).expect("removed");
    let _server = release.start();
    assert!(!before.is_empty() && values() == before, "a Secret has changed");
}

/// The server may upgrade its own objects, such as CRDs and roles, and update the status of a user's.
fn lasting_part(old: &Value, new: &Value) -> Value {
    let mut lasting = old.clone();
    let metadata = &old["metadata"];
    if metadata["resourceVersion"] == new["metadata"]["resourceVersion"] {
        return lasting;
    }
    let is_secret = old["type"].is_string();
    if metadata["labels"]["fixture"].is_null() && !is_secret {
        return json!({});
    }
    lasting["metadata"] = json!({"name": metadata["name"], "labels": metadata["labels"]});
    lasting.as_object_mut().expect("an object").remove("status");
    lasting
}

/// Equality, except that `new` may have more fields: a schema can gain defaults.
fn contains(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => old.iter().all(|(key, old)| contains(&new[key], old)),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

#[test]
fn released_commands_and_flags_still_exist() {
    let (release, recorded) = Release::unpack();
    let mut count = 0;
    for (command, help) in &recorded.help {
        let output = release.run(&format!("{command} -h"));
        assert_eq!(output.code, 0, "{command}: {}", output.stderr);
        let released = flags(help);
        let mut current = flags(&output.stdout);
        // A value need not be listed, as long as it is accepted.
        let unlisted = (&released - &current).into_iter().filter(|entry| entry.contains(" possible "));
        current.extend(unlisted.filter(|entry| {
            release.run(&format!("{command} {} -h", entry.replace(" possible ", "="))).code == 0
        }));
        assert_kept(command, &released, &current);
        count += released.len();
    }
    assert!(200 < count, "only {count} flags and values");
}

/// Each flag of a help page, and its short form, default and possible values.
fn flags(help: &str) -> BTreeSet<String> {
    let pattern = r"(?m)^ {2,6}(?:(?<short>-\w), )?(?<flag>--?\w[\w-]*)|\[(?<kind>default|possible)(?:\s+values)?:(?<values>[^\]]*)";
    let (mut found, mut flag) = (BTreeSet::new(), "argument");
    for part in Regex::new(pattern).expect("a pattern").captures_iter(help) {
        if let Some(name) = part.name("flag") {
            flag = name.as_str();
            found.insert(flag.to_owned());
            found.extend(part.name("short").map(|short| short.as_str().to_owned()));
        } else {
            found.extend(
                part["values"].split(',').map(|value| format!("{flag} {} {}", &part["kind"], value.trim())),
            );
        }
    }
    found
}

#[test]
fn released_json_fields_and_exit_codes_still_exist() {
    let (release, recorded) = Release::unpack();
    let check = |command: &str, (code, old): &(i32, Value)| {
        let output = release.run(&format!("{command} -o json"));
        assert_eq!(output.code, *code, "{command}: {}", output.stderr);
        assert_kept(
            command,
            &fields("", old),
            &fields("", &serde_json::from_str(&output.stdout).expect("JSON")),
        );
    };
    recorded.offline.iter().for_each(|(command, old)| check(command, old));
    let _server = release.start();
    until("the node's heartbeat", || (release.run("trace secret/db").code == 0).then_some(()));
    recorded.online.iter().for_each(|(command, old)| check(command, old));
    for (route, old) in &recorded.routes {
        assert_kept(
            route,
            &fields("", &last_document(old)),
            &fields("", &last_document(&release.get(route))),
        );
    }
}

/// The result in a response body. An audit streams its progress first.
fn last_document(body: &str) -> Value {
    serde_json::Deserializer::from_str(body).into_iter().last().expect("a document").expect("JSON")
}

/// The path of every field, and its type unless it is null.
fn fields(path: &str, value: &Value) -> BTreeSet<String> {
    let (kind, mut found) = match value {
        Value::Null => ("", BTreeSet::new()),
        Value::Bool(_) => (": boolean", BTreeSet::new()),
        Value::Number(_) => (": number", BTreeSet::new()),
        Value::String(_) => (": string", BTreeSet::new()),
        Value::Array(items) => {
            (": array", items.iter().flat_map(|item| fields(&format!("{path}[]"), item)).collect())
        }
        Value::Object(members) => (
            ": object",
            members.iter().flat_map(|(key, item)| fields(&format!("{path}.{key}"), item)).collect(),
        ),
    };
    found.extend([path.to_owned(), format!("{path}{kind}")]);
    found
}

fn assert_kept(what: &str, old: &BTreeSet<String>, new: &BTreeSet<String>) {
    assert!(old.is_subset(new), "{what} has lost {:?}", old.difference(new).collect::<Vec<_>>());
}

#[test]
fn removals_are_noticed_and_additions_are_not() {
    let old = json!({"a": [{"b": 1}]});
    for (new, kept) in [(json!({"b": 1, "c": 2}), true), (json!({"c": 1}), false), (json!({"b": "1"}), false)]
    {
        let new = json!({"a": [new]});
        assert_eq!([contains(&new, &old), fields("", &old).is_subset(&fields("", &new))], [kept; 2], "{new}");
    }
    let help = "  -o, --out <F>  Unlike\n          --other [default: a] [possible\n          values: a, b]";
    assert_eq!(
        Vec::from_iter(flags(help)),
        ["--out", "--out default a", "--out possible a", "--out possible b", "-o"]
    );
}

/// The unpacked archive, in which the current binary runs.
struct Release(TempDir);

impl Release {
    fn unpack() -> (Self, Recorded) {
        let directory = tempfile::tempdir().expect("a directory");
        let tar = run(Command::new("tar").args(["-xzf", ARCHIVE]).current_dir(&directory));
        assert_eq!(tar.code, 0, "{}", tar.stderr);
        let json = std::fs::read(directory.path().join("recorded.json")).expect("the recording");
        let recorded: Recorded = serde_json::from_slice(&json).expect("JSON");
        if !(0..CA_IN_USE).contains(&(jiff::Timestamp::now().as_second() - recorded.time)) {
            std::fs::remove_dir_all(directory.path().join("data/pki")).expect("removed");
        }
        (Self(directory), recorded)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = quiet();
        command.args(line.split_whitespace()).current_dir(&self.0).env("KUBECONFIG", "data/kubeconfig");
        command
    }

    fn run(&self, line: &str) -> Output {
        run(&mut self.command(line))
    }

    fn start(&self) -> Process {
        let mut server =
            Process::start("up", &mut self.command("up --data-dir=data --listen=127.0.0.1:0"), self.0.path());
        let log = self.0.path().join("up.log");
        server
            .wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("export KUBECONFIG=")));
        server
    }

    fn get(&self, path: &str) -> String {
        let kubeconfig = self.0.path().join("data/kubeconfig");
        until(path, || {
            let request = http::Request::get(path).body(Vec::new()).expect("a request");
            match block_on(async { client(&kubeconfig).await.request_text(request).await }) {
                // The resource's cache is still being filled.
                Err(kube::Error::Api(status)) if status.code == 429 => None,
                response => Some(response.expect(path)),
            }
        })
    }
}
