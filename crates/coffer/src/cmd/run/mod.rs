//! `coffer run`: Secrets for a plain process.

mod child;
mod descendants;
pub(crate) mod flags;
mod lease;
mod local_server;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use child::Child;
use coffer_inventory::input::{Input, InputKind};
use coffer_node::manager::table::{Key, Kind};
use coffer_node::process::{Directory, Request, Subscription, Values};
use coffer_node::volume::mounter::RealMounter;
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal::printable;
use coffer_types::time::{Clock, Sleep};
use futures::StreamExt;
use futures::stream::BoxStream;
use rustix::io::Errno;
use rustix::process::Signal;

use self::flags::{Run, Variable};
use self::lease::{Announcer, Lease};
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::say;

/// The environment variable through which the command gets the directory of the mounted files.
const DIRECTORY_VARIABLE: &str = "COFFER_SECRETS_DIR";

/// Runs the command, and exits with its code.
#[expect(clippy::exit, reason = "the code is the command's, not one of Coffer's")]
pub(crate) async fn run(global: &Global, flags: &Run) -> Result<Exit, Failure> {
    let mut runner = Runner::start(global, flags).await?;
    let code = runner.supervise().await;
    runner.end().await;
    std::process::exit(code?)
}

/// Runs the user's command, and keeps its variables and files up to date.
struct Runner<'a> {
    flags: &'a Run,
    clock: Arc<SystemClock>,
    subscription: Subscription,
    values: Values,
    /// Why the last update was incomplete. Each reason is printed once.
    problems: Vec<String>,
    directory: Option<Directory>,
    signals: BoxStream<'static, Signal>,
    /// `None` once the server has forbidden a Lease.
    announcer: Option<Announcer>,
    lease: Option<Lease>,
    /// Whether the running command has other values than it would start with now.
    is_outdated: bool,
}

impl<'a> Runner<'a> {
    /// Reads the Secrets and ConfigMaps, and writes the mounted files. The command is not started yet.
    async fn start(global: &Global, flags: &'a Run) -> Result<Self, Failure> {
        check_names(flags)?;
        let Server { client, url } = Server::of(local_server::configuration(global)?).await?;

        // Translate the flags into a request for the objects that supply variables and files.
        let key = |object: &Input| Key {
            kind: if object.kind == InputKind::Secret { Kind::Secret } else { Kind::ConfigMap },
            namespace: client.default_namespace().to_owned(),
            name: object.name.clone(),
        };
        let request = Request {
            env_from: flags.env_from.iter().map(key).collect(),
            env: flags.env.iter().map(|it| (it.name.clone(), (key(&it.object), it.key.clone()))).collect(),
            mounts: flags.mount.iter().map(key).collect(),
            watch: flags.restart_on_change || !flags.mount.is_empty(),
        };

        // Read those objects. The subscription also watches them if `request.watch` is set.
        let clock = Arc::new(SystemClock::new());
        let announcer = Some(Announcer {
            api: Api::new(client.clone()),
            clock: clock.clone(),
            namespace: client.default_namespace().to_owned(),
            host: crate::environment::host_name(),
        });
        let mut subscription =
            Subscription::start(client, clock.clone(), request).await.map_err(|error| {
                let next = match error.code {
                    401 => client::CHECK_CREDENTIALS,
                    403 => {
                        "ask an administrator for the permission get, or select another user with --context"
                    }
                    _ => coffer_check::CHECK_SERVER,
                };
                Failure::unreachable(format!("cannot read from {url}: {error}")).next(next)
            })?;
        // An object or key that is missing at the start is an error. Later it only causes a message.
        let (values, missing) = subscription.values();
        if !missing.is_empty() {
            return Err(Failure::unreachable(missing.join("; "))
                .next("check the name and the key, or select another namespace with -n"));
        }

        // Write the mounted files. Signals are caught first, so that none ends the process before its files are
        // removed.
        let signals = child::signals().map_err(Failure::problem)?;
        let mut directory = (!flags.mount.is_empty()).then(create_directory).transpose()?;
        if let Some(directory) = &mut directory {
            directory.write(&values, clock.now()).map_err(Failure::problem)?;
        }
        Ok(Self {
            flags,
            clock,
            subscription,
            values,
            problems: missing,
            directory,
            signals,
            announcer,
            lease: None,
            is_outdated: false,
        })
    }

