//! The data of each release is readable, and the last release's commands, flags and JSON fields still exist.
//!
//! `peers/release/record.py` wrote each archive with that release's binary. `COFFER_UPDATE` never rewrites one.

mod credentials;
mod escrow;
mod kms;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use coffer_sim::peers::{Etcd, Output, Process, block_on, client, run, until};
use regex::Regex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::quiet;

/// A release's commit, and the `coffer keys` subcommands to run in turn on its data, each with the keys that it leaves.
type Archive = (&'static str, &'static [(&'static str, &'static str)]);

/// The commands for each release since 9a918bd9.
const ROTATE_AND_ROLL_BACK: &[(&str, &str)] =
    &[("rotate", "key_3 key_2 key_1 aesgcm/key1"), ("rollback", "key_2 key_3 key_1 aesgcm/key1")];

const RELEASES: [Archive; 8] = [
    (
        "16dbd9f",
        &[
            ("rotate", "key_1 aesgcm/key1"),
            ("rotate", "key_2 key_1 aesgcm/key1"),
            ("rollback", "key_1 key_2 aesgcm/key1"),
        ],
    ),
    ("df2d590", &[("rotate", "key_3 key_2 key_1"), ("rollback", "key_2 key_3 key_1")]),
    ("9a918bd9", ROTATE_AND_ROLL_BACK),
    ("db8ef8e2", ROTATE_AND_ROLL_BACK),
    ("12a8b946", ROTATE_AND_ROLL_BACK),
    ("9e0fa4e8", ROTATE_AND_ROLL_BACK),
    ("23e8d210", ROTATE_AND_ROLL_BACK),
    ("ce552992", ROTATE_AND_ROLL_BACK),
];

/// The age in seconds up to which a recording's CA is used. It expires after ten years, so an older one is removed and
/// the server creates its own.
const CA_IN_USE: i64 = 9 * 365 * 24 * 3600;

#[derive(Deserialize)]
struct Recorded {
    /// The items of each collection, by its path.
    objects: BTreeMap<String, Vec<Value>>,
    help: BTreeMap<String, String>,
    /// The completion script for fish, which also lists hidden flags.
    #[serde(default)]
    completion: String,
    /// The contents of each etcd, by the placeholder for its URL in a command.
    #[serde(default)]
    etcds: BTreeMap<String, BTreeMap<String, String>>,
    /// The exit code and output of each command, without and with a running server.
    offline: BTreeMap<String, (i32, Value)>,
    online: BTreeMap<String, (i32, Value)>,
    routes: BTreeMap<String, String>,
}

#[test]
fn every_object_of_the_released_data_directory_is_read() {
    each_release(&RELEASES, |release, recorded| {
        release.assert_clean_audit("--data-dir=data --config=data/encryption.yaml");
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
                assert_eq!(generations(new), generations(old), "{name}");
                count += 1;
            }
        }
        assert!(150 < count, "only {count} objects");
    });
}

#[test]
fn one_command_rotates_the_keys_of_the_released_data_directory() {
    let [first, .., latest] = RELEASES;
    keys_are_rotated(&[first, latest]);
}

fn keys_are_rotated(releases: &[Archive]) {
    each_release(releases, |release, recorded| {
        let mut server = release.start();
        let values = || {
            let list = last_document(&release.get("/api/v1/secrets?labelSelector=fixture"));
            Vec::from_iter(
                list["items"].as_array().expect("items").iter().map(|secret| secret["data"].clone()),
            )
        };
        let before = values();

        for (command, keys) in release.key_commands {
            // A release that has set up rotation has a schedule, which goes on without escrow.
            let has_schedule = recorded.online.get("keys history").is_some_and(|(code, _)| *code == 0);
            let waiver = if *command == "rotate" && !has_schedule { " --no-escrow" } else { "" };
            let output = release.run(&format!("keys {command}{waiver} --wait -o name"));
            let keys = keys.replace(' ', "\n") + "\n";
            assert_eq!((output.code, output.stdout), (0, keys), "{}{}", output.stderr, server.log());
        }

        if let Some((_, Value::Array(old))) = recorded.online.get("keys history") {
            let new: Vec<Value> =
                serde_json::from_str(&release.run("keys history -o json").stdout).expect("JSON");
            assert!(
                new.len() > old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old)),
                "{new:?}"
            );
        }

        server.terminate();
        std::fs::remove_file(release.directory.path().join("up.log")).expect("removed");
        let _server = release.start();
        assert!(!before.is_empty() && values() == before, "a Secret has changed");
        release.assert_clean_audit("--api-server");
    });
}

