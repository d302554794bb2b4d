//! Compares what kubectl prints on Coffer with transcripts from kube-apiserver.
//!
//! A transcript lists commands and kubectl's output on kube-apiserver, with everything masked that differs from run to
//! run. Coffer must reproduce it, and so must a live kube-apiserver. `COFFER_UPDATE=1` rewrites the files, always from
//! kube-apiserver. Coffer's output for the commands in [`DIFFERENCES`] is kept in `differences/kubectl.txt`.
//!
//! The oldest supported kubectl runs the same commands. Its output must be equal on both servers too, with the same
//! exceptions.
//!
//! `$ ` begins a command for `sh`, `> ` continues it, `## ` is a comment; `! ` is standard error and
//! `[exit N]` an exit code other than 0. Each transcript has a namespace of its own, named like the file.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use coffer_sim::golden::updating;
use coffer_sim::peers::{Coffer, Pki, program, until};

use crate::masks::Masks;
use crate::quiet;
use crate::upstream::{both, live, on_kube_apiserver};

/// The limit on one command.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The newest and the oldest supported kubectl, by their names among the peers.
const NEWEST: &str = "kubectl";
const OLDEST: &str = "kubectl-1.32";

/// The transcripts that the oldest kubectl plays in every test run.
const SAMPLE: [&str; 2] = ["create.txt", "strict.txt"];

/// The transcripts that CI leaves to `cargo xtask conformance long`. None has a command of [`DIFFERENCES`].
const LONG: [&str; 6] =
    ["access.txt", "apply.txt", "deleting.txt", "editing.txt", "scaling.txt", "workloads.txt"];