    /// Announces the command that is about to start in a new Lease, and releases that of the last one.
    async fn announce(&mut self) {
        let held = self.subscription.held(self.flags.restart_on_change);
        let Some(announcer) = self.announcer.as_ref().filter(|_| !held.is_empty()) else { return };
        let lease = announcer.acquire(held).await;
        if lease.is_none() {
            self.announcer = None;
        }
        self.is_outdated = false;
        if let Some(last) = std::mem::replace(&mut self.lease, lease) {
            last.release().await;
        }
    }

    /// Wipes the files, and releases the Lease.
    async fn end(self) {
        drop(self.directory);
        if let Some(lease) = self.lease {
            lease.release().await;
        }
    }

    /// Runs the command, and again after each restart for a changed value. Returns its final exit code.
    async fn supervise(&mut self) -> Result<i32, Failure> {
        let mut announced = BTreeSet::new();
        loop {
            let mut command = tokio::process::Command::new(&self.flags.command[0]);
            command.args(&self.flags.command[1..]);

            let variables = self.values.variables().map_err(Failure::problem)?;
            let sets_path = variables.iter().any(|(name, _)| name == "PATH");
            for (name, value) in variables {
                if selects_code(&name) && announced.insert(name.clone()) {
                    say(&format!(
                        "coffer: warning: setting {}, which decides what code the command runs",
                        printable(&name)
                    ));
                }
                command.env(name, std::ffi::OsStr::from_bytes(value.expose()));
            }
            command.envs(self.directory.as_ref().map(|directory| (DIRECTORY_VARIABLE, directory.path())));

            self.announce().await;
            let child = match Child::spawn(command) {
                Ok(child) => child,
                Err(error) => {
                    let program = Path::new(&self.flags.command[0]);
                    let hint = hint(program, &error, sets_path);
                    say(&format!("coffer: cannot run {}: {error}{hint}", program.display()));
                    // These are the codes with which a shell reports a missing and an unexecutable program.
                    return Ok(if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 });
                }
            };
            if let Some(code) = self.wait(child).await? {
                return Ok(code);
            }
        }
    }

    /// Forwards signals and applies changed values until the command ends. Returns its exit code, or `None` if it was
    /// stopped for a restart.
    async fn wait(&mut self, mut child: Child) -> Result<Option<i32>, Failure> {
        let never = || -> Sleep { Box::pin(std::future::pending()) };
        let mut kill_timer = never();
        let mut restarting = false;
        let mut terminating = false;
        let mut killed = false;

        loop {
            tokio::select! {
                biased;
                Some(signal) = self.signals.next() => {
                    terminating |= signal == Signal::TERM;
                    restarting &= !child::ENDING.contains(&signal);
                    child.forward(signal);
                }
                // The next command must not overlap with children of this one, which may still hold its port.
                code = child.wait(restarting && !killed, &*self.clock) => {
                    return Ok((!restarting).then_some(code.map_err(Failure::problem)?));
                }
                () = &mut kill_timer => {
                    kill_timer = never();
                    killed = true;
                    child.stop(Signal::KILL);
                }
                () = self.subscription.changed() => {
                    let needs_restart = self.update() && self.flags.restart_on_change;
                    if needs_restart && !restarting && !terminating {
                        say("coffer: a value changed; restarting the command");
                        child.stop(Signal::TERM);
                        kill_timer = self.clock.sleep(self.flags.grace_period);
                        restarting = true;
                    }
                }
            }
        }
    }

    /// Applies the newest values if they are usable, and reports each new problem. Returns whether the values changed.
    fn update(&mut self) -> bool {
        let (values, mut problems) = self.subscription.values();
        let is_restarted = self.flags.restart_on_change;
        self.is_outdated |=
            if is_restarted { values != self.values } else { !values.has_variables_of(&self.values) };
        let delivered = self.deliver(values);
        if let Some(lease) = self.lease.as_ref().filter(|_| delivered.is_ok()) {
            lease.update(self.subscription.held(is_restarted), !self.is_outdated);
        }
        let changed = delivered.unwrap_or_else(|error| {
            problems.push(error);
            false
        });
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            say(&format!("coffer: {problem}; the command keeps its current values"));
        }
        self.problems = problems;
        changed
    }

    /// Validates `values`, writes the mounted files and stores the values. Returns whether they differ from the last.
    fn deliver(&mut self, values: Values) -> Result<bool, String> {
        if self.flags.restart_on_change {
            values.variables()?;
        }
        if let Some(directory) = &mut self.directory {
            directory.write(&values, self.clock.now())?;
        }
        Ok(std::mem::replace(&mut self.values, values) != self.values)
    }
}

