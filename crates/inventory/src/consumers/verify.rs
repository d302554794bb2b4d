//! Reads a container's variables and files through exec, and compares them in memory.
//!
//! Only `cat` is run, without a shell. No value is sent to the container, and none of its output is reported.
//!
//! A container's environment takes one exec, and each file another. A trace runs 8 at a time, each for at most 30 s and
//! 4 MiB.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;
use kube::api::AttachParams;
use kube::{Api, Client, Error};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Finding;
use super::settings::Settings;
use crate::pod::Pod;
use crate::pod::uses::{OtherKeys, Use, UseKind};
use crate::secret::Secret;
use crate::verdict::{Evidence, State};
use crate::{list, text};

/// The time limit of one exec.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on the bytes that one exec may print. It exceeds a Secret (1 MiB) and an environment (normally 2 MiB).
const MAX_OUTPUT: usize = 4 << 20;
/// The file from which a container's variables are read.
///
/// The runtime gives an exec the variables that the container was created with. Those of process 1 are less
/// reliable: programs overwrite them, and with a shared PID namespace they are another container's.
pub const ENVIRONMENT: &str = "/proc/self/environ";
/// The environment and the arguments of process 1. An entrypoint often reads a file, and passes its value to the
/// program in one of them.
pub const ENTRYPOINT: [&str; 2] = ["/proc/1/environ", "/proc/1/cmdline"];

/// The result of a search for an old value, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sighting {
    Absent,
    /// The container has no `cat` or no such file, or has ended.
    Unreadable,
    /// The file is there and `cat` may not read it, as if process 1 belongs to another user.
    Denied,
    /// An exec failed, and the next one may find the value.
    Failed,
    Found,
}

/// Why a file of a container was not read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum CatError {
    #[error("the image has no cat")]
    NoCat,
    #[error("cat may not read the file")]
    Denied,
    #[error("exec took more than {} s", TIMEOUT.as_secs())]
    TimedOut,
    #[error("exec was interrupted")]
    Interrupted,
    #[error("the output exceeds {} MiB", MAX_OUTPUT >> 20)]
    TooLarge,
    #[error("{0}")]
    Rejected(String),
    /// `cat` failed for a cause that is not recognized.
    #[error("cat failed")]
    Failed,
}

impl From<CatError> for String {
    fn from(error: CatError) -> Self {
        error.to_string()
    }
}

/// A running container whose files can be read through exec.
pub struct Container<'a> {
    pub client: &'a Client,
    pub settings: Settings<'a>,
    pub pod: &'a Pod,
    pub name: &'a str,
}