/// The number and the GeneratorStates of each generation in a companion's record.
fn generations(object: &Value) -> Vec<Value> {
    let record = object["metadata"]["annotations"]["coffer.dev/rotation"].as_str().unwrap_or("{}");
    let record: Value = serde_json::from_str(record).expect("JSON");
    record["generations"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| json!([it["number"], it["states"]]))
        .collect()
}

/// The part of the recorded object `old` that `new` must still have. The server may upgrade its own objects, such as
/// CRDs and roles, and update the status of a user's.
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
    if is_secret {
        lasting["metadata"]["annotations"] = metadata["annotations"].clone();
        // The record of a rotation is a status. For example, each start computes its next time again.
        if let Some(annotations) = lasting["metadata"]["annotations"].as_object_mut() {
            annotations.remove("coffer.dev/rotation");
        }
    }
    lasting.as_object_mut().expect("an object").remove("status");
    lasting
}

/// Whether `new` equals `old`, except that it may have more fields, because a schema can gain defaults.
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
    let [.., latest] = RELEASES;
    each_release(&[latest], |release, recorded| {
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

        let completion = release.run("completion fish").stdout;
        let released = completed_flags(&recorded.completion);
        assert_kept("completion", &released, &completed_flags(&completion));
        assert!(500 < released.len(), "only {} flags in the recorded completion", released.len());
    });
}

/// The properties of each flag and argument in a help page, as strings such as `--out default a`. They cover the short
/// form, the arity, the default and the possible values.
fn flags(help: &str) -> BTreeSet<String> {
    let pattern = concat!(
        r"(?m)^ {2,6}(?:(?<short>-\w), )?(?<flag>--?\w[\w-]*)(?<value> <\S+>|\[=<\S+>\]| \[<\S+>\]|=<\S+>)?",
        r"(?<repeated>\.\.\.)?|^  (?<argument>[<\[]\S+)",
        r"|\[(?<kind>default|possible)(?:\s+values)?:(?<values>[^\]]*)",
    );
    let mut found = BTreeSet::new();
    let mut flag = String::new();
    let mut positions = 1..;
    for part in Regex::new(pattern).expect("a pattern").captures_iter(help) {
        let text = |name| part.name(name).map_or("", |found| found.as_str());
        let mut properties = Vec::new();
        if !text("flag").is_empty() {
            flag = text("flag").to_owned();
            let value = text("value");
            properties.extend([
                ("exists", true),
                (text("short"), !text("short").is_empty()),
                ("works without a value", value.is_empty() || value.contains('[')),
                ("takes =VALUE", !value.is_empty()),
                ("takes a separate value", value.starts_with(' ')),
                ("repeats", !text("repeated").is_empty()),
            ]);
        } else if !text("argument").is_empty() {
            flag = format!("argument {}", positions.next().expect("a number"));
            properties.extend([
                ("exists", true),
                ("is optional", text("argument").starts_with('[')),
                ("repeats", text("argument").ends_with("...")),
            ]);
        } else {
            let values = text("values").split(',').map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
            found.extend(values.map(|value| format!("{flag} {} {value}", text("kind"))));
        }
        found.extend(properties.iter().filter(|(_, holds)| *holds).map(|(name, _)| format!("{flag} {name}")));
    }
    found
}

/// Each flag of a completion script for fish, with its command.
fn completed_flags(script: &str) -> BTreeSet<String> {
    let pattern = r#"using_subcommand ([\w-]+)(?:; and __fish_seen_subcommand_from( [\w-]+))?[^"]*"(?: -s \w)? -l (\S+)"#;
    let flags = Regex::new(pattern).expect("a pattern");
    let subcommand = |part: &regex::Captures| part.get(2).map_or("", |name| name.as_str()).to_owned();
    flags
        .captures_iter(script)
        .map(|part| format!("{}{} --{}", &part[1], subcommand(&part), &part[3]))
        .collect()
}