/// Fails if two sources would share a directory or a variable.
fn check_names(flags: &Run) -> Result<(), Failure> {
    let kinds = BTreeMap::from_iter(flags.mount.iter().map(|it| (&it.name, it.kind)));
    if let Some(Input { name, .. }) = flags.mount.iter().find(|it| kinds[&it.name] != it.kind) {
        return Err(Failure::usage(format!(
            "--mount: secret/{name} and configmap/{name} would share a directory"
        )));
    }

    let mut sources = BTreeMap::new();
    if !flags.mount.is_empty() {
        sources.insert(DIRECTORY_VARIABLE, "--mount".to_owned());
    }
    for Variable { name, object, key } in &flags.env {
        let kind = if object.kind == InputKind::Secret { "secret" } else { "configmap" };
        let source = format!("{kind}/{}/{key}", object.name);
        if let Some(other) = sources.insert(name, source.clone()).filter(|other| *other != source) {
            return Err(Failure::usage(format!("--env: {other} and {source} would both set {name}"))
                .next(format!("choose another name with --env VARIABLE={source}")));
        }
    }
    Ok(())
}

/// Whether a variable steers the search for programs, or the dynamic loader.
fn selects_code(name: &str) -> bool {
    name.starts_with("LD_") || ["PATH", "GCONV_PATH", "GLIBC_TUNABLES"].contains(&name)
}

/// The likely cause of an error from `exec` that is misleading by itself.
fn hint(program: &Path, error: &std::io::Error, sets_path: bool) -> &'static str {
    let searched = program.components().count() == 1;
    match Errno::from_io_error(error) {
        Some(Errno::NOENT) if searched && sets_path => "; a key has replaced PATH",
        Some(Errno::NOENT) if !searched && program.exists() => {
            "; its interpreter is missing, or its #! line ends in a carriage return"
        }
        Some(Errno::NOEXEC) => "; a script needs a #! line",
        _ => "",
    }
}

fn create_directory() -> Result<Directory, Failure> {
    // systemd sets it for a unit with RuntimeDirectory=.
    let unit = std::env::var_os("RUNTIME_DIRECTORY").and_then(|paths| std::env::split_paths(&paths).next());
    let candidates: Vec<PathBuf> = unit.into_iter().chain(crate::cmd::node::memory_candidates()).collect();
    Directory::create(&candidates, &RealMounter, &SystemRandom::new())
        .map_err(|error| Failure::problem(error).next("set XDG_RUNTIME_DIR to such a directory"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misleading_exec_error_gets_its_cause() {
        for (program, error, sets_path, expected) in [
            ("sh", Errno::NOENT, true, "PATH"),
            ("/bin/sh", Errno::NOENT, true, "interpreter"),
            ("./script", Errno::NOEXEC, false, "needs a #!"),
        ] {
            assert!(hint(Path::new(program), &error.into(), sets_path).contains(expected), "{program}");
        }
        assert_eq!(hint(Path::new("absent"), &Errno::NOENT.into(), false), "");
    }
}