impl Container<'_> {
    /// Reads, through exec, the variables or files that a container gets from `secret`, and compares them with it.
    /// `stated` is that use as the pod spec states it, and `keys` are those that the Secret has or had. The error says
    /// why the container could not be read.
    pub(super) async fn compare(
        &self,
        stated: &Use,
        secret: &Secret,
        keys: &[&str],
    ) -> Result<Finding, String> {
        // Read the container's environment if the use is a variable, or a `subPathExpr` (`is_expression`).
        let mut usage = stated.clone();
        let mut environment = SecretBytes::default();
        if usage.kind == UseKind::Environment || usage.is_expression {
            environment = self.read(ENVIRONMENT).await?.ok_or("the container has no /proc")?;
        }
        let variables = variables(environment.expose());

        // Expand a `subPathExpr` with the container's own variables.
        if std::mem::take(&mut usage.is_expression) {
            for (name, value) in &variables {
                usage.sub_path =
                    usage.sub_path.replace(&format!("$({name})"), &String::from_utf8_lossy(value));
            }
        }

        // `bindings` maps each variable or file path to the key whose value it should have.
        let bindings = usage.bindings(keys, &self.other_keys(stated).await?);
        if bindings.is_empty() && stated.is_expression {
            return Err("subPathExpr selects none of the keys".to_owned());
        }
        if bindings.is_empty() && !keys.is_empty() {
            let message = "it receives none of the keys, so nothing was compared";
            return Ok(Finding::certain(State::Current, Evidence::Exec, message));
        }

        // Compare each variable or file with its key. An absent one matches a key that has been removed.
        let mut differing = BTreeSet::new();
        for (target, key) in bindings {
            let held = match usage.kind {
                UseKind::Environment => variables.get(target.as_str()).map(|value| value.to_vec().into()),
                _ => self.read(&target).await?,
            };
            if held.as_ref() != secret.data.get(&key) {
                differing.insert(key);
            }
        }
        if differing.is_empty() {
            return Ok(Finding::certain(State::Current, Evidence::Exec, "verified in the container"));
        }
        let message = format!("the container differs in {}", text::keys(&Vec::from_iter(differing)));
        Ok(Finding::certain(State::Stale, Evidence::Exec, message))
    }

    /// Reads the file at an absolute `path`, and tests it with `has_old_value`. For a file under `/proc`, the value
    /// of each variable is tested too.
    pub async fn search(&self, path: &str, has_old_value: &(dyn Fn(&[u8]) -> bool + Sync)) -> Sighting {
        match self.read(path).await {
            Ok(Some(content)) => {
                let values = variables(content.expose()).into_values().filter(|_| path.starts_with("/proc/"));
                let is_found = values.chain([content.expose()]).any(has_old_value);
                if is_found { Sighting::Found } else { Sighting::Absent }
            }
            // The mount option `hidepid` hides the processes of other users.
            Ok(None) if ENTRYPOINT.contains(&path) => Sighting::Denied,
            Ok(None) | Err(CatError::NoCat) => Sighting::Unreadable,
            Err(CatError::Denied) => Sighting::Denied,
            Err(_) => Sighting::Failed,
        }
    }

    /// Reads the key names of the other Secrets and ConfigMaps that can override the variables or files of `usage`.
    async fn other_keys(&self, usage: &Use) -> Result<OtherKeys, String> {
        #[derive(Deserialize)]
        struct Keys {
            #[serde(default)]
            data: BTreeMap<String, IgnoredAny>,
        }

        let mut others = OtherKeys::new();
        for (resource, name) in usage.overriders() {
            let path = resource.path(&self.pod.namespace, &name, "");
            match list::get::<Keys>(self.client, &path).await.map_err(ApiError::from) {
                Ok(keys) => others.extend([((resource.plural, name), keys.data.into_keys().collect())]),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(format!("{} {name} may override its keys: {error}", resource.kind)),
            }
        }
        Ok(others)
    }

    /// The content of the file at an absolute path, or `None` if there is no such file.
    async fn read(&self, path: &str) -> Result<Option<SecretBytes>, CatError> {
        let content = tokio::select! {
            content = self.cat(path) => content?,
            () = self.settings.clock.sleep(TIMEOUT) => return Err(CatError::TimedOut),
        };
        if let Some((observer, content)) = self.settings.observer.zip(content.as_ref()) {
            observer.observe(content.expose());
        }
        Ok(content)
    }

    /// Runs `cat` on `path` in the container, without a time limit.
    async fn cat(&self, path: &str) -> Result<Option<SecretBytes>, CatError> {
        let pods =
            Api::<k8s_openapi::api::core::v1::Pod>::namespaced(self.client.clone(), &self.pod.namespace);
        let parameters = AttachParams::default().container(self.name);
        let command = vec!["cat".to_owned(), path.to_owned()];
        let mut process = pods.exec(&self.pod.name, command, &parameters).await.map_err(|error| {
            CatError::Rejected(match error {
                Error::UpgradeConnection(_) => "the server did not accept a WebSocket".to_owned(),
                other => ApiError::from(other).message,
            })
        })?;

        let status = process.take_status().ok_or(CatError::Interrupted)?;
        let (output, errors) =
            futures::future::try_join(drain(process.stdout()), drain(process.stderr())).await?;
        let status = status.await.ok_or(CatError::Interrupted)?;

        if status.status.as_deref() == Some("Success") {
            return Ok(Some(output));
        }
        failure(&status.message.unwrap_or_default(), output.expose(), errors.expose()).map_or(Ok(None), Err)
    }
}

