//! `coffer up` and `coffer run` in a developer's project, without flags or variables.

use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{Output, Process, run};
use tempfile::TempDir;

use super::fixture::coffer;

/// Below every usual hard limit on open files.
const LOW_LIMIT: &str = "200";

/// A Git repository with a space in its path, in which `coffer up` runs.
struct Project {
    up: Process,
    path: PathBuf,
    logs: TempDir,
}

impl Project {
    fn start() -> Self {
        let logs = tempfile::tempdir().expect("a directory");
        let path = logs.path().join("my app");
        std::fs::create_dir(&path).expect("created");
        assert_eq!(shell(&path, "git init --quiet").code, 0);

        let up = start_server(&path, logs.path());
        Self { up, path, logs }
    }

    fn kubeconfig(&self) -> PathBuf {
        self.path.join("coffer-data/kubeconfig")
    }

    fn import(&self, content: &str) {
        std::fs::write(self.path.join(".env"), content).expect("written");
        let output =
            run(coffer(&self.path).env("KUBECONFIG", self.kubeconfig()).args(["import", "secret/app"]));
        assert_eq!(output.code, 0, "{}", output.stderr);
    }
}

fn start_server(project: &Path, logs: &Path) -> Process {
    let mut up = Process::start("up", &mut with_low_limit(project, "up --listen 127.0.0.1:0"), logs);
    up.wait_until(|| std::fs::read_to_string(logs.join("up.log")).is_ok_and(|log| log.contains("is up")));
    up
}

/// The program under a low soft limit on open files. A shell splits `arguments`.
fn with_low_limit(project: &Path, arguments: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.env_clear().env("HOME", project).env("COFFER_LOG", "off").current_dir(project);
    command.args(["-c", &format!("ulimit -Sn {LOW_LIMIT} && exec \"$0\" {arguments}")]);
    command.arg(env!("CARGO_BIN_EXE_coffer"));
    command
}

fn shell(directory: &Path, script: &str) -> Output {
    run(Command::new("/bin/sh").args(["-c", script]).env("HOME", directory).current_dir(directory))
}

#[test]
fn git_sees_no_file_of_the_server_and_the_printed_line_works_in_a_shell() {
    let project = Project::start();

    std::fs::write(project.path.join("README"), "").expect("written");
    assert_eq!(shell(&project.path, "git status --porcelain --untracked-files=all").stdout, "?? README\n");

    let log = project.up.log();
    let export = log.lines().find(|line| line.starts_with("export ")).expect("the line");
    let found = shell(&project.path, &format!("{export}; test -f \"$KUBECONFIG\""));
    assert_eq!(found.code, 0, "{export}");
}

#[test]
fn a_directory_of_an_earlier_release_gets_a_kubeconfig_for_java_and_keeps_its_key() {
    let mut project = Project::start();
    project.up.terminate();
    let read =
        |name: &str| std::fs::read_to_string(project.path.join("coffer-data").join(name)).expect("a file");
    let key = read("pki/admin.key");
    assert!(key.starts_with("-----BEGIN PRIVATE KEY-----"), "the stored format is that of every release");
    std::fs::write(project.kubeconfig(), "outdated").expect("written");
    std::fs::write(project.path.join("coffer-data/.gitignore"), "edited\n").expect("written");

    std::fs::remove_file(project.logs.path().join("up.log")).expect("removed");
    let _up = start_server(&project.path, project.logs.path());

    let kubeconfig = read("kubeconfig");
    let encoded = kubeconfig.lines().find_map(|line| line.trim().strip_prefix("client-key-data: "));
    let embedded = STANDARD.decode(encoded.expect("a key")).expect("base64");
    assert!(embedded.starts_with(b"-----BEGIN EC PRIVATE KEY-----\n"));
    assert!(read("pki/admin.key") == key, "the key was replaced");
    assert_eq!(read(".gitignore"), "edited\n");
    project.import("A=1");
}

#[test]
fn the_server_raises_its_limit_on_open_files_and_a_command_keeps_its_own() {
    let project = Project::start();
    project.import("A=1");

    let limits = std::fs::read_to_string(format!("/proc/{}/limits", project.up.id())).expect("readable");
    let row = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("the row");
    let columns = Vec::from_iter(row.split_whitespace());
    assert!(columns[0] == columns[1] && columns[0] != LOW_LIMIT, "{row}");

    let output = run(&mut with_low_limit(&project.path, "run --env-from app -- /bin/sh -c 'ulimit -Sn'"));
    assert_eq!(output.stdout.trim(), LOW_LIMIT, "{}", output.stderr);
}

#[test]
fn run_uses_the_local_server_last_and_only_with_embedded_credentials() {
    let project = Project::start();
    project.import("A=local");
    let command = || {
        let mut command = coffer(&project.path);
        command.args(["run", "--env-from", "secret/app", "--", "/bin/sh", "-c", "echo $A"]);
        command
    };

    let output = run(&mut command());
    assert_eq!((&*output.stdout, &*output.stderr), ("local\n", "coffer: using coffer-data/kubeconfig\n"));

    // Any other choice counts, even one that does not work.
    let named = run(command().env("KUBECONFIG", "absent"));
    assert!(
        named.code == 3 && named.stderr.contains("no kubeconfig was found at absent"),
        "{}",
        named.stderr
    );
    let home = project.logs.path();
    std::fs::create_dir(home.join(".kube")).expect("created");
    std::fs::write(home.join(".kube/config"), "{}").expect("written");
    let at_home = run(command().env("HOME", home));
    assert!(at_home.code == 3 && at_home.stderr.contains("no current context"), "{}", at_home.stderr);

    let written = std::fs::read_to_string(project.kubeconfig()).expect("a kubeconfig");
    let without_credentials =
        Vec::from_iter(written.lines().filter(|line| !line.contains("client-"))).join("\n");
    let plugin = "exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, \
                  command: /bin/sh, args: [-c, ': > ran']}";
    for field in ["tokenFile: ../.env", plugin] {
        let edited = without_credentials.replace("  user:\n", &format!("  user:\n    {field}\n"));
        std::fs::write(project.kubeconfig(), edited).expect("written");

        let output = run(&mut command());
        assert!(output.code == 3 && output.stderr.contains("may run a program"), "{}", output.stderr);
        assert!(!project.path.join("ran").exists());
    }

    // The plugin does run once the file is named.
    run(command().env("KUBECONFIG", project.kubeconfig()));
    assert!(project.path.join("ran").exists());
}