/// The first line of each command whose output differs on Coffer, with the reason.
const DIFFERENCES: &[(&str, &str)] = &[
    (r#"kubectl patch secret db -p '{"data":{"password":"not base64!"}}'"#, "never print secret bytes"),
    (
        r#"kubectl run sleeper --image=busybox --dry-run=server -o yaml --overrides='{"spec":{"automountServiceAccountToken":false}}'"#,
        "the ServiceAccount admission is on",
    ),
];

#[test]
fn kubectl_says_the_same_as_with_kube_apiserver() {
    let mut files = transcripts();
    files.retain(|file| !is_long(file));
    let (mut differences, own) = compare(&files);
    for (command, _) in DIFFERENCES {
        if !own.contains(&format!("$ {command}\n")) {
            differences += &format!("--- no transcript types: {command}\n\n");
        }
    }

    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/differences/kubectl.txt");
    if updating() {
        std::fs::write(&file, &own).expect("written");
    }
    let expected = std::fs::read_to_string(&file).expect("Coffer's own answers");
    differences += &difference("what differs, coffer", &expected, &own, &[]);
    if differences.is_empty() {
        assert_eq!(own, expected);
    }
    assert!(differences.is_empty(), "\n{differences}");
}

fn is_long(file: &Path) -> bool {
    LONG.iter().any(|name| file.ends_with(name))
}

/// Plays `files` with the newest kubectl. Returns the unexpected differences, and Coffer's [`differing_outputs`].
fn compare(files: &[PathBuf]) -> (String, String) {
    let from_upstream = live().then(|| on_kube_apiserver(|kubeconfig| play_all(files, kubeconfig, NEWEST)));
    let from_coffer = play_all(files, Coffer::up(quiet, &[]).kubeconfig(), NEWEST);
    let mut differences = String::new();
    let mut own = String::new();
    for (index, file) in files.iter().enumerate() {
        if let Some(from_upstream) = &from_upstream
            && updating()
        {
            std::fs::write(file, &from_upstream[index]).expect("written");
        }
        let expected = std::fs::read_to_string(file).expect("a transcript");
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if let Some(from_upstream) = &from_upstream {
            differences +=
                &difference(&format!("{name}, kube-apiserver"), &expected, &from_upstream[index], &[]);
        }
        differences += &difference(&format!("{name}, coffer"), &expected, &from_coffer[index], DIFFERENCES);
        own += &differing_outputs(&name, &from_coffer[index]);
    }
    (differences, own)
}

#[test]
fn kubectl_1_32_says_the_same_as_with_kube_apiserver() {
    let version = Command::new(program(OLDEST)).args(["version", "--client"]).output().expect("kubectl runs");
    let version = String::from_utf8_lossy(&version.stdout).into_owned();
    assert!(version.contains("Client Version: v1.32."), "{version}");
    let mut files = transcripts();
    // The recording covers a sample; a live comparison plays every transcript.
    if !live() || updating() {
        files.retain(|file| SAMPLE.iter().any(|name| file.ends_with(name)));
        assert_eq!(files.len(), SAMPLE.len());
    }

    let (from_upstream, from_coffer) = both(OLDEST, |kubeconfig| play_all(&files, kubeconfig, OLDEST));
    let mut differences = String::new();
    for (index, file) in files.iter().enumerate() {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let [upstream, coffer] = [&from_upstream, &from_coffer].map(|texts| sort_descriptions(&texts[index]));
        differences += &difference(&name, &upstream, &coffer, DIFFERENCES);
        let newest = std::fs::read_to_string(file).expect("a transcript");
        differences += &differing_exit_codes(&name, &newest, &from_upstream[index]);
    }
    assert!(differences.is_empty(), "\n{differences}");
}

/// Sorts the output lines of `kubectl describe`, because the oldest kubectl lists a Secret's keys in random order.
fn sort_descriptions(text: &str) -> String {
    let parts = text.split("\n$ ").map(|part| {
        if part.strip_prefix("$ ").unwrap_or(part).starts_with("kubectl describe") {
            let (command, output) = part.split_once('\n').unwrap_or((part, ""));
            let mut lines: Vec<&str> = output.split('\n').collect();
            lines.sort_unstable();
            format!("{command}\n{}", lines.join("\n"))
        } else {
            part.to_owned()
        }
    });
    parts.collect::<Vec<_>>().join("\n$ ")
}

#[test]
fn descriptions_are_compared_in_no_order() {
    let transcript = |user, password| {
        format!("$ kubectl get a\nb\na\n\n$ kubectl describe x\n{user}\n{password}\n\n$ kubectl get c\n")
    };
    assert_eq!(
        sort_descriptions(&transcript("user", "password")),
        sort_descriptions(&transcript("password", "user"))
    );
    assert_ne!(
        sort_descriptions(&transcript("user", "password")),
        sort_descriptions(&transcript("user", "pass"))
    );
    assert!(sort_descriptions(&transcript("user", "password")).contains("\nb\na\n"));
}

/// Lists the commands that exit with another code in the oldest kubectl than in the newest. A command that the oldest
/// rejects by itself would prove nothing about a server.
fn differing_exit_codes(title: &str, newest: &str, oldest: &str) -> String {
    let mut text = String::new();
    for (newest, oldest) in newest.split("\n$ ").zip(oldest.split("\n$ ")) {
        let code = |part: &str| part.lines().find(|line| line.starts_with("[exit ")).map(str::to_owned);
        if code(newest) != code(oldest) {
            text += &format!("--- {title}, newest kubectl\n$ {newest}\n+++ oldest\n$ {oldest}\n\n");
        }
    }
    text
}

#[test]
fn another_exit_code_is_told() {
    let newest = "$ one\nfine\n\n$ two\n! no\n[exit 1]\n\n$ three\n";
    assert_eq!(differing_exit_codes("t", newest, newest), "");
    let report = differing_exit_codes(
        "t",
        newest,
        "$ one\n! unknown\n[exit 1]\n\n$ two\n! never\n[exit 1]\n\n$ three\n",
    );
    assert!(report.contains("! unknown") && !report.contains("! never"), "{report}");
}

/// The commands of [`DIFFERENCES`] in a played transcript, with their output.
fn differing_outputs(name: &str, played: &str) -> String {
    let parts = played.split("\n$ ").map(str::trim_end);
    let listed = parts.filter(|part| {
        let command = part.lines().next().unwrap_or_default();
        DIFFERENCES.iter().any(|(named, _)| *named == command)
    });
    listed.map(|part| format!("## {name}\n$ {part}\n\n")).collect()
}

fn transcripts() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/transcripts");
    let entries = std::fs::read_dir(directory).expect("the transcripts");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    assert!(!files.is_empty(), "there are transcripts");
    files
}