/// Classifies an exec that did not succeed. `None` if `cat` ran and found no such file.
fn failure(status: &str, output: &[u8], errors: &[u8]) -> Option<CatError> {
    let errors = errors.trim_ascii_end();
    if errors.starts_with(b"cat: ") {
        let ends_with = |causes: [&str; 2]| causes.iter().any(|it| errors.ends_with(it.as_bytes()));
        if ends_with(["Permission denied", "Operation not permitted"]) {
            return Some(CatError::Denied);
        }
        let is_absent = ends_with(["No such file or directory", "Is a directory"]);
        return (!is_absent).then_some(CatError::Failed);
    }

    // The exit code does not show that `cat` is missing: Docker also exits with 126 for a container that has
    // stopped.
    let lacks_program = |text: &[u8]| {
        let has = |part: &str| memchr::memmem::find(text, part.as_bytes()).is_some();
        has("executable file") && has("not found") || has("error finding executable")
    };
    // Docker's own error is on standard output.
    let is_from_runtime = output.starts_with(b"OCI runtime exec failed");
    let lacks_cat =
        lacks_program(status.as_bytes()) || lacks_program(errors) || is_from_runtime && lacks_program(output);
    Some(if lacks_cat { CatError::NoCat } else { CatError::Failed })
}

/// Reads an output stream of an exec to its end, up to [`MAX_OUTPUT`].
async fn drain(stream: Option<impl AsyncRead + Unpin>) -> Result<SecretBytes, CatError> {
    let mut bytes = Vec::new();
    let read = stream.ok_or(CatError::Interrupted)?.take(MAX_OUTPUT as u64 + 1).read_to_end(&mut bytes).await;
    let bytes = SecretBytes::new(bytes);
    match read {
        Ok(..=MAX_OUTPUT) => Ok(bytes),
        Ok(_) => Err(CatError::TooLarge),
        Err(_) => Err(CatError::Interrupted),
    }
}

/// Parses the `NAME=VALUE` entries of a `/proc/PID/environ` file, which NUL bytes separate.
fn variables(environment: &[u8]) -> BTreeMap<&str, &[u8]> {
    let entries = environment.split(|byte| *byte == 0).filter_map(|entry| {
        let at = entry.iter().position(|byte| *byte == b'=')?;
        Some((str::from_utf8(&entry[..at]).ok()?, &entry[at + 1..]))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumers::verify::CatError::{Denied, Failed, NoCat};

    #[test]
    fn only_a_missing_program_counts_as_an_image_without_cat() {
        const RUNC: &str = r#"OCI runtime exec failed: exec: "cat": executable file not found in $PATH"#;
        const EXITED: &str = "command terminated with non-zero exit code: exit code 126";
        // The columns are the exec's status message, standard output, standard error and the result.
        for (status, output, errors, expected) in [
            (RUNC, "", "", Some(NoCat)),
            (EXITED, RUNC, "", Some(NoCat)),
            (EXITED, "", "executable file `cat` not found in $PATH: No such file or directory", Some(NoCat)),
            (r#"error finding executable "cat" in PATH [/bin]"#, "", "", Some(NoCat)),
            (r#"container not found ("c")"#, "", "", Some(Failed)),
            ("failed to load task: no running task found: task 1 not found", "", "", Some(Failed)),
            ("open /run/containerd/runc/state.json: no such file or directory", "", "", Some(Failed)),
            (EXITED, "OCI runtime exec failed: cannot exec in a stopped container", "", Some(Failed)),
            ("exit code 137", "HINT=executable file not found", "", Some(Failed)),
            (EXITED, "", "cat: read error: Input/output error\n", Some(Failed)),
            (EXITED, "", "cat: can't open '/proc/1/environ': Permission denied\n", Some(Denied)),
            (EXITED, "", "cat: /v/a: No such file or directory\n", None),
            (EXITED, "", "cat: read error: Is a directory\n", None),
        ] {
            assert_eq!(failure(status, output.as_bytes(), errors.as_bytes()), expected, "{status} {errors}");
        }
    }
}
