//! etcd: one member, or three with TLS.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::{Pki, Process, free_port, program, request, run, until};

/// A busy machine can exceed the defaults of etcdctl, which are 2 s and 5 s.
const PATIENCE: [&str; 2] = ["--dial-timeout=5m", "--command-timeout=5m"];

/// The largest size that etcd recommends, so that no test fills it by accident.
const QUOTA_BYTES: u64 = 8 << 30;

/// A running etcd with a directory of its own.
pub struct Etcd {
    processes: Vec<Process>,
    directory: TempDir,
    members: Vec<Member>,
    /// The members' client URLs, separated by commas.
    client: String,
    /// The authority, the client's certificate and its key.
    tls: Option<[PathBuf; 3]>,
    quota_bytes: u64,
}

struct Member {
    name: String,
    client: String,
    peer: String,
}

impl Etcd {
    /// Starts one and waits until it is healthy.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start() -> Self {
        Self::start_with_quota(QUOTA_BYTES)
    }

    /// Starts one that raises the alarm NOSPACE at this size.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start_with_quota(bytes: u64) -> Self {
        Self::start_members(&["e"], tempfile::tempdir().expect("a directory"), None, bytes)
    }

    /// Starts three members that require TLS and client certificates, and waits until they are healthy.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start_cluster() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(&directory.path().join("tls"));
        pki.certificate("member", "etcd", &[], &["127.0.0.1"]);
        let tls = ["ca.crt", "admin.crt", "admin.key"].map(|name| pki.path(name));
        Self::start_members(&["e", "f", "g"], directory, Some(tls), QUOTA_BYTES)
    }

    fn start_members(
        names: &[&str],
        directory: TempDir,
        tls: Option<[PathBuf; 3]>,
        quota_bytes: u64,
    ) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = || format!("{scheme}://127.0.0.1:{}", free_port());
        let member = |name: &&str| Member { name: (*name).to_owned(), client: url(), peer: url() };
        let members = Vec::from_iter(names.iter().map(member));
        let client = Vec::from_iter(members.iter().map(|member| member.client.as_str())).join(",");
        let mut etcd = Self { processes: Vec::new(), directory, members, client, tls, quota_bytes };
        etcd.restart();
        etcd
    }

    /// The address for clients; those of several members are separated by commas.
    pub fn url(&self) -> &str {
        &self.client
    }

    /// The TLS flags that accompany `--PREFIXservers`, for a prefix such as `etcd-`.
    pub fn tls_flags(&self, prefix: &str) -> Vec<String> {
        self.name_files(["cafile", "certfile", "keyfile"].map(|name| format!("{prefix}{name}")))
    }

    /// The flags with which etcdctl reaches the first member.
    pub fn ctl_flags(&self) -> Vec<String> {
        self.endpoint_flags(&self.members[0].client)
    }

    /// The process id of the first member.
    pub fn id(&self) -> u32 {
        self.processes[0].id()
    }

    /// The directory that holds its data.
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Kills it at once, as a crash would.
    pub fn kill(&mut self) {
        self.processes.iter_mut().for_each(Process::kill);
    }

    /// Starts it again on the same data and address.
    pub fn restart(&mut self) {
        self.processes.clear();
        self.processes = self.members.iter().map(|member| self.launch(member)).collect();
        (0..self.members.len()).for_each(|index| self.wait(index));
    }

    /// Kills one member of a cluster, and waits until the others have a leader.
    pub fn kill_member(&mut self, index: usize) {
        self.processes[index].kill();
        (0..self.members.len()).filter(|other| *other != index).for_each(|other| self.wait(other));
    }

    /// Starts a member again after [`Etcd::kill_member`].
    pub fn restart_member(&mut self, index: usize) {
        self.processes[index] = self.launch(&self.members[index]);
        self.wait(index);
    }

    /// Makes a member of a cluster its leader.
    pub fn move_leader(&self, index: usize) {
        self.change_membership(&["move-leader", &self.member_id(index)]);
    }

    /// Removes a member from its cluster, and deletes its data.
    ///
    /// # Panics
    /// When the data cannot be deleted.
    pub fn remove_member(&mut self, index: usize) {
        self.change_membership(&["member", "remove", &self.member_id(index)]);
        self.processes[index].kill();
        std::fs::remove_dir_all(self.directory().join(format!("data-{}", self.members[index].name)))
            .expect("deleted");
    }

    /// Starts a learner at the addresses of a removed member, and waits until it responds.
    ///
    /// # Panics
    /// When etcdctl does not print the new list of members.
    pub fn add_learner(&mut self, index: usize) {
        let member = &self.members[index];
        let added = self.change_membership(&[
            "member",
            "add",
            &member.name,
            "--learner",
            "--peer-urls",
            &member.peer,
        ]);
        let peers =
            added.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")).expect("the members");
        let joining = ["--initial-cluster", peers.trim_matches('"'), "--initial-cluster-state=existing"];

        let flags = self.endpoint_flags(&member.client);
        self.processes[index] = self.launch_with(member, &joining);
        self.processes[index].wait_until(|| run(etcdctl(&flags).args(["endpoint", "status"])).code == 0);
    }

    /// Makes a learner a voter, once it has caught up.
    pub fn promote(&mut self, index: usize) {
        self.change_membership(&["member", "promote", &self.member_id(index)]);
        self.wait(index);
    }

    fn member_id(&self, index: usize) -> String {
        let members = self.change_membership(&["member", "list"]);
        let line = members.lines().find(|line| line.contains(&self.members[index].peer)).expect("a member");
        line.split(',').next().unwrap_or_default().to_owned()
    }

    /// Repeats the command until it succeeds, because etcd rejects changes for some seconds after each.
    fn change_membership(&self, arguments: &[&str]) -> String {
        until(&arguments.join(" "), || {
            let output = run(etcdctl(&self.endpoint_flags(&self.client)).args(arguments));
            (output.code == 0).then_some(output.stdout)
        })
    }

    /// Runs etcdctl against it and gives what it printed.
    ///
    /// # Panics
    /// When etcdctl is missing or fails.
    pub fn ctl(&self, arguments: &[&str]) -> Vec<u8> {
        let output = etcdctl(&self.endpoint_flags(&self.client))
            .args(PATIENCE)
            .args(arguments)
            .output()
            .expect("etcdctl runs");
        assert!(
            output.status.success(),
            "etcdctl {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    }

    /// The raw value of one key, as it is stored.
    pub fn value(&self, key: &str) -> Vec<u8> {
        let mut value = self.ctl(&["get", "--print-value-only", key]);
        // etcdctl ends each value with a line feed of its own.
        value.pop();
        value
    }

    /// Writes any bytes to one key, behind every API server's back.
    ///
    /// # Panics
    /// When etcdctl is missing or fails.
    pub fn put(&self, key: &str, value: &[u8]) {
        let mut child = etcdctl(&self.endpoint_flags(&self.client))
            .args(PATIENCE)
            .args(["put", key])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("etcdctl runs");
        child.stdin.take().expect("a pipe").write_all(value).expect("etcdctl reads the value");
        assert!(child.wait().expect("etcdctl ends").success(), "etcdctl put {key} failed");
    }

    fn endpoint_flags(&self, endpoints: &str) -> Vec<String> {
        let mut flags = self.name_files(["cacert", "cert", "key"].map(str::to_owned));
        flags.push(format!("--endpoints={endpoints}"));
        flags
    }

    fn name_files(&self, flags: [String; 3]) -> Vec<String> {
        let files = self.tls.iter().flatten();
        flags.iter().zip(files).map(|(flag, file)| format!("--{flag}={}", file.display())).collect()
    }

    fn wait(&mut self, index: usize) {
        let client = &self.members[index].client;
        let (flags, tls) = (self.endpoint_flags(client), self.tls.is_some());
        self.processes[index].wait_until(|| {
            if tls {
                run(etcdctl(&flags).args(["endpoint", "health"])).code == 0
            } else {
                request(client, "GET", "/health", &[], "").is_some_and(|answer| answer.status == 200)
            }
        });
    }

    fn launch(&self, member: &Member) -> Process {
        let peers = self.members.iter().map(|member| format!("{}={}", member.name, member.peer));
        self.launch_with(member, &["--initial-cluster", &Vec::from_iter(peers).join(",")])
    }

    fn launch_with(&self, Member { name, client, peer }: &Member, cluster_flags: &[&str]) -> Process {
        let suffix = if self.members.len() == 1 { String::new() } else { format!("-{name}") };
        let mut command = Command::new(program("etcd"));
        command
            .args([
                "--name",
                name,
                "--log-level",
                "warn",
                "--quota-backend-bytes",
                &self.quota_bytes.to_string(),
            ])
            .arg("--data-dir")
            .arg(self.directory().join(format!("data{suffix}")))
            .args(["--listen-client-urls", client, "--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
            .args(cluster_flags);
        if self.tls.is_some() {
            let flags =
                ["cert-file=member.crt", "key-file=member.key", "trusted-ca-file=ca.crt", "client-cert-auth"];
            command.args(flags.iter().flat_map(|flag| [format!("--{flag}"), format!("--peer-{flag}")]));
            // A member that stalls on a busy machine must not cause an election.
            command.arg("--election-timeout=5000").current_dir(self.directory().join("tls"));
        }
        Process::start(&format!("etcd{suffix}"), &mut command, self.directory())
    }
}

impl Drop for Etcd {
    /// Skips the graceful shutdown: the data is deleted next.
    fn drop(&mut self) {
        self.kill();
    }
}

fn etcdctl(flags: &[String]) -> Command {
    let mut command = Command::new(program("etcdctl"));
    command.args(flags);
    command
}