fn play_all(files: &[PathBuf], kubeconfig: &Path, kubectl: &str) -> Vec<String> {
    let masks = masks();
    files.iter().map(|file| play(file, kubeconfig, kubectl, &masks)).collect()
}

/// Runs the commands of a transcript, and returns a new transcript with their masked output.
fn play(file: &Path, kubeconfig: &Path, kubectl: &str, masks: &Masks) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let programs = directory.path().join(".programs");
    std::fs::create_dir(&programs).expect("a directory");
    std::os::unix::fs::symlink(program(kubectl), programs.join("kubectl")).expect("a link");
    let namespace = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    std::fs::copy(kubeconfig, directory.path().join("config")).expect("a kubeconfig");

    // `create secret tls` needs a certificate and its key.
    let pki = Pki::create(&directory.path().join("pki"));
    for (source, wanted) in [("apiserver.crt", "tls.crt"), ("apiserver.key", "tls.key")] {
        std::fs::copy(pki.path(source), directory.path().join(wanted)).expect("a copy");
    }

    let shell = Shell { directory: directory.path() };
    let setup = format!(
        "kubectl config set-context --current --namespace={namespace} && kubectl create namespace {namespace}"
    );
    let (_, errors, code) = shell.run(&setup);
    assert_eq!(code, 0, "{errors}");

    let text = std::fs::read_to_string(file).expect("a transcript");
    let mut written = String::new();
    for step in steps(&text) {
        written += &step;
        written.push('\n');
        let Some(command) = step.strip_prefix("$ ") else { continue };
        let command = command.replace("\n> ", "\n");
        let (output, errors, code) = until("kubectl to start waiting", || {
            let result = shell.run(&command);
            // On a busy machine the second can pass before kubectl has read the object.
            let too_early = command.ends_with("--timeout=1s") && result.1.contains("context deadline");
            (!too_early).then_some(result)
        });
        written += &with_final_newline(masks.apply(&output));
        for line in masks.apply(&errors).lines() {
            written += &format!("! {line}\n");
        }
        if code != 0 {
            written += &format!("[exit {code}]\n");
        }
        written.push('\n');
    }
    written.trim_end().to_owned() + "\n"
}

/// The comments and commands of a transcript, without their output.
fn steps(text: &str) -> Vec<String> {
    let mut steps: Vec<String> = Vec::new();
    let mut in_command = false;
    for line in text.lines() {
        if line.starts_with("$ ") || line.starts_with("## ") {
            in_command = line.starts_with("$ ");
            let blank = if in_command { "" } else { "\n" };
            steps.push(format!("{line}{blank}"));
        } else if in_command && line.starts_with("> ") {
            let last = steps.last_mut().expect("a command is continued");
            last.push('\n');
            last.push_str(line);
        } else {
            in_command = false;
        }
    }
    steps
}

/// `sh` in a directory of its own, with kubectl first on the path.
struct Shell<'a> {
    directory: &'a Path,
}

impl Shell<'_> {
    fn run(&self, command: &str) -> (String, String, i32) {
        let path = std::env::var("PATH").expect("PATH is set");
        let programs = self.directory.join(".programs");
        let file = |name: &str| self.directory.join(name);
        let create = |name: &str| std::fs::File::create(file(name)).expect("a file");
        // The output goes to files, because a command that stays in the background would keep a pipe open.
        let mut child = Command::new("sh")
            .args(["-c", command])
            .current_dir(self.directory)
            .env("PATH", format!("{}:{path}", programs.display()))
            .env("HOME", self.directory)
            .env("TMPDIR", self.directory)
            .env("KUBECONFIG", file("config"))
            .stdin(Stdio::null())
            .stdout(create(".stdout"))
            .stderr(create(".stderr"))
            .spawn()
            .expect("a shell");

        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().expect("the child can be asked") {
                break status;
            }
            if started.elapsed() > TIMEOUT {
                child.kill().expect("the child can be ended");
                break child.wait().expect("the child has ended");
            }
            std::thread::sleep(Duration::from_millis(5));
        };

        let read =
            |name: &str| String::from_utf8_lossy(&std::fs::read(file(name)).expect("a file")).into_owned();
        // When `--timeout=1s` cancels kubectl's own watch, it sometimes logs that before it exits.
        let errors = read(".stderr");
        let errors = errors.split_inclusive('\n').filter(|line| !line.contains(r#"err="very short watch: "#));
        (read(".stdout"), errors.collect(), status.code().unwrap_or(-1))
    }
}