#[test]
fn released_json_fields_and_exit_codes_still_exist() {
    let [.., latest] = RELEASES;
    each_release(&[latest], |release, recorded| {
        let etcds = Vec::from_iter(recorded.etcds.iter().map(|(word, contents)| {
            let etcd = Etcd::start();
            contents.iter().for_each(|(key, value)| etcd.put(key, value.as_bytes()));
            (word, etcd)
        }));

        let check = |command: &str, (code, old): &(i32, Value)| {
            let line =
                etcds.iter().fold(command.to_owned(), |line, (word, etcd)| line.replace(*word, etcd.url()));
            let output = release.run(&format!("{line} -o json"));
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
    });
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
    let expected = [
        "--out -o",
        "--out default a",
        "--out exists",
        "--out possible a",
        "--out possible b",
        "--out takes =VALUE",
        "--out takes a separate value",
    ];
    assert_eq!(Vec::from_iter(flags(help)), expected);

    for (old, new, kept) in [
        ("  -a, --all", "  -a, --all[=<BOOL>]", true),
        ("  -a, --all", "  -a, --all <BOOL>", false),
        ("  -a, --all", "      --all\n  -a, --any", false),
        ("      --to <X>", "      --to[=<X>]", false),
        ("      --to <X>...", "      --to <X>", false),
        ("  <NAME>", "  [KEY]...", true),
        ("  [NAME]", "  <NAME>", false),
        ("  <NAME>...", "  <NAME>", false),
    ] {
        assert_eq!(flags(old).is_subset(&flags(new)), kept, "{old} -> {new}");
    }

    let script = r#"
        complete -n "__fish_coffer_using_subcommand operator; and not __fish_seen_subcommand_from plan" -l a -r
        complete -n "__fish_coffer_using_subcommand keys; and __fish_seen_subcommand_from init" -s o -l b"#;
    assert_eq!(Vec::from_iter(completed_flags(script)), ["keys init --b", "operator --a"]);
}

/// Runs `check` for all `releases` concurrently. Each thread is named after its release, so a panic identifies it.
fn each_release(releases: &[Archive], check: impl Fn(&Release, &Recorded) + Sync) {
    std::thread::scope(|scope| {
        for &(commit, key_commands) in releases {
            let check = &check;
            let thread = std::thread::Builder::new().name(commit.to_owned());
            let body = move || {
                let (directory, recorded) = unpack(commit);
                check(&Release { directory, key_commands }, &recorded);
            };
            thread.spawn_scoped(scope, body).expect("a thread");
        }
    });
}

/// Unpacks `recordings/release-NAME.tar.gz`, and returns its directory and its `recorded.json`.
fn unpack<T: DeserializeOwned>(name: &str) -> (TempDir, T) {
    let directory = tempfile::tempdir().expect("a directory");
    let archive = format!("{}/tests/keys/recordings/release-{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let tar = run(Command::new("tar").args(["-xzf", &archive]).current_dir(&directory));
    assert_eq!(tar.code, 0, "{}", tar.stderr);
    let json = std::fs::read(directory.path().join("recorded.json")).expect("the recording");
    let recorded: Value = serde_json::from_slice(&json).expect("JSON");

    let age = jiff::Timestamp::now().as_second() - recorded["time"].as_i64().expect("a time");
    if !(0..CA_IN_USE).contains(&age) {
        std::fs::remove_dir_all(directory.path().join("data/pki")).expect("removed");
    }
    (directory, serde_json::from_value(recorded).expect("a recording"))
}

/// An unpacked archive, in whose directory the current binary runs.
struct Release {
    directory: TempDir,
    key_commands: &'static [(&'static str, &'static str)],
}

impl Release {
    fn command(&self, line: &str) -> Command {
        let mut command = quiet();
        command
            .args(line.split_whitespace())
            .current_dir(&self.directory)
            .env("KUBECONFIG", "data/kubeconfig");
        command
    }

    fn run(&self, line: &str) -> Output {
        run(&mut self.command(line))
    }

    /// Every stored value decrypts and decodes, and none is left under an older key.
    fn assert_clean_audit(&self, flags: &str) {
        let output = self.run(&format!("audit {flags}"));
        assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
    }

    fn start(&self) -> Process {
        self.start_with(&[])
    }

    fn start_with(&self, variables: &[(&str, &str)]) -> Process {
        let mut server = Process::start(
            "up",
            self.command("up --data-dir=data --listen=127.0.0.1:0 --rotation-settling-time=2s")
                .envs(variables.iter().copied()),
            self.directory.path(),
        );
        let log = self.directory.path().join("up.log");
        server
            .wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("export KUBECONFIG=")));
        server
    }

    fn get(&self, path: &str) -> String {
        let kubeconfig = self.directory.path().join("data/kubeconfig");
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

/// CI reads the data of every release, and rotates the keys of the first and the latest.
mod long {
    use super::*;

    /// CI rotates the keys of the first and the latest release.
    #[test]
    fn earlier_releases_keep_their_keys_too() {
        let [_, earlier @ .., _] = RELEASES;
        keys_are_rotated(&earlier);
    }
}
