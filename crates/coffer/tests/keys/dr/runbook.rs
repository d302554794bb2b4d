//! Runs the commands of `docs/encryption/disaster-recovery.md` on two sites.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::pages;
use coffer_sim::peers::{Process, program};
use regex::{Captures, Regex};
use tempfile::TempDir;

use super::site::Site;

/// Flags that shorten the waits of a command.
const FASTER: [(&str, &str); 4] = [
    ("coffer keys init", "--prune-delay 0s --rate 1000"),
    ("coffer keys run", "--poll-interval 1s --role-flip-delay 1s"),
    ("coffer keys agent", "--poll-interval 3s"),
    ("coffer sync run", "--poll-interval 500ms"),
];
/// Commands that get only the permissions of `deploy/sync/rbac.yaml`.
const RESTRICTED: [&str; 3] = ["coffer sync run", "coffer sync check", "coffer sync plan"];
/// Commands that get only the permissions of an account in `deploy/keys/rbac.yaml`.
const KEY_ACCOUNTS: [(&str, &str); 2] =
    [("coffer keys run", "coffer-keys"), ("coffer keys agent", "coffer-keys-agent")];
/// The exit code of a key manager whose site has changed its role.
const ROLE_CHANGED: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(660);

/// A key manager or agent that runs in the background.
struct Service {
    name: String,
    line: String,
    command: Command,
    process: Process,
}

/// Two sites, and a shell in which the page's commands run against them.
pub(super) struct Runbook {
    replicator: Option<Process>,
    services: Vec<Service>,
    pub(super) active: Site,
    pub(super) standby: Site,
    home: TempDir,
    /// The directory of the `coffer` that new commands run.
    version: PathBuf,
    /// The shell variables that earlier lines have set.
    variables: BTreeMap<String, String>,
    /// Every command line so far. Its index names its log.
    lines: Vec<String>,
}

/// The commands in the `sh` blocks between a heading and the next one.
pub(super) fn section(heading: &str) -> Vec<String> {
    let page =
        std::fs::read_to_string(pages::path("docs/encryption/disaster-recovery.md")).expect("the page");
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
    let parts = Vec::from_iter(rest.split("```"));
    let blocks = parts.as_chunks::<2>().0.iter().take_while(|pair| !pair[0].contains("\n#"));
    let script =
        String::from_iter(blocks.filter_map(|pair| pair[1].strip_prefix("sh\n"))).replace("\\\n", "");
    let commands = script.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let commands = Vec::from_iter(commands.map(str::to_owned));
    assert!(!commands.is_empty(), "{heading} has no commands");
    commands
}

impl Runbook {
    pub(super) fn start() -> Self {
        Self::on(Site::start(b'a'), Site::start(b'b'))
    }