/// Masks for the parts of kubectl's output that differ from run to run.
fn masks() -> Masks {
    Masks::new(&[
        (r#"((resourceVersion|Resource Version)"?: +"?)\d+"#, "${1}VERSION"),
        (r"(Creation Timestamp: +)\S+", "${1}TIME"),
        // An age of two digits takes one space of its column's padding.
        (r"(?m)(^| )\d\ds(   )", "${1}0s ${2}"),
        (r"(?m)(^| )(?:\d+m?s|\d+m\d+s|[2-9]m)( |$)", "${1}AGE${2}"),
        (r"eyJ[\w-]+\.[\w-]+\.[\w-]+", "TOKEN"),
        (r"X509SHA256=[0-9a-f]+", "X509SHA256=HASH"),
        // Names that the server or kubectl generates.
        (r"(-edit-|gen-)[a-z0-9]+", "${1}RANDOM"),
    ])
}

/// Ends a text with a newline, unless it is empty.
fn with_final_newline(mut text: String) -> String {
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

/// Lists the commands whose output differs unexpectedly, and the commands of `known` that no longer differ.
fn difference(title: &str, expected: &str, found: &str, known: &[(&str, &str)]) -> String {
    let commands =
        |text: &str| -> Vec<String> { text.split("\n$ ").map(|part| part.trim_end().to_owned()).collect() };
    let expected = commands(expected);
    let found = commands(found);
    let mut text = String::new();
    for (index, found) in found.iter().enumerate() {
        let expected = expected.get(index).map_or("", String::as_str);
        let command = found.lines().next().unwrap_or_default();
        let reason = known.iter().find(|(named, _)| *named == command).map(|(_, reason)| reason);
        if let (true, Some(reason)) = (expected == found, reason) {
            text += &format!("--- {title}: no longer differs ({reason})\n$ {found}\n\n");
        } else if expected != found && reason.is_none() {
            text += &format!("--- {title}: expected\n$ {expected}\n+++ found\n$ {found}\n\n");
        }
    }
    text
}

/// This cannot be a transcript, because kube-apiserver runs without the controller that empties a namespace.
#[test]
fn a_deleted_namespace_takes_its_content_along() {
    let coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "namespace", "gone"]);
    kubectl.ok(&["create", "secret", "generic", "db", "-n", "gone", "--from-literal=a=b"]);
    kubectl.ok(&["create", "configmap", "settings", "-n", "gone", "--from-literal=a=b"]);
    // kubectl waits until the namespace is gone.
    let deleted = kubectl.ok(&["delete", "namespace", "gone", "--timeout=60s"]);
    assert_eq!(deleted, "namespace \"gone\" deleted\n");
    let missing = kubectl.run(&["get", "namespace", "gone"]);
    assert_eq!(missing.stderr, "Error from server (NotFound): namespaces \"gone\" not found\n");
    kubectl.ok(&["create", "namespace", "gone"]);
    let left = kubectl.ok(&["get", "secrets", "-n", "gone", "-o", "name"]);
    assert_eq!(left, "", "nothing of the old namespace is in the new one");
}

/// CI plays the other transcripts. `differential`, `requests` and `custom_resources` compare the responses on these
/// themes.
mod long {
    use super::*;

    #[test]
    fn the_long_transcripts_are_the_same_as_with_kube_apiserver() {
        let mut files = transcripts();
        files.retain(|file| is_long(file));
        assert_eq!(files.len(), LONG.len());
        let (differences, own) = compare(&files);
        assert!(differences.is_empty(), "\n{differences}");
        assert_eq!(own, "");
    }
}
