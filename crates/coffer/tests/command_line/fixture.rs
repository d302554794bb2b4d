//! A temporary directory with the files that the transcripts mention, and the means to run `coffer` in it.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use coffer_sim::peers::{Output, Pki, Process, free_port, run};
use tempfile::TempDir;

/// The environment of a command under test: a directory with sample files, a port that is taken, and a free port.
pub(crate) struct Fixture {
    /// The server that locks the data directory `held`. It comes first so that it stops before the directory is
    /// removed.
    holder: Option<Process>,
    directory: TempDir,
    pki: Pki,
    taken_port: TcpListener,
    free_port: u16,
}

/// A command for `coffer` that runs in `directory`, without the user's environment.
pub(crate) fn coffer(directory: &Path) -> Command {
    coffer_at(Path::new(env!("CARGO_BIN_EXE_coffer")), directory)
}

fn coffer_at(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("HOME", directory)
        .env("TMPDIR", directory)
        .env("COFFER_LOG", "off")
        .current_dir(directory);
    command
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let taken_port = TcpListener::bind("127.0.0.1:0").expect("a port");
        let at = directory.path();
        let pki = Pki::create(&at.join("pki"));
        let unused = free_port();

        for (name, content) in [
            ("file", "text\n"),
            ("empty.token", "\n"),
            ("token", "root\n"),
            ("full/file", "text\n"),
            ("bad.kubeconfig", "{\n"),
            ("audit.yaml", "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\n"),
            ("tokens.csv", "t,u\n"),
        ] {
            let path = at.join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(path, content).expect("written");
        }

        let down = pki.kubeconfig("admin", &format!("https://127.0.0.1:{unused}"));
        std::fs::copy(down, at.join("down.kubeconfig")).expect("copied");
        Self { directory, pki, taken_port, free_port: unused, holder: None }
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Starts `coffer up` on the data directory `held`, unless it already runs.
    fn lock_data_directory(&mut self) {
        if self.holder.is_some() {
            return;
        }
        let mut command = coffer(self.path());
        command.args(["up", "--data-dir", "held", "--listen", "127.0.0.1:0"]);
        let mut process = Process::start("holder", &mut command, self.path());
        process.wait_until(|| self.path().join("held/store").exists());
        let log = self.path().join("holder.log");
        process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("is up")));
        self.holder = Some(process);
    }

    /// A command for `coffer` that cannot write to the directory `unwritable`. Root can write everywhere, so under root
    /// a copy of the program runs as the user nobody.
    fn unprivileged(&self) -> Command {
        let unwritable = self.path().join("unwritable");
        if !unwritable.exists() {
            std::fs::create_dir(&unwritable).expect("made");
            let mode = |path: &Path, mode| {
                std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("set");
            };
            std::fs::copy(env!("CARGO_BIN_EXE_coffer"), self.path().join("coffer")).expect("copied");
            mode(self.path(), 0o755);
            mode(&unwritable, 0o555);
            // The certificates and keys that the flags of `apiserver` refer to must stay readable.
            for entry in std::fs::read_dir(self.path().join("pki")).expect("a directory") {
                mode(&entry.expect("an entry").path(), 0o644);
            }
        }

        let mut command = coffer_at(&self.path().join("coffer"), self.path());
        if rustix::process::geteuid().is_root() {
            const NOBODY: u32 = 65_534;
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Runs a transcript's `line`, which starts with `coffer`.
    ///
    /// `GOOD` expands to the flags that `apiserver` needs, except those that the line sets itself. `DIR`, `TAKEN` and
    /// `FREE` stand for the directory and the two ports, both in the line and in the returned output.
    pub(crate) fn run(&mut self, line: &str) -> Output {
        if line.contains("held") {
            self.lock_data_directory();
        }

        let mut arguments = Vec::new();
        for word in line.split(' ').skip(1) {
            match word {
                "GOOD" => arguments.extend(good_flags(&self.pki).into_iter().filter(|flag| {
                    let name = flag.split('=').next().expect("a name");
                    let replaced = name == "--data-dir" && line.contains("--etcd-servers");
                    !(replaced || line.contains(name))
                })),
                "''" => arguments.push(String::new()),
                word => arguments.push(word.to_owned()),
            }
        }

        let taken = self.taken_port.local_addr().expect("bound").port().to_string();
        let arguments = arguments.iter().map(|word| {
            word.replace("DIR", &self.path().display().to_string())
                .replace("TAKEN", &taken)
                .replace("FREE", &self.free_port.to_string())
        });
        let mut program = if line.contains("unwritable") { self.unprivileged() } else { coffer(self.path()) };
        let ran = run(program.args(arguments));

        let with_placeholders = |text: String| {
            let holder = self.holder.as_ref().map(|holder| format!("process {}", holder.id()));
            text.replace(&self.path().display().to_string(), "DIR")
                .replace(&format!(":{taken}"), ":TAKEN")
                .replace(&format!(":{}", self.free_port), ":FREE")
                .replace(&holder.unwrap_or_else(|| "process -".to_owned()), "process PID")
        };
        let normalize = |text: String| {
            let text = with_placeholders(text);
            // The demo's directory and a server's port are chosen at random.
            let text =
                regex("coffer-demo-[0-9a-f]{16}").replace_all(&text, "coffer-demo-RANDOM").into_owned();
            regex("(API server  https://127.0.0.1):[0-9]+").replace_all(&text, "$1:PORT").into_owned()
        };
        Output { code: ran.code, stdout: normalize(ran.stdout), stderr: normalize(ran.stderr) }
    }
}

fn regex(pattern: &str) -> regex::Regex {
    regex::Regex::new(pattern).expect("a pattern")
}

/// Flags with which `apiserver` starts.
fn good_flags(pki: &Pki) -> Vec<String> {
    let mut flags = pki.server_flags();
    flags.extend(["--data-dir=fresh", "--bind-address=127.0.0.1", "--secure-port=0"].map(str::to_owned));
    flags
}
