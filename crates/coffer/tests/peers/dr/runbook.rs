//! Runs the commands of `docs/disaster-recovery.md` on two sites.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::pages;
use coffer_sim::peers::{Process, program};
use tempfile::TempDir;

use super::site::Site;

/// Flags that shorten the waits of a command.
const FASTER: [(&str, &str); 4] = [
    ("coffer keys init", "--prune-delay 0s --rate 1000"),
    ("coffer keys run", "--poll-interval 1s --role-flip-delay 1s"),
    ("coffer keys agent", "--poll-interval 3s"),
    ("coffer sync run", "--poll-interval 500ms"),
];
const ROLE_CHANGED: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(660);

struct Service {
    name: String,
    command: Command,
    process: Process,
}

pub(super) struct Runbook {
    replicator: Option<Process>,
    services: Vec<Service>,
    pub(super) active: Site,
    pub(super) standby: Site,
    home: TempDir,
    /// Every command line so far. Its index names its log.
    lines: Vec<String>,
}

/// The lines of the first code block after a heading.
pub(super) fn section(heading: &str) -> Vec<String> {
    let page = std::fs::read_to_string(pages::path("docs/disaster-recovery.md")).expect("the page");
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
    rest.split("```").nth(1).expect("a code block").lines().skip(1).map(str::to_owned).collect()
}

impl Runbook {
    pub(super) fn start() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let coffer = std::env::var_os("COFFER_BINARY").unwrap_or(crate::quiet().get_program().to_owned());
        for (name, path) in
            [("coffer", coffer.into()), ("kubectl", program("kubectl")), ("etcdctl", program("etcdctl"))]
        {
            std::os::unix::fs::symlink(path, home.path().join(name)).expect("linked");
        }
        let (active, standby) = (Site::start(b'a'), Site::start(b'b'));
        Self { replicator: None, services: Vec::new(), active, standby, home, lines: Vec::new() }
    }

    pub(super) fn follow(&mut self, heading: &str) {
        for line in section(heading) {
            self.ok(&line);
        }
    }

    pub(super) fn swap_roles(&mut self) {
        std::mem::swap(&mut self.active, &mut self.standby);
    }

    /// Runs a line that must succeed, and returns its output.
    pub(super) fn ok(&mut self, line: &str) -> String {
        let (code, output) = self.run(line);
        assert_eq!(code, 0, "{line}\n{output}");
        output
    }

    pub(super) fn run(&mut self, line: &str) -> (i32, String) {
        if line == "kill $SYNC_PID && wait $SYNC_PID" {
            let mut replicator = self.replicator.take().expect("a replicator");
            replicator.terminate();
            return (replicator.wait(), String::new());
        }
        let (name, mut command) = (self.lines.len().to_string(), self.command(line));
        self.lines.push(line.to_owned());
        let mut process = Process::start(&name, &mut command, self.home.path());
        if !line.ends_with('&') {
            return (self.supervise(&mut process), process.log());
        }
        if line.starts_with("coffer sync run") {
            self.replicator = Some(process);
        } else {
            self.services.push(Service { name, command, process });
        }
        (0, String::new())
    }

    /// Waits for a process, and meanwhile restarts managers whose role has changed.
    fn supervise(&mut self, process: &mut Process) -> i32 {
        let started = Instant::now();
        loop {
            if let Some(code) = process.ended() {
                return code;
            }
            assert!(started.elapsed() < TIMEOUT, "the command does not end");
            assert_eq!(self.replicator.as_mut().and_then(Process::ended), None, "the replicator exited");
            for service in &mut self.services {
                if let Some(code) = service.process.ended() {
                    assert_eq!(code, ROLE_CHANGED, "{}", service.process.log());
                    service.process = Process::start(&service.name, &mut service.command, self.home.path());
                }
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn command(&self, line: &str) -> Command {
        let faster = FASTER.iter().find(|(start, _)| line.starts_with(start));
        let script = faster
            .map_or(line.to_owned(), |(_, flags)| format!("exec {} {flags}", line.trim_end_matches('&')));
        let home = self.home.path();
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", &script]).current_dir(home).env_clear().env("HOME", home);
        command.env("PATH", format!("{}:/usr/bin:/bin", home.display()));
        command.env("GROUP", "6f1b9e2c").env("COFFER_LOG", "warn,coffer_keys=trace");
        let kubeconfig = |site: &Site| {
            let path = if line.starts_with("coffer sync") { &site.sync_kubeconfig } else { &site.kubeconfig };
            path.display().to_string()
        };
        for (role, site) in [("ACTIVE", &self.active), ("STANDBY", &self.standby)] {
            command.env(role, kubeconfig(site));
            command.env(format!("{role}_ETCD"), site.etcd.url()).env(format!("{role}_FILE"), &site.file);
        }
        let (standby, source, target) =
            (kubeconfig(&self.standby), self.active.etcd.url(), self.standby.etcd.url());
        command.env(
            "SITES",
            format!("--kubeconfig {standby} --source-etcd-servers {source} --target-etcd-servers {target}"),
        );
        command
    }

    /// Every command with its output.
    fn transcript(&self) -> String {
        let log = |index| text(&self.home.path().join(format!("{index}.log")));
        self.lines.iter().enumerate().map(|(index, line)| format!("$ {line}\n") + &log(index)).collect()
    }

    /// Searches all output, status, events and metrics for the root and the keys.
    pub(super) fn assert_no_key_was_shown(&mut self, root: &[u8]) {
        for site in ["$ACTIVE", "$STANDBY"] {
            self.ok(&format!(
                "kubectl --kubeconfig {site} get eec,etcdkeyseedbundlestates,configmaps,events -A -ojson"
            ));
            self.ok(&format!("kubectl --kubeconfig {site} get --raw /metrics"));
        }
        let files = text(&self.active.file) + &text(&self.standby.file);
        let pattern = regex::Regex::new("[A-Za-z0-9+/]{43}=").expect("a pattern");
        let mut keys: Vec<_> =
            pattern.find_iter(&files).map(|key| STANDARD.decode(key.as_str()).expect("base64")).collect();
        assert!(keys.len() >= 2, "the files contain keys");
        keys.push(root.to_vec());
        let shown = self.transcript();
        for key in keys {
            let (encoded, hex) =
                (STANDARD.encode(&key), format!("{key:02x?}").replace(['[', ']', ',', ' '], ""));
            let forms = [
                STANDARD.encode(&encoded),
                encoded,
                hex,
                format!("{key:?}"),
                String::from_utf8_lossy(&key).into(),
            ];
            if forms.iter().any(|form| shown.contains(form)) {
                self.lines.clear();
                panic!("a key or the root was shown");
            }
        }
    }
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

impl Drop for Runbook {
    #[allow(clippy::print_stderr, reason = "the transcript explains a failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.transcript());
        }
    }
}