    pub(super) fn on(active: Site, standby: Site) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        for name in ["kubectl", "etcdctl"] {
            std::os::unix::fs::symlink(program(name), home.path().join(name)).expect("linked");
        }
        std::os::unix::fs::symlink(pages::path("deploy"), home.path().join("deploy")).expect("linked");
        let services = Vec::new();
        let version = PathBuf::new();
        let variables = BTreeMap::new();
        let lines = Vec::new();
        let mut book = Self { replicator: None, services, active, standby, home, version, variables, lines };
        book.use_current_version();
        book
    }

    pub(super) fn use_current_version(&mut self) {
        self.use_version(Path::new(crate::quiet().get_program()));
    }

    /// Selects the binary of later commands. Services keep theirs.
    pub(super) fn use_version(&mut self, coffer: &Path) {
        self.version = tempfile::tempdir_in(&self.home).expect("a directory").keep();
        std::os::unix::fs::symlink(coffer, self.version.join("coffer")).expect("linked");
    }

    /// Stops the agent or manager that a line started.
    pub(super) fn stop(&mut self, line: &str) {
        self.services.remove(self.services.iter().position(|service| service.line == line).expect(line));
    }

    /// Runs all commands of the page's section `heading`.
    pub(super) fn follow(&mut self, heading: &str) {
        for line in section(heading) {
            self.ok(&line);
        }
    }

    /// The process IDs of the replicator, the managers and the agents, which must all be running.
    pub(super) fn service_ids(&mut self) -> Vec<u32> {
        let services = self.services.iter_mut().map(|service| &mut service.process);
        let id = |process: &mut Process| {
            assert_eq!(process.ended(), None, "{}", process.log());
            process.id()
        };
        services.chain(&mut self.replicator).map(id).collect()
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

    /// Runs a line as a shell would, and returns its exit code and output. Variables that it sets persist, and a line
    /// that ends with `&` keeps running in the background.
    pub(super) fn run(&mut self, line: &str) -> (i32, String) {
        if line == "kill $SYNC_PID && wait $SYNC_PID" {
            let mut replicator = self.replicator.take().expect("a replicator");
            replicator.terminate();
            return (replicator.wait(), String::new());
        }

        if let Some(found) = Regex::new("^(?:export )?([A-Z_]+)=").expect("a pattern").captures(line) {
            let result = self.run(&format!(r#"{{ {line}; }} && printf %s "${}" > variable"#, &found[1]));
            self.variables.insert(found[1].to_owned(), text(&self.home.path().join("variable")));
            return result;
        }

        let name = self.lines.len().to_string();
        let mut command = self.command(line);
        self.lines.push(line.to_owned());
        let mut process = Process::start(&name, &mut command, self.home.path());
        if !line.ends_with('&') {
            return (self.supervise(line, &mut process), process.log());
        }
        if line.starts_with("coffer sync run") {
            self.replicator = Some(process);
        } else {
            self.services.push(Service { name, line: line.to_owned(), command, process });
        }
        (0, String::new())
    }

    /// Waits for the process of `line`, and returns its exit code. Meanwhile it restarts managers whose role has
    /// changed, and starts the services that `sync pair` prints for its user to start.
    fn supervise(&mut self, line: &str, process: &mut Process) -> i32 {
        let started = Instant::now();
        let mut obeyed = 0;
        // A failover stops the replicator.
        let mut stopping = self.replicator.take_if(|_| line.starts_with("coffer sync failover"));
        loop {
            if let Some(code) = process.ended() {
                if let Some(mut replicator) = stopping.take() {
                    self.replicator = replicator.ended().is_none().then_some(replicator);
                }
                return code;
            }

            if line.starts_with("coffer sync pair") && !line.contains("--dry-run") {
                let log = process.log();
                let complete = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
                for command in complete.filter_map(|line| line.strip_prefix("  start: ")).skip(obeyed) {
                    self.obey(command);
                    obeyed += 1;
                }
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

    /// Starts a printed command, with the permissions and intervals of this test.
    fn obey(&mut self, printed: &str) {
        let mut line = format!("{printed} &");
        for (variable, site) in [("$ACTIVE", &self.active), ("$STANDBY", &self.standby)] {
            line = line.replace(&format!("{} ", site.kubeconfig.display()), &format!("{variable} "));
        }
        let site = if line.contains("$STANDBY") { "$STANDBY" } else { "$ACTIVE" };
        if line.starts_with("coffer keys agent") {
            self.ok(&format!("coffer keys init --kubeconfig {site}"));
        }
        self.ok(&line.replace("--config FILE", &format!("--config {site}_FILE")));
    }

    /// The shell command for `line`, with shorter intervals, restricted credentials and the page's variables.
    fn command(&self, line: &str) -> Command {
        let faster = FASTER.iter().find(|(start, _)| line.starts_with(start));
        let script = faster
            .map_or(line.to_owned(), |(_, flags)| format!("exec {} {flags}", line.trim_end_matches('&')));
        let script = match KEY_ACCOUNTS.iter().find(|(start, _)| line.starts_with(start)) {
            Some((_, account)) => script
                .replace("$ACTIVE ", &format!("$ACTIVE.{account} "))
                .replace("$STANDBY ", &format!("$STANDBY.{account} ")),
            None => script,
        };

        let script = self.with_tls(&script);
        let home = self.home.path();
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", &script]).current_dir(home).env_clear().env("HOME", home);
        command.env("PATH", format!("{}:{}:/usr/bin:/bin", self.version.display(), home.display()));
        command.envs(&self.variables);
        command.env("GROUP", "6f1b9e2c").env("COFFER_LOG", "warn,coffer_keys=trace");

        let kubeconfig = |site: &Site| {
            let restricted = RESTRICTED.iter().any(|command| line.contains(command));
            let path = if restricted { &site.sync_kubeconfig } else { &site.kubeconfig };
            path.display().to_string()
        };
        for (role, site) in [("ACTIVE", &self.active), ("STANDBY", &self.standby)] {
            command.env(role, kubeconfig(site));
            command.env(format!("{role}_ETCD"), site.etcd.url()).env(format!("{role}_FILE"), &site.file);
        }
        let source = etcd_flags(&self.active, "source-");
        let target = etcd_flags(&self.standby, "target-");
        command.env("SITES", format!("--kubeconfig {} {source} {target}", kubeconfig(&self.standby)));
        command
    }

    /// Adds the TLS flags to each etcd address, and gives etcdctl one member, as the page tells its reader to.
    fn with_tls(&self, script: &str) -> String {
        let pattern = Regex::new(r"--(?:endpoints|([a-z-]*)etcd-servers) \$(ACTIVE|STANDBY)_ETCD\b");
        let flags = |found: &Captures<'_>| {
            let site = if &found[2] == "ACTIVE" { &self.active } else { &self.standby };
            found
                .get(1)
                .map_or_else(|| site.etcd.ctl_flags().join(" "), |side| etcd_flags(site, side.as_str()))
        };
        pattern.expect("a pattern").replace_all(script, flags).into_owned()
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
        let pattern = Regex::new("[A-Za-z0-9+/]{43}=").expect("a pattern");
        let mut keys: Vec<_> =
            pattern.find_iter(&files).map(|key| STANDARD.decode(key.as_str()).expect("base64")).collect();
        assert!(keys.len() >= 2, "the files contain keys");
        keys.push(root.to_vec());

        let shown = self.transcript();
        for key in keys {
            let encoded = STANDARD.encode(&key);
            let hex = format!("{key:02x?}").replace(['[', ']', ',', ' '], "");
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

fn etcd_flags(site: &Site, side: &str) -> String {
    let tls = site.etcd.tls_flags(&format!("{side}etcd-"));
    format!("--{side}etcd-servers {} {}", site.etcd.url(), tls.join(" "))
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
